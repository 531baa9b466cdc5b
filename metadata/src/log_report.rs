//! What brokers report about their logs, and the election of a partition leader from those reports.
//!
//! When a lost metadata store is recovered from an older copy, its ISRs cannot be trusted. The
//! recovery therefore clears every partition's leader, ISR and ELR, which no failover does.
//! Replicas then stop writing, and report where their logs end. The log with the latest leader
//! epoch and, within that epoch, the highest end offset is elected, because it has every committed
//! record that any replica has.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::codec::{self, DecodeError};
use crate::features::INITIAL;
use crate::{BrokerId, BrokerIds, ClusterImage, Partition, ReplicaState};

/// A broker's report of the state and end offset of each of its partition logs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LogReport {
    pub broker_epoch: i64,
    /// The broker's partition logs, by topic id and partition index.
    pub logs: BTreeMap<(Uuid, i32), ReplicaLog>,
}

/// The latest report of each broker.
pub type LogReports = BTreeMap<BrokerId, Arc<LogReport>>;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReplicaLog {
    pub topic: Arc<str>,
    pub state: LogState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogState {
    Open(OpenLogState),
    /// The partition is assigned to the broker, but its log is missing or cannot be opened.
    Offline,
    /// The log is on disk but not open, because its broker has not accepted any cluster metadata
    /// since it started.
    Unopened,
    /// The broker has the log on disk, but is not assigned a replica of the partition. Contains the
    /// log's end.
    Stray(LogEnd),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenLogState {
    /// The highest leader epoch that the replica has applied or written records in.
    pub leader_epoch: i32,
    pub start_offset: i64,
    pub end: LogEnd,
    /// The first offset of the log's last leader epoch.
    pub epoch_start_offset: i64,
    /// The high watermark.
    pub committed: LogEnd,
    pub corrupt: bool,
    /// The topic's retention settings as the broker knew them before a metadata recovery. Set only
    /// if the recovered topic config would delete records that these settings keep.
    pub retention: Option<Retention>,
}

/// The retention settings of a topic. `u64::MAX` is unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    pub ms: u64,
    pub bytes: u64,
    pub compact: bool,
}

impl Retention {
    /// Returns settings that retain every record that `self` or `other` retains.
    pub fn union(self, other: Self) -> Self {
        Self {
            ms: self.ms.max(other.ms),
            bytes: self.bytes.max(other.bytes),
            compact: self.compact && other.compact,
        }
    }

    /// Raises a topic's configured retention to at least these settings.
    pub(crate) fn raise_topic_configs_to_match(self, configs: &mut BTreeMap<String, String>) {
        for (key, limit) in [("retention.ms", self.ms), ("retention.bytes", self.bytes)] {
            let configured = configs.get(key).map_or(0, |it| it.trim().parse().unwrap_or(u64::MAX));
            configs
                .insert(key.into(), i64::try_from(limit.max(configured)).unwrap_or(-1).to_string());
        }
        if !self.compact {
            configs.insert("cleanup.policy".into(), "delete".into());
        }
    }
}

impl OpenLogState {
    /// Whether this log is missing committed records, given the high watermark `committed`. It is
    /// if it ends below that offset, or if it has a later leader epoch that starts below that
    /// offset.
    fn lacks_committed_records(&self, committed: LogEnd) -> bool {
        let is_later = committed.epoch.is_some() && self.end.epoch > committed.epoch;
        (if is_later { self.epoch_start_offset } else { self.end.offset }) < committed.offset
    }
}

/// The end of a log. Values are ordered from the least to the most complete log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogEnd {
    /// The leader epoch of the last batch; `None` if the log has no batch.
    pub epoch: Option<i32>,
    pub offset: i64,
}

/// The next step for a partition whose election waits for the replicas to report their log ends.
#[derive(Clone, Debug, PartialEq)]
pub enum ElectionDecision {
    Change(Partition),
    /// The election must wait for these brokers, which seem to be running but are not ready yet.
    Pending(BrokerIds),
    /// The election is blocked by these brokers: they are down or their log is offline, and they
    /// may have records that the other replicas lack.
    Blocked(BrokerIds),
}

