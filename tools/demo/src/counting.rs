//! Counts frequent keys in bounded memory (lossy counting).
//!
//! Counts are exact until the table is full. Then the less frequent half of the keys is evicted,
//! and an evicted key that returns starts again from zero.

use std::collections::HashMap;
use std::hash::Hash;

/// Counts keys, and evicts the rarest when it is full.
#[derive(Debug, Clone)]
pub(crate) struct BoundedCounter<K> {
    counts: HashMap<K, u64>,
    keys_max: usize,
    floor: u64,
}

impl<K: Hash + Eq> BoundedCounter<K> {
    /// Keeps at most `keys_max` keys. Panics if that is zero.
    pub(crate) fn new(keys_max: usize) -> BoundedCounter<K> {
        assert!(keys_max > 0);
        BoundedCounter { counts: HashMap::new(), keys_max, floor: 0 }
    }

    /// Adds to the count of a key.
    pub(crate) fn add_and_evict_rarest(&mut self, key: K, count: u64) {
        *self.counts.entry(key).or_default() += count;
        while self.counts.len() > self.keys_max {
            // Evict half of the table at once, so that evictions are rare.
            let mut counts: Vec<u64> = self.counts.values().copied().collect();
            let (_, median, _) = counts.select_nth_unstable(self.keys_max / 2);
            let lowest = *median;
            self.floor += lowest;
            self.counts.retain(|_, count| *count > lowest);
        }
    }

    /// The count of a key, 0 if it is unknown or was evicted.
    pub(crate) fn get<Q>(&self, key: &Q) -> u64
    where
        K: std::borrow::Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        self.counts.get(key).copied().unwrap_or(0)
    }

    /// All keys and counts, in no order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, u64)> {
        self.counts.iter().map(|(key, count)| (key, *count))
    }

    /// An upper bound on how much any key's count is too low because of evictions.
    pub(crate) fn max_undercount(&self) -> u64 {
        self.floor
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_undercount_is_bounded_for_a_key_that_is_evicted_repeatedly() {
        let mut counter = BoundedCounter::new(2);
        (0..30).for_each(|round| counter.add_and_evict_rarest(round % 3, 1));
        assert!(counter.get(&0) + counter.max_undercount() >= 10);
    }

    #[test]
    fn frequent_keys_survive_eviction_and_memory_stays_bounded() {
        let mut counter = BoundedCounter::new(100);
        for round in 0..10_000_u64 {
            counter.add_and_evict_rarest(round % 5, 1);
            counter.add_and_evict_rarest(1_000 + round, 1);
            assert!(counter.iter().count() <= 100);
        }
        for frequent in 0..5 {
            assert!(counter.get(&frequent) + counter.max_undercount() >= 2000);
            assert!(counter.get(&frequent) > 1000);
        }
        assert!(counter.max_undercount() > 0);
    }
}
