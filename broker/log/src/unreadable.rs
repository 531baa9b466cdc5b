//! Turns an unreadable block of a file into corrupt bytes.
//!
//! A bad sector fails every read that touches it, and so does bit rot on a file system with
//! checksums. The bytes that take its place fail the CRC, so readers skip the block and the repair
//! replaces it like any other corruption.

use bytes::Bytes;

const BLOCK_BYTES: u64 = 4096;
/// Not zeros, which records may contain: the CRC would hold, and the block would stay unrepaired.
pub(crate) const FILLER: &[u8] = b"unreadable block";
/// After this many unreadable blocks in a row, each failure skips twice as many, because a failing
/// disk may take seconds for each attempt.
const EXACT_BLOCKS: u32 = 16;

/// Bytes of a file, with filler in place of the unreadable blocks.
pub(crate) struct MaskedBytes {
    pub(crate) bytes: Bytes,
    /// The file position after the last filler, or 0. A later read of those blocks may succeed, so
    /// they must not be discarded as corrupt.
    pub(crate) filler_end: u64,
}

/// Reads `len` bytes from `position` block by block, or fewer if the file ends first.
pub(crate) fn read_filling_bad_blocks<E>(
    position: u64,
    len: usize,
    mut read: impl FnMut(u64, usize) -> Result<Bytes, E>,
    is_media_error: fn(&E) -> bool,
) -> Result<MaskedBytes, E> {
    let (mut bytes, mut failures, mut filler_end) = (Vec::with_capacity(len), 0_u32, 0);
    while bytes.len() < len {
        let (at, left) = (position + bytes.len() as u64, (len - bytes.len()) as u64);
        let span = |blocks: u64| (blocks * BLOCK_BYTES - at % BLOCK_BYTES).min(left) as usize;
        match read(at, span(1)) {
            Ok(block) => {
                bytes.extend_from_slice(&block);
                if block.len() < span(1) {
                    break;
                }
                failures = 0;
            }
            Err(error) if is_media_error(&error) => {
                let skipped = span(1 << failures.saturating_sub(EXACT_BLOCKS).min(20));
                bytes.extend(FILLER.iter().cycle().take(skipped));
                failures += 1;
                filler_end = at + skipped as u64;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(MaskedBytes { bytes: bytes.into(), filler_end })
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use rustix::io::Errno;

    use super::*;

    /// Reads a file of `size` zeros in which `bad` fails. Returns the result and the failed reads.
    fn read(size: u64, bad: Range<u64>, errno: Errno) -> (Result<MaskedBytes, Errno>, u32) {
        let mut failed = 0;
        let read = |at, len: usize| {
            if at < bad.end && bad.start < at + len as u64 {
                failed += 1;
                return Err(errno);
            }
            Ok(vec![0; len.min(size.saturating_sub(at) as usize)].into())
        };
        (read_filling_bad_blocks(100, 1 << 20, read, |it| *it == Errno::IO), failed)
    }

    #[test]
    fn only_the_unreadable_block_is_replaced() {
        let MaskedBytes { bytes, filler_end } = read(20_000, 9000..9001, Errno::IO).0.unwrap();
        let replaced = Vec::from_iter((0..bytes.len()).filter(|at| bytes[*at] != 0));
        assert_eq!((bytes.len(), filler_end), (19_900, 12_288));
        assert_eq!(replaced, Vec::from_iter(8192 - 100..12_288 - 100));
    }

    #[test]
    fn a_dead_disk_is_not_asked_for_every_block() {
        let (bytes, failed) = read(u64::MAX, 0..u64::MAX, Errno::IO);
        assert_eq!(bytes.unwrap().bytes.len(), 1 << 20);
        assert!(failed < 30, "{failed}");
    }

    #[test]
    fn other_errors_are_not_taken_for_corruption() {
        assert!(read(20_000, 9000..9001, Errno::NOMEM).0.is_err());
    }
}
