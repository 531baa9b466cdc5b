//! The transaction index of a segment (Kafka's `.txnindex`): the aborted transactions whose markers
//! are in that segment.
//!
//! The newest entries are cached in memory, so that reads at the end of the log need no disk
//! access. For older entries, memory holds only the offset range and checksum of each block of the
//! file. A lookup uses them to skip irrelevant blocks and to detect corruption.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use records::crc32c;

use crate::disk::{DiskFile, StorageError};

const ENTRY_BYTES: usize = 34;
const ENTRY_VERSION: i16 = 0;
const BLOCK_ENTRIES: usize = 120;

/// A transaction that was aborted after it had written to this log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    pub producer_id: i64,
    pub first_offset: i64,
    /// The offset of the transaction's abort marker.
    pub last_offset: i64,
    /// The last stable offset after the abort marker was written. Only Apache Kafka reads this
    /// field.
    pub last_stable_offset: i64,
}

impl AbortedTransaction {
    fn overlaps(&self, offsets: &Range<i64>) -> bool {
        self.last_offset >= offsets.start && self.first_offset < offsets.end
    }
}

/// A summary of consecutive entries in the transaction index file.
#[derive(Clone, Debug)]
struct BlockSummary {
    bytes: Range<u64>,
    /// The offsets that the block's transactions span, including their abort markers.
    offsets: Range<i64>,
    checksum: u32,
}

impl BlockSummary {
    fn overlaps(&self, offsets: &Range<i64>) -> bool {
        self.offsets.end > offsets.start && self.offsets.start < offsets.end
    }

    fn read(&self, file: &DiskFile) -> Result<Vec<AbortedTransaction>, StorageError> {
        let bytes = file.read_at(self.bytes.start, (self.bytes.end - self.bytes.start) as usize)?;
        decode(&bytes).filter(|_| checksum(&bytes) == self.checksum).ok_or_else(|| {
            let error = std::io::Error::other("the transaction index has changed on disk");
            StorageError::new("read", file.path(), error)
        })
    }
}

/// A segment's aborted transactions, ordered by marker offset. Older entries stay in the index file
/// and are summarized in `blocks`; the newest are cached in `recent`.
#[derive(Clone, Debug, Default)]
pub(crate) struct AbortIndex {
    blocks: Vec<BlockSummary>,
    recent: Vec<AbortedTransaction>,
    /// How many entries of `recent` are already written to the file.
    written: usize,
}

impl AbortIndex {
    /// Reads the transaction index of the segment that spans `offsets`. Returns `None` if the index
    /// is corrupt.
    pub(crate) fn load(
        file: &DiskFile,
        mut offsets: Range<i64>,
    ) -> Result<Option<Self>, StorageError> {
        let mut index = Self::default();
        loop {
            let (position, len) = (index.file_bytes(), BLOCK_ENTRIES * ENTRY_BYTES);
            let bytes = file.read_masking_bad_blocks(Bytes::new(), position, len)?;
            if bytes.is_empty() {
                return Ok(Some(index));
            }
            let Some(entries) = decode(&bytes) else { return Ok(None) };
            for entry in &entries {
                if !offsets.contains(&entry.last_offset) {
                    return Ok(None);
                }
                offsets.start = entry.last_offset + 1;
            }
            (index.written, index.recent) = (entries.len(), entries);
            index.evict_written_entries();
        }
    }

    /// The offset after the last abort marker in this index, or 0 if the index is empty.
    pub(crate) fn end_offset(&self) -> i64 {
        let recent = self.recent.last().map(|entry| entry.last_offset + 1);
        recent.or(self.blocks.last().map(|block| block.offsets.end)).unwrap_or(0)
    }

    pub(crate) fn checksum(&self) -> u32 {
        self.blocks
            .iter()
            .map(|it| it.checksum)
            .fold(checksum(&encode(&self.recent)), u32::wrapping_add)
    }

    pub(crate) fn push(&mut self, entry: AbortedTransaction) {
        self.recent.push(entry);
    }

    pub(crate) fn has_unwritten(&self) -> bool {
        self.written < self.recent.len()
    }

    /// Writes the entries that are only in memory to the file. A failed call can be retried.
    pub(crate) fn write(&mut self, file: &DiskFile) -> Result<(), StorageError> {
        file.write_at(self.file_bytes(), &encode(&self.recent[self.written..]))?;
        self.written = self.recent.len();
        while self.written >= 2 * BLOCK_ENTRIES {
            self.evict(BLOCK_ENTRIES);
        }
        Ok(())
    }

