//! The files of a partition's directory: their names, what an unclean stop left of them, and the
//! small ones.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use uuid::Uuid;

use crate::config::LogConfig;
use crate::disk::{self, DirectoryEntry, DiskFile, StorageError};
use crate::log::LogError;
use crate::removal::{Extent, Reason, Removal};
use crate::segment::{FileSizes, Home, REPLACED_SUFFIXES, Segment, Walk, WalkError};
use crate::shared::segment_path;

const METADATA: &str = "partition.metadata";
pub(crate) const HOLD: &str = "janus-hold";
const TRUNCATED: &str = "truncated-recovery-point";

/// What the name of a directory says: `<topic>-<partition>`, or that its log is no longer one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartitionDirectory {
    Partition {
        topic: String,
        partition: i32,
    },
    /// Renamed by [`crate::DeletedLog::rename`] (or Kafka): remove it.
    Deleted,
    /// Kept, but not served.
    Stray,
}

impl PartitionDirectory {
    /// Reads a name; `None` where it is no partition's.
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

/// `<topic>-<partition>.<unique>-<kind>` beside `path`. As in Kafka, the topic is shortened to fit a file name.
pub(crate) fn retired_path(path: &Path, unique: Uuid, kind: &str) -> PathBuf {
    const NAME_BYTES_MAX: usize = 255;
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let stray = name.strip_suffix("-stray").and_then(|it| it.rsplit_once('.'));
    let name = stray.map_or(&*name, |(name, _)| name);
    let (topic, partition) = name.rsplit_once('-').unwrap_or((name, "0"));
    let suffix = format!("-{partition}.{}-{kind}", unique.simple());
    let room = topic.floor_char_boundary(NAME_BYTES_MAX.saturating_sub(suffix.len()));
    path.with_file_name(format!("{}{suffix}", &topic[..room]))
}

/// A file with batches that were truncated from the log: `<start offset>-<end offset>-<time>.truncated`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TailCopy {
    pub(crate) start_offset: i64,
    pub(crate) end_offset: i64,
    pub(crate) created_ms: i64,
}

impl TailCopy {
    fn parse(name: &str) -> Option<Self> {
        let mut numbers = name.strip_suffix(".truncated")?.splitn(3, '-');
        let mut next = || numbers.next()?.parse().ok();
        Some(Self { start_offset: next()?, end_offset: next()?, created_ms: next()? })
    }

    pub(crate) fn path(self, directory: &Path) -> PathBuf {
        let Self { start_offset, end_offset, created_ms } = self;
        directory.join(format!("{start_offset:020}-{end_offset}-{created_ms}.truncated"))
    }
}

/// What a directory holds when its log is opened.
#[derive(Debug)]
pub(crate) struct Listing {
    entries: Vec<DirectoryEntry>,
    /// Segments were being deleted when the last process ended.
    pub(crate) was_deleting: bool,
}

impl Listing {
    /// Of a directory that was made a moment ago.
    pub(crate) fn empty() -> Self {
        Self { entries: Vec::new(), was_deleting: false }
    }

    /// Lists the directory, after removing what a deletion or a cleaning left half done.
    pub(crate) fn read(home: &Home) -> Result<Self, LogError> {
        let entries = disk::list(&home.directory)?;
        let left = [".deleted", ".cleaned", ".tmp", ".swap"];
        if !entries.iter().any(|entry| left.iter().any(|suffix| entry.name.ends_with(suffix))) {
            return Ok(Self { entries, was_deleting: false });
        }
        finish_swaps(home, &entries)?;
        let was_deleting = entries.iter().any(|entry| entry.name.ends_with(".log.deleted"));
        Ok(Self { entries: disk::list(&home.directory)?, was_deleting })
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.entries.iter().any(|entry| entry.name == name)
    }

    pub(crate) fn tail_copies(&self) -> Vec<TailCopy> {
        self.entries.iter().filter_map(|entry| TailCopy::parse(&entry.name)).collect()
    }

    /// See [`crate::Log::hold`]. A malformed file holds the whole log.
    pub(crate) fn hold(&self, directory: &Path) -> Result<Option<i64>, StorageError> {
        if !self.has(HOLD) {
            return Ok(None);
        }
        let bytes = disk::read_small(&directory.join(HOLD))?.unwrap_or_default();
        Ok(Some(String::from_utf8_lossy(&bytes).trim().parse().unwrap_or(0)))
    }

    /// How long a file is; 0 where there is none of that name.
    pub(crate) fn len_of(&self, name: &str) -> u64 {
        self.entries.iter().find(|entry| entry.name == name).map_or(0, |entry| entry.len)
    }

    /// Offsets of the producer snapshots, in order.
    pub(crate) fn snapshots(&self) -> Vec<i64> {
        snapshots(&self.entries)
    }

    /// The topic that the directory says it belongs to.
    pub(crate) fn topic_id(&self, directory: &Path) -> Result<Option<Uuid>, LogError> {
        match self.has(METADATA) {
            true => read_topic_id(&directory.join(METADATA)),
            false => Ok(None),
        }
    }

