//! Truncates records from the end of a log.
//!
//! A follower receives the high watermark one fetch late, so it cannot be sure that the diverging
//! records it truncates were never committed. They are therefore retired, like the torn writes that
//! recovery truncates.

use std::ops::ControlFlow;

use crate::disk::StorageError;
use crate::log::{Log, LogError, TruncationPoint};
use crate::removal::{RemovalExtent, RemovalPermit, RemovalReason};
use crate::retired::{Retirement, SegmentTail};
use crate::segment::{ScanItem, Segment};
use crate::{disk, replay};

impl Log {
    /// Removes everything from `offset` on. Returns the new log end offset, which is lower if
    /// `offset` is inside a batch or a gap.
    pub fn truncate_to(&mut self, offset: i64, reason: RemovalReason) -> Result<i64, LogError> {
        if offset >= self.log_end_offset {
            // No records need truncating, but drop any leader epoch in which nothing was appended.
            // The new leader's log lacks that epoch, so the two logs would otherwise be reported as
            // diverging forever.
            self.epochs.update(|it| it.truncate_end(self.log_end_offset));
            self.epochs.write(&self.location.directory)?;
            return Ok(self.log_end_offset);
        }
        if offset <= self.segments[0].base_offset {
            self.truncate_fully_and_start_at(offset, reason)?;
            return Ok(offset);
        }
        self.verify_leader_epochs()?;
        let cut = self.find_truncation_point(offset)?;
        let extent = RemovalExtent::Offsets(cut.offset, self.log_end_offset);
        let removal = RemovalPermit::log_and_issue(&self.location.directory, extent, reason);
        self.truncations.increment();
        self.tail.clear();
        self.truncate_files(cut, &removal)?;
        let active = &mut self.segments[cut.segment];
        let end_offset =
            active.resume_after_truncation(&self.location, &self.config, cut.offset)?;
        self.log_end_offset = end_offset;
        self.producers_are_stale = true;
        self.log_start_offset = self.log_start_offset.min(end_offset);
        self.ordered_deletion.lower_to(&self.location.directory, end_offset);
        self.epochs.update(|it| it.truncate_end(end_offset));
        self.epochs.write(&self.location.directory)?;
        self.reload_producers()?;
        Ok(end_offset)
    }

    /// Removes all records, and restarts the empty log at `offset`.
    pub fn truncate_fully_and_start_at(
        &mut self,
        offset: i64,
        reason: RemovalReason,
    ) -> Result<(), LogError> {
        let extent = RemovalExtent::Offsets(self.segments[0].base_offset, self.log_end_offset);
        let removal = RemovalPermit::log_and_issue(&self.location.directory, extent, reason);
        self.truncations.increment();
        self.tail.clear();
        // A follower that has missed a purge keeps its segments if it can, because the leader's log
        // may be corrupt.
        let retires = reason.retires()
            || reason == RemovalReason::MissedPurge
                && self.location.free_bytes_for_background_work() / 2 >= self.size_bytes();
        let offsets = self.segments[0].base_offset..self.log_end_offset;
        let retirement = (retires && self.size_bytes() > 0)
            .then(|| self.begin_retirement(offsets, None, reason))
            .transpose()?;
        // Mark the log as failed until all steps below have succeeded. The log has a segment at
        // every step, so the call can be retried.
        self.flush.begin_multi_step_change();
        loop {
            self.remove_or_retire_segment(0, &removal, retirement.as_ref())?;
            if self.segments.len() == 1 {
                break;
            }
            self.segments.remove(0);
        }
        self.segments[0] = Segment::without_file(&self.location, offset, 0);
        self.segments[0].create_file(&self.location)?;
        self.flush.finish_multi_step_change();
        self.flush.on_directory_changed();
        self.log_start_offset = offset;
        self.log_end_offset = offset;
        self.ordered_deletion.lower_to(&self.location.directory, offset);
        self.epochs.update(|it| it.clear());
        self.epochs.write(&self.location.directory)?;
        self.cap_checkpointed_offsets(offset)?;
        // The log is empty and has nothing to sync, so its recovery point is its end offset.
        self.flush.assume_synced_to(offset);
        self.producers.clear();
        self.producers_are_stale = false;
        self.verifications.clear();
        self.snapshot_offset = -1;
        self.corruption.clear(&self.location.directory)?;
        replay::remove_snapshots(&self.location.directory)?;
        Ok(())
    }

    /// Lowers every stored offset that exceeds `end_offset`, the log end offset after a truncation.
    pub(crate) fn cap_checkpointed_offsets(&mut self, end_offset: i64) -> Result<(), StorageError> {
        let previous = self.recovery_point().max(self.cleaned_offset.unwrap_or(0));
        self.flush.on_truncation(end_offset);
        self.cleaned_offset = self.cleaned_offset.map(|offset| offset.min(end_offset));
        let directory = &self.location.directory;
        self.checkpoints.lower_to(directory, previous, end_offset)?;
        if self.corruption.first_offset() >= Some(end_offset) {
            self.corruption.clear(directory)?;
        }
        let active_base_offset = self.active_base_offset();
        self.compaction.truncate(directory, active_base_offset, end_offset)
    }

