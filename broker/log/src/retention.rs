//! Deletes records by retention time, retention size or DeleteRecords, and deletes whole logs.

use std::path::{Path, PathBuf};

use uuid::Uuid;

use crate::config::LogConfig;
use crate::directory;
use crate::disk::{self, StorageError};
use crate::log::Log;
use crate::removal::{RemovalExtent, RemovalPermit, RemovalReason};

#[derive(Debug, Default)]
pub struct RetentionResult {
    pub segments: usize,
    pub bytes: u64,
    /// Files whose `file.delete.delay.ms` has elapsed.
    expired: Vec<PathBuf>,
}

impl RetentionResult {
    /// Unlinks the expired files. Call it without the partition's lock, because unlinking a large
    /// file is slow.
    pub fn unlink(self) -> Result<(), StorageError> {
        self.expired.iter().try_for_each(|path| disk::remove(path))
    }
}

/// The age and the total size beyond which the oldest segments go. A negative value is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub ms: i64,
    pub bytes: i64,
}

impl Limits {
    pub const NONE: Self = Self { ms: -1, bytes: -1 };
}

impl LogConfig {
    /// The limits of the topic's retention that apply now.
    pub fn retention(&self) -> Limits {
        match self.delete {
            true => Limits { ms: self.effective_retention_ms(), bytes: self.retention_bytes },
            false => Limits::NONE,
        }
    }
}

impl Log {
    /// Deletes the segments that retention no longer keeps, except those with records at or above
    /// `high_watermark`.
    pub fn delete_old_segments(
        &mut self,
        now_ms: i64,
        high_watermark: i64,
    ) -> Result<RetentionResult, StorageError> {
        let reasons = self.deletion_reasons(self.config.retention(), now_ms, high_watermark)?;
        self.delete_segments(reasons, now_ms)
    }

    /// Whether [`Self::delete_segments_below_start`] has something to delete.
    pub fn has_segment_below_start(&self) -> bool {
        self.segments[0].size > 0 && self.segment_end_offset(0) <= self.log_start_offset
    }

    pub fn delete_segments_below_start(
        &mut self,
        now_ms: i64,
    ) -> Result<RetentionResult, StorageError> {
        let reasons = self.deletion_reasons(Limits::NONE, now_ms, self.log_start_offset)?;
        self.delete_segments(reasons, now_ms)
    }

    /// The offset below which whole segments have expired, and the one for `retention.bytes` alone.
    /// Records above the high watermark may yet be truncated, so they do not count toward that size.
    pub fn expired_offsets(
        &self,
        now_ms: i64,
        high_watermark: i64,
    ) -> Result<(i64, i64), StorageError> {
        let mut limits = self.config.retention();
        if limits.bytes >= 0 {
            let uncommitted = self.bytes_from(high_watermark)?;
            limits.bytes = limits.bytes.saturating_add_unsigned(uncommitted);
        }
        let by_size = self.offset_beyond(Limits { ms: -1, ..limits }, now_ms, high_watermark)?;
        Ok((self.offset_beyond(limits, now_ms, high_watermark)?, by_size))
    }

    /// Takes the place of [`Self::delete_old_segments`] if the records below `tiered_end` are in a
    /// tier. It deletes only those, by the limits of the `local` retention.
    pub fn delete_tiered_segments(
        &mut self,
        local: Limits,
        tiered_end: i64,
        now_ms: i64,
        high_watermark: i64,
    ) -> Result<RetentionResult, StorageError> {
        let limit = tiered_end.min(self.last_batch_segment()).max(self.log_start_offset);
        let mut reasons = self.deletion_reasons(local, now_ms, limit.min(high_watermark))?;
        for reason in reasons.iter_mut().filter(|it| **it != RemovalReason::BelowLogStart) {
            *reason = RemovalReason::Tiered;
        }
        self.delete_segments(reasons, now_ms)
    }

    /// The base offset of the segment with the last batch. Local retention keeps it, because elections,
    /// backups and mirrors compare that batch.
    pub fn last_batch_segment(&self) -> i64 {
        self.segments[self.segment_index(self.log_end_offset - 1)].base_offset
    }

    /// The end of the oldest segments that are beyond `limits`, and end at or below `limit_offset`. At
    /// least the local start offset.
    pub fn offset_beyond(
        &self,
        limits: Limits,
        now_ms: i64,
        limit_offset: i64,
    ) -> Result<i64, StorageError> {
        let last = self.deletion_reasons(limits, now_ms, limit_offset)?.len().checked_sub(1);
        Ok(last.map_or(0, |it| self.segment_end_offset(it)).max(self.log_start_offset))
    }

    /// Why each of the oldest segments is to be deleted.
    fn deletion_reasons(
        &self,
        limits: Limits,
        now_ms: i64,
        limit_offset: i64,
    ) -> Result<Vec<RemovalReason>, StorageError> {
        let (mut size_bytes, mut reasons) = (self.size_bytes(), Vec::new());
        while let Some(reason) =
            self.deletion_reason(reasons.len(), size_bytes, limits, now_ms, limit_offset)?
        {
            size_bytes -= u64::from(self.segments[reasons.len()].size);
            reasons.push(reason);
        }
        Ok(reasons)
    }

