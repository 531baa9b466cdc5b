//! One group's state in a partition, for as long as this broker leads it without interruption, and
//! the share sessions that use it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use mutants::Mutant;
use share_state::{
    AcknowledgeError, Acknowledgements, DeliveryConfig, SessionId, SharePartition,
    SharePartitionKey,
};
use tokio::sync::{Notify, watch};
use util::locks;

use super::services::{Services, ShareError, Stall};
use crate::clock::monotonic_ms;
use crate::replica::{Partition, ReaderSignal, ReplicaError, WakeOn};

/// The first guess of the bytes per offset, from which a read's size is estimated.
const INITIAL_RECORD_BYTES: usize = 128;

pub(super) struct LedPartition {
    pub(super) key: SharePartitionKey,
    pub(super) replica: Arc<Partition>,
    /// The leader epoch in which this leadership began.
    pub(super) first_epoch: i32,
    /// The leader epoch of the last read of the state, or -1. Records are delivered only in it.
    read_epoch: AtomicI32,
    pub(super) services: Arc<Services>,
    state: Mutex<State>,
    /// The last version that the share coordinator has stored, or why it will store no more.
    written: watch::Sender<Written>,
    /// Wakes the persister.
    pub(super) work: Notify,
    /// Held during a read, so that sessions do not read the same records. It guards the size of an
    /// offset in the last read.
    pub(super) reading: tokio::sync::Mutex<usize>,
    pub(super) state_stall: Stall,
    pub(super) letters_stall: Stall,
}

#[derive(Clone, Default)]
struct Written {
    version: u64,
    end: Option<ShareError>,
}

pub(super) struct State {
    /// `None` until it is loaded.
    pub(super) partition: Option<SharePartition>,
    /// Why the share coordinator has refused to let it be loaded.
    refusal: Option<ShareError>,
    /// When the read that has loaded it was first sent.
    loaded_ms: i64,
    sessions: BTreeMap<SessionId, AttachedSession>,
    /// The version and the time for which the persister needs no further wake-up.
    pub(super) seen: (u64, i64),
}

struct AttachedSession {
    signal: Arc<ReaderSignal>,
    index: u32,
    /// The session receives no record before this version is written.
    ready_version: u64,
    /// Set while the session waits: it has found nothing to acquire below this offset.
    waits_below: Option<i64>,
}

impl State {
    pub(super) fn has_sessions(&self) -> bool {
        !self.sessions.is_empty()
    }

    /// Installs the loaded state. No session receives a record before its version is written.
    pub(super) fn set_loaded(&mut self, partition: SharePartition, loaded_ms: i64) {
        self.sessions.values_mut().for_each(|it| it.ready_version = partition.version());
        (self.partition, self.refusal, self.loaded_ms) = (Some(partition), None, loaded_ms);
    }
}

