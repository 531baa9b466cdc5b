//! One replica of one partition on this broker: its log, its role, and its delayed requests.
//!
//! Appends, fetches and role changes run under one short-lived lock, which is never held across an
//! await or while a fetch reads records from disk. The crate `replica_state` tracks offsets and
//! epochs, and [`Log`] stores the records. This module connects the two and completes delayed
//! requests.

mod appending;
mod compaction;
mod comparing;
mod corruption;
mod expiring;
mod flushing;
mod following;
mod fork;
mod in_sync;
mod log_start;
mod mirroring;
mod reading;
mod report;
mod roles;
mod searching;
mod state;
mod tier_reading;
mod tiering;
mod trace;
mod uploading;

use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard};

use kafka::PartitionId;
use metadata::{BrokerId, MinIsr, Tier, TopicPartition, Uuid};
use partition_log::{AppendInfo, HighWatermarkSlot, Log, LogConfig, RemovalReason, StorageError};
use replica_state::{IsrProposal, IsrProposalOutcome, PeerLiveness, Role, WakeOn};
use tokio::sync::Notify;
use util::locks;

pub use self::appending::AckCondition;
pub(crate) use self::expiring::{Expired, Voter};
pub use self::log_start::LeaderLogStart;
pub use self::mirroring::{Copied, TieredBatch};
pub use self::reading::{FetchResult, PartitionFetch, Reader};
use self::state::{State, offline_error, perform_effect};
pub use self::uploading::{LedTier, LogEnding};

use super::duties::{Duty, DutyFlags};
use super::waiting::ReaderSignal;
use super::{Disks, ReplicaError};
use crate::clock::monotonic_ms;
use crate::logs::CheckpointOffsets;
use crate::metrics::Traffic;
use crate::other_clocks::OtherClocks;

pub struct Partition {
    pub id: TopicPartition,
    pub topic_id: Uuid,
    pub traffic: Arc<Traffic>,
    disks: Arc<Disks>,
    state: Mutex<State>,
    /// The offsets of this replica that were last written to the checkpoint files.
    checkpointed: Mutex<Option<CheckpointOffsets>>,
    duties: DutyFlags,
    /// Makes compaction, corruption repairs, and moves to another log directory mutually exclusive.
    /// A move requires that no segment is rewritten while it is copied.
    pub(crate) rewriting: tokio::sync::Mutex<()>,
    /// Held while the log's files are fsynced by path, and while a move to another log directory
    /// changes those paths.
    pub(crate) syncing: tokio::sync::Mutex<()>,
    /// Notified when the log may no longer need a flush.
    flushed: Notify,
}

/// The result of an append on the leader.
#[derive(Clone, Copy, Debug)]
pub struct LeaderAppended {
    pub appended: AppendInfo,
    pub log_start_offset: i64,
    /// Whether the log needs a sync, so that even an acks=1 producer has to wait.
    pub awaits_flush: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct ReplicaMetrics {
    pub offsets: Offsets,
    pub size_bytes: u64,
    pub segments: usize,
    /// The size of the ISR that a write needs.
    pub min_isr: usize,
    /// How far this follower is behind the leader's high watermark. `None` unless it follows.
    pub follower_lag: Option<i64>,
    pub oldest_transaction_start_ms: Option<i64>,
    /// How many corrupt ranges await a repair.
    pub corrupt_ranges: usize,
}

/// The new offsets of a replica for the checkpoint files.
pub(crate) struct CheckpointUpdate {
    pub(crate) checkpointed: CheckpointOffsets,
    /// The log's truncation count, if it was truncated since the last checkpoint. Pass it to
    /// [`Log::on_checkpoints_written`] once the files are written.
    pub(crate) truncations: Option<u32>,
}

/// Offsets of a replica at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Offsets {
    pub log_start_offset: i64,
    /// The records below it are only in the tier.
    pub local_start_offset: i64,
    pub high_watermark: i64,
    pub last_stable_offset: i64,
    pub log_end_offset: i64,
}

