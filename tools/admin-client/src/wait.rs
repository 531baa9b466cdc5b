//! Retry loops that wait for a cluster. They tell the user the reason after three seconds, and time
//! out if there is no progress.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// How long to wait before telling the user what the command is waiting for.
const SILENCE: Duration = Duration::from_secs(3);

/// The timeout for a retry loop that makes no progress, and the callback that tells the user what
/// it is waiting for.
#[derive(Clone)]
pub struct WaitPolicy {
    limit: Duration,
    on_progress: Arc<dyn Fn(&str) + Send + Sync>,
}

/// The state of one retry loop.
#[derive(Debug)]
pub struct RetryState {
    wait_policy: WaitPolicy,
    /// The time of the last progress.
    since: Instant,
    /// When the last "waiting" message was printed or, if none was, when the wait began.
    quiet_since: Instant,
    reported_reason: String,
}

impl WaitPolicy {
    /// Creates a policy that times out after `limit` without progress. `on_progress` receives
    /// progress messages as complete sentences.
    pub fn new(limit: Duration, on_progress: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self { limit, on_progress: Arc::new(on_progress) }
    }

    /// The longest wait without progress.
    pub fn stall_timeout(&self) -> Duration {
        self.limit
    }

    /// The timeout of one request.
    pub fn call_timeout(&self) -> Duration {
        self.limit.min(util::wait_limit(crate::CALL_TIMEOUT))
    }

    pub fn start(&self) -> RetryState {
        let now = Instant::now();
        RetryState {
            wait_policy: self.clone(),
            since: now,
            quiet_since: now,
            reported_reason: String::new(),
        }
    }
}

impl Default for WaitPolicy {
    /// A policy that times out after 30 s without progress, and prints no messages.
    fn default() -> Self {
        Self::new(Duration::from_secs(30), |_| {})
    }
}

impl fmt::Debug for WaitPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Patience").field("limit", &self.limit).finish_non_exhaustive()
    }
}

impl RetryState {
    /// Records why there is no progress yet. Fails once the timeout has expired.
    pub fn report_stall_or_time_out(&mut self, reason: &str) -> Result<()> {
        if self.since.elapsed() >= self.wait_policy.limit {
            let seconds = self.wait_policy.limit.as_secs();
            bail!("{reason}; timed out after {seconds} s without progress (--timeout)");
        }
        if self.quiet_since.elapsed() >= SILENCE && self.reported_reason != reason {
            (self.wait_policy.on_progress)(&format!("waiting: {reason}"));
            self.quiet_since = Instant::now();
            reason.clone_into(&mut self.reported_reason);
        }
        Ok(())
    }

    /// Records progress, which restarts the timeout.
    pub fn record_progress(&mut self) {
        self.since = Instant::now();
    }

    pub fn time_since_progress(&self) -> Duration {
        self.since.elapsed()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[test]
    fn a_retry_loop_reports_each_reason_once_and_times_out() {
        let heard = Arc::new(Mutex::new(Vec::new()));
        let hears = heard.clone();
        let wait_policy = WaitPolicy::new(Duration::from_secs(60), move |it| {
            hears.lock().unwrap().push(it.to_owned());
        });
        let mut wait = wait_policy.start();
        wait.report_stall_or_time_out("no leader").unwrap();
        assert!(heard.lock().unwrap().is_empty());
        for reason in ["no leader", "no leader", "one replica"] {
            wait.quiet_since = Instant::now().checked_sub(SILENCE).unwrap();
            wait.report_stall_or_time_out(reason).unwrap();
        }
        wait.report_stall_or_time_out("too soon to talk again").unwrap();
        assert_eq!(*heard.lock().unwrap(), ["waiting: no leader", "waiting: one replica"]);
        wait.since = Instant::now().checked_sub(Duration::from_secs(60)).unwrap();
        let error = wait.report_stall_or_time_out("one replica").unwrap_err().to_string();
        assert_eq!(error, "one replica; timed out after 60 s without progress (--timeout)");
        wait.record_progress();
        wait.report_stall_or_time_out("one replica").unwrap();
    }
}
