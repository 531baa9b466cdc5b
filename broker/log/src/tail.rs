//! The tail cache: an in-memory cache of a log's most recently appended batches, held by reference
//! count.
//!
//! Followers and consumers that are caught up read from this cache instead of the disk. The caches
//! of all partitions share one memory limit. When it is exceeded, the broker evicts the oldest
//! append of any partition, so busy partitions displace idle ones. Each cache is always contiguous
//! and ends at the log end offset. Entries are also evicted after a few seconds, so that an idle
//! broker frees its memory; the page cache serves lagging readers. A log that nobody reads, such as
//! a follower's, caches nothing: its buffers are then reused while they are in the CPU's cache.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use crossbeam_queue::SegQueue;
use util::locks::lock;

/// The memory overhead in bytes of one cached append: its slots in the log's queue and the eviction
/// queue, and a buffer header.
const ENTRY_BYTES: usize = 128;
/// A log's tail cache takes no more batches once this many bytes were appended since the last fetch.
/// The limit is above the five requests of 1 MiB that a producer has in flight by default.
const UNREAD_BYTES_MAX: usize = 6 << 20;
/// How many of the newest cache entries a read searches linearly before it uses binary search.
const RECENT_ENTRIES: usize = 16;

/// The broker-wide eviction queue of cached appends, with their total size. It has no lock, because
/// every append of the broker uses it.
#[derive(Debug, Default)]
pub(crate) struct EvictionQueue {
    /// Each append's cache, sequence number and size.
    appends: SegQueue<(Arc<TailCache>, u64, usize)>,
    /// The bytes of all appends that were ever cached, and of those that were evicted since.
    added: AtomicUsize,
    evicted: AtomicUsize,
    /// `added` at the last call of [`Self::evict_old`].
    old: AtomicUsize,
    bytes_max: usize,
}

impl EvictionQueue {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub(crate) fn bytes(&self) -> usize {
        let evicted = self.evicted.load(Relaxed);
        self.added.load(Relaxed).saturating_sub(evicted)
    }

    /// Counts a newly cached append toward the broker's cache size limit, and evicts the oldest
    /// appends of any partition while the limit is exceeded.
    fn track_append(&self, tail: &Arc<TailCache>, sequence: u64, bytes: usize) {
        let added = self.added.fetch_add(bytes, Relaxed) + bytes;
        self.appends.push((tail.clone(), sequence, bytes));
        self.evict_until(added.saturating_sub(self.bytes_max));
    }

    /// Evicts the batches that were cached before the previous call of this method.
    pub(crate) fn evict_old(&self) {
        self.evict_until(self.old.swap(self.added.load(Relaxed), Relaxed));
    }

    fn evict_until(&self, evicted: usize) {
        while self.evicted.load(Relaxed) < evicted
            && let Some((tail, sequence, bytes)) = self.appends.pop()
        {
            self.evicted.fetch_add(bytes, Relaxed);
            tail.evict(sequence);
        }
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
    unread_bytes: usize,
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
        let mut entries = lock(&self.entries);
        if cost > ring.bytes_max || entries.unread_bytes > UNREAD_BYTES_MAX {
            entries.queue = VecDeque::new();
            return;
        }
        entries.unread_bytes += cost;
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
        let mut entries = lock(&self.entries);
        entries.unread_bytes = 0;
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
    fn a_log_is_cached_only_while_somebody_reads_it() {
        let (ring, tail) = (EvictionQueue::new(1 << 30), Arc::new(TailCache::default()));
        let batch = Bytes::from(vec![0; UNREAD_BYTES_MAX / 2]);
        let push = |offset| tail.push(&ring, offset, offset, batch.clone());
        (0..5).for_each(push);
        assert!(tail.entries_from(4, |_| false).is_none());
        for offset in 5..10 {
            push(offset);
            assert_eq!(tail.entries_from(5, |_| false).unwrap().len() as i64, offset - 4);
        }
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
