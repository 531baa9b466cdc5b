//! The flight recorder's events. Their JSON form is a public interface: add names and fields, but
//! change none.

use std::io;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// A commit that takes this long, together with the one that it waited for, is an outage of the metadata store.
pub const SLOW_COMMIT_US: u64 = 250_000;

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

impl BrokerFailure {
    /// How long before its detection the failure began. That is the time since the last heartbeat if
    /// a session expired, and otherwise zero. `silent_ms` is the field of [`Event::BrokerFailed`].
    pub fn detection_delay_ms(self, silent_ms: Option<u64>) -> u64 {
        match self {
            Self::SessionExpired { silent_ms } => silent_ms,
            Self::ZnodeDeleted => silent_ms.unwrap_or(0),
            Self::ProcessExited | Self::Restarted | Self::Unknown => 0,
        }
    }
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
    /// A raft voter has not heard from a leader for the election timeout, and a majority has
    /// granted its pre-vote.
    Timeout,
    #[serde(other)]
    Unknown,
}

/// Why the active controller stopped serving.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum ResignationCause {
    /// Neither the ensemble nor a majority of the raft quorum responds.
    StoreUnavailable,
    /// Another controller was elected, or an election has begun.
    Deposed,
    ModeSwitch,
    /// The metadata store is not the one that this cluster has used.
    StoreRejected,
    Shutdown,
    #[default]
    #[serde(other)]
    Unknown,
}

/// The state of a ZooKeeper server. `epoch` is the ensemble's, the upper half of a zxid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum EnsembleState {
    Leader {
        epoch: u32,
    },
    Follower,
    /// It runs, but is not part of a quorum.
    Electing,
    /// Its port refuses connections.
    Down,
    Unresponsive,
    #[serde(other)]
    Unknown,
}

impl EnsembleState {
    /// Interprets the outcome of the command `srvr`, which is `None` after a timeout. Returns `None`
    /// if the server does not disclose its state.
    pub fn from_srvr(outcome: Option<io::Result<String>>) -> Option<Self> {
        let response = match outcome {
            Some(Ok(response)) => response,
            Some(Err(error)) => {
                return (error.kind() == io::ErrorKind::ConnectionRefused).then_some(Self::Down);
            }
            None => return Some(Self::Unresponsive),
        };
        let field = |name| response.lines().find_map(|line| line.strip_prefix(name));
        let zxid = field("Zxid: 0x").and_then(|it| u64::from_str_radix(it, 16).ok());
        match field("Mode: ") {
            Some("leader" | "standalone") => {
                Some(Self::Leader { epoch: (zxid.unwrap_or(0) >> 32) as u32 })
            }
            Some("follower" | "observer") => Some(Self::Follower),
            _ => response.contains("not currently serving").then_some(Self::Electing),
        }
    }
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
    /// A controller received the signal to stop.
    ShutdownRequested,
    /// A paused process was resumed. Only the lab (the fault injection tool) records this event.
    Resumed,
    /// The process was killed or stopped. Only the lab records this event.
    Exited,
    /// The process did not run for the last `paused_ms`, as after SIGSTOP or on a stalled machine.
    WasPaused {
        paused_ms: u64,
    },
    /// A network partition or a disk fault has ended. Only the lab records this event.
    Repaired,

    ZookeeperConnected,
    ZookeeperSessionEnded,
    /// The connection of a ZooKeeper session broke. The session may survive that. `silent_ms` is the time
    /// for which the ensemble had already failed to respond.
    ZookeeperDisconnected {
        silent_ms: u64,
    },
    ZookeeperReconnected,
    /// A ZooKeeper server reported a new state. `number` is its position in `zookeeper.connect`,
    /// from 1.
    EnsembleServer {
        number: i32,
        state: EnsembleState,
    },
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
    /// A candidate received the response to its request for a vote.
    VoteReceived {
        voter: i32,
        term: u64,
        granted: bool,
    },
    ControllerZnodeCreated {
        term: u64,
    },
    /// A standby controller has learned which controller leads.
    ControllerFollowed {
        controller: i32,
        epoch: Epoch,
    },
    /// A standby controller has concluded that the active controller is no longer active.
    ControllerLost {
        controller: i32,
    },
    Elected {
        epoch: Epoch,
    },
    /// The active controller serves again in the same epoch, because its store is available again.
    ServingAgain {
        epoch: Epoch,
    },
    Loaded {
        position: MetadataPosition,
        partitions: usize,
    },
    Resigned {
        epoch: Epoch,
        #[serde(default)]
        cause: ResignationCause,
    },
    /// `to` is the mode of the target store: `raft` or `zookeeper`.
    SwitchStep {
        generation: u32,
        step: String,
        #[serde(default)]
        to: Option<String>,
    },

