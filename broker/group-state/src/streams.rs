//! Streams groups (KIP-1071), in which the coordinator assigns the tasks of a Kafka Streams
//! application.
//!
//! ```text
//! Topology --configure--> ConfiguredTopology --> AssignmentSpec --assign--> Tasks of each member
//!              |
//!              +--> internal topics to create, or why the group is NotReady
//! ```
//!
//! | Subject | Modules |
//! |---|---|
//! | Members | `validation`, `group`, `reconcile`, `endpoints` |
//! | The log | `change`, `state`, `records` |
//!
//! A [`StreamsGroup`] moves each member to its target with the member's own heartbeats. It has no
//! timers and writes nothing: `consumer::streams` gives it those of a modern group.
//!
//! As in Kafka 4.4, source topics cannot be patterns, and a group's topology cannot change.

mod change;
mod endpoints;
mod group;
mod reconcile;
mod records;
mod state;
mod validation;

pub use crate::assignment::{MemberAssignment, ReconciliationState, TargetEpoch};
pub use crate::reply::StreamsError;
pub use crate::stream_task::{TaskId, TaskOffsets, TaskReplica, TaskRole, Tasks, by_subtopology};
pub use crate::streams_messages::{
    Endpoint, EndpointPartitions, Endpoints, Status, StreamsHeartbeat, StreamsHeartbeatReply,
};
pub use crate::task_assignor::{AssignmentSpec, MemberSpec};
pub use crate::topology::{
    ConfiguredSubtopology, ConfiguredTopology, CopartitionGroup, INPUT_PARTITIONS_MAX,
    InternalTopic, NotReady, Subtopology, Topology, TopologyError,
};
pub use change::{CurrentTasks, GroupEpoch, Member, StreamsChange};
pub use group::{StagedChange, StreamsContext, StreamsGroup};
pub use state::StreamsGroupData;
