//! Records events in the flight recorder (the in-memory diagnostic event log) when a leader first
//! appends and first commits records after a leader or ISR change.

use partition_log::RemovalReason;
use recorder::{Event, PartitionId, ReplicaSample, record};
use replica_state::Role;

use super::Partition;

/// Tracks the first append and commit after a leader or ISR change, for the flight recorder. It is
/// dropped once both have happened.
pub(super) struct FirstCommitTrace {
    partition: PartitionId,
    /// The high watermark needed to commit the first record that was still uncommitted when the
    /// leader or ISR changed.
    waiting_offset: Option<i64>,
    /// The end offset of the first batch appended after the leader or ISR change.
    appended_offset: Option<i64>,
}

impl FirstCommitTrace {
    #[cold]
    pub(super) fn on_append(&mut self, end_offset: i64) {
        if self.appended_offset.is_none() {
            self.appended_offset = Some(end_offset);
            record(Event::FirstAppend { partition: self.partition.clone(), end_offset });
        }
    }

    /// Handles an advance of the high watermark to `offset`. Emits a flight recorder event if that
    /// commits one of the tracked offsets. Returns true once the first append after the leader or
    /// ISR change is committed.
    #[cold]
    pub(super) fn on_high_watermark_advanced(&mut self, offset: i64) -> bool {
        let is_complete = self.appended_offset.is_some_and(|it| it <= offset);
        if is_complete || self.waiting_offset.take_if(|it| *it <= offset).is_some() {
            record(Event::HighWatermarkAdvanced { partition: self.partition.clone(), offset });
        }
        is_complete
    }
}

impl Partition {
    pub(crate) fn flight_recorder_id(&self) -> PartitionId {
        PartitionId { topic: self.id.topic.clone(), index: self.id.partition }
    }

    /// Starts tracing the next append and commit. Call it before applying a leader or ISR change
    /// that may unblock writes.
    pub(crate) fn begin_first_commit_trace(&self) {
        let mut state = self.lock_keeping_idle();
        let next = state.replica.high_watermark() + 1;
        let is_waiting =
            state.replica.leader_in_epoch(-1).is_ok() && next <= state.log_end_offset();
        state.trace = Some(Box::new(FirstCommitTrace {
            partition: self.flight_recorder_id(),
            waiting_offset: is_waiting.then_some(next),
            appended_offset: None,
        }));
    }

    pub(super) fn record_truncation(&self, from: i64, to: i64, reason: RemovalReason) {
        if to < from {
            record(Event::Truncated {
                partition: self.flight_recorder_id(),
                from,
                to,
                reason: reason.to_string(),
            });
        }
    }

    /// The replica's role and offsets, or `None` if the log is gone or locked. It does not wait for
    /// the lock, which may be held for as long as a disk hangs.
    pub fn sample(&self) -> Option<ReplicaSample> {
        let state = self.state.try_lock().ok()?;
        Some(ReplicaSample {
            partition: self.id.partition,
            is_leader: matches!(state.replica.role(), Role::Leader(_)),
            leader_epoch: state.replica.leader_epoch(),
            log_end_offset: state.log.as_ref()?.log_end_offset(),
            high_watermark: state.replica.high_watermark(),
        })
    }
}
