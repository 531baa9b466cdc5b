//! Commits a consumer group member's offsets, with at most one OffsetCommit request in flight.
//!
//! This replaces librdkafka's auto-commit, which retries a commit with its original offsets, so
//! that an old commit can arrive after a newer one. The lab would wrongly report the resulting
//! offset regression as a cluster error.

use std::sync::Mutex;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext};
use util::locks::lock;

pub(super) struct PeriodicOffsetCommitter {
    interval: Duration,
    /// True while partitions are being revoked, which suspends periodic commits. The mutex is held
    /// during each periodic commit, so that a revocation waits for that commit.
    is_revoking: Mutex<bool>,
}

impl PeriodicOffsetCommitter {
    pub(super) fn new(interval: Duration) -> Self {
        Self { interval, is_revoking: Mutex::default() }
    }

    /// Commits the consumer's offsets periodically, until the sender of `stop` is dropped. As in
    /// librdkafka, an interval of 0 disables periodic commits, so offsets are committed only before
    /// partitions are revoked.
    pub(super) fn commit_periodically(
        &self,
        consumer: &BaseConsumer<impl ConsumerContext>,
        stop: &Receiver<()>,
    ) {
        while !self.interval.is_zero()
            && stop.recv_timeout(self.interval) == Err(RecvTimeoutError::Timeout)
        {
            let is_revoking = lock(&self.is_revoking);
            if !*is_revoking {
                commit_offsets_ignoring_errors(consumer);
            }
        }
    }

    /// Suspends periodic commits, and commits the consumer's offsets one last time before its
    /// partitions are revoked.
    pub(super) fn suspend_and_commit(&self, consumer: &BaseConsumer<impl ConsumerContext>) {
        *lock(&self.is_revoking) = true;
        if !consumer.assignment_lost() {
            commit_offsets_ignoring_errors(consumer);
        }
    }

    pub(super) fn resume_commits(&self) {
        *lock(&self.is_revoking) = false;
    }
}

fn commit_offsets_ignoring_errors(consumer: &BaseConsumer<impl ConsumerContext>) {
    // Ignore errors: the next commit supersedes a failed one.
    consumer.commit_consumer_state(CommitMode::Sync).ok();
}
