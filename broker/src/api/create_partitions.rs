//! CreatePartitions: adds partitions to existing topics.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka::Str;
use kafka::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic,
    CreatePartitionsTopicResult,
};
use metadata::{Command, internal_topic};

use super::RequestContext;
use super::error::{ApiError, error_fields};
use super::forward::{forward, request_timeout};

pub(super) async fn create_partitions(
    context: RequestContext,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let mut seen = BTreeSet::new();
    let duplicates: BTreeSet<Str> =
        request.topics.iter().map(|it| &it.name).filter(|it| !seen.insert(*it)).cloned().collect();
    let fixed_reason = |name: &str| internal_topic(name)?.fixed_partitions_reason;
    let (fixed, wanted): (Vec<_>, Vec<&CreatePartitionsTopic>) = request
        .topics
        .iter()
        .filter(|it| !duplicates.contains(&it.name))
        .partition(|it| fixed_reason(&it.name).is_some());
    let commands: Vec<Command> =
        wanted.iter().map(|it| build_command(it, request.validate_only)).collect();
    let outcomes = forward(&context, &commands, request_timeout(request.timeout_ms)).await;
    let duplicate = || Err(ApiError::invalid_request("Duplicate topic name."));
    let cannot_grow = |name: &str| {
        let reason = fixed_reason(name).unwrap_or_default();
        Err(ApiError::invalid_request(format!("Cannot add partitions: {reason}.")))
    };
    let results = duplicates
        .iter()
        .map(|name| topic_result(name, duplicate()))
        .chain(fixed.iter().map(|it| topic_result(&it.name, cannot_grow(&it.name))))
        .chain(
            wanted
                .iter()
                .zip(outcomes)
                .map(|(it, outcome)| topic_result(&it.name, outcome.map(drop))),
        )
        .collect();
    CreatePartitionsResponse { results, ..Default::default() }
}

fn build_command(wanted: &CreatePartitionsTopic, validate_only: bool) -> Command {
    let assignments = wanted.assignments.as_ref();
    Command::CreatePartitions {
        topic: Arc::from(&*wanted.name),
        count: wanted.count,
        assignments: assignments.map(|all| all.iter().map(|it| it.broker_ids.clone()).collect()),
        validate_only,
    }
}

fn topic_result(name: &Str, outcome: Result<(), ApiError>) -> CreatePartitionsTopicResult {
    let (error_code, error_message) = error_fields(&outcome);
    CreatePartitionsTopicResult { name: name.clone(), error_code, error_message }
}
