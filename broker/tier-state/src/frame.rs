//! The encoding of footers, manifests and pages: postcard, followed by a trailer.
//!
//! The trailer is last, so that an object can be read without its manifest. It has the length and the
//! CRC-32C of the encoded value, each in four bytes, then the format version, then three bytes that
//! name the kind of value.

use records::crc32c;
use serde::Serialize;
use serde::de::DeserializeOwned;

const VERSION: u8 = 1;
const TRAILER_BYTES: usize = 12;

pub(crate) type Magic = [u8; 3];

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    #[error("it has format {0}, which is newer than this build supports; upgrade this broker")]
    Newer(u8),
    #[error("it is corrupt: {0}")]
    Corrupt(&'static str),
}

pub(crate) fn encode(magic: Magic, value: &impl Serialize) -> Vec<u8> {
    let mut bytes = postcard::to_vec(value).expect("memory takes everything");
    let (length, crc) = (bytes.len() as u32, crc32c(&bytes));
    bytes
        .extend([length, crc].into_iter().flat_map(u32::to_be_bytes).chain([VERSION]).chain(magic));
    bytes
}

/// Validates the trailer and the CRC, and decodes the value. A corrupt length of a list cannot
/// exhaust memory, because serde limits what it preallocates.
pub(crate) fn decode<T: DeserializeOwned>(magic: Magic, bytes: &[u8]) -> Result<T, FormatError> {
    let (body, trailer) =
        bytes.split_last_chunk::<TRAILER_BYTES>().ok_or(FormatError::Corrupt("too short"))?;
    ensure(trailer[9..] == magic, "its last bytes are not the expected ones")?;
    if trailer[8] > VERSION {
        return Err(FormatError::Newer(trailer[8]));
    }
    ensure(trailer[8] == VERSION, "format version 0")?;
    ensure(trailer[..4] == (body.len() as u32).to_be_bytes(), "wrong length")?;
    ensure(trailer[4..8] == crc32c(body).to_be_bytes(), "wrong CRC")?;
    match postcard::take_from_bytes(body) {
        Ok((value, [])) => Ok(value),
        _ => Err(FormatError::Corrupt("malformed contents")),
    }
}

pub(crate) fn ensure(holds: bool, otherwise: &'static str) -> Result<(), FormatError> {
    if holds { Ok(()) } else { Err(FormatError::Corrupt(otherwise)) }
}