    /// The first segment that is no file.
    pub(crate) fn unreadable(&self) -> Option<i64> {
        let unreadable = self.entries.iter().filter(|entry| entry.is_directory);
        unreadable.filter_map(|entry| parse_name(&entry.name, "log")).min()
    }

    /// Up to where the checkpoints of the log directory are right, after a truncation.
    pub(crate) fn truncated(&self, directory: &Path) -> Result<Option<i64>, LogError> {
        if !self.has(TRUNCATED) {
            return Ok(None);
        }
        let bytes = disk::read_small(&directory.join(TRUNCATED))?.unwrap_or_default();
        // Unreadable: nothing is known to be synced.
        Ok(Some(String::from_utf8_lossy(&bytes).trim().parse().unwrap_or(0)))
    }

    /// The segments in order; those without whole indexes get new ones.
    ///
    /// Where the log is irreplaceable, a segment that cannot be read is kept among the others, and
    /// an error to whoever reads it; else it refuses the log.
    pub(crate) fn segments(
        &self,
        home: &Home,
        config: &LogConfig,
        irreplaceable: bool,
    ) -> Result<Vec<Segment>, LogError> {
        let of_suffix = |suffix: &'static str| -> BTreeMap<i64, &DirectoryEntry> {
            let named = self.entries.iter().map(|entry| (parse_name(&entry.name, suffix), entry));
            named.filter_map(|(offset, entry)| Some((offset?, entry))).collect()
        };
        let (logs, indexes, time_indexes) =
            (of_suffix("log"), of_suffix("index"), of_suffix("timeindex"));
        let abort_indexes = of_suffix("txnindex");
        let indexed = indexes.keys().chain(time_indexes.keys()).chain(abort_indexes.keys());
        for orphan in indexed.filter(|it| !logs.contains_key(it)) {
            for suffix in ["index", "timeindex", "txnindex"] {
                disk::remove(&segment_path(&home.directory, *orphan, suffix))?;
            }
        }
        let mut segments = Vec::with_capacity(logs.len().max(1));
        for (&base_offset, log) in &logs {
            if log.is_directory && !irreplaceable {
                let error = std::io::ErrorKind::IsADirectory.into();
                return Err(
                    StorageError::new("read", &home.directory.join(&log.name), error).into()
                );
            }
            let len = |of: &BTreeMap<i64, &DirectoryEntry>| of.get(&base_offset).map(|it| it.len);
            let (index, time_index) = (len(&indexes), len(&time_indexes));
            let sizes = FileSizes {
                log: size_of(&home.directory.join(&log.name), log.len)?,
                index: index.unwrap_or(0),
                time_index: time_index.unwrap_or(0),
            };
            let mut segment = Segment::of_files(home, base_offset, sizes, log.modified_ms);
            let whole = |len: Option<u64>, entry: u64| len.is_some_and(|len| len % entry == 0);
            if sizes.log > 0 && !(whole(index, 8) && whole(time_index, 12)) {
                match rebuild_indexes(&mut segment, home, config) {
                    Err(error) if irreplaceable => tracing::error!("{error}"),
                    rebuilt => rebuilt?,
                }
            }
            if len(&abort_indexes).is_some_and(|len| len > 0) {
                let next = logs.range(base_offset + 1..).next();
                segment.load_aborts(home, next.map_or(i64::MAX, |(offset, _)| *offset))?;
            }
            segments.push(segment);
        }
        Ok(segments)
    }
}

/// Makes missing or torn indexes anew from the headers of the batches.
fn rebuild_indexes(
    segment: &mut Segment,
    home: &Home,
    config: &LogConfig,
) -> Result<(), StorageError> {
    tracing::info!(
        directory = %home.directory.display(),
        base_offset = segment.base_offset,
        "rebuilding missing indexes"
    );
    segment.reset_indexes(home)?;
    let mut walk = segment.walk(home, 0)?;
    loop {
        match walk.next_header() {
            Ok(Some((at, header))) if segment.spans(header.last_offset()) => {
                segment.note(&header, at, config.index_interval_bytes);
                if header.is_control() {
                    segment.invalidate_aborts(home)?;
                }
            }
            Err(WalkError::Storage(error)) => return Err(error),
            // Recovery or the first read finds out about what is torn.
            Ok(_) | Err(WalkError::Corrupt { .. }) => return segment.seal(home),
        }
    }
}

