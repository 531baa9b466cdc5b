//! An object store, as tiered storage and backups use it.
//!
//! A key is relative to the bucket's prefix, and consists of segments separated by `/`. No call is
//! retried here. A write that fails may still take effect, even after its caller has stopped.
//!
//! A segment consists of printable ASCII characters other than space, `+` and `\`, and does not
//! begin with a dot. No key may also be the directory of another key. Nor should a name continue that
//! of a directory beside it with a character below `/`, such as `-`: SeaweedFS lists `a/b` before
//! `a-b`, so a listing after `a-b` would miss it.
//!
//! [`open()`] chooses `directory` or `s3` by the settings. [`check()`] tries every call on a store
//! before it is trusted, and `contract` is the test that every implementation must pass.

mod check;
#[cfg(feature = "contract")]
pub mod contract;
mod directory;
mod key;
mod open;
mod s3;
mod settings;

use std::fmt::Debug;
use std::ops::Range;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;

pub use crate::check::{CheckError, check};
pub use crate::open::open;
pub use crate::settings::OpenError;

/// The most keys that one call of [`Bucket::list`] returns.
pub const PAGE_KEYS: usize = 1000;

#[async_trait]
pub trait Bucket: Debug + Send + Sync {
    /// Reads the bytes of an object that are in `range`, which must not be empty. They are fewer if
    /// the object ends earlier.
    async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, BucketError>;

    /// Like [`Self::get`] for the range between each two ascending `bounds`. A server gets one
    /// request, but each part has its own allocation, so that it can be freed alone.
    async fn get_parts(&self, key: &str, bounds: &[u64]) -> Result<Vec<Bytes>, BucketError> {
        let mut parts = Vec::new();
        for pair in bounds.windows(2) {
            parts.push(self.get(key, pair[0]..pair[1]).await?);
        }
        Ok(parts)
    }

    /// Reads a whole object with its version, or fails if it is larger than `max_bytes`.
    async fn get_whole(&self, key: &str, max_bytes: u64) -> Result<Object, BucketError>;

    /// Stores an object durably. Readers see all of it or nothing.
    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), BucketError>;

    /// Like [`Self::put`], if the object has the `expected` version, or with `None` if it does not
    /// exist. Otherwise fails with [`Failure::Conflict`].
    async fn put_if(
        &self,
        key: &str,
        bytes: Bytes,
        expected: Option<&Version>,
    ) -> Result<(), BucketError>;

    /// Lists the first keys above `after` that begin with `prefix`, which is empty or ends in `/`.
    /// They are in ascending order. Fewer than [`PAGE_KEYS`] mean that there are no more.
    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<Entry>, BucketError>;

    /// Deletes an object. Succeeds if it does not exist.
    async fn delete(&self, key: &str) -> Result<(), BucketError>;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    pub bytes: Bytes,
    pub version: Version,
    /// When it was written, by the store's clock.
    pub modified_ms: i64,
}

/// Differs between objects of one key that have different contents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version(pub String);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub key: String,
    pub size_bytes: u64,
    pub modified_ms: i64,
}

/// A failed call. Its text contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot {operation} {location}: {reason}")]
pub struct BucketError {
    pub failure: Failure,
    /// `read`, `write`, `list` or `delete`.
    pub operation: &'static str,
    /// The URL of the key.
    pub location: String,
    /// What went wrong, and which setting or permission to check.
    pub reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The key does not exist. A missing bucket can look the same.
    NotFound,
    /// The condition of [`Bucket::put_if`] does not hold.
    Conflict,
    /// The object is larger than the caller accepts.
    TooLarge,
    /// The credentials are wrong, or lack a permission.
    Denied,
    /// Anything else. A later call may succeed.
    Unavailable,
}

/// A failed call, before its operation and location are known.
#[derive(Debug)]
struct Cause {
    failure: Failure,
    reason: String,
}

impl Cause {
    fn new(failure: Failure, reason: impl Into<String>) -> Self {
        Self { failure, reason: reason.into() }
    }

    fn unavailable(reason: impl Into<String>) -> Self {
        Self::new(Failure::Unavailable, reason)
    }

    fn not_found() -> Self {
        Self::new(Failure::NotFound, "the object does not exist")
    }

    fn conflict() -> Self {
        Self::new(Failure::Conflict, "another writer has created, changed or deleted the object")
    }

    fn too_large(size_bytes: u64, max_bytes: u64) -> Self {
        let reason = format!("the object has {size_bytes} bytes, and the limit is {max_bytes}");
        Self::new(Failure::TooLarge, reason)
    }

    fn at(self, operation: &'static str, url: &str, key: &str) -> BucketError {
        let Self { failure, reason } = self;
        BucketError { failure, operation, location: format!("{url}/{key}"), reason }
    }
}

/// Applies `janus.remote.request.timeout.ms` to a call.
async fn within<T>(
    timeout: Duration,
    call: impl Future<Output = Result<T, Cause>>,
) -> Result<T, Cause> {
    tokio::time::timeout(timeout, call).await.unwrap_or_else(|_| {
        Err(Cause::unavailable(format!(
            "the store did not finish within {} ms; check it, or raise \
             janus.remote.request.timeout.ms",
            timeout.as_millis()
        )))
    })
}
