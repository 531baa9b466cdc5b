//! Detects that a follower and its leader have different records in the same leader epoch.
//!
//! A metadata store that was restored from a backup may assign an already used leader epoch to a
//! second leader before the cluster rejects that store. Replication compares only epochs and
//! offsets, and would not notice. So after the cluster metadata has been recovered, a follower
//! whose last batch predates the recovery first fetches that batch again and compares it.

use metadata::recovery::EPOCHS_SKIPPED;
use partition_log::{Log, RemovalReason};
use records::{BatchHeader, batches};

use super::Partition;
use crate::replica::ReplicaError;

impl Partition {
    /// Returns the offset and leader epoch of the log's last record, if lost cluster metadata was
    /// recovered between that record's epoch and `leader_epoch`.
    pub fn last_record_before_metadata_recovery(&self, leader_epoch: i32) -> Option<(i64, i32)> {
        if leader_epoch < EPOCHS_SKIPPED {
            return None;
        }
        let log =
            self.lock_keeping_idle().follower_log().filter(|it| it.start_offset < it.end_offset)?;
        let epoch = log.last_epoch.filter(|it| *it <= leader_epoch - EPOCHS_SKIPPED)?;
        Some((log.end_offset - 1, epoch))
    }

    /// Compares this follower's last batch with the leader's copy, which is the first batch in
    /// `fetched`. If they conflict, truncates all records of that leader epoch and returns true. If
    /// those records may be committed, stops replicating instead.
    pub fn truncate_if_last_batch_conflicts(
        &self,
        leader_epoch: i32,
        fetched: &[u8],
    ) -> Result<bool, ReplicaError> {
        let Some((own, leaders)) = self
            .read_log(|log, _| log.log_end_offset())
            .and_then(|end| self.batch_at(end - 1))
            .zip(first_header(fetched))
        else {
            return Ok(false);
        };
        let mut state = self.lock_and_clear_idle();
        let log = state.checked_follower_log(leader_epoch)?;
        if !conflicts(&own, &leaders, log.is_compacted) {
            return Ok(false);
        }
        let epoch = own.partition_leader_epoch;
        tracing::warn!("{}: the leader has other records in epoch {epoch}", self.id);
        let entry = state.log.iter().flat_map(|it| it.leader_epochs()).find(|it| it.epoch == epoch);
        let start = entry.map_or(own.base_offset, |it| it.start_offset).max(log.start_offset);
        if let Some(halt) = state.guard.halt_on_conflicting_records(&log, leader_epoch, start) {
            state.halt = Some(halt);
            return Err(ReplicaError::Halted);
        }
        self.truncate(&mut state, start, RemovalReason::Diverged).map(|()| true)
    }

    /// The header of the batch that contains or follows `offset`, or `None` if it is unreadable.
    pub(super) fn batch_at(&self, offset: i64) -> Option<BatchHeader> {
        let read = self.read_log(|log, _| log.plan_read(offset, 1, log.log_end_offset(), true))?;
        first_header(self.disks.run_offloading_if_slow(|| read.ok()?.execute().ok())?.first()?)
    }
}

/// Like [`Partition::batch_at`], for a caller that holds the lock. Blocks.
pub(super) fn batch_at(log: &Log, offset: i64) -> Option<BatchHeader> {
    first_header(
        log.plan_read(offset, 1, log.log_end_offset(), true).ok()?.execute().ok()?.first()?,
    )
}

fn first_header(record_set: &[u8]) -> Option<BatchHeader> {
    batches(record_set).next()?.ok().map(|(_, header)| header)
}

/// Whether two batches of the same epoch differ in a way that compaction cannot explain. Compaction
/// removes and rewrites batches, but keeps their offsets and producers.
pub(super) fn conflicts(own: &BatchHeader, leaders: &BatchHeader, is_compacted: bool) -> bool {
    let identity =
        |it: &BatchHeader| (it.base_offset, it.last_offset_delta, it.producer_id, it.base_sequence);
    let may_be_rewritten = own.records_count != leaders.records_count || is_compacted;
    own.partition_leader_epoch == leaders.partition_leader_epoch
        && leaders.base_offset <= own.last_offset()
        && (identity(own) != identity(leaders) || own.crc != leaders.crc && !may_be_rewritten)
}
