//! The checks of a StreamsGroupHeartbeat request that need no group.

use kafka::Data;

use super::records::topology_value;
use crate::admission::{NAME_BYTES_MAX, first_problem, member_problems};
use crate::reply::StreamsError;
use crate::request::JOIN_EPOCH;
use crate::stream_task::Tasks;
use crate::streams_messages::StreamsHeartbeat;
use crate::topology::Topology;

/// The topology's record must fit into one batch with the first assignment.
const TOPOLOGY_BYTES_MAX: usize = 512 * 1024;

impl StreamsHeartbeat {
    /// Rejects a request that is invalid or too large to be stored.
    pub(crate) fn validate(&self) -> Result<(), StreamsError> {
        let joins = self.member_epoch == JOIN_EPOCH;
        let mut names = [&self.member_id, &self.client_id, &self.client_host]
            .into_iter()
            .chain([&self.instance_id, &self.rack_id, &self.process_id].into_iter().flatten())
            .chain(self.endpoint.as_ref().map(|it| &it.host));
        let tags = self.client_tags.iter().flatten().map(|(key, value)| key.len() + value.len());
        let is_too_large = |topology: &Topology| {
            !topology_value(topology).to_versioned(0).is_ok_and(|it| it.len() <= TOPOLOGY_BYTES_MAX)
        };
        first_problem([(self.member_id.trim().is_empty(), "the member id is empty")])?;
        first_problem(member_problems(self.member_epoch, &self.instance_id, &self.rack_id))?;
        first_problem([
            (joins && self.rebalance_timeout_ms.is_none(), "a join requires a rebalance timeout"),
            (
                joins && !self.owned.as_ref().is_some_and(Tasks::is_empty),
                "a join requires empty task lists",
            ),
            (joins != self.topology.is_some(), "a join, and only a join, carries the topology"),
            (names.any(|name| name.len() > NAME_BYTES_MAX), "an id or a host name is too long"),
            (tags.sum::<usize>() > NAME_BYTES_MAX, "the client tags are too large"),
            (self.topology.as_deref().is_some_and(is_too_large), "the topology is too large"),
        ])?;
        Ok(self.topology.as_deref().map_or(Ok(()), Topology::validate)?)
    }
}
