//! The files of a partition directory: naming, cleanup after an unclean shutdown, and small
//! metadata files.
//!
//! Creating files is the main cost of creating partitions, so a new replica has only its directory,
//! one segment and `partition.metadata`. The indexes are written with their first entry, or when
//! the segment is rolled or the log is closed. The leader epochs are written with the first flush.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use mutants::RecoveryPath;
use uuid::Uuid;

use crate::config::LogConfig;
use crate::contiguity::is_pending_deletion;
use crate::disk::{self, DirectoryEntry, DiskFile, StorageError};
use crate::log::LogError;
use crate::removal::{RemovalExtent, RemovalPermit, RemovalReason};
use crate::segment::{
    FileSizes, LogLocation, REPLACED_SUFFIXES, Segment, end_offset_of_intact_batches,
};
use crate::shared::segment_path;
use crate::text_file;

const METADATA: &str = "partition.metadata";
/// A topic id that differs from a random one in at most this many characters is a corrupt copy.
const CORRUPT_CHARACTERS_MAX: usize = 8;

/// The kind of a partition directory, parsed from its name: a live `<topic>-<partition>`, a deleted
/// log, or a stray.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartitionDirectoryKind {
    Partition {
        topic: String,
        partition: i32,
    },
    /// Renamed by [`crate::DeletedLog::rename_for_deletion`] (or by Kafka), and waiting to be removed.
    Deleted,
    /// A log that was set aside: it stays on disk, but is not served to clients or replicas.
    Stray,
}

impl PartitionDirectoryKind {
    /// Parses a directory name. Returns `None` if it is not the name of a partition directory.
    pub fn parse(name: &str) -> Option<Self> {
        if name.ends_with("-delete") && name.contains('.') {
            return Some(Self::Deleted);
        }
        if name.ends_with("-stray") {
            return Some(Self::Stray);
        }
        let (topic, partition) = name.rsplit_once('-')?;
        let partition = partition.parse().ok().filter(|partition: &i32| *partition >= 0)?;
        (!topic.is_empty()).then(|| Self::Partition { topic: topic.to_owned(), partition })
    }
}

/// Returns the path to which a deleted or set-aside partition directory is renamed:
/// `<topic>-<partition>.<unique>-<kind>`, next to `path`. As in Kafka, the topic is shortened to
/// fit a file name.
pub(crate) fn unique_suffixed_path(path: &Path, unique: Uuid, kind: &str) -> PathBuf {
    const NAME_BYTES_MAX: usize = 255;
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let stray = name.strip_suffix("-stray").and_then(|it| it.rsplit_once('.'));
    let name = stray.map_or(&*name, |(name, _)| name);
    let (topic, partition) = name.rsplit_once('-').unwrap_or((name, "0"));
    let suffix = format!("-{partition}.{}-{kind}", unique.simple());
    let topic_bytes = topic.floor_char_boundary(NAME_BYTES_MAX.saturating_sub(suffix.len()));
    path.with_file_name(format!("{}{suffix}", &topic[..topic_bytes]))
}

/// The files in a partition directory when its log is opened.
#[derive(Debug)]
pub(crate) struct Listing {
    entries: Vec<DirectoryEntry>,
    /// Whether segments were being deleted when the broker last stopped.
    pub(crate) was_deleting: bool,
}

impl Listing {
    /// The listing of a newly created directory.
    pub(crate) fn empty() -> Self {
        Self { entries: Vec::new(), was_deleting: false }
    }

    /// Lists the directory after cleaning up any interrupted deletion or compaction.
    pub(crate) fn clean_up_and_list(location: &LogLocation) -> Result<Self, LogError> {
        let entries = disk::list(&location.directory)?;
        if !entries
            .iter()
            .any(|entry| is_leftover_file(&entry.name) || entry.name.ends_with(".swap"))
        {
            return Ok(Self { entries, was_deleting: false });
        }
        remove_leftovers_and_finish_swaps(location, &entries)?;
        let was_deleting = entries.iter().any(|entry| entry.name.ends_with(".log.deleted"));
        Ok(Self { entries: disk::list(&location.directory)?, was_deleting })
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.entries.iter().any(|entry| entry.name == name)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.entries.iter().map(|entry| entry.name.as_str())
    }

