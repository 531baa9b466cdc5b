//! Reads from a log. Recent batches come from an in-memory cache (the tail cache) without copying.
//! For older batches, this module prepares a disk read that runs without any lock.

mod region;

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::{Buf, Bytes};
use records::{BatchError, BatchHeader, HEADER_BYTES, batches};

pub use self::region::SegmentRegion;
use crate::disk::{DiskFile, ReadMode, StorageError};
use crate::epochs::LeaderEpochCache;
use crate::index::{Lookup, OffsetEntry};
use crate::log::Log;
use crate::segment::{
    BatchVerifier, IntegrityScanner, ScanItem, missing_tail_error, warn_of_corrupt_index,
};
use crate::shared::SharedLogResources;

/// The size of the reads that scan from an index entry to the requested offset.
const SLACK_BYTES: usize = 16 * 1024;
/// Batches are verified in pieces of this size, which stay in the CPU's cache.
const PIECE_BYTES: usize = 128 << 10;
/// The upper limit of a disk read, whatever the fetch size. A larger batch is still read whole.
const COLD_BYTES_MAX: usize = 64 << 20;

/// The maximum number of segments that one disk read searches.
const EXTENTS_MAX: usize = 2;

/// The result of planning a read: cached batches, or a disk read to execute.
#[derive(Debug)]
pub enum PlannedRead {
    /// Batches from the in-memory cache of recent appends, in order. Empty if there is nothing to
    /// read.
    Tail(Vec<Bytes>),
    /// A disk read, to be executed without the partition's lock.
    Cold(DiskRead),
}

impl PlannedRead {
    /// Returns the batches, reading them from disk if necessary.
    pub fn execute(self) -> Result<Vec<Bytes>, ReadError> {
        match self {
            Self::Tail(chunks) => Ok(chunks),
            Self::Cold(cold) => {
                let bytes = cold.execute()?;
                Ok(if bytes.is_empty() { Vec::new() } else { vec![bytes] })
            }
        }
    }
}

/// Why a read failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// `OFFSET_OUT_OF_RANGE`: the requested offset is outside the log.
    #[error("offset {from} is outside {log_start_offset}..={log_end_offset}")]
    OffsetOutOfRange { from: i64, log_start_offset: i64, log_end_offset: i64 },
    /// `CORRUPT_MESSAGE`: the file is corrupt at the record at `offset`. Other replicas may have an
    /// intact copy.
    #[error("{} at byte {position}, offset {offset}: {error}", path.display())]
    Corrupt { path: PathBuf, position: u64, offset: i64, error: BatchError },
    /// `KAFKA_STORAGE_ERROR`: a file system call failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// The offset and size limits of a read.
#[derive(Clone, Copy, Debug)]
struct ReadBounds {
    from: i64,
    /// The read returns only batches that end before this offset.
    limit_offset: i64,
    bytes_max: usize,
    at_least_one: bool,
}

impl ReadBounds {
    /// Selects the batches in `bytes` that are within the read's offset and size limits. Returns
    /// their byte range, and whether the read may continue after `bytes`. `bytes` must start with a
    /// batch.
    fn select_batches(&self, bytes: &[u8]) -> Result<(Range<usize>, bool), BatchError> {
        let mut start = None;
        let mut end = 0;
        for batch in batches(bytes) {
            let (range, header) = match batch {
                Err(BatchError::Incomplete { .. }) => break,
                // Return the valid batches before the corrupt one. The next read starts at the
                // corrupt batch and reports the error.
                Err(_) if start.is_some() => break,
                batch => batch?,
            };
            if header.last_offset() < self.from {
                end = range.end;
                continue;
            }
            let first = *start.get_or_insert(range.start);
            let fits =
                range.end - first <= self.bytes_max || self.at_least_one && first == range.start;
            if header.last_offset() >= self.limit_offset || !fits {
                return Ok((first..range.start, false));
            }
            end = range.end;
        }
        Ok((start.unwrap_or(end)..end, true))
    }
}

