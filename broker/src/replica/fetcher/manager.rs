//! Distributes the followed partitions among the fetchers: `num.replica.fetchers` for each leader.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use config::{DynamicSettings, setting};
use kafka::PartitionId;
use metadata::BrokerId;
use tokio::sync::mpsc;
use util::locks;

use super::{AssignmentChange, Fetcher, FetcherOptions, HaltedFollowers, Partition, Throttles};
use crate::limits::FETCHER_QUEUE;
use crate::logs::LogManager;
use crate::peer::PeerOptions;

/// Assigns a follower replica to the leader that it must fetch from.
pub struct FetcherAssignment {
    pub partition: Arc<Partition>,
    /// The leader and its epoch, or `None` if the replica stops fetching.
    pub leader: Option<(BrokerId, i32)>,
}

/// Identifies a replica fetcher by the leader's broker id and the fetcher's index for that leader.
type FetcherId = (BrokerId, u32);

/// All fetchers of this broker.
pub struct Fetchers {
    pub(in crate::replica) halts: Arc<HaltedFollowers>,
    pub(in crate::replica) throttles: Arc<Throttles>,
    pub(super) logs: Arc<LogManager>,
    pub(super) options: FetcherOptions,
    /// When each leader last responded.
    pub(super) responses: Arc<Mutex<BTreeMap<BrokerId, i64>>>,
    per_leader: AtomicU32,
    running: Mutex<BTreeMap<FetcherId, mpsc::Sender<Vec<AssignmentChange>>>>,
    assigned: Mutex<HashMap<PartitionId, FetcherId>>,
}

impl Fetchers {
    pub fn new(options: FetcherOptions, logs: Arc<LogManager>) -> Self {
        Self {
            logs,
            halts: Arc::default(),
            throttles: Arc::default(),
            responses: Arc::default(),
            options,
            per_leader: AtomicU32::new(1),
            running: Mutex::default(),
            assigned: Mutex::default(),
        }
    }

    pub(in crate::replica) fn peer_options(&self) -> PeerOptions {
        self.options.peer.clone()
    }

    pub(in crate::replica) fn last_response_ms(&self, leader: BrokerId) -> Option<i64> {
        locks::strict::lock(&self.responses).get(&leader).copied()
    }

    /// Applies `num.replica.fetchers`. A partition moves to another fetcher only at its next leader
    /// epoch change, because the epoch check is what rejects late responses to the old fetcher.
    pub(in crate::replica) fn configure(&self, settings: &DynamicSettings) {
        self.per_leader.store(
            settings.get(setting!("num.replica.fetchers")).unsigned_abs(),
            Ordering::Relaxed,
        );
    }

    /// Sends the changed assignments to the fetchers. They are batched into one message per
    /// fetcher, because a broker failure may change 100,000 partitions.
    pub async fn assign(&self, assignments: Vec<FetcherAssignment>) {
        let per_leader = self.per_leader.load(Ordering::Relaxed);
        let mut changes: BTreeMap<FetcherId, Vec<AssignmentChange>> = BTreeMap::new();
        {
            let mut assigned = locks::strict::lock(&self.assigned);
            for FetcherAssignment { partition, leader } in assignments {
                let key = (partition.topic_id, partition.id.partition);
                let fetcher = leader.map(|(leader, _)| (leader, fetcher_index(key, per_leader)));
                let before = match fetcher {
                    Some(fetcher) => assigned.insert(key, fetcher),
                    None => assigned.remove(&key),
                };
                if let Some(left) = before.filter(|_| before != fetcher) {
                    changes.entry(left).or_default().push(AssignmentChange::Leave { key });
                }
                if let Some((fetcher, (_, leader_epoch))) = fetcher.zip(leader) {
                    let follow = AssignmentChange::Follow { partition, leader_epoch };
                    changes.entry(fetcher).or_default().push(follow);
                }
            }
        }
        for (fetcher, changes) in changes {
            self.send(fetcher, changes).await;
        }
    }

    async fn send(&self, fetcher: FetcherId, changes: Vec<AssignmentChange>) {
        let sender = {
            let mut running = locks::strict::lock(&self.running);
            running
                .entry(fetcher)
                .or_insert_with(|| {
                    let (sender, changes) = mpsc::channel(FETCHER_QUEUE);
                    tokio::spawn(Fetcher::new(self, fetcher.0, changes).run());
                    sender
                })
                .clone()
        };
        // Ignore the result: a fetcher runs until the process ends.
        sender.send(changes).await.ok();
    }
}

/// Selects the fetcher of a partition by hash. A leader often has every nth partition of a topic,
/// so a plain remainder would give them all to one fetcher.
fn fetcher_index((topic_id, partition): PartitionId, fetchers: u32) -> u32 {
    const GOLDEN_RATIO: u32 = 0x9e37_79b9;
    let hash = (topic_id.as_u128() as u32)
        .wrapping_add(partition.unsigned_abs())
        .wrapping_mul(GOLDEN_RATIO);
    ((u64::from(hash) * u64::from(fetchers)) >> 32) as u32
}

#[cfg(test)]
mod tests {
    use metadata::Uuid;

    use super::*;

    #[test]
    fn every_third_partition_is_spread_over_three_fetchers() {
        let mut counts = [0; 3];
        for partition in (0..180).step_by(3) {
            counts[fetcher_index((Uuid::from_u128(7), partition), 3) as usize] += 1;
        }
        assert!(counts.iter().all(|count| (15..=25).contains(count)), "{counts:?}");
    }
}
