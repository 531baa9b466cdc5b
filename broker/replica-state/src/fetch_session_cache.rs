//! The fetch sessions of all readers of a broker, in a bounded number of slots (KIP-227).

use std::collections::HashMap;

/// A session used within this time is not evicted for another one of its kind (Kafka's
/// `min.incremental.fetch.session.eviction.ms`).
const EVICTION_MIN_MS: i64 = 120_000;

/// Sessions by id, at most `max.incremental.fetch.session.cache.slots`. The limit may be exceeded
/// briefly when many readers create sessions at the same time.
#[derive(Debug)]
pub struct SessionCache<S> {
    slots_max: usize,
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
}

impl<S: Clone> SessionCache<S> {
    /// `seed` is random: the ids of an earlier run must not be valid by accident.
    pub fn new(slots_max: usize, seed: i32) -> Self {
        Self { slots_max, next_id: seed & 0x3fff_ffff, slots: HashMap::new() }
    }

    /// Returns an id for a new session, evicting others if necessary. `None` if the cache is full
    /// and no session can be evicted.
    pub fn reserve(&mut self, follower: bool, now_ms: i64) -> Option<i32> {
        while self.slots.len() >= self.slots_max {
            let evictable = |slot: &Slot<S>| {
                now_ms - slot.last_used_ms > EVICTION_MIN_MS || follower && !slot.follower
            };
            let candidates = self.slots.iter().filter(|(_, slot)| evictable(slot));
            let oldest = candidates.min_by_key(|(id, slot)| (slot.last_used_ms, **id));
            let oldest = oldest.map(|(id, _)| *id)?;
            self.slots.remove(&oldest);
        }
        loop {
            self.next_id = self.next_id.wrapping_add(1) & i32::MAX;
            if self.next_id != 0 && !self.slots.contains_key(&self.next_id) {
                return Some(self.next_id);
            }
        }
    }

    pub fn insert(&mut self, id: i32, session: S, follower: bool, now_ms: i64) {
        self.slots.insert(id, Slot { session, follower, last_used_ms: now_ms });
    }

    pub fn get(&mut self, id: i32, now_ms: i64) -> Option<S> {
        let slot = self.slots.get_mut(&id)?;
        slot.last_used_ms = now_ms;
        Some(slot.session.clone())
    }

    pub fn remove(&mut self, id: i32) {
        self.slots.remove(&id);
    }
}