impl Log {
    /// Reads whole batches, starting with the one that contains `from`, up to `max_bytes`. Only
    /// batches that end before `limit_offset` (the high watermark or the log end offset) are
    /// visible. With `at_least_one_batch`, the first batch is returned even if it exceeds
    /// `max_bytes`.
    pub fn plan_read(
        &self,
        from: i64,
        max_bytes: usize,
        limit_offset: i64,
        at_least_one_batch: bool,
    ) -> Result<PlannedRead, ReadError> {
        let (log_start_offset, log_end_offset) = (self.log_start_offset, self.log_end_offset);
        if from < log_start_offset || from > log_end_offset {
            return Err(ReadError::OffsetOutOfRange { from, log_start_offset, log_end_offset });
        }
        let limit_offset = limit_offset.min(log_end_offset);
        if from >= limit_offset || max_bytes == 0 && !at_least_one_batch {
            return Ok(PlannedRead::Tail(Vec::new()));
        }
        let bounds = ReadBounds {
            from,
            limit_offset,
            bytes_max: max_bytes,
            at_least_one: at_least_one_batch,
        };
        match self.read_from_tail_cache(bounds) {
            Some(chunks) => Ok(PlannedRead::Tail(chunks)),
            None => Ok(PlannedRead::Cold(self.plan_disk_read(bounds)?)),
        }
    }

    fn read_from_tail_cache(&self, mut bounds: ReadBounds) -> Option<Vec<Bytes>> {
        let (from, limit_offset, bytes_max) = (bounds.from, bounds.limit_offset, bounds.bytes_max);
        let mut bytes = 0;
        let entries = self.tail.entries_from(from, |entry| {
            // Do not count the first cache entry toward the size limit if it starts before `from`,
            // because the read may return only part of it.
            let enough = bytes > bytes_max || entry.base_offset >= limit_offset;
            bytes += if entry.base_offset < from { 0 } else { entry.bytes.len() };
            enough
        })?;
        let mut chunks = Vec::with_capacity(entries.len());
        for entry in entries {
            let whole = entry.base_offset >= from
                && entry.last_offset < limit_offset
                && entry.bytes.len() <= bounds.bytes_max;
            let (chunk, more) = match whole {
                true => (entry.bytes, true),
                false => {
                    let cut = bounds.select_batches(&entry.bytes);
                    let (range, more) = cut.expect("what is in the tail was checked before");
                    (entry.bytes.slice(range), more)
                }
            };
            if !chunk.is_empty() {
                bounds.bytes_max = bounds.bytes_max.saturating_sub(chunk.len());
                bounds.at_least_one = false;
                chunks.push(chunk);
            }
            if !more {
                break;
            }
        }
        Some(chunks)
    }

    fn plan_disk_read(&self, bounds: ReadBounds) -> Result<DiskRead, StorageError> {
        let first = self
            .segments
            .partition_point(|segment| segment.base_offset <= bounds.from)
            .saturating_sub(1);
        let mut extents = Vec::with_capacity(2);
        // Compaction may have removed the rest of a segment. The read then continues in the next
        // non-empty one.
        for (index, segment) in self.segments.iter().enumerate().skip(first) {
            let is_contiguous = self.must_end_at_next_segment(index);
            if segment.size == 0 && !is_contiguous {
                continue;
            }
            let next = self.segments.get(index + 1);
            let end_offset = next.map_or(self.log_end_offset, |next| next.base_offset);
            let start = match extents.is_empty() {
                true => segment.plan_offset_lookup(&self.location, bounds.from)?,
                false => Lookup::Known(None),
            };
            let file = match segment.log_file(&self.location) {
                // If this later segment cannot be opened, read only the first one. A read that
                // starts in the later segment reports the error.
                Err(_) if !extents.is_empty() => break,
                file => file?,
            };
            extents.push(SegmentExtent {
                file,
                start,
                end: segment.size,
                offsets: segment.base_offset..end_offset,
                epochs: self.epochs.covering(segment.base_offset..end_offset),
                is_contiguous,
                may_have_gaps: self.may_have_gaps(),
            });
            if extents.len() == EXTENTS_MAX {
                break;
            }
        }
        let last_visible = (bounds.limit_offset <= self.segment_end_offset(first))
            .then(|| {
                self.segments[first]
                    .plan_offset_lookup(&self.location, bounds.limit_offset - 1)
                    .ok()
            })
            .flatten();
        Ok(DiskRead {
            extents,
            last_visible,
            bounds,
            shared: self.location.shared.clone(),
            is_truncated: self.truncations.flag(),
        })
    }
}

/// A segment file for a disk read, limited to the batches that were complete when the read was
/// planned.
#[derive(Clone, Debug)]
struct SegmentExtent {
    file: Arc<DiskFile>,
    /// The index lookup that yields the position at which to start scanning.
    start: Lookup<OffsetEntry>,
    end: u32,
    /// The segment's offset range, from its base offset to that of the next segment.
    offsets: Range<i64>,
    epochs: LeaderEpochCache,
    /// Whether an offset gap between this segment and the next one means that records are lost.
    is_contiguous: bool,
    may_have_gaps: bool,
}

