//! What a replica remembers about having been in sync, so that an election can rank its log.
//!
//! A leader may commit records of earlier epochs without appending one of its own. The epoch of the
//! last record then understates how recent a log is, so the replica records the epoch instead.
//!
//! An election also needs to know whether a restarted replica has lost acknowledged records. The
//! bytes that log recovery cuts cannot tell, because a corrupt batch looks like a torn write. So:
//!
//! - If the page cache has survived, the log is complete if it reaches the offset that the replica
//!   recorded before its last acknowledgement.
//! - Otherwise that offset may be outdated. The log is then complete only if the replica synced
//!   before every acknowledgement, and recovery has cut nothing.
//!
//! A control batch at the start of each epoch, as in Raft, would take an offset that Kafka's
//! clients do not expect. Not every failover syncs the record, because only one replica must keep
//! it.
//!
//! A backup would have the same record, but lack the newer batches. So the record includes a hash
//! of the inode number and creation time of its file, which a restored copy does not match.

use bytes::{Buf, BufMut};
use mutants::Mutant;

use crate::log::Log;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InSyncRecord {
    pub epoch: Option<InSyncEpoch>,
    pub acknowledged: Acknowledged,
}

/// The log up to `end_offset` was that of the leader of `leader_epoch`, and had every record that
/// earlier leaders have committed. This is like a record of that epoch that takes no offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InSyncEpoch {
    pub leader_epoch: i32,
    pub end_offset: i64,
}

/// Where the records are that a replica has acknowledged since it was last in sync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Acknowledged {
    /// Some may be lost.
    #[default]
    Unknown,
    /// All are in the page cache or on disk, so they survive a crash of the process.
    Written,
    /// All are on disk.
    Synced,
}

/// What has outlived the process that wrote an [`InSyncRecord`].
#[derive(Clone, Copy)]
pub(crate) struct Remains {
    /// Whether nothing in the page cache was lost.
    pub(crate) has_kept_cache: bool,
    /// The end of the acknowledged records. `None` if a release before 0.5.0 wrote the slot.
    pub(crate) acknowledged_offset: Option<i64>,
    /// The identity that the file has now, if its file system has one.
    pub(crate) file_id: Option<u32>,
}

/// An [`InSyncRecord`], with what is needed to tell whether it still applies to a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StoredInSyncRecord {
    pub(crate) end_offset: i64,
    /// The leader epoch of the record before `end_offset`.
    pub(crate) last_epoch: i32,
    leader_epoch: i32,
    acknowledged: Acknowledged,
    /// Identifies the file to which this was written. A copy, such as a backup, has another id.
    file_id: u32,
}

impl StoredInSyncRecord {
    pub(crate) fn new(record: InSyncRecord, log: &Log, file_id: u32) -> Self {
        let end_offset = record.epoch.map_or(0, |it| it.end_offset);
        Self {
            end_offset,
            last_epoch: log.epoch_of(end_offset - 1).unwrap_or(-1),
            leader_epoch: record.epoch.map_or(-1, |it| it.leader_epoch),
            acknowledged: record.acknowledged,
            file_id,
        }
    }

    pub(crate) fn encode_rest(&self, mut rest: &mut [u8]) {
        rest.put_i32(self.leader_epoch);
        rest.put_u32(self.file_id);
        rest.put_u8(self.acknowledged as u8);
    }

    pub(crate) fn decode(end_offset: i64, last_epoch: i32, mut rest: &[u8]) -> Self {
        let (leader_epoch, file_id) = (rest.get_i32(), rest.get_u32());
        let acknowledged = match rest.get_u8() {
            1 => Acknowledged::Written,
            2 => Acknowledged::Synced,
            _ => Acknowledged::Unknown,
        };
        Self { end_offset, last_epoch, leader_epoch, acknowledged, file_id }
    }

    /// The record as it was written.
    pub(crate) fn unverified(&self) -> InSyncRecord {
        let Self { leader_epoch, end_offset, acknowledged, .. } = *self;
        let epoch = (leader_epoch >= 0).then_some(InSyncEpoch { leader_epoch, end_offset });
        InSyncRecord { epoch, acknowledged }
    }

    /// The part of the record that still holds for a newly opened `log`.
    pub(crate) fn verified(&self, log: &Log, remains: Remains) -> InSyncRecord {
        let has_records = self.end_offset <= log.log_end_offset()
            && (self.end_offset <= log.local_start_offset()
                || log.epoch_of(self.end_offset - 1) == Some(self.last_epoch));
        let Remains { has_kept_cache, acknowledged_offset, file_id } = remains;
        let cut_offset = log.flush.cut_offset();
        let is_recorded = has_kept_cache && !mutants::active(Mutant::DistrustTornWrite);
        let has_survived = match acknowledged_offset.filter(|_| is_recorded) {
            Some(offset) => offset <= cut_offset.unwrap_or(log.log_end_offset()),
            None => {
                cut_offset.is_none()
                    && (has_kept_cache || self.acknowledged == Acknowledged::Synced)
            }
        };
        let is_known = has_survived && file_id == Some(self.file_id);
        InSyncRecord {
            epoch: self.unverified().epoch.filter(|_| has_records),
            acknowledged: if is_known { self.acknowledged } else { Acknowledged::Unknown },
        }
    }
}
