//! The log start offset, and how much of it followers must adopt.
//!
//! A leader *orders* a deletion for DeleteRecords, or when the replicas agree that records have
//! expired. Every replica applies it. Any other deletion is one replica's opinion: its clock or its
//! disk may be wrong. A follower adopts that only if its own retention agrees.
//!
//! `log-start-offset-checkpoint` is written only periodically. After a crash, a later log start
//! offset is recovered from the first leader epoch, which moves with every deletion.

use std::ops::ControlFlow;

use mutants::Mutant;

use crate::disk::StorageError;
use crate::epochs::EpochEntry;
use crate::log::Log;
use crate::removal::{RemovalExtent, RemovalPermit, RemovalReason};
use crate::segment::{IntegrityScanner, ScanItem};

impl Log {
    /// The part of the log start offset that a leader has ordered.
    pub fn ordered_start_offset(&self) -> i64 {
        self.ordered_deletion.offset()
    }

    /// Applies an ordered deletion of the records below `to`. The next
    /// [`Self::delete_old_segments`] deletes their segments. Returns whether the log start offset
    /// has moved.
    pub fn advance_log_start_offset(
        &mut self,
        to: i64,
        reason: RemovalReason,
    ) -> Result<bool, StorageError> {
        let to = to.min(self.log_end_offset);
        if to <= self.ordered_deletion.offset() {
            return Ok(false);
        }
        // This file comes first: it confirms the start of leader epochs that have no checksum.
        self.ordered_deletion.raise_to(&self.location.directory, to);
        let moves = to > self.log_start_offset;
        self.delete_below(to, reason).map(|()| moves)
    }

    /// Adopts `to`, the log start offset of the leader, if this log's own retention agrees.
    pub fn follow_leader_retention(&mut self, to: i64, now_ms: i64) -> Result<(), StorageError> {
        let to = to.min(self.log_end_offset);
        if to > self.log_start_offset && self.is_expired_below(to, now_ms)? {
            self.delete_below(to, RemovalReason::LeaderLogStart)?;
        }
        Ok(())
    }

    /// Whether this log's retention allows it to delete all records below `offset`.
    pub fn is_expired_below(&self, offset: i64, now_ms: i64) -> Result<bool, StorageError> {
        if offset <= self.log_start_offset || mutants::active(Mutant::FollowAnyDeletion) {
            return Ok(true);
        }
        Ok(self.config.delete
            && (self.exceeds_retention_bytes_without(offset)?
                || self.exceeds_retention_ms_below(offset, now_ms)?))
    }

    fn exceeds_retention_bytes_without(&self, offset: i64) -> Result<bool, StorageError> {
        let Ok(retention_bytes) = u64::try_from(self.config.retention_bytes) else {
            return Ok(false);
        };
        let index = self.segment_index(offset);
        let bytes: u64 = self.segments[index..].iter().map(|it| u64::from(it.size)).sum();
        if bytes < retention_bytes {
            return Ok(false);
        }
        let position = self.segments[index].position_of(&self.location, offset)?;
        Ok(bytes - u64::from(position) >= retention_bytes)
    }

    fn exceeds_retention_ms_below(&self, offset: i64, now_ms: i64) -> Result<bool, StorageError> {
        if self.config.effective_retention_ms() < 0 {
            return Ok(false);
        }
        let oldest_kept_ms = now_ms.saturating_sub(self.config.retention_ms);
        let segments = &self.segments[self.segment_index(self.log_start_offset)..];
        for segment in segments.iter().take_while(|it| it.base_offset < offset) {
            if segment.size == 0 || segment.newest_ms(&self.location)? < oldest_kept_ms {
                continue;
            }
            // Segments end at different offsets on each replica, so look inside this one. Records
            // without timestamps have only the age of their segment.
            if segment.max_timestamp(&self.location)?.is_none() {
                return Ok(false);
            }
            let from = segment.search_start_for_timestamp(&self.location, oldest_kept_ms)?;
            let mut is_expired = true;
            self.visit_batches(from.max(self.log_start_offset), |item| {
                let (base_offset, is_old) = match item {
                    ScanItem::Batch(_, it, _) => {
                        (it.base_offset, it.max_timestamp < oldest_kept_ms)
                    }
                    // A corrupt batch counts as old, because no leader can repair it any more.
                    ScanItem::Corrupt { offsets, .. } => (offsets.start, true),
                };
                is_expired = is_old || base_offset >= offset;
                match is_old && base_offset < offset {
                    true => ControlFlow::Continue(()),
                    false => ControlFlow::Break(()),
                }
            })?;
            return Ok(is_expired);
        }
        Ok(true)
    }

    fn delete_below(&mut self, to: i64, reason: RemovalReason) -> Result<(), StorageError> {
        if to <= self.log_start_offset {
            return Ok(());
        }
        let extent = RemovalExtent::Offsets(self.log_start_offset, to);
        let removal = RemovalPermit::log_and_issue(&self.location.directory, extent, reason);
        self.move_log_start(to, &removal)
    }

    pub(crate) fn move_log_start(
        &mut self,
        to: i64,
        _: &RemovalPermit,
    ) -> Result<(), StorageError> {
        let start_offset = self.log_start_offset.max(to);
        self.log_start_offset = start_offset;
        self.epochs.update(|it| it.truncate_start(start_offset));
        self.epochs.write(&self.location.directory)
    }
}

/// The log start offset that the leader epochs imply, or 0 if they show no deletion. `scan` reads
/// the first segment, which starts at `base_offset`.
pub(crate) fn log_start_from_epochs<E: From<StorageError>>(
    first: &EpochEntry,
    base_offset: i64,
    scan: impl FnOnce() -> Result<IntegrityScanner, E>,
) -> Result<i64, E> {
    if first.start_offset <= base_offset {
        return Ok(0);
    }
    // Conclude that the log start offset had advanced only if the segment has a batch below the
    // first leader epoch's start. Otherwise compaction may have removed the earlier offsets.
    let first_offset = match scan()?.next()? {
        // A batch that predates leader epochs has no entry.
        Some(ScanItem::Batch(_, header, _)) if header.partition_leader_epoch == -1 => return Ok(0),
        Some(ScanItem::Batch(_, header, _)) => header.base_offset,
        Some(ScanItem::Corrupt { offsets, .. }) => offsets.start,
        None => return Ok(0),
    };
    Ok(if first_offset < first.start_offset { first.start_offset } else { 0 })
}
