//! Compares the offset and time indexes of a sealed segment with its batches.

use std::collections::VecDeque;
use std::path::Path;

use bytes::Bytes;
use records::{BatchHeader, NO_TIMESTAMP};

use crate::disk::{DiskFile, StorageError};
use crate::index::{IndexEntry, OffsetEntry, TimeEntry};

/// Accepts the indexes of Apache Kafka too, which has other entries for the same batches.
#[derive(Debug)]
pub(crate) struct IndexVerifier {
    base_offset: i64,
    /// The entries that no batch has matched yet.
    offsets: VecDeque<OffsetEntry>,
    times: VecDeque<TimeEntry>,
    max_timestamp: i64,
    last_indexed_timestamp: i64,
    is_wrong: bool,
}

impl IndexVerifier {
    /// Reads the indexes next to `log`, a segment of `size` bytes, from the disk.
    pub(crate) fn new(log: &Path, base_offset: i64, size: u32) -> Result<Self, StorageError> {
        let offsets = read_well_formed_entries::<OffsetEntry>(&log.with_extension("index"), size)?;
        let times = read_well_formed_entries::<TimeEntry>(&log.with_extension("timeindex"), size)?;
        Ok(Self {
            base_offset,
            is_wrong: offsets.is_none() || times.is_none(),
            offsets: offsets.unwrap_or_default(),
            times: times.unwrap_or_default(),
            max_timestamp: NO_TIMESTAMP,
            last_indexed_timestamp: NO_TIMESTAMP,
        })
    }

    /// Checks the entries that point to the batch at `position`, or before it.
    pub(crate) fn verify_against_batch(&mut self, position: u32, header: &BatchHeader) {
        let (first, last) =
            (header.base_offset - self.base_offset, header.last_offset() - self.base_offset);
        while let Some(entry) = self.offsets.pop_front_if(|it| it.position <= position) {
            // Kafka gives the first batch of an append the append's last offset.
            self.is_wrong |=
                entry.position != position || entry.key() < last && entry.key() != first;
        }
        self.max_timestamp = self.max_timestamp.max(header.max_timestamp);
        while let Some(entry) = self.times.pop_front_if(|it| i64::from(it.relative_offset) <= last)
        {
            self.is_wrong |= [header.max_timestamp, self.max_timestamp] != [entry.timestamp; 2];
            self.last_indexed_timestamp = entry.timestamp;
        }
    }

    /// Whether the indexes must be rebuilt, once all batches were visited.
    pub(crate) fn needs_rebuild(&self) -> bool {
        self.is_wrong
            || !self.offsets.is_empty()
            || !self.times.is_empty()
            || self.last_indexed_timestamp != self.max_timestamp
    }
}

/// `None` if the file does not open, ends inside an entry, or has keys that do not increase. An index
/// is always shorter than its segment, which bounds the read.
fn read_well_formed_entries<E: IndexEntry>(
    path: &Path,
    segment_bytes: u32,
) -> Result<Option<VecDeque<E>>, StorageError> {
    let file = match DiskFile::open_uncached(path) {
        Err(error) if error.is_unreadable_file() => return Ok(None),
        file => file?,
    };
    let len = file.len()?;
    if len > segment_bytes.into() || len % E::BYTES as u64 != 0 {
        return Ok(None);
    }
    let bytes = file.read_masking_bad_blocks(Bytes::new(), 0, len as usize)?;
    let entries = Vec::from_iter(bytes.chunks_exact(E::BYTES).map(E::decode));
    Ok(entries.is_sorted_by(|a, b| a.key() < b.key()).then(|| entries.into()))
}
