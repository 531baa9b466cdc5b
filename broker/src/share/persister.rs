//! The task of each share partition on its leader. It loads the state, writes its changes, expires
//! locks and has dead letters produced. It ends when no session is left and all that is done.
//!
//! When the leader epoch rises and the broker stays the leader, the task reads the state again. That
//! fences any leader that the broker has not heard of. If the state is still as the task wrote it,
//! the locks remain.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use kafka::ErrorCode;
use mutants::Mutant;
use share_state::{
    EpochStart, OFFSET_RESET, OffsetReset, Operation, Request, SharePartition, SharePartitionKey,
    StateReply, StoredState, UNKNOWN_START,
};
use tier_store::Target;
use util::locks;

use super::coordinator::state_partition;
use super::dead_letters;
use super::leader::{Attachment, LedPartition, SessionIdentity};
use super::services::{Services, ShareError, group_settings};
use crate::clock::{monotonic_ms, now_ms};
use crate::replica::{ReaderSignal, ReplicaError};

/// How many of the log's latest leader epochs a read reports to the share coordinator.
const REPORTED_EPOCHS: usize = 64;
/// The flight recorder keeps only the writes that take at least this long.
const SLOW_WRITE_MS: i64 = 30;
const SLEEP_MAX_MS: i64 = 3_600_000;
/// How long a loaded state is kept for consumers that have yet to find their new leader.
const KEPT_MS: i64 = 3_000;

/// The share partitions whose tasks run on this broker.
pub(super) struct LedPartitions {
    pub(super) services: Arc<Services>,
    running: Mutex<BTreeMap<SharePartitionKey, Arc<LedPartition>>>,
}

impl LedPartitions {
    pub(super) fn new(services: Arc<Services>) -> Self {
        Self { services, running: Mutex::default() }
    }

    pub(super) fn all(&self) -> Vec<Arc<LedPartition>> {
        locks::strict::lock(&self.running).values().cloned().collect()
    }

    /// Attaches a session to a partition that this broker leads, and starts its task if necessary.
    pub(super) fn attach(
        self: &Arc<Self>,
        key: SharePartitionKey,
        session: SessionIdentity,
        signal: &Arc<ReaderSignal>,
        index: u32,
    ) -> Result<Attachment, ShareError> {
        let (replica, first_epoch) =
            self.services.find_led_replica((key.topic_id, key.partition))?;
        let mut running = locks::strict::lock(&self.running);
        let is_current = |it: &&Arc<LedPartition>| {
            it.first_epoch == first_epoch && Arc::ptr_eq(&it.replica, &replica)
        };
        if let Some(partition) = running.get(&key).filter(is_current) {
            return Ok(Attachment::new(partition.clone(), session, signal, index));
        }
        let partition =
            Arc::new(LedPartition::new(key.clone(), replica, first_epoch, self.services.clone()));
        let attachment = Attachment::new(partition.clone(), session, signal, index);
        running.insert(key, partition.clone());
        tokio::spawn(self.clone().run(partition));
        Ok(attachment)
    }

    async fn run(self: Arc<Self>, partition: Arc<LedPartition>) {
        let served = async {
            let loaded = load(&partition).await?;
            self.serve(&partition, &loaded).await
        };
        if let Err(error) = served.await {
            self.remove_if(&partition, || true);
            partition.end(error);
        }
    }

    /// No session can attach while `is_due` runs.
    fn remove_if(&self, partition: &Arc<LedPartition>, is_due: impl FnOnce() -> bool) -> bool {
        let mut running = locks::strict::lock(&self.running);
        let is_due = is_due();
        if is_due && running.get(&partition.key).is_some_and(|it| Arc::ptr_eq(it, partition)) {
            running.remove(&partition.key);
        }
        is_due
    }