/// Unsubscribes on drop, so that a cancelled wait does not leak its subscription.
struct Subscription<'a> {
    partition: &'a Partition,
    key: usize,
}

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        self.partition.unsubscribe(self.key);
    }
}

impl std::fmt::Debug for Partition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Partition({})", self.id)
    }
}

impl Partition {
    pub fn new(
        id: TopicPartition,
        topic_id: Uuid,
        log: Log,
        high_watermark: i64,
        min_isr: MinIsr,
        traffic: Arc<Traffic>,
        disks: Arc<Disks>,
    ) -> Self {
        let is_compacted = log.config().compact;
        let state = State::new(log, high_watermark, min_isr);
        let partition = Self {
            id,
            topic_id,
            traffic,
            disks,
            state: Mutex::new(state),
            checkpointed: Mutex::default(),
            duties: DutyFlags::default(),
            rewriting: tokio::sync::Mutex::default(),
            syncing: tokio::sync::Mutex::default(),
            flushed: Notify::new(),
        };
        drop(partition.lock_and_clear_idle());
        partition.set_duty(Duty::Compact, is_compacted);
        partition
    }

    pub(crate) fn key(&self) -> PartitionId {
        (self.topic_id, self.id.partition)
    }

    pub(crate) fn other_clocks(&self) -> &OtherClocks {
        self.disks.other_clocks()
    }

    pub(super) fn has_duty(&self, duty: Duty) -> bool {
        self.duties.has(duty)
    }

    fn set_duty(&self, duty: Duty, is_due: bool) {
        self.duties.set(duty, is_due, self.key(), &self.disks.duties);
    }

    /// Attaches this replica's entry in the log directory's high watermark file, which preserves
    /// the high watermark if the process is killed.
    pub(crate) fn with_high_watermark_slot(self, slot: HighWatermarkSlot) -> Self {
        self.lock_keeping_idle().slot = Some(slot);
        self
    }

    /// Moves the log to another log directory by calling `switch`, which returns the replica's
    /// entry in that directory's high watermark file. `None` if the log is gone, or if this
    /// follower is halted.
    pub(crate) fn relocate<E>(
        self: &Arc<Self>,
        switch: impl FnOnce(&mut Log, i64) -> Result<HighWatermarkSlot, E>,
    ) -> Option<Result<(), E>> {
        let mut state = self.lock_and_clear_idle();
        let State { log, replica, slot, halt: None, .. } = &mut *state else { return None };
        *locks::strict::lock(&self.checkpointed) = None;
        let (log, in_sync) = (log.as_mut()?, slot.as_ref().map(HighWatermarkSlot::in_sync_record));
        let switched = switch(log, replica.high_watermark()).map(|new| {
            if let Err(error) = slot.insert(new).write_in_sync(log, in_sync.unwrap_or_default()) {
                self.disks.handle_write_error(&error);
            }
        });
        self.request_flush_if_due(&mut state);
        Some(switched)
    }

    pub(crate) fn leader_epoch(&self) -> i32 {
        self.lock_keeping_idle().replica.leader_epoch()
    }

    /// Checks that this broker leads the partition in `leader_epoch`.
    pub fn check_leader_epoch(&self, leader_epoch: i32) -> Result<(), ReplicaError> {
        self.lock_keeping_idle().replica.leader_in_epoch(leader_epoch)?;
        Ok(())
    }