    /// Reads the offset stored in the file `name`, or returns `None` if there is no such file. A
    /// corrupt file yields 0, the conservative value, which covers the whole log.
    pub(crate) fn read_offset_file(
        &self,
        directory: &Path,
        name: &str,
    ) -> Result<Option<i64>, StorageError> {
        match self.has(name) {
            true => text_file::read_offset_or_reset(&directory.join(name), 0),
            false => Ok(None),
        }
    }

    /// The length of a file, or 0 if it does not exist.
    pub(crate) fn len_of(&self, name: &str) -> u64 {
        self.entries.iter().find(|entry| entry.name == name).map_or(0, |entry| entry.len)
    }

    /// Offsets of the producer snapshots, in order.
    pub(crate) fn snapshot_offsets(&self) -> Vec<i64> {
        snapshot_offsets(&self.entries)
    }

    /// The topic id in `partition.metadata`.
    pub(crate) fn topic_id(&self, directory: &Path) -> Result<Option<Uuid>, LogError> {
        match self.has(METADATA) {
            true => read_topic_id(&directory.join(METADATA)),
            false => Ok(None),
        }
    }

    /// The base offset of the first segment that is unreadable because its `.log` path is a
    /// directory instead of a file.
    pub(crate) fn first_unreadable_segment(&self) -> Option<i64> {
        let unreadable = self.entries.iter().filter(|entry| entry.is_directory);
        unreadable.filter_map(|entry| parse_file_offset(&entry.name, "log")).min()
    }

    /// Loads the segments in offset order, and rebuilds missing or incomplete indexes.
    ///
    /// An unreadable segment is an error, unless no other replica has the records
    /// (`irreplaceable`). In that case the segment is kept, and only reads of it fail.
    pub(crate) fn load_segments(
        &self,
        location: &LogLocation,
        config: &LogConfig,
        irreplaceable: bool,
    ) -> Result<Vec<Segment>, LogError> {
        let of_suffix = |suffix: &'static str| -> BTreeMap<i64, &DirectoryEntry> {
            let named =
                self.entries.iter().map(|entry| (parse_file_offset(&entry.name, suffix), entry));
            named.filter_map(|(offset, entry)| Some((offset?, entry))).collect()
        };
        let (logs, indexes, time_indexes) =
            (of_suffix("log"), of_suffix("index"), of_suffix("timeindex"));
        let abort_indexes = of_suffix("txnindex");
        let indexed = indexes.keys().chain(time_indexes.keys()).chain(abort_indexes.keys());
        for orphan in indexed.filter(|it| !logs.contains_key(it)) {
            for suffix in ["index", "timeindex", "txnindex"] {
                disk::remove(&segment_path(&location.directory, *orphan, suffix))?;
            }
        }
        let mut segments = Vec::with_capacity(logs.len().max(1));
        for (&base_offset, log) in &logs {
            if log.is_directory && !irreplaceable {
                let error = std::io::ErrorKind::IsADirectory.into();
                return Err(
                    StorageError::new("read", &location.directory.join(&log.name), error).into()
                );
            }
            let len = |of: &BTreeMap<i64, &DirectoryEntry>| of.get(&base_offset).map(|it| it.len);
            let (index, time_index) = (len(&indexes), len(&time_indexes));
            let sizes = FileSizes {
                log: checked_segment_size(&location.directory.join(&log.name), log.len)?,
                index: index.unwrap_or(0),
                time_index: time_index.unwrap_or(0),
            };
            let mut segment = Segment::from_files(location, base_offset, sizes, log.modified_ms);
            let next = logs.range(base_offset + 1..).next().map_or(i64::MAX, |it| *it.0);
            let whole = |len: Option<u64>, entry: u64| len.is_some_and(|len| len % entry == 0);
            if sizes.log > 0 && !(whole(index, 8) && whole(time_index, 12)) {
                match rebuild_indexes(&mut segment, location, config, next) {
                    Err(error) if irreplaceable => tracing::error!("{error}"),
                    rebuilt => rebuilt?,
                }
            }
            if len(&abort_indexes).is_some_and(|len| len > 0) {
                segment.load_txn_index(location, next)?;
            }
            segments.push(segment);
        }
        Ok(segments)
    }
}