/// Removes unfinished files, and finishes a replacement that had begun: its `.swap` files are
/// whole, the segments that they replace may be gone.
fn finish_swaps(home: &Home, entries: &[DirectoryEntry]) -> Result<(), LogError> {
    let path = |name: &str| home.directory.join(name);
    for entry in entries {
        let unfinished = [".deleted", ".cleaned", ".tmp"];
        if unfinished.iter().any(|suffix| entry.name.ends_with(suffix)) {
            disk::remove(&path(&entry.name))?;
        }
    }
    let swaps: Vec<i64> =
        entries.iter().filter_map(|entry| parse_name(&entry.name, "log.swap")).collect();
    for swap in &swaps {
        let swapped = path(&format!("{swap:020}.log.swap"));
        let end = end_of_file(&swapped, *swap)?.max(swap + 1);
        let removal =
            Removal::begin(&home.directory, Extent::Superseded(*swap, end), Reason::Compaction);
        if entries.iter().any(|entry| parse_name(&entry.name, "index.swap") == Some(*swap)) {
            // No file has its final name yet, and the copy may have no transaction index to overwrite this one.
            disk::remove(&segment_path(&home.directory, *swap, "txnindex"))?;
        }
        for replaced in entries.iter().filter_map(|entry| parse_name(&entry.name, "log")) {
            if (*swap..end).contains(&replaced) {
                for suffix in REPLACED_SUFFIXES {
                    disk::remove_records(
                        &segment_path(&home.directory, replaced, suffix),
                        &removal,
                    )?;
                }
            }
        }
    }
    for suffix in REPLACED_SUFFIXES {
        for entry in entries {
            let Some(base_offset) = parse_name(&entry.name, &format!("{suffix}.swap")) else {
                continue;
            };
            let swapped = path(&entry.name);
            // An index without its log: the stop came before the replacement counted.
            match swaps.contains(&base_offset) {
                true => {
                    disk::rename(&swapped, &segment_path(&home.directory, base_offset, suffix))?
                }
                false => disk::remove(&swapped)?,
            }
        }
    }
    Ok(())
}

fn end_of_file(path: &Path, base_offset: i64) -> Result<i64, LogError> {
    let file = Arc::new(DiskFile::open(path)?);
    let size = size_of(path, file.len()?)?;
    let mut walk = Walk::new(file, 0, size);
    let mut end = base_offset;
    while let Some((_, header)) = walk.next_header()? {
        end = header.next_offset();
    }
    Ok(end)
}

pub(crate) fn size_of(path: &Path, len: u64) -> Result<u32, LogError> {
    u32::try_from(len).map_err(|_| LogError::Unreadable {
        path: path.to_owned(),
        what: "the segment exceeds the maximum size of 4 GiB".into(),
    })
}

/// Offsets of the producer snapshots in a directory, in order.
pub(crate) fn list_snapshots(directory: &Path) -> Result<Vec<i64>, StorageError> {
    Ok(snapshots(&disk::list(directory)?))
}

fn snapshots(entries: &[DirectoryEntry]) -> Vec<i64> {
    let mut offsets: Vec<i64> =
        entries.iter().filter_map(|entry| parse_name(&entry.name, "snapshot")).collect();
    offsets.sort_unstable();
    offsets
}

/// The offset in `<20 digits>.<suffix>`.
pub(crate) fn parse_name(name: &str, suffix: &str) -> Option<i64> {
    let digits = name.strip_suffix(suffix)?.strip_suffix('.')?;
    let all_digits = digits.len() == 20 && digits.bytes().all(|byte| byte.is_ascii_digit());
    // Beyond this there would be no room for offsets within the segment.
    let offset = digits.parse().ok().filter(|offset: &i64| *offset < i64::MAX - (1 << 33));
    offset.filter(|_| all_digits)
}

/// The topic that a partition's directory says it belongs to; `None` where it does not say.
pub fn topic_id_of(directory: &Path) -> Result<Option<Uuid>, LogError> {
    read_topic_id(&directory.join(METADATA))
}

/// The file that says it, to sync it.
pub(crate) fn metadata_file(directory: &Path) -> Result<DiskFile, StorageError> {
    DiskFile::open(&directory.join(METADATA))
}

fn read_topic_id(path: &Path) -> Result<Option<Uuid>, LogError> {
    // An empty one was not written yet when its process or its machine stopped.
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

/// Whether `partition.metadata` is what an interrupted write of this topic id leaves: a prefix, perhaps padded with zeros.
pub fn has_torn_topic_id(directory: &Path, topic_id: Uuid) -> bool {
    let Ok(Some(bytes)) = disk::read_small(&directory.join(METADATA)) else { return false };
    metadata_text(topic_id).starts_with(String::from_utf8_lossy(&bytes).trim_end_matches('\0'))
}

/// Overwrites `partition.metadata`.
pub fn write_topic_id(directory: &Path, topic_id: Uuid) -> Result<(), StorageError> {
    disk::write_new(&directory.join(METADATA), metadata_text(topic_id).as_bytes())
}

fn metadata_text(topic_id: Uuid) -> String {
    format!("version: 0\ntopic_id: {}", URL_SAFE_NO_PAD.encode(topic_id.as_bytes()))
}

/// Writes down that the checkpoints of the log directory are right up to `offset` only; durable on
/// return.
pub(crate) fn write_truncated(directory: &Path, offset: i64) -> Result<(), StorageError> {
    disk::write_atomically(&truncated_path(directory), offset.to_string().as_bytes())?;
    disk::sync_directory(directory)
}

/// Takes that back.
pub(crate) fn remove_truncated(directory: &Path) -> Result<(), StorageError> {
    disk::remove(&truncated_path(directory))
}

fn truncated_path(directory: &Path) -> PathBuf {
    directory.join(TRUNCATED)
}
