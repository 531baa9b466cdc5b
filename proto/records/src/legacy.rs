//! Recognises messages in the formats v0 and v1, to tell an old log from a corrupt one.
//!
//! ```text
//!  0 offset i64 | 8 size i32 | 12 crc u32 | 16 magic i8 | 17 ...
//! ```

use bytes::Buf;
use crc_fast::{CrcAlgorithm, checksum};

use crate::header::LOG_OVERHEAD_BYTES;

/// The size field of a v0 message without key and value.
const SIZE_MIN: usize = 14;

/// The start of what may be a message in format v0 or v1.
#[derive(Clone, Copy, Debug)]
pub struct LegacyHeader {
    pub magic: i8,
    /// Size of the whole message.
    pub size_bytes: usize,
    crc: u32,
}

impl LegacyHeader {
    /// Bytes that [`Self::parse`] needs.
    pub const BYTES: usize = 17;

    /// Parses the start of a v0 or v1 message, or returns `None` if `bytes` cannot be one.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let mut fields = bytes.get(8..Self::BYTES)?;
        let size = usize::try_from(fields.get_i32()).ok().filter(|size| *size >= SIZE_MIN)?;
        let (crc, magic) = (fields.get_u32(), fields.get_i8());
        matches!(magic, 0 | 1).then_some(Self { magic, size_bytes: LOG_OVERHEAD_BYTES + size, crc })
    }

    /// Whether the header's CRC matches the whole `message`. This tells a real v0 or v1 message
    /// from a v2 batch whose magic byte is corrupt.
    pub fn crc_matches(&self, message: &[u8]) -> bool {
        let covered = message.get(Self::BYTES - 1..self.size_bytes);
        covered.is_some_and(|it| checksum(CrcAlgorithm::Crc32IsoHdlc, it) as u32 == self.crc)
    }
}
