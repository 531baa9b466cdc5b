//! Fetch sessions (KIP-227): what one reader wants, so that a fetch costs what moved and not what is
//! assigned.
//!
//! A fetch looks at three kinds of partitions, in this order: those whose records did not fit into the
//! last answer, those that moved since, and those that were served or that the request names. So a
//! partition that was left out comes first in the next fetch. The first one gets a batch however large that
//! is, and no partition starves beside a busy one.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::Hash;

use mutants::Mutant;

/// One partition as its reader wants it.
#[derive(Clone, Debug, PartialEq)]
pub struct Wanted {
    pub fetch_offset: i64,
    pub max_bytes: i32,
    pub current_leader_epoch: i32,
    pub last_fetched_epoch: i32,
    /// Where the log of the follower that reads begins.
    pub log_start_offset: i64,
    /// How far that follower has compacted its log.
    pub compacted_offset: i64,
}

/// One partition of a session. `K` names it, `T` is what the broker keeps with it.
#[derive(Debug)]
pub struct Entry<K, T> {
    pub key: K,
    pub wanted: Wanted,
    pub hosted: T,
    /// The high watermark, last stable offset and log start offset of the last response.
    told: Option<[i64; 3]>,
    is_suspended: bool,
    /// The last round in which it was a candidate.
    round: u64,
}

impl<K, T> Entry<K, T> {
    /// Whether the reader does not know these offsets yet.
    pub fn is_news(&self, offsets: [i64; 3]) -> bool {
        self.told != Some(offsets)
    }

    /// The response carries these offsets.
    pub fn tell(&mut self, offsets: [i64; 3]) {
        self.told = Some(offsets);
    }

    /// Skips this partition until a request names it again. A follower that has received records reports its new
    /// position only after a sync that is due, and must not receive them again meanwhile.
    pub fn suspend(&mut self) {
        self.is_suspended = true;
    }
}

/// What a look at a partition found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Look {
    /// The reader has everything: the next move brings it back.
    Complete,
    /// Records were sent. Until the reader asks for others, it may not have got them.
    Served,
    /// There are records for the reader, but no room for them in this answer.
    LeftOut,
}

/// The partitions that one reader wants, by numbers of the session's own.
#[derive(Debug)]
pub struct Session<K, T> {
    entries: BTreeMap<u32, Entry<K, T>>,
    by_key: HashMap<K, u32>,
    next_index: u32,
    /// Counts the calls of [`Session::candidates`].
    round: u64,
    left_out: VecDeque<u32>,
    /// Served, or named by the request.
    hot: VecDeque<u32>,
}

impl<K, T> Default for Session<K, T> {
    fn default() -> Self {
        Self {
            entries: BTreeMap::new(),
            by_key: HashMap::new(),
            next_index: 0,
            round: 0,
            left_out: VecDeque::new(),
            hot: VecDeque::new(),
        }
    }
}

impl<K: Clone + Eq + Hash, T> Session<K, T> {
    /// Adds a partition or changes what is wanted of it, and looks at it in this fetch. Returns its
    /// number if it is new.
    pub fn want(&mut self, key: K, wanted: Wanted, host: impl FnOnce(&K) -> T) -> Option<u32> {
        if let Some(index) = self.by_key.get(&key) {
            let entry = self.entries.get_mut(index).expect("both maps name the same entries");
            (entry.wanted, entry.is_suspended) = (wanted, false);
            self.hot.push_back(*index);
            return None;
        }
        let index = self.next_index;
        self.next_index += 1;
        let hosted = host(&key);
        let entry =
            Entry { key: key.clone(), wanted, hosted, told: None, is_suspended: false, round: 0 };
        self.entries.insert(index, entry);
        self.by_key.insert(key, index);
        self.hot.push_back(index);
        Some(index)
    }

    /// Takes a partition out.
    pub fn forget(&mut self, key: &K) -> Option<Entry<K, T>> {
        self.by_key.remove(key).and_then(|index| self.entries.remove(&index))
    }

    /// The partitions to look at now, each once. `moved` are those that moved since the last call.
    pub fn candidates(&mut self, moved: Vec<u32>) -> Vec<u32> {
        self.round += 1;
        let mut candidates: Vec<u32> = std::mem::take(&mut self.left_out).into();
        candidates.extend(moved);
        candidates.extend(self.hot.drain(..));
        candidates.retain(|index| {
            let entry = self.entries.get_mut(index).filter(|it| !it.is_suspended);
            entry.is_some_and(|it| std::mem::replace(&mut it.round, self.round) != self.round)
        });
        candidates
    }

    /// Notes what a look at a candidate found, which says when it is looked at again.
    pub fn looked_at(&mut self, index: u32, look: Look) {
        match look {
            Look::Complete => {}
            Look::Served => self.hot.push_back(index),
            Look::LeftOut if mutants::active(Mutant::ForgetLeftOutPartitions) => {}
            Look::LeftOut => self.left_out.push_back(index),
        }
    }

    /// Looks at this partition again in the next fetch, whatever moves.
    pub fn look_again(&mut self, index: u32) {
        self.hot.push_back(index);
    }

    pub fn entry(&mut self, index: u32) -> Option<&mut Entry<K, T>> {
        self.entries.get_mut(&index)
    }

    pub fn indexes(&self) -> impl Iterator<Item = u32> {
        self.entries.keys().copied()
    }

    pub fn entries(&self) -> impl Iterator<Item = &Entry<K, T>> {
        self.entries.values()
    }
}
