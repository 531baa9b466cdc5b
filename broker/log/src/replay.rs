//! Rebuilds the producer state and transaction indexes from a snapshot and the batches that follow
//! it.
//!
//! A corrupt batch is skipped, and becomes [`Log::first_corrupt_offset`]. That marks the result as
//! incomplete until [`Log::rebuild_state_after_repair`] has rebuilt it.

use std::ops::{ControlFlow, Range};
use std::path::Path;

use bytes::Bytes;
use mutants::Mutant;
use records::{BatchError, ControlRecord};

use crate::abort_index::{AbortIndex, AbortedTransaction};
use crate::disk::{DiskFile, StorageError};
use crate::log::{Log, LogError};
use crate::producers::{ProducerState, ProducerStates};
use crate::segment::ScanItem;
use crate::shared::segment_path;
use crate::{directory, disk};

impl Log {
    /// Rebuilds the producer state as of the log end offset, and removes the producer snapshots
    /// that are not needed.
    pub(crate) fn load_producers(&mut self, snapshots: &[i64]) -> Result<(), LogError> {
        let end = self.log_end_offset;
        let newest = snapshots.iter().rev().find(|offset| **offset <= end).copied();
        let is_base =
            |offset| self.segments.binary_search_by_key(&offset, |it| it.base_offset).is_ok();
        for offset in snapshots {
            if *offset > end || Some(*offset) != newest && !is_base(*offset) {
                disk::remove(&segment_path(&self.location.directory, *offset, "snapshot"))?;
            }
        }
        let (from, mut producers) = self.load_latest_producer_snapshot(snapshots, end)?;
        producers.unstable.copy_ended_below(&self.producers.unstable, from);
        let replayed = self.replay_producer_state(&mut producers, from..end, &mut |_| Ok(()));
        (self.snapshot_offset, self.producers) = (from, producers);
        self.corruption.add(replayed?);
        Ok(())
    }

    /// Rebuilds the producer state as the last step of a truncation. After a storage error it can
    /// be retried.
    pub(crate) fn reload_producers(&mut self) -> Result<(), LogError> {
        // Lower the recovery point before truncating the transaction index. If a power loss undoes
        // the log truncation, recovery then indexes the abort markers again.
        self.cap_checkpointed_offsets(self.log_end_offset)?;
        if !mutants::active(Mutant::AbortIndexSurvivesTruncation) {
            let active = self.segments.last_mut().expect("a log has an active segment");
            active.truncate_txn_index(&self.location, self.log_end_offset)?;
        }
        self.write_abort_checksums();
        self.verifications.clear();
        // Make the next flush sync the directory, so that the removal of producer snapshots is
        // durable before any new record counts as flushed.
        self.flush.on_directory_changed();
        let loaded = self
            .load_producers(&directory::list_snapshot_offsets(&self.location.directory)?)
            .and_then(|()| self.rebuild_abort_indexes());
        // No snapshot of incomplete state may be written before the mark is durable.
        let loaded = loaded.and_then(|()| Ok(self.corruption.write(&self.location.directory)?));
        self.producers_are_stale = loaded.is_err();
        loaded
    }

    /// Rebuilds the transaction indexes that are corrupt, or were lost together with the offset
    /// index.
    pub(crate) fn rebuild_abort_indexes(&mut self) -> Result<(), LogError> {
        let Some(first) = self.segments.iter().position(|it| it.aborts_are_lost) else {
            return Ok(());
        };
        let snapshots = directory::list_snapshot_offsets(&self.location.directory)?;
        let (mut from, mut producers) =
            self.load_latest_producer_snapshot(&snapshots, self.segments[first].base_offset)?;
        for number in first..self.segments.len() {
            if !self.segments[number].aborts_are_lost {
                continue;
            }
            let (directory, base_offset) =
                (&self.location.directory, self.segments[number].base_offset);
            tracing::info!(directory = %directory.display(), base_offset, "rebuilding the transaction index");
            let end =
                self.segments.get(number + 1).map_or(self.log_end_offset, |it| it.base_offset);
            let file = DiskFile::create(&segment_path(directory, base_offset, "txnindex.tmp"))?;
            let mut index = AbortIndex::default();
            let replayed = self.replay_producer_state(&mut producers, from..end, &mut |aborted| {
                if aborted.last_offset >= base_offset {
                    index.push(aborted);
                }
                index.write(&file)
            });
            if let Some(offset) = replayed? {
                self.corruption.add(Some(offset));
                self.corruption.write(&self.location.directory)?;
            }
            self.segments[number].replace_txn_index(&self.location, &file)?;
            producers.unstable.forget_replicated(end);
            from = end;
        }
        Ok(())
    }

    /// Returns the transactions that are aborted by markers in `inserted`, the batches that a
    /// repair inserts at `offset`.
    pub(crate) fn transactions_aborted_by(
        &self,
        offset: i64,
        inserted: &Bytes,
    ) -> Result<Vec<AbortedTransaction>, StorageError> {
        // Corruption elsewhere in the log must not prevent this repair.
        let mut producers = self.producer_state_at(offset)?;
        let aborts =
            records::batches(inserted).map_while(Result::ok).filter_map(|(bytes, header)| {
                let marker =
                    header.is_control().then(|| ControlRecord::of_batch(&inserted.slice(bytes)));
                producers.apply_batch(&header, marker.flatten(), self.times.appended_ms())
            });
        Ok(aborts.collect())
    }

    /// The state after the intact batches below `offset`.
    pub(crate) fn producer_state_at(&self, offset: i64) -> Result<ProducerStates, StorageError> {
        let snapshots = directory::list_snapshot_offsets(&self.location.directory)?;
        let (from, mut producers) = self.load_latest_producer_snapshot(&snapshots, offset)?;
        self.replay_producer_state(&mut producers, from..offset, &mut |_| Ok(()))?;
        Ok(producers)
    }

