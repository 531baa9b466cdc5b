//! Polls the brokers for the test topic's leaders and leader epochs, and for the group's committed
//! offsets. This detects violations that are not visible in the records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use admin_client::{Bootstrap, Client, Connection};
use kafka::messages::metadata::MetadataRequestTopic;
use kafka::messages::offset_fetch::OffsetFetchRequestGroup;
use kafka::messages::{MetadataRequest, OffsetFetchRequest};
use tokio::task::JoinSet;
use util::locks::lock;

use crate::publisher::RunClock;

/// The interval between Metadata requests to one broker.
const LEADERS_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between offset requests to the group coordinator.
const OFFSETS_INTERVAL: Duration = Duration::from_millis(250);
/// The request timeout, needed because a paused broker never responds.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The assumed maximum delay until polling observes a leader change.
const NOTICE_US: u64 = 2_000_000;

/// Used to tell expected failovers from false ones.
#[derive(Debug, Clone, Copy)]
pub(super) struct BrokerFault {
    pub broker: i32,
    pub at_us: u64,
    pub until_us: u64,
    /// Whether the fault was a brief stall that should not cause a failover.
    pub transient: bool,
}

/// The leaders, leader epochs and committed offsets that the brokers have reported so far.
#[derive(Debug, Default)]
pub(super) struct ReportedMetadata {
    /// Maps a partition and leader epoch to the leader and the time it was first observed.
    pub leaders: BTreeMap<(i32, i32), (i32, u64)>,
    /// The partitions and leader epochs for which two different leaders were reported.
    pub two_leaders: BTreeSet<(i32, i32)>,
    /// A description of the first conflict in `two_leaders`.
    pub first_conflict: Option<String>,
    /// The preferred leader of each partition.
    preferred: BTreeMap<i32, i32>,
    /// The highest committed offset of each partition.
    committed: BTreeMap<i32, i64>,
    /// How often a committed offset decreased.
    pub committed_back: u64,
    /// A description of the first decrease of a committed offset.
    pub first_regression: Option<String>,
}

impl ReportedMetadata {
    fn record_leader(&mut self, partition: i32, epoch: i32, leader: i32, at_us: u64) {
        let (known, _) = *self.leaders.entry((partition, epoch)).or_insert((leader, at_us));
        if known != leader {
            self.two_leaders.insert((partition, epoch));
            self.first_conflict.get_or_insert_with(|| {
                format!("brokers {known} and {leader} led partition {partition} in epoch {epoch}")
            });
        }
    }

    fn record_committed_offset(&mut self, partition: i32, offset: i64, coordinator: i32) {
        let highest = self.committed.entry(partition).or_insert(offset);
        if offset < *highest {
            self.committed_back += 1;
            self.first_regression.get_or_insert_with(|| {
                format!(
                    "partition {partition} went from {highest} to {offset} on broker {coordinator}"
                )
            });
        }
        *highest = (*highest).max(offset);
    }

    pub(super) fn has_committed_offsets(&self) -> bool {
        !self.committed.is_empty()
    }

    /// Counts the false failovers: cases in which a broker that had not failed lost leadership.
    /// Losing several partitions at the same time counts as one failover. Returns `None` if no
    /// broker reports leader epochs.
    pub(super) fn count_false_failovers(&self, hits: &[BrokerFault]) -> Option<u64> {
        let mut failovers = BTreeSet::new();
        for (((partition, _), (old, _)), ((next_partition, _), (new, at_us))) in
            self.leaders.iter().zip(self.leaders.iter().skip(1))
        {
            let earlier = || hits.iter().filter(|hit| hit.broker == *old && hit.at_us <= *at_us);
            if partition != next_partition || old == new || earlier().any(|hit| !hit.transient) {
                continue;
            }
            let stall = earlier().rfind(|hit| *at_us <= hit.until_us.saturating_add(NOTICE_US));
            match stall {
                Some(stall) => failovers.insert((*old, stall.at_us)),
                // Do not count a move back to the preferred leader as a failover.
                None if self.preferred.get(partition) == Some(new) => continue,
                None => failovers.insert((*old, at_us / NOTICE_US)),
            };
        }
        (!self.leaders.is_empty()).then_some(failovers.len() as u64)
    }

    /// The leader and leader epoch of a partition at the given time.
    pub(super) fn leader_at(&self, partition: i32, at_us: u64) -> Option<(i32, i32)> {
        let epochs = self.leaders.range((partition, i32::MIN)..=(partition, i32::MAX));
        let mut before = epochs.filter(|(_, (_, since_us))| *since_us <= at_us);
        before.next_back().map(|((_, epoch), (leader, _))| (*leader, *epoch))
    }
}

/// Polls the brokers until it is dropped.
#[derive(Debug)]
pub(super) struct MetadataWatcher {
    reported: Arc<Mutex<ReportedMetadata>>,
    _tasks: JoinSet<()>,
}