    /// Returns `Some` if the checkpoint files are stale after a truncation and must be rewritten.
    /// The value is the log's truncation count, to pass to [`Self::on_checkpoints_written`].
    pub fn pending_checkpoint_correction(&self) -> Option<u32> {
        self.checkpoints.is_overriding().then(|| self.truncations.count())
    }

    /// Ends the override, once the checkpoint files have been rewritten. Does nothing if the log
    /// was truncated again after [`Self::pending_checkpoint_correction`] returned `truncations`.
    pub fn on_checkpoints_written(&mut self, truncations: u32) -> Result<(), StorageError> {
        if truncations == self.truncations.count() {
            self.checkpoints.on_checkpoints_written(&self.location.directory)?;
        }
        Ok(())
    }

    /// The end of the last intact batch below `offset`, or `offset` if that batch is intact.
    pub fn intact_end_before(&self, offset: i64) -> Result<i64, StorageError> {
        let mut end_offset = offset;
        if self.first_corrupt_offset().is_some() && offset > self.log_start_offset {
            self.visit_batches(offset - 1, |item| {
                if let ScanItem::Corrupt { offsets, .. } = item {
                    end_offset = offset.min(offsets.start);
                }
                ControlFlow::Break(())
            })?;
        }
        Ok(end_offset)
    }

    /// Locates the batch that contains or follows `offset`. Corrupt bytes that may hold earlier
    /// offsets stay in the log, so that a repair replaces them.
    pub(crate) fn find_truncation_point(&self, offset: i64) -> Result<TruncationPoint, LogError> {
        let segment =
            self.segments.partition_point(|it| it.base_offset <= offset).saturating_sub(1);
        let found = &self.segments[segment];
        if offset <= found.base_offset {
            return Ok(TruncationPoint { segment, position: 0, offset });
        }
        let mut batches = found.integrity_scanner_from(
            &self.location,
            offset,
            self.segment_end_offset(segment),
        )?;
        while let Some(item) = batches.next()? {
            match item {
                ScanItem::Batch(position, header, _) if header.last_offset() >= offset => {
                    let offset = offset.min(header.base_offset);
                    return Ok(TruncationPoint { segment, position, offset });
                }
                ScanItem::Corrupt { bytes, offsets, .. } if offsets.start >= offset => {
                    return Ok(TruncationPoint { segment, position: bytes.start, offset });
                }
                ScanItem::Corrupt { bytes, offsets, .. } if offsets.end > offset => {
                    // If these bytes became readable, truncated batches would return.
                    batches.check_was_readable_from(bytes.start)?;
                }
                _ => {}
            }
        }
        Ok(TruncationPoint { segment, position: found.size, offset })
    }

    /// Removes the data after the truncation point, last segment first, so that a crash leaves a
    /// log without holes.
    pub(crate) fn truncate_files(
        &mut self,
        cut: TruncationPoint,
        removal: &RemovalPermit,
    ) -> Result<(), StorageError> {
        self.truncations.stop_zero_copy_sends();
        let retirement = match self.retire_from(cut, removal.reason()) {
            // If the disk is full, give up the torn write. The log must still open, or retention
            // could never free space.
            Err(error)
                if error.is_out_of_space() && removal.reason() == RemovalReason::TornTail =>
            {
                tracing::warn!(%error, "no copy of the torn tail is kept");
                None
            }
            retirement => retirement?,
        };
        while self.segments.len() > cut.segment + 1 {
            self.remove_or_retire_segment(self.segments.len() - 1, removal, retirement.as_ref())?;
            self.segments.pop();
        }
        self.segments[cut.segment].truncate(&self.location, cut.position, removal)
    }

    /// Begins to retire the bytes after `cut`, with a copy of those in its segment.
    fn retire_from(
        &self,
        cut: TruncationPoint,
        reason: RemovalReason,
    ) -> Result<Option<Retirement>, StorageError> {
        let (segment, later) = (&self.segments[cut.segment], &self.segments[cut.segment + 1..]);
        let bytes = cut.position..segment.size;
        if !reason.retires() || bytes.is_empty() && later.iter().all(|it| it.size == 0) {
            return Ok(None);
        }
        let file = (!bytes.is_empty()).then(|| segment.log_file(&self.location)).transpose()?;
        let tail = file.as_deref().map(|file| SegmentTail { file, bytes });
        self.begin_retirement(cut.offset..self.log_end_offset, tail, reason).map(Some)
    }

    fn remove_or_retire_segment(
        &self,
        index: usize,
        removal: &RemovalPermit,
        retirement: Option<&Retirement>,
    ) -> Result<(), StorageError> {
        let segment = &self.segments[index];
        let records = segment.log_path(&self.location);
        // After an I/O error, assume that the file still exists.
        let may_have_records = || records.try_exists().unwrap_or(true) && !records.is_dir();
        if let Some(retirement) = retirement.filter(|_| segment.size > 0 && may_have_records()) {
            retirement.take(&records, segment.base_offset, removal)?;
        }
        segment
            .rename_as_deleted(&self.location, &[], removal)?
            .iter()
            .try_for_each(|path| disk::remove(path))
    }
}
