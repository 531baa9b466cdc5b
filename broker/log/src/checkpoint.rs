//! Kafka's checkpoint files, one of each kind per log directory, and the clean shutdown file.
//!
//! A file contains a version, a count, and one line per entry. Files are replaced atomically, and
//! have a checksum (`text_file`) unless they have no entry.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use uuid::Uuid;

use crate::disk::{self, StorageError};
use crate::text_file::{self, TextFile};

/// The offset up to which each log is flushed. Recovery starts there.
pub const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
/// The high watermark of each replica.
pub const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";
/// The start offset of each log, if DeleteRecords or retention has moved it.
pub const LOG_START_OFFSETS: &str = "log-start-offset-checkpoint";
/// The offset up to which each compacted log has been cleaned.
pub const CLEANER_OFFSETS: &str = "cleaner-offset-checkpoint";
const LOG_DIRS: &str = "janus-log-dirs";
const EMPTY: &str = "0\n0\n";
const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";

/// Offsets by topic and partition.
pub type Offsets = BTreeMap<(String, i32), i64>;

/// A checkpoint that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The file cannot be parsed.
    #[error("{} line {line}: expected {expected}", path.display())]
    Malformed { path: PathBuf, line: usize, expected: &'static str },
    /// The file's checksum is wrong, or the disk cannot return it.
    #[error("{} is corrupt", path.display())]
    Corrupt { path: PathBuf },
}

impl CheckpointError {
    pub(crate) fn malformed(path: &Path, line: usize, expected: &'static str) -> Self {
        Self::Malformed { path: path.to_owned(), line, expected }
    }
}

/// Reads a checkpoint of a log directory. The result is empty if the file is missing.
pub fn read(log_directory: &Path, name: &str) -> Result<Offsets, CheckpointError> {
    let path = log_directory.join(name);
    let mut offsets = Offsets::new();
    for (index, fields) in read_lines(&path)?.entries.iter().enumerate() {
        let parsed = match fields.as_slice() {
            [topic, partition, offset] => partition
                .parse()
                .ok()
                .zip(offset.parse().ok())
                .map(|(partition, offset)| ((topic.clone(), partition), offset)),
            _ => None,
        };
        let (partition, offset) = parsed.ok_or_else(|| {
            CheckpointError::malformed(&path, index + 3, "a topic, a partition and an offset")
        })?;
        offsets.insert(partition, offset);
    }
    Ok(offsets)
}

/// Atomically replaces a checkpoint of a log directory. A power loss may restore the previous
/// contents unless [`sync`] is called.
pub fn write<'a>(
    log_directory: &Path,
    name: &str,
    offsets: impl Iterator<Item = (&'a (String, i32), i64)>,
) -> Result<(), StorageError> {
    let lines = offsets.map(|((topic, partition), offset)| format!("{topic} {partition} {offset}"));
    disk::write_atomically(&log_directory.join(name), &encode(lines))
}

/// The contents of a checkpoint with these entries.
pub(crate) fn encode(entries: impl Iterator<Item = String>) -> Vec<u8> {
    match encode_without_checksum(entries) {
        // Kafka accepts no whitespace after the count.
        empty if empty == EMPTY => empty.into_bytes(),
        text => text_file::with_checksum(&text),
    }
}

pub(crate) fn encode_without_checksum(entries: impl Iterator<Item = String>) -> String {
    let (mut count, mut lines) = (0, String::new());
    for entry in entries {
        count += 1;
        lines.extend([&entry, "\n"]);
    }
    format!("0\n{count}\n{lines}")
}

/// Reads the ids of all the broker's log directories, as last recorded in `log_directory`. `None`
/// if the file is missing or unreadable.
pub fn read_log_dir_ids(log_directory: &Path) -> Option<Vec<Uuid>> {
    let lines = read_lines(&log_directory.join(LOG_DIRS))
        .inspect_err(|error| tracing::warn!("{error}; rewriting it from log.dirs"));
    let lines = lines.ok().map(|it| it.entries).filter(|it| !it.is_empty())?;
    lines.iter().map(|fields| fields.first()?.parse().ok()).collect()
}

