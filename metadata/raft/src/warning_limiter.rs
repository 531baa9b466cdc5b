//! Rate-limits warnings that would otherwise be logged with every heartbeat.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;
use util::locks;

/// The same message is logged again after this time.
const REPEAT_AFTER: Duration = Duration::from_secs(30);
const DISTINCT_MAX: usize = 32;

/// Logs each message once per [`REPEAT_AFTER`].
#[derive(Default)]
pub(crate) struct WarningLimiter(Mutex<Vec<(String, Instant)>>);

impl WarningLimiter {
    pub(crate) fn warn_unless_recent(&self, message: String) {
        let now = Instant::now();
        let mut logged = locks::strict::lock(&self.0);
        logged.retain(|(_, at)| now.duration_since(*at) < REPEAT_AFTER);
        if logged.len() < DISTINCT_MAX && logged.iter().all(|(before, _)| *before != message) {
            tracing::warn!("{message}");
            logged.push((message, now));
        }
    }
}