/// A disk read, planned under the partition's lock and executed without it. It keeps its files
/// open, so that retention and compaction do not affect it.
#[derive(Clone, Debug)]
pub struct DiskRead {
    extents: Vec<SegmentExtent>,
    /// The index lookup for the last offset that the reader may see (`limit_offset - 1`). `None`
    /// unless that offset is in the first segment of the read.
    last_visible: Option<Lookup<OffsetEntry>>,
    bounds: ReadBounds,
    shared: Arc<SharedLogResources>,
    is_truncated: Arc<AtomicBool>,
}

impl DiskRead {
    /// An exclusive upper bound on the offsets in the result.
    pub(crate) fn end_offset_max(&self) -> i64 {
        self.extents.last().map_or(0, |extent| extent.offsets.end).min(self.bounds.limit_offset)
    }

    /// Reads the batches and checks their CRCs.
    pub fn execute(&self) -> Result<Bytes, ReadError> {
        self.execute_with(ReadMode::Pooled(&self.shared.buffers))
    }

    /// Like [`Self::execute`], but never waits for the disk. `None` if it would have to, and after
    /// any error.
    pub fn execute_if_cached(&self) -> Option<Bytes> {
        self.execute_with(ReadMode::CachedOnly(&self.shared.buffers)).ok()
    }

    fn execute_with(&self, mode: ReadMode<'_>) -> Result<Bytes, ReadError> {
        for extent in &self.extents {
            if let Some(bytes) = self.read_extent(extent, extent.start.execute_with(mode)?, mode)? {
                return Ok(bytes);
            }
        }
        Ok(Bytes::new())
    }

    /// Reads batches from one segment, starting the search at the offset index `entry`, if any.
    /// Returns `None` if all batches of the segment are below the requested offset.
    fn read_extent(
        &self,
        extent: &SegmentExtent,
        entry: Option<OffsetEntry>,
        mode: ReadMode<'_>,
    ) -> Result<Option<Bytes>, ReadError> {
        match self.read_from_entry(extent, entry, mode) {
            // The search trusts the headers that it passes, so an earlier batch may be the cause.
            Err(error @ ReadError::Corrupt { .. }) if !matches!(mode, ReadMode::CachedOnly(_)) => {
                let start = entry.map_or(0, |entry| entry.position.min(extent.end));
                let intact = extent.find_intact_batch(start, self.bounds.from)?.ok_or(error)?;
                self.read_from_entry(extent, Some(intact), mode)
            }
            read => read,
        }
    }

