//! The flight recorder's events. Their JSON form is a public interface: add names and fields, but
//! change none.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The epoch of an active controller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Epoch {
    pub generation: u32,
    pub term: u64,
}

/// A position in the metadata log. Used to correlate the events of different servers without
/// comparing their clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MetadataPosition {
    #[serde(flatten)]
    pub epoch: Epoch,
    pub offset: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionId {
    pub topic: Arc<str>,
    pub index: i32,
}

/// The leader and ISR of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderState {
    pub leader: Option<i32>,
    pub leader_epoch: i32,
    pub isr: Vec<i32>,
}

impl LeaderState {
    /// Whether the change of leader or ISR since `before` may let blocked Produce requests proceed.
    pub fn may_unblock_produce(&self, before: &Self, min_isr: usize) -> bool {
        self.leader != before.leader
            || before.isr.iter().any(|it| !self.isr.contains(it))
            || before.isr.len() < min_isr
    }
}

/// How the active controller detected that a broker has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum BrokerFailure {
    ProcessExited,
    Restarted,
    /// The broker's session timed out. `silent_ms` is the time since the broker's last heartbeat,
    /// or since the controller's election if that was later.
    SessionExpired {
        silent_ms: u64,
    },
    ZnodeDeleted,
    #[serde(other)]
    Unknown,
}

/// Why a standby controller tries to take over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum ElectionTrigger {
    ProcessExited,
    /// The `/controller` znode does not exist, so no controller is active.
    ZnodeDeleted,
    /// The `/controller` znode exists, but this standby is going to replace its owner, for example
    /// in a leadership transfer.
    Takeover,
    #[serde(other)]
    Unknown,
}

/// The kind of controller command that produced records of a metadata commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum CommitCause {
    Fence {
        broker: i32,
    },
    Unfence {
        broker: i32,
    },
    Register {
        broker: i32,
    },
    ControlledShutdown {
        broker: i32,
    },
    AlterPartition {
        broker: i32,
    },
    ReplicaState {
        broker: i32,
    },
    /// A preferred or unclean election, or a reassignment.
    Election,
    /// An unclean recovery: a leader election based on the log end offsets that replicas reported.
    Recovery,
    /// The controller, without any request, checked for partitions that need a leader.
    Reconcile,
    #[serde(other)]
    Other,
}

/// Something that a server observed or did.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    Started,
    /// A paused process was resumed. Only the lab (the fault injection tool) records this event.
    Resumed,

    ZookeeperConnected,
    ZookeeperSessionEnded,
    ElectionStarted {
        cause: ElectionTrigger,
    },
    VoteRequested {
        voter: i32,
        term: u64,
        pre_vote: bool,
    },
    Voted {
        candidate: i32,
        term: u64,
        pre_vote: bool,
        granted: bool,
    },
    ControllerZnodeCreated {
        term: u64,
    },
    /// A standby controller has concluded that the active controller is no longer active.
    ControllerLost {
        controller: i32,
    },
    Elected {
        epoch: Epoch,
    },
    Loaded {
        position: MetadataPosition,
        partitions: usize,
    },
    Resigned {
        epoch: Epoch,
    },
    SwitchStep {
        generation: u32,
        step: String,
    },

    Heartbeat {
        broker: i32,
    },
    BrokerFailed {
        broker: i32,
        cause: BrokerFailure,
    },
    /// A broker's heartbeat asked the controller to change the broker's state, such as to shut
    /// down.
    Requested {
        cause: CommitCause,
    },
    /// The controller committed metadata records. `decide_us` is the time taken to compute them,
    /// and `commit_us` the time from then until the commit.
    Committed {
        position: MetadataPosition,
        causes: Vec<CommitCause>,
        records: usize,
        decide_us: u64,
        commit_us: u64,
        changes_brokers: bool,
    },
    BrokerFenced {
        broker: i32,
    },
    BrokerUnfenced {
        broker: i32,
    },
    LeadersMoved {
        from: Option<i32>,
        to: Option<i32>,
        partitions: usize,
    },

    ControllerConnected,
    ControllerDisconnected {
        reason: String,
    },
    LogsRecovered {
        replicas: usize,
    },
    /// The broker applied a metadata update. `partitions` is the number of changed partitions, and
    /// `leading` is how many of those this broker leads. `omitted` is how many of the led
    /// partitions got no `PartitionChanged` event.
    MetadataApplied {
        position: MetadataPosition,
        partitions: usize,
        leading: usize,
        omitted: usize,
    },
    /// The broker has forwarded a client's request to the controller, and applied its result.
    RequestForwarded {
        position: MetadataPosition,
        took_us: u64,
    },

    /// A partition's leader has received a new leader and ISR state.
    PartitionChanged {
        partition: PartitionId,
        position: MetadataPosition,
        before: LeaderState,
        after: LeaderState,
        min_isr: usize,
    },
    /// The leader accepted its first batch since a `PartitionChanged` event.
    FirstAppend {
        partition: PartitionId,
        end_offset: i64,
    },
    /// A partition's high watermark advanced after a leader or ISR change. It passed either the
    /// first batch appended since that change, or the records that were then awaiting replication.
    HighWatermarkAdvanced {
        partition: PartitionId,
        offset: i64,
    },
    Truncated {
        partition: PartitionId,
        from: i64,
        to: i64,
        reason: String,
    },

    /// An event type that this release does not know, recorded by a newer server.
    #[serde(other)]
    Unknown,
}

/// A class of events. Each class is kept in its own ring buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventCategory {
    /// Cluster-wide events, such as a broker failure or a controller election. They name no topic.
    Cluster,
    Partition,
    /// Frequent events that also occur in a healthy cluster, such as heartbeats.
    Routine,
}

impl EventCategory {
    pub const ALL: [Self; 3] = [Self::Cluster, Self::Partition, Self::Routine];
}

impl Event {
    pub fn scope(&self) -> EventCategory {
        match self {
            Self::Heartbeat { .. } | Self::RequestForwarded { .. } => EventCategory::Routine,
            // Pre-votes count as routine, because they repeat for as long as there is no quorum.
            Self::VoteRequested { pre_vote: true, .. } | Self::Voted { pre_vote: true, .. } => {
                EventCategory::Routine
            }
            Self::Committed { causes, changes_brokers: false, .. }
                if causes.iter().all(|it| *it == CommitCause::Other) =>
            {
                EventCategory::Routine
            }
            _ if self.partition().is_some() => EventCategory::Partition,
            _ => EventCategory::Cluster,
        }
    }

    /// The partition that the event is about.
    pub fn partition(&self) -> Option<&PartitionId> {
        match self {
            Self::PartitionChanged { partition, .. }
            | Self::FirstAppend { partition, .. }
            | Self::HighWatermarkAdvanced { partition, .. }
            | Self::Truncated { partition, .. } => Some(partition),
            _ => None,
        }
    }
}
