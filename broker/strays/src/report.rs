//! A broker's report of its strays, its followers that have stopped replicating, and its offline
//! replicas.

use std::fmt;

use conditions::Condition;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerStorageReport {
    /// The broker that responded.
    pub broker_id: Option<i32>,
    pub stray_count: usize,
    /// The logs that the broker keeps but does not serve. Filled only in the response to
    /// [`crate::StraysRequest::List`].
    pub strays: Vec<Stray>,
    /// The logs that the broker deletes by itself, once other replicas have their records. Filled
    /// like `strays`.
    pub retired: Vec<Stray>,
    pub retired_bytes: u64,
    pub halted: Vec<HaltedFollower>,
    pub offline: Vec<OfflineReplicaInfo>,
    /// The log directories whose replicas reject writes for lack of space.
    pub full_directories: Vec<String>,
    /// The partitions with corrupt records that could not be repaired from another replica.
    pub corrupt: Vec<String>,
    /// Whether the broker is in a controlled shutdown, which Kafka's APIs do not show. Set only in
    /// the response to [`crate::StraysRequest::Status`].
    pub is_stopping: Option<bool>,
    /// The partitions that the broker leads with a read-only replica. Filled only in the response
    /// to [`crate::StraysRequest::Status`].
    pub read_only: Vec<String>,
    /// The broker's conditions. Filled only in the response to [`crate::StraysRequest::Status`].
    pub conditions: Vec<Condition>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stray {
    /// The name of the log's directory.
    pub name: String,
    pub log_dir: String,
    pub topic: String,
    pub partition: i32,
    /// The log's topic id; `None` if its `partition.metadata` is missing or corrupt.
    pub topic_id: Option<Uuid>,
    pub reason: StrayReason,
    pub start_offset: i64,
    pub end_offset: i64,
    /// The leader epoch of the log's last record.
    pub last_epoch: Option<i32>,
    /// A lower bound on the log's high watermark at the time that the broker stopped serving it.
    pub high_watermark: i64,
    pub size_bytes: u64,
}

impl Stray {
    pub fn id(&self) -> StrayId {
        StrayId {
            topic_id: self.topic_id,
            partition: self.partition,
            name: self.name.clone(),
            log_dir: self.log_dir.clone(),
        }
    }
}

/// Identifies a stray on its broker. The broker only looks the id up, and never uses it as a path.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StrayId {
    pub topic_id: Option<Uuid>,
    pub partition: i32,
    pub name: String,
    pub log_dir: String,
}

/// Why records became a stray.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StrayReason {
    /// The metadata does not assign the log to the broker.
    Unassigned,
    /// No reason was recorded, because the log was taken out of service by an earlier Janus release
    /// or by Apache Kafka.
    Unknown,
    /// The records were truncated from a replica's log because the new leader's log lacks them,
    /// after an unclean election or an operator's command.
    Truncated,
    /// The broker stopped serving the log because it has another log of the same partition.
    Superseded,
    /// The broker stopped serving the log because it failed to open, and replicated the partition
    /// again.
    Corrupt,
}

impl StrayReason {
    /// Whether a stray with this reason is served again when its partition is assigned to the
    /// broker.
    pub fn is_auto_restored(self) -> bool {
        matches!(self, Self::Unassigned | Self::Unknown)
    }
}

impl fmt::Display for StrayReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unassigned => "unassigned",
            Self::Unknown => "unknown",
            Self::Truncated => "truncated",
            Self::Superseded => "superseded",
            Self::Corrupt => "corrupt",
        })
    }
}

/// A follower that stopped replicating because its leader lacks committed records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HaltedFollower {
    pub topic: String,
    pub partition: i32,
    pub topic_id: Uuid,
    /// The first offset that this follower has and its leader lacks.
    pub start_offset: i64,
    pub end_offset: i64,
    pub last_epoch: Option<i32>,
    pub high_watermark: i64,
}

/// A replica whose log is missing or does not open.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfflineReplicaInfo {
    pub topic: String,
    pub partition: i32,
    pub topic_id: Uuid,
    pub error: String,
    /// Whether a reassignment is adding this replica, and has a leader to copy it from.
    pub is_adding: bool,
}

/// A user-supplied filter that selects strays or replicas. The default matches all.
#[derive(Clone, Debug, Default)]
pub struct StrayFilter {
    /// The topic name, or the directory name of one log, to match.
    pub name: Option<String>,
    pub topic_id: Option<Uuid>,
    pub partition: Option<i32>,
    pub broker: Option<i32>,
    /// Whether the retired logs take the place of the strays.
    pub retired: bool,
}

impl StrayFilter {
    pub fn matches_stray(&self, broker: i32, stray: &Stray) -> bool {
        [&stray.topic, &stray.name]
            .iter()
            .any(|name| self.matches(broker, name, stray.topic_id, stray.partition))
    }

    pub fn matches_halted(&self, broker: i32, halted: &HaltedFollower) -> bool {
        self.matches(broker, &halted.topic, Some(halted.topic_id), halted.partition)
    }

    pub fn matches_offline(&self, broker: i32, offline: &OfflineReplicaInfo) -> bool {
        self.matches(broker, &offline.topic, Some(offline.topic_id), offline.partition)
    }

    fn matches(&self, broker: i32, name: &str, topic_id: Option<Uuid>, partition: i32) -> bool {
        self.name.as_ref().is_none_or(|it| it == name)
            && self.topic_id.is_none_or(|it| Some(it) == topic_id)
            && self.partition.is_none_or(|it| it == partition)
            && self.broker.is_none_or(|it| it == broker)
    }
}
