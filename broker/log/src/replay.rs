//! Rebuilds the producer state and transaction indexes from a snapshot and the batch headers that
//! follow it.

use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use mutants::Mutant;
use records::ControlRecord;

use crate::abort_index::{AbortIndex, AbortedTransaction};
use crate::directory;
use crate::disk::{self, DiskFile, StorageError};
use crate::log::{Log, LogError};
use crate::producers::Producers;
use crate::shared::segment_path;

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
        let (from, mut producers) = self.latest_snapshot(snapshots, end)?;
        producers.unstable.copy_ended_below(&self.producers.unstable, from);
        let replayed = self.replay(&mut producers, from..end, &mut |_| Ok(()));
        (self.snapshot_offset, self.producers) = (from, producers);
        replayed
    }

    /// Rebuilds the producer state as the last step of a truncation. After a storage error it can
    /// be retried.
    pub(crate) fn reload_producers(&mut self) -> Result<(), LogError> {
        // Lower the recovery point before truncating the transaction index. If a power loss undoes
        // the log truncation, recovery then indexes the abort markers again.
        self.correct_checkpoints(self.log_end_offset)?;
        if !mutants::active(Mutant::AbortIndexSurvivesTruncation) {
            let active = self.segments.last_mut().expect("a log has an active segment");
            active.truncate_aborts(&self.location, self.log_end_offset)?;
        }
        self.write_abort_checksums();
        self.verifications.clear();
        // Make the next flush sync the directory, so that the removal of producer snapshots is
        // durable before any new record counts as flushed.
        self.directory_changes += 1;
        let loaded = self.load_producers(&directory::list_snapshots(&self.location.directory)?);
        self.producers_are_stale = matches!(loaded, Err(LogError::Storage(_)));
        loaded
    }

    /// Rebuilds the transaction indexes that are corrupt, or were lost together with the offset
    /// index.
    pub(crate) fn rebuild_abort_indexes(&mut self, irreplaceable: bool) -> Result<(), LogError> {
        let Some(first) = self.segments.iter().position(|it| it.aborts_are_lost) else {
            return Ok(());
        };
        let snapshots = directory::list_snapshots(&self.location.directory)?;
        let (mut from, mut producers) =
            self.latest_snapshot(&snapshots, self.segments[first].base_offset)?;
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
            let replayed = self.replay(&mut producers, from..end, &mut |aborted| {
                if aborted.last_offset >= base_offset {
                    index.push(aborted);
                }
                index.write(&file)
            });
            match replayed {
                Err(error @ LogError::Corrupt { .. }) if irreplaceable => {
                    tracing::error!(
                        "{error}: consumers may read aborted records below offset {end}"
                    );
                }
                replayed => replayed?,
            }
            self.segments[number].replace_aborts(&self.location, &file)?;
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
        let snapshots = directory::list_snapshots(&self.location.directory)?;
        let (from, mut producers) = self.latest_snapshot(&snapshots, offset)?;
        // Fail only on I/O errors: corruption elsewhere in the log must not prevent this repair.
        if let Err(LogError::Storage(error)) =
            self.replay(&mut producers, from..offset, &mut |_| Ok(()))
        {
            return Err(error);
        }
        let aborts =
            records::batches(inserted).map_while(Result::ok).filter_map(|(bytes, header)| {
                let marker =
                    header.is_control().then(|| ControlRecord::of_batch(&inserted.slice(bytes)));
                producers.update(&header, marker.flatten(), self.appended_ms)
            });
        Ok(aborts.collect())
    }

    /// Loads the newest usable producer snapshot at or below `limit`, and returns its offset and
    /// state. Returns -1 and an empty state if there is none.
    fn latest_snapshot(
        &self,
        snapshots: &[i64],
        limit: i64,
    ) -> Result<(i64, Producers), StorageError> {
        // Skip a snapshot with an open transaction if compaction or deletion may have removed that
        // transaction's marker since. The transaction would never end.
        let is_compacted = self.config.compact || self.cleaned_offset.is_some();
        let intact_from =
            if is_compacted { self.active_base_offset() } else { self.segments[0].base_offset };
        for &offset in snapshots.iter().rev().filter(|offset| **offset <= limit) {
            if let Some(producers) = Producers::read_snapshot(&self.location.directory, offset)?
                && (offset >= intact_from || producers.unstable.first_open_offset().is_none())
            {
                return Ok((offset, producers));
            }
        }
        Ok((-1, Producers::default()))
    }

    fn replay(
        &self,
        producers: &mut Producers,
        offsets: Range<i64>,
        on_abort: &mut dyn FnMut(AbortedTransaction) -> Result<(), StorageError>,
    ) -> Result<(), LogError> {
        let first = self.segments.partition_point(|it| it.base_offset <= offsets.start);
        for segment in &self.segments[first.saturating_sub(1)..] {
            let from = offsets.start.max(segment.base_offset);
            if from >= offsets.end {
                break;
            }
            let mut scan = segment.scan_from_offset(&self.location, from)?;
            while let Some((at, header)) = scan.next_header()? {
                if header.last_offset() >= from {
                    let batch = header.is_control().then(|| scan.batch(at, &header)).transpose()?;
                    let marker = batch.as_ref().and_then(ControlRecord::of_batch);
                    if let Some(aborted) = producers.update(&header, marker, self.appended_ms) {
                        on_abort(aborted)?;
                    }
                }
                if header.next_offset() >= offsets.end {
                    break;
                }
            }
        }
        Ok(())
    }
}

/// Removes all producer snapshots.
pub(crate) fn remove_snapshots(directory: &Path) -> Result<(), StorageError> {
    for offset in directory::list_snapshots(directory)? {
        disk::remove(&segment_path(directory, offset, "snapshot"))?;
    }
    Ok(())
}