impl Partition {
    /// Whether the election waits for the replicas to report their log ends, because none is known
    /// to have all committed records.
    pub fn awaits_log_ends(&self) -> bool {
        self.leader.is_none() && self.isr.is_empty() && self.elr.is_empty()
    }

    /// The only ELR member, if it shut down uncleanly and may not lead until its log has been
    /// compared with the other replicas' logs ([`crate::unclean_recovery`]).
    pub fn unverified_last_elr_member(&self) -> Option<BrokerId> {
        let [last] = *self.elr else { return None };
        (self.isr.is_empty() && self.last_known_leader.is_none()).then_some(last)
    }

    /// Whether the replicas must report their log ends before this partition can elect a leader.
    pub fn needs_log_reports(&self) -> bool {
        self.awaits_log_ends() || self.unverified_last_elr_member().is_some()
    }

    /// The same partition without leader, ISR and ELR, so that its election waits for log reports.
    /// The caller raises the leader and partition epochs.
    pub fn without_leader_isr_and_elr(&self) -> Self {
        Self {
            last_known_leader: self
                .leader
                .or(self.last_known_leader)
                .or(self.unverified_last_elr_member()),
            leader: None,
            isr: BrokerIds::new(),
            elr: BrokerIds::new(),
            recovering: false,
            ..self.clone()
        }
    }

    /// Returns a copy of this partition with the partition epoch incremented. Its leader epoch is
    /// raised above both the current one and `leader_epoch`.
    pub(crate) fn with_epochs_bumped_above(&self, leader_epoch: i32) -> Self {
        Self {
            leader_epoch: self.leader_epoch.max(leader_epoch).saturating_add(1),
            partition_epoch: self.partition_epoch.saturating_add(1),
            ..self.clone()
        }
    }
}

impl LogReport {
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(INITIAL, self)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        codec::decode(bytes, "log report")
    }
}

impl ClusterImage {
    /// The partitions whose election waits for the replicas' log ends, with their topic ids.
    pub fn awaiting_log_ends(&self) -> impl Iterator<Item = (Uuid, &Arc<Partition>)> {
        self.needing_log_reports().filter(|(_, it)| it.awaits_log_ends())
    }

    /// The partitions that cannot elect a leader until their replicas report their log ends, with
    /// their topic ids.
    pub fn needing_log_reports(&self) -> impl Iterator<Item = (Uuid, &Arc<Partition>)> {
        self.leaderless.iter().filter_map(|id| {
            let partition = self.partitions.get(id).filter(|it| it.needs_log_reports())?;
            Some((self.topics.get(&id.topic)?.id, partition))
        })
    }
}

