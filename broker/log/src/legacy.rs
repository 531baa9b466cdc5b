//! Finds logs in the message formats v0 and v1, which would otherwise be treated as corrupt.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use records::LegacyHeader;

use crate::disk::{self, DiskFile, StorageError};
use crate::shared::segment_path;

/// The largest plausible v0 or v1 message: Kafka's default `socket.request.max.bytes`. A larger
/// size field is treated as corruption.
const MESSAGE_BYTES_MAX: usize = 100 << 20;

/// A segment with an intact message in message format v0 or v1.
#[derive(Debug)]
pub struct LegacySegment {
    pub path: PathBuf,
    pub magic: i8,
}

/// Checks whether the oldest message of the log in `directory` has format v0 or v1, since an
/// upgraded topic has such messages at its start. Changes nothing.
pub fn find_legacy_segment(directory: &Path) -> Result<Option<LegacySegment>, StorageError> {
    // Try the segment at offset 0 first. For most logs this avoids a directory listing, which
    // matters on a broker with many partitions.
    if let Ok(file) = DiskFile::open(&segment_path(directory, 0, "log"))
        && file.len()? > 0
    {
        return detect_legacy_message_at(&file, 0);
    }
    let entries = disk::list(directory)?;
    let segments = entries.iter().filter(|entry| entry.len > 0 && entry.name.ends_with(".log"));
    match segments.map(|entry| &entry.name).min() {
        Some(oldest) => detect_legacy_message_at(&DiskFile::open(&directory.join(oldest))?, 0),
        None => Ok(None),
    }
}

/// Checks for a message in format v0 or v1 at `position`.
pub(crate) fn detect_legacy_message_at(
    file: &DiskFile,
    position: u64,
) -> Result<Option<LegacySegment>, StorageError> {
    let read = |len| file.read_masking_bad_blocks(Bytes::new(), position, len);
    let header = LegacyHeader::parse(&read(LegacyHeader::BYTES)?);
    let Some(header) = header.filter(|it| it.size_bytes <= MESSAGE_BYTES_MAX) else {
        return Ok(None);
    };
    let is_intact = position + header.size_bytes as u64 <= file.len()?
        && header.crc_matches(&read(header.size_bytes)?);
    Ok(is_intact.then(|| LegacySegment { path: file.path().to_owned(), magic: header.magic }))
}
