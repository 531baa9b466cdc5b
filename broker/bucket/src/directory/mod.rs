//! A bucket in a directory, which several processes and machines may share.
//!
//! A key is the path of a file. The root is never created, because it may be on a share that is not
//! mounted. Its subdirectory `.janus` has the unfinished writes and the locks.

mod listing;
mod reading;
mod writing;

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::Semaphore;

use self::writing::{Condition, Writer};
use crate::{Bucket, BucketError, Cause, Entry, Failure, Object, Version, key, within};

/// A share that hangs occupies at most this many threads of the blocking pool.
const CALLS_MAX: usize = 32;

#[derive(Debug)]
pub(crate) struct Directory {
    url: String,
    root: Arc<Path>,
    writer: Arc<Writer>,
    timeout: Duration,
    calls: Arc<Semaphore>,
}

impl Directory {
    pub(crate) fn new(root: PathBuf, timeout: Duration) -> Self {
        Self {
            url: format!("file://{}", root.display()),
            writer: Arc::new(Writer::new(root.clone())),
            root: root.into(),
            timeout,
            calls: Arc::new(Semaphore::new(CALLS_MAX)),
        }
    }

    /// Runs `work` with the root and the key on the blocking pool.
    async fn call<T: Send + 'static>(
        &self,
        operation: &'static str,
        key: &str,
        work: impl FnOnce(&Path, &str) -> Result<T, Cause> + Send + 'static,
    ) -> Result<T, BucketError> {
        let (root, owned_key) = (self.root.clone(), key.to_owned());
        let call = async {
            let permit = self.calls.clone().acquire_owned().await;
            let task = tokio::task::spawn_blocking(move || {
                let _permit = permit;
                let result = work(&root, &owned_key);
                // Checked afterwards, so that a share that vanishes during the call does not look empty.
                require_root(&root).and(result)
            });
            task.await.unwrap_or_else(|error| Err(Cause::unavailable(error.to_string())))
        };
        within(self.timeout, call).await.map_err(|cause| cause.at(operation, &self.url, key))
    }

    async fn write(&self, key: &str, bytes: Bytes, when: Condition) -> Result<(), BucketError> {
        let writer = self.writer.clone();
        self.call("write", key, move |_, key| {
            key::validate(key)?;
            writer.put(key, &bytes, &when)
        })
        .await
    }
}

#[async_trait]
impl Bucket for Directory {
    async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, BucketError> {
        self.call("read", key, move |root, key| {
            key::validate(key)?;
            key::validate_range(&range)?;
            reading::range(&root.join(key), range)
        })
        .await
    }

    async fn get_whole(&self, key: &str, max_bytes: u64) -> Result<Object, BucketError> {
        self.call("read", key, move |root, key| {
            key::validate(key)?;
            reading::whole(&root.join(key), max_bytes)
        })
        .await
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), BucketError> {
        self.write(key, bytes, Condition::Always).await
    }

    async fn put_if(
        &self,
        key: &str,
        bytes: Bytes,
        expected: Option<&Version>,
    ) -> Result<(), BucketError> {
        self.write(key, bytes, Condition::Has(expected.cloned())).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<Entry>, BucketError> {
        let after = after.unwrap_or_default().to_owned();
        self.call("list", prefix, move |root, prefix| {
            key::validate_prefix(prefix)?;
            Ok(listing::page(root, prefix, &after)?)
        })
        .await
    }

    async fn delete(&self, key: &str) -> Result<(), BucketError> {
        let writer = self.writer.clone();
        self.call("delete", key, move |_, key| {
            key::validate(key)?;
            writer.delete(key)
        })
        .await
    }
}

fn require_root(root: &Path) -> Result<(), Cause> {
    let problem = match root.metadata() {
        Ok(metadata) if metadata.is_dir() => return Ok(()),
        Ok(_) => "is not a directory",
        Err(error) if is_absent(&error) => "does not exist",
        Err(error) => return Err(error.into()),
    };
    Err(Cause::unavailable(format!(
        "{} {problem}; mount or create the directory, or correct janus.remote.url",
        root.display()
    )))
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

impl From<io::Error> for Cause {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => Self::new(
                Failure::Denied,
                format!("{error}; allow this user to read and write the directory"),
            ),
            _ => Self::unavailable(format!("{error}; check the directory and its file system")),
        }
    }
}