    /// Finds the batch with the requested offset, in reads of `search_bytes` from `entry` on.
    fn find_first_batch<'a>(
        &self,
        extent: &'a SegmentExtent,
        entry: Option<OffsetEntry>,
        mode: ReadMode<'a>,
        search_bytes: usize,
    ) -> Result<Search<'a>, ReadError> {
        let from = self.bounds.from;
        let start = entry.map_or(0, |entry| entry.position.min(extent.end));
        // Check the first batch's base offset against its index entry, because the scan reads no
        // earlier batch to check it against.
        let indexed = entry.map(|it| extent.offsets.start + i64::from(it.relative_offset));
        let indexed = indexed.filter(|_| start > 0);
        let mut cursor = BatchCursor::new(extent, mode, from, start, search_bytes)?;
        if indexed.is_some_and(|it| !cursor.matches_index_entry(it)) {
            return Ok(Search::IndexMismatch);
        }
        let mut verifier = extent.verifier();
        loop {
            let (passed, at) = (verifier.offsets.start, cursor.at);
            let header = match cursor.header()? {
                Some(header) => header,
                None if extent.is_contiguous && !verifier.offsets.is_empty() => {
                    let error = missing_tail_error(verifier.offsets.end);
                    return Err(extent.corruption_error(at, from, error));
                }
                None => return Ok(Search::EndOfSegment),
            };
            verifier.check_offsets(&header).map_err(|it| extent.corruption_error(at, from, it))?;
            verifier.advance_past(&header);
            if header.base_offset > from && indexed.is_some_and(|it| passed <= it) {
                return Ok(Search::IndexMismatch);
            }
            if header.last_offset() >= from {
                // If the offset index pointed directly at this batch, the batch's offsets are
                // already verified, and the previous batch's end is unknown.
                let is_indexed = indexed.is_some() && at == start;
                let passed = if is_indexed { from.min(header.base_offset) } else { passed };
                return Ok(Search::Found(FirstBatch { cursor, header, passed }));
            }
            cursor.skip(header.size_bytes());
        }
    }

    fn read_from_entry(
        &self,
        extent: &SegmentExtent,
        entry: Option<OffsetEntry>,
        mode: ReadMode<'_>,
    ) -> Result<Option<Bytes>, ReadError> {
        let bytes_max = self.bounds.bytes_max.min(COLD_BYTES_MAX);
        let from = self.bounds.from;
        // For a large read, first locate the requested batch with small reads, because the index
        // entry may point to a large batch that precedes it.
        let search_bytes =
            if bytes_max > SLACK_BYTES { SLACK_BYTES } else { bytes_max + SLACK_BYTES };
        let FirstBatch { cursor: mut buffer, header: first, passed } =
            match self.find_first_batch(extent, entry, mode, search_bytes)? {
                Search::Found(first) => first,
                Search::EndOfSegment => return Ok(None),
                Search::IndexMismatch => return self.read_without_index(extent, mode),
            };
        let wanted_bytes = first.size_bytes().max(bytes_max).min((extent.end - buffer.at) as usize);
        if buffer.bytes().len() < wanted_bytes {
            buffer.refill(wanted_bytes)?;
        }
        let (needs, has) = (first.size_bytes(), buffer.bytes().len());
        if has < needs {
            // The file has become shorter than the segment.
            let error = BatchError::Incomplete { at: 0, needs, has };
            return Err(extent.corruption_error(buffer.at, from, error));
        }
        let bounds = ReadBounds { bytes_max, ..self.bounds };
        let cut = bounds.select_batches(buffer.bytes());
        let (range, _) = cut.map_err(|error| extent.corruption_error(buffer.at, from, error))?;
        let (bytes, start) = (buffer.bytes().clone(), buffer.at);
        match buffer.verify(passed, start + range.end as u32) {
            // The next read starts at the corrupt batch, and reports the error.
            (end, Some(error)) if end == start => Err(error),
            (end, _) => Ok(Some(bytes.slice(..(end - start) as usize))),
        }
    }

    /// Reads the segment from its start, because an index entry contradicts the batches. The order
    /// of the batches then shows whether the index or the log is corrupt.
    fn read_without_index(
        &self,
        extent: &SegmentExtent,
        mode: ReadMode<'_>,
    ) -> Result<Option<Bytes>, ReadError> {
        if matches!(mode, ReadMode::CachedOnly(_)) {
            // Fail this non-blocking read with `WouldBlock`: scanning the segment from its start
            // may be slow, so a blocking read must do it.
            let error = std::io::ErrorKind::WouldBlock.into();
            return Err(StorageError::new("read", extent.file.path(), error).into());
        }
        self.read_extent(extent, None, mode).inspect(|_| warn_of_corrupt_index(extent.file.path()))
    }
}

/// The result of the search for the batch with the requested offset.
enum Search<'a> {
    Found(FirstBatch<'a>),
    EndOfSegment,
    /// The index entry contradicts the batches.
    IndexMismatch,
}

struct FirstBatch<'a> {
    cursor: BatchCursor<'a>,
    header: BatchHeader,
    /// The end offset of the batch before it.
    passed: i64,
}

/// A read buffer over a segment file, positioned at the start of a batch.
struct BatchCursor<'a> {
    extent: &'a SegmentExtent,
    mode: ReadMode<'a>,
    /// The requested offset.
    from: i64,
    /// The file position of the current batch.
    at: u32,
    bytes: Bytes,
    read_bytes: usize,
}

impl<'a> BatchCursor<'a> {
    fn new(
        extent: &'a SegmentExtent,
        mode: ReadMode<'a>,
        from: i64,
        at: u32,
        read_bytes: usize,
    ) -> Result<Self, StorageError> {
        let mut buffer = Self { extent, mode, from, at, bytes: Bytes::new(), read_bytes };
        buffer.refill(read_bytes)?;
        Ok(buffer)
    }

    fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    fn refill(&mut self, len: usize) -> Result<(), StorageError> {
        let len = len.min((self.extent.end - self.at) as usize);
        self.bytes = self.extent.file.read_with(self.mode, self.at.into(), len)?;
        Ok(())
    }

    /// The header of the current batch, or `None` at the end of the segment.
    fn header(&mut self) -> Result<Option<BatchHeader>, ReadError> {
        if self.at >= self.extent.end {
            return Ok(None);
        }
        if self.bytes.len() < HEADER_BYTES {
            self.refill(self.read_bytes)?;
        }
        let corrupt = |error| self.extent.corruption_error(self.at, self.from, error);
        let header = BatchHeader::parse(&self.bytes).map_err(corrupt)?;
        let (needs, has) = (header.size_bytes(), (self.extent.end - self.at) as usize);
        match needs > has {
            true => Err(corrupt(BatchError::Incomplete { at: 0, needs, has })),
            false => Ok(Some(header)),
        }
    }

