//! The task of each share partition on its leader. It loads the state, writes its changes, expires
//! locks and has dead letters produced. It ends when no session is left and all that is done.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use kafka::ErrorCode;
use mutants::Mutant;
use share_state::{
    EpochStart, OFFSET_RESET, OffsetReset, Operation, Request, SessionId, SharePartition,
    SharePartitionKey, StateReply, StoredState, UNKNOWN_START,
};
use util::locks;

use super::coordinator::state_partition;
use super::dead_letters;
use super::leader::{Attachment, LedPartition};
use super::services::{Services, ShareError, group_settings};
use crate::clock::{monotonic_ms, now_ms};
use crate::replica::{ReaderSignal, ReplicaError};

/// How many of the log's latest leader epochs a read reports to the share coordinator.
const REPORTED_EPOCHS: usize = 64;
/// The flight recorder keeps only the writes that take at least this long.
const SLOW_WRITE_MS: i64 = 30;
const SLEEP_MAX_MS: i64 = 3_600_000;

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
        session: SessionId,
        signal: &Arc<ReaderSignal>,
        index: u32,
    ) -> Result<Attachment, ShareError> {
        let (replica, leader_epoch) =
            self.services.find_led_replica((key.topic_id, key.partition))?;
        let mut running = locks::strict::lock(&self.running);
        let is_current = |it: &&Arc<LedPartition>| {
            it.leader_epoch == leader_epoch && Arc::ptr_eq(&it.replica, &replica)
        };
        if let Some(partition) = running.get(&key).filter(is_current) {
            return Ok(Attachment::new(partition.clone(), session, signal, index));
        }
        let partition =
            Arc::new(LedPartition::new(key.clone(), replica, leader_epoch, self.services.clone()));
        let attachment = Attachment::new(partition.clone(), session, signal, index);
        running.insert(key, partition.clone());
        tokio::spawn(self.clone().run(partition));
        Ok(attachment)
    }

    async fn run(self: Arc<Self>, partition: Arc<LedPartition>) {
        let served = async {
            let state_epoch = load(&partition).await?;
            self.serve(&partition, state_epoch).await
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

    async fn serve(&self, led: &Arc<LedPartition>, state_epoch: i32) -> Result<(), ShareError> {
        let mut writing: Option<BoxFuture<'_, Result<u64, ShareError>>> = None;
        let mut producing: Option<BoxFuture<'_, Result<(), ShareError>>> = None;
        let mut timer = std::pin::pin!(tokio::time::sleep(Duration::ZERO));
        let mut timer_ms = i64::MIN;
        loop {
            let written = led.written_version();
            let has_sessions = {
                let mut state = led.lock();
                let partition = state.partition.as_ref().expect("it was loaded");
                let (version, expiry_ms) = (partition.version(), partition.next_expiry_ms());
                if writing.is_none() && version > written {
                    writing = Some(Box::pin(write(led, state_epoch, version, partition.stored())));
                }
                if producing.is_none() {
                    let letters = partition.due_dead_letters(written);
                    if !letters.is_empty() {
                        producing =
                            Some(Box::pin(dead_letters::produce(led, state_epoch, letters)));
                    }
                }
                if std::mem::replace(&mut timer_ms, expiry_ms) != expiry_ms {
                    let left_ms = expiry_ms.saturating_sub(monotonic_ms()).clamp(0, SLEEP_MAX_MS);
                    timer.set(tokio::time::sleep(Duration::from_millis(left_ms.unsigned_abs())));
                }
                // While a write is in flight, its completion is the only wake-up for a new version.
                state.seen = (if writing.is_some() { u64::MAX } else { version }, expiry_ms);
                state.has_sessions()
            };
            let is_unused = || {
                let state = led.lock();
                !state.has_sessions()
                    && state.partition.as_ref().is_some_and(|it| it.version() == written)
            };
            if !has_sessions && producing.is_none() && self.remove_if(led, is_unused) {
                return Ok(());
            }
            tokio::select! {
                biased;
                Some(version) = OptionFuture::from(writing.as_mut()) => {
                    writing = None;
                    led.on_written(version?);
                }
                Some(produced) = OptionFuture::from(producing.as_mut()) => {
                    producing = None;
                    produced?;
                }
                () = &mut timer => {
                    timer_ms = i64::MIN;
                    let config = led.config();
                    let expired = led.update(&config, |it| it.expire_locks(monotonic_ms(), &config));
                    self.services.counters.expired_locks.add(expired.unwrap_or(0).unsigned_abs());
                }
                () = led.work.notified() => {}
            }
        }
    }
}

/// Reads the state, and returns its state epoch.
async fn load(led: &LedPartition) -> Result<i32, ShareError> {
    let StateReply { state_epoch, mut state, .. } = call(led, read_operation(led)?).await?;
    let is_new = state.start_offset == UNKNOWN_START;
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
    let config = led.config();
    let mut partition = SharePartition::load(&state, &config);
    // After a crash, the next leader would choose a later start offset, and skip records.
    if is_new && !mutants::active(Mutant::StartOffsetNotStored) {
        partition.require_write();
    }
    tracing::debug!("{led}: loaded start offset {}", state.start_offset);
    led.lock().set_loaded(partition);
    led.update(&config, |_| ());
    Ok(state_epoch)
}

fn read_operation(led: &LedPartition) -> Result<Operation, ShareError> {
    let epoch_starts = led.replica.with_leader_log(led.leader_epoch, |log, _| {
        let epochs = log.leader_epochs();
        let latest = epochs[epochs.len().saturating_sub(REPORTED_EPOCHS)..].iter();
        let starts = latest.map(|it| (it.epoch, it.start_offset));
        let all = starts.chain([(i32::MAX, log.log_end_offset())]);
        all.map(|(leader_epoch, start_offset)| EpochStart { leader_epoch, start_offset }).collect()
    })?;
    let recovered_generation = led.services.image().recovered_generation().into();
    Ok(Operation::Read { leader_epoch: led.leader_epoch, recovered_generation, epoch_starts })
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
    let offsets = replica.offsets()?;
    let found = match reset {
        OffsetReset::Earliest => Some(offsets.log_start_offset),
        OffsetReset::Latest => None,
        OffsetReset::ByDuration(age_ms) => {
            let since_ms = now_ms().saturating_sub(age_ms).max(0);
            let plan = replica.with_leader_log(led.leader_epoch, |log, high_watermark| {
                log.plan_timestamp_search(since_ms, high_watermark)
            })?;
            let search = crate::blocking::run(move || plan?.execute()).await;
            let search = search.map_err(|error| ReplicaError::Storage(error.to_string()))?;
            search.map_err(|error| replica.handle_read_error(0, &error))?.map(|it| it.offset)
        }
    };
    found.or(is_current.then_some(offsets.high_watermark)).ok_or(ReplicaError::OffsetNotAvailable)
}

async fn write(
    led: &LedPartition,
    state_epoch: i32,
    version: u64,
    state: StoredState,
) -> Result<u64, ShareError> {
    let operation = Operation::Write { state_epoch, leader_epoch: led.leader_epoch, state };
    call(led, operation).await.map(|_| version)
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
            Err(ErrorCode::FencedLeaderEpoch) => return Err(ReplicaError::NotLeader.into()),
            Err(ErrorCode::FencedStateEpoch) => return Err(ShareError::Reset),
            Err(ErrorCode::InvalidRequest) if is_read => {
                led.report_missing_state();
                ShareError::Uninitialized.to_string()
            }
            // The group's offsets were deleted.
            Err(ErrorCode::InvalidRequest) => return Err(ShareError::Reset),
            Err(error) => error.to_string(),
        };
        led.check_leadership()?;
        if is_read && !led.lock().has_sessions() {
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
