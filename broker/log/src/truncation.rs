//! Truncates records from the end of a log.
//!
//! A follower receives the high watermark one fetch late, so it cannot be sure that the diverging
//! records it truncates were never committed. They are therefore backed up for a while in a
//! `.truncated` file next to the segments. Torn writes that recovery truncates are backed up in the
//! same way.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use crate::directory::TruncationBackup;
use crate::disk::StorageError;
use crate::log::{Log, LogError, TruncationPoint};
use crate::removal::{RemovalExtent, RemovalPermit, RemovalReason};
use crate::segment::{ScanItem, Segment};
use crate::shared::segment_path;
use crate::{directory, disk, replay};

/// How long a `.truncated` file is kept: Kafka's default `retention.ms`.
const TAIL_COPY_RETENTION_MS: i64 = 7 * 24 * 60 * 60 * 1000;

impl Log {
    /// Removes everything from `offset` on. Returns the new log end offset, which is lower if
    /// `offset` is inside a batch or a gap.
    pub fn truncate_to(&mut self, offset: i64, reason: RemovalReason) -> Result<i64, LogError> {
        if offset >= self.log_end_offset {
            // No records need truncating, but drop any leader epoch in which nothing was appended.
            // The new leader's log lacks that epoch, so the two logs would otherwise be reported as
            // diverging forever.
            self.epochs_unwritten |= self.epochs.truncate_end(self.log_end_offset);
            self.write_epochs()?;
            return Ok(self.log_end_offset);
        }
        if offset <= self.segments[0].base_offset {
            self.truncate_fully_and_start_at(offset, reason)?;
            return Ok(offset);
        }
        let cut = match reason {
            RemovalReason::Corrupt => {
                self.find_truncation_point(self.start_of_corruption(offset)?)?
            }
            _ => self.find_truncation_point(offset)?,
        };
        let extent = RemovalExtent::Offsets(cut.offset, self.log_end_offset);
        let removal = RemovalPermit::log_and_issue(&self.location.directory, extent, reason);
        self.truncations += 1;
        self.tail.clear();
        self.truncate_files(cut, &removal)?;
        let active = &mut self.segments[cut.segment];
        let end_offset =
            active.resume_after_truncation(&self.location, &self.config, cut.offset)?;
        self.log_end_offset = end_offset;
        self.producers_are_stale = true;
        self.log_start_offset = self.log_start_offset.min(end_offset);
        self.epochs_unwritten |= self.epochs.truncate_end(end_offset);
        self.write_epochs()?;
        self.reload_producers()?;
        Ok(end_offset)
    }

    /// Truncates the log at the unreadable batch at `offset`, and moves the removed data to
    /// `.truncated` files. Truncates the whole log if that batch cannot be located. Call it only
    /// for a replica outside the ISR and the ELR.
    pub fn truncate_at_corrupt_batch(&mut self, offset: i64) -> Result<i64, LogError> {
        let start_offset = self.log_start_offset;
        // Close the segment's files: if one was unlinked, refetched records written to it would be
        // lost.
        self.segments[self.segment_index(offset)].close_files(&self.location);
        // If truncating at `offset` fails, truncate in the previous segment instead. That renames
        // the corrupt segment's file without reading it.
        let before_segment = self.segment_base_offset_of(offset) - 1;
        let truncated = self.truncate_to(offset.max(start_offset), RemovalReason::Corrupt);
        let truncated = truncated.or_else(|_| {
            self.truncate_to(before_segment.max(start_offset), RemovalReason::Corrupt)
        });
        truncated.or_else(|error| {
            let directory = self.location.directory.display();
            tracing::warn!(%directory, offset, %error, "failed to truncate at the corrupt batch");
            self.truncate_fully_and_start_at(start_offset, RemovalReason::Corrupt)?;
            Ok(start_offset)
        })
    }

