//! The changes to a streams group, one for each type of its records in `__consumer_offsets`.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::Name;
use crate::assignment::{MemberAssignment, TargetEpoch};
use crate::stream_task::{TaskReplica, Tasks};
use crate::streams_messages::Endpoint;
use crate::topology::Topology;

/// A change to a streams group, stored as one `__consumer_offsets` record. `None` is a tombstone.
#[derive(Clone, Debug, PartialEq)]
pub enum StreamsChange {
    GroupEpoch(Option<GroupEpoch>),
    Topology(Option<Arc<Topology>>),
    TargetEpoch(Option<TargetEpoch>),
    Member(Name, Option<Member>),
    Target(Name, Option<Arc<Tasks>>),
    Current(Name, Option<Arc<CurrentTasks>>),
}

impl StreamsChange {
    pub fn is_tombstone(&self) -> bool {
        matches!(
            self,
            Self::GroupEpoch(None)
                | Self::Topology(None)
                | Self::TargetEpoch(None)
                | Self::Member(_, None)
                | Self::Target(_, None)
                | Self::Current(_, None)
        )
    }
}

/// A member's epoch and current tasks. Only active tasks store their assignment epochs, so those of
/// the other roles are zero.
pub type CurrentTasks = MemberAssignment<TaskReplica>;

/// The group epoch, and the inputs of the assignment that it stands for.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupEpoch {
    pub epoch: i32,
    /// A hash of the ids and partition counts of the topology's topics.
    pub metadata_hash: i64,
    /// The topology's epoch if all its topics exist with the right partition counts, or else -1.
    pub validated_topology_epoch: i32,
    /// The settings of the assignor, such as `num.standby.replicas`.
    pub assignment_configs: Vec<(Name, Name)>,
}

/// A stream thread.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Member {
    pub instance_id: Option<Name>,
    pub rack_id: Option<Name>,
    pub client_id: Name,
    pub client_host: Name,
    pub rebalance_timeout_ms: i32,
    pub topology_epoch: i32,
    /// The application instance. Its threads share a state directory, and the id survives restarts.
    pub process_id: Name,
    pub endpoint: Option<Endpoint>,
    pub client_tags: BTreeMap<Name, Name>,
}
