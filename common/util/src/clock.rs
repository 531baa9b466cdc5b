//! The wall clock. Timeouts use a monotonic clock instead.

use std::time::{Duration, UNIX_EPOCH};

/// The time since the Unix epoch, or zero if the clock is set before it.
pub fn unix_time() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// Milliseconds since the Unix epoch, as in record timestamps.
pub fn now_ms() -> i64 {
    unix_time().as_millis().try_into().unwrap_or(i64::MAX)
}

/// The time until the wall clock next shows a multiple of `period`. Periodic checks that sleep for
/// this long share their wake-ups.
pub fn until_tick(period: Duration) -> Duration {
    period.saturating_sub(Duration::from_nanos_u128(
        unix_time().as_nanos() % period.as_nanos().max(1),
    ))
}
