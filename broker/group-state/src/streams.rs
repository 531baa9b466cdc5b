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
//! | The log | `change`, `records` |
//!
//! As in Kafka 4.4, source topics cannot be patterns, and a group's topology cannot change.

mod assignor;
mod change;
mod records;
mod task;
mod topology;

pub use crate::assignment::{MemberAssignment, ReconciliationState, TargetEpoch};
pub use assignor::{AssignmentSpec, MemberSpec};
pub use change::{CurrentTasks, Endpoint, GroupEpoch, Member, StreamsChange};
pub use task::{TaskId, TaskOffsets, TaskReplica, TaskRole, Tasks, by_subtopology};
pub use topology::{
    ConfiguredSubtopology, ConfiguredTopology, CopartitionGroup, INPUT_PARTITIONS_MAX,
    InternalTopic, NotReady, Subtopology, Topology, TopologyError,
};
