//! Checksums for the small text files of a log directory, in a form that Apache Kafka and older
//! releases ignore.
//!
//! The last line ends with 32 spaces and tabs: the bits of the CRC-32C of the text before them.
//! The checksum is thus replaced together with the file, and every parser skips it as whitespace.
//! A file that another program wrote has none.
//!
//! A checksum field would keep Kafka from opening the directory. A separate file could not be
//! replaced atomically with this one, and many backup tools lose extended attributes.

use std::path::Path;

use mutants::Mutant;
use records::crc32c;

use crate::disk::{self, StorageError};

const BLANKS: [u8; 2] = *b" \t";

/// The contents of a small text file.
pub(crate) enum TextFile {
    Missing,
    Verified(String),
    /// The file has no checksum.
    Unverified(String),
    /// The checksum is wrong, or the disk cannot return the file.
    Corrupt,
}

impl TextFile {
    pub(crate) fn read(path: &Path) -> Result<Self, StorageError> {
        match disk::read_small(path) {
            Err(error) if error.is_media_error() => Ok(Self::Corrupt),
            bytes => Ok(bytes?.map_or(Self::Missing, |it| Self::decode(&it))),
        }
    }

    fn decode(bytes: &[u8]) -> Self {
        let lines = bytes.strip_suffix(b"\n").unwrap_or(bytes);
        let blanks = lines.iter().rev().take_while(|it| BLANKS.contains(it)).count();
        let (body, checksum) = lines.split_at(lines.len() - blanks);
        let text = String::from_utf8_lossy(body).into_owned();
        if checksum.is_empty() {
            return Self::Unverified(text);
        }
        if mutants::active(Mutant::IgnoreFileChecksum) {
            return Self::Verified(text);
        }
        if checksum == encode_checksum(body) { Self::Verified(text) } else { Self::Corrupt }
    }
}

/// Adds the checksum to the last line of `text`.
pub(crate) fn with_checksum(text: &str) -> Vec<u8> {
    let body = text.trim_end_matches('\n');
    [body.as_bytes(), &encode_checksum(body.as_bytes()), &text.as_bytes()[body.len()..]].concat()
}

fn encode_checksum(body: &[u8]) -> [u8; 32] {
    let crc = crc32c(body);
    std::array::from_fn(|bit| BLANKS[(crc >> (31 - bit) & 1) as usize])
}

/// Reads a file that contains one offset. Returns `Some(None)` if it is corrupt.
pub(crate) fn read_offset(path: &Path) -> Result<Option<Option<i64>>, StorageError> {
    Ok(match TextFile::read(path)? {
        TextFile::Missing => None,
        TextFile::Verified(text) | TextFile::Unverified(text) => Some(text.parse().ok()),
        TextFile::Corrupt => Some(None),
    })
}

/// Reads a file that contains one offset. A corrupt file is replaced with `safe`, the value with
/// which the log assumes the least.
pub(crate) fn read_offset_or_reset(path: &Path, safe: i64) -> Result<Option<i64>, StorageError> {
    let reset = || {
        tracing::warn!("{} is corrupt; replacing it with the safe value {safe}", path.display());
        // A log must open even on a full disk.
        if let Err(error) = write_offset(path, safe) {
            tracing::warn!(%error, "failed to replace a corrupt file");
        }
        safe
    };
    Ok(read_offset(path)?.map(|offset| offset.unwrap_or_else(reset)))
}

/// Replaces a file that contains one offset. The file is durable on return.
pub(crate) fn write_offset(path: &Path, offset: i64) -> Result<(), StorageError> {
    disk::write_atomically(path, &with_checksum(&offset.to_string()))?;
    path.parent().map_or(Ok(()), disk::sync_directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_change_of_one_byte_yields_other_fields() {
        for text in ["120", "0\n2\n0 0\n3 17\n"] {
            let fields = Vec::from_iter(text.split_whitespace());
            let stored = with_checksum(text);
            assert!(matches!(TextFile::decode(&stored), TextFile::Verified(_)));
            assert!(String::from_utf8_lossy(&stored).split_whitespace().eq(fields.clone()));
            for (at, bits) in (0..stored.len()).flat_map(|at| (1..=255).map(move |it| (at, it))) {
                let mut changed = stored.clone();
                changed[at] ^= bits;
                match TextFile::decode(&changed) {
                    TextFile::Corrupt => {}
                    // A changed last byte hides the checksum. At worst it adds a field.
                    TextFile::Unverified(found) if at + 2 >= stored.len() => {
                        assert!(found.split_whitespace().take(fields.len()).eq(fields.clone()));
                    }
                    _ => panic!("byte {at} ^ {bits} of {text:?} is accepted"),
                }
            }
        }
    }
}
