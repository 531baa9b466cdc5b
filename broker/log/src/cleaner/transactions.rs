//! Tracks transactions during one pass of the cleaner, like Kafka's `CleanedTransactionMetadata`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use records::BatchHeader;

use crate::abort_index::AbortedTransaction;
use crate::aborted::AbortLookup;
use crate::disk::StorageError;

/// The cleaner loads aborted transactions for a window of this many offsets at a time.
const WINDOW_OFFSETS: i64 = 1 << 18;

pub(super) struct TransactionTracker {
    lookup: AbortLookup,
    window: Range<i64>,
    /// The aborted transactions that overlap the offset range `window`, keyed by producer id and
    /// marker offset.
    aborted: BTreeMap<(i64, i64), AbortedTransaction>,
    /// Producers with a transactional batch since their last marker.
    open: BTreeSet<i64>,
}

impl TransactionTracker {
    pub(super) fn new(lookup: AbortLookup) -> Self {
        Self { lookup, window: 0..0, aborted: BTreeMap::new(), open: BTreeSet::new() }
    }

    /// The aborted transaction that a batch or marker belongs to.
    pub(super) fn aborted_transaction_of(
        &mut self,
        header: &BatchHeader,
    ) -> Result<Option<AbortedTransaction>, StorageError> {
        if !header.is_transactional() {
            return Ok(None);
        }
        let (producer_id, offset) = (header.producer_id, header.last_offset());
        if !self.window.contains(&offset) {
            self.window = offset..offset.saturating_add(WINDOW_OFFSETS);
            let aborted = self.lookup.execute(self.window.clone())?.into_iter();
            self.aborted = aborted.map(|it| ((it.producer_id, it.last_offset), it)).collect();
        }
        let next = self.aborted.range((producer_id, offset)..=(producer_id, i64::MAX)).next();
        Ok(next.map(|(_, it)| *it).filter(|it| it.first_offset <= offset))
    }

    /// Notes that the batch's transaction has data in the log, so that the cleaner keeps the
    /// transaction's marker. The marker is kept even if this pass removes the batch, because a
    /// crash may leave only some of the segments replaced.
    pub(super) fn record_transactional_batch(&mut self, header: &BatchHeader) {
        if header.is_transactional() {
            self.open.insert(header.producer_id);
        }
    }

    /// Returns whether the log still has a batch of the transaction that this marker ends.
    pub(super) fn end_and_check_has_batches(&mut self, marker: &BatchHeader) -> bool {
        self.open.remove(&marker.producer_id)
    }
}
