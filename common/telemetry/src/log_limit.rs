//! Rate-limits the log lines that a remote peer can cause.

use std::fmt::Arguments;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use util::locks;

const WINDOW: Duration = Duration::from_secs(10);
const LINES_PER_WINDOW: u64 = 10;

/// Logs at most ten warnings in ten seconds. The next warning that is logged reports how many were
/// suppressed.
#[derive(Debug, Default)]
pub struct LogRateLimiter {
    /// The start of the current rate limit window, and the number of warnings in it.
    window: Mutex<Option<(Instant, u64)>>,
}

impl LogRateLimiter {
    pub fn warn(&self, message: Arguments<'_>) {
        match self.admit(Instant::now()) {
            Some(0) => tracing::warn!("{message}"),
            Some(dropped) => {
                tracing::warn!("{message} ({dropped} earlier messages were suppressed)")
            }
            None => {}
        }
    }

    fn admit(&self, now: Instant) -> Option<u64> {
        let mut window = locks::lock(&self.window);
        let ended = window.take_if(|(began, _)| now - *began >= WINDOW);
        let (_, count) = window.get_or_insert((now, 0));
        *count += 1;
        (*count <= LINES_PER_WINDOW)
            .then(|| ended.map_or(0, |(_, count)| count.saturating_sub(LINES_PER_WINDOW)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suppressed_lines_are_counted_in_the_next_window() {
        let (limit, now) = (LogRateLimiter::default(), Instant::now());
        assert_eq!((0..100).filter_map(|_| limit.admit(now)).count(), 10);
        assert_eq!(limit.admit(now + WINDOW), Some(90));
        assert_eq!(limit.admit(now + WINDOW), Some(0));
    }
}
