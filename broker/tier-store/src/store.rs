//! The state that all transfers share, and the calls to the bucket with their limits and counters.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bucket::{Bucket, BucketError, Entry, PAGE_KEYS};
use bytes::Bytes;
use metadata::Uuid;
use security::{RateLimit, TokenBuckets};
use telemetry::Counter;
use tier_state::MANIFEST_BYTES_MAX;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep};
use util::locks;

use crate::cache::Cache;
use crate::{Lease, TierError};

/// The most downloads for consumers at a time.
const DOWNLOADS_MAX: usize = 64;
/// The burst size of the upload and download quotas, as a time at the full rate.
const BURST: Duration = Duration::from_secs(1);
const KIB: usize = 1024;

#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// A quarter is for uploads, and the rest for downloads.
    pub memory_bytes: usize,
    pub object_bytes: usize,
    pub lease: Duration,
}

#[derive(Debug, Default)]
pub struct Counters {
    pub uploaded_bytes: Counter,
    pub downloaded_bytes: Counter,
    pub requests: Counter,
    pub failed_requests: Counter,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Direction {
    Up,
    Down,
}

/// Wakes the readers of a partition.
pub(crate) type Waker = Box<dyn FnOnce() + Send>;

/// The last read of a tier that has failed.
pub(crate) struct FailedRead {
    pub(crate) offset: i64,
    pub(crate) error: TierError,
    pub(crate) at: Instant,
}

pub struct TierStore {
    pub bucket: Arc<dyn Bucket>,
    pub lease: Lease,
    pub counters: Counters,
    /// The size of a full object.
    pub object_bytes: usize,
    cache: Mutex<Cache>,
    /// The reads that wait for a download, by tier and offset.
    pub(crate) waiting: Mutex<BTreeMap<(Uuid, i64), Waker>>,
    pub(crate) failed_reads: Mutex<BTreeMap<Uuid, FailedRead>>,
    downloads: Semaphore,
    /// A permit for each KiB.
    upload_memory: Semaphore,
    /// In bytes per second, by [`Direction`].
    rates: [AtomicU64; 2],
    usage: TokenBuckets<Direction>,
    started: Instant,
}

impl std::fmt::Debug for TierStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "TierStore({:?})", self.bucket)
    }
}

impl TierStore {
    pub fn new(bucket: Arc<dyn Bucket>, options: Options) -> Self {
        let upload_bytes = options.memory_bytes / 4;
        Self {
            bucket,
            lease: Lease::new(options.lease),
            counters: Counters::default(),
            object_bytes: options.object_bytes.min(upload_bytes / 2),
            cache: Mutex::new(Cache::new(options.memory_bytes - upload_bytes)),
            waiting: Mutex::default(),
            failed_reads: Mutex::default(),
            downloads: Semaphore::new(DOWNLOADS_MAX),
            upload_memory: Semaphore::new(upload_bytes.div_ceil(KIB).min(Semaphore::MAX_PERMITS)),
            rates: [u64::MAX; 2].map(AtomicU64::new),
            usage: TokenBuckets::default(),
            started: Instant::now(),
        }
    }

    /// Sets the limits in bytes per second.
    pub fn set_rates(&self, upload: u64, download: u64) {
        self.rates[Direction::Up as usize].store(upload, Ordering::Relaxed);
        self.rates[Direction::Down as usize].store(download, Ordering::Relaxed);
    }

    pub fn cached_bytes(&self) -> usize {
        self.cache().bytes()
    }

    /// Waits for the memory of an object with about `bytes` of batches.
    pub async fn reserve_upload(&self, bytes: usize) -> SemaphorePermit<'_> {
        let permits = bytes.min(self.object_bytes).div_ceil(KIB) as u32;
        self.upload_memory.acquire_many(permits).await.expect("the semaphore is never closed")
    }

    pub(crate) fn cache(&self) -> MutexGuard<'_, Cache> {
        locks::strict::lock(&self.cache)
    }

    /// Waits until the rate limit allows a transfer. It may overdraw the limit, and delay the next.
    pub(crate) async fn throttle(&self, direction: Direction, bytes: usize) {
        // Look again after a short time, because the limit may have been raised.
        loop {
            let rate = self.rates[direction as usize].load(Ordering::Relaxed);
            let limit = RateLimit::new(rate as f64, BURST);
            match self.usage.try_charge(&direction, limit, bytes as f64, self.started.elapsed()) {
                Ok(()) => return,
                Err(wait) => sleep(wait.min(BURST)).await,
            }
        }
    }

    /// Counts a call of the bucket.
    pub async fn call<T>(
        &self,
        call: impl Future<Output = Result<T, BucketError>>,
    ) -> Result<T, TierError> {
        self.counters.requests.increment();
        Ok(call.await.inspect_err(|_| self.counters.failed_requests.increment())?)
    }

    pub(crate) async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, TierError> {
        let bytes = self.call(self.bucket.get(key, range)).await?;
        self.counters.downloaded_bytes.add(bytes.len() as u64);
        Ok(bytes)
    }

    /// Downloads consecutive blocks for consumers. See [`Bucket::get_parts`].
    pub(crate) async fn get_blocks(
        &self,
        key: &str,
        bounds: &[u64],
    ) -> Result<Vec<Bytes>, TierError> {
        self.throttle(Direction::Down, (bounds[bounds.len() - 1] - bounds[0]) as usize).await;
        let _downloading = self.downloads.acquire().await;
        let blocks = self.call(self.bucket.get_parts(key, bounds)).await?;
        self.counters.downloaded_bytes.add(blocks.iter().map(|it| it.len() as u64).sum());
        Ok(blocks)
    }

    /// Reads a manifest or a page.
    pub(crate) async fn get_list(&self, key: &str) -> Result<Bytes, TierError> {
        let bytes = self.call(self.bucket.get_whole(key, MANIFEST_BYTES_MAX)).await?.bytes;
        self.counters.downloaded_bytes.add(bytes.len() as u64);
        Ok(bytes)
    }

    pub(crate) async fn put(&self, key: &str, bytes: Bytes) -> Result<(), TierError> {
        self.lease.check()?;
        let size = bytes.len() as u64;
        self.call(self.bucket.put(key, bytes)).await?;
        self.counters.uploaded_bytes.add(size);
        Ok(())
    }

    pub(crate) async fn delete(&self, key: &str) -> Result<(), TierError> {
        self.lease.check()?;
        self.call(self.bucket.delete(key)).await
    }

    /// Lists a page of keys, and advances `after`. That is `None` at the start, and after the end.
    pub(crate) async fn list(
        &self,
        prefix: &str,
        after: &mut Option<String>,
    ) -> Result<Vec<Entry>, TierError> {
        let page = self.call(self.bucket.list(prefix, after.as_deref())).await?;
        *after = page.last().filter(|_| page.len() >= PAGE_KEYS).map(|it| it.key.clone());
        Ok(page)
    }
}
