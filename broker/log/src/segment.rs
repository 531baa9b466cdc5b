//! One segment of a log: its `.log` file and its indexes.

mod abort_check;
mod aborts;
mod index_check;
mod intact;
mod scanner;
mod scans;
mod timestamps;
mod verifier;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, OnceLock};

use records::{BatchError, BatchHeader, NO_TIMESTAMP};

use crate::reserve;

pub(crate) use self::abort_check::AbortVerifier;
pub(crate) use self::index_check::IndexVerifier;
pub(crate) use self::intact::{
    IntegrityScanner, ScanItem, crc_valid_headers, end_offset_of_intact_batches,
};
pub use self::scanner::ScanError;
pub(crate) use self::verifier::BatchVerifier;
use crate::abort_index::AbortIndex;
use crate::config::LogConfig;
use crate::disk::{self, DiskFile, StorageError};
use crate::index::{Index, Lookup, OffsetEntry, TimeEntry};
use crate::removal::{RemovalExtent, RemovalPermit, RemovalReason};
use crate::shared::{FILES_PER_SEGMENT, FileId, FileShortcut, SharedLogResources, segment_path};

/// Suffixes of the files of a segment.
pub(crate) const SUFFIXES: [&str; 5] = ["log", "index", "timeindex", "txnindex", "snapshot"];
/// Suffixes of the files that compaction replaces. `log` must come last.
pub(crate) const REPLACED_SUFFIXES: [&str; 4] = ["index", "timeindex", "txnindex", "log"];

/// Background work, such as compaction, leaves 1/200 of the disk free for appends.
const APPEND_MARGIN_SHARE: u64 = 200;

/// The directory of a log, and the broker-wide state through which its files are opened.
#[derive(Clone, Debug)]
pub(crate) struct LogLocation {
    pub(crate) directory: PathBuf,
    pub(crate) shared: Arc<SharedLogResources>,
}

impl LogLocation {
    /// The number of bytes that background work, such as compaction, may write: the disk's free
    /// space minus a margin for appends.
    pub(crate) fn free_bytes_for_background_work(&self) -> u64 {
        match (self.shared.host.disk_space)(&self.directory) {
            Ok(disk) if disk.total_bytes > 0 => {
                disk.free_bytes.saturating_sub(disk.total_bytes / APPEND_MARGIN_SHARE)
            }
            // The free space is unknown, so set no limit. A write fails if the disk is full.
            _ => u64::MAX,
        }
    }

    pub(crate) fn monotonic_ms(&self) -> i64 {
        (self.shared.host.monotonic_ms)()
    }
}

/// The largest timestamp of a segment and the last offset of the first batch that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MaxTimestamp {
    pub(crate) timestamp: i64,
    pub(crate) offset: i64,
}

/// The error for a segment that ends before `next_base_offset`, where the next one starts.
pub(crate) fn missing_tail_error(next_base_offset: i64) -> BatchError {
    BatchError::Corrupt(format!("the next segment begins at offset {next_base_offset}"))
}

/// The files of a segment that an append writes to. A file's key in the open file cache is the
/// segment's [`FileId`] plus the number given here.
#[derive(Clone, Copy)]
enum AppendedFile {
    Log = 0,
    Index = 1,
    TimeIndex = 2,
}

/// A sealed segment or the active one.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) base_offset: i64,
    /// The size of the complete batches. The file can be longer only after a failed write.
    pub(crate) size: u32,
    file_id: FileId,
    /// One for each [`AppendedFile`], from the first append until the segment is sealed.
    shortcuts: Option<Box<[FileShortcut; 3]>>,
    /// An extra suffix of the file names: `.cleaned` or `.swap` during compaction, otherwise empty.
    stage: &'static str,
    offset_index: Index<OffsetEntry>,
    time_index: Index<TimeEntry>,
    /// The transaction index, shared with the reads in progress.
    pub(crate) aborts: Option<Arc<AbortIndex>>,
    /// Whether the transaction index must be rebuilt before the log is used.
    pub(crate) aborts_are_lost: bool,
    /// The entries of the transaction index from this marker offset on come from a file, and no
    /// checksum covers them. `i64::MAX` if there are none.
    unverified_aborts_from: i64,
    /// Whether the segment had no transaction index, and nothing confirms that it needs none.
    may_lack_aborts: bool,
    bytes_since_entry: u32,
    last_indexed_timestamp: i64,
    /// The segment's largest timestamp, read and verified when first needed.
    max_timestamp: OnceLock<MaxTimestamp>,
    /// How many offsets the batches spanned when `max_timestamp` was read. 0 if unknown.
    scanned_offsets: AtomicU32,
    /// The largest timestamp of the first batch, from which the segment's age is measured.
    pub(crate) first_timestamp: Option<i64>,
    /// The time the segment was created or sealed, or the modification time of a loaded segment.
    pub(crate) modified_ms: i64,
    /// The time of the last append, or the modification time of a loaded segment.
    pub(crate) appended_ms: i64,
}

