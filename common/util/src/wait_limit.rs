//! Lets a command's `--timeout` govern every wait in its process, without passing it to each.
//!
//! A wait states its limit for the default timeout. A longer timeout extends all limits in proportion. A
//! shorter one only caps them, because a limit of a few seconds is what an election needs.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub const DEFAULT_TIMEOUT_SECONDS: u64 = 60;

static TIMEOUT_SECONDS: AtomicU64 = AtomicU64::new(DEFAULT_TIMEOUT_SECONDS);

pub fn set_timeout_seconds(seconds: u64) {
    TIMEOUT_SECONDS.store(seconds, Ordering::Relaxed);
}

/// The limit of a wait that has `by_default` with the default timeout.
pub fn wait_limit(by_default: Duration) -> Duration {
    adapt(by_default, TIMEOUT_SECONDS.load(Ordering::Relaxed))
}

fn adapt(by_default: Duration, timeout_seconds: u64) -> Duration {
    match timeout_seconds.min(u32::MAX.into()) as u32 {
        seconds if timeout_seconds < DEFAULT_TIMEOUT_SECONDS => {
            by_default.min(Duration::from_secs(seconds.into()))
        }
        seconds => by_default * seconds / DEFAULT_TIMEOUT_SECONDS as u32,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_longer_timeout_extends_every_limit_and_a_shorter_one_caps_it() {
        for (by_default, timeout, limit) in [(5, 60, 5), (5, 120, 10), (5, 8, 5), (90, 8, 8)] {
            assert_eq!(adapt(Duration::from_secs(by_default), timeout).as_secs(), limit);
        }
    }
}
