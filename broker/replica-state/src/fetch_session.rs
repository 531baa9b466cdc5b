//! Fetch sessions (KIP-227). A session stores the partitions of one consumer or follower, so that
//! the cost of a fetch depends only on the partitions that changed.
//!
//! A fetch reads partitions in this order:
//! - Partitions whose records did not fit into the last response.
//! - Partitions whose offsets changed since the last response.
//! - Partitions that returned records in the last response, or that the request names.
//!
//! The first partition always gets one batch, whatever its size, so a busy partition cannot starve
//! another.
//!
//! A full request lists all of its partitions, and they are read in its order. It is treated as a
//! difference from the session: a partition that it lists as before is not read unless it has changed.

use std::collections::HashMap;
use std::hash::Hash;

use mutants::Mutant;

/// The fetch parameters of one partition, from the last request that named it.
#[derive(Clone, Debug, PartialEq)]
pub struct PartitionFetchParams {
    pub fetch_offset: i64,
    pub max_bytes: i32,
    pub current_leader_epoch: i32,
    pub last_fetched_epoch: i32,
    pub log_start: FollowerLogStart,
    /// How far the fetching follower has compacted its log.
    pub compacted_offset: i64,
}

/// The log start offset of a fetching follower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FollowerLogStart {
    pub offset: i64,
    /// Whether the follower keeps records below the leader's log start offset, without serving them.
    pub hides_records: bool,
}

/// One partition of a fetch session. `K` identifies the partition, and `T` is the broker's data for
/// it.
#[derive(Debug)]
pub struct SessionPartition<K, T> {
    pub key: K,
    pub wanted: PartitionFetchParams,
    pub hosted: T,
    /// The high watermark, last stable offset and log start offset of the last response.
    sent_offsets: Option<[i64; 3]>,
    is_suspended: bool,
    /// The value of the counter `Session::round` when this partition was last selected for reading.
    /// Prevents selecting the partition twice at once.
    round: u64,
    /// Its position in `Session::listed`, if it is there.
    position: u32,
}

impl<K, T> SessionPartition<K, T> {
    pub fn sent_offsets(&self) -> Option<[i64; 3]> {
        self.sent_offsets
    }

    /// Whether the high watermark, last stable offset or log start offset has changed since the
    /// last Fetch response.
    pub fn differs_from_sent(&self, offsets: [i64; 3]) -> bool {
        self.sent_offsets != Some(offsets)
    }

    /// Stores the high watermark, last stable offset and log start offset sent in a Fetch response.
    pub fn record_sent(&mut self, offsets: [i64; 3]) {
        self.sent_offsets = Some(offsets);
    }

    /// Excludes this partition from Fetch responses until a request names it again. A follower may
    /// have to sync received records before it reports its new fetch offset, and must not be sent
    /// the same records meanwhile.
    pub fn suspend(&mut self) {
        self.is_suspended = true;
    }
}

/// The outcome of reading one partition in a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadOutcome {
    /// The reader has caught up. The partition is checked again when one of its offsets changes.
    Complete,
    /// The response includes records. The partition is checked again in the next fetch, because
    /// only a higher fetch offset confirms that they arrived.
    Served,
    /// Records are available, but did not fit into this response.
    LeftOut,
}

/// The partitions of one fetch session, each with an index that is local to the session. The index
/// of a forgotten partition is used again.
#[derive(Debug)]
pub struct Session<K, T> {
    slots: Vec<Option<SessionPartition<K, T>>>,
    free: Vec<u32>,
    by_key: HashMap<K, u32>,
    /// The partition that a request named last. The next one is usually the same or its neighbor.
    last_named: u32,
    /// Counts the calls of [`Session::select_partitions_to_read`], so that each call selects a
    /// partition only once.
    round: u64,
    left_out: Vec<u32>,
    /// The partitions that returned records in the last fetch, or that the current request names.
    hot: Vec<u32>,
    /// The partitions of the current request in its order, if it is a full one.
    listed: Vec<u32>,
}

