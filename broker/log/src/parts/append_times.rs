//! The times from which idle flushes and new producers are judged.

use crate::segment::LogLocation;

/// When a log was created and last appended to.
#[derive(Debug)]
pub(crate) struct AppendTimes {
    /// When this process created the log, on the monotonic clock. `i64::MIN` if the log already
    /// existed or did not start at offset 0.
    created_ms: i64,
    /// The time of the last append, or of opening the log.
    appended_ms: i64,
    /// The same moment on the monotonic clock.
    idle_since_ms: i64,
}

impl AppendTimes {
    pub(crate) fn of_opened_log(location: &LogLocation, now_ms: i64) -> Self {
        Self { created_ms: i64::MIN, appended_ms: now_ms, idle_since_ms: location.monotonic_ms() }
    }

    pub(crate) fn mark_created(&mut self) {
        self.created_ms = self.idle_since_ms;
    }

    pub(crate) fn appended_ms(&self) -> i64 {
        self.appended_ms
    }

    pub(crate) fn idle_ms(&self, location: &LogLocation) -> i64 {
        location.monotonic_ms() - self.idle_since_ms
    }

    /// The wall-clock time, for operations that are not given one.
    pub(crate) fn now_ms(&self, location: &LogLocation) -> i64 {
        self.appended_ms + self.idle_ms(location)
    }

    pub(crate) fn age_ms(&self, location: &LogLocation) -> i64 {
        location.monotonic_ms().saturating_sub(self.created_ms)
    }

    pub(crate) fn on_append(&mut self, now_ms: i64, monotonic_ms: i64) {
        (self.appended_ms, self.idle_since_ms) = (now_ms, monotonic_ms);
    }
}
