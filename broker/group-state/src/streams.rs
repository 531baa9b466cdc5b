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
//! | What is assigned | `task`, `topology` |
//! | The target assignment | `assignor` |
//! | Members | `messages`, `group`, `reconcile`, `endpoints` |
//! | The log | `change`, `state`, `records` |
//!
//! A [`StreamsGroup`] moves each member to its target with the member's own heartbeats.
//!
//! As in Kafka 4.4, source topics cannot be patterns, and a group's topology cannot change.

mod assignor;
mod change;
mod endpoints;
mod group;
mod messages;
mod reconcile;
mod records;
mod state;
mod task;
mod topology;

pub use crate::assignment::{MemberAssignment, ReconciliationState, TargetEpoch};
pub use assignor::{AssignmentSpec, MemberSpec};
pub use change::{CurrentTasks, Endpoint, GroupEpoch, Member, StreamsChange};
pub use endpoints::{EndpointPartitions, Endpoints};
pub use group::{StagedChange, StreamsContext, StreamsGroup};
pub use messages::{Status, StreamsError, StreamsHeartbeat, StreamsHeartbeatReply};
pub use state::StreamsGroupData;
pub use task::{TaskId, TaskOffsets, TaskReplica, TaskRole, Tasks, by_subtopology};
pub use topology::{
    ConfiguredSubtopology, ConfiguredTopology, CopartitionGroup, INPUT_PARTITIONS_MAX,
    InternalTopic, NotReady, Subtopology, Topology, TopologyError,
};
