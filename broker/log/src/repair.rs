//! Repairs a corrupt range of a segment with a copy of the same batches from another replica. No
//! intact batch is ever removed.
//!
//! A copy of the same size overwrites the corrupt bytes in place, which needs no free space. A copy
//! of another size, for example from a replica that has compacted differently, is spliced into a
//! new file, and so is the copy of an unreadable block. That file replaces the segment, as after
//! compaction.
//!
//! Leader epochs verify that a copy belongs in this log: if two logs have a batch with the same
//! leader epoch at the same offset, the same leaders wrote both logs up to that offset.
//!
//! The corrupt batch may be a tombstone that the other replica has since purged, and accepting the
//! gap would bring back the deleted key. So a copy that may lack a purged tombstone is rejected,
//! unless one of its batches matches the corrupt bytes. If the copy has a gap there, the corrupt
//! batch is dropped only if its neighbors on both sides are intact here, or match.
//!
//! Replacing the whole segment would need a replica on which all of it is intact.

mod rewrite;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use mutants::RecoveryPath;
use records::{BatchError, BatchHeader, HEADER_BYTES, batches};

pub use self::rewrite::PendingRepairIo;
use self::rewrite::{RepairAction, SegmentRewrite};
use crate::cleaner::CleanError;
use crate::compaction_state::CompactionOffsets;
use crate::disk::{DiskFile, StorageError};
use crate::log::{Log, LogError};
use crate::scrub::{CorruptRange, Damage};
use crate::segment::crc_valid_headers;
use crate::shared::segment_path;
use crate::{directory, disk};

/// The maximum number of bytes that one repair step replaces. A larger range takes several steps.
pub const REPAIR_BYTES_MAX: usize = 64 << 20;

/// How far before a corrupt range a repair looks for the batches of an earlier, partial one.
const PRECEDING_BYTES: u32 = 4 << 20;

/// Consecutive batches fetched from another replica to repair a corrupt range of this log.
#[derive(Clone, Debug, Default)]
pub struct RepairBatches {
    pub batches: Bytes,
    /// How far the replica that supplied the batches has compacted its log.
    pub compaction: CompactionOffsets,
}