/// Elects the replica with the most complete log, once every replica has reported its log end.
///
/// If the partition has no last known leader, its replica list may be outdated, so every registered
/// broker must report. With `accept_data_loss`, an unclean election replaces [`ElectionDecision::Blocked`]
/// if any replica's broker is running. It chooses a replica with an offline log only if no running
/// replica has a log.
pub fn elect_most_complete_log(
    image: &ClusterImage,
    topic_id: Uuid,
    partition: &Partition,
    reports: &LogReports,
    accept_data_loss: bool,
) -> ElectionDecision {
    let (mut pending, mut blocked) = (BrokerIds::new(), BrokerIds::new());
    let mut candidates = Vec::new();
    let others = image.brokers.keys().filter(|id| !partition.replicas.contains(id));
    for &id in partition.replicas.iter().chain(others) {
        let is_replica = partition.replicas.contains(&id);
        let broker = image.brokers.get(&id);
        // Ignore a report from an earlier broker epoch: the restart may have truncated the log.
        let report =
            reports.get(&id).filter(|it| Some(it.broker_epoch) == broker.map(|it| it.epoch));
        let Some(report) = report else {
            if is_replica || partition.last_known_leader.is_none() {
                let is_running = reports.contains_key(&id) || broker.is_some_and(|it| !it.fenced);
                if is_running { pending.push(id) } else { blocked.push(id) }
            }
            continue;
        };
        match report.logs.get(&(topic_id, partition.id.partition)).map(|log| log.state) {
            // This replica has seen a higher leader epoch than the metadata has, so it ignores the
            // metadata's state and may still be writing. Raise the partition's leader epoch above
            // the replica's.
            Some(LogState::Open(log)) if log.leader_epoch > partition.leader_epoch => {
                return ElectionDecision::Change(
                    partition.with_epochs_bumped_above(log.leader_epoch),
                );
            }
            Some(LogState::Open(log))
                if is_replica && log.leader_epoch == partition.leader_epoch =>
            {
                candidates.push((id, log));
            }
            Some(LogState::Offline) if is_replica => blocked.push(id),
            Some(LogState::Stray(end)) if !is_replica => {
                candidates.push((
                    id,
                    OpenLogState { end, epoch_start_offset: end.offset, ..OpenLogState::default() },
                ));
            }
            None if !is_replica => {}
            _ => pending.push(id),
        }
    }
    if !pending.is_empty() {
        return ElectionDecision::Pending(pending);
    }
    let unclean = !blocked.is_empty();
    if unclean && !accept_data_loss {
        return ElectionDecision::Blocked(blocked);
    }
    let last_epoch = candidates.iter().filter_map(|(_, log)| log.end.epoch).max();
    let mut after = partition.with_epochs_bumped_above(last_epoch.unwrap_or(0));
    let starts: BTreeMap<BrokerId, i64> =
        candidates.iter().map(|(id, log)| (*id, log.start_offset)).collect();
    let best = most_complete_replicas(candidates);
    if !best.is_empty() && best.iter().all(|id| !partition.replicas.contains(id)) {
        // The most complete logs are on brokers that are not replicas, because the partition was
        // reassigned after the recovered metadata was saved. Add those brokers as replicas, and
        // wait for their next log reports.
        after.replicas.extend(best);
        return ElectionDecision::Change(after);
    }
    let replicas = partition.replicas.iter().copied();
    after.isr = match best.is_empty() {
        true => replicas.filter(|id| image.is_active(*id)).collect(),
        false => {
            electable_replicas(image, partition, replicas.filter(|id| best.contains(id)).collect())
        }
    };
    // Prefer the highest log start offset: a replica that missed a DeleteRecords request would
    // serve the deleted records again.
    after.isr.sort_by_key(|id| Reverse(starts.get(id)));
    let Some(&leader) = after.isr.first() else {
        return if best.is_empty() {
            ElectionDecision::Blocked(blocked)
        } else {
            ElectionDecision::Pending(best)
        };
    };
    if unclean {
        after.isr.truncate(1);
    }
    ElectionDecision::Change(Partition {
        leader: Some(leader),
        last_known_leader: None,
        recovering: unclean,
        ..after
    })
}

/// Returns the `replicas` that may be elected leader: the writable ones on active brokers or, if
/// there are none, the read-only ones.
pub(crate) fn electable_replicas(
    image: &ClusterImage,
    partition: &Partition,
    mut replicas: BrokerIds,
) -> BrokerIds {
    replicas.retain(|id| image.is_active(*id));
    let is_writable =
        replicas.iter().any(|id| partition.replica_state(*id) == ReplicaState::Online);
    let wanted = if is_writable { ReplicaState::Online } else { ReplicaState::ReadOnly };
    replicas.retain(|id| partition.replica_state(*id) == wanted);
    replicas
}

pub(crate) fn most_complete_replicas(mut logs: Vec<(BrokerId, OpenLogState)>) -> BrokerIds {
    // Ignore logs that lack committed records, even if they have a later leader epoch. Such a log
    // arises if a metadata store that was restored from a backup elected a stale replica before the
    // restore was detected.
    let committed = logs.iter().map(|(_, log)| log.committed).max().unwrap_or_default();
    logs.retain(|(_, log)| log.committed == committed || !log.lacks_committed_records(committed));
    let ends = || logs.iter().map(|(_, log)| log.end);
    let latest = ends().max().unwrap_or_default();
    // A log that retention or DeleteRecords has emptied has no leader epoch. Choose it anyway if it
    // ends no earlier than the best other log, so that its offsets are not reused.
    let emptied = ends().filter(|end| end.epoch.is_none()).max();
    let end = emptied.filter(|it| it.offset >= latest.offset).unwrap_or(latest);
    logs.retain(|(_, log)| log.end == end);
    let all_corrupt = logs.iter().all(|(_, log)| log.corrupt);
    logs.iter().filter(|(_, log)| all_corrupt || !log.corrupt).map(|(id, _)| *id).collect()
}