    /// Removes all records, and restarts the empty log at `offset`.
    pub fn truncate_fully_and_start_at(
        &mut self,
        offset: i64,
        reason: RemovalReason,
    ) -> Result<(), LogError> {
        let extent = RemovalExtent::Offsets(self.segments[0].base_offset, self.log_end_offset);
        let removal = RemovalPermit::log_and_issue(&self.location.directory, extent, reason);
        self.truncations += 1;
        self.tail.clear();
        // Mark the log as failed until all steps below have succeeded. The log has a segment at
        // every step, so the call can be retried.
        self.has_failed = true;
        // Keep the old segments as backups until their offsets are fetched again, because the
        // leader's log may be corrupt.
        let keeps_until_fetched = reason == RemovalReason::MissedPurge
            && self.location.free_bytes_for_background_work() / 2 >= self.size_bytes();
        loop {
            let copy = self.remove_or_back_up_segment(
                0,
                &removal,
                keeps_until_fetched || reason.keeps_backup(),
            )?;
            self.copies_until_fetched.extend(copy.filter(|_| keeps_until_fetched));
            if self.segments.len() == 1 {
                break;
            }
            self.segments.remove(0);
        }
        self.segments[0] = Segment::without_file(&self.location, offset, 0);
        self.segments[0].create_file(&self.location)?;
        self.has_failed = false;
        self.directory_changes += 1;
        self.log_start_offset = offset;
        self.log_end_offset = offset;
        self.epochs.clear();
        self.epochs_unwritten = true;
        self.write_epochs()?;
        self.cap_checkpointed_offsets(offset)?;
        // The log is empty and has nothing to sync, so its recovery point is its end offset.
        self.recovery_point = offset;
        self.producers.clear();
        self.producers_are_stale = false;
        self.verifications.clear();
        self.snapshot_offset = -1;
        self.clear_corruption_marker()?;
        replay::remove_snapshots(&self.location.directory)?;
        Ok(())
    }

    /// The `.truncated` files that may contain `offset`, for [`crate::stray::read_truncation_backups`].
    pub fn candidate_truncation_backups(&self, offset: i64) -> Vec<PathBuf> {
        let copies = self.tail_copies.iter().rev();
        // Ignore the end offset in the file name: the backup of a torn write may extend beyond it.
        let copies = copies.filter(|it| it.start_offset <= offset);
        copies.map(|it| it.path(&self.location.directory)).collect()
    }

    /// The offset from which this log may be the only copy of committed records. It is persisted.
    pub fn sole_copy_offset(&self) -> Option<i64> {
        self.hold
    }

    pub fn set_sole_copy_offset(&mut self, hold: Option<i64>) -> Result<(), StorageError> {
        if self.hold == hold {
            return Ok(());
        }
        let path = self.location.directory.join(directory::HOLD);
        match hold {
            Some(offset) => disk::write_atomically(&path, offset.to_string().as_bytes())?,
            None => disk::remove(&path)?,
        }
        self.hold = hold;
        disk::sync_directory(&self.location.directory)
    }

    /// The first offset of the corrupt range that contains `offset`, or else `offset`.
    fn start_of_corruption(&self, offset: i64) -> Result<i64, StorageError> {
        let index = self.segment_index(offset);
        let end_offset = self.segment_end_offset(index);
        let mut batches =
            self.segments[index].integrity_scanner_from(&self.location, offset, end_offset)?;
        while let Some(item) = batches.next()? {
            match item {
                ScanItem::Batch(_, header, _) if header.last_offset() >= offset => break,
                ScanItem::Corrupt { offsets, .. } if offsets.contains(&offset) => {
                    return Ok(offsets.start);
                }
                _ => {}
            }
        }
        Ok(offset)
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
        if let Some(flag) = self.truncation_flag.take() {
            flag.store(true, Ordering::Release);
        }
        if removal.reason().keeps_backup() && cut.position < self.segments[cut.segment].size {
            match self.back_up_truncated_bytes(cut) {
                // If the disk is full, truncate the torn write without a backup. The log must still
                // open, or retention could never free space.
                Err(error)
                    if error.is_out_of_space() && removal.reason() == RemovalReason::TornTail =>
                {
                    tracing::warn!(%error, "no copy of the torn tail is kept");
                }
                copied => copied?,
            }
        }
        while self.segments.len() > cut.segment + 1 {
            self.remove_or_back_up_segment(
                self.segments.len() - 1,
                removal,
                removal.reason().keeps_backup(),
            )?;
            self.segments.pop();
        }
        self.segments[cut.segment].truncate(&self.location, cut.position, removal)
    }