impl Segment {
    /// A new, empty segment.
    pub(crate) fn create(
        location: &LogLocation,
        base_offset: i64,
        now_ms: i64,
    ) -> Result<Self, StorageError> {
        let segment = Self::without_file(location, base_offset, now_ms);
        segment.create_file(location)?;
        Ok(segment)
    }

    /// Creates a segment in memory only. Call [`Segment::create_file`] before writing to it.
    pub(crate) fn without_file(location: &LogLocation, base_offset: i64, now_ms: i64) -> Self {
        Self::from_files(location, base_offset, FileSizes::default(), now_ms)
    }

    pub(crate) fn create_file(&self, location: &LogLocation) -> Result<(), StorageError> {
        location
            .shared
            .get_or_open_file(self.file_id, || DiskFile::create(&self.path(location, "log")))
            .map(drop)
    }

    /// Creates an empty segment, into which the cleaner writes the retained records.
    pub(crate) fn create_cleaned(
        location: &LogLocation,
        base_offset: i64,
        modified_ms: i64,
    ) -> Result<Self, StorageError> {
        let mut segment =
            Self::from_files(location, base_offset, FileSizes::default(), modified_ms);
        segment.stage = ".cleaned";
        for suffix in REPLACED_SUFFIXES {
            disk::remove(&segment.path(location, suffix))?;
        }
        location.shared.get_or_open_file(segment.file_id, || {
            DiskFile::create(&segment.path(location, "log"))
        })?;
        Ok(segment)
    }

    /// Completes a segment from [`Self::create_cleaned`] and makes its contents durable.
    pub(crate) fn seal_and_sync_cleaned(
        &mut self,
        location: &LogLocation,
    ) -> Result<(), StorageError> {
        self.seal(location)?;
        self.sync_and_evict_txn_index(location)?;
        self.index_files(location)?.iter().try_for_each(|index| index.sync())?;
        let file = self.log_file(location)?;
        file.set_modified_ms(self.modified_ms)?;
        if mutants::active(mutants::Mutant::SwapBeforeSync) { Ok(()) } else { file.sync() }
    }

    /// Renames the segment's files for the next stage of compaction (`.cleaned`, `.swap`, or no
    /// extra suffix). The `.log` file is renamed last, so that its new name implies that the
    /// indexes were renamed.
    pub(crate) fn rename_for_stage(
        &mut self,
        location: &LogLocation,
        stage: &'static str,
    ) -> Result<(), StorageError> {
        self.close_files(location);
        let before = std::mem::replace(&mut self.stage, stage);
        for suffix in REPLACED_SUFFIXES {
            let from =
                segment_path(&location.directory, self.base_offset, &format!("{suffix}{before}"));
            ignore_not_found(disk::rename(&from, &self.path(location, suffix)))?;
        }
        // Take a new id in the open file cache, because files opened under the old id still carry
        // their paths from before the rename.
        (self.file_id, self.shortcuts) = (location.shared.next_file_id(), None);
        Ok(())
    }

    /// Removes the files of a cleaned segment that will not be swapped in.
    pub(crate) fn discard(&self, location: &LogLocation) -> Result<(), StorageError> {
        self.close_files(location);
        REPLACED_SUFFIXES.iter().try_for_each(|suffix| disk::remove(&self.path(location, suffix)))
    }

    pub(crate) fn file_id(&self) -> FileId {
        self.file_id
    }

    /// The size in bytes of the offset index or the time index, whichever is larger.
    pub(crate) fn largest_index_bytes(&self) -> usize {
        self.offset_index.bytes().max(self.time_index.bytes())
    }

    /// A segment backed by existing files, which are not validated.
    pub(crate) fn from_files(
        location: &LogLocation,
        base_offset: i64,
        sizes: FileSizes,
        modified_ms: i64,
    ) -> Self {
        Self {
            base_offset,
            size: sizes.log,
            file_id: location.shared.next_file_id(),
            shortcuts: None,
            stage: "",
            offset_index: Index::from_file_len(sizes.index),
            time_index: Index::from_file_len(sizes.time_index),
            aborts: None,
            aborts_are_lost: false,
            unverified_aborts_from: i64::MAX,
            may_lack_aborts: false,
            scanned_offsets: AtomicU32::new(0),
            bytes_since_entry: 0,
            last_indexed_timestamp: i64::MIN,
            max_timestamp: OnceLock::new(),
            first_timestamp: None,
            modified_ms,
            appended_ms: modified_ms,
        }
    }

