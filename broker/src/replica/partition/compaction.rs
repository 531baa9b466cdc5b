//! A replica's part in compaction: swaps cleaned segments in, and keeps its log consistent with the
//! tombstones and transaction markers that other replicas have removed.
//!
//! Two rules prevent a deleted key or an aborted record from reappearing:
//! - A replica removes a tombstone or marker only once all assigned replicas have compacted past
//!   it.
//! - A log that was not assigned at that time, such as one on a restored disk, is emptied and
//!   replicated again if it ends before a removed tombstone or marker.
//!
//! Kafka removes them after a fixed time. A replica that was down for longer would keep a deleted
//! value, or apply the producer's next commit marker to aborted records. Here, a replica that is
//! down or has no cleaner makes the others keep their tombstones and markers. They still remove
//! superseded values.

use mutants::{Mutant, RecoveryPath};
use partition_log::{CleanError, CleanedSegment, CleanerRun, RemovalReason};

use super::Partition;
use super::state::{handle_log_error, offline_error};
use crate::replica::ReplicaError;

impl Partition {
    /// Durably swaps in a segment that compaction or a repair has written. Blocks.
    pub fn replace_segments(&self, cleaned: CleanedSegment) -> Result<(), CleanError> {
        let replaced = self.with_log(|log, _| {
            let replaced = log.replace_segments(cleaned);
            // If the swap failed halfway, the files no longer match the segments in memory. Report
            // a disk failure, so that the log is not used until it is reopened.
            if let Err(CleanError::Storage(error)) = &replaced
                && log.has_failed()
            {
                self.disks.fail_directory(error);
            }
            replaced.map(|()| log.directory().to_owned())
        });
        // Sync the directory now, so that the segment swap is durable before the tombstones of the
        // dropped values can be removed, here or on other replicas.
        Ok(partition_log::sync_directory(&replaced.ok_or(CleanError::Superseded)??)?)
    }

    /// Records how far the log is compacted. Other replicas learn of it only after
    /// [`Self::on_cleaning_checkpointed`]. They then remove tombstones, and a log that has lost the
    /// offset can no longer be repaired from them, so it must be in two files by then.
    pub fn finish_cleaning(&self, cleaning: &CleanerRun<'_>) -> Result<(), CleanError> {
        let mut state = self.lock_and_clear_idle();
        state.compacted_offset_max = state.compacted_offset().unwrap_or(0);
        state.log.as_mut().ok_or(CleanError::Superseded)?.finish_cleaning(cleaning).map(drop)
    }

    pub fn on_cleaning_checkpointed(&self) {
        self.lock_and_clear_idle().compacted_offset_max = i64::MAX;
    }

    /// The offset up to which all other replicas are known to have compacted their logs. Tombstones
    /// and transaction markers may be removed only below it.
    pub fn tombstone_removal_bound(&self) -> i64 {
        self.lock_keeping_idle().replica.tombstone_removal_bound()
    }

    /// Stores how far the other replicas have compacted, as reported by the leader. Compaction
    /// removes tombstones and transaction markers only below that offset.
    pub fn set_tombstone_removal_bound(&self, offset: i64) {
        self.lock_keeping_idle().replica.set_tombstone_removal_bound(offset);
    }

    /// Checks whether this follower has missed tombstones or transaction markers that the leader
    /// has already removed (those below `leader_purged`). If so, empties the log and returns false,
    /// and the caller must fetch again.
    pub fn reset_or_halt_if_tombstones_missed(
        &self,
        leader_epoch: i32,
        leader_purged: i64,
        leader_log_start_offset: i64,
    ) -> Result<bool, ReplicaError> {
        let mut state = self.lock_and_clear_idle();
        let own = state.checked_follower_log(leader_epoch)?;
        let log = state.log.as_ref().ok_or_else(offline_error)?;
        let is_blank = log.size_bytes() == 0 && log.producers().next().is_none();
        let purged = log.compaction_offsets().purged;
        if is_blank {
            state.copied_past_purge = leader_purged;
        }
        let has_missed = own.end_offset.max(state.copied_past_purge) < leader_purged;
        if has_missed && !mutants::active(Mutant::ResumeAfterPurge) {
            let halt = state.guard.halt_offset_on_out_of_range(&own, leader_purged);
            state.set_halt_and_fail_if_halted(leader_epoch, halt)?;
            mutants::mark_reached(RecoveryPath::MissedPurge);
            self.reset_log(&mut state, leader_log_start_offset, RemovalReason::MissedPurge)?;
            return Ok(false);
        }
        state.copied_past_purge = state.copied_past_purge.min(leader_purged);
        if own.end_offset < purged.max(leader_purged) {
            // Store the leader's purged offset (below which it has removed tombstones and markers)
            // in this log, because the records fetched from the leader will also lack them.
            let purged = purged.min(own.end_offset).max(leader_purged);
            let log = state.log.as_mut().ok_or_else(offline_error)?;
            let stored =
                self.disks.run_offloading_if_slow(|| log.set_tombstone_purge_offset(purged));
            stored.map_err(|error| handle_log_error(&self.disks, error.into()))?;
        }
        Ok(true)
    }
}