/// Rebuilds missing or incomplete indexes from the batches.
fn rebuild_indexes(
    segment: &mut Segment,
    location: &LogLocation,
    config: &LogConfig,
    end_offset: i64,
) -> Result<(), StorageError> {
    tracing::info!(
        directory = %location.directory.display(),
        base_offset = segment.base_offset,
        "rebuilding missing indexes"
    );
    // The transaction index may have been lost with the other two.
    if segment.rebuild_indexes(location, config, end_offset)?.has_markers {
        segment.invalidate_txn_index(location)?;
    }
    segment.seal(location)
}

/// Removes temporary files, and completes segment replacements that a crash interrupted. A `.swap`
/// file is always complete, and the segments that it replaces may already be deleted.
fn remove_leftovers_and_finish_swaps(
    location: &LogLocation,
    entries: &[DirectoryEntry],
) -> Result<(), LogError> {
    let path = |name: &str| location.directory.join(name);
    for entry in entries {
        if is_leftover_file(&entry.name) {
            disk::remove(&path(&entry.name))?;
        }
    }
    let swaps: Vec<i64> =
        entries.iter().filter_map(|entry| parse_file_offset(&entry.name, "log.swap")).collect();
    for swap in &swaps {
        mutants::mark_reached(RecoveryPath::InterruptedSwap);
        let swapped = path(&format!("{swap:020}.log.swap"));
        let end = segment_file_end_offset(&swapped, *swap)?.max(swap + 1);
        let removal = RemovalPermit::log_and_issue(
            &location.directory,
            RemovalExtent::Superseded(*swap, end),
            RemovalReason::Compaction,
        );
        if entries.iter().any(|entry| parse_file_offset(&entry.name, "index.swap") == Some(*swap)) {
            // No `.swap` file has been renamed yet, so the `.txnindex` is the old segment's. Remove
            // it, because the cleaned segment may have no `.txnindex` to replace it.
            disk::remove(&segment_path(&location.directory, *swap, "txnindex"))?;
        }
        for replaced in entries.iter().filter_map(|entry| parse_file_offset(&entry.name, "log")) {
            if (*swap..end).contains(&replaced) {
                for suffix in REPLACED_SUFFIXES {
                    disk::remove_record_file(
                        &segment_path(&location.directory, replaced, suffix),
                        &removal,
                    )?;
                }
            }
        }
    }
    for suffix in REPLACED_SUFFIXES {
        for entry in entries {
            let Some(base_offset) = parse_file_offset(&entry.name, &format!("{suffix}.swap"))
            else {
                continue;
            };
            let swapped = path(&entry.name);
            // Complete the rename only if the segment has a `.log.swap` file. Otherwise the swap
            // was never committed, so delete the index file.
            match swaps.contains(&base_offset) {
                true => {
                    disk::rename(&swapped, &segment_path(&location.directory, base_offset, suffix))?
                }
                false => disk::remove(&swapped)?,
            }
        }
    }
    Ok(())
}

/// Returns the offset after the last intact batch in a segment file. Skips corrupt bytes, because
/// even a repaired segment may have other corrupt ranges.
fn segment_file_end_offset(path: &Path, base_offset: i64) -> Result<i64, LogError> {
    let file = Arc::new(DiskFile::open(path)?);
    let size = checked_segment_size(path, file.len()?)?;
    Ok(end_offset_of_intact_batches(file, size, base_offset)?)
}

pub(crate) fn checked_segment_size(path: &Path, len: u64) -> Result<u32, LogError> {
    u32::try_from(len).map_err(|_| LogError::Unreadable {
        path: path.to_owned(),
        what: "the segment exceeds the maximum size of 4 GiB".into(),
    })
}

/// Offsets of the producer snapshots in a directory, in order.
pub(crate) fn list_snapshot_offsets(directory: &Path) -> Result<Vec<i64>, StorageError> {
    Ok(snapshot_offsets(&disk::list(directory)?))
}