    pub(crate) fn log_file(&self, location: &LogLocation) -> Result<Arc<DiskFile>, StorageError> {
        self.file(location, AppendedFile::Log)
    }

    fn index_file(&self, location: &LogLocation) -> Result<Arc<DiskFile>, StorageError> {
        self.file(location, AppendedFile::Index)
    }

    fn time_index_file(&self, location: &LogLocation) -> Result<Arc<DiskFile>, StorageError> {
        self.file(location, AppendedFile::TimeIndex)
    }

    fn file(
        &self,
        location: &LogLocation,
        kind: AppendedFile,
    ) -> Result<Arc<DiskFile>, StorageError> {
        let id = self.file_id + kind as FileId;
        location.shared.get_or_open_file(id, || self.open_file(location, kind))
    }

    /// Like [`Self::file`], but takes no lock that other logs share while the file is open.
    fn file_for_append(
        &mut self,
        location: &LogLocation,
        kind: AppendedFile,
    ) -> Result<Arc<DiskFile>, StorageError> {
        let (mut shortcuts, id) = (self.shortcuts.take().unwrap_or_default(), self.file_id);
        let open = || self.open_file(location, kind);
        let file =
            shortcuts[kind as usize].get_or_open(&location.shared, id + kind as FileId, open);
        self.shortcuts = Some(shortcuts);
        file
    }

    fn open_file(
        &self,
        location: &LogLocation,
        kind: AppendedFile,
    ) -> Result<DiskFile, StorageError> {
        match kind {
            AppendedFile::Log => DiskFile::open(&self.path(location, "log")),
            AppendedFile::Index => DiskFile::open_or_create(&self.path(location, "index")),
            AppendedFile::TimeIndex => DiskFile::open_or_create(&self.path(location, "timeindex")),
        }
    }

    /// Opens the offset and time index files so that they can be synced.
    pub(crate) fn index_files(
        &self,
        location: &LogLocation,
    ) -> Result<[Arc<DiskFile>; 2], StorageError> {
        Ok([self.index_file(location)?, self.time_index_file(location)?])
    }

    pub(crate) fn log_path(&self, location: &LogLocation) -> PathBuf {
        self.path(location, "log")
    }

    pub(crate) fn path(&self, location: &LogLocation, suffix: &str) -> PathBuf {
        segment_path(&location.directory, self.base_offset, &format!("{suffix}{}", self.stage))
    }

    /// Fails if the open `.log` file is no longer in the log's directory.
    pub(crate) fn check_file_not_replaced(
        &self,
        location: &LogLocation,
    ) -> Result<(), StorageError> {
        let open = location.shared.peek_cached_file(self.file_id);
        open.map_or(Ok(()), |file| file.check_not_deleted_or_replaced(&self.path(location, "log")))
    }

    /// Closes the segment's cached files. Reads in progress keep their files open.
    pub(crate) fn close_files(&self, location: &LogLocation) {
        (0..FILES_PER_SEGMENT).for_each(|kind| location.shared.evict_file(self.file_id + kind));
    }

    /// Whether the log must roll before an append of `len` bytes that ends at `last_offset`.
    pub(crate) fn is_full(&self, config: &LogConfig, len: usize, last_offset: i64) -> bool {
        let free_bytes = u64::from(config.segment_bytes).saturating_sub(self.size.into());
        let index_max = config.segment_index_bytes as usize;
        self.size > 0 && len as u64 > free_bytes
            || self.offset_index.bytes() + 8 > index_max
            || self.time_index.bytes() + 24 > index_max
            || !self.can_index_offset(last_offset)
    }

    /// The age of the segment, by record timestamps if it has them, otherwise by the wall clock.
    pub(crate) fn age_ms(&self, max_timestamp: i64, now_ms: i64) -> i64 {
        match self.first_timestamp {
            Some(first) if first >= 0 => max_timestamp.saturating_sub(first),
            _ => now_ms.saturating_sub(self.modified_ms),
        }
    }

