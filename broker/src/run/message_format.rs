//! Rejects a log directory with the message formats v0 or v1, before anything in it is changed.

use std::path::Path;

use partition_log::{LegacySegment, PartitionDirectoryKind, find_legacy_segment};

use super::{RunError, config_error, fatal_error};
use crate::blocking;

/// How many logs are checked in parallel.
const THREADS: usize = 4;

pub(super) fn reject_legacy_message_formats(log_dir: &Path) -> Result<(), RunError> {
    let entries = std::fs::read_dir(log_dir)
        .map_err(|error| fatal_error(format!("cannot list {}: {error}", log_dir.display())))?;
    let mut names: Vec<String> = entries
        .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
        .filter(|name| {
            matches!(
                PartitionDirectoryKind::parse(name),
                Some(PartitionDirectoryKind::Partition { .. })
            )
        })
        .collect();
    names.sort_unstable();
    // Skip a log that cannot be read, and keep checking the remaining logs. Its error is reported
    // later, when the broker opens it.
    let find = |name: String| find_legacy_segment(&log_dir.join(name)).ok().flatten();
    let found: Vec<_> =
        blocking::parallel_map(THREADS, names, find).into_iter().flatten().collect();
    let Some(LegacySegment { path, magic }) = found.first() else { return Ok(()) };
    Err(config_error(format!(
        "{} is in message format v{magic}, and Janus supports only v2 (affected partitions in this \
         log directory: {}); nothing was changed; run Apache Kafka until retention has deleted the \
         old segments, or copy those topics with a client and delete them",
        path.display(),
        found.len()
    )))
}
