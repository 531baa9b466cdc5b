//! What this broker has last seen in the key `owner`, and what it may do as a result.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use util::locks;

use crate::TierError;

#[derive(Debug)]
pub struct Lease {
    /// For how long the broker may write and delete objects after it has read the cluster's token.
    pub duration: Duration,
    /// When the read began that last found the token, and when the token was written.
    confirmed: Mutex<Option<(Instant, i64)>>,
    withholds_tiers: AtomicBool,
    is_pending: AtomicBool,
}

impl Lease {
    pub(crate) fn new(duration: Duration) -> Self {
        Self {
            duration,
            confirmed: Mutex::default(),
            withholds_tiers: AtomicBool::new(true),
            is_pending: AtomicBool::new(true),
        }
    }

    pub fn confirm(&self, read_at: Instant, written_ms: i64) {
        *locks::lock(&self.confirmed) = Some((read_at, written_ms));
    }

    /// Ends the lease, because the bucket has another token.
    pub fn revoke(&self) {
        *locks::lock(&self.confirmed) = None;
    }

    pub fn check(&self) -> Result<(), TierError> {
        let is_valid =
            locks::lock(&self.confirmed).is_some_and(|it| it.0.elapsed() < self.duration);
        if is_valid { Ok(()) } else { Err(TierError::NotOwned) }
    }

    /// Whether the last token that this broker has found was the cluster's, however long ago.
    pub fn was_confirmed(&self) -> bool {
        self.store_clock_ms().is_some()
    }

    /// A time that has passed on the clock of the object store.
    pub fn store_clock_ms(&self) -> Option<i64> {
        locks::lock(&self.confirmed).map(|(_, written_ms)| written_ms)
    }

    /// Whether the broker's first attempt to get the lease is still running.
    pub fn is_pending(&self) -> bool {
        self.is_pending.load(Ordering::Acquire)
    }

    pub fn end_first_attempt(&self) {
        self.is_pending.store(false, Ordering::Release);
    }

    /// Whether every tier counts as unverified, because the whole cluster may have been rolled back.
    pub fn withholds_tiers(&self) -> bool {
        self.withholds_tiers.load(Ordering::Acquire)
    }

    pub fn withhold_tiers(&self, withholds: bool) {
        self.withholds_tiers.store(withholds, Ordering::Release);
    }
}
