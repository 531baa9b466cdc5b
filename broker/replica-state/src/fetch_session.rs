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

use std::collections::{BTreeMap, HashMap, VecDeque};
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
}

impl<K, T> SessionPartition<K, T> {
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

/// The partitions of one fetch session, each with an index that is local to the session.
#[derive(Debug)]
pub struct Session<K, T> {
    entries: BTreeMap<u32, SessionPartition<K, T>>,
    by_key: HashMap<K, u32>,
    next_index: u32,
    peak_len: usize,
    /// Counts the calls of [`Session::take_partitions_to_read`], so that each call selects a partition only
    /// once.
    round: u64,
    left_out: VecDeque<u32>,
    /// The partitions that returned records in the last fetch, or that the current request names.
    hot: VecDeque<u32>,
}

impl<K, T> Default for Session<K, T> {
    fn default() -> Self {
        Self {
            entries: BTreeMap::new(),
            by_key: HashMap::new(),
            next_index: 0,
            peak_len: 0,
            round: 0,
            left_out: VecDeque::new(),
            hot: VecDeque::new(),
        }
    }
}

impl<K: Clone + Eq + Hash, T> Session<K, T> {
    /// Adds a partition to the session or updates its fetch parameters, so that the current fetch
    /// reads it. Returns the partition's index in the session if it was added.
    pub fn add_or_update(
        &mut self,
        key: K,
        wanted: PartitionFetchParams,
        host: impl FnOnce(&K) -> T,
    ) -> Option<u32> {
        if let Some(index) = self.by_key.get(&key) {
            let entry = self.entries.get_mut(index).expect("both maps name the same entries");
            (entry.wanted, entry.is_suspended) = (wanted, false);
            self.hot.push_back(*index);
            return None;
        }
        let index = self.next_index;
        self.next_index += 1;
        let hosted = host(&key);
        let entry = SessionPartition {
            key: key.clone(),
            wanted,
            hosted,
            sent_offsets: None,
            is_suspended: false,
            round: 0,
        };
        self.entries.insert(index, entry);
        self.by_key.insert(key, index);
        self.peak_len = self.peak_len.max(self.entries.len());
        self.hot.push_back(index);
        Some(index)
    }

    /// Removes a partition from the session.
    pub fn forget(&mut self, key: &K) -> Option<SessionPartition<K, T>> {
        self.by_key.remove(key).and_then(|index| self.entries.remove(&index))
    }

    /// Returns the session indexes of the partitions that this fetch must read, without duplicates.
    /// `moved` lists the partitions whose offsets changed since the last call.
    pub fn take_partitions_to_read(&mut self, moved: Vec<u32>) -> Vec<u32> {
        self.round += 1;
        let mut candidates: Vec<u32> = std::mem::take(&mut self.left_out).into();
        candidates.extend(moved);
        candidates.extend(self.hot.drain(..));
        // Release excess capacity, left by a request that named one partition many times.
        self.hot.shrink_to(4 * self.peak_len);
        candidates.retain(|index| {
            let entry = self.entries.get_mut(index).filter(|it| !it.is_suspended);
            entry.is_some_and(|it| std::mem::replace(&mut it.round, self.round) != self.round)
        });
        candidates
    }

    /// Records the result of reading a partition, which decides whether the next fetch reads it
    /// again.
    pub fn record_outcome(&mut self, index: u32, outcome: ReadOutcome) {
        match outcome {
            ReadOutcome::Complete => {}
            ReadOutcome::Served => self.hot.push_back(index),
            ReadOutcome::LeftOut if mutants::active(Mutant::ForgetLeftOutPartitions) => {}
            ReadOutcome::LeftOut => self.left_out.push_back(index),
        }
    }

    /// Makes the next fetch read this partition again, even if its offsets do not change.
    pub fn mark_for_reread(&mut self, index: u32) {
        self.hot.push_back(index);
    }

    pub fn entry(&mut self, index: u32) -> Option<&mut SessionPartition<K, T>> {
        self.entries.get_mut(&index)
    }

    /// The largest number of partitions that the session has ever held, which determines its memory
    /// use.
    pub fn peak_len(&self) -> usize {
        self.peak_len
    }

    pub fn indexes(&self) -> impl Iterator<Item = u32> {
        self.entries.keys().copied()
    }

    pub fn entries(&self) -> impl Iterator<Item = &SessionPartition<K, T>> {
        self.entries.values()
    }
}