impl MetadataWatcher {
    pub(super) fn begin(
        bootstrap: &Bootstrap,
        topic: &str,
        group: Option<&str>,
        clock: RunClock,
    ) -> Self {
        let reported = Arc::<Mutex<ReportedMetadata>>::default();
        let mut tasks = JoinSet::new();
        for broker in bootstrap.split(',') {
            let (broker, topic) = (bootstrap.with_servers(broker.trim()), topic.to_owned());
            let reported = reported.clone();
            tasks.spawn(async move {
                loop {
                    // Ignore errors: if the broker is down or hangs, the next poll retries.
                    let _ = poll_leaders(&broker, &topic, clock, &reported).await;
                    tokio::time::sleep(LEADERS_INTERVAL).await;
                }
            });
        }
        if let Some(group) = group {
            let (bootstrap, group, noted) = (bootstrap.clone(), group.to_owned(), reported.clone());
            tasks.spawn(async move {
                loop {
                    let _ = poll_committed_offsets(&bootstrap, &group, &noted).await;
                    tokio::time::sleep(OFFSETS_INTERVAL).await;
                }
            });
        }
        Self { reported, _tasks: tasks }
    }

    pub(super) fn end(self) -> ReportedMetadata {
        std::mem::take(&mut *lock(&self.reported))
    }
}

async fn poll_leaders(
    broker: &Bootstrap,
    topic: &str,
    clock: RunClock,
    reported: &Mutex<ReportedMetadata>,
) -> anyhow::Result<()> {
    let mut connection = Connection::open(broker, &broker.credentials, TIMEOUT).await?;
    let wanted = MetadataRequestTopic { name: Some(topic.into()), ..Default::default() };
    let request = MetadataRequest { topics: Some(vec![wanted]), ..Default::default() };
    loop {
        let metadata = connection.call(&request).await?;
        let now_us = clock.now_us();
        for partition in metadata.topics.iter().flat_map(|topic| &topic.partitions) {
            // Skip partitions without a leader or a leader epoch. Old brokers do not report the
            // epoch.
            if partition.leader_id >= 0 && partition.leader_epoch >= 0 {
                let (number, epoch) = (partition.partition_index, partition.leader_epoch);
                let mut reported = lock(reported);
                reported.record_leader(number, epoch, partition.leader_id, now_us);
                reported.preferred.extend(partition.replica_nodes.first().map(|id| (number, *id)));
            }
        }
        tokio::time::sleep(LEADERS_INTERVAL).await;
    }
}

async fn poll_committed_offsets(
    bootstrap: &Bootstrap,
    group: &str,
    reported: &Mutex<ReportedMetadata>,
) -> anyhow::Result<()> {
    let mut client = Client::connect(bootstrap).await?;
    let wanted =
        OffsetFetchRequestGroup { group_id: group.into(), topics: None, ..Default::default() };
    let request = OffsetFetchRequest { groups: vec![wanted], ..Default::default() };
    let coordinator = client.wait_for_group_coordinator(group).await?;
    loop {
        let asked = client.call_broker(coordinator, &request);
        let answer = tokio::time::timeout(TIMEOUT, asked).await??;
        let group = answer.groups.iter().find(|group| group.error_code == 0);
        let Some(group) = group else { return Ok(()) };
        for partition in group.topics.iter().flat_map(|topic| &topic.partitions) {
            if partition.error_code == 0 && partition.committed_offset >= 0 {
                lock(reported).record_committed_offset(
                    partition.partition_index,
                    partition.committed_offset,
                    coordinator,
                );
            }
        }
        tokio::time::sleep(OFFSETS_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failover_is_false_if_the_broker_had_not_failed() {
        let mut reported = ReportedMetadata::default();
        assert_eq!(reported.count_false_failovers(&[]), None);
        let second = 1_000_000;
        let hit = |broker, at: u64, transient| BrokerFault {
            broker,
            at_us: at * second,
            until_us: (at + 2) * second,
            transient,
        };
        for partition in [0, 1] {
            reported.preferred.insert(partition, 1);
            for (epoch, leader, at) in [(0, 1, 0), (1, 2, 11), (2, 3, 21), (3, 1, 300)] {
                reported.record_leader(partition, epoch, leader, at * second);
            }
        }
        assert_eq!(
            reported.count_false_failovers(&[hit(1, 10, false), hit(2, 20, false)]),
            Some(0)
        );
        assert_eq!(reported.count_false_failovers(&[hit(1, 10, true), hit(2, 20, false)]), Some(1));
        assert_eq!(reported.count_false_failovers(&[]), Some(2));
    }

    #[test]
    fn two_leaders_in_one_epoch_and_offset_regressions_are_detected() {
        let mut reported = ReportedMetadata::default();
        reported.record_leader(0, 1, 1, 10);
        reported.record_leader(0, 2, 2, 20);
        reported.record_leader(0, 1, 1, 30);
        assert!(reported.two_leaders.is_empty());
        reported.record_leader(0, 2, 3, 40);
        assert_eq!(reported.two_leaders, [(0, 2)].into());
        assert_eq!(
            [5, 15, 50].map(|at| reported.leader_at(0, at)),
            [None, Some((1, 1)), Some((2, 2))]
        );
        [3, 5, 4, 5].into_iter().for_each(|offset| reported.record_committed_offset(0, offset, 2));
        assert_eq!(reported.committed_back, 1);
        assert_eq!(reported.first_regression.unwrap(), "partition 0 went from 5 to 4 on broker 2");
    }
}
