//! Flushes all logs when a peer has stopped responding.
//!
//! That peer may have lost power, and this broker may be next. A power failure that reaches the
//! brokers one after the other then finds the acknowledged records on a disk. That may be the disk
//! of any replica, so the election that follows waits for all of them (`metadata::log_election`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use metadata::{BrokerId, ClusterImage};
use mutants::{Mutant, RecoveryPath};

use super::duties::Duty;
use super::{FollowerFetchTimes, ReplicaManager};
use crate::blocking;
use crate::clock::monotonic_ms;
use crate::control::ImagePublisher;

/// How much longer than its long poll a Fetch request or response may take.
const SLACK_MS: i64 = 250;

pub struct StallMonitor {
    pub replicas: Arc<ReplicaManager>,
    pub images: ImagePublisher,
    pub followers: Arc<FollowerFetchTimes>,
    /// `replica.fetch.wait.max.ms`.
    pub fetch_wait_max_ms: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Peer {
    Leader(BrokerId),
    Follower(BrokerId),
}

impl StallMonitor {
    /// Runs until the task is dropped.
    pub async fn run(self) {
        let silence_max_ms = self.fetch_wait_max_ms + SLACK_MS;
        // The last contact of each peer whose silence has already caused a flush.
        let mut handled: BTreeMap<Peer, i64> = BTreeMap::new();
        loop {
            let (image, now_ms) = (self.images.load(), monotonic_ms());
            let (mut pause_ms, mut has_stalled) = (silence_max_ms, false);
            for (peer, last_ms) in self.last_contacts(&image) {
                let left_ms = last_ms + silence_max_ms - now_ms;
                if left_ms > 0 {
                    pause_ms = pause_ms.min(left_ms);
                } else {
                    has_stalled |= handled.insert(peer, last_ms) != Some(last_ms);
                }
            }
            drop(image);
            if has_stalled {
                self.flush_all_logs();
            }
            tokio::time::sleep(Duration::from_millis(pause_ms.unsigned_abs())).await;
        }
    }

    fn last_contacts(&self, image: &ClusterImage) -> Vec<(Peer, i64)> {
        let contacts = image.brokers.keys().flat_map(|&id| {
            let leader = self.replicas.last_response_ms(id).map(|it| (Peer::Leader(id), it));
            leader
                .into_iter()
                .chain(self.followers.last_fetch_ms(id).map(|it| (Peer::Follower(id), it)))
        });
        contacts.collect()
    }

    fn flush_all_logs(&self) {
        if mutants::active(Mutant::IgnoreStalledPeer) {
            return;
        }
        let changed = self.replicas.due(Duty::FlushAndCheckpoint);
        if changed.iter().filter(|it| it.request_flush()).count() > 0 {
            mutants::mark_reached(RecoveryPath::FlushAfterStall);
        }
        // The high watermark proves to the election that the others' logs lack committed records.
        if !mutants::active(Mutant::AwaitOnlyCandidates) {
            let replicas = self.replicas.clone();
            blocking::run(move || replicas.logs().directories().sync_high_watermarks());
        }
    }
}
