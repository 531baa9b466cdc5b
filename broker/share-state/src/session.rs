//! The epochs and the partitions of a share session.

use std::collections::{BTreeMap, VecDeque};

use kafka::PartitionId;

/// The epochs of the requests that open and close a share session.
pub const INITIAL_EPOCH: i32 = 0;
pub const FINAL_EPOCH: i32 = -1;

pub fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

/// The partitions of a share session, and the queue of those that may have records. A partition
/// that has delivered records returns to the end of the queue, so none starves. An idle partition
/// is not in the queue, so it costs a fetch nothing.
#[derive(Debug)]
pub struct SessionPartitions<T> {
    indexes: BTreeMap<PartitionId, u32>,
    entries: Vec<Option<Entry<T>>>,
    free: Vec<u32>,
    queue: VecDeque<u32>,
    /// For each index, whether it is in `queue`.
    is_queued: Vec<bool>,
}

#[derive(Debug)]
struct Entry<T> {
    id: PartitionId,
    value: T,
}

impl<T> Default for SessionPartitions<T> {
    fn default() -> Self {
        Self {
            indexes: BTreeMap::new(),
            entries: Vec::new(),
            free: Vec::new(),
            queue: VecDeque::new(),
            is_queued: Vec::new(),
        }
    }
}

impl<T: Default> SessionPartitions<T> {
    pub fn len(&self) -> usize {
        self.indexes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.indexes.is_empty()
    }

    /// The number by which wake-ups name a partition. It may be reused after a removal.
    pub fn index_of(&self, id: PartitionId) -> Option<u32> {
        self.indexes.get(&id).copied()
    }

    /// Adds a partition unless it exists, and queues it.
    pub fn add(&mut self, id: PartitionId) -> u32 {
        let index = *self.indexes.entry(id).or_insert_with(|| {
            let index = self.free.pop().unwrap_or_else(|| {
                self.entries.push(None);
                self.is_queued.push(false);
                self.entries.len() as u32 - 1
            });
            self.entries[index as usize] = Some(Entry { id, value: T::default() });
            index
        });
        self.enqueue(index);
        index
    }

    pub fn remove(&mut self, index: u32) {
        if let Some(entry) = self.entries.get_mut(index as usize).and_then(Option::take) {
            self.indexes.remove(&entry.id);
            self.free.push(index);
        }
    }

    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.entries.iter().flatten().map(|it| &it.value)
    }

    pub fn get_mut(&mut self, index: u32) -> Option<(PartitionId, &mut T)> {
        let entry = self.entries.get_mut(index as usize)?.as_mut()?;
        Some((entry.id, &mut entry.value))
    }

    pub fn enqueue(&mut self, index: u32) {
        if let Some(is_queued @ false) = self.is_queued.get_mut(index as usize) {
            *is_queued = true;
            self.queue.push_back(index);
        }
    }

    pub fn enqueue_all(&mut self) {
        (0..self.entries.len() as u32).for_each(|index| self.enqueue(index));
    }

    pub fn dequeue(&mut self) -> Option<u32> {
        let index = self.queue.pop_front()?;
        self.is_queued[index as usize] = false;
        Some(index)
    }

    pub fn queued(&self) -> usize {
        self.queue.len()
    }
}
