//! File operations on strays. A stray is a log, or the end of a log, that is kept on disk but not
//! served.
//!
//! Each stray is a partition directory that is named as in Kafka:
//! `<topic>-<partition>.<unique>-stray`.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use records::HEADER_BYTES;
use uuid::Uuid;

use crate::append_error::AppendError;
use crate::compaction_state::CompactionOffsets;
use crate::directory;
use crate::disk::{self, DiskFile, StorageError};
use crate::log::{Log, LogError};
use crate::log_start::log_start_from_epochs;
use crate::parts::{EpochCheckpoint, OrderedDeletion};
use crate::repair::RepairBatches;
use crate::retention::DeletedLog;
use crate::segment::{IntegrityScanner, ScanItem};
use crate::shared::segment_path;

/// The file that holds the broker's metadata about a stray. This crate does not interpret its
/// contents.
const DESCRIPTION: &str = "janus-stray.json";

/// The offset range and size of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogSummary {
    pub start_offset: i64,
    pub end_offset: i64,
    /// The leader epoch of the last batch.
    pub last_epoch: Option<i32>,
    pub size_bytes: u64,
    /// The base offset of the last segment.
    pub active_base_offset: i64,
    /// Whether the disk cannot return the bytes after the last intact batch, so the end is unknown.
    pub has_unreadable_end: bool,
}

impl LogSummary {
    /// Summarizes a closed log without modifying it. Reads the intact batches of the last segment.
    pub fn read(directory: &Path) -> Result<Self, LogError> {
        let segments = segment_offsets_and_sizes(directory)?;
        let active_base_offset = segments.last().map_or(0, |it| it.0);
        let mut summary = Self {
            start_offset: segments.first().map_or(0, |it| it.0),
            end_offset: active_base_offset,
            last_epoch: None,
            size_bytes: segments.iter().map(|it| it.1).sum(),
            active_base_offset,
            has_unreadable_end: false,
        };
        let Some(last) = segments.iter().rfind(|it| it.1 > 0) else { return Ok(summary) };
        // The segments can be readable although the other files are not.
        let deleted = deleted_offset(directory, segments[0]).unwrap_or(0);
        let (mut scan, mut intact_end) = (scan(directory, *last)?, 0);
        while let Some(item) = scan.next()? {
            if let ScanItem::Batch(position, header, batch) = item {
                intact_end = position + batch.len() as u32;
                summary.end_offset = summary.end_offset.max(header.next_offset());
                summary.last_epoch = Some(header.partition_leader_epoch);
            }
        }
        summary.has_unreadable_end = scan.check_was_readable_from(intact_end).is_err();
        summary.start_offset = summary.start_offset.max(deleted.min(summary.end_offset));
        Ok(summary)
    }
}

/// The offset below which [`Log::open`] hides the records of a closed log, whatever its checkpoint
/// says. A file without a checksum proves no deletion.
fn deleted_offset(directory: &Path, first_segment: (i64, u64)) -> Result<i64, LogError> {
    let epochs = EpochCheckpoint::load(directory)?.filter(EpochCheckpoint::is_verified);
    match epochs.as_ref().and_then(|it| it.entries().first()) {
        Some(first) => {
            log_start_from_epochs(first, first_segment.0, || scan(directory, first_segment))
        }
        None => Ok(OrderedDeletion::peek(directory)?),
    }
}

/// Whether a directory is known to contain no records, and never to have assigned an offset.
pub fn is_never_written(directory: &Path) -> bool {
    let is_used = |file: &disk::DirectoryEntry| {
        file.len > 0 && (file.name.contains(".log") || file.name.ends_with(".truncated"))
            || directory::parse_file_offset(&file.name, "log")
                .is_some_and(|base_offset| base_offset > 0)
    };
    disk::list(directory).is_ok_and(|files| !files.iter().any(is_used))
}

/// Whether a directory is known to contain no records.
pub fn has_no_records(directory: &Path) -> bool {
    let has_records = |file: &disk::DirectoryEntry| {
        file.len > 0 && (file.name.contains(".log") || file.name.ends_with(".truncated"))
    };
    disk::list(directory).is_ok_and(|files| !files.iter().any(has_records))
}

