//! An in-memory disk that tracks which writes were synced, for tests and simulations.
//!
//! It outlives the store that is opened on it, as a disk outlives a process. RocksDB buffers its
//! write-ahead log in the process, so a killed process loses unsynced writes just like a power
//! failure. One kind of crash therefore models both.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use util::locks;

use crate::storage::{BlockingWorkMode, Storage, closed};

/// The disk of one controller. Clones share it.
#[derive(Clone)]
pub struct MemoryDisk {
    contents: Arc<Mutex<DiskState>>,
    /// Called at each sync to get its duration.
    sync_time: Arc<dyn Fn() -> Duration + Send + Sync>,
}

#[derive(Default)]
struct DiskState {
    /// The contents that reads see, including unsynced writes.
    written: ValuesAndEntries,
    /// The synced contents of the disk, which survive a crash. The field `unsynced` holds the later
    /// changes, oldest first.
    synced: ValuesAndEntries,
    unsynced: VecDeque<Change>,
    /// The total number of changes that have been synced.
    syncs: u64,
    /// The id of the simulated process that opened the disk last. Only that process may access the
    /// disk.
    owner: u64,
}

#[derive(Clone, Default)]
struct ValuesAndEntries {
    values: BTreeMap<String, Bytes>,
    entries: BTreeMap<u64, Bytes>,
}

#[derive(Clone)]
enum Change {
    Put(String, Bytes),
    Append(Vec<(u64, Bytes)>),
    Remove(Range<u64>, Option<(String, Bytes)>),
}

impl MemoryDisk {
    /// Creates an empty disk. Each sync calls `sync_time` when it starts, and takes that long.
    pub fn new(sync_time: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        Self { contents: Arc::default(), sync_time: Arc::new(sync_time) }
    }

    /// Opens the disk for one process. The previous process loses access.
    pub fn open(&self) -> Arc<dyn Storage> {
        let mut contents = self.lock();
        contents.owner += 1;
        Arc::new(DiskHandle { disk: self.clone(), owner: contents.owner })
    }

    /// Simulates a crash of the process or its machine. `keep` is given the number of unsynced
    /// writes, and returns how many of the oldest survive. Returns the number of lost writes.
    pub fn crash(&self, keep: impl FnOnce(usize) -> usize) -> usize {
        let mut contents = self.lock();
        let unsynced = contents.unsynced.len();
        let kept = keep(unsynced).min(unsynced);
        contents.persist(kept);
        contents.unsynced.clear();
        contents.written = contents.synced.clone();
        contents.owner += 1;
        unsynced - kept
    }

    /// An independent disk with the synced contents of this one.
    pub fn backup(&self) -> Self {
        let synced = self.lock().synced.clone();
        let contents = DiskState { written: synced.clone(), synced, ..DiskState::default() };
        Self { contents: Arc::new(Mutex::new(contents)), sync_time: self.sync_time.clone() }
    }

    fn lock(&self) -> MutexGuard<'_, DiskState> {
        locks::strict::lock(&self.contents)
    }
}

impl DiskState {
    fn write(&mut self, change: Change) {
        self.written.apply(change.clone());
        self.unsynced.push_back(change);
    }

    /// Makes the oldest `changes` unsynced changes durable.
    fn persist(&mut self, changes: usize) {
        for change in self.unsynced.drain(..changes) {
            self.synced.apply(change);
        }
        self.syncs += changes as u64;
    }
}

impl ValuesAndEntries {
    fn apply(&mut self, change: Change) {
        match change {
            Change::Put(name, value) => drop(self.values.insert(name, value)),
            Change::Append(entries) => self.entries.extend(entries),
            Change::Remove(range, value) => {
                self.entries.retain(|index, _| !range.contains(index));
                self.values.extend(value);
            }
        }
    }
}

/// One process's handle to the disk.
struct DiskHandle {
    disk: MemoryDisk,
    owner: u64,
}

impl DiskHandle {
    fn lock_if_still_owner(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        Some(self.disk.lock()).filter(|it| it.owner == self.owner).ok_or_else(closed)
    }
}

#[async_trait]
impl Storage for DiskHandle {
    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        Ok(self.lock_if_still_owner()?.written.values.get(name).map(|value| value.to_vec()))
    }

    fn put(&self, name: &str, value: Vec<u8>) -> io::Result<()> {
        self.lock_if_still_owner()?.write(Change::Put(name.to_owned(), value.into()));
        Ok(())
    }

    fn append(&self, entries: Vec<(u64, Vec<u8>)>) -> io::Result<()> {
        let entries = entries.into_iter().map(|(index, entry)| (index, entry.into())).collect();
        self.lock_if_still_owner()?.write(Change::Append(entries));
        Ok(())
    }

    fn remove_entries_and_put(
        &self,
        entries: Range<u64>,
        value: Option<(&str, Vec<u8>)>,
    ) -> io::Result<()> {
        let value = value.map(|(name, value)| (name.to_owned(), value.into()));
        self.lock_if_still_owner()?.write(Change::Remove(entries, value));
        Ok(())
    }

    fn scan(
        &self,
        entries: Range<u64>,
        take: &mut dyn FnMut(u64, &[u8]) -> bool,
    ) -> io::Result<()> {
        let contents = self.lock_if_still_owner()?;
        if entries.is_empty() {
            return Ok(());
        }
        let mut found = contents.written.entries.range(entries);
        while found.next().is_some_and(|(index, entry)| take(*index, entry)) {}
        Ok(())
    }

    fn last_entry(&self) -> io::Result<Option<Vec<u8>>> {
        Ok(self
            .lock_if_still_owner()?
            .written
            .entries
            .last_key_value()
            .map(|(_, entry)| entry.to_vec()))
    }

    async fn sync(&self) -> io::Result<()> {
        let end = {
            let contents = self.lock_if_still_owner()?;
            contents.syncs + contents.unsynced.len() as u64
        };
        let time = (self.disk.sync_time)();
        if !time.is_zero() {
            tokio::time::sleep(time).await;
        }
        let mut contents = self.lock_if_still_owner()?;
        // Persist only the changes that a concurrent sync has not already made durable.
        let changes = end.saturating_sub(contents.syncs) as usize;
        contents.persist(changes);
        Ok(())
    }

    async fn close(&self) {
        if let Ok(mut contents) = self.lock_if_still_owner() {
            contents.owner += 1;
        }
    }

    fn blocking_work(&self) -> BlockingWorkMode {
        BlockingWorkMode::InPlace
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_crash_loses_the_newest_unsynced_writes() {
        let disk = MemoryDisk::new(|| Duration::ZERO);
        let storage = disk.open();
        storage.put("vote", vec![1]).unwrap();
        storage.append(vec![(1, vec![1]), (2, vec![2])]).unwrap();
        storage.sync().await.unwrap();
        storage.remove_entries_and_put(2..u64::MAX, None).unwrap();
        storage.put("vote", vec![2]).unwrap();
        assert_eq!(storage.last_entry().unwrap(), Some(vec![1]));

        assert_eq!(disk.crash(|unsynced| unsynced - 1), 1);
        assert!(storage.get("vote").is_err(), "a dead process reads nothing");
        let storage = disk.open();
        assert_eq!(storage.get("vote").unwrap(), Some(vec![1]));
        assert_eq!(storage.last_entry().unwrap(), Some(vec![1]));
        storage.append(vec![(2, vec![3])]).unwrap();
        assert_eq!(disk.crash(|_| 0), 1);
        assert_eq!(disk.open().last_entry().unwrap(), Some(vec![1]));
    }
}
