//! Reads the record batches of a fetch from the log, together with the aborted transactions in that
//! range.

use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use bytes::Bytes;
use kafka::messages::fetch::AbortedTransaction;
use kafka::{Chunks, FileRegion, Piece, RegionFile};
use partition_log::{AbortLookup, PlannedRead, ReadError, SegmentRegion};

/// After reading this many bytes, the fetch yields its network thread to other connections.
const YIELD_BYTES: usize = 256 << 10;

pub struct FetchedRecords {
    pub records: Chunks,
    pub aborted: Vec<AbortedTransaction>,
}

/// Lets a response carry a region of a segment.
struct SentRegion(SegmentRegion);

impl AsFd for SentRegion {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl RegionFile for SentRegion {
    fn is_sendable(&self) -> bool {
        !self.0.is_truncated()
    }
}

/// A read that was planned under the partition's lock, and is executed without it.
pub struct LogRead {
    pub read: PlannedRead,
    pub aborts: AbortLookup,
    /// The fetch offset.
    pub from: i64,
    /// Whether the batches may be sent unchecked, straight from their file.
    pub is_zero_copy: bool,
}

impl LogRead {
    /// Returns the read itself if it needs a file.
    pub fn execute_if_in_memory(self) -> Result<Result<FetchedRecords, ReadError>, Box<Self>> {
        match matches!(self.read, PlannedRead::Cold(_)) || self.aborts.reads_disk() {
            true => Err(Box::new(self)),
            false => Ok(self.execute_blocking()),
        }
    }

    /// Serves page cache hits on the network thread, and other reads on a blocking thread. `None` if
    /// the read panicked.
    pub async fn execute(mut self) -> Option<Result<FetchedRecords, ReadError>> {
        if let PlannedRead::Cold(cold) = &self.read
            && self.is_zero_copy
            && self.aborts.is_empty()
            && let Some(region) = cold.zero_copy_region()
        {
            let region = FileRegion { bytes: region.bytes(), file: Arc::new(SentRegion(region)) };
            let records = Chunks(vec![Piece::File(Box::new(region))]);
            return Some(Ok(FetchedRecords { records, aborted: Vec::new() }));
        }
        if let PlannedRead::Cold(cold) = &self.read
            && crate::blocking::is_multi_threaded()
            && let Some(bytes) = cold.execute_if_cached()
        {
            if bytes.len() >= YIELD_BYTES {
                tokio::task::yield_now().await;
            }
            self.read = PlannedRead::Tail(if bytes.is_empty() { Vec::new() } else { vec![bytes] });
        }
        match self.execute_if_in_memory() {
            Ok(records) => Some(records),
            Err(read) => crate::blocking::run(move || read.execute_blocking()).await.ok(),
        }
    }

    fn execute_blocking(self) -> Result<FetchedRecords, ReadError> {
        let chunks = self.read.execute()?;
        let mut aborted = Vec::new();
        if !self.aborts.is_empty()
            && let Some(end_offset) = chunks.last().and_then(end_offset)
        {
            aborted.extend(self.aborts.execute(self.from..end_offset)?.iter().map(|it| {
                AbortedTransaction { producer_id: it.producer_id, first_offset: it.first_offset }
            }));
        }
        Ok(FetchedRecords { records: Chunks::from_iter(chunks), aborted })
    }
}

/// The offset after the last batch.
pub fn end_offset(batches: &Bytes) -> Option<i64> {
    let (_, header) = records::batches(batches).last()?.ok()?;
    Some(header.next_offset())
}