    /// Appends batches and indexes them. After an error the segment is unchanged, unless the
    /// partial write could not be truncated ([`AppendFailure::PartialWrite`]).
    pub(crate) fn append(
        &mut self,
        location: &LogLocation,
        config: &LogConfig,
        bytes: &[u8],
        batches: &[(Range<usize>, BatchHeader)],
    ) -> Result<(), AppendFailure> {
        let file = self.file_for_append(location, AppendedFile::Log);
        let file = file.map_err(AppendFailure::Unchanged)?;
        if let Err(error) = file.write_at(self.size.into(), bytes) {
            let removal = RemovalPermit::log_and_issue(
                file.path(),
                RemovalExtent::Bytes(self.size),
                RemovalReason::FailedAppend,
            );
            let truncate = || file.truncate_records(self.size.into(), &removal);
            let truncated = truncate().or_else(|error| match location.directory.parent() {
                // A copy-on-write file system needs space even to shorten a file.
                Some(log_directory) if error.is_out_of_space() => {
                    reserve::release(log_directory).and_then(|()| truncate())
                }
                _ => Err(error),
            });
            return Err(match truncated {
                Ok(()) => AppendFailure::Unchanged(error),
                Err(_) => AppendFailure::PartialWrite(error),
            });
        }
        for (range, header) in batches {
            self.index_batch(header, self.size + range.start as u32, config.index_interval_bytes);
        }
        self.size += bytes.len() as u32;
        if self.offset_index.is_write_buffer_full() || self.time_index.is_write_buffer_full() {
            // Do not fail the append if the index write fails: a lagging index only slows down
            // lookups.
            if let Err(error) = self.write_indexes(location) {
                tracing::warn!(%error, "cannot write an index; will retry");
            }
        }
        Ok(())
    }

    /// Updates the indexes and the timestamp bounds for the batch at `position`.
    pub(crate) fn index_batch(&mut self, header: &BatchHeader, position: u32, interval_bytes: u32) {
        if position == 0 {
            self.first_timestamp = Some(header.max_timestamp);
        }
        *self.scanned_offsets.get_mut() = 0;
        let batch = MaxTimestamp { timestamp: header.max_timestamp, offset: header.last_offset() };
        match self.max_timestamp.get_mut() {
            Some(max) if max.timestamp >= batch.timestamp => (),
            Some(max) => *max = batch,
            None => drop(self.max_timestamp.set(batch)),
        }
        if self.bytes_since_entry > interval_bytes {
            self.offset_index.push(OffsetEntry {
                relative_offset: self.relative_offset(header.last_offset()),
                position,
            });
            self.index_max_timestamp();
            self.bytes_since_entry = 0;
        }
        self.bytes_since_entry = self
            .bytes_since_entry
            .saturating_add(header.size_bytes().min(u32::MAX as usize) as u32);
    }

    /// Indexes the first batch after a corrupt one, so that reads of later offsets skip the
    /// corruption. The entry has the batch's base offset instead of its last offset.
    pub(crate) fn index_after_corruption(&mut self, header: &BatchHeader, position: u32) {
        let relative_offset = self.relative_offset(header.base_offset);
        self.offset_index.push(OffsetEntry { relative_offset, position });
        self.bytes_since_entry = 0;
    }

    fn index_max_timestamp(&mut self) {
        let Some(max) = self.max_timestamp.get() else { return };
        if max.timestamp > self.last_indexed_timestamp && max.timestamp > NO_TIMESTAMP {
            self.last_indexed_timestamp = max.timestamp;
            self.time_index.push(TimeEntry {
                timestamp: max.timestamp,
                relative_offset: self.relative_offset(max.offset),
            });
        }
    }

    /// Whether `offset` can be stored as a relative offset in this segment's indexes.
    pub(crate) fn can_index_offset(&self, offset: i64) -> bool {
        (0..=i64::from(i32::MAX)).contains(&(offset - self.base_offset))
    }

    fn relative_offset(&self, offset: i64) -> u32 {
        u32::try_from(offset - self.base_offset).expect("is_full() keeps offsets within 31 bits")
    }

    /// Writes the buffered entries of all indexes.
    pub(crate) fn write_indexes(&mut self, location: &LogLocation) -> Result<(), StorageError> {
        if self.offset_index.has_pending() {
            let file = self.file_for_append(location, AppendedFile::Index)?;
            self.offset_index.write(&file)?;
        }
        if self.time_index.has_pending() {
            let file = self.file_for_append(location, AppendedFile::TimeIndex)?;
            self.time_index.write(&file)?;
        }
        self.write_txn_index(location)
    }

    /// Completes the indexes of a segment that takes no more appends. Creates the index files even
    /// if they have no entries, because Kafka rebuilds a missing index.
    pub(crate) fn seal(&mut self, location: &LogLocation) -> Result<(), StorageError> {
        self.index_max_timestamp();
        self.write_indexes(location)?;
        self.shortcuts = None;
        self.index_file(location)?;
        self.time_index_file(location)?;
        Ok(())
    }