    /// Backs up the segment's bytes after the truncation point `cut` in a `.truncated` file. The
    /// backup is synced only if it includes flushed records, so that an ordinary failover needs no
    /// sync.
    fn back_up_truncated_bytes(&mut self, cut: TruncationPoint) -> Result<(), StorageError> {
        let (directory, segment) = (&self.location.directory, &self.segments[cut.segment]);
        let copy = self.next_truncation_backup(cut.offset);
        let temporary = directory.join("tail.tmp");
        disk::remove(&temporary)?;
        let file =
            segment.log_file(&self.location)?.copy_to(cut.position..segment.size, &temporary)?;
        disk::rename(&temporary, &copy.path(directory))?;
        self.tail_copies.push(copy);
        if cut.offset < self.recovery_point {
            file.sync()?;
            disk::sync_directory(directory)?;
        }
        Ok(())
    }

    fn remove_or_back_up_segment(
        &mut self,
        index: usize,
        removal: &RemovalPermit,
        keeps_copy: bool,
    ) -> Result<Option<TruncationBackup>, StorageError> {
        let (directory, segment) = (&self.location.directory, &self.segments[index]);
        let records = segment_path(directory, segment.base_offset, "log");
        // After an I/O error, assume that the file still exists.
        let may_have_records = || records.try_exists().unwrap_or(true) && !records.is_dir();
        let copy = (keeps_copy && segment.size > 0 && may_have_records())
            .then(|| self.next_truncation_backup(segment.base_offset));
        if let Some(copy) = copy {
            disk::rename_record_file(&records, &copy.path(directory), removal)?;
            self.tail_copies.push(copy);
        }
        segment
            .rename_as_deleted(&self.location, &[], removal)?
            .iter()
            .try_for_each(|path| disk::remove(path))?;
        Ok(copy)
    }

    fn next_truncation_backup(&self, start_offset: i64) -> TruncationBackup {
        // The end offset of a torn write is unknown, so let the backup cover at least one offset.
        let end_offset = self.log_end_offset.max(start_offset + 1);
        let created_ms = self.appended_ms + (self.location.monotonic_ms() - self.idle_since_ms);
        let mut copy = TruncationBackup { start_offset, end_offset, created_ms };
        while self.tail_copies.contains(&copy) {
            copy.created_ms += 1;
        }
        copy
    }

    /// Schedules the deletion of `.truncated` files that have expired or are below the log start
    /// offset.
    pub(crate) fn expire_truncation_backups(&mut self, now_ms: i64) -> Result<(), StorageError> {
        let fetched =
            self.copies_until_fetched.extract_if(.., |it| it.end_offset <= self.log_end_offset);
        let fetched = Vec::from_iter(fetched);
        let is_expired = |copy: &mut TruncationBackup| {
            fetched.contains(copy)
                || copy.end_offset <= self.log_start_offset
                || now_ms.saturating_sub(copy.created_ms) > TAIL_COPY_RETENTION_MS
        };
        for copy in self.tail_copies.extract_if(.., is_expired) {
            let path = copy.path(&self.location.directory);
            // Skip a backup file that an operator has moved away.
            if path.is_file() {
                let removal = RemovalPermit::log_and_issue(
                    &path,
                    RemovalExtent::All,
                    RemovalReason::CopyExpired,
                );
                let deleted = path.with_extension("deleted");
                disk::rename_record_file(&path, &deleted, &removal)?;
                self.retired.push((deleted, i64::MIN));
            }
        }
        Ok(())
    }
}
