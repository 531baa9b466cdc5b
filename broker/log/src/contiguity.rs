//! Builds and parses the name of the `janus-contiguous-from-<offset>` file. From that offset on, a
//! log has no gaps between its segments.
//!
//! The cleaner keeps the last batch of each segment, so a gap between segments means lost records.
//! Below the recovery point, it is repaired like a corrupt range. After an unclean shutdown, the
//! log is truncated at the first gap above it. The cleaner's checkpoint could not tell the causes
//! of a gap apart, because a power loss can remove it.
//!
//! Without the file, a gap proves nothing: Kafka's cleaner leaves gaps that look like lost records,
//! and a log does not record whether Kafka ever compacted it.

use std::path::{Path, PathBuf};

/// The name prefix of the file that records from which offset segments have no gaps between them.
/// The offset is part of the name, so that a segment roll has no file contents to sync.
const CONTIGUOUS_FROM: &str = "janus-contiguous-from-";
/// The suffix of the `janus-contiguous-from-<offset>` file, which promises that later segments have
/// no gaps between them. The suffix makes Kafka and older releases delete the file when they open
/// the log, because their cleaners can leave such gaps.
const CONTIGUOUS_SUFFIX: &str = ".deleted";

pub(crate) fn marker_path(directory: &Path, offset: i64) -> PathBuf {
    directory.join(format!("{CONTIGUOUS_FROM}{offset}{CONTIGUOUS_SUFFIX}"))
}

pub(crate) fn parse_marker(name: &str) -> Option<i64> {
    name.strip_prefix(CONTIGUOUS_FROM)?.strip_suffix(CONTIGUOUS_SUFFIX)?.parse().ok()
}

/// Whether the file name marks a file that was deleted from the log but is not yet unlinked.
pub(crate) fn is_pending_deletion(name: &str) -> bool {
    name.ends_with(".deleted") && parse_marker(name).is_none()
}
