//! StreamsGroupHeartbeat and its response, and the checks of a request that need no group.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka::{Data, ErrorCode};

use super::change::Endpoint;
use super::endpoints::Endpoints;
use super::records::topology_value;
use super::task::{TaskOffsets, Tasks};
use super::topology::{InternalTopic, NotReady, Topology, TopologyError, summarize};
use crate::admission::NAME_BYTES_MAX;
use crate::request::{JOIN_EPOCH, STATIC_LEAVE_EPOCH};
use crate::{GroupError, Name};

/// The topology's record must fit into one batch with the first assignment.
const TOPOLOGY_BYTES_MAX: usize = 512 * 1024;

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

/// Why a heartbeat was rejected.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum StreamsError {
    #[error(transparent)]
    Group(#[from] GroupError),
    #[error(transparent)]
    Topology(#[from] TopologyError),
}

impl From<&StreamsError> for ErrorCode {
    fn from(error: &StreamsError) -> Self {
        match error {
            StreamsError::Group(error) => (*error).into(),
            StreamsError::Topology(error) => error.into(),
        }
    }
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

impl StreamsHeartbeat {
    /// Rejects a request that is invalid or too large to be stored.
    pub(super) fn validate(&self) -> Result<(), StreamsError> {
        let is_blank = |name: &Name| name.trim().is_empty();
        let (epoch, joins) = (self.member_epoch, self.member_epoch == JOIN_EPOCH);
        let mut names = [&self.member_id, &self.client_id, &self.client_host]
            .into_iter()
            .chain([&self.instance_id, &self.rack_id, &self.process_id].into_iter().flatten())
            .chain(self.endpoint.as_ref().map(|it| &it.host));
        let tags = self.client_tags.iter().flatten().map(|(key, value)| key.len() + value.len());
        let is_too_large = |topology: &Topology| {
            !topology_value(topology).to_versioned(0).is_ok_and(|it| it.len() <= TOPOLOGY_BYTES_MAX)
        };
        let problems = [
            (is_blank(&self.member_id), "the member id is empty"),
            (self.instance_id.as_ref().is_some_and(is_blank), "the instance id is empty"),
            (self.rack_id.as_ref().is_some_and(is_blank), "the rack id is empty"),
            (epoch < STATIC_LEAVE_EPOCH, "the member epoch is less than -2"),
            (
                epoch == STATIC_LEAVE_EPOCH && self.instance_id.is_none(),
                "member epoch -2 requires an instance id",
            ),
            (joins && self.rebalance_timeout_ms.is_none(), "a join requires a rebalance timeout"),
            (
                joins && !self.owned.as_ref().is_some_and(Tasks::is_empty),
                "a join requires empty task lists",
            ),
            (joins != self.topology.is_some(), "a join, and only a join, carries the topology"),
            (names.any(|name| name.len() > NAME_BYTES_MAX), "an id or a host name is too long"),
            (tags.sum::<usize>() > NAME_BYTES_MAX, "the client tags are too large"),
            (self.topology.as_deref().is_some_and(is_too_large), "the topology is too large"),
        ];
        if let Some((_, problem)) = problems.into_iter().find(|(applies, _)| *applies) {
            return Err(GroupError::InvalidRequest(problem).into());
        }
        Ok(self.topology.as_deref().map_or(Ok(()), Topology::validate)?)
    }
}
