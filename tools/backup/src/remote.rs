//! Blocking access to a backup in a bucket. Its keys are the paths that a directory would have.
//!
//! One listing replaces a request for each file. A call is retried a few times. Once one has failed
//! for good, so do all later ones: an outage must not look like missing files, and nothing may be
//! deleted while it is unknown whether a manifest was written.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, mpsc};
use std::time::Duration;

use bucket::{Bucket, BucketError, CheckError, Failure, PAGE_KEYS};
use bytes::Bytes;
use tokio::runtime::{Builder, Runtime};
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout_at};
use util::locks::lock;
use uuid::Uuid;

use crate::error::{Error, Result};

const ATTEMPTS: u32 = 5;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    /// The first pause between attempts. Each later one is twice as long.
    pub(crate) backoff: Duration,
    pub(crate) lease_renewal: Duration,
    /// How long a run may change its part after the start of a renewal that succeeded.
    pub(crate) lease_validity: Duration,
    /// How long a lease must stay unchanged before another run takes it. The margin is for requests
    /// that are on their way.
    pub(crate) lease_takeover: Duration,
}

impl Timing {
    pub(crate) const DEFAULT: Self = Self {
        backoff: Duration::from_millis(500),
        lease_renewal: Duration::from_secs(3),
        lease_validity: Duration::from_secs(30),
        lease_takeover: Duration::from_secs(45),
    };
}

#[derive(Debug)]
pub(crate) struct Remote {
    pub(crate) bucket: Arc<dyn Bucket>,
    pub(crate) timing: Timing,
    /// Until when this run may write and delete. The lease moves it.
    pub(crate) leased_until: Arc<Mutex<Option<Instant>>>,
    /// The URL of the bucket's prefix.
    root: PathBuf,
    /// Its own, because the callers block the threads of theirs. `None` only while it is dropped.
    runtime: Option<Runtime>,
    /// The size of each key that was listed or written.
    sizes: Mutex<BTreeMap<String, u64>>,
    failure: OnceLock<String>,
}