    /// Locks the state for an operation that may change the replica, and makes the periodic ISR and
    /// disk checks visit it again.
    fn lock_and_clear_idle(&self) -> MutexGuard<'_, State> {
        let state = self.lock_keeping_idle();
        self.set_duty(Duty::CheckIsr, true);
        self.set_duty(Duty::FlushAndCheckpoint, true);
        state
    }

    /// Locks the state, while the periodic ISR and disk checks keep skipping an idle replica.
    fn lock_keeping_idle(&self) -> MutexGuard<'_, State> {
        let state = self.state.try_lock().unwrap_or_else(|_| {
            self.disks.run_offloading_if_slow(|| locks::strict::lock(&self.state))
        });
        if mutants::checks_invariants()
            && let Some(Err(error)) = state.log.as_ref().map(Log::check_invariants)
        {
            panic!("{error}");
        }
        state
    }

    /// Returns the ISR change to propose now. No other change is proposed while it is pending.
    pub fn propose_isr(&self, peers: &PeerLiveness<'_>) -> IsrProposalOutcome {
        let mut state = self.lock_keeping_idle();
        let log_end_offset = state.log_end_offset();
        let proposed = state.replica.propose_isr(log_end_offset, peers);
        let idle = proposed == IsrProposalOutcome::Nothing
            && !state.replica.has_lagging_follower(log_end_offset);
        self.set_duty(Duty::CheckIsr, !idle);
        proposed
    }

    /// Clears a pending ISR change that the controller has definitely rejected.
    pub fn withdraw_isr_proposal(&self, proposal: &IsrProposal) {
        let mut state = self.lock_and_clear_idle();
        let log_end_offset = state.log_end_offset();
        state.replica.withdraw_isr_proposal(proposal, log_end_offset, perform_effect);
        state.persist_and_propagate_high_watermark(&self.disks);
    }

    pub fn subscribe(&self, signal: Arc<ReaderSignal>, index: u32, moves: WakeOn) -> usize {
        self.lock_keeping_idle().replica.subscribe(signal, index, moves)
    }

    /// Waits until everything below `offset` is replicated, or this replica stops leading.
    pub async fn wait_for_high_watermark(&self, offset: i64) {
        let signal = Arc::new(ReaderSignal::default());
        let key = self.subscribe(signal.clone(), 0, WakeOn::HighWatermark);
        let _subscription = Subscription { partition: self, key };
        loop {
            let waits = {
                let replica = &mut self.lock_and_clear_idle().replica;
                replica.rearm_subscription(key);
                replica.leader_in_epoch(-1).is_ok() && replica.high_watermark() < offset
            };
            if !waits {
                return;
            }
            signal.notified().await;
        }
    }

    /// Lets the next offset change wake a subscribed reader again.
    pub fn rearm_subscription(&self, key: usize) {
        self.lock_keeping_idle().replica.rearm_subscription(key);
    }

    pub fn unsubscribe(&self, key: usize) {
        self.lock_keeping_idle().replica.unsubscribe(key);
    }

    /// This replica's log start offset, as it reports it to followers.
    pub fn log_start_for_followers(&self) -> Option<LeaderLogStart> {
        self.read_log(LeaderLogStart::of)
    }

    /// Like [`Self::offsets`], if this broker serves clients in `current_leader_epoch`. Also returns the
    /// partition's tier.
    pub fn leader_offsets(
        &self,
        current_leader_epoch: i32,
    ) -> Result<(Offsets, Option<Arc<Tier>>), ReplicaError> {
        let state = self.lock_keeping_idle();
        state.check_serves_as_leader(current_leader_epoch, &self.disks)?;
        Ok((state.offsets().ok_or_else(offline_error)?, state.tier().cloned()))
    }

    pub fn offsets(&self) -> Result<Offsets, ReplicaError> {
        self.lock_keeping_idle().offsets().ok_or_else(offline_error)
    }

    /// The replica's current metrics, or `None` once it was deleted or its disk failed.
    pub fn metrics_snapshot(&self) -> Option<ReplicaMetrics> {
        let state = self.lock_keeping_idle();
        let (log, offsets) = (state.log.as_ref()?, state.offsets()?);
        Some(ReplicaMetrics {
            offsets,
            size_bytes: log.size_bytes(),
            segments: log.segment_count(),
            min_isr: state.replica.min_isr(),
            follower_lag: state.replica.follower_lag(offsets.log_end_offset),
            oldest_transaction_start_ms: log.oldest_transaction_start_ms(),
            corrupt_ranges: state.corruption.ranges(log).count(),
        })
    }

    /// Runs `work` with the log and the high watermark, if this broker leads the partition in
    /// `current_leader_epoch` (-1 matches any epoch).
    pub fn with_leader_log<T>(
        &self,
        current_leader_epoch: i32,
        work: impl FnOnce(&mut Log, i64) -> T,
    ) -> Result<T, ReplicaError> {
        let mut guard = self.lock_and_clear_idle();
        guard.check_serves_as_leader(current_leader_epoch, &self.disks)?;
        let State { log, replica, .. } = &mut *guard;
        Ok(work(log.as_mut().ok_or_else(offline_error)?, replica.high_watermark()))
    }

    /// The leader epoch of the last unclean election that this replica knows of.
    pub fn unclean_epoch(&self) -> Option<i32> {
        self.lock_keeping_idle().guard.unclean_epoch()
    }

    /// The leader epochs of this broker's uninterrupted leadership, up to the current one.
    pub fn led_epochs(&self) -> Result<RangeInclusive<i32>, ReplicaError> {
        let state = self.lock_keeping_idle();
        let leader = state.replica.leader_in_epoch(-1)?;
        Ok(leader.first_epoch..=leader.leader_epoch)
    }

    /// Whether the high watermark may be reported to clients as the latest offset. A new leader
    /// must first advance it to the start of its epoch (KIP-207). Once true, it stays true for the
    /// leader epoch.
    pub fn has_current_high_watermark(&self) -> bool {
        let replica = &self.lock_keeping_idle().replica;
        // Return true on a follower, which rejects the request anyway with NOT_LEADER_OR_FOLLOWER.
        replica
            .leader_in_epoch(-1)
            .map_or(true, |it| it.has_current_high_watermark(replica.high_watermark()))
    }

    /// Calls `work` with the mutable log and the high watermark, in any role. Returns `None` if the
    /// log was deleted.
    pub fn with_log<T>(&self, work: impl FnOnce(&mut Log, i64) -> T) -> Option<T> {
        let mut guard = self.lock_and_clear_idle();
        let State { log, replica, .. } = &mut *guard;
        log.as_mut().map(|log| work(log, replica.high_watermark()))
    }

    /// Calls `read` with the log and the high watermark, in any role. `None` once the log is
    /// deleted.
    pub fn read_log<T>(&self, read: impl FnOnce(&Log, i64) -> T) -> Option<T> {
        let state = self.lock_keeping_idle();
        state.log.as_ref().map(|log| read(log, state.replica.high_watermark()))
    }

    /// Fails if the file of recently appended records has been deleted or replaced.
    pub(super) fn check_written_file(&self) -> Result<(), StorageError> {
        let State { log: Some(log), file_checked_at, .. } = &mut *self.lock_keeping_idle() else {
            return Ok(());
        };
        let is_unchanged =
            std::mem::replace(file_checked_at, log.log_end_offset()) == log.log_end_offset();
        match is_unchanged && log.is_fully_flushed() {
            true => Ok(()),
            false => log.check_active_file_not_replaced(),
        }
    }

    /// Returns the offsets to checkpoint, and remembers them as checkpointed. `None` if the log is
    /// gone, or if neither the offsets changed nor the log was truncated since the last checkpoint.
    pub(crate) fn take_checkpoint_update(&self) -> Option<CheckpointUpdate> {
        let state = self.lock_keeping_idle();
        let log = state.log.as_ref()?;
        let now = CheckpointOffsets::of(log, state.replica.high_watermark());
        let truncations = log.pending_checkpoint_correction();
        let has_changed = locks::strict::lock(&self.checkpointed).replace(now) != Some(now);
        let has_work = truncations.is_some() || has_changed || log.has_files_pending_unlink();
        let is_checked = state.file_checked_at == log.log_end_offset();
        let idle = log.is_fully_flushed() && is_checked && !has_work && !state.needs_flush();
        self.set_duty(Duty::FlushAndCheckpoint, !idle);
        self.set_duty(Duty::ReportEarlierStart, state.later_log_start().is_some());
        (has_changed || truncations.is_some())
            .then_some(CheckpointUpdate { checkpointed: now, truncations })
    }

    /// Handles DeleteRecords: deletes the records below `offset` (-1 means the high watermark).
    /// Returns that offset. In a tiered partition it only checks it, because the leader deletes when the
    /// metadata has the tier's new start.
    pub fn delete_records(&self, offset: i64) -> Result<i64, ReplicaError> {
        self.order_deletion(-1, offset, RemovalReason::DeleteRecords)
    }

    /// Deletes the records below `offset`, because a coordinator has rewritten its state there.
    pub fn trim(&self, leader_epoch: i32, offset: i64) -> Result<i64, ReplicaError> {
        self.order_deletion(leader_epoch, offset, RemovalReason::Rewritten)
    }

    fn order_deletion(
        &self,
        leader_epoch: i32,
        offset: i64,
        reason: RemovalReason,
    ) -> Result<i64, ReplicaError> {
        let mut state = self.lock_and_clear_idle();
        state.replica.leader_in_epoch(leader_epoch)?;
        state.check_clients_may_write(&self.disks)?;
        let high_watermark = state.replica.high_watermark();
        let offset = if offset == -1 { high_watermark } else { offset };
        if offset < 0 || offset > high_watermark {
            return Err(ReplicaError::OffsetOutOfRange);
        }
        if state.tier().is_none() {
            state.delete_below(&self.disks, offset, reason)?;
        }
        Ok(offset)
    }

    /// The smallest log start offset among the replicas on live brokers. Also re-enables
    /// notifications for `subscription`, so that the caller is woken by the next change.
    pub fn rearm_and_get_low_watermark(
        &self,
        subscription: usize,
        is_alive: impl Fn(BrokerId) -> bool,
    ) -> Result<i64, ReplicaError> {
        let mut guard = self.lock_and_clear_idle();
        let log_start_offset = guard.offsets().ok_or_else(offline_error)?.log_start_offset;
        let replica = &mut guard.replica;
        replica.rearm_subscription(subscription);
        Ok(replica.leader_in_epoch(-1)?.low_watermark(log_start_offset, is_alive))
    }

    /// Whether this broker is the leader, and no other replica is eligible to replace it.
    pub fn is_only_eligible_leader(&self) -> bool {
        matches!(
            self.lock_keeping_idle().replica.role(),
            Role::Leader(leader) if !leader.has_other_electable_replica()
        )
    }

    /// The time at which this broker's current leader epoch began, or `None` if it is not the
    /// leader.
    pub fn leads_since_ms(&self) -> Option<i64> {
        match self.lock_keeping_idle().replica.role() {
            Role::Leader(leader) => Some(leader.since_ms),
            _ => None,
        }
    }

    /// The leader epoch, if this broker is the leader and the epoch began at most `age_ms` ago.
    pub fn leader_epoch_if_recent(&self, age_ms: i64) -> Option<i32> {
        let earliest_ms = monotonic_ms() - age_ms;
        match self.lock_keeping_idle().replica.role() {
            Role::Leader(leader) if leader.since_ms >= earliest_ms => Some(leader.leader_epoch),
            _ => None,
        }
    }

    pub fn min_isr(&self) -> MinIsr {
        self.lock_keeping_idle().replica.min_isr_setting()
    }

    pub fn configure(self: &Arc<Self>, config: LogConfig, min_isr: MinIsr) {
        let mut state = self.lock_and_clear_idle();
        let Some(log) = &mut state.log else { return };
        self.set_duty(Duty::Compact, config.compact);
        log.update_config(config);
        let log_end_offset = log.log_end_offset();
        let required = state.replica.min_isr_with(min_isr);
        state.force_flushes_if_at_risk(required);
        state.review_acknowledged(&self.disks, false);
        state.update_flush_limit();
        self.request_flush_if_due(&mut state);
        self.flushed.notify_waiters();
        state.replica.set_min_isr(min_isr, log_end_offset, perform_effect);
        state.persist_and_propagate_high_watermark(&self.disks);
    }

    /// Stops the replica: fails the delayed producers and wakes all readers, so that clients find
    /// the new leader. Returns the log, for the caller to close or delete.
    pub fn stop_and_take_log(&self) -> Option<Log> {
        let mut state = self.lock_and_clear_idle();
        state.replica.stop(perform_effect);
        (state.halt, state.slot) = (None, None);
        self.flushed.notify_waiters();
        state.log.take()
    }
}
