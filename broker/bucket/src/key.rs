//! Which keys are valid. The rules are the same for every store, so objects can be copied between them.

use std::ops::Range;

use crate::Cause;

/// Leaves room for a prefix within the 1,024 bytes that S3 allows.
const KEY_BYTES_MAX: usize = 512;
/// The longest name of a file.
const SEGMENT_BYTES_MAX: usize = 255;

pub(crate) const RULE: &str = "use names of printable ASCII characters other than space, + and \\ \
                               that do not begin with a dot, separated by single slashes";

/// No valid key leaves the bucket's prefix, or names a file that a directory keeps for itself.
pub(crate) fn is_valid(key: &str) -> bool {
    let is_segment = |segment: &str| {
        (1..=SEGMENT_BYTES_MAX).contains(&segment.len())
            && !segment.starts_with('.')
            && segment.bytes().all(|it| it.is_ascii_graphic() && !matches!(it, b'+' | b'\\'))
    };
    key.len() <= KEY_BYTES_MAX && key.split('/').all(is_segment)
}

pub(crate) fn validate(key: &str) -> Result<(), Cause> {
    if is_valid(key) {
        return Ok(());
    }
    Err(Cause::unavailable(format!("the key is invalid; {RULE}, up to {KEY_BYTES_MAX} bytes")))
}

pub(crate) fn validate_prefix(prefix: &str) -> Result<(), Cause> {
    match prefix.strip_suffix('/') {
        Some(directory) => validate(directory),
        None if prefix.is_empty() => Ok(()),
        None => Err(Cause::unavailable("the prefix is invalid; it must be empty or end in /")),
    }
}

pub(crate) fn validate_range(range: &Range<u64>) -> Result<(), Cause> {
    if range.is_empty() {
        return Err(Cause::unavailable(format!("the range {range:?} is empty")));
    }
    Ok(())
}
