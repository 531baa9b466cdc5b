//! Appends on the leader: batches from producers and coordinators, and transaction markers.
//!
//! The `wait` parameter of the append methods is a [`ProduceCompletion`] and a slot in it. That slot
//! receives the result once the batch may be acknowledged.

use std::sync::Arc;

use bytes::Bytes;
use partition_log::{
    AppendError, AppendInfo, Log, LogConfig, TransactionalBatchInfo, ValidatedRecords,
    VerificationGuard,
};
use records::Marker;

use super::state::{handle_append_error, offline_error, perform_effect};
use super::{LeaderAppended, Partition};
use crate::replica::ReplicaError;
use crate::replica::waiting::ProduceCompletion;

type CompletionSlot<'a> = Option<(&'a Arc<ProduceCompletion>, usize)>;

/// When a batch may be acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckCondition {
    /// Acknowledge once the leader has appended the batch, and synced it if `flush.messages`
    /// requires that.
    WhenFlushed,
    /// Acknowledge once the whole ISR has appended the batch, and synced it if `flush.messages`
    /// requires that.
    WhenReplicated,
}

impl Partition {
    /// Returns the log configuration to validate a batch against, or an error if this replica does
    /// not accept appends.
    pub fn config_for_append(&self, acks_all: bool) -> Result<LogConfig, ReplicaError> {
        let mut state = self.lock_keeping_idle();
        state.check_clients_may_write(&self.disks)?;
        state.replica.check_leader_append(acks_all)?;
        Ok(state.log.as_ref().ok_or_else(offline_error)?.config().clone())
    }

    /// Appends a producer's validated batches as the leader.
    pub fn append(
        self: &Arc<Self>,
        record_set: ValidatedRecords,
        acks_all: bool,
        wait: (&Arc<ProduceCompletion>, usize, AckCondition),
        now_ms: i64,
    ) -> Result<LeaderAppended, ReplicaError> {
        let bytes = record_set.received_bytes();
        let write = |log: &mut Log, epoch| log.append_validated(record_set, epoch, now_ms);
        let appended = self.disks.run_offloading_if_slow(|| {
            let mut state = self.lock_and_clear_idle();
            let appended = state.append(&self.disks, acks_all, Some(wait), write);
            self.request_flush_if_due(&mut state);
            appended
        })?;
        self.record_traffic(&appended.appended, bytes);
        Ok(appended)
    }

    /// Appends with acks=all. Fails unless this broker still leads the partition in `leader_epoch`.
    pub fn append_in_epoch(
        self: &Arc<Self>,
        leader_epoch: i32,
        record_set: Bytes,
        wait: CompletionSlot<'_>,
        now_ms: i64,
    ) -> Result<LeaderAppended, ReplicaError> {
        self.append_transactional_in_epoch(leader_epoch, record_set, None, wait, now_ms)
    }

    /// Like [`Self::append_in_epoch`], for a batch that a coordinator writes in a producer's
    /// transaction.
    pub fn append_transactional_in_epoch(
        self: &Arc<Self>,
        leader_epoch: i32,
        record_set: Bytes,
        guard: Option<VerificationGuard>,
        wait: CompletionSlot<'_>,
        now_ms: i64,
    ) -> Result<LeaderAppended, ReplicaError> {
        let record_set = ValidatedRecords::new(record_set, &self.config_for_append(true)?, now_ms)?;
        let record_set = record_set.with_guard(guard).without_sequence_check();
        self.append_internal(Some(leader_epoch), None, wait, |log, epoch| {
            log.append_validated(record_set, epoch, now_ms)
        })
    }

    /// Appends a transaction marker with acks=all. If a leader epoch is given, fails unless this
    /// broker leads in that epoch.
    pub fn append_marker(
        self: &Arc<Self>,
        leader_epoch: Option<i32>,
        marker: &Marker,
        wait: CompletionSlot<'_>,
        now_ms: i64,
    ) -> Result<LeaderAppended, ReplicaError> {
        self.append_internal(leader_epoch, Some(marker), wait, |log, epoch| {
            log.append_marker(marker, epoch, now_ms)
        })
    }

    /// Checks whether the producer's later records have made a transaction marker obsolete
    /// ([`Log::is_stale_marker`]). If so, returns a [`ProduceCompletion`] that finishes once the log is
    /// replicated up to its current end offset.
    pub fn await_replication_if_marker_stale(
        self: &Arc<Self>,
        marker: &Marker,
    ) -> Result<Option<Arc<ProduceCompletion>>, ReplicaError> {
        let mut state = self.lock_and_clear_idle();
        state.replica.check_leader_append(true)?;
        let log = state.log.as_ref().ok_or_else(offline_error)?;
        if !log.is_stale_marker(marker) {
            return Ok(None);
        }
        let (end_offset, completion) = (log.log_end_offset(), ProduceCompletion::new(1));
        completion.add_pending_partition();
        state.replica.wait_for_replication(end_offset, (completion.clone(), 0), perform_effect);
        completion.complete_slot(None, Ok(()));
        Ok(Some(completion))
    }

    /// Starts verifying a transactional write (KIP-890). See [`Log::start_verification`].
    pub fn start_verification(
        &self,
        write: &TransactionalBatchInfo,
        now_ms: i64,
    ) -> Result<Option<VerificationGuard>, ReplicaError> {
        self.with_leader_log(-1, |log, _| {
            log.start_verification(write, now_ms)
                .map_err(|error| handle_append_error(&self.disks, log, error))
        })?
    }

    fn append_internal(
        self: &Arc<Self>,
        leader_epoch: Option<i32>,
        marker: Option<&Marker>,
        wait: CompletionSlot<'_>,
        write: impl FnOnce(&mut Log, i32) -> Result<AppendInfo, AppendError>,
    ) -> Result<LeaderAppended, ReplicaError> {
        let mut state = self.lock_and_clear_idle();
        if leader_epoch.is_some_and(|epoch| epoch != state.replica.leader_epoch()) {
            return Err(ReplicaError::NotLeader);
        }
        let wait = wait.map(|(completion, slot)| (completion, slot, AckCondition::WhenReplicated));
        let appended = self.disks.run_offloading_if_slow(|| {
            match marker.is_some_and(|it| state.commits_interrupted_transaction(it)) {
                true => state.append_unchecked(&self.disks, true, wait, write),
                false => state.append(&self.disks, true, wait, write),
            }
        })?;
        self.request_flush_if_due(&mut state);
        drop(state);
        self.record_traffic(&appended.appended, appended.appended.bytes);
        Ok(appended)
    }

    fn record_traffic(&self, appended: &AppendInfo, bytes: usize) {
        if !appended.duplicate {
            let records = appended.last_offset - appended.base_offset + 1;
            self.traffic.messages_in.add(records.unsigned_abs());
            self.traffic.bytes_in.add(bytes as u64);
        }
    }
}
