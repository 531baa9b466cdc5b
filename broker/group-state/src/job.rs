//! Computations that are too slow for the group coordinator's event loop. The broker runs them on
//! background threads.

use crate::assignor::{Assignor, GroupSpec};
use crate::pattern::{TopicPattern, TopicSearch};
use crate::{Name, Partitions, TopicNames};

/// Identifies a background job of the group coordinator, so that a group can detect a stale result.
pub(crate) type JobId = u64;

#[derive(Debug, PartialEq)]
pub struct Job {
    pub(crate) id: JobId,
    pub(crate) group_id: Name,
    pub(crate) input: JobInput,
}

#[derive(Debug, PartialEq)]
pub(crate) enum JobInput {
    Assign { epoch: i32, assignor: Assignor, spec: GroupSpec },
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
    Resolved { pattern: Name, topics: Option<TopicNames> },
}

impl Job {
    pub fn run(self) -> JobResult {
        let Self { id, group_id, input } = self;
        let output = match input {
            JobInput::Assign { epoch, assignor, spec } => {
                JobOutput::Assigned { epoch, targets: assignor.assign(&spec) }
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