    /// Verifies the whole batches below the file position `end_max`, with their leader epochs. The
    /// batch before them ends at offset `passed`. Returns the position after the last intact one,
    /// and the error if a corrupt one follows it.
    fn verify(&mut self, passed: i64, end_max: u32) -> (u32, Option<ReadError>) {
        let (mut verifier, mut end) = (self.extent.verifier(), self.at);
        verifier.offsets.start = verifier.offsets.start.max(passed);
        let mut verify_all = || {
            while self.at < end_max
                && let Some(header) = self.header()?
                && header.size_bytes() <= (end_max - self.at) as usize
            {
                self.verify_and_skip(&header, &verifier, end_max)?;
                verifier.advance_past(&header);
                end = self.at;
            }
            Ok(())
        };
        let error = verify_all().err();
        (end, error)
    }

    fn verify_and_skip(
        &mut self,
        header: &BatchHeader,
        verifier: &BatchVerifier,
        end_max: u32,
    ) -> Result<(), ReadError> {
        let (extent, at, from, size) = (self.extent, self.at, self.from, header.size_bytes());
        let corrupt = |error| extent.corruption_error(at, from, error);
        if self.bytes.len() < size {
            let piece = PIECE_BYTES.min((end_max - at) as usize) / size * size;
            self.refill(piece.max(size) + HEADER_BYTES)?;
        }
        let incomplete = BatchError::Incomplete { at: 0, needs: size, has: self.bytes.len() };
        let batch = self.bytes.get(..size).ok_or(incomplete).map_err(corrupt)?;
        verifier.check(header, batch).map_err(corrupt)?;
        extent.epochs.check_batch_epoch(header).map_err(corrupt)?;
        self.skip(size);
        if !verifier.follows_gap(header) {
            return Ok(());
        }
        self.read_bytes = HEADER_BYTES;
        let (next, is_next_corrupt) = match self.header() {
            Ok(next) => (next, false),
            Err(ReadError::Corrupt { .. }) => (None, true),
            Err(error) => return Err(error),
        };
        match verifier.doubts(header, next.as_ref(), is_next_corrupt) {
            true => {
                Err(corrupt(BatchError::Corrupt(format!("base offset {}", header.base_offset))))
            }
            false => Ok(()),
        }
    }

    /// Whether the current batch matches its offset index entry, whose offset is `indexed`. There
    /// are two valid cases:
    /// - The batch ends at or before `indexed`. Kafka indexes the first batch of an append with the
    ///   append's last offset.
    /// - The batch starts at `indexed`. Such an entry is written for a batch that follows corrupt
    ///   bytes.
    fn matches_index_entry(&mut self, indexed: i64) -> bool {
        matches!(self.header(), Ok(Some(it)) if it.last_offset() <= indexed || it.base_offset == indexed)
    }

    fn skip(&mut self, len: usize) {
        self.at += len as u32;
        self.bytes.advance(len.min(self.bytes.len()));
    }
}

impl SegmentExtent {
    /// Verifies the batches from `position` on. Returns an index entry for the one with `offset`,
    /// if it is intact.
    fn find_intact_batch(
        &self,
        position: u32,
        offset: i64,
    ) -> Result<Option<OffsetEntry>, StorageError> {
        let batches = IntegrityScanner::new(self.file.clone(), self.end, self.offsets.clone())?;
        let mut batches = batches.allowing_gaps(self.may_have_gaps).starting_at(position);
        while batches.remaining_offsets().start <= offset
            && let Some(item) = batches.next()?
        {
            if let ScanItem::Batch(position, header, _) = item
                && (header.base_offset..header.next_offset()).contains(&offset)
            {
                let relative_offset = (header.base_offset - self.offsets.start) as u32;
                return Ok(Some(OffsetEntry { relative_offset, position }));
            }
        }
        Ok(None)
    }

    fn verifier(&self) -> BatchVerifier {
        BatchVerifier { offsets: self.offsets.clone(), may_have_gaps: self.may_have_gaps }
    }

    fn corruption_error(&self, position: u32, offset: i64, error: BatchError) -> ReadError {
        // Report an offset within this segment. The requested offset may belong to an earlier
        // segment that compaction has emptied.
        let (path, offset) = (self.file.path().to_owned(), offset.max(self.offsets.start));
        ReadError::Corrupt { path, position: position.into(), offset, error }
    }
}
