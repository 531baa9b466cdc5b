//! The files that have left a log but are still on disk: deleted segments, which wait for
//! `file.delete.delay.ms`, and backups of records (`.truncated`), which repairs can read.

use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::disk::{self, StorageError};
use crate::removal::{RemovalExtent, RemovalPermit, RemovalReason};

/// How long a `.truncated` file is kept: Kafka's default `retention.ms`.
const BACKUP_RETENTION_MS: i64 = 7 * 24 * 60 * 60 * 1000;

/// A backup of batches, in a file named `<start offset>-<end offset>-<time>.truncated`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TruncationBackup {
    start_offset: i64,
    end_offset: i64,
    created_ms: i64,
}

impl TruncationBackup {
    fn parse(name: &str) -> Option<Self> {
        let mut numbers = name.strip_suffix(".truncated")?.splitn(3, '-');
        let mut next = || numbers.next()?.parse().ok();
        Some(Self { start_offset: next()?, end_offset: next()?, created_ms: next()? })
    }

    fn path(self, directory: &Path) -> PathBuf {
        let Self { start_offset, end_offset, created_ms } = self;
        directory.join(format!("{start_offset:020}-{end_offset}-{created_ms}.truncated"))
    }
}

#[derive(Debug)]
pub(crate) struct RetiredFiles {
    /// Files renamed to `.deleted`, each with the monotonic time after which it may be unlinked.
    deleted: Vec<(PathBuf, i64)>,
    backups: Vec<TruncationBackup>,
    /// The backups that are kept only until this follower has fetched their offsets again.
    until_fetched: Vec<TruncationBackup>,
}

impl RetiredFiles {
    /// Finds the backups among the file names of a log's directory.
    pub(crate) fn among<'a>(names: impl Iterator<Item = &'a str>) -> Self {
        let backups = names.filter_map(TruncationBackup::parse).collect();
        Self { deleted: Vec::new(), backups, until_fetched: Vec::new() }
    }

    pub(crate) fn unlink_at(&mut self, paths: Vec<PathBuf>, monotonic_ms: i64) {
        self.deleted.extend(paths.into_iter().map(|path| (path, monotonic_ms)));
    }

    pub(crate) fn has_pending_unlinks(&self) -> bool {
        !self.deleted.is_empty()
    }

    pub(crate) fn take_due_unlinks(&mut self, monotonic_ms: i64) -> Vec<PathBuf> {
        self.deleted.extract_if(.., |(_, at_ms)| *at_ms <= monotonic_ms).map(|it| it.0).collect()
    }

    /// Renames `file`, which has the batches of `offsets`, to a backup.
    pub(crate) fn back_up(
        &mut self,
        file: &Path,
        offsets: Range<i64>,
        now_ms: i64,
        removal: &RemovalPermit,
    ) -> Result<TruncationBackup, StorageError> {
        // The end offset of a torn write is unknown, so let the backup cover at least one offset.
        let (start_offset, end_offset) = (offsets.start, offsets.end.max(offsets.start + 1));
        let mut backup = TruncationBackup { start_offset, end_offset, created_ms: now_ms };
        while self.backups.contains(&backup) {
            backup.created_ms += 1;
        }
        disk::rename_record_file(file, &backup.path(file.parent().unwrap_or(file)), removal)?;
        self.backups.push(backup);
        Ok(backup)
    }

    pub(crate) fn keep_only_until_fetched(&mut self, backup: TruncationBackup) {
        self.until_fetched.push(backup);
    }

    /// The backups that may contain `offset`, newest first.
    pub(crate) fn backups_with(&self, directory: &Path, offset: i64) -> Vec<PathBuf> {
        // Ignore the end offset in the file name: the backup of a torn write may extend beyond it.
        let backups = self.backups.iter().rev().filter(|it| it.start_offset <= offset);
        backups.map(|it| it.path(directory)).collect()
    }

    /// Schedules the deletion of the backups that have expired, or that a log with these `offsets`
    /// no longer needs.
    pub(crate) fn expire_backups(
        &mut self,
        directory: &Path,
        offsets: Range<i64>,
        now_ms: i64,
    ) -> Result<(), StorageError> {
        let fetched =
            Vec::from_iter(self.until_fetched.extract_if(.., |it| it.end_offset <= offsets.end));
        let is_expired = |backup: &mut TruncationBackup| {
            fetched.contains(backup)
                || backup.end_offset <= offsets.start
                || now_ms.saturating_sub(backup.created_ms) > BACKUP_RETENTION_MS
        };
        for backup in self.backups.extract_if(.., is_expired) {
            let path = backup.path(directory);
            // Skip a backup file that an operator has moved away.
            if path.is_file() {
                let reason = RemovalReason::CopyExpired;
                let removal = RemovalPermit::log_and_issue(&path, RemovalExtent::All, reason);
                let deleted = path.with_extension("deleted");
                disk::rename_record_file(&path, &deleted, &removal)?;
                self.deleted.push((deleted, i64::MIN));
            }
        }
        Ok(())
    }
}