    async fn serve(&self, led: &Arc<LedPartition>, loaded: &StateReply) -> Result<(), ShareError> {
        // The state that was last written is the result of a call, and the input of a read.
        let mut calling: Option<BoxFuture<'_, Result<StoredState, ShareError>>> = None;
        let mut last_written = StoredState::default();
        let mut producing: Option<BoxFuture<'_, Result<(), ShareError>>> = None;
        let mut timer = std::pin::pin!(tokio::time::sleep(Duration::ZERO));
        let (mut timer_ms, kept_until_ms) = (i64::MIN, monotonic_ms() + KEPT_MS);
        loop {
            let written = led.written_version();
            if calling.is_none() && led.check_leadership().is_ok_and(|it| it != led.read_epoch()) {
                calling = Some(Box::pin(read_again(led, loaded, last_written.clone())));
            }
            let is_kept = monotonic_ms() < kept_until_ms;
            let has_sessions = {
                let mut state = led.lock();
                let partition = state.partition.as_ref().expect("it was loaded");
                let (version, expiry_ms) = (partition.version(), partition.next_expiry_ms());
                if calling.is_none() && version > written {
                    let stored = partition.stored();
                    calling = Some(Box::pin(write(led, loaded.state_epoch, version, stored)));
                }
                if producing.is_none() {
                    let letters = partition.due_dead_letters(written);
                    // Only a consumer drops the letters of a group without a topic for them, because
                    // after a rebuild of the metadata the operator has yet to set it again.
                    if !letters.is_empty() && led.config().has_dead_letters {
                        let produce = dead_letters::produce(led, loaded.state_epoch, letters);
                        producing = Some(Box::pin(produce));
                    }
                }
                let due_ms = if is_kept { expiry_ms.min(kept_until_ms) } else { expiry_ms };
                if std::mem::replace(&mut timer_ms, due_ms) != due_ms {
                    let left_ms = due_ms.saturating_sub(monotonic_ms()).clamp(0, SLEEP_MAX_MS);
                    timer.set(tokio::time::sleep(Duration::from_millis(left_ms.unsigned_abs())));
                }
                // While a call is in flight, its completion is the only wake-up for a new version.
                state.seen = (if calling.is_some() { u64::MAX } else { version }, expiry_ms);
                state.has_sessions()
            };
            let is_unused = || {
                let state = led.lock();
                !state.has_sessions()
                    && state.partition.as_ref().is_some_and(|it| it.version() == written)
            };
            let is_busy = is_kept || has_sessions || calling.is_some() || producing.is_some();
            if !is_busy && self.remove_if(led, is_unused) {
                return Ok(());
            }
            tokio::select! {
                biased;
                Some(state) = OptionFuture::from(calling.as_mut()) => {
                    (calling, last_written) = (None, state?);
                }
                Some(produced) = OptionFuture::from(producing.as_mut()) => {
                    producing = None;
                    produced?;
                }
                () = &mut timer => {
                    timer_ms = i64::MIN;
                    if calling.is_none() {
                        led.check_leadership()?;
                    }
                    let config = led.config();
                    let expired = led.update(&config, |it| it.expire_locks(monotonic_ms(), &config));
                    self.services.counters.expired_locks.add(expired.unwrap_or(0).unsigned_abs());
                }
                () = led.work.notified() => {}
            }
        }
    }
}

/// Reads the state and installs it. Returns it as the share coordinator has it.
async fn load(led: &LedPartition) -> Result<StateReply, ShareError> {
    let started_ms = monotonic_ms();
    let (leader_epoch, reply) = read(led).await?;
    let mut state = reply.state.clone();
    while state.start_offset == UNKNOWN_START {
        match first_start_offset(led).await {
            Ok(offset) => state.start_offset = offset,
            Err(error) => {
                led.check_leadership()?;
                led.state_stall.back_off(format!("cannot find its start offset: {error}")).await;
            }
        }
    }
    led.state_stall.clear();
    let mut partition = SharePartition::load(&state, &led.config());
    // After a crash, the next leader would choose a later start offset, and skip records.
    if reply.state.start_offset == UNKNOWN_START && !mutants::active(Mutant::StartOffsetNotStored) {
        partition.require_write();
    }
    tracing::debug!("{led}: loaded start offset {}", state.start_offset);
    led.lock().set_loaded(partition, started_ms);
    led.on_read(leader_epoch);
    Ok(reply)
}

/// Reads the state in a new leader epoch, and checks that only this task has changed it since it was
/// `loaded`. Returns `last_written`.
async fn read_again(
    led: &LedPartition,
    loaded: &StateReply,
    last_written: StoredState,
) -> Result<StoredState, ShareError> {
    let (leader_epoch, reply) = read(led).await?;
    let mut expected = loaded.state.clone();
    expected.merge(&last_written);
    if (reply.state_epoch, reply.state) != (loaded.state_epoch, expected) {
        return Err(ShareError::Reset);
    }
    led.on_read(leader_epoch);
    Ok(last_written)
}

/// Reads the state in the current leader epoch, and returns that too.
async fn read(led: &LedPartition) -> Result<(i32, StateReply), ShareError> {
    loop {
        let leader_epoch = led.check_leadership()?;
        let Some(operation) = read_operation(led, leader_epoch)? else { continue };
        match call(led, operation).await {
            // Usually this broker is about to learn of its successor. If not, the queue has stopped.
            Err(error @ ShareError::Fenced) if led.read_epoch() < 0 => {
                let cause =
                    format!("cannot read its state in leader epoch {leader_epoch}: {error}");
                led.report_refusal(error);
                led.state_stall.back_off(cause).await;
            }
            reply => return Ok((leader_epoch, reply?)),
        }
    }
}