/// Why a corrupt range was not repaired. No record was changed.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    #[error("the segment has changed meanwhile")]
    Superseded,
    #[error("this log is being compacted or moved")]
    Busy,
    #[error("its copy ends at offset {0}")]
    Incomplete(i64),
    #[error("its log differs at offset {0}")]
    Diverged(i64),
    #[error("one of the two logs has not compacted the records of tombstones that the other lacks")]
    CompactedDifferently,
    #[error("its copy lacks the batch with base offset {0}, which has a valid CRC here")]
    WouldRemove(i64),
    #[error("its copy is corrupt: {0}")]
    Corrupt(#[from] BatchError),
    #[error("rewriting the segment needs {needed} bytes, and the disk has {free} to spare")]
    NoSpace { needed: u64, free: u64 },
    #[error("a corrupt base offset at the end of the segment must be repaired first")]
    CorruptEnd,
    #[error("the segment would exceed its maximum size")]
    TooLarge,
    #[error("another part of the segment has become unreadable: {0}")]
    Unreadable(StorageError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Swap(#[from] CleanError),
}

/// The verified batches from another replica that replace a corrupt range.
#[derive(Debug)]
struct Replacement {
    batches: Bytes,
    /// The replaced offsets, from the start of the corrupt range to the end of the last batch.
    offsets: Range<i64>,
    /// The offsets of the transaction markers among the replacement batches.
    markers: Vec<i64>,
    /// Whether these batches replace the whole corrupt range.
    is_complete: bool,
    /// The base offset of the first replacement batch that follows an offset gap.
    first_gap_end: Option<i64>,
}

impl Log {
    /// The offsets of a corrupt range that another replica must supply: those not yet deleted.
    pub fn offsets_needed_for_repair(&self, range: &CorruptRange) -> Range<i64> {
        range.offsets.start.max(self.log_start_offset)..range.offsets.end
    }

    /// Verifies another replica's batches (`copy`), and starts to replace the corrupt `range` with
    /// them. The batches must begin at [`Self::offsets_needed_for_repair`]. Any part of the range that they do
    /// not cover stays corrupt.
    pub fn begin_repair(
        &mut self,
        range: &CorruptRange,
        copy: &RepairBatches,
        now_ms: i64,
    ) -> Result<PendingRepairIo, RepairError> {
        if self.has_failed() || !self.is_corrupt_range_current(range) {
            return Err(RepairError::Superseded);
        }
        let replacement = self.verify_replacement(range, copy)?;
        let index = self.segment_index(range.segment);
        if range.damage == Damage::Unopenable {
            return self.begin_replacing_segment(index, range, copy, replacement, now_ms);
        }
        let source = self.segments[index].log_file(&self.location)?;
        // If the other replica's batches match the surviving bytes of the corrupt batches,
        // overwrite the corrupt batches in place. This is safe regardless of how the two logs were
        // compacted. The next corruption scan finds any part that is still missing.
        let recognized = batches_matching_corrupt_bytes(&source, range, &replacement.batches)?;
        // Writing a part of an unreadable block fails, because the kernel must read the rest.
        let is_writable = range.damage == Damage::Corrupt;
        let is_whole = |it: &Bytes| it.len() == range.bytes.len() && *it == replacement.batches;
        if !is_writable && recognized.as_ref().is_some_and(is_whole) {
            let replacement = Replacement { is_complete: true, ..replacement };
            return self.plan_rewrite(index, range, replacement, now_ms);
        }
        if let Some(recognized) = recognized.filter(|_| is_writable) {
            source.write_at(range.bytes.start.into(), &recognized)?;
            mutants::mark_reached(RecoveryPath::RepairInPlace);
            return Ok(PendingRepairIo(RepairAction::Sync(source)));
        }
        self.check_compacted_alike(range, copy, &replacement)?;
        if replacement.is_complete {
            self.check_no_valid_batch_is_lost(&source, range, &replacement, copy.compaction)?;
        } else if read_range_prefix(&source, range, replacement.batches.len())?
            == replacement.batches
            // A later step could not recognize valid batches that either log has compacted.
            || (self.may_have_gaps() || copy.compaction.compacted > range.offsets.start)
                && crc_valid_headers(source.clone(), range.bytes.clone())?.len() > 1
        {
            return Err(RepairError::Incomplete(replacement.offsets.end));
        }
        self.merge_compaction_offsets(range, copy.compaction)?;
        if is_writable && replacement.is_complete && replacement.batches.len() == range.bytes.len()
        {
            source.write_at(range.bytes.start.into(), &replacement.batches)?;
            if replacement.offsets.end < self.segment_end_offset(index)
                && range.bytes.end == self.segments[index].size
            {
                self.compaction.allow_gaps_below(&self.location.directory, range.offsets.end)?;
            }
            mutants::mark_reached(RecoveryPath::RepairInPlace);
            return Ok(PendingRepairIo(RepairAction::Sync(source)));
        }
        self.plan_rewrite(index, range, replacement, now_ms)
    }

    /// Starts to replace a segment whose file cannot be opened. That file is kept as a backup,
    /// because it may open again, and have batches that the copy lacks.
    fn begin_replacing_segment(
        &mut self,
        index: usize,
        range: &CorruptRange,
        copy: &RepairBatches,
        replacement: Replacement,
        now_ms: i64,
    ) -> Result<PendingRepairIo, RepairError> {
        if range.bytes.end != self.segments[index].size {
            // Appends continue through a file that was opened earlier, so end them.
            self.roll(self.log_end_offset, now_ms)?;
            return Err(RepairError::Superseded);
        }
        self.check_compacted_alike(range, copy, &replacement)?;
        self.merge_compaction_offsets(range, copy.compaction)?;
        self.plan_rewrite(index, range, replacement, now_ms)
    }

    /// Checks that what compaction has removed from either log cannot bring back a deleted key.
    fn check_compacted_alike(
        &self,
        range: &CorruptRange,
        copy: &RepairBatches,
        replacement: &Replacement,
    ) -> Result<(), RepairError> {
        let may_have_gaps = self.may_have_gaps() || copy.compaction != CompactionOffsets::default();
        if let Some(offset) = replacement.first_gap_end.filter(|_| !may_have_gaps) {
            return Err(RepairError::Diverged(offset));
        }
        let (needed, own) = (self.offsets_needed_for_repair(range), self.compaction_offsets());
        if !needed.is_empty()
            && (own.has_purged_beyond(copy.compaction, needed.start)
                || copy.compaction.has_purged_beyond(own, needed.start))
        {
            return Err(RepairError::CompactedDifferently);
        }
        Ok(())
    }

    /// Searches another replica's batches (`copy`) for an intact version of the first batches of
    /// the corrupt `range`. Unlike in [`Self::begin_repair`], `copy` may start at any offset.
    pub fn find_matching_batches(
        &self,
        range: &CorruptRange,
        copy: &RepairBatches,
    ) -> Option<RepairBatches> {
        let index = self.segment_index(range.segment);
        let file = self.segments[index].log_file(&self.location).ok()?;
        let stored = read_range_prefix(&file, range, REPAIR_BYTES_MAX).ok()?;
        if let Some(batches) = with_second_base_offset_corrected(&stored, range, &copy.batches) {
            return Some(RepairBatches { batches, ..*copy });
        }
        // Check whether the corrupt range looks like an empty batch at the end of the segment.
        // Compaction keeps the last batch's header even if it removes all of its records.
        let is_last_batch = self.must_end_at_next_segment(index)
            && copy.compaction != CompactionOffsets::UNKNOWN
            && range.bytes.end == self.segments[index].size
            && (HEADER_BYTES..2 * HEADER_BYTES).contains(&range.bytes.len());

        let all = batches(&copy.batches).map_while(Result::ok);
        let mut inside = all.filter(|(_, header)| range.offsets.contains(&header.base_offset));
        let (bytes, _) = inside.find(|(bytes, header)| {
            is_last_batch && header.next_offset() == range.offsets.end
                || batches_matching_corrupt_bytes(&file, range, &copy.batches.slice(bytes.clone()))
                    .is_ok_and(|it| it.is_some())
        })?;
        Some(RepairBatches { batches: copy.batches.slice(bytes), ..*copy })
    }

    fn verify_replacement(
        &self,
        range: &CorruptRange,
        copy: &RepairBatches,
    ) -> Result<Replacement, RepairError> {
        let needed = self.offsets_needed_for_repair(range);
        let mut first_gap_end = None;
        let (mut end, mut next_offset, mut markers) = (0, range.offsets.start, Vec::new());
        let mut is_complete = needed.is_empty();
        for batch in batches(&copy.batches) {
            if is_complete {
                break;
            }
            let (bytes, header) = batch?;
            header.check_crc(&copy.batches[bytes.clone()])?;
            let base_offset = header.base_offset;
            let has_own_epoch = base_offset < self.log_end_offset
                && self.epoch_of(base_offset.max(needed.start))
                    == Some(header.partition_leader_epoch);
            if base_offset > next_offset.max(needed.start) {
                first_gap_end.get_or_insert(base_offset);
            }
            let is_inside = base_offset < needed.end;
            if !has_own_epoch
                || base_offset < next_offset
                || is_inside && header.next_offset() > needed.end
            {
                return Err(RepairError::Diverged(base_offset));
            }
            if is_inside {
                (end, next_offset) = (bytes.end, header.next_offset());
                markers.extend(header.is_control().then_some(base_offset));
            }
            is_complete = header.next_offset() >= needed.end;
        }
        if !is_complete && end == 0 {
            return Err(RepairError::Incomplete(next_offset));
        }
        let (batches, offsets) = (copy.batches.slice(..end), range.offsets.start..next_offset);
        Ok(Replacement { batches, offsets, markers, is_complete, first_gap_end })
    }

    /// Checks that a repair discards no batch that has a valid CRC. A corrupt range can contain
    /// such batches, because the CRC does not cover the base offset. In that case the range's
    /// offsets may be wrong too.
    fn check_no_valid_batch_is_lost(
        &self,
        file: &Arc<DiskFile>,
        range: &CorruptRange,
        replacement: &Replacement,
        other: CompactionOffsets,
    ) -> Result<(), RepairError> {
        if range.offsets.end <= self.log_start_offset {
            return Ok(());
        }
        let replaced = || batches(&replacement.batches).map_while(Result::ok).map(|it| it.1);
        let crcs: BTreeSet<u32> = replaced().map(|it| it.crc).collect();
        let mut extents: BTreeSet<_> =
            replaced().map(|it| (it.base_offset, it.next_offset())).collect();
        let is_compacted = !range.offsets.is_empty() && other.compacted > range.offsets.start;
        let is_trimmed = range.offsets.start < self.log_start_offset;
        // If records were deleted or compacted, allow the repair to drop one local batch that
        // matches none of the replacement batches. A match can be impossible to find: a corrupt
        // base offset hides the batch's true offset, and compaction on either replica changes CRCs.
        // Also look for signs of compaction in the batches themselves, because an earlier repair
        // may have lowered the log's compacted offset.
        let valid = crc_valid_headers(file.clone(), range.bytes.clone())?;
        let shows_filtering = |it: BatchHeader| {
            it.delete_horizon_ms().is_some() || it.records_count <= it.last_offset_delta
        };
        let is_filtered = !range.offsets.is_empty()
            && (self.compaction_offsets().compacted > range.segment
                || replacement.first_gap_end.is_some()
                || valid.iter().copied().chain(replaced()).any(shows_filtering));
        let mut may_lack_one = is_compacted || is_trimmed || is_filtered;
        // A partial repair has put its batches before the corrupt bytes, which still contain them.
        let mut preceding = None;
        for header in valid {
            let is_gone = range.offsets.contains(&header.base_offset)
                && (is_compacted || header.next_offset() <= self.log_start_offset);
            // Match by offsets too: compaction changes a batch's CRC, but not its offsets.
            let is_replaced = extents.remove(&(header.base_offset, header.next_offset()))
                && is_filtered
                || crcs.contains(&header.crc);
            if is_replaced || is_gone {
                continue;
            }
            let preceding = match &mut preceding {
                Some(known) => known,
                None => {
                    let bytes =
                        range.bytes.start.saturating_sub(PRECEDING_BYTES)..range.bytes.start;
                    preceding.insert(crc_valid_headers(file.clone(), bytes)?)
                }
            };
            let is_kept = preceding.iter().any(|it| it.crc == header.crc);
            if !is_kept && !std::mem::take(&mut may_lack_one) {
                return Err(RepairError::WouldRemove(header.base_offset));
            }
        }
        Ok(())
    }

    /// Adjusts this log's compaction offsets for a repair from a replica that has compacted less,
    /// or removed more tombstones.
    fn merge_compaction_offsets(
        &mut self,
        range: &CorruptRange,
        other: CompactionOffsets,
    ) -> Result<(), StorageError> {
        if self.offsets_needed_for_repair(range).is_empty() {
            return Ok(());
        }
        let (directory, own) = (&self.location.directory, self.compaction.offsets());
        let compacted = own.compacted.min(other.compacted.max(range.offsets.start));
        self.compaction.set_compacted(directory, compacted)?;
        self.cleaned_offset = self.cleaned_offset.map(|offset| offset.min(compacted));
        let purged = if range.offsets.start < other.purged { other.purged } else { 0 };
        self.compaction.set_purged(directory, own.purged.max(purged))
    }

    fn plan_rewrite(
        &mut self,
        index: usize,
        range: &CorruptRange,
        replacement: Replacement,
        now_ms: i64,
    ) -> Result<PendingRepairIo, RepairError> {
        let needed = u64::from(self.segments[index].size) + replacement.batches.len() as u64;
        if needed > u32::MAX.into() {
            return Err(RepairError::TooLarge);
        }
        let free = self.location.free_bytes_for_background_work();
        if needed > free {
            return Err(RepairError::NoSpace { needed, free });
        }
        if index + 1 == self.segments.len() {
            self.roll(self.log_end_offset, now_ms)?;
        }
        let segment = &self.segments[index];
        let offsets = segment.base_offset..self.segment_end_offset(index);
        // If the replacement is partial, keep the corrupt bytes, so that the next scan finds the
        // part that is still missing.
        let replaced_end =
            if replacement.is_complete { range.bytes.end } else { range.bytes.start };
        if replacement.is_complete
            && replaced_end == segment.size
            && replacement.offsets.end < offsets.end
        {
            self.compaction.allow_gaps_below(&self.location.directory, offsets.end)?;
        }
        let lookup =
            self.plan_abort_lookup_for_range(offsets.clone(), disk::DeferredFileHandle::new)?;
        let mut aborts = lookup.execute(offsets.clone())?;
        aborts.retain(|it| {
            let is_replaced = replacement.is_complete && range.offsets.contains(&it.last_offset);
            offsets.contains(&it.last_offset)
                && (!is_replaced || replacement.markers.contains(&it.last_offset))
        });
        if !replacement.markers.is_empty() {
            // Add the abort markers among the replacement batches to the transaction index, because
            // their entries may have been lost with the segment.
            aborts.extend(self.transactions_aborted_by(range.offsets.start, &replacement.batches)?);
            aborts.sort_by_key(|it| (it.last_offset, it.first_offset));
            aborts.dedup_by_key(|it| it.last_offset);
        }
        Ok(PendingRepairIo(RepairAction::Rewrite(Box::new(SegmentRewrite {
            location: self.location.clone(),
            config: self.config.clone(),
            source: match range.damage {
                Damage::Unopenable => None,
                Damage::Corrupt | Damage::Unreadable => Some(segment.log_file(&self.location)?),
            },
            file_id: segment.file_id(),
            size: segment.size,
            offsets,
            modified_ms: segment.modified_ms,
            replaced: range.bytes.start..replaced_end,
            unreadable: range.unreadable_in_segment.clone(),
            replacement,
            aborts,
            truncations: self.truncations.count(),
        }))))
    }

    /// Rebuilds the producer state and the transaction indexes after a repair, if they were
    /// built without the corrupt batches. [`Self::first_corrupt_offset`] stays set if the log is
    /// still corrupt.
    pub fn rebuild_state_after_repair(&mut self) -> Result<(), LogError> {
        let Some(offset) = self.corruption.take() else { return Ok(()) };
        // Mark the log as failed until the rebuild is complete. An error would leave the producer
        // state and transaction indexes only partly rebuilt.
        let had_failed = self.has_failed();
        self.flush.begin_multi_step_change();
        for snapshot in directory::list_snapshot_offsets(&self.location.directory)? {
            if snapshot > offset {
                disk::remove(&segment_path(&self.location.directory, snapshot, "snapshot"))?;
            }
        }
        let first = self.segment_index(offset);
        for segment in &mut self.segments[first..] {
            segment.invalidate_txn_index(&self.location)?;
        }
        self.rebuild_abort_indexes()?;
        self.reload_producers()?;
        disk::sync_directory(&self.location.directory)?;
        if !had_failed {
            self.flush.finish_multi_step_change();
        }
        if self.first_corrupt_offset().is_none() {
            self.corruption.clear(&self.location.directory)?;
        }
        Ok(())
    }
}

/// Reads up to `bytes_max` bytes from the start of a corrupt range, or fewer if the file ends.
fn read_range_prefix(
    file: &DiskFile,
    range: &CorruptRange,
    bytes_max: usize,
) -> Result<Bytes, StorageError> {
    let start = u64::from(range.bytes.start);
    let len = file.len()?.saturating_sub(start).min(bytes_max.min(range.bytes.len()) as u64);
    file.read_masking_bad_blocks(Bytes::new(), start, len as usize)
}

/// Builds the replacement for a corrupt range that consists of two batches with valid CRCs but
/// overlapping offsets. If the other replica's batches (`copy`) show that the second base offset is
/// wrong, returns the local first batch followed by that replica's second batch.
fn with_second_base_offset_corrected(
    stored: &[u8],
    range: &CorruptRange,
    copy: &[u8],
) -> Option<Bytes> {
    let mut own = batches(stored).map_while(Result::ok);
    let ((first_at, first), (second_at, second)) = (own.next()?, own.next()?);
    first.check_crc(&stored[first_at.clone()]).ok()?;
    let mut same = batches(copy).map_while(Result::ok).filter(|(_, header)| {
        header.crc == second.crc && range.offsets.contains(&header.base_offset)
    });
    let (at, correct) = same.next()?;
    let is_unique = first.crc != second.crc && same.next().is_none();
    let is_contradicted = second.base_offset < first.next_offset();
    let is_resolved = first.next_offset() <= correct.base_offset;
    (second_at.end == range.bytes.len() && is_unique && is_contradicted && is_resolved)
        .then(|| [&stored[first_at], &copy[at]].concat().into())
}

/// Returns the leading batches of `copy`, from another replica, that match the corrupt bytes of
/// `range`. A batch matches if at least one of three parts is identical: its base offset and
/// length, its CRC, or its remaining bytes.
fn batches_matching_corrupt_bytes(
    file: &DiskFile,
    range: &CorruptRange,
    copy: &Bytes,
) -> Result<Option<Bytes>, StorageError> {
    let stored = read_range_prefix(file, range, copy.len())?;
    let is_recognized = |at: &Range<usize>| {
        let Some((ours, theirs)) = stored.get(at.clone()).zip(copy.get(at.clone())) else {
            return false;
        };
        [0..12, 17..21, 23..at.len()].into_iter().any(|part| ours[part.clone()] == theirs[part])
    };
    let all = batches(copy).map_while(Result::ok).map(|(at, _)| at);
    let end = all.take_while(is_recognized).last().map(|at| at.end);
    // Ignore batches that cover only part of the corrupt range and equal the bytes on disk. Writing
    // them would repair nothing, and every retry would match them again.
    let end = end.filter(|end| *end == range.bytes.len() || stored[..*end] != copy[..*end]);
    Ok(end.map(|end| copy.slice(..end)))
}