    Heartbeat {
        broker: i32,
    },
    /// `silent_ms` is the time since the broker's last heartbeat, or since the controller began to
    /// serve if that was later.
    BrokerFailed {
        broker: i32,
        cause: BrokerFailure,
        #[serde(default)]
        silent_ms: Option<u64>,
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
        /// How long the previous commit took, if this one waited for it and it was not slow itself.
        #[serde(default)]
        queued_us: u64,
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
    /// How many partitions cannot be written to from `position` on. It is recorded when a controller
    /// has loaded the metadata, and whenever a count changes.
    PartitionsUnavailable {
        position: MetadataPosition,
        leaderless: usize,
        under_min_isr: usize,
    },

    ControllerConnected,
    /// This broker has learned that it is fenced, or no longer is.
    FencingLearned {
        is_fenced: bool,
    },
    /// `silent_ms` is the time since the controller last sent anything.
    ControllerDisconnected {
        reason: String,
        #[serde(default)]
        silent_ms: Option<u64>,
    },
    /// This broker has learned that `broker` is fenced, `silent_ms` after that one's last fetch.
    PeerFenced {
        broker: i32,
        silent_ms: u64,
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
    /// The leader acknowledged a Produce request that had waited unusually long for the ISR or the
    /// disk.
    ProduceDelayed {
        partition: PartitionId,
        waited_us: u64,
    },
    /// A coordinator has loaded a partition of its internal topic that has records.
    CoordinatorLoaded {
        partition: PartitionId,
        took_us: u64,
    },
    /// The leader has read a share group's state, or has waited unusually long to write it.
    ShareStateCall {
        partition: PartitionId,
        group: Arc<str>,
        /// The partition of `__share_group_state` that has the state.
        state_partition: PartitionId,
        is_read: bool,
        took_us: u64,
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
            Self::Heartbeat { .. }
            | Self::RequestForwarded { .. }
            | Self::CoordinatorLoaded { .. }
            | Self::ShareStateCall { .. }
            | Self::ProduceDelayed { .. } => EventCategory::Routine,
            // Pre-votes count as routine, because they repeat for as long as there is no quorum.
            Self::VoteRequested { pre_vote: true, .. } | Self::Voted { pre_vote: true, .. } => {
                EventCategory::Routine
            }
            Self::Committed { causes, changes_brokers: false, commit_us, queued_us, .. }
                if commit_us.saturating_add(*queued_us) < SLOW_COMMIT_US
                    && causes.iter().all(|it| *it == CommitCause::Other) =>
            {
                EventCategory::Routine
            }
            _ if self.partition().is_some() => EventCategory::Partition,
            _ => EventCategory::Cluster,
        }
    }

    /// Whether the event is rare only as long as the machine and the store are fast.
    pub(crate) fn is_stall(&self) -> bool {
        match self {
            Self::Committed { causes, changes_brokers: false, commit_us, queued_us, .. } => {
                SLOW_COMMIT_US <= commit_us.saturating_add(*queued_us)
                    && causes.iter().all(|it| *it == CommitCause::Other)
            }
            _ => matches!(self, Self::WasPaused { .. }),
        }
    }

    /// Whether the event gives a server a role that lasts until another.
    pub fn sets_role(&self) -> bool {
        matches!(
            self,
            Self::Started
                | Self::ZookeeperConnected
                | Self::EnsembleServer { .. }
                | Self::Voted { pre_vote: false, .. }
                | Self::BrokerFenced { .. }
                | Self::BrokerUnfenced { .. }
                | Self::FencingLearned { .. }
                | Self::ControllerFollowed { .. }
                | Self::Elected { .. }
                | Self::ServingAgain { .. }
                | Self::Resigned { .. }
        )
    }

    /// The partition that the event is about.
    pub fn partition(&self) -> Option<&PartitionId> {
        match self {
            Self::PartitionChanged { partition, .. }
            | Self::FirstAppend { partition, .. }
            | Self::HighWatermarkAdvanced { partition, .. }
            | Self::ProduceDelayed { partition, .. }
            | Self::CoordinatorLoaded { partition, .. }
            | Self::ShareStateCall { partition, .. }
            | Self::Truncated { partition, .. } => Some(partition),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zookeeper_server_reports_its_role_once_it_has_one() {
        let state = |text: &str| EnsembleState::from_srvr(Some(Ok(text.into())));
        let leader = state("Zookeeper version: 3.8\nZxid: 0x200000005\nMode: leader\n");
        assert_eq!(leader, Some(EnsembleState::Leader { epoch: 2 }));
        assert_eq!(state("Mode: follower\nNode count: 5\n"), Some(EnsembleState::Follower));
        let electing = state("This ZooKeeper instance is not currently serving requests");
        assert_eq!(electing, Some(EnsembleState::Electing));
        assert_eq!(state("srvr is not executed because it is not in the whitelist."), None);
    }
}
