//! The time for which a connection is muted because its client exceeded a quota.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use crate::clock::monotonic_ms;

/// The time until which a connection is muted, or 0 if it never was. Clones share the value.
#[derive(Clone, Debug, Default)]
pub struct Throttle(Arc<AtomicI64>);

impl Throttle {
    /// Mutes the connection for at least `time` from now, rounded down to milliseconds.
    pub fn extend(&self, time: Duration) {
        let time_ms = i32::try_from(time.as_millis()).unwrap_or(i32::MAX);
        if time_ms > 0 {
            self.0.fetch_max(monotonic_ms() + i64::from(time_ms), Ordering::Relaxed);
        }
    }

    pub fn was_ever_muted(&self) -> bool {
        self.0.load(Ordering::Relaxed) != 0
    }

    pub fn remaining(&self) -> Option<Duration> {
        let remaining_ms =
            self.was_ever_muted().then(|| self.0.load(Ordering::Relaxed) - monotonic_ms())?;
        (remaining_ms > 0).then(|| Duration::from_millis(remaining_ms.unsigned_abs()))
    }
}