fn snapshot_offsets(entries: &[DirectoryEntry]) -> Vec<i64> {
    let mut offsets: Vec<i64> =
        entries.iter().filter_map(|entry| parse_file_offset(&entry.name, "snapshot")).collect();
    offsets.sort_unstable();
    offsets
}

/// Parses the offset from a file name of the form `<20 digits>.<suffix>`.
pub(crate) fn parse_file_offset(name: &str, suffix: &str) -> Option<i64> {
    let digits = name.strip_suffix(suffix)?.strip_suffix('.')?;
    let all_digits = digits.len() == 20 && digits.bytes().all(|byte| byte.is_ascii_digit());
    // Reject base offsets so large that offsets within the segment could overflow.
    let offset = digits.parse().ok().filter(|offset: &i64| *offset < i64::MAX - (1 << 33));
    offset.filter(|_| all_digits)
}

/// The topic id in a partition directory's `partition.metadata`, or `None` if it has none.
pub fn topic_id_of(directory: &Path) -> Result<Option<Uuid>, LogError> {
    read_topic_id(&directory.join(METADATA))
}

/// Opens `partition.metadata` so that it can be synced.
pub(crate) fn open_partition_metadata(directory: &Path) -> Result<DiskFile, StorageError> {
    DiskFile::open(&directory.join(METADATA))
}

fn read_topic_id(path: &Path) -> Result<Option<Uuid>, LogError> {
    // The file is empty if the process or machine crashed before it was written.
    let written = disk::read_small(path)?.filter(|bytes| !bytes.is_empty());
    let Some(bytes) = written else { return Ok(None) };
    let text = String::from_utf8_lossy(&bytes);
    let value = |key: &str| {
        text.lines().find_map(|line| {
            let (name, value) = line.split_once(':')?;
            (name.trim() == key).then(|| value.trim().to_owned())
        })
    };
    let unreadable =
        |what: &str| LogError::Unreadable { path: path.to_owned(), what: what.to_owned() };
    if value("version").as_deref() != Some("0") {
        return Err(unreadable("expected version 0"));
    }
    let topic_id = value("topic_id").ok_or_else(|| unreadable("expected a topic_id"))?;
    let bytes = URL_SAFE_NO_PAD.decode(topic_id).ok();
    let topic_id = bytes.and_then(|bytes| Uuid::from_slice(&bytes).ok());
    topic_id.map(Some).ok_or_else(|| unreadable("topic_id is not a UUID in base64url"))
}

/// Whether `partition.metadata` was left incomplete by a crash while `topic_id` was being written:
/// it holds a prefix of the expected contents, perhaps padded with zeros.
pub fn has_torn_topic_id(directory: &Path, topic_id: Uuid) -> bool {
    let Ok(Some(bytes)) = disk::read_small(&directory.join(METADATA)) else { return false };
    metadata_text(topic_id).starts_with(String::from_utf8_lossy(&bytes).trim_end_matches('\0'))
}

/// Whether `partition.metadata` is the file of the random id `topic_id` with a few changed bytes.
/// The file has no checksum, but two random ids never agree in most of their characters.
pub fn has_corrupt_topic_id(directory: &Path, topic_id: Uuid) -> bool {
    let Ok(Some(found)) = disk::read_small(&directory.join(METADATA)) else { return false };
    let expected = metadata_text(topic_id);
    let differences = found.iter().zip(expected.bytes()).filter(|(a, b)| **a != *b).count();
    topic_id.get_version() == Some(uuid::Version::Random)
        && found.len() == expected.len()
        && (1..=CORRUPT_CHARACTERS_MAX).contains(&differences)
}

/// Overwrites `partition.metadata`.
pub fn write_topic_id(directory: &Path, topic_id: Uuid) -> Result<(), StorageError> {
    disk::write_non_atomically(&directory.join(METADATA), metadata_text(topic_id).as_bytes())
}

fn metadata_text(topic_id: Uuid) -> String {
    format!("version: 0\ntopic_id: {}", URL_SAFE_NO_PAD.encode(topic_id.as_bytes()))
}

fn is_leftover_file(name: &str) -> bool {
    is_pending_deletion(name) || name.ends_with(".cleaned") || name.ends_with(".tmp")
}
