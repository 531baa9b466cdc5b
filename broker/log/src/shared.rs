//! State shared by the logs of a broker: a bounded cache of open files, and the memory limit for
//! cached recent batches (the tail caches).
//!
//! A broker may have more replicas than file descriptors, so no log owns a descriptor. Files are
//! opened on demand, and the cache evicts those not recently used (second-chance algorithm). An
//! evicted file stays open as long as an `Arc` of it exists.
//!
//! The cache grows by one whenever an append has to open its file, as far as there are spare
//! descriptors. So it follows the number of logs that are written, and not that of all logs.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use util::locks::lock;

use crate::buffers::BufferPool;
use crate::disk::{DiskFile, StorageError};
use crate::host::Host;
use crate::tail::EvictionQueue;

/// The key of a file in the open file cache. The files of one segment have consecutive ids, and ids
/// are never reused.
pub(crate) type FileId = u64;

/// The number of files per segment: the `.log` file and the offset, time and transaction indexes.
pub(crate) const FILES_PER_SEGMENT: u64 = 4;

/// The state that all logs of a broker share.
#[derive(Debug)]
pub struct SharedLogResources {
    pub host: Host,
    files: Mutex<OpenFiles>,
    next_file_id: AtomicU64,
    next_guard: AtomicU64,
    allows_zero_copy: AtomicBool,
    pub(crate) tails: EvictionQueue,
    pub(crate) buffers: Arc<BufferPool>,
    /// The directories of retired bytes that the broker has yet to take over.
    retired: Mutex<Vec<PathBuf>>,
}

impl SharedLogResources {
    /// Creates the state that a broker's logs share. `tail_cache_bytes` limits the memory for caching
    /// recently appended batches across all partitions; with 0, all reads go to disk. The same
    /// limit applies separately to idle read buffers. `open_files` limits the number of cached open
    /// files.
    pub fn new(tail_bytes: usize, open_files: usize) -> Arc<Self> {
        Self::on_host(Host::REAL, tail_bytes, open_files)
    }

    /// Like [`Self::new`], but takes the clock and disk statistics from `host`, which may be
    /// simulated.
    pub fn on_host(host: Host, tail_bytes: usize, open_files: usize) -> Arc<Self> {
        Arc::new(Self {
            host,
            files: Mutex::new(OpenFiles {
                files: HashMap::new(),
                clock: VecDeque::new(),
                size_min: open_files.max(1),
                growth: 0,
                growth_max: 0,
            }),
            next_file_id: AtomicU64::new(0),
            next_guard: AtomicU64::new(1),
            allows_zero_copy: AtomicBool::new(true),
            tails: EvictionQueue::new(tail_bytes),
            buffers: Arc::new(BufferPool::new(tail_bytes)),
            retired: Mutex::default(),
        })
    }

    /// Sets by how many files the cache may exceed the size that it was created with, and closes any
    /// beyond that.
    pub fn set_spare_descriptors(&self, count: usize) {
        let mut files = lock(&self.files);
        (files.growth, files.growth_max) = (files.growth.min(count), count);
        let limit = files.limit();
        files.shrink_to(limit);
    }

    /// Turns zero-copy reads off unless they are safe in `log_directory`. Blocks.
    pub fn check_zero_copy_in(&self, log_directory: &Path) {
        if !(self.host.keeps_sent_bytes)(log_directory) {
            let path = log_directory.display();
            tracing::info!("no zero-copy reads: the file system of {path} does not allow them");
            self.allows_zero_copy.store(false, Ordering::Relaxed);
        }
    }

    pub(crate) fn allows_zero_copy(&self) -> bool {
        self.allows_zero_copy.load(Ordering::Relaxed)
    }

    /// The bytes currently used to cache recently appended batches, across all partitions.
    pub fn tail_cache_bytes(&self) -> usize {
        self.tails.bytes()
    }

