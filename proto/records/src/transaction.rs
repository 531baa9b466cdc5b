//! Transaction markers, and the filter that a `read_committed` consumer applies (KIP-98).

use std::cmp::Reverse;
use std::collections::BTreeSet;

use bytes::Bytes;

use crate::{BatchBuilder, BatchHeader, ControlRecord, RecordIter};

/// The decompression limit for a control batch, whose record has a few bytes.
const CONTROL_BYTES_MAX: usize = 64 * 1024;

/// The producer id of the barrier: the abort marker that ends all producers of a mirrored log.
pub const BARRIER_PRODUCER_ID: i64 = i64::MAX;
/// The coordinator epoch of the barrier, and of the aborts that precede it.
pub const PROMOTION_COORDINATOR_EPOCH: i32 = i32::MAX;

/// Ends a producer's transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub coordinator_epoch: i32,
    pub commit: bool,
    /// The transaction protocol version, which selects how the leader validates the marker. It is
    /// not written to the log.
    pub transaction_version: i8,
}

impl Marker {
    /// Whether the marker has a higher producer epoch than the transaction that it ends (KIP-890).
    pub fn bumps_epoch(&self) -> bool {
        self.transaction_version >= 2
    }

    /// Encodes this transaction marker as a control batch with base offset 0.
    pub fn to_batch(&self, timestamp_ms: i64) -> Bytes {
        let mut builder = BatchBuilder::new(0);
        (builder.producer_id, builder.producer_epoch) = (self.producer_id, self.producer_epoch);
        (builder.is_transactional, builder.is_control) = (true, true);
        // The control record's key and value each start with a two-byte version, which is 0.
        let key = [0, 0, 0, u8::from(self.commit)];
        let mut value = [0; 6];
        value[2..].copy_from_slice(&self.coordinator_epoch.to_be_bytes());
        builder.push_next(timestamp_ms, Some(&key), Some(&value));
        builder.build().expect("one small record fits a batch")
    }
}

impl BatchHeader {
    pub fn is_barrier(&self) -> bool {
        self.producer_id == BARRIER_PRODUCER_ID && self.is_control()
    }
}

impl ControlRecord {
    /// The record of a control batch. `None` if it is malformed or compaction has removed it.
    pub fn of_batch(batch: &Bytes) -> Option<Self> {
        let record = RecordIter::new(batch, CONTROL_BYTES_MAX).ok()?.next()?.ok()?;
        Self::parse(&record).ok()
    }
}

/// Recognizes the aborted batches in one partition of a Fetch response.
#[derive(Debug, Default)]
pub struct AbortFilter {
    /// The (producer id, first offset) of each aborted transaction that starts after the batches
    /// seen so far, in descending order of first offset.
    upcoming: Vec<(i64, i64)>,
    /// Producers whose current transaction is aborted.
    current: BTreeSet<i64>,
}

impl AbortFilter {
    /// Creates a filter from the producer id and first offset of each aborted transaction.
    pub fn new(aborted: impl IntoIterator<Item = (i64, i64)>) -> Self {
        let mut upcoming: Vec<_> = aborted.into_iter().collect();
        upcoming.sort_unstable_by_key(|(_, first_offset)| Reverse(*first_offset));
        Self { upcoming, current: BTreeSet::new() }
    }

    /// Whether a batch belongs to an aborted transaction. Call it for every batch in order,
    /// including control batches, for which it returns false.
    pub fn is_aborted(&mut self, header: &BatchHeader, batch: &Bytes) -> bool {
        while let Some((producer_id, _)) = self.upcoming.pop_if(|it| it.1 <= header.last_offset()) {
            self.current.insert(producer_id);
        }
        if !header.is_control() {
            return header.is_transactional() && self.current.contains(&header.producer_id);
        }
        if matches!(ControlRecord::of_batch(batch), Some(ControlRecord::Abort { .. })) {
            self.current.remove(&header.producer_id);
        }
        false
    }
}
