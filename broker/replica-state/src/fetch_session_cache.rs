//! The fetch sessions of all readers of a broker, in a bounded number of slots (KIP-227).

use std::collections::HashMap;

/// How long a fetch session must be idle before it can be evicted (Kafka's
/// `min.incremental.fetch.session.eviction.ms`). A follower can evict a client's session at any
/// time.
const EVICTION_MIN_MS: i64 = 120_000;
/// A client's session is removed after this time without a fetch.
const IDLE_MAX_MS: i64 = 300_000;

/// Sessions by id, at most `max.incremental.fetch.session.cache.slots`. The limit may be exceeded
/// briefly when many readers create sessions at the same time.
#[derive(Debug)]
pub struct SessionCache<S> {
    slots_max: usize,
    /// How many more partitions fit within the limit that all clients' fetch sessions share.
    free_partitions: usize,
    next_id: i32,
    slots: HashMap<i32, Slot<S>>,
}

#[derive(Debug)]
struct Slot<S> {
    session: S,
    /// Whether the session belongs to a follower. If so, it is never evicted for a client's
    /// session.
    follower: bool,
    last_used_ms: i64,
    /// The number of partitions that this session counts toward the limit for all client sessions.
    partitions: usize,
}

impl<S: Clone> SessionCache<S> {
    /// Creates an empty cache. `seed` must be random, so that session ids from before a restart are
    /// not valid by accident.
    pub fn new(slots_max: usize, partitions_max: usize, seed: i32) -> Self {
        Self {
            slots_max,
            free_partitions: partitions_max,
            next_id: seed & 0x3fff_ffff,
            slots: HashMap::new(),
        }
    }

    /// Returns an id for a new session, evicting others if necessary. `None` if the cache is full
    /// and no session can be evicted.
    pub fn allocate_id_evicting_if_full(&mut self, follower: bool, now_ms: i64) -> Option<i32> {
        while self.slots.len() >= self.slots_max {
            let evictable = |slot: &Slot<S>| {
                now_ms - slot.last_used_ms > EVICTION_MIN_MS || follower && !slot.follower
            };
            let candidates = self.slots.iter().filter(|(_, slot)| evictable(slot));
            let oldest = candidates.min_by_key(|(id, slot)| (slot.last_used_ms, **id));
            let oldest = oldest.map(|(id, _)| *id)?;
            self.remove(oldest);
        }
        loop {
            self.next_id = self.next_id.wrapping_add(1) & i32::MAX;
            if self.next_id != 0 && !self.slots.contains_key(&self.next_id) {
                return Some(self.next_id);
            }
        }
    }

    pub fn insert(&mut self, id: i32, session: S, follower: bool, now_ms: i64) {
        self.slots.insert(id, Slot { session, follower, last_used_ms: now_ms, partitions: 0 });
    }

    pub fn get_and_touch(&mut self, id: i32, now_ms: i64) -> Option<S> {
        let slot = self.slots.get_mut(&id)?;
        slot.last_used_ms = now_ms;
        Some(slot.session.clone())
    }

    pub fn remove(&mut self, id: i32) {
        self.free_partitions += self.slots.remove(&id).map_or(0, |slot| slot.partitions);
    }

    /// Updates the partition count of a client's fetch session. If that exceeds the partition limit
    /// for all client sessions, removes the session and returns false.
    pub fn resize_or_evict(&mut self, id: i32, partitions: usize) -> bool {
        let Some(slot) = self.slots.get_mut(&id) else { return false };
        let Some(free) = (self.free_partitions + slot.partitions).checked_sub(partitions) else {
            self.remove(id);
            return false;
        };
        (self.free_partitions, slot.partitions) = (free, partitions);
        true
    }

    pub fn remove_idle_client_sessions(&mut self, now_ms: i64) {
        let idle = self
            .slots
            .extract_if(|_, slot| !slot.follower && now_ms - slot.last_used_ms > IDLE_MAX_MS);
        self.free_partitions += idle.map(|(_, slot)| slot.partitions).sum::<usize>();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_sessions_share_a_partition_limit_and_idle_ones_expire() {
        let mut cache = SessionCache::new(10, 100, 0);
        (1..=3).for_each(|id| cache.insert(id, (), id == 3, 0));
        assert!(cache.resize_or_evict(1, 60) && cache.resize_or_evict(2, 40));
        assert!(!cache.resize_or_evict(2, 41) && cache.get_and_touch(2, 0).is_none());
        cache.insert(4, (), false, IDLE_MAX_MS);
        cache.remove_idle_client_sessions(IDLE_MAX_MS + 1);
        assert!(cache.resize_or_evict(4, 100));
        assert_eq!(
            [1, 3].map(|id| cache.get_and_touch(id, 0)),
            [None, Some(())],
            "the follower's stays"
        );
    }
}
