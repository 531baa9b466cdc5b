//! Tracks the transactions that limit the last stable offset: open ones, and those whose marker is
//! not replicated yet.
//!
//! Producer snapshots have Kafka's format, which lists only open transactions. So after a restart,
//! a transaction whose marker is not replicated yet counts as stable. Reads stay correct, because
//! the coordinator makes the outcome durable before it sends any marker.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use mutants::Mutant;

#[derive(Clone, Debug, Default)]
pub(crate) struct UnstableTransactions {
    /// The start time of each open transaction, by first offset.
    open: BTreeMap<i64, i64>,
    /// The offset ranges of completed transactions, from the first record to the marker, sorted by
    /// both start and end. A range inside another is omitted: it never determines the last stable
    /// offset.
    ended: VecDeque<Range<i64>>,
}

impl UnstableTransactions {
    pub(crate) fn begin(&mut self, first_offset: i64, now_ms: i64) {
        self.open.insert(first_offset, now_ms);
    }

    pub(crate) fn end(&mut self, first_offset: i64, marker_offset: i64) {
        self.open.remove(&first_offset);
        while self.ended.pop_back_if(|it| it.start >= first_offset).is_some() {}
        if !mutants::active(Mutant::LsoPassesUnreplicatedMarker) {
            self.ended.push_back(first_offset..marker_offset);
        }
    }

    pub(crate) fn first_open_offset(&self) -> Option<i64> {
        self.open.keys().next().copied()
    }

    pub(crate) fn oldest_start_ms(&self) -> Option<i64> {
        self.open.values().min().copied()
    }

    pub(crate) fn first_unstable_offset(&self, high_watermark: i64) -> Option<i64> {
        let unreplicated = self.ended.get(self.ended.partition_point(|it| it.end < high_watermark));
        unreplicated.map(|it| it.start).into_iter().chain(self.first_open_offset()).min()
    }

    pub(crate) fn forget_replicated(&mut self, high_watermark: i64) {
        while self.ended.pop_front_if(|it| it.end < high_watermark).is_some() {
            // Release spare capacity, because log recovery may have added millions of entries.
            self.ended.shrink_to(self.ended.len().next_power_of_two().max(16) * 4);
        }
    }

    /// Copies from `previous` the transactions that ended below `offset`, because a producer
    /// snapshot at that offset does not list them.
    pub(crate) fn copy_ended_below(&mut self, previous: &Self, offset: i64) {
        self.ended = previous.ended.iter().filter(|it| it.end < offset).cloned().collect();
    }
}