impl Remote {
    pub(crate) fn new(bucket: Arc<dyn Bucket>, root: PathBuf, timing: Timing) -> Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        Ok(Self {
            runtime: Some(runtime.map_err(Error::io("start a thread for", &root))?),
            leased_until: Arc::default(),
            sizes: Mutex::default(),
            failure: OnceLock::new(),
            bucket,
            timing,
            root,
        })
    }

    pub(crate) fn key(&self, path: &Path) -> String {
        let key = path.strip_prefix(&self.root).expect("the path is in the bucket");
        key.to_string_lossy().into_owned()
    }

    fn prefix(&self, directory: &Path) -> String {
        let key = self.key(directory);
        if key.is_empty() { key } else { key + "/" }
    }

    pub(crate) fn check_reachable(&self) -> Result<()> {
        self.failure.get().map_or(Ok(()), |it| Err(Error::Bucket(it.clone())))
    }

    /// Proves that the credentials allow every call, and that the store can keep a lease.
    pub(crate) fn check_store(&self) -> Result<()> {
        let unique = Uuid::new_v4().simple().to_string();
        let checked = self.call(|bucket| {
            let unique = unique.clone();
            async move {
                match bucket::check(&*bucket, &unique).await {
                    Err(CheckError::Call(error)) => Err(error),
                    checked => Ok(checked),
                }
            }
        })?;
        checked.map_err(|it| self.fail(it))?.map_err(|it| self.fail(it))
    }

    /// Lists everything below `directory`, for [`Self::size`] and [`Self::entries`].
    pub(crate) fn load(&self, directory: &Path) -> Result<()> {
        let (prefix, mut sizes) = (self.prefix(directory), BTreeMap::<String, u64>::new());
        loop {
            let page = self.call(|bucket| {
                let (prefix, after) = (prefix.clone(), sizes.keys().next_back().cloned());
                async move { bucket.list(&prefix, after.as_deref()).await }
            })?;
            let page = page.map_err(|it| self.fail(it))?;
            let is_last = page.len() < PAGE_KEYS;
            sizes.extend(page.into_iter().map(|it| (it.key, it.size_bytes)));
            if is_last {
                break;
            }
        }
        let mut known = lock(&self.sizes);
        known.retain(|key, _| !key.starts_with(&prefix));
        known.append(&mut sizes);
        Ok(())
    }

    pub(crate) fn size(&self, path: &Path) -> Option<u64> {
        lock(&self.sizes).get(&self.key(path)).copied()
    }

    /// The files and directories in `directory`, in order.
    pub(crate) fn entries(&self, directory: &Path) -> Vec<PathBuf> {
        let (prefix, sizes) = (self.prefix(directory), lock(&self.sizes));
        let below = sizes.range(prefix.clone()..).map_while(|(key, _)| key.strip_prefix(&prefix));
        let mut names = Vec::from_iter(below.filter_map(|it| it.split('/').next()));
        names.dedup();
        names.sort_unstable();
        names.into_iter().map(|it| directory.join(it)).collect()
    }

    /// A file that is missing, or larger than `max_bytes`, is corrupt.
    pub(crate) fn read(&self, path: &Path, max_bytes: u64) -> Result<Bytes> {
        let read = self.call(|bucket| {
            let key = self.key(path);
            async move { bucket.get_whole(&key, max_bytes).await.map(|it| it.bytes) }
        })?;
        read.map_err(|error| corrupt(path, error))
    }

    pub(crate) fn read_range(&self, path: &Path, range: Range<u64>) -> Result<Bytes> {
        let read = self.call(|bucket| {
            let (key, range) = (self.key(path), range.clone());
            async move { bucket.get(&key, range).await }
        })?;
        read.map_err(|error| corrupt(path, error))
    }

    /// Writes a file that is named by its contents. That is harmless even if it outlasts the lease.
    pub(crate) fn add(&self, path: &Path, bytes: Bytes) -> Result<()> {
        self.change(path, Some(bytes), false)
    }

    pub(crate) fn write(&self, path: &Path, bytes: Bytes) -> Result<()> {
        self.change(path, Some(bytes), true)
    }

    pub(crate) fn delete(&self, path: &Path) -> Result<()> {
        self.change(path, None, true)
    }

    /// Writes or deletes. No attempt starts without the lease.
    fn change(&self, path: &Path, bytes: Option<Bytes>, ends_with_lease: bool) -> Result<()> {
        let lapsed = BucketError {
            failure: Failure::Unavailable,
            operation: if bytes.is_some() { "write" } else { "delete" },
            location: path.display().to_string(),
            reason: "this run could not renew its lease, so another may have the part; run the \
                     command again"
                .into(),
        };
        let changed = self.call(|bucket| {
            let (key, bytes, lapsed) = (self.key(path), bytes.clone(), lapsed.clone());
            let until = *lock(&self.leased_until);
            async move {
                let until =
                    until.filter(|it| Instant::now() < *it).ok_or_else(|| lapsed.clone())?;
                let request = match bytes {
                    Some(bytes) => bucket.put(&key, bytes),
                    None => bucket.delete(&key),
                };
                match ends_with_lease {
                    true => timeout_at(until, request).await.unwrap_or(Err(lapsed)),
                    false => request.await,
                }
            }
        })?;
        changed.map_err(|it| self.fail(it))?;
        match bytes {
            Some(bytes) => lock(&self.sizes).insert(self.key(path), bytes.len() as u64),
            None => lock(&self.sizes).remove(&self.key(path)),
        };
        Ok(())
    }

    /// Repeats a request while the store is unavailable. The inner error is about the key.
    pub(crate) fn call<T, F>(
        &self,
        request: impl Fn(Arc<dyn Bucket>) -> F,
    ) -> Result<Result<T, BucketError>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, BucketError>> + Send + 'static,
    {
        self.check_reachable()?;
        let mut attempt = 1;
        loop {
            match self.block_on(request(self.bucket.clone())) {
                Err(error) if error.failure == Failure::Unavailable && attempt < ATTEMPTS => {
                    std::thread::sleep(self.timing.backoff * (1 << (attempt - 1)));
                    attempt += 1;
                }
                Err(error) if matches!(error.failure, Failure::Unavailable | Failure::Denied) => {
                    return Err(self.fail(error));
                }
                result => return Ok(result),
            }
        }
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        self.runtime.as_ref().expect("it is not being dropped").spawn(task).abort_handle()
    }

    pub(crate) fn block_on<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let (sender, receiver) = mpsc::sync_channel(1);
        self.spawn(async move { drop(sender.send(task.await)) });
        receiver.recv().expect("a call of the bucket does not panic")
    }

    fn fail(&self, error: impl ToString) -> Error {
        // Here the URL is an argument of the command.
        let message = || error.to_string().replace("janus.remote.url", "the s3:// URL");
        Error::Bucket(self.failure.get_or_init(message).clone())
    }
}

impl Drop for Remote {
    /// A plain drop would block, which panics inside another runtime.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn corrupt(path: &Path, error: BucketError) -> Error {
    match error.failure {
        Failure::NotFound => Error::corrupt(path, "it is missing"),
        _ => Error::corrupt(path, error.reason),
    }
}
