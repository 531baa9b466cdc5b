//! Recovers a log start offset that advanced after `log-start-offset-checkpoint` was last written.
//! The sources are the leader epoch checkpoint and the file `janus-log-start-offset`.
//!
//! None of these files has a CRC, and followers delete everything below their leader's log start
//! offset. A replicated log therefore accepts a higher start offset only if two files agree on it.

use std::path::Path;

use records::BatchHeader;

use crate::disk::{self, StorageError};
use crate::epochs::EpochEntry;
use crate::segment::{LogLocation, ScanError, Segment};

pub(crate) const FILE_NAME: &str = "janus-log-start-offset";

/// Writes `offset` to `janus-log-start-offset`. Call it before writing the leader epoch checkpoint.
/// An error is only logged, because deleting records must work on a full disk.
pub(crate) fn persist(directory: &Path, offset: i64) {
    if let Err(error) =
        disk::write_atomically_unsynced(&directory.join(FILE_NAME), offset.to_string().as_bytes())
    {
        tracing::warn!(%error, "failed to record the log start offset");
    }
}

/// The log start offset that the leader epochs imply, or 0 if they show no deletion.
///
/// The log start offset checkpoint is written only periodically, so it can be stale after a crash.
/// The epochs are written immediately, and the first one starts at the log start offset, so any
/// records before it were deleted.
pub(crate) fn log_start_from_epochs(
    first: &EpochEntry,
    segment: &Segment,
    location: &LogLocation,
) -> Result<i64, StorageError> {
    if first.start_offset <= segment.base_offset {
        return Ok(0);
    }
    // Conclude that the log start offset had advanced only if the segment has a batch below the
    // first leader epoch's start. Otherwise compaction may have removed the earlier offsets.
    let lies_before = |header: &BatchHeader| header.base_offset < first.start_offset;
    Ok(match segment.scan(location, 0)?.next_header() {
        Ok(Some((_, header))) if lies_before(&header) => first.start_offset,
        Err(ScanError::Storage(error)) => return Err(error),
        _ => 0,
    })
}