    /// Evicts the cached batches that were appended before the previous call, and frees idle read
    /// buffers. Call it every few seconds.
    pub fn evict_old_tail_entries(&self) {
        self.tails.evict_old();
        self.buffers.clear();
    }

    pub(crate) fn add_retired(&self, directory: PathBuf) {
        lock(&self.retired).push(directory);
    }

    pub fn has_retired(&self) -> bool {
        !lock(&self.retired).is_empty()
    }

    /// The directories to which logs have retired bytes since the last call.
    pub fn take_retired(&self) -> Vec<PathBuf> {
        std::mem::take(&mut lock(&self.retired))
    }

    /// The number of open files in the cache.
    pub fn open_file_count(&self) -> usize {
        lock(&self.files).files.len()
    }

    pub(crate) fn next_file_id(&self) -> FileId {
        self.next_file_id.fetch_add(FILES_PER_SEGMENT, Ordering::Relaxed)
    }

    /// A new id for a transaction verification guard (KIP-890). Never 0.
    pub(crate) fn next_verification_guard_id(&self) -> u64 {
        self.next_guard.fetch_add(1, Ordering::Relaxed)
    }

    /// The cached open file with this id, if any. Does not mark it as recently used.
    pub(crate) fn peek_cached_file(&self, id: FileId) -> Option<Arc<DiskFile>> {
        lock(&self.files).files.get(&id).map(|known| known.file.clone())
    }

    /// Returns the cached file with this id, or calls `open` and caches the result.
    pub(crate) fn get_or_open_file(
        &self,
        id: FileId,
        open: impl Fn() -> Result<DiskFile, StorageError>,
    ) -> Result<Arc<DiskFile>, StorageError> {
        Ok(self.get_or_open_entry(id, false, open)?.file.clone())
    }

    fn get_or_open_entry(
        &self,
        id: FileId,
        is_for_append: bool,
        open: impl Fn() -> Result<DiskFile, StorageError>,
    ) -> Result<Arc<OpenFile>, StorageError> {
        if let Some(known) = lock(&self.files).files.get(&id) {
            known.used.store(true, Ordering::Relaxed);
            return Ok(known.clone());
        }
        // Open outside the lock. If another thread opens the same file, only one handle is kept.
        let file = Arc::new(open().or_else(|error| {
            if !error.is_out_of_descriptors() {
                return Err(error);
            }
            let mut files = lock(&self.files);
            let half = files.files.len() / 2;
            files.shrink_to(half);
            drop(files);
            open()
        })?);
        let mut files = lock(&self.files);
        if is_for_append && files.files.len() >= files.limit() {
            files.growth = files.growth_max.min(files.growth + 1);
        }
        Ok(files.insert(id, file))
    }

    /// Evicts a file from the cache, for example after it was removed or replaced.
    pub(crate) fn evict_file(&self, id: FileId) {
        lock(&self.files).files.remove(&id);
    }
}

/// Leads to a file in the open file cache without the cache's lock, which all logs share. It does
/// not keep the file open.
#[derive(Debug, Default)]
pub(crate) struct FileShortcut(Weak<OpenFile>);

impl FileShortcut {
    /// Like [`SharedLogResources::get_or_open_file`]. Pass the same `id` until the file is evicted.
    pub(crate) fn get_or_open(
        &mut self,
        shared: &SharedLogResources,
        id: FileId,
        open: impl Fn() -> Result<DiskFile, StorageError>,
    ) -> Result<Arc<DiskFile>, StorageError> {
        if let Some(known) = self.0.upgrade() {
            known.used.store(true, Ordering::Relaxed);
            return Ok(known.file.clone());
        }
        let entry = shared.get_or_open_entry(id, true, open)?;
        self.0 = Arc::downgrade(&entry);
        Ok(entry.file.clone())
    }
}

#[derive(Debug)]
struct OpenFiles {
    files: HashMap<FileId, Arc<OpenFile>>,
    /// The eviction queue: one entry per open file, plus stale entries of closed files.
    clock: VecDeque<FileId>,
    size_min: usize,
    growth: usize,
    growth_max: usize,
}

