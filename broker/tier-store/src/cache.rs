//! The manifests, pages, footers and blocks that were downloaded, within a limit of memory.
//!
//! An entry takes its memory before its download starts. Blocks that have been served are evicted
//! first, and only when memory is needed, because a share group reads a block many times. Others are
//! protected for a while, so that many readers do not evict each other's blocks before they get them.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::OnceCell;
use tokio::time::Instant;

use crate::TierError;

/// What an entry costs beyond its contents.
const OVERHEAD_BYTES: usize = 512;
/// For how long an entry that has not been served is not evicted.
const PROTECTED: Duration = Duration::from_secs(2);
/// For how long readers get the error of a download, before one repeats it.
const FAILURE_KEPT: Duration = Duration::from_secs(1);
const IDLE_MAX: Duration = Duration::from_secs(60);

/// A key of the bucket, and for a block its index.
pub(crate) type Key = (String, Option<usize>);
pub(crate) type Value = Arc<dyn Any + Send + Sync>;
/// Everyone who wants an entry shares its download.
pub(crate) type Slot = Arc<OnceCell<Result<Value, TierError>>>;

/// An entry's place in the order of eviction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_unserved: bool,
    used: u64,
}

#[derive(Debug)]
struct Entry {
    slot: Slot,
    bytes: usize,
    rank: Rank,
    used_at: Instant,
    /// Whether a reader has started to read ahead from this block.
    has_led_ahead: bool,
}

impl Entry {
    fn is_loading(&self) -> bool {
        !self.slot.initialized() && Arc::strong_count(&self.slot) > 1
    }

    fn has_failed(&self) -> bool {
        matches!(self.slot.get(), Some(Err(_)))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Cache {
    bytes_max: usize,
    entries: BTreeMap<Key, Entry>,
    order: BTreeMap<Rank, Key>,
    bytes: usize,
    unserved_bytes: usize,
    uses: u64,
}

impl Cache {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns an entry, which counts as its use.
    pub(crate) fn get(&mut self, key: &Key) -> Option<Slot> {
        let entry = self.entries.get(key)?;
        let (slot, bytes, is_unserved) = (entry.slot.clone(), entry.bytes, entry.rank.is_unserved);
        if !entry.has_failed() {
            self.update(key, bytes, is_unserved);
        } else if entry.used_at.elapsed() >= FAILURE_KEPT {
            self.remove(key);
            return None;
        }
        Some(slot)
    }

    /// Like [`Self::get`], but adds a missing entry of about `bytes` if there is room. Reading ahead
    /// gets only half of the memory.
    pub(crate) fn get_or_reserve(
        &mut self,
        key: &Key,
        bytes: usize,
        is_ahead: bool,
    ) -> Option<Slot> {
        if let Some(slot) = self.get(key) {
            return Some(slot);
        }
        let bytes = self.cost(bytes);
        while is_ahead && self.unserved_bytes + bytes > self.bytes_max / 2 {
            self.evict(true)?;
        }
        while self.bytes > 0 && self.bytes + bytes > self.bytes_max {
            self.evict(false)?;
        }
        let (slot, rank) = (Slot::default(), self.next_rank(true));
        let entry = Entry {
            slot: slot.clone(),
            bytes,
            rank,
            used_at: Instant::now(),
            has_led_ahead: false,
        };
        self.insert(key.clone(), entry);
        Some(slot)
    }

    /// Records the end of a download, with the size of its result. `None` if it has failed.
    pub(crate) fn on_loaded(&mut self, key: &Key, bytes: Option<usize>) {
        self.update(key, self.cost(bytes.unwrap_or(0)), bytes.is_some());
    }

    /// Records a read of a block. Returns whether it was the first.
    pub(crate) fn on_read(&mut self, key: &Key, has_reached_end: bool) -> bool {
        let Some(entry) = self.entries.get_mut(key) else { return false };
        let (is_first, bytes) = (!std::mem::replace(&mut entry.has_led_ahead, true), entry.bytes);
        if has_reached_end {
            self.update(key, bytes, false);
        }
        is_first
    }

    /// Frees what nobody has used for a while.
    pub(crate) fn forget_idle(&mut self) {
        let is_idle = |it: &Entry| it.used_at.elapsed() >= IDLE_MAX && !it.is_loading();
        let idle = self.entries.iter().filter(|(_, it)| is_idle(it)).map(|(key, _)| key.clone());
        Vec::from_iter(idle).iter().for_each(|key| drop(self.remove(key)));
    }

    /// A block has at least one batch, however large. It counts as at most half of the memory, or it
    /// would never be cached together with its manifest and its footer.
    fn cost(&self, bytes: usize) -> usize {
        bytes.min(self.bytes_max / 2) + OVERHEAD_BYTES
    }

    /// Evicts the first entry in the order, if that is allowed.
    fn evict(&mut self, only_unserved: bool) -> Option<()> {
        let candidates = self.order.range(Rank { is_unserved: only_unserved, used: 0 }..);
        let mut candidates = candidates.map(|(_, key)| (key, &self.entries[key]));
        let (key, entry) = candidates.find(|(_, it)| !it.is_loading())?;
        let is_protected = entry.rank.is_unserved && entry.used_at.elapsed() < PROTECTED;
        let key = (!is_protected).then(|| key.clone())?;
        self.remove(&key).map(drop)
    }

    fn update(&mut self, key: &Key, bytes: usize, is_unserved: bool) {
        if let Some((key, entry)) = self.remove(key) {
            let rank = self.next_rank(is_unserved);
            self.insert(key, Entry { bytes, rank, used_at: Instant::now(), ..entry });
        }
    }

    fn next_rank(&mut self, is_unserved: bool) -> Rank {
        self.uses += 1;
        Rank { is_unserved, used: self.uses }
    }

    fn insert(&mut self, key: Key, entry: Entry) {
        self.bytes += entry.bytes;
        self.unserved_bytes += if entry.rank.is_unserved { entry.bytes } else { 0 };
        self.order.insert(entry.rank, key.clone());
        self.entries.insert(key, entry);
    }

    fn remove(&mut self, key: &Key) -> Option<(Key, Entry)> {
        let (key, entry) = self.entries.remove_entry(key)?;
        self.bytes -= entry.bytes;
        self.unserved_bytes -= if entry.rank.is_unserved { entry.bytes } else { 0 };
        self.order.remove(&entry.rank);
        Some((key, entry))
    }
}
