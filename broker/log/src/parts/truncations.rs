//! Counts the truncations of a log.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// Tells the operations that run without the partition's lock that the log was truncated.
#[derive(Debug, Default)]
pub(crate) struct Truncations {
    count: u32,
    /// Shared with pending disk reads, and set before a segment file is truncated, so that
    /// zero-copy sends of that file stop.
    flag: OnceLock<Arc<AtomicBool>>,
}

impl Truncations {
    /// An operation that was planned at another count is outdated.
    pub(crate) fn count(&self) -> u32 {
        self.count
    }

    pub(crate) fn increment(&mut self) {
        self.count += 1;
    }

    pub(crate) fn flag(&self) -> Arc<AtomicBool> {
        self.flag.get_or_init(Arc::default).clone()
    }

    pub(crate) fn stop_zero_copy_sends(&mut self) {
        if let Some(flag) = self.flag.take() {
            flag.store(true, Ordering::Release);
        }
    }
}
