//! Keeps two runs from changing one part in a bucket, as a file lock does in a directory.
//!
//! The key `lease` names its holder, which rewrites it with a conditional put every few seconds.
//! Another run takes it over once it has seen no change for longer than the holder relies on it. So no
//! two clocks are compared.

use std::path::Path;
use std::sync::Arc;

use bucket::{Bucket, BucketError, Failure, Object};
use bytes::Bytes;
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout};
use util::locks::lock;
use uuid::Uuid;

use crate::error::{Error, Result};
use crate::remote::Remote;

const FREE: &str = "free";
const LEASE_BYTES_MAX: u64 = 1024;

/// The right to change a part, until it is dropped.
#[derive(Debug)]
pub(crate) struct Lease {
    remote: Arc<Remote>,
    holder: Holder,
    renewal: AbortHandle,
    /// Whether an earlier run had not released it.
    pub(crate) was_abandoned: bool,
}

impl Lease {
    pub(crate) fn acquire(remote: &Arc<Remote>, part: &Path) -> Result<Self> {
        let holder = Holder {
            bucket: remote.bucket.clone(),
            key: remote.key(&part.join("lease")),
            id: Uuid::new_v4().to_string(),
        };
        let (path, timing) = (part.join("lease"), remote.timing);
        let busy = || Error::Busy { path: part.into() };
        let read = || {
            let read = remote.call(|_| holder.clone().read())?;
            read.map_err(|error| Error::corrupt(&path, error.reason))
        };
        let (mut found, since) = (read()?, Instant::now());
        let was_abandoned = found.as_ref().is_some_and(|it| it.bytes != FREE);
        while found.as_ref().is_some_and(|it| it.bytes != FREE)
            && since.elapsed() < timing.lease_takeover
        {
            std::thread::sleep(timing.lease_renewal / 4);
            let current = read()?;
            if current.as_ref().is_some_and(|it| it.bytes != FREE) && current != found {
                return Err(busy());
            }
            found = current;
        }
        let start = Instant::now();
        let taken = remote.call(|_| holder.clone().replace(found.clone(), holder.claim()))?;
        // A repeated request conflicts with its own first attempt.
        if taken.is_err() && !read()?.is_some_and(|it| holder.holds(&it)) {
            return Err(busy());
        }
        *lock(&remote.leased_until) = Some(start + timing.lease_validity);

        let (renewer, leased_until) = (holder.clone(), remote.leased_until.clone());
        let renewal = remote.spawn(async move {
            loop {
                tokio::time::sleep(timing.lease_renewal).await;
                let start = Instant::now();
                let renewal = renewer.replace_own(renewer.claim());
                match timeout(timing.lease_validity / 3, renewal).await {
                    Ok(Ok(true)) => *lock(&leased_until) = Some(start + timing.lease_validity),
                    Ok(Ok(false)) => break *lock(&leased_until) = None,
                    Ok(Err(_)) | Err(_) => {}
                }
            }
        });
        Ok(Self { remote: remote.clone(), holder, renewal, was_abandoned })
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.renewal.abort();
        *lock(&self.remote.leased_until) = None;
        // After a failure, a deletion may still be on its way, so the next run has to wait. That is also
        // all that happens if the release fails.
        if self.remote.check_reachable().is_ok() {
            let (holder, limit) = (self.holder.clone(), self.remote.timing.lease_validity / 3);
            let release = async move {
                // The last renewal may land in between.
                if holder.replace_own(FREE.into()).await.is_err() {
                    holder.replace_own(FREE.into()).await.ok();
                }
            };
            self.remote.block_on(async move { timeout(limit, release).await.ok() });
        }
    }
}

#[derive(Clone, Debug)]
struct Holder {
    bucket: Arc<dyn Bucket>,
    key: String,
    id: String,
}

impl Holder {
    /// Differs each time, and so does the version of the key.
    fn claim(&self) -> Bytes {
        format!("{} {}", self.id, Uuid::new_v4()).into()
    }

    fn holds(&self, lease: &Object) -> bool {
        lease.bytes.starts_with(self.id.as_bytes())
    }

    async fn read(self) -> Result<Option<Object>, BucketError> {
        match self.bucket.get_whole(&self.key, LEASE_BYTES_MAX).await {
            Err(error) if error.failure == Failure::NotFound => Ok(None),
            read => read.map(Some),
        }
    }

    async fn replace(self, old: Option<Object>, new: Bytes) -> Result<(), BucketError> {
        self.bucket.put_if(&self.key, new, old.as_ref().map(|it| &it.version)).await
    }

    /// Returns `false` if the lease is no longer this holder's.
    async fn replace_own(&self, new: Bytes) -> Result<bool, BucketError> {
        match self.clone().read().await?.filter(|it| self.holds(it)) {
            Some(own) => self.clone().replace(Some(own), new).await.map(|()| true),
            None => Ok(false),
        }
    }
}
