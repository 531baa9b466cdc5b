//! The sparse indexes of a segment: offset to position (`.index`) and timestamp to offset
//! (`.timeindex`), in Kafka's format.
//!
//! New entries are buffered in memory and written in groups. Older ones are searched in the file
//! with a few positional reads. An index therefore needs no memory map, and its memory does not
//! grow with the log. Writes are not synced: after an unclean shutdown, recovery rebuilds the
//! unflushed part from the log.

use std::sync::Arc;

use crate::disk::{DiskFile, ReadMode, StorageError};

/// The number of buffered entries that triggers a write.
const PENDING_MAX: usize = 64;
/// The size of the blocks in which a lookup reads an index file.
const BLOCK_BYTES: usize = 4096;

/// A fixed-size index entry. Keys increase within an index.
pub(crate) trait IndexEntry: Copy {
    const BYTES: usize;
    fn key(&self) -> i64;
    fn encode(&self, out: &mut Vec<u8>);
    fn decode(bytes: &[u8]) -> Self;
}

/// An offset index entry: the batch at file `position` ends at the segment's base offset plus
/// `relative_offset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OffsetEntry {
    pub(crate) relative_offset: u32,
    pub(crate) position: u32,
}

impl IndexEntry for OffsetEntry {
    const BYTES: usize = 8;

    fn key(&self) -> i64 {
        self.relative_offset.into()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.relative_offset.to_be_bytes());
        out.extend_from_slice(&self.position.to_be_bytes());
    }

    fn decode(bytes: &[u8]) -> Self {
        Self { relative_offset: u32_at(bytes, 0), position: u32_at(bytes, 4) }
    }
}

/// A time index entry. `timestamp` is the largest timestamp up to the segment's base offset plus
/// `relative_offset`, and belongs to the batch that ends at that offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimeEntry {
    pub(crate) timestamp: i64,
    pub(crate) relative_offset: u32,
}

impl IndexEntry for TimeEntry {
    const BYTES: usize = 12;

    fn key(&self) -> i64 {
        self.timestamp
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.timestamp.to_be_bytes());
        out.extend_from_slice(&self.relative_offset.to_be_bytes());
    }

    fn decode(bytes: &[u8]) -> Self {
        let timestamp = bytes[..8].try_into().expect("a slice of 8 bytes");
        Self { timestamp: i64::from_be_bytes(timestamp), relative_offset: u32_at(bytes, 8) }
    }
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_be_bytes(bytes[at..at + 4].try_into().expect("a slice of 4 bytes"))
}

/// A segment's offset index or time index. Older entries are in the index file, and the newest are
/// buffered in memory.
#[derive(Clone, Debug)]
pub(crate) struct Index<E> {
    written: u32,
    pending: Vec<E>,
}

impl<E: IndexEntry> Index<E> {
    /// An index whose file has `len` bytes. A torn last entry is ignored and overwritten.
    pub(crate) fn from_file_len(len: u64) -> Self {
        let written = u32::try_from(len / E::BYTES as u64).unwrap_or(u32::MAX);
        Self { written, pending: Vec::new() }
    }

    pub(crate) fn entry_count(&self) -> usize {
        self.written as usize + self.pending.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.entry_count() * E::BYTES
    }

    pub(crate) fn push(&mut self, entry: E) {
        self.pending.push(entry);
    }

    pub(crate) fn is_write_buffer_full(&self) -> bool {
        self.pending.len() >= PENDING_MAX
    }

    pub(crate) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Writes the buffered entries to the file.
    pub(crate) fn write(&mut self, file: &DiskFile) -> Result<(), StorageError> {
        let mut bytes = Vec::with_capacity(self.pending.len() * E::BYTES);
        self.pending.iter().for_each(|entry| entry.encode(&mut bytes));
        file.write_at(self.written as u64 * E::BYTES as u64, &bytes)?;
        self.written += self.pending.len() as u32;
        self.pending = Vec::new();
        Ok(())
    }