impl<K, T> Default for Session<K, T> {
    fn default() -> Self {
        Self {
            slots: Vec::new(),
            free: Vec::new(),
            by_key: HashMap::new(),
            last_named: 0,
            round: 0,
            left_out: Vec::new(),
            hot: Vec::new(),
            listed: Vec::new(),
        }
    }
}

impl<K: Clone + Eq + Hash, T> Session<K, T> {
    /// Begins the next request. After a full one's partitions, call [`Self::forget_unlisted`].
    pub fn begin_request(&mut self) {
        self.listed.clear();
    }

    /// Adds a partition of an incremental request or updates its fetch parameters, so that the
    /// current fetch reads it. `host` gets the index of a new partition.
    pub fn add_or_update(
        &mut self,
        key: &K,
        wanted: PartitionFetchParams,
        host: impl FnOnce(u32) -> T,
    ) {
        let (index, entry) = self.find_or_add(key, &wanted, host);
        (entry.wanted, entry.is_suspended) = (wanted, false);
        self.hot.push(index);
    }

    /// Like [`Self::add_or_update`], for a partition of a full request.
    pub fn list(&mut self, key: &K, wanted: PartitionFetchParams, host: impl FnOnce(u32) -> T) {
        let (index, entry) = self.find_or_add(key, &wanted, host);
        if entry.sent_offsets.is_none() || entry.wanted != wanted {
            entry.wanted = wanted;
            self.hot.push(index);
        }
        if let Some(entry) = &mut self.slots[index as usize]
            && self.listed.get(entry.position as usize) != Some(&index)
        {
            entry.position = self.listed.len() as u32;
            self.listed.push(index);
        }
    }

    #[inline]
    fn find_or_add(
        &mut self,
        key: &K,
        wanted: &PartitionFetchParams,
        host: impl FnOnce(u32) -> T,
    ) -> (u32, &mut SessionPartition<K, T>) {
        let is_it = |index: &u32| self.get(*index).is_some_and(|it| it.key == *key);
        let near = [self.last_named + 1, self.last_named].into_iter().find(is_it);
        let known = near.or_else(|| self.by_key.get(key).copied());
        let index = known.unwrap_or_else(|| self.add(key, wanted, host));
        self.last_named = index;
        (index, self.entry(index).expect("it was found or added"))
    }

    #[cold]
    fn add(&mut self, key: &K, wanted: &PartitionFetchParams, host: impl FnOnce(u32) -> T) -> u32 {
        let index = self.free.pop().unwrap_or_else(|| {
            // Grow by an eighth: a follower's session may be the largest allocation of a broker.
            if self.slots.len() == self.slots.capacity() {
                self.slots.reserve_exact(self.slots.len() / 8 + 1);
            }
            self.slots.push(None);
            self.slots.len() as u32 - 1
        });
        self.by_key.insert(key.clone(), index);
        self.slots[index as usize] = Some(SessionPartition {
            key: key.clone(),
            wanted: wanted.clone(),
            hosted: host(index),
            sent_offsets: None,
            is_suspended: false,
            round: 0,
            position: u32::MAX,
        });
        index
    }

    /// Removes a partition from the session.
    pub fn forget(&mut self, key: &K) {
        if let Some(index) = self.by_key.remove(key) {
            self.slots[index as usize] = None;
            self.free.push(index);
        }
    }

    /// Removes the partitions that the current full request does not list.
    pub fn forget_unlisted(&mut self) {
        if self.listed.len() == self.by_key.len() {
            return;
        }
        for (index, slot) in (0..).zip(&mut self.slots) {
            if let Some(entry) =
                slot.take_if(|it| self.listed.get(it.position as usize) != Some(&index))
            {
                self.by_key.remove(&entry.key);
                self.free.push(index);
            }
        }
    }

