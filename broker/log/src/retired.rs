//! Retires the bytes that a truncation or a repair displaces, because they may be committed.
//!
//! They go to a directory in the format of a stray, next to the log. The broker takes it over
//! ([`SharedLogResources::take_retired`]), and deletes it once other replicas have the records.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use uuid::Uuid;

use crate::directory::{self, Listing};
use crate::disk::{self, DiskFile, StorageError};
use crate::log::Log;
use crate::removal::{RemovalExtent, RemovalPermit, RemovalReason};
use crate::retention::DeletedLog;
use crate::shared::{SharedLogResources, segment_path};
use crate::stray;

/// The file with which releases before 0.4.0 marked a log as possibly the only copy.
const HOLD: &str = "janus-hold";

/// The directory of retired bytes, while it is being filled.
pub(crate) struct Retirement {
    directory: PathBuf,
    shared: Arc<SharedLogResources>,
}

/// The first bytes of a [`Retirement`]: a part of a segment, which has to be copied.
pub(crate) struct SegmentTail<'a> {
    pub(crate) file: &'a DiskFile,
    pub(crate) bytes: Range<u32>,
}

impl Log {
    /// Creates the directory for the records in `offsets`, which is empty if their end is unknown.
    /// A copy of `tail` is synced only if it has flushed records, so that an ordinary failover needs
    /// no sync.
    pub(crate) fn begin_retirement(
        &self,
        offsets: Range<i64>,
        tail: Option<SegmentTail<'_>>,
        reason: RemovalReason,
    ) -> Result<Retirement, StorageError> {
        let (shared, now_ms) = (self.location.shared.clone(), self.times.now_ms(&self.location));
        let (partial, directory) = loop {
            let unique = Uuid::from_u64_pair(now_ms.unsigned_abs(), shared.next_file_id());
            let directory = stray::path_for(&self.location.directory, unique);
            if !directory.exists() {
                break (directory::unique_suffixed_path(&directory, unique, "delete"), directory);
            }
        };
        let is_flushed = offsets.start < self.recovery_point();
        let fill = || {
            disk::create_directory(&partial)?;
            self.topic_id.map_or(Ok(()), |id| directory::write_topic_id(&partial, id))?;
            let description = self.describe(&offsets, reason, now_ms);
            stray::write_unsynced_metadata(&partial, description.as_bytes())?;
            if let Some(SegmentTail { file, bytes }) = tail {
                let copy = file.copy_to(bytes, &segment_path(&partial, offsets.start, "log"))?;
                if is_flushed {
                    copy.sync()?;
                }
            }
            disk::rename(&partial, &directory)
        };
        if let Err(error) = fill() {
            // A full disk needs the space of a partial copy.
            DeletedLog::from_renamed_directory(partial).remove().ok();
            return Err(error);
        }
        let retirement = Retirement { directory, shared };
        if is_flushed {
            retirement.sync()?;
        }
        Ok(retirement)
    }

    /// The JSON from which the broker completes the stray's description.
    fn describe(&self, offsets: &Range<i64>, reason: RemovalReason, now_ms: i64) -> String {
        let epoch_of = |offset, is_known: bool| {
            self.epoch_of(offset).filter(|_| is_known).map_or("null".into(), |it| it.to_string())
        };
        let committed = match reason {
            RemovalReason::DeletedOnlyByLeader => {
                format!(r#""committed_from":{},"is_left_behind":true,"#, self.log_start_offset)
            }
            RemovalReason::DisplacedByTier => {
                format!(r#""committed_from":{},"#, self.log_start_offset)
            }
            RemovalReason::Diverged => r#""was_uncommitted":true,"#.into(),
            _ => String::new(),
        };
        format!(
            r#"{{"retired_ms":{now_ms},{committed}"end_offset":{},"last_epoch":{},"previous_epoch":{}}}"#,
            offsets.end,
            epoch_of(offsets.end - 1, !offsets.is_empty()),
            epoch_of(offsets.start - 1, true)
        )
    }

    /// Retires the `START-END-TIME.truncated` files of releases before 0.4.0, and removes their hold.
    pub(crate) fn retire_files_of_older_releases(
        &self,
        listing: &Listing,
    ) -> Result<(), StorageError> {
        for name in listing.names().filter(|it| it.ends_with(".truncated")) {
            let Some(Ok(start)) = name.split('-').next().map(str::parse) else { continue };
            let path = self.location.directory.join(name);
            let removal =
                RemovalPermit::log_and_issue(&path, RemovalExtent::All, RemovalReason::KeptAsStray);
            self.begin_retirement(start..start, None, removal.reason())?
                .take(&path, start, &removal)?;
        }
        match listing.has(HOLD) {
            true => disk::remove(&self.location.directory.join(HOLD)),
            false => Ok(()),
        }
    }
}

impl Retirement {
    /// Moves a whole segment file here.
    pub(crate) fn take(
        &self,
        file: &Path,
        base_offset: i64,
        removal: &RemovalPermit,
    ) -> Result<(), StorageError> {
        // The directory must be durable before the file can leave the log.
        self.sync()?;
        let target = segment_path(&self.directory, base_offset, "log");
        disk::rename_record_file(file, &target, removal)?;
        disk::sync_directory(&self.directory)?;
        file.parent().map_or(Ok(()), disk::sync_directory)
    }

    fn sync(&self) -> Result<(), StorageError> {
        for entry in disk::list(&self.directory)?.iter().filter(|it| !it.name.ends_with(".log")) {
            DiskFile::open(&self.directory.join(&entry.name))?.sync()?;
        }
        disk::sync_directory(&self.directory)?;
        self.directory.parent().map_or(Ok(()), disk::sync_directory)
    }
}

impl Drop for Retirement {
    fn drop(&mut self) {
        self.shared.add_retired(std::mem::take(&mut self.directory));
    }
}