#[derive(Debug)]
struct OpenFile {
    file: Arc<DiskFile>,
    used: AtomicBool,
}

impl OpenFiles {
    fn limit(&self) -> usize {
        self.size_min + self.growth
    }

    fn insert(&mut self, id: FileId, file: Arc<DiskFile>) -> Arc<OpenFile> {
        let file = match self.files.entry(id) {
            Entry::Occupied(open) => return open.get().clone(),
            Entry::Vacant(slot) => slot.insert(Arc::new(OpenFile { file, used: false.into() })),
        };
        let file = file.clone();
        self.clock.push_back(id);
        self.shrink_to(self.limit());
        file
    }

    fn shrink_to(&mut self, count: usize) {
        let mut chances = self.clock.len();
        while self.files.len() > count || self.clock.len() > 2 * self.limit() {
            let Some(oldest) = self.clock.pop_front() else { break };
            match self.files.get(&oldest) {
                // Appends mark files as used without the lock, so limit the second chances.
                Some(open) if open.used.swap(false, Ordering::Relaxed) && chances > 0 => {
                    chances -= 1;
                    self.clock.push_back(oldest);
                }
                Some(_) => drop(self.files.remove(&oldest)),
                None => (),
            }
        }
    }
}

/// `<directory>/<offset, 20 digits>.<suffix>`, Kafka's name of a segment's file.
pub(crate) fn segment_path(directory: &Path, base_offset: i64, suffix: &str) -> PathBuf {
    directory.join(format!("{base_offset:020}.{suffix}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_closed_when_descriptors_run_out() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let shared = SharedLogResources::new(0, 100);
        let open = || match shared.open_file_count() {
            ..10 => DiskFile::open(file.path()),
            _ => Err(StorageError::new("open", file.path(), rustix::io::Errno::MFILE.into())),
        };
        assert!((0..50).all(|id| shared.get_or_open_file(id, open).is_ok()));
    }

    #[test]
    fn the_cache_grows_for_the_files_that_are_written_while_descriptors_are_spare() {
        let (file, shared) =
            (tempfile::NamedTempFile::new().unwrap(), SharedLogResources::new(0, 10));
        let opened = AtomicU64::new(0);
        let open = || {
            opened.fetch_add(1, Ordering::Relaxed);
            DiskFile::open(file.path())
        };
        shared.set_spare_descriptors(100);
        assert!((0..50).all(|id| shared.get_or_open_file(id, open).is_ok()));
        assert_eq!(shared.open_file_count(), 10);
        let mut written: [FileShortcut; 30] = Default::default();
        let mut write_each = || {
            assert!(
                (0..).zip(&mut written).all(|(id, it)| it.get_or_open(&shared, id, open).is_ok())
            );
            opened.swap(0, Ordering::Relaxed)
        };
        assert_eq!([write_each(), write_each()], [80, 0]);
        shared.set_spare_descriptors(5);
        assert_eq!(shared.open_file_count(), 15);
    }

    #[test]
    fn appends_continue_while_the_lock_of_the_open_files_is_held() {
        let (directory, shared) = (tempfile::tempdir().unwrap(), SharedLogResources::new(9000, 9));
        let options = crate::RecoveryOptions::default();
        let path = directory.path().join("orders-0");
        let mut log =
            crate::Log::open(&path, crate::LogConfig::KAFKA, shared.clone(), options, 0).unwrap();
        let mut append = move || {
            for _ in 0..200 {
                let mut batch = records::BatchBuilder::new(0);
                batch.push_next(log.log_end_offset(), None, Some(&[7; 5000]));
                log.append_as_leader(batch.build().unwrap(), 0, 0).unwrap();
            }
        };
        append();
        let (_held, (done, finished)) = (lock(&shared.files), std::sync::mpsc::channel());
        std::thread::spawn(move || (append(), done.send(())));
        finished.recv_timeout(std::time::Duration::from_secs(60)).expect("an append is blocked");
    }
}
