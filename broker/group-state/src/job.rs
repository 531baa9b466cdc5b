//! The work that the group coordinator leaves to the broker: computations that are too slow for its
//! event loop, and calls to the share coordinator.

use std::collections::BTreeMap;

use kafka::PartitionId;
use uuid::Uuid;

use crate::assignor::{Assignor, GroupSpec};
use crate::pattern::{TopicPattern, TopicSearch};
use crate::stream_task::Tasks;
use crate::task_assignor::AssignmentSpec;
use crate::{Name, Partitions, TopicNames};

/// Identifies a background job of the group coordinator, so that a group can detect a stale result.
pub(crate) type JobId = u64;

#[derive(Debug, PartialEq)]
pub enum Task {
    /// A computation for a background thread.
    Compute(Job),
    ShareState(StateCall),
}

#[derive(Debug)]
pub enum TaskResult {
    Computed(JobResult),
    ShareState(StateCallResult),
}

impl Task {
    /// Runs a computation on this thread, and treats a call to the share coordinator as successful.
    /// For a coordinator that runs without a broker.
    pub fn run_locally(self) -> TaskResult {
        match self {
            Self::Compute(job) => TaskResult::Computed(job.run()),
            Self::ShareState(call) => TaskResult::ShareState(call.finish(Vec::new())),
        }
    }
}

/// The changes to a share group's state that the broker sends to the share coordinators.
#[derive(Debug, PartialEq)]
pub struct StateCall {
    pub(crate) id: JobId,
    pub group_id: Name,
    pub state_epoch: i32,
    pub changes: Vec<(PartitionId, StateChange)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateChange {
    /// Creates the state with this start offset. An existing state keeps its records.
    Create(i64),
    /// Replaces the state with this start offset.
    Reset(i64),
    Delete,
}

#[derive(Debug)]
pub struct StateCallResult {
    pub(crate) call: StateCall,
    pub(crate) failed_topics: Vec<Uuid>,
}

impl StateCall {
    /// `failed_topics` are those for which a change may not have been applied.
    pub fn finish(self, failed_topics: Vec<Uuid>) -> StateCallResult {
        StateCallResult { call: self, failed_topics }
    }
}

#[derive(Debug, PartialEq)]
pub struct Job {
    pub(crate) id: JobId,
    pub(crate) group_id: Name,
    pub(crate) input: JobInput,
}

#[derive(Debug, PartialEq)]
pub(crate) enum JobInput {
    Assign { epoch: i32, assignor: Assignor, spec: GroupSpec },
    AssignTasks { epoch: i32, spec: AssignmentSpec },
    Resolve { pattern: Name, search: TopicSearch },
}

#[derive(Debug)]
pub struct JobResult {
    pub(crate) id: JobId,
    pub(crate) group_id: Name,
    pub(crate) output: JobOutput,
}

#[derive(Debug)]
pub(crate) enum JobOutput {
    Assigned { epoch: i32, targets: Vec<(Name, Partitions)> },
    TasksAssigned { epoch: i32, targets: BTreeMap<Name, Tasks> },
    Resolved { pattern: Name, topics: Option<TopicNames> },
}

impl Job {
    pub fn run(self) -> JobResult {
        let Self { id, group_id, input } = self;
        let output = match input {
            JobInput::Assign { epoch, assignor, spec } => {
                JobOutput::Assigned { epoch, targets: assignor.assign(&spec) }
            }
            JobInput::AssignTasks { epoch, spec } => {
                JobOutput::TasksAssigned { epoch, targets: spec.assign() }
            }
            JobInput::Resolve { pattern, search } => {
                // Log a pattern that fails to compile. Requests are validated, but a record that
                // Kafka wrote can hold a pattern that exceeds Janus's limits.
                let compiled = TopicPattern::compile(&pattern).inspect_err(|error| {
                    let error = error.to_string();
                    tracing::warn!(group = &*group_id, error, "cannot refresh a subscription");
                });
                JobOutput::Resolved {
                    pattern,
                    topics: compiled.ok().map(|it| search.0(&it).into()),
                }
            }
        };
        JobResult { id, group_id, output }
    }
}