    fn delete_segments(
        &mut self,
        mut reasons: Vec<RemovalReason>,
        now_ms: i64,
    ) -> Result<RetentionResult, StorageError> {
        let mut removed = RetentionResult::default();
        if reasons.len() == self.segments.len() {
            // All segments have expired, so roll an empty one at the log end offset.
            match self.roll(self.log_end_offset, now_ms) {
                // If the disk is too full to roll, keep the active segment and delete only the
                // older ones, which frees space for a later roll.
                Err(error) if error.is_out_of_space() => drop(reasons.pop()),
                rolled => rolled?,
            }
        }

        let delete_at_ms = self.unlink_time_ms();
        for run in reasons.chunk_by(PartialEq::eq) {
            let end_offset = self.segments[run.len()].base_offset;
            let extent = RemovalExtent::Offsets(self.segments[0].base_offset, end_offset);
            let removal = RemovalPermit::log_and_issue(&self.location.directory, extent, run[0]);
            let renamed = self.segments.drain(..run.len()).try_for_each(|segment| {
                removed.segments += 1;
                removed.bytes += u64::from(segment.size);
                let paths = segment.rename_as_deleted(&self.location, &[], &removal)?;
                self.unlinks.add(paths, delete_at_ms);
                Ok(())
            });
            // The segments have left the log even if their files could not be renamed.
            let moved = self.move_log_start(end_offset, &removal);
            renamed.and(moved)?;
        }
        Ok(RetentionResult { expired: self.take_files_due_for_unlink().expired, ..removed })
    }

    /// The monotonic time at which the files of a segment that is deleted now may be unlinked.
    pub(crate) fn unlink_time_ms(&self) -> i64 {
        self.location.monotonic_ms().saturating_add(self.config.file_delete_delay_ms)
    }

    pub fn has_files_pending_unlink(&self) -> bool {
        !self.unlinks.is_empty()
    }

    /// The files of deleted or replaced segments whose `file.delete.delay.ms` has elapsed.
    pub fn take_files_due_for_unlink(&mut self) -> RetentionResult {
        let expired = self.unlinks.take_due(self.location.monotonic_ms());
        RetentionResult { expired, ..RetentionResult::default() }
    }

    /// Takes the files of all deleted or replaced segments, ignoring `file.delete.delay.ms`, for a
    /// disk that needs the space. Reads in progress keep their files open.
    pub fn take_all_files_pending_unlink(&mut self) -> RetentionResult {
        let expired = self.unlinks.take_due(i64::MAX);
        RetentionResult { expired, ..RetentionResult::default() }
    }

    /// Why a segment is to be deleted; `None` if it is kept.
    fn deletion_reason(
        &self,
        index: usize,
        size_bytes: u64,
        limits: Limits,
        now_ms: i64,
        limit_offset: i64,
    ) -> Result<Option<RemovalReason>, StorageError> {
        let Some(segment) = self.segments.get(index) else { return Ok(None) };
        let active = index + 1 == self.segments.len();
        let end = self.segments.get(index + 1).map_or(self.log_end_offset, |it| it.base_offset);
        if end > limit_offset || active && segment.size == 0 {
            return Ok(None);
        }
        if end <= self.log_start_offset {
            return Ok(Some(RemovalReason::BelowLogStart));
        }
        let too_old =
            limits.ms >= 0 && now_ms.saturating_sub(segment.newest_ms(&self.location)?) > limits.ms;
        let excess = limits.bytes >= 0
            && size_bytes.saturating_sub(segment.size.into()) >= limits.bytes as u64;
        let by_size = (excess && !active).then_some(RemovalReason::RetentionSize);
        Ok(too_old.then_some(RemovalReason::RetentionTime).or(by_size))
    }
}

/// The directory of a deleted log, whose files have yet to be removed.
#[derive(Debug)]
pub struct DeletedLog {
    path: PathBuf,
    removal: RemovalPermit,
}

impl DeletedLog {
    /// Deletes a closed log or a stray by renaming its directory. `unique` makes the new name
    /// unique.
    pub fn rename_for_deletion(
        directory: &Path,
        unique: Uuid,
        reason: RemovalReason,
    ) -> Result<Self, StorageError> {
        let removal = RemovalPermit::log_and_issue(directory, RemovalExtent::All, reason);
        let path = directory::unique_suffixed_path(directory, unique, "delete");
        disk::rename_record_file(directory, &path, &removal)?;
        Ok(Self { path, removal })
    }

    /// Wraps a directory that was already renamed for deletion
    /// ([`crate::PartitionDirectoryKind::Deleted`]), so that its files can be removed.
    pub fn from_renamed_directory(path: PathBuf) -> Self {
        Self {
            removal: RemovalPermit::log_and_issue(
                &path,
                RemovalExtent::All,
                RemovalReason::Interrupted,
            ),
            path,
        }
    }

    /// Removes the deleted log's files from disk. This takes time proportional to their size.
    pub fn remove(self) -> Result<(), StorageError> {
        // Otherwise a power failure could undo the rename, and bring back a part of the log.
        self.path.parent().map_or(Ok(()), disk::sync_directory)?;
        disk::remove_directory(&self.path, &self.removal)
    }
}