    /// Loads the newest usable producer snapshot at or below `limit`, and returns its offset and
    /// state. Returns -1 and an empty state if there is none.
    fn load_latest_producer_snapshot(
        &self,
        snapshots: &[i64],
        limit: i64,
    ) -> Result<(i64, ProducerStates), StorageError> {
        // Skip a snapshot with an open transaction if compaction or deletion may have removed that
        // transaction's marker since. The transaction would never end.
        let is_compacted = self.config.compact || self.cleaned_offset.is_some();
        let intact_from =
            if is_compacted { self.active_base_offset() } else { self.segments[0].base_offset };
        for &offset in snapshots.iter().rev().filter(|offset| **offset <= limit) {
            if let Some(producers) =
                ProducerStates::read_snapshot(&self.location.directory, offset)?
                && (offset >= intact_from || producers.unstable.first_open_offset().is_none())
            {
                return Ok((offset, producers));
            }
        }
        Ok((-1, ProducerStates::default()))
    }

    /// Applies the intact batches in `offsets` to `producers`. Returns the first offset that is
    /// corrupt or missing, unless its record was deleted.
    fn replay_producer_state(
        &self,
        producers: &mut ProducerStates,
        offsets: Range<i64>,
        on_abort: &mut dyn FnMut(AbortedTransaction) -> Result<(), StorageError>,
    ) -> Result<Option<i64>, StorageError> {
        let mut first_skipped = None;
        let mut skip = |skipped: Range<i64>| {
            let start = skipped.start.max(offsets.start).max(self.log_start_offset);
            if start < skipped.end.min(offsets.end) {
                first_skipped.get_or_insert(start);
            }
        };
        for (index, segment) in
            self.segments.iter().enumerate().skip(self.segment_index(offsets.start))
        {
            let from = offsets.start.max(segment.base_offset);
            if from >= offsets.end {
                break;
            }
            // During recovery, the log end offset does not bound the last segment yet.
            let next = self.segments.get(index + 1).map(|it| it.base_offset);
            let opened =
                segment.integrity_scanner_from(&self.location, from, next.unwrap_or(i64::MAX));
            let mut batches = match opened {
                Err(error) if error.is_unreadable_file() => {
                    skip(self.segment_offsets(index));
                    continue;
                }
                opened => opened?,
            };
            let mut passed = from;
            while passed < offsets.end {
                match batches.next()? {
                    Some(ScanItem::Batch(_, header, _)) if header.last_offset() < from => {}
                    Some(ScanItem::Batch(_, header, _)) if header.base_offset >= offsets.end => {
                        break;
                    }
                    Some(ScanItem::Batch(_, header, batch)) => {
                        passed = header.next_offset();
                        if header.is_barrier() && mutants::active(Mutant::ReplayIgnoresBarrier) {
                            continue;
                        }
                        let marker = header.is_control().then(|| ControlRecord::of_batch(&batch));
                        let aborted = producers.apply_batch(
                            &header,
                            marker.flatten(),
                            self.times.appended_ms(),
                        );
                        aborted.map_or(Ok(()), &mut *on_abort)?;
                    }
                    Some(ScanItem::Corrupt { offsets, .. }) => {
                        passed = passed.max(offsets.end);
                        skip(offsets);
                    }
                    None => {
                        if self.must_end_at_next_segment(index) {
                            skip(passed..self.segment_end_offset(index));
                        }
                        break;
                    }
                }
            }
            // The last batch of a log ends at its end offset, whatever compaction has removed.
            if next.is_none() && offsets.end == self.log_end_offset {
                skip(passed..offsets.end);
            }
        }
        Ok(first_skipped)
    }

    /// Passes the batches and corrupt ranges to `visit`, from the one that contains `offset`, until
    /// it breaks or the log ends. A segment that cannot be opened is one corrupt range.
    pub(crate) fn visit_batches(
        &self,
        offset: i64,
        mut visit: impl FnMut(ScanItem) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        for (index, segment) in self.segments.iter().enumerate().skip(self.segment_index(offset)) {
            let end_offset = self.segment_end_offset(index);
            let mut batches =
                match segment.integrity_scanner_from(&self.location, offset, end_offset) {
                    Err(error) if error.is_unreadable_file() => {
                        let range = ScanItem::Corrupt {
                            bytes: 0..segment.size,
                            offsets: segment.base_offset..end_offset,
                            error: BatchError::Corrupt(error.source.to_string()),
                        };
                        if segment.size > 0 && visit(range).is_break() {
                            return Ok(());
                        }
                        continue;
                    }
                    opened => opened?,
                };
            while let Some(item) = batches.next()? {
                let next_offset = batches.remaining_offsets().start;
                if next_offset > offset && visit(item).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Whether a corrupt batch may have left the transaction index or the open transactions wrong.
    /// Neither `read_committed` consumers nor the cleaner can rely on them then.
    pub fn may_have_corrupt_txn_state(&self) -> bool {
        self.first_corrupt_offset().is_some()
            && (self.has_transactional_producer()
                || self.segments.iter().any(|it| it.has_abort_from(0)))
    }

    pub(crate) fn has_transactional_producer(&self) -> bool {
        let is_transactional =
            |it: &ProducerState| it.transaction_start.is_some() || it.coordinator_epoch >= 0;
        self.producers.iter().any(|(_, it)| is_transactional(it))
    }
}

/// Removes all producer snapshots.
pub(crate) fn remove_snapshots(directory: &Path) -> Result<(), StorageError> {
    for offset in directory::list_snapshot_offsets(directory)? {
        disk::remove(&segment_path(directory, offset, "snapshot"))?;
    }
    Ok(())
}