/// The header of a closed log's last intact batch that ends at or below `end_offset`, and has no
/// leader epoch above `epoch`.
pub fn last_header(
    directory: &Path,
    end_offset: i64,
    epoch: i32,
) -> Result<Option<Vec<u8>>, LogError> {
    for segment in
        segment_offsets_and_sizes(directory)?.into_iter().rev().filter(|it| it.0 < end_offset)
    {
        let (mut scan, mut found) = (scan(directory, segment)?, None);
        while let Some(item) = scan.next()? {
            match item {
                ScanItem::Batch(_, it, _)
                    if it.next_offset() > end_offset || it.partition_leader_epoch > epoch =>
                {
                    break;
                }
                ScanItem::Batch(_, _, batch) => found = Some(batch),
                ScanItem::Corrupt { .. } => {}
            }
        }
        if let Some(batch) = found {
            return Ok(Some(batch[..HEADER_BYTES].to_vec()));
        }
    }
    Ok(None)
}

/// Whether the records of a closed log in `offsets` are all older than `time_ms`.
pub fn is_older_than(
    directory: &Path,
    offsets: Range<i64>,
    time_ms: i64,
) -> Result<bool, LogError> {
    let is_recent = |it: &disk::DirectoryEntry| it.modified_ms >= time_ms;
    for file in disk::list(directory)?.into_iter().filter(is_recent) {
        let base_offset = directory::parse_file_offset(&file.name, "log");
        let Some(base_offset) = base_offset.filter(|it| *it < offsets.end) else { continue };
        let mut scan = scan(directory, (base_offset, file.len))?;
        while scan.remaining_offsets().start < offsets.end
            && let Some(item) = scan.next()?
        {
            // A batch without a timestamp is as recent as its segment.
            if let ScanItem::Batch(_, it, _) = item
                && it.base_offset < offsets.end
                && it.next_offset() > offsets.start
                && !(0..time_ms).contains(&it.max_timestamp)
            {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Reads consecutive intact batches of a closed log, from the one that contains or follows
/// `offset`. `None` if the log lacks that offset or is corrupt there.
pub fn read_range(
    directory: &Path,
    offset: i64,
    bytes_max: usize,
) -> Result<Option<RepairBatches>, LogError> {
    let segments = segment_offsets_and_sizes(directory)?;
    let Some(&(base_offset, len)) = segments.iter().rfind(|it| it.0 <= offset) else {
        return Ok(None);
    };
    let mut scan = scan(directory, (base_offset, len))?;
    let mut batches = Vec::new();
    while batches.len() < bytes_max {
        match scan.next()? {
            Some(ScanItem::Batch(_, header, _)) if header.last_offset() < offset => {}
            Some(ScanItem::Batch(_, _, batch)) => batches.extend_from_slice(&batch),
            Some(ScanItem::Corrupt { offsets, .. }) if offsets.end <= offset => {}
            Some(ScanItem::Corrupt { .. }) | None => break,
        }
    }
    let compaction = CompactionOffsets::read(directory)?;
    Ok((!batches.is_empty()).then(|| RepairBatches { batches: batches.into(), compaction }))
}

/// Reads batches from the truncated parts of a log, starting with the batch that contains `offset`.
/// Unreadable parts are skipped.
///
/// A part does not record how far its log was compacted, so batches without any missing record are
/// preferred. If there are none, the intact batches from `offset` on are returned, marked with
/// [`CompactionOffsets::UNKNOWN`].
pub fn read_truncated_parts(
    paths: &[PathBuf],
    offset: i64,
    bytes_max: usize,
) -> Option<RepairBatches> {
    [CompactionOffsets::default(), CompactionOffsets::UNKNOWN].into_iter().find_map(|compaction| {
        let allows_gaps = compaction == CompactionOffsets::UNKNOWN;
        let mut read = paths
            .iter()
            .filter_map(|it| read_truncated_part(it, offset, bytes_max, allows_gaps).ok());
        read.find(|it| !it.is_empty()).map(|it| RepairBatches { batches: it.into(), compaction })
    })
}

fn read_truncated_part(
    directory: &Path,
    offset: i64,
    bytes_max: usize,
    allows_gaps: bool,
) -> Result<Vec<u8>, LogError> {
    let segments = segment_offsets_and_sizes(directory)?;
    let Some(&segment) = segments.iter().rfind(|it| it.0 <= offset) else { return Ok(Vec::new()) };
    let mut scan = scan(directory, segment)?;
    let (mut batches, mut next_offset) = (Vec::new(), offset);
    while batches.len() < bytes_max {
        match scan.next()? {
            Some(ScanItem::Batch(_, header, _)) if header.last_offset() < offset => {}
            Some(ScanItem::Corrupt { offsets, .. }) if allows_gaps || offsets.end <= offset => {}
            Some(ScanItem::Batch(_, header, batch)) => {
                let is_complete = header.base_offset <= next_offset
                    && header.next_offset() - header.base_offset == header.records_count.into();
                if !is_complete && !allows_gaps {
                    break;
                }
                batches.extend_from_slice(&batch);
                next_offset = header.next_offset();
            }
            Some(ScanItem::Corrupt { .. }) | None => break,
        }
    }
    Ok(batches)
}

/// The path to which the log in `directory` is moved when it becomes a stray.
pub fn path_for(directory: &Path, unique: Uuid) -> PathBuf {
    directory::unique_suffixed_path(directory, unique, "stray")
}

/// Durably renames a log's directory, either to make it a stray or to restore it.
pub fn rename_durably(from: &Path, to: &Path) -> Result<(), StorageError> {
    disk::rename(from, to)?;
    to.parent().map_or(Ok(()), disk::sync_directory)
}

pub fn read_stray_metadata(directory: &Path) -> Result<Option<Vec<u8>>, StorageError> {
    disk::read_small(&directory.join(DESCRIPTION))
}

/// Makes a stray's records durable, and then the broker's metadata about them. The metadata is written
/// even if a segment cannot be synced.
pub fn write_stray_metadata(directory: &Path, description: &[u8]) -> Result<(), StorageError> {
    let sync = |it: &(i64, u64)| DiskFile::open(&segment_path(directory, it.0, "log"))?.sync();
    for segment in &segment_offsets_and_sizes(directory).unwrap_or_default() {
        sync(segment).unwrap_or_else(|error| tracing::warn!("{error}"));
    }
    disk::write_atomically(&directory.join(DESCRIPTION), description)?;
    disk::sync_directory(directory)
}

/// Writes the broker's metadata about a stray, which a power failure may lose.
pub fn write_unsynced_metadata(directory: &Path, description: &[u8]) -> Result<(), StorageError> {
    disk::write_atomically_unsynced(&directory.join(DESCRIPTION), description)
}

/// Renames a log's directory to make it a stray. A power failure may undo that.
pub fn rename(from: &Path, to: &Path) -> Result<(), StorageError> {
    disk::rename(from, to)
}

pub fn remove_stray_metadata(directory: &Path) -> Result<(), StorageError> {
    disk::remove(&directory.join(DESCRIPTION))
}

/// Sets the topic id of a stray.
pub fn write_topic_id(directory: &Path, topic_id: Uuid) -> Result<(), StorageError> {
    directory::write_topic_id(directory, topic_id)?;
    directory::open_partition_metadata(directory)?.sync()
}

/// A prepared backup of the last records of a log. Execute it without the partition's lock. The log
/// must not be compacted meanwhile.
#[derive(Debug)]
pub struct SuffixBackupPlan {
    pub summary: LogSummary,
    /// The leader epoch of the record before the first copied one; `None` if the whole log is
    /// copied.
    pub previous_epoch: Option<i32>,
    pub directory: PathBuf,
    topic_id: Option<Uuid>,
    /// For each segment of the copy: its base offset, the source file, and the byte range to copy.
    parts: Vec<(i64, PathBuf, Range<u32>)>,
}

impl SuffixBackupPlan {
    /// Plans a copy of the records from `offset` on of a closed log. A batch must end at `offset`,
    /// and have the leader epoch `previous_epoch`.
    pub fn of_closed_log(
        directory: &Path,
        offset: i64,
        previous_epoch: Option<i32>,
    ) -> Result<Self, LogError> {
        let segments = segment_offsets_and_sizes(directory)?;
        let first = segments.partition_point(|it| it.0 < offset).saturating_sub(1);
        let mut parts = Vec::new();
        for &(base_offset, len) in &segments[first..] {
            let path = segment_path(directory, base_offset, "log");
            let (mut position, mut scan) = (0, scan(directory, (base_offset, len))?);
            while base_offset < offset
                && let Some(item) = scan.next()?
            {
                if let ScanItem::Batch(at, header, batch) = item
                    && header.next_offset() <= offset
                {
                    position = at + batch.len() as u32;
                }
            }
            let bytes = position..directory::checked_segment_size(&path, len)?;
            parts.extend((!bytes.is_empty()).then(|| (base_offset.max(offset), path, bytes)));
        }
        let whole = LogSummary::read(directory)?;
        let summary = LogSummary {
            start_offset: offset,
            size_bytes: parts.iter().map(|part| part.2.len() as u64).sum(),
            active_base_offset: whole.active_base_offset.max(offset),
            ..whole
        };
        let topic_id = directory::topic_id_of(directory)?;
        Ok(Self { summary, previous_epoch, directory: directory.to_owned(), topic_id, parts })
    }

    /// Durably copies the records to a new stray, named by [`path_for`]. Until the copy is
    /// complete, its directory is named like that of a deleted log, so that a crash leaves no
    /// partial stray.
    pub fn execute(&self, unique: Uuid, description: &[u8]) -> Result<(), StorageError> {
        let partial = directory::unique_suffixed_path(&self.directory, unique, "delete");
        if let Err(error) = self.write(&partial, description) {
            DeletedLog::from_renamed_directory(partial).remove()?;
            return Err(error);
        }
        rename_durably(&partial, &path_for(&self.directory, unique))
    }

    fn write(&self, target: &Path, description: &[u8]) -> Result<(), StorageError> {
        disk::create_directory(target)?;
        for (base_offset, path, bytes) in &self.parts {
            DiskFile::open(path)?
                .copy_to(bytes.clone(), &segment_path(target, *base_offset, "log"))?
                .sync()?;
        }
        if let Some(topic_id) = self.topic_id {
            write_topic_id(target, topic_id)?;
        }
        write_stray_metadata(target, description)
    }
}

/// Why the records of a stray could not be appended to a live log.
#[derive(Debug, thiserror::Error)]
pub enum AppendStrayError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Append(#[from] AppendError),
}

impl Log {
    pub fn summary(&self) -> LogSummary {
        LogSummary {
            start_offset: self.log_start_offset,
            end_offset: self.log_end_offset,
            last_epoch: self.epoch_of(self.log_end_offset - 1),
            size_bytes: self.size_bytes(),
            active_base_offset: self.active_base_offset(),
            has_unreadable_end: false,
        }
    }

    /// Plans a backup of the records that [`Log::truncate_to`] would remove.
    pub fn plan_suffix_backup(&mut self, offset: i64) -> Result<SuffixBackupPlan, LogError> {
        // Increment the truncation count to invalidate any compaction that is in progress.
        self.truncations.increment();
        self.verify_leader_epochs()?;
        let cut = self.find_truncation_point(offset)?;
        let mut parts = Vec::new();
        let mut position = cut.position;
        for segment in &self.segments[cut.segment..] {
            let bytes = std::mem::take(&mut position)..segment.size;
            let path = segment_path(&self.location.directory, segment.base_offset, "log");
            parts.push((segment.base_offset.max(cut.offset), path, bytes));
        }
        let summary = LogSummary {
            start_offset: cut.offset.max(self.log_start_offset),
            size_bytes: parts.iter().map(|part| part.2.len() as u64).sum(),
            active_base_offset: self.active_base_offset().max(cut.offset),
            ..self.summary()
        };
        let (directory, topic_id) = (self.location.directory.clone(), self.topic_id);
        let previous_epoch = self.epoch_of(cut.offset - 1);
        Ok(SuffixBackupPlan { summary, previous_epoch, directory, topic_id, parts })
    }

    /// Appends the batches of a stray with their original offsets and leader epochs, and syncs this
    /// log.
    pub fn append_stray(&mut self, stray: &Path, now_ms: i64) -> Result<(), AppendStrayError> {
        for segment in segment_offsets_and_sizes(stray)? {
            let mut scan = scan(stray, segment)?;
            while let Some((_, _, batch)) = scan.next_or_fail().map_err(LogError::from)? {
                self.append_as_follower(batch, now_ms)?;
            }
        }
        self.flush().map_err(LogError::from)?;
        Ok(())
    }
}

/// Base offset and size of each segment, in order.
fn segment_offsets_and_sizes(directory: &Path) -> Result<Vec<(i64, u64)>, LogError> {
    let files = disk::list(directory)?.into_iter().filter(|it| !it.is_directory);
    let mut segments: Vec<_> = files
        .filter_map(|it| Some((directory::parse_file_offset(&it.name, "log")?, it.len)))
        .collect();
    segments.sort_unstable();
    Ok(segments)
}

fn scan(directory: &Path, (base_offset, len): (i64, u64)) -> Result<IntegrityScanner, LogError> {
    let path = segment_path(directory, base_offset, "log");
    let (file, size) = (DiskFile::open(&path)?, directory::checked_segment_size(&path, len)?);
    Ok(IntegrityScanner::new(Arc::new(file), size, base_offset..base_offset + (1 << 31))?)
}