/// Records the ids of the broker's log directories. The file is durable on return.
pub fn write_log_dir_ids(log_directory: &Path, ids: &[Uuid]) -> Result<(), StorageError> {
    let contents = encode(ids.iter().map(Uuid::to_string));
    disk::write_atomically(&log_directory.join(LOG_DIRS), &contents)?;
    sync(log_directory)
}

/// Makes all previously written checkpoints durable.
pub fn sync(log_directory: &Path) -> Result<(), StorageError> {
    disk::sync_directory(log_directory)
}

pub(crate) struct CheckpointLines {
    /// The entries, each split at whitespace.
    pub(crate) entries: Vec<Vec<String>>,
    /// Whether the file has a checksum.
    pub(crate) is_verified: bool,
}

/// Reads the entries of a checkpoint. A missing file has none.
pub(crate) fn read_lines(path: &Path) -> Result<CheckpointLines, CheckpointError> {
    let (text, is_verified) = match TextFile::read(path)? {
        TextFile::Verified(text) => (text, true),
        TextFile::Unverified(text) if !text.is_empty() => (text, false),
        // Kafka creates its checkpoints empty, and fills them later.
        TextFile::Missing | TextFile::Unverified(_) => (EMPTY.to_owned(), false),
        TextFile::Corrupt => return Err(CheckpointError::Corrupt { path: path.to_owned() }),
    };
    let mut lines = text.lines();
    if lines.next() != Some("0") {
        return Err(CheckpointError::malformed(path, 1, "version 0"));
    }
    let count: usize = lines
        .next()
        .and_then(|line| line.trim().parse().ok())
        .ok_or_else(|| CheckpointError::malformed(path, 2, "the number of entries"))?;
    let entries: Vec<Vec<String>> =
        lines.map(|line| line.split_whitespace().map(str::to_owned).collect()).collect();
    if entries.len() != count {
        return Err(CheckpointError::malformed(path, 2, "the number of lines that follow"));
    }
    Ok(CheckpointLines { entries, is_verified })
}

/// Writes the clean shutdown file, with the epoch of the broker's registration.
pub fn mark_clean_shutdown(log_directory: &Path, broker_epoch: i64) -> Result<(), StorageError> {
    let text = format!("{{\"version\":0,\"brokerEpoch\":{broker_epoch}}}");
    disk::write_atomically(&log_directory.join(CLEAN_SHUTDOWN), text.as_bytes())?;
    disk::sync_directory(log_directory)
}

/// Reads the broker epoch from the clean shutdown file. Returns -1 if the file has no epoch, as
/// Kafka may write it, and `None` if there is no file. The caller must remove the file with
/// [`clear_clean_shutdown`] before the first append.
pub fn read_clean_shutdown_epoch(log_directory: &Path) -> Result<Option<i64>, StorageError> {
    let Some(bytes) = disk::read_small_masked(&log_directory.join(CLEAN_SHUTDOWN))? else {
        return Ok(None);
    };
    let text = String::from_utf8_lossy(&bytes);
    let epoch = text.split_once("\"brokerEpoch\"").and_then(|(_, rest)| {
        let rest = rest.trim_start().strip_prefix(':')?.trim_start();
        let end = rest.find(|c: char| c != '-' && !c.is_ascii_digit()).unwrap_or(rest.len());
        rest[..end].parse().ok()
    });
    Ok(Some(epoch.unwrap_or(-1)))
}

/// Removes the clean shutdown file.
pub fn clear_clean_shutdown(log_directory: &Path) -> Result<(), StorageError> {
    disk::remove(&log_directory.join(CLEAN_SHUTDOWN))?;
    disk::sync_directory(log_directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_checkpoint_has_no_entries_but_a_truncated_one_is_malformed() {
        let directory = tempfile::tempdir().unwrap();
        let read_from = |text: &str| {
            std::fs::write(directory.path().join(RECOVERY_POINTS), text).unwrap();
            read(directory.path(), RECOVERY_POINTS)
        };
        assert_eq!(read_from("").unwrap(), Offsets::new());
        for text in ["\0\0", "0", "0\n1\n"] {
            assert!(matches!(read_from(text), Err(CheckpointError::Malformed { .. })), "{text:?}");
        }
    }
}
