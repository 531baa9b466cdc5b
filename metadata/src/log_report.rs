//! What brokers report about their logs, so that `log_election` can elect a leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::codec::{self, DecodeError};
use crate::features::{INITIAL, Level, RELEASE_0_4};
use crate::{BrokerId, BrokerIds, ClusterImage, Partition};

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
#[serde(from = "SerializedLogState", into = "SerializedLogState")]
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

#[derive(Serialize, Deserialize)]
enum SerializedLogState {
    Open(OpenLogState),
    Offline,
    Unopened,
    Stray(LogEnd),
    OpenWithNothingLost(OpenLogState),
}

impl From<LogState> for SerializedLogState {
    fn from(state: LogState) -> Self {
        match state {
            LogState::Open(log) if log.has_lost_nothing => Self::OpenWithNothingLost(log),
            LogState::Open(log) => Self::Open(log),
            LogState::Offline => Self::Offline,
            LogState::Unopened => Self::Unopened,
            LogState::Stray(end) => Self::Stray(end),
        }
    }
}

impl From<SerializedLogState> for LogState {
    fn from(state: SerializedLogState) -> Self {
        match state {
            SerializedLogState::Open(log) => Self::Open(log),
            SerializedLogState::Offline => Self::Offline,
            SerializedLogState::Unopened => Self::Unopened,
            SerializedLogState::Stray(end) => Self::Stray(end),
            SerializedLogState::OpenWithNothingLost(log) => {
                Self::Open(OpenLogState { has_lost_nothing: true, ..log })
            }
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenLogState {
    /// The highest leader epoch that the replica has applied or written records in.
    pub leader_epoch: i32,
    pub start_offset: i64,
    /// The log's end. Its epoch can be a later one than that of the last record, if the replica was
    /// in sync in that epoch.
    pub end: LogEnd,
    /// The first offset of the epoch of `end`.
    pub epoch_start_offset: i64,
    /// The high watermark.
    pub committed: LogEnd,
    pub corrupt: bool,
    /// The topic's retention settings as the broker knew them before a metadata recovery. Set only
    /// if the recovered topic config would delete records that these settings keep.
    pub retention: Option<Retention>,
    /// Whether the replica still has every record that it has acknowledged since it was last in
    /// sync.
    #[serde(skip)]
    pub has_lost_nothing: bool,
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

/// The end of a log. Values are ordered from the least to the most complete log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogEnd {
    /// The leader epoch of the last batch; `None` if the log has no batch.
    pub epoch: Option<i32>,
    pub offset: i64,
}

impl Partition {
    /// Whether the election waits for the replicas to report their log ends, because none is known
    /// to have all committed records.
    pub fn awaits_log_ends(&self) -> bool {
        self.leader.is_none() && self.isr.is_empty() && self.elr.is_empty()
    }

    /// The only ELR member, if it shut down uncleanly and may not lead until its log has been
    /// compared with the other replicas' logs ([`crate::log_election`]).
    pub fn unverified_last_elr_member(&self) -> Option<BrokerId> {
        let [last] = *self.elr else { return None };
        (self.isr.is_empty() && self.last_known_leader.is_none()).then_some(last)
    }

    /// Whether the replicas must report their log ends before this partition can elect a leader.
    pub fn needs_log_reports(&self) -> bool {
        let has_restarted_member = self.isr.is_empty() && !self.states.last_known_elr.is_empty();
        self.awaits_log_ends()
            || self.unverified_last_elr_member().is_some()
            || has_restarted_member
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
        codec::encode(self.required_janus_version(), self)
    }

    pub(crate) fn required_janus_version(&self) -> Level {
        let is_new =
            |it: &ReplicaLog| matches!(it.state, LogState::Open(it) if it.has_lost_nothing);
        if self.logs.values().any(is_new) { RELEASE_0_4 } else { INITIAL }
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