/// `None` if the leader epoch has ended.
fn read_operation(led: &LedPartition, leader_epoch: i32) -> Result<Option<Operation>, ShareError> {
    let epoch_starts = led.replica.with_leader_log(leader_epoch, |log, _| {
        let epochs = log.leader_epochs();
        let latest = epochs[epochs.len().saturating_sub(REPORTED_EPOCHS)..].iter();
        let starts = latest.map(|it| (it.epoch, it.start_offset));
        let all = starts.chain([(i32::MAX, log.log_end_offset())]);
        all.map(|(leader_epoch, start_offset)| EpochStart { leader_epoch, start_offset }).collect()
    });
    let epoch_starts = match epoch_starts {
        Err(ReplicaError::FencedLeaderEpoch) => return Ok(None),
        found => found?,
    };
    let unclean_epoch = led.replica.unclean_epoch().unwrap_or(-1);
    Ok(Some(Operation::Read { leader_epoch, epoch_starts, unclean_epoch }))
}

/// Applies `share.auto.offset.reset`.
async fn first_start_offset(led: &LedPartition) -> Result<i64, ReplicaError> {
    let configured =
        group_settings(&led.services.image(), &led.key.group_id)(OFFSET_RESET).map(str::parse);
    let reset = configured.unwrap_or(Ok(OffsetReset::Latest)).unwrap_or_else(|error| {
        led.services.log.warn(format_args!("{led}: starting at the latest offset: {error}"));
        OffsetReset::Latest
    });
    let (replica, is_current) = (&led.replica, led.replica.has_current_high_watermark());
    let (offsets, _) = replica.leader_offsets(-1)?;
    let found = match reset {
        OffsetReset::Earliest => Some(offsets.log_start_offset),
        OffsetReset::Latest => None,
        OffsetReset::ByDuration(age_ms) => {
            let since_ms = now_ms().saturating_sub(age_ms).max(0);
            let found = replica.search_timestamp(
                led.check_leadership()?,
                Target::AtOrAfter(since_ms),
                false,
            );
            found.await?.map(|it| it.offset)
        }
    };
    found.or(is_current.then_some(offsets.high_watermark)).ok_or(ReplicaError::OffsetNotAvailable)
}

async fn write(
    led: &LedPartition,
    state_epoch: i32,
    version: u64,
    state: StoredState,
) -> Result<StoredState, ShareError> {
    let leader_epoch = led.read_epoch();
    call(led, Operation::Write { state_epoch, leader_epoch, state: state.clone() }).await?;
    led.on_written(version, state.start_offset);
    Ok(state)
}

/// Repeats a request until it succeeds or is fenced, or this broker loses the leadership.
async fn call(led: &LedPartition, operation: Operation) -> Result<StateReply, ShareError> {
    let is_read = matches!(operation, Operation::Read { .. });
    let (request, started_ms) = (Request { key: led.key.clone(), operation }, monotonic_ms());
    loop {
        let error = match led.services.state.call(request.clone()).await {
            Ok(reply) => {
                led.state_stall.clear();
                record_call(led, is_read, monotonic_ms() - started_ms);
                return Ok(reply);
            }
            Err(ErrorCode::FencedLeaderEpoch) => return Err(ShareError::Fenced),
            Err(ErrorCode::FencedStateEpoch) => return Err(ShareError::Reset),
            Err(ErrorCode::InvalidRequest) if led.read_epoch() < 0 => {
                if led.report_refusal(ShareError::Uninitialized) {
                    led.services.log.warn(format_args!("{led}: {}", ShareError::Uninitialized));
                }
                ShareError::Uninitialized.to_string()
            }
            // The group's offsets were deleted.
            Err(ErrorCode::InvalidRequest) => return Err(ShareError::Reset),
            Err(error) => error.to_string(),
        };
        led.check_leadership()?;
        if led.read_epoch() < 0 && !led.lock().has_sessions() {
            return Err(ShareError::Reset);
        }
        let action = if is_read { "read" } else { "write" };
        led.state_stall.back_off(format!("cannot {action} its state: {error}")).await;
    }
}

fn record_call(led: &LedPartition, is_read: bool, took_ms: i64) {
    if (is_read || took_ms >= SLOW_WRITE_MS)
        && let Some(stored_in) = state_partition(&led.services.image(), &led.key)
    {
        recorder::record(recorder::Event::ShareStateCall {
            partition: led.replica.flight_recorder_id(),
            group: led.key.group_id.clone(),
            state_partition: recorder::PartitionId {
                topic: stored_in.id.topic.clone(),
                index: stored_in.id.partition,
            },
            is_read,
            took_us: took_ms.unsigned_abs() * 1_000,
        });
    }
}
