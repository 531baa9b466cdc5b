//! Limits the bytes per second that a command copies.

use std::time::{Duration, Instant};

/// How much unused time may be caught up, which bounds a burst.
const CREDIT_MAX: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace {
    bytes_per_second: Option<u64>,
    /// When the bytes so far are paid for.
    due: Instant,
}

impl Pace {
    pub(crate) fn new(bytes_per_second: Option<u64>) -> Self {
        Self { bytes_per_second, due: Instant::now() }
    }

    /// How long to wait after `bytes` more.
    pub(crate) fn delay(&mut self, bytes: usize) -> Duration {
        let Some(rate) = self.bytes_per_second else { return Duration::ZERO };
        let now = Instant::now();
        let earliest = now.checked_sub(CREDIT_MAX).unwrap_or(now);
        self.due =
            self.due.max(earliest) + Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
        self.due.saturating_duration_since(now)
    }

    /// Blocks the thread.
    pub(crate) fn wait(&mut self, bytes: usize) {
        let delay = self.delay(bytes);
        // A shorter sleep would cost more than it delays.
        if delay > Duration::from_millis(5) {
            std::thread::sleep(delay);
        }
    }
}
