//! Estimates the round-trip time to another controller, which determines the raft leader's lease.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

const SAMPLES_MAX: usize = 8;
/// The number of consecutive samples that distinguishes high latency from a brief network outage.
const SAMPLES_FOR_PROOF: usize = 3;

#[derive(Debug, Default)]
pub(super) struct RoundTrips {
    /// The round-trip times of recent raft RPCs, newest first.
    samples: VecDeque<Duration>,
    sampled_at: Option<Instant>,
}

impl RoundTrips {
    /// Ignores a call that overlaps the previous sample, so that one interruption, which delays
    /// all calls in flight, counts once.
    pub(super) fn record(&mut self, sent_at: Instant, now: Instant) {
        if self.sampled_at <= Some(sent_at) {
            self.samples.truncate(SAMPLES_MAX - 1);
            self.samples.push_front(now - sent_at);
            self.sampled_at = Some(now);
        }
    }

    /// The newest sample, or the second longest if that is longer. The estimate thus rises at
    /// once, covers a varying delay, and forgets a single pause with the next sample.
    pub(super) fn estimate(&self) -> Duration {
        let mut sorted = Vec::from_iter(self.samples.iter().copied());
        sorted.sort();
        let second_longest = sorted.into_iter().rev().nth(1);
        self.samples.front().copied().max(second_longest).unwrap_or_default()
    }

    /// The shortest of the newest samples, unless they ended before `since`.
    pub(super) fn lower_bound(&self, since: Option<Instant>) -> Option<Duration> {
        let is_known = self.samples.len() >= SAMPLES_FOR_PROOF && self.sampled_at >= since;
        self.samples.iter().take(SAMPLES_FOR_PROOF).copied().min().filter(|_| is_known)
    }
}
