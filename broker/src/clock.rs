//! The broker's two clocks, in one place so that a simulation can replace them.

use std::sync::OnceLock;
use std::time::Instant;

pub use util::clock::now_ms;

/// Monotonic time in milliseconds, for leases, replica lag and sessions.
pub fn monotonic_ms() -> i64 {
    static START: OnceLock<Instant> = OnceLock::new();
    // Start at one day, so that subtracting a timeout gives a positive time.
    86_400_000 + START.get_or_init(Instant::now).elapsed().as_millis() as i64
}