    /// Turns `indexes` from the partitions whose offsets changed since the last call into those that
    /// this fetch must read, without duplicates.
    pub fn select_partitions_to_read(&mut self, indexes: &mut Vec<u32>) {
        self.round += 1;
        if !self.left_out.is_empty() {
            indexes.splice(..0, self.left_out.drain(..));
        }
        indexes.append(&mut self.hot);
        indexes.retain(|index| {
            let entry = self.slots.get_mut(*index as usize).and_then(Option::as_mut);
            entry.is_some_and(|it| {
                !it.is_suspended && std::mem::replace(&mut it.round, self.round) != self.round
            })
        });
        // Release excess capacity, left by a request that named one partition many times.
        let capacity_max = 4 * self.peak_len();
        self.hot.shrink_to(capacity_max);
        indexes.shrink_to(capacity_max);
        if !self.listed.is_empty() {
            indexes.sort_unstable_by_key(|index| self.response_order(*index));
        }
    }

    /// Whether the last call of [`Self::select_partitions_to_read`] selected the partition.
    pub fn is_selected(&self, index: u32) -> bool {
        self.get(index).is_some_and(|it| it.round == self.round)
    }

    /// The key by which the partitions of a response are sorted.
    pub fn response_order(&self, index: u32) -> u32 {
        self.get(index).filter(|_| !self.listed.is_empty()).map_or(index, |it| it.position)
    }

    /// The partitions of the current request in its order. Empty unless it is a full one.
    pub fn listed(&self) -> &[u32] {
        &self.listed
    }

    /// Records the result of reading a partition, which decides whether the next fetch reads it
    /// again.
    pub fn record_outcome(&mut self, index: u32, outcome: ReadOutcome) {
        match outcome {
            ReadOutcome::Complete => {}
            ReadOutcome::Served => self.hot.push(index),
            ReadOutcome::LeftOut if mutants::active(Mutant::ForgetLeftOutPartitions) => {}
            ReadOutcome::LeftOut => self.left_out.push(index),
        }
    }

    /// Makes the next fetch read every partition again, even if its offsets do not change.
    pub fn mark_all_for_reread(&mut self) {
        self.hot.extend(0..self.slots.len() as u32);
    }

    pub fn get(&self, index: u32) -> Option<&SessionPartition<K, T>> {
        self.slots.get(index as usize)?.as_ref()
    }

    pub fn entry(&mut self, index: u32) -> Option<&mut SessionPartition<K, T>> {
        self.slots.get_mut(index as usize)?.as_mut()
    }

    /// The largest number of partitions that the session has ever held, which determines its memory
    /// use.
    pub fn peak_len(&self) -> usize {
        self.slots.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Serves a full request of (partition, fetch offset) pairs. Returns the partitions that it read.
    fn fetch(session: &mut Session<char, ()>, request: &[(char, i64)], moved: &str) -> String {
        session.begin_request();
        for &(key, fetch_offset) in request {
            let wanted = PartitionFetchParams {
                fetch_offset,
                max_bytes: 1,
                current_leader_epoch: 0,
                last_fetched_epoch: 0,
                log_start: FollowerLogStart::default(),
                compacted_offset: 0,
            };
            session.list(&key, wanted, drop);
        }
        let mut indexes = Vec::from_iter(moved.chars().map(|it| session.by_key[&it]));
        session.forget_unlisted();
        session.select_partitions_to_read(&mut indexes);
        let read = |index| {
            let entry = session.entry(index).unwrap();
            entry.record_sent([0; 3]);
            entry.key
        };
        indexes.into_iter().map(read).collect()
    }

    fn listed(session: &Session<char, ()>) -> String {
        session.listed().iter().map(|it| session.get(*it).unwrap().key).collect()
    }

    #[test]
    fn a_full_request_reads_only_what_differs_in_its_own_order() {
        let session = &mut Session::default();
        assert_eq!(fetch(session, &[('a', 0), ('b', 0), ('c', 0), ('a', 0)], ""), "abc");
        assert_eq!(fetch(session, &[('b', 0), ('c', 0), ('a', 0)], ""), "");
        assert_eq!(listed(session), "bca");
        assert_eq!(fetch(session, &[('c', 1), ('a', 0), ('b', 0)], "b"), "cb");
        assert_eq!(fetch(session, &[('c', 1), ('b', 0)], "a"), "");
        assert_eq!(fetch(session, &[('d', 0), ('c', 1), ('a', 0)], ""), "da");
        assert_eq!((listed(session), session.by_key.len()), ("dca".into(), 3));
    }
}
