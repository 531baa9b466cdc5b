//! The storage interface for the raft log, the vote and a few small values.
//!
//! Production uses RocksDB. Tests use memory, where a crash loses unsynced writes. The code that
//! decides when to sync is above this trait, and is the same for both.

use std::io;
use std::ops::Range;

use async_trait::async_trait;

/// Log entries by index, and values by name. Writes return immediately, are visible to reads
/// immediately, and are durable once a [`sync`](Storage::sync) that started after them has
/// returned. A crash may lose the newest writes, but never leaves a gap.
#[async_trait]
pub trait Storage: Send + Sync + 'static {
    /// Reads a named value, such as the raft vote. `None` if it was never written.
    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>>;

    fn put(&self, name: &str, value: Vec<u8>) -> io::Result<()>;

    /// Appends the entries atomically: after a crash, all or none of them exist.
    fn append(&self, entries: Vec<(u64, Vec<u8>)>) -> io::Result<()>;

    /// Removes a range of log entries. A `value` (name and bytes) is stored in the same atomic
    /// write.
    fn remove_entries_and_put(
        &self,
        entries: Range<u64>,
        value: Option<(&str, Vec<u8>)>,
    ) -> io::Result<()>;

    /// Passes the entries to `take` in order, until it returns false.
    fn scan(&self, entries: Range<u64>, take: &mut dyn FnMut(u64, &[u8]) -> bool)
    -> io::Result<()>;

    fn last_entry(&self) -> io::Result<Option<Vec<u8>>>;

    /// Returns once everything written before the call is durable.
    async fn sync(&self) -> io::Result<()>;

    /// Closes the storage, so that it can be opened again. Later calls fail.
    async fn close(&self);

    /// Where the raft store runs its own blocking work.
    fn blocking_work(&self) -> BlockingWorkMode;
}

/// Where blocking work runs: disk I/O, and changes to the metadata image.
#[derive(Clone, Copy, Debug)]
pub enum BlockingWorkMode {
    /// Run it on tokio's blocking threads, so that it does not delay raft heartbeats.
    OnThreads,
    /// Run it on the calling thread. A simulation is deterministic only on a single thread.
    InPlace,
}

impl BlockingWorkMode {
    pub(crate) async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        match self {
            Self::OnThreads => match tokio::task::spawn_blocking(work).await {
                // Wait forever: the runtime is shutting down, and is about to drop the calling
                // task.
                Err(error) if error.is_cancelled() => std::future::pending().await,
                finished => finished.map_err(io::Error::other)?,
            },
            Self::InPlace => work(),
        }
    }
}

pub(crate) fn closed() -> io::Error {
    io::Error::other("the raft store is closed")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::*;
    use crate::memory::MemoryDisk;
    use crate::rocks::Rocks;

    fn scan_indexes(storage: &dyn Storage, entries: Range<u64>, max: usize) -> Vec<u64> {
        let mut found = Vec::new();
        let mut take = |index, value: &[u8]| {
            assert_eq!(value, [index as u8]);
            found.push(index);
            found.len() < max
        };
        storage.scan(entries, &mut take).unwrap();
        found
    }

    async fn check_storage_contract(open: impl AsyncFn() -> Arc<dyn Storage>) {
        let storage = open().await;
        assert_eq!((storage.get("vote").unwrap(), storage.last_entry().unwrap()), (None, None));
        storage.append((1..300).map(|index| (index, vec![index as u8])).collect()).unwrap();
        storage.put("vote", vec![1]).unwrap();
        storage.put("vote", vec![2]).unwrap();
        assert_eq!(scan_indexes(&*storage, 3..300, 2), [3, 4]);
        assert_eq!(scan_indexes(&*storage, 298..u64::MAX, 9), [298, 299]);

        storage.remove_entries_and_put(0..5, Some(("purged", vec![4]))).unwrap();
        storage.remove_entries_and_put(7..u64::MAX, None).unwrap();
        storage.sync().await.unwrap();
        storage.close().await;
        assert!(storage.get("vote").is_err() && storage.put("vote", vec![3]).is_err());
        assert!(storage.sync().await.is_err());

        let storage = open().await;
        assert_eq!(scan_indexes(&*storage, 0..u64::MAX, 9), [5, 6]);
        assert_eq!(storage.last_entry().unwrap(), Some(vec![6]));
        assert_eq!(storage.get("vote").unwrap(), Some(vec![2]));
        assert_eq!(storage.get("purged").unwrap(), Some(vec![4]));
        storage.close().await;
    }

    #[test]
    fn a_runtime_shutdown_is_not_a_storage_error() {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (start, started) = std::sync::mpsc::channel();
        let (resume, resumed) = std::sync::mpsc::channel();
        let (finish, finished) = std::sync::mpsc::channel();
        runtime.spawn(async move {
            start.send(()).unwrap();
            resumed.recv().unwrap();
            let result = BlockingWorkMode::OnThreads.run(|| Ok(())).await;
            finish.send(result).unwrap();
        });
        started.recv().unwrap();
        runtime.shutdown_background();
        resume.send(()).unwrap();
        finished.recv().expect_err("the task must be dropped without a result");
    }

    #[tokio::test]
    async fn every_storage_satisfies_the_contract() {
        let directory = tempfile::tempdir().unwrap();
        check_storage_contract(async || {
            Arc::new(Rocks::open(&directory.path().join("metadata"), uuid::Uuid::nil()).unwrap())
                as _
        })
        .await;
        let disk = MemoryDisk::new(|| Duration::ZERO);
        check_storage_contract(async || disk.open()).await;
    }
}
