//! The encoding of metadata summaries (`SeenMetadata`) and broker checkpoints: version (1 byte), length
//! (8), checksum (8), then postcard.

use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

const VERSION: u8 = 1;

/// Why bytes that [`encode`] wrote cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("the data is truncated")]
    Truncated,
    #[error("the data is corrupt")]
    Corrupt,
    #[error("format version {0} is not supported")]
    Version(u8),
}

/// Serializes `value` after a header with the format version, length and checksum.
pub fn encode(value: &impl Serialize) -> Vec<u8> {
    add_header(&postcard::to_vec(value).expect("writing to memory cannot fail"))
}

pub(super) fn add_header(body: &[u8]) -> Vec<u8> {
    [&[VERSION][..], &(body.len() as u64).to_be_bytes(), &checksum(body), body].concat()
}

/// Decodes one value that [`encode`] wrote, and returns it with the remaining bytes.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), FrameError> {
    let (version, rest) = bytes.split_first().ok_or(FrameError::Truncated)?;
    if *version != VERSION {
        return Err(FrameError::Version(*version));
    }
    let (length, rest) = rest.split_first_chunk().ok_or(FrameError::Truncated)?;
    let (expected, rest) = rest.split_first_chunk::<8>().ok_or(FrameError::Truncated)?;
    let length = usize::try_from(u64::from_be_bytes(*length)).unwrap_or(usize::MAX);
    let (body, rest) = rest.split_at_checked(length).ok_or(FrameError::Truncated)?;
    if checksum(body) != *expected {
        return Err(FrameError::Corrupt);
    }
    Ok((postcard::from_bytes(body).map_err(|_| FrameError::Corrupt)?, rest))
}

fn checksum(body: &[u8]) -> [u8; 8] {
    *Sha256::digest(body).first_chunk().expect("a SHA-256 digest has 32 bytes")
}
