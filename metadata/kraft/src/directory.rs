//! Selects the files of `__cluster_metadata-0`: the newest snapshot, and the segments after it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

use metadata::adopted::LogEnd;

use crate::error::corrupt;
use crate::{KraftMetadata, LogError, ReadError, Replay};

/// How to treat a partial record batch at the end of the last log segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartialTailPolicy {
    /// Accept a partial last batch, because Kafka is running and may be appending.
    Growing,
    /// Reject a partial last batch: it could be a corrupt length that hides committed records.
    Complete,
}

pub fn read(directory: &Path, tail: PartialTailPolicy) -> Result<KraftMetadata, ReadError> {
    let failed = |path: &Path, error| ReadError { path: path.into(), error };
    let open = |path: &Path| File::open(path).map(BufReader::new).map_err(LogError::from);
    let MetadataLogFiles { snapshots, segments, producer_snapshot } =
        MetadataLogFiles::list(directory).map_err(|error| failed(directory, error.into()))?;
    let Some((last, _)) = segments.last_key_value() else {
        return Err(failed(directory, corrupt("it has no log segment")));
    };
    let mut replay = match snapshots.last_key_value() {
        Some((end, path)) => open(path)
            .and_then(|file| Replay::from_snapshot(*end, file))
            .map_err(|error| failed(path, error))?,
        None => Replay::default(),
    };
    let start = snapshots.keys().next_back().map_or(0, |it| it.offset);
    let first = segments.range(..=start).next_back().map_or(0, |(base, _)| *base);
    for (base, path) in segments.range(first..) {
        match open(path).and_then(|file| replay.apply_segment(*base, file)) {
            Err(LogError::Truncated(_)) if base == last && tail == PartialTailPolicy::Growing => {}
            result => result.map_err(|error| failed(path, error))?,
        }
    }
    // A metadata log that was truncated at a batch boundary passes every CRC check. To detect that,
    // compare its log end offset with the offsets of the metadata and producer state snapshots.
    // A running Kafka may truncate its log at any time, but never below a metadata snapshot.
    let reached =
        if tail == PartialTailPolicy::Complete { start.max(producer_snapshot) } else { start };
    replay
        .check_log_reaches_offset(reached)
        .and_then(|()| replay.finish())
        .map_err(|error| failed(directory, error))
}

#[derive(Default)]
struct MetadataLogFiles {
    snapshots: BTreeMap<LogEnd, PathBuf>,
    /// The segment files, by base offset.
    segments: BTreeMap<i64, PathBuf>,
    /// The offset of the newest producer state snapshot (`.snapshot` file), or 0 if there is none.
    /// Kafka writes one at the log end offset when it rolls a segment or shuts down, and deletes it
    /// if it truncates the log.
    producer_snapshot: i64,
}

impl MetadataLogFiles {
    fn list(directory: &Path) -> io::Result<Self> {
        let mut files = Self::default();
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if let Some(base) = name.strip_suffix(".log").and_then(|it| it.parse().ok()) {
                files.segments.insert(base, path);
            } else if let Some(end) = snapshot_end(&name) {
                files.snapshots.insert(end, path);
            } else if let Some(offset) =
                name.strip_suffix(".snapshot").and_then(|it| it.parse().ok())
            {
                files.producer_snapshot = files.producer_snapshot.max(offset);
            }
        }
        Ok(files)
    }
}

fn snapshot_end(name: &str) -> Option<LogEnd> {
    let (offset, epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
    Some(LogEnd { epoch: epoch.parse().ok()?, offset: offset.parse().ok()? })
}
