//! The tail cache: an in-memory cache of a log's most recently appended batches, held by reference
//! count.
//!
//! Followers and consumers that are caught up read from this cache instead of the disk. The caches
//! of all partitions share one memory limit. When it is exceeded, the broker evicts the oldest
//! append of any partition, so busy partitions displace idle ones. Each cache is always contiguous
//! and ends at the log end offset. Entries are also evicted after a few seconds, so that an idle
//! broker frees its memory; the page cache serves lagging readers.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use util::locks::lock;

/// The memory overhead in bytes of one cached append: its slots in the log's queue and the eviction
/// queue, and a buffer header.
const ENTRY_BYTES: usize = 128;
/// How many of the newest cache entries a read searches linearly before it uses binary search.
const RECENT_ENTRIES: usize = 16;

/// The broker-wide eviction queue of cached appends, with their total size.
#[derive(Debug)]
pub(crate) struct EvictionQueue {
    appends: Mutex<CachedAppends>,
    bytes_max: usize,
}

#[derive(Debug, Default)]
struct CachedAppends {
    queue: VecDeque<(Arc<TailCache>, u64, usize)>,
    bytes: usize,
    /// The number of appends cached since the last periodic eviction (`EvictionQueue::evict_old`). The next
    /// periodic eviction keeps only these.
    young: usize,
}

impl EvictionQueue {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { appends: Mutex::default(), bytes_max }
    }

    pub(crate) fn bytes(&self) -> usize {
        lock(&self.appends).bytes
    }

    /// Counts a newly cached append toward the broker's cache size limit, and evicts the oldest
    /// appends of any partition while the limit is exceeded.
    fn track_append(&self, tail: &Arc<TailCache>, sequence: u64, bytes: usize) {
        let mut appends = lock(&self.appends);
        appends.bytes += bytes;
        appends.young += 1;
        appends.queue.push_back((tail.clone(), sequence, bytes));
        let evicted = appends.dequeue_while(|appends| appends.bytes > self.bytes_max);
        drop(appends);
        evict(evicted);
    }

    /// Evicts the batches that were cached before the previous call of this method.
    pub(crate) fn evict_old(&self) {
        let mut appends = lock(&self.appends);
        let evicted = appends.dequeue_while(|appends| appends.queue.len() > appends.young);
        appends.young = 0;
        // Release the capacity that the queue retains from its peak size.
        if appends.queue.is_empty() {
            appends.queue = VecDeque::new();
        }
        drop(appends);
        evict(evicted);
    }
}

impl CachedAppends {
    /// Dequeues the oldest appends while the condition holds.
    fn dequeue_while(&mut self, condition: impl Fn(&Self) -> bool) -> Vec<(Arc<TailCache>, u64)> {
        let mut evicted = Vec::new();
        while condition(self) {
            let Some((tail, sequence, bytes)) = self.queue.pop_front() else { break };
            self.bytes -= bytes;
            evicted.push((tail, sequence));
        }
        evicted
    }
}

fn evict(appends: Vec<(Arc<TailCache>, u64)>) {
    for (tail, sequence) in appends {
        tail.evict(sequence);
    }
}

/// The in-memory cache of one log's most recent batches.
#[derive(Debug, Default)]
pub(crate) struct TailCache {
    entries: Mutex<Entries>,
}

#[derive(Debug, Default)]
struct Entries {
    queue: VecDeque<TailEntry>,
    next_sequence: u64,
}

/// The batches of one append.
#[derive(Clone, Debug)]
pub(crate) struct TailEntry {
    sequence: u64,
    pub(crate) base_offset: i64,
    pub(crate) last_offset: i64,
    pub(crate) bytes: Bytes,
}

impl TailCache {
    /// Caches newly appended batches, which must directly follow the cached ones.
    pub(crate) fn push(
        self: &Arc<Self>,
        ring: &EvictionQueue,
        base_offset: i64,
        last_offset: i64,
        bytes: Bytes,
    ) {
        let cost = bytes.len() + ENTRY_BYTES;
        if cost > ring.bytes_max {
            return self.clear();
        }
        let mut entries = lock(&self.entries);
        let sequence = entries.next_sequence;
        entries.next_sequence += 1;
        entries.queue.push_back(TailEntry { sequence, base_offset, last_offset, bytes });
        drop(entries);
        ring.track_append(self, sequence, cost);
    }

    /// Returns cached appends, starting with the one that contains `offset`, until `enough` returns
    /// true. Returns `None` if the cache starts after `offset`.
    pub(crate) fn entries_from(
        &self,
        offset: i64,
        mut enough: impl FnMut(&TailEntry) -> bool,
    ) -> Option<Vec<TailEntry>> {
        let entries = lock(&self.entries);
        // Report a cache miss for an offset before the first cached batch. The offset may be in a
        // gap or in an evicted batch, and only a disk read can distinguish the two.
        if entries.queue.front().is_none_or(|first| offset < first.base_offset) {
            return None;
        }
        // Search the newest entries linearly first. Most readers are at the log end, and a binary
        // search over many entries misses the CPU cache at every step.
        let recent = entries.queue.iter().rev().take(RECENT_ENTRIES);
        let start = match recent.take_while(|entry| entry.last_offset >= offset).count() {
            RECENT_ENTRIES => entries.queue.partition_point(|entry| entry.last_offset < offset),
            count => entries.queue.len() - count,
        };
        let mut found = Vec::new();
        for entry in entries.queue.range(start..) {
            if enough(entry) {
                break;
            }
            found.push(entry.clone());
        }
        Some(found)
    }

    /// Evicts the entries that start before `offset`, after compaction has rewritten them on disk.
    pub(crate) fn evict_before(&self, offset: i64) {
        let mut entries = lock(&self.entries);
        while entries.queue.front().is_some_and(|entry| entry.base_offset < offset) {
            entries.queue.pop_front();
        }
    }

    /// Empties this log's cache. The entries count toward the broker's cache size limit until they
    /// reach the front of the eviction queue.
    pub(crate) fn clear(&self) {
        lock(&self.entries).queue = VecDeque::new();
    }

    fn evict(&self, sequence: u64) {
        let mut entries = lock(&self.entries);
        while entries.queue.front().is_some_and(|entry| entry.sequence <= sequence) {
            entries.queue.pop_front();
        }
        if entries.queue.is_empty() {
            entries.queue = VecDeque::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offsets(tail: &TailCache) -> Vec<i64> {
        lock(&tail.entries).queue.iter().map(|entry| entry.base_offset).collect()
    }

    #[test]
    fn aging_evicts_entries_older_than_the_previous_call() {
        let (ring, busy, idle) =
            (EvictionQueue::new(1 << 20), Arc::new(TailCache::default()), Arc::default());
        let push = |tail: &Arc<TailCache>, offset| {
            tail.push(&ring, offset, offset, Bytes::from_static(b"batch"));
        };
        push(&busy, 0);
        push(&idle, 0);
        ring.evict_old();
        push(&busy, 1);
        assert_eq!((offsets(&busy), offsets(&idle)), (vec![0, 1], vec![0]));
        ring.evict_old();
        assert_eq!((offsets(&busy), offsets(&idle)), (vec![1], vec![]));
        assert_eq!(ring.bytes(), b"batch".len() + ENTRY_BYTES);
        ring.evict_old();
        assert_eq!((offsets(&busy), ring.bytes()), (vec![], 0));
    }
}
