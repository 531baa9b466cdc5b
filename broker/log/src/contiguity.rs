//! Names the marker file that records from which offset a log has no gaps between segments.

use std::path::{Path, PathBuf};

/// The prefix of the marker file's name. The offset follows it, so that a segment roll has no file
/// contents to sync.
const CONTIGUOUS_FROM: &str = "janus-contiguous-from-";
/// The marker file's suffix. It makes Kafka and older releases delete the marker when they open the
/// log, as intended: their cleaners can leave gaps between segments.
const CONTIGUOUS_SUFFIX: &str = ".deleted";

pub(crate) fn marker_path(directory: &Path, offset: i64) -> PathBuf {
    directory.join(format!("{CONTIGUOUS_FROM}{offset}{CONTIGUOUS_SUFFIX}"))
}

pub(crate) fn parse_marker(name: &str) -> Option<i64> {
    name.strip_prefix(CONTIGUOUS_FROM)?.strip_suffix(CONTIGUOUS_SUFFIX)?.parse().ok()
}

/// Whether a file name is that of a deleted file that has yet to be unlinked.
pub(crate) fn is_deleted(name: &str) -> bool {
    name.ends_with(".deleted") && parse_marker(name).is_none()
}
