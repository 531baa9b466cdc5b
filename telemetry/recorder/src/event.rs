//! The events. Their JSON form is an interface: add names and fields, but change none.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The epoch of an active controller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Epoch {
    pub generation: u32,
    pub term: u64,
}

/// A position in the metadata log. It links the events of different servers without a clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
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
    /// Whether writes that were blocked in the state `before` may proceed in this one.
    pub fn may_unblock(&self, before: &Self, min_isr: usize) -> bool {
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
    /// `silent_ms` counts from the last heartbeat, or from the controller's election if later.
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
pub enum ControllerFailure {
    ProcessExited,
    /// ZooKeeper has no `/controller`.
    ZnodeDeleted,
    /// `/controller` exists, but is to be replaced, for example in a leadership transfer.
    Takeover,
    #[serde(other)]
    Unknown,
}

/// A command that produced records of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Cause {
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
    /// An election from the log ends that the replicas reported.
    Recovery,
    /// The controller's own check for partitions that need a leader.
    Reconcile,
    #[serde(other)]
    Other,
}

/// Something that a server observed or did.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    Started,
    /// The lab adds this to its recording when it ends a pause. No server records it.
    Resumed,

    ZookeeperConnected,
    ZookeeperSessionEnded,
    ElectionStarted {
        cause: ControllerFailure,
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
    /// A standby no longer considers this controller the active one.
    ControllerLost {
        controller: i32,
    },
    Elected {
        epoch: Epoch,
    },
    Loaded {
        position: Position,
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
    /// A heartbeat asked for a change of the broker's state.
    Requested {
        cause: Cause,
    },
    /// `decide_us` is how long the decision took, and `commit_us` the time since then.
    Committed {
        position: Position,
        causes: Vec<Cause>,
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
    /// The broker serves requests from metadata in which `partitions` changed, of which it leads
    /// `leading`. `omitted` of those have no `PartitionChanged` event.
    MetadataApplied {
        position: Position,
        partitions: usize,
        leading: usize,
        omitted: usize,
    },
    /// The broker has forwarded a client's request to the controller, and applied its result.
    RequestForwarded {
        position: Position,
        took_us: u64,
    },

    /// The leader has received a new state.
    PartitionChanged {
        partition: PartitionId,
        position: Position,
        before: LeaderState,
        after: LeaderState,
        min_isr: usize,
    },
    /// The leader accepted its first batch since a `PartitionChanged` event.
    FirstAppend {
        partition: PartitionId,
        end_offset: i64,
    },
    /// The high watermark passed that batch, or records that were already waiting.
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

    /// An event of a later release.
    #[serde(other)]
    Unknown,
}

/// A class of events that has its own ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Changes of servers and of leadership. These events name no topic.
    Cluster,
    Partition,
    /// What a healthy cluster also does all the time.
    Routine,
}

impl Scope {
    pub const ALL: [Self; 3] = [Self::Cluster, Self::Partition, Self::Routine];
}

impl Event {
    pub fn scope(&self) -> Scope {
        match self {
            Self::Heartbeat { .. } | Self::RequestForwarded { .. } => Scope::Routine,
            // Without a quorum, these repeat until it is back.
            Self::VoteRequested { pre_vote: true, .. } | Self::Voted { pre_vote: true, .. } => {
                Scope::Routine
            }
            Self::Committed { causes, changes_brokers: false, .. }
                if causes.iter().all(|it| *it == Cause::Other) =>
            {
                Scope::Routine
            }
            _ if self.partition().is_some() => Scope::Partition,
            _ => Scope::Cluster,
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