impl LedPartition {
    pub(super) fn new(
        key: SharePartitionKey,
        replica: Arc<Partition>,
        first_epoch: i32,
        services: Arc<Services>,
    ) -> Self {
        let state = State {
            partition: None,
            refusal: None,
            loaded_ms: i64::MIN,
            sessions: BTreeMap::new(),
            seen: (0, i64::MAX),
        };
        Self {
            key,
            replica,
            first_epoch,
            read_epoch: AtomicI32::new(-1),
            services,
            state: Mutex::new(state),
            written: watch::Sender::default(),
            work: Notify::new(),
            reading: tokio::sync::Mutex::new(INITIAL_RECORD_BYTES),
            state_stall: Stall::default(),
            letters_stall: Stall::default(),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        locks::strict::lock(&self.state)
    }

    pub(super) fn config(&self) -> DeliveryConfig {
        self.services.config_of(&self.key.group_id)
    }

    /// Changes the state if it is loaded. Then wakes the sessions that can acquire records now, and
    /// the persister if it has work.
    pub(super) fn update<T>(
        &self,
        config: &DeliveryConfig,
        change: impl FnOnce(&mut SharePartition) -> T,
    ) -> Option<T> {
        let mut guard = self.lock();
        let State { partition, sessions, seen, .. } = &mut *guard;
        let partition = partition.as_mut()?;
        let result = change(partition);
        self.services.counters.add_dropped(partition.take_dropped());
        if partition.version() > seen.0 || partition.next_expiry_ms() < seen.1 {
            *seen = (partition.version(), partition.next_expiry_ms());
            self.work.notify_one();
        }
        if let Some(offset) = partition.next_available(0, config) {
            let written = self.written_version();
            for session in sessions.values_mut().filter(|it| it.ready_version <= written) {
                let is_due = |below: &mut i64| {
                    offset < *below
                        && (*below == i64::MAX || !mutants::active(Mutant::ForgetShareWakeUp))
                };
                if session.waits_below.take_if(is_due).is_some() {
                    session.signal.wake_for(session.index);
                }
            }
        }
        Some(result)
    }

    pub(super) fn written_version(&self) -> u64 {
        self.written.borrow().version
    }

    pub(super) fn on_written(&self, version: u64, start_offset: i64) {
        self.written.send_modify(|it| it.version = version);
        self.update(&self.config(), |it| it.on_written(start_offset));
    }

    pub(super) fn read_epoch(&self) -> i32 {
        self.read_epoch.load(Ordering::Acquire)
    }

    /// Lets the sessions acquire records in this leader epoch.
    pub(super) fn on_read(&self, leader_epoch: i32) {
        self.read_epoch.store(leader_epoch, Ordering::Release);
        self.wake_sessions();
    }

    /// Fails the waiting acknowledgements, and makes the sessions look the partition up again.
    pub(super) fn end(&self, error: ShareError) {
        self.written.send_modify(|it| it.end = Some(error));
        self.wake_sessions();
    }

    fn wake_sessions(&self) {
        self.lock().sessions.values().for_each(|it| it.signal.wake_for(it.index));
    }

    /// Makes the sessions report `error` until the state is loaded. Returns whether it is new.
    pub(super) fn report_refusal(&self, error: ShareError) -> bool {
        let code = error.code();
        let is_new = self.lock().refusal.replace(error).is_none_or(|it| it.code() != code);
        if is_new {
            self.wake_sessions();
        }
        is_new
    }

    pub(super) fn check_not_refused(&self) -> Result<(), ShareError> {
        self.lock().refusal.clone().map_or(Ok(()), Err)
    }

    /// Checks that the leadership lasts, and returns its current leader epoch.
    pub(super) fn check_leadership(&self) -> Result<i32, ReplicaError> {
        let epochs = self.replica.led_epochs()?;
        let lasts = *epochs.start() == self.first_epoch;
        lasts.then_some(*epochs.end()).ok_or(ReplicaError::FencedLeaderEpoch)
    }

    /// Checks that sessions may still use this state, and returns the current leader epoch.
    pub(super) fn check_usable(&self) -> Result<i32, ShareError> {
        self.written.borrow().end.clone().map_or(Ok(()), Err)?;
        Ok(self.check_leadership()?)
    }

    /// Whether another broker may deliver the partition's records, unknown to this one.
    pub(super) fn check_not_replaced(&self) -> Result<(), ShareError> {
        let fencing = &self.services.self_fencing;
        let is_stale = fencing.may_have_been_replaced() && {
            let image = self.services.image();
            image
                .partitions
                .get(&self.replica.id)
                .is_some_and(|it| fencing.is_stale_coordinator(it))
        };
        if is_stale { Err(ReplicaError::NotLeader.into()) } else { Ok(()) }
    }
}

impl fmt::Display for LedPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "share group {:?}, {}", self.key.group_id, self.replica.id)
    }
}

/// A share session, as its partitions know it.
#[derive(Clone, Copy)]
pub(super) struct SessionIdentity {
    pub(super) id: SessionId,
    pub(super) opened_ms: i64,
}

