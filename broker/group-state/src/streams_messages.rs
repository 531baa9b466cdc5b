//! StreamsGroupHeartbeat and its response.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::Name;
use crate::stream_task::{TaskOffsets, Tasks};
use crate::topology::{InternalTopic, NotReady, Topology, summarize};

/// The heartbeat of a stream thread. A field that is `None` is unchanged since its last heartbeat.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamsHeartbeat {
    pub member_id: Name,
    pub member_epoch: i32,
    pub instance_id: Option<Name>,
    pub rack_id: Option<Name>,
    pub client_id: Name,
    pub client_host: Name,
    pub rebalance_timeout_ms: Option<i32>,
    /// Only a join carries the topology.
    pub topology: Option<Arc<Topology>>,
    /// The tasks that the member is running, in all roles.
    pub owned: Option<Tasks>,
    pub process_id: Option<Name>,
    pub endpoint: Option<Endpoint>,
    pub client_tags: Option<BTreeMap<Name, Name>>,
    pub task_offsets: Option<TaskOffsets>,
    /// The [`Endpoints::epoch`] that the member last received.
    pub endpoints_epoch: i32,
    /// Whether all members of the group should shut down.
    pub shutdown_application: bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamsHeartbeatReply {
    pub member_epoch: i32,
    pub heartbeat_interval_ms: i32,
    /// `None` if the member already has its assignment.
    pub assignment: Option<Tasks>,
    pub statuses: Vec<Status>,
    /// `None` if the member already has the current endpoints.
    pub endpoints: Option<Arc<Endpoints>>,
}

/// A condition that a successful heartbeat reports. The message is the status detail.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Status {
    #[error("the member's topology has epoch {member}, but the group's has epoch {group}")]
    StaleTopology { member: i32, group: i32 },
    #[error(transparent)]
    NotReady(Arc<NotReady>),
    /// The broker must create these topics, with the permissions of the member.
    #[error("missing internal topics: {}", summarize(.0.iter().map(|it| &it.name)))]
    MissingInternalTopics(Arc<[InternalTopic]>),
    #[error("member {0} requested the shutdown of the application")]
    ShutdownApplication(Name),
    #[error("the next target assignment is not computed yet")]
    AssignmentDelayed,
}

impl Status {
    /// The status code in the response.
    pub fn code(&self) -> i8 {
        match self {
            Self::StaleTopology { .. } => 0,
            Self::NotReady(it) if matches!(**it, NotReady::MissingSourceTopics(_)) => 1,
            Self::NotReady(_) => 2,
            Self::MissingInternalTopics(_) => 3,
            Self::ShutdownApplication(_) => 4,
            Self::AssignmentDelayed => 5,
        }
    }
}

/// The `application.server` of a process, where it serves interactive queries.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Endpoint {
    pub host: Name,
    pub port: u16,
}

/// The partitions of all members that have an endpoint.
#[derive(Debug, Default, PartialEq)]
pub struct Endpoints {
    /// The version that a member sends back. It is a hash instead of a counter, so it stays valid
    /// after a failover without being stored. It is zero for an empty list, as in a join.
    pub epoch: i32,
    pub members: Vec<EndpointPartitions>,
}

/// The input partitions of one member's tasks, by topic.
#[derive(Debug, PartialEq, Hash)]
pub struct EndpointPartitions {
    pub endpoint: Endpoint,
    pub active: BTreeMap<Name, BTreeSet<i32>>,
    /// The partitions of standby and warm-up tasks.
    pub standby: BTreeMap<Name, BTreeSet<i32>>,
}
