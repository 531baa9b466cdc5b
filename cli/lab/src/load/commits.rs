//! Commits a group member's offsets, with one request in flight.
//!
//! librdkafka retries an automatic commit unchanged, so an old one can arrive after a newer one.
//! The lab would blame the cluster for that regression.

use std::sync::Mutex;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext};

use crate::publisher::lock;

pub(super) struct OrderedCommits {
    interval: Duration,
    /// Suspends periodic commits during a revocation. Locked while a periodic commit is in flight.
    is_revoking: Mutex<bool>,
}

impl OrderedCommits {
    pub(super) fn new(interval: Duration) -> Self {
        Self { interval, is_revoking: Mutex::default() }
    }

    /// Commits at every interval until the sender of `stop` is dropped. As in librdkafka, an
    /// interval of 0 leaves only the commits before a revocation.
    pub(super) fn repeat(
        &self,
        consumer: &BaseConsumer<impl ConsumerContext>,
        stop: &Receiver<()>,
    ) {
        while !self.interval.is_zero()
            && stop.recv_timeout(self.interval) == Err(RecvTimeoutError::Timeout)
        {
            let is_revoking = lock(&self.is_revoking);
            if !*is_revoking {
                commit(consumer);
            }
        }
    }

    /// Makes the last commit before partitions go to another member.
    pub(super) fn begin_revocation(&self, consumer: &BaseConsumer<impl ConsumerContext>) {
        *lock(&self.is_revoking) = true;
        if !consumer.assignment_lost() {
            commit(consumer);
        }
    }

    pub(super) fn end_revocation(&self) {
        *lock(&self.is_revoking) = false;
    }
}

fn commit(consumer: &BaseConsumer<impl ConsumerContext>) {
    // Ignore errors: the next commit supersedes a failed one.
    consumer.commit_consumer_state(CommitMode::Sync).ok();
}