    pub(crate) fn evict_written_entries(&mut self) {
        self.evict(self.written);
        self.recent.shrink_to_fit();
    }

    fn evict(&mut self, count: usize) {
        let entries = &self.recent[..count];
        let Some(first_offset) = entries.iter().map(|it| it.first_offset).min() else { return };
        let (start, bytes) = (self.evicted_bytes(), encode(entries));
        self.blocks.push(BlockSummary {
            bytes: start..start + bytes.len() as u64,
            offsets: first_offset..entries[count - 1].last_offset + 1,
            checksum: checksum(&bytes),
        });
        self.recent.drain(..count);
        self.written -= count;
    }

    fn evicted_bytes(&self) -> u64 {
        self.blocks.last().map_or(0, |block| block.bytes.end)
    }

    fn file_bytes(&self) -> u64 {
        self.evicted_bytes() + (self.written * ENTRY_BYTES) as u64
    }

    /// Durably removes the entries whose abort markers are at or above `offset`, and returns the
    /// remaining index.
    pub(crate) fn truncate_file_at(
        &self,
        file: &DiskFile,
        offset: i64,
    ) -> Result<Self, StorageError> {
        let index = self.entries_below(file, offset)?;
        file.truncate(index.file_bytes())?;
        file.sync()?;
        Ok(index)
    }

    /// Returns an index of only the transactions whose abort markers are below `offset`.
    pub(crate) fn entries_below(&self, file: &DiskFile, offset: i64) -> Result<Self, StorageError> {
        let mut index = self.clone();
        let kept = self.blocks.partition_point(|block| block.offsets.end <= offset);
        if let Some(block) = self.blocks.get(kept) {
            index.recent = block.read(file)?;
            index.written = index.recent.len();
            index.blocks.truncate(kept);
        }
        index.recent.retain(|entry| entry.last_offset < offset);
        index.written = index.written.min(index.recent.len());
        Ok(index)
    }

    /// The entries in memory whose transactions overlap `offsets`.
    pub(crate) fn find_in_memory(
        &self,
        offsets: &Range<i64>,
    ) -> impl Iterator<Item = AbortedTransaction> {
        self.recent.iter().copied().filter(move |entry| entry.overlaps(offsets))
    }

    /// Whether finding the aborted transactions in `offsets` requires reading the index file.
    pub(crate) fn needs_file(&self, offsets: &Range<i64>) -> bool {
        self.blocks_in(offsets).next().is_some()
    }

    /// Appends to `found` the aborted transactions in the index file that overlap `offsets`. Omits
    /// the entries cached in memory, which [`Self::find_in_memory`] returns.
    pub(crate) fn find_in_file(
        &self,
        file: &DiskFile,
        offsets: &Range<i64>,
        found: &mut Vec<AbortedTransaction>,
    ) -> Result<(), StorageError> {
        for block in self.blocks_in(offsets) {
            found.extend(block.read(file)?.into_iter().filter(|entry| entry.overlaps(offsets)));
        }
        Ok(())
    }

    fn blocks_in(&self, offsets: &Range<i64>) -> impl Iterator<Item = &BlockSummary> {
        let first = self.blocks.partition_point(|block| block.offsets.end <= offsets.start);
        self.blocks[first..].iter().filter(move |block| block.overlaps(offsets))
    }
}

/// The sum of the entries' CRCs, which does not depend on how they are divided into blocks.
fn checksum(entries: &[u8]) -> u32 {
    entries.chunks(ENTRY_BYTES).map(crc32c).fold(0, u32::wrapping_add)
}

fn encode(entries: &[AbortedTransaction]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(entries.len() * ENTRY_BYTES);
    for entry in entries {
        bytes.put_i16(ENTRY_VERSION);
        bytes.put_i64(entry.producer_id);
        bytes.put_i64(entry.first_offset);
        bytes.put_i64(entry.last_offset);
        bytes.put_i64(entry.last_stable_offset);
    }
    bytes
}

fn decode(bytes: &[u8]) -> Option<Vec<AbortedTransaction>> {
    let entry = |mut bytes: &[u8]| {
        if bytes.len() < ENTRY_BYTES || bytes.get_i16() != ENTRY_VERSION {
            return None;
        }
        let entry = AbortedTransaction {
            producer_id: bytes.get_i64(),
            first_offset: bytes.get_i64(),
            last_offset: bytes.get_i64(),
            last_stable_offset: bytes.get_i64(),
        };
        (entry.producer_id >= 0 && (0..entry.last_offset).contains(&entry.first_offset))
            .then_some(entry)
    };
    bytes.chunks(ENTRY_BYTES).map(entry).collect()
}