    /// Prepares the search for the last index entry whose key is not above `key`.
    pub(crate) fn plan_floor_lookup(
        &self,
        key: i64,
        file: impl FnOnce() -> Result<Arc<DiskFile>, StorageError>,
    ) -> Result<Lookup<E>, StorageError> {
        let found = self.pending.partition_point(|entry| entry.key() <= key);
        if found > 0 || self.written == 0 {
            return Ok(Lookup::Known(found.checked_sub(1).map(|last| self.pending[last])));
        }
        Ok(Lookup::InFile { file: file()?, entries: self.written as usize, key })
    }

    pub(crate) fn last(
        &self,
        file: impl FnOnce() -> Result<Arc<DiskFile>, StorageError>,
    ) -> Result<Option<E>, StorageError> {
        match (self.pending.last(), self.written) {
            (Some(last), _) => Ok(Some(*last)),
            (None, 0) => Ok(None),
            (None, written) => {
                Ok(read_entries(&*file()?, ReadMode::Blocking, written as usize - 1, 1)?
                    .first()
                    .copied())
            }
        }
    }

    /// Truncates the index at the first entry that `keep` rejects or whose key does not increase.
    /// The latter indicates a write that a machine crash left incomplete.
    pub(crate) fn truncate(
        &mut self,
        file: &DiskFile,
        keep: impl Fn(&E) -> bool,
    ) -> Result<(), StorageError> {
        self.write(file)?;
        let entries: Vec<E> = read_entries(file, ReadMode::Blocking, 0, self.written as usize)?;
        let mut last = i64::MIN;
        let kept = entries.iter().take_while(|entry| {
            std::mem::replace(&mut last, entry.key()) < entry.key() && keep(entry)
        });
        let kept = kept.count() as u32;
        if kept == self.written {
            return Ok(());
        }
        self.written = kept;
        file.truncate(u64::from(kept) * E::BYTES as u64)
    }
}

/// A lookup in an offset or time index: either its result, or the file that must be searched.
#[derive(Clone, Debug)]
pub(crate) enum Lookup<E> {
    Known(Option<E>),
    InFile { file: Arc<DiskFile>, entries: usize, key: i64 },
}

impl<E: IndexEntry> Lookup<E> {
    pub(crate) fn execute(&self) -> Result<Option<E>, StorageError> {
        self.execute_with(ReadMode::Blocking)
    }

    pub(crate) fn execute_with(&self, mode: ReadMode<'_>) -> Result<Option<E>, StorageError> {
        match self {
            Self::Known(entry) => Ok(*entry),
            Self::InFile { file, entries, key } => find_floor_entry(file, mode, *entries, *key),
        }
    }
}

fn read_entries<E: IndexEntry>(
    file: &DiskFile,
    mode: ReadMode<'_>,
    first: usize,
    count: usize,
) -> Result<Vec<E>, StorageError> {
    let bytes = file.read_with(mode, (first * E::BYTES) as u64, count * E::BYTES)?;
    Ok(bytes.chunks_exact(E::BYTES).map(E::decode).collect())
}

/// Finds the block by binary search in the file, then searches that block in memory.
fn find_floor_entry<E: IndexEntry>(
    file: &DiskFile,
    mode: ReadMode<'_>,
    entries: usize,
    key: i64,
) -> Result<Option<E>, StorageError> {
    let per_block = BLOCK_BYTES / E::BYTES;
    // Binary search for the last block whose first entry is at or below `key`.
    let (mut low, mut high) = (0, entries.div_ceil(per_block));
    while high - low > 1 {
        let middle = (low + high) / 2;
        let first: Vec<E> = read_entries(file, mode, middle * per_block, 1)?;
        match first.first() {
            Some(first) if first.key() <= key => low = middle,
            _ => high = middle,
        }
    }
    let first = low * per_block;
    let block: Vec<E> = read_entries(file, mode, first, per_block.min(entries - first))?;
    let found = block.partition_point(|entry| entry.key() <= key);
    Ok(found.checked_sub(1).map(|last| block[last]))
}