/// A share session's use of a partition. Dropping it releases the session's records.
pub(super) struct Attachment {
    pub(super) partition: Arc<LedPartition>,
    pub(super) session: SessionId,
    /// The key of the session's subscription to the log's offsets.
    pub(super) subscription: usize,
}

impl Attachment {
    /// `signal` is woken for `index` when the partition may have records for the session.
    pub(super) fn new(
        partition: Arc<LedPartition>,
        SessionIdentity { id: session, opened_ms }: SessionIdentity,
        signal: &Arc<ReaderSignal>,
        index: u32,
    ) -> Self {
        let mut state = partition.lock();
        // The group may have been reset since the read, if it had no members. Only a write shows
        // that, so a session that was opened later waits for one.
        let is_later = opened_ms >= state.loaded_ms;
        let ready_version = match &mut state.partition {
            Some(it) if is_later => it.require_write(),
            Some(it) => it.version(),
            None => 0,
        };
        let attached =
            AttachedSession { signal: signal.clone(), index, ready_version, waits_below: None };
        state.sessions.insert(session, attached);
        drop(state);
        partition.work.notify_one();
        let subscription =
            partition.replica.subscribe(signal.clone(), index, WakeOn::HighWatermark);
        Self { partition, session, subscription }
    }

    /// The first offset from `from` on that the session may acquire, if it is below `end_offset`.
    /// Otherwise the session is woken when that changes.
    pub(super) fn next_or_wait(
        &self,
        from: i64,
        end_offset: i64,
        config: &DeliveryConfig,
    ) -> Option<i64> {
        let mut guard = self.partition.lock();
        let State { partition, sessions, .. } = &mut *guard;
        let session = sessions.get_mut(&self.session)?;
        let ready = partition.as_ref();
        let ready = ready.filter(|_| session.ready_version <= self.partition.written_version());
        let next = ready.and_then(|it| it.next_available(from, config));
        let found = next.filter(|it| *it < end_offset);
        session.waits_below = found.is_none().then(|| next.unwrap_or(i64::MAX));
        found
    }

    pub(super) fn has_locks(&self) -> bool {
        self.partition.lock().partition.as_ref().is_some_and(|it| it.has_locks_of(self.session))
    }

    /// Applies acknowledgements at once. The future resolves when they are stored.
    pub(super) fn acknowledge(
        &self,
        acknowledgements: Acknowledgements,
        config: &DeliveryConfig,
    ) -> Result<impl Future<Output = Result<(), ShareError>> + Send + use<>, ShareError> {
        let led = &self.partition;
        led.check_usable()?;
        let first_offset = acknowledgements.0.iter().next().map_or(0, |it| it.0.start);
        let counts =
            share_state::AcknowledgeType::ALL.map(|kind| acknowledgements.0.count(|it| it == kind));
        let applied = led.update(config, |it| {
            it.acknowledge(self.session, acknowledgements, monotonic_ms(), config)?;
            Ok(it.version())
        });
        let version = applied.unwrap_or(Err(AcknowledgeError::NotAcquired(first_offset)))?;
        for (counter, count) in led.services.counters.acknowledged.iter().zip(counts) {
            counter.add(count.unsigned_abs());
        }
        let version = if mutants::active(Mutant::ConfirmBeforeWrite) { 0 } else { version };
        let mut written = led.written.subscribe();
        Ok(async move {
            match written.wait_for(|it| it.version >= version || it.end.is_some()).await {
                Ok(it) if it.version >= version => Ok(()),
                Ok(it) => Err(it.end.clone().unwrap_or(ShareError::TimedOut)),
                Err(_) => Err(ReplicaError::NotLeader.into()),
            }
        })
    }
}

impl Drop for Attachment {
    fn drop(&mut self) {
        let (led, config) = (&self.partition, self.partition.config());
        led.replica.unsubscribe(self.subscription);
        // A release counts the delivery, and its write could arrive before the next leader's read.
        if led.check_leadership().is_ok() {
            led.update(&config, |it| it.release_locks_of(self.session, &config));
        }
        led.lock().sessions.remove(&self.session);
        led.work.notify_one();
    }
}
