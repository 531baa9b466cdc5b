//! Keeps a replica's [`InSyncRecord`] current, by which an election ranks its log.
//!
//! A follower counts for the high watermark and may join the ISR only once it has the leader's
//! epoch. Usually it has a record of that epoch. If the leader has none, it *confirms* that the
//! follower has its whole log, and both record the epoch instead.

use mutants::Mutant;
use partition_log::{Acknowledged, HighWatermarkSlot, InSyncEpoch, InSyncRecord, Log};
use replica_state::Role;

use super::state::State;
use crate::replica::Disks;

impl State {
    pub(super) fn in_sync_record(&self) -> InSyncRecord {
        self.slot.as_ref().map_or_else(InSyncRecord::default, HighWatermarkSlot::in_sync_record)
    }

    fn store_in_sync_record(&mut self, disks: &Disks, record: InSyncRecord) {
        if let (Some(slot), Some(log)) = (&mut self.slot, &self.log)
            && slot.in_sync_record() != record
            && let Err(error) = disks.run_offloading_if_slow(|| slot.write_in_sync(log, record))
        {
            disks.handle_write_error(&error);
        }
    }

    /// Records that the whole log is that of the leader of `leader_epoch`.
    pub(super) fn record_in_sync_epoch(&mut self, disks: &Disks, leader_epoch: i32) {
        if self.is_replicated && !mutants::active(Mutant::ForgetInSyncEpoch) {
            let epoch = Some(InSyncEpoch { leader_epoch, end_offset: self.log_end_offset() });
            self.store_in_sync_record(disks, InSyncRecord { epoch, ..self.in_sync_record() });
        }
    }

    /// Keeps the log's epoch through a truncation to `end_offset`. What remains has every record
    /// that was committed up to that epoch, because the new leader has them too.
    pub(super) fn keep_epoch_through_truncation(&mut self, disks: &Disks, end_offset: i64) {
        let (Some(log), record) = (&self.log, self.in_sync_record()) else { return };
        let last = log.epoch_of(log.log_end_offset() - 1);
        let recorded = record.epoch.map(|it| it.leader_epoch);
        if end_offset >= log.log_end_offset()
            || recorded > last && record.epoch.is_some_and(|it| it.end_offset <= end_offset)
        {
            return;
        }
        let kept = last.max(recorded).filter(|it| Some(*it) > log.epoch_of(end_offset - 1));
        let epoch = kept.map(|leader_epoch| InSyncEpoch { leader_epoch, end_offset });
        self.store_in_sync_record(disks, InSyncRecord { epoch, ..record });
    }

    /// Call it before the log gives up records that may be committed.
    pub(super) fn forget_being_in_sync(&mut self, disks: &Disks) {
        self.store_in_sync_record(disks, InSyncRecord::default());
    }

    /// The leader epoch that a follower reports with its log end offset.
    pub(super) fn last_fetched_epoch(&self, leader_epoch: i32) -> i32 {
        let confirmed = InSyncEpoch { leader_epoch, end_offset: self.log_end_offset() };
        match self.in_sync_record().epoch == Some(confirmed) {
            true => leader_epoch,
            false => self.log.as_ref().and_then(Log::last_epoch).unwrap_or(-1),
        }
    }

    /// The end of the records that may be committed on the word of this replica. A follower's next
    /// fetch acknowledges its whole log. A leader acknowledges by advancing its high watermark.
    pub(super) fn acknowledged_offset(&self) -> i64 {
        let end_offset = self.log_end_offset();
        match (&self.slot, self.replica.role()) {
            (Some(slot), Role::Leader(_)) => {
                slot.acknowledged_offset().max(self.replica.high_watermark()).min(end_offset)
            }
            _ => end_offset,
        }
    }

    /// Records where the acknowledged records are. `is_complete` says that the log has every
    /// committed record.
    pub(super) fn review_acknowledged(&mut self, disks: &Disks, is_complete: bool) {
        let (Some(log), record) = (&self.log, self.in_sync_record()) else { return };
        let is_synced = record.acknowledged == Acknowledged::Synced
            || log.recovery_point() >= self.acknowledged_offset();
        let acknowledged = match record.acknowledged {
            Acknowledged::Unknown if !(is_complete && self.is_replicated) => return,
            _ if is_synced && log.syncs_every_append() => Acknowledged::Synced,
            _ => Acknowledged::Written,
        };
        self.store_in_sync_record(disks, InSyncRecord { acknowledged, ..record });
    }
}