    /// Prepares the search for the offset index entry at or before the batch that holds `offset`.
    pub(crate) fn plan_offset_lookup(
        &self,
        location: &LogLocation,
        offset: i64,
    ) -> Result<Lookup<OffsetEntry>, StorageError> {
        let file = || self.index_file(location);
        let lookup = self.offset_index.plan_floor_lookup(offset - self.base_offset, file);
        or_without_index(lookup, Lookup::Known(None))
    }

    /// Whether the `.log` file and the offset and time indexes are all empty.
    pub(crate) fn has_only_empty_files(&self) -> bool {
        self.size == 0 && self.offset_index.bytes() == 0 && self.time_index.bytes() == 0
    }

    /// Clears the indexes so that [`Self::index_batch`] can rebuild them.
    pub(crate) fn reset_indexes(&mut self, location: &LogLocation) -> Result<(), StorageError> {
        self.index_file(location)?.truncate(0)?;
        self.time_index_file(location)?.truncate(0)?;
        self.offset_index = Index::from_file_len(0);
        self.time_index = Index::from_file_len(0);
        self.bytes_since_entry = 0;
        self.last_indexed_timestamp = i64::MIN;
        self.max_timestamp = OnceLock::new();
        self.first_timestamp = None;
        Ok(())
    }

    /// Removes the files of the offset and time indexes, which may be impossible to open.
    pub(crate) fn remove_index_files(&self, location: &LogLocation) -> Result<(), StorageError> {
        self.close_files(location);
        ["index", "timeindex"].iter().try_for_each(|it| disk::remove(&self.path(location, it)))
    }

    /// Truncates the segment at `position`, which must be the start of a batch.
    pub(crate) fn truncate(
        &mut self,
        location: &LogLocation,
        position: u32,
        removal: &RemovalPermit,
    ) -> Result<(), StorageError> {
        self.log_file(location)?.truncate_records(position.into(), removal)?;
        self.size = position;
        self.offset_index.truncate(&*self.index_file(location)?, |entry| entry.position < position)
    }

    /// Adds `.deleted` to the names of the segment's files, except those with a suffix in `kept`.
    /// Returns the new paths.
    pub(crate) fn rename_as_deleted(
        &self,
        location: &LogLocation,
        kept: &[&str],
        removal: &RemovalPermit,
    ) -> Result<Vec<PathBuf>, StorageError> {
        self.close_files(location);
        let mut retired = Vec::new();
        for suffix in SUFFIXES.iter().filter(|suffix| !kept.contains(suffix)) {
            let deleted =
                segment_path(&location.directory, self.base_offset, &format!("{suffix}.deleted"));
            let path = self.path(location, suffix);
            match ignore_not_found(disk::rename_record_file(&path, &deleted, removal)) {
                // A full copy-on-write file system may have room for an unlink, but not a rename.
                Err(error) if error.is_out_of_space() => disk::remove_record_file(&path, removal)?,
                renamed => retired.extend(renamed?.then_some(deleted)),
            }
        }
        Ok(retired)
    }
}

/// Returns whether a renamed file existed. A missing file is not an error.
fn ignore_not_found(renamed: Result<(), StorageError>) -> Result<bool, StorageError> {
    match renamed {
        Ok(()) => Ok(true),
        Err(error) if error.source.kind() == std::io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// Replaces the result of a lookup in an index whose file cannot be opened. The log works without
/// that index until the scrubber rebuilds it.
fn or_without_index<T>(lookup: Result<T, StorageError>, nothing: T) -> Result<T, StorageError> {
    match lookup {
        Err(error) if error.is_unreadable_file() => Ok(nothing),
        lookup => lookup,
    }
}

/// Warns of a corrupt offset index. The log works without it.
pub(crate) fn warn_of_corrupt_index(log: &Path) {
    tracing::warn!(log = %log.display(), "the offset index is corrupt; the scrubber will rebuild it");
}

/// The sizes of a segment's files; 0 for a missing file.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FileSizes {
    pub(crate) log: u32,
    pub(crate) index: u64,
    pub(crate) time_index: u64,
}

/// A failed append to a segment.
#[derive(Debug)]
pub(crate) enum AppendFailure {
    /// The append failed, but left no bytes in the segment.
    Unchanged(StorageError),
    /// A partial write may remain at the end of the file, so no further append is allowed.
    PartialWrite(StorageError),
}
