//! AlterPartitionReassignments: starts or cancels partition reassignments.

use std::sync::Arc;

use kafka::ErrorCode;
use kafka::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use metadata::healing::{PLANNER_CLIENT_ID, RELEASE_CLIENT_ID};
use metadata::{BrokerId, Command, Partition, TopicPartition};

use super::RequestContext;
use super::error::{ApiError, error_fields};
use super::forward::{forward, request_timeout};

pub(super) async fn alter_partition_reassignments(
    context: RequestContext,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let image = context.broker.image();
    let mut checked: Vec<Result<(), ApiError>> = Vec::new();
    let mut commands = Vec::new();
    for topic in &request.topics {
        let name: Arc<str> = Arc::from(&*topic.name);
        for wanted in &topic.partitions {
            let known = image.partition(&name, wanted.partition_index);
            let check = match (known, &wanted.replicas) {
                (Some(partition), Some(replicas)) if !request.allow_replication_factor_change => {
                    check_replication_factor(partition, replicas)
                }
                _ => Ok(()),
            };
            if check.is_ok() {
                let partition = TopicPartition::new(name.clone(), wanted.partition_index);
                commands.push(match (wanted.replicas.clone(), &*context.client_id) {
                    (Some(replicas), id @ (PLANNER_CLIENT_ID | RELEASE_CLIENT_ID)) => {
                        let releases = id == RELEASE_CLIENT_ID;
                        Command::PlanReassignment { partition, replicas, releases }
                    }
                    (replicas, _) => Command::ReassignPartition { partition, replicas },
                });
            }
            checked.push(check);
        }
    }
    let outcomes = forward(&context, &commands, request_timeout(request.timeout_ms)).await;
    // Return NOT_CONTROLLER as the top-level error, because Kafka's clients do not retry it as a
    // partition-level error.
    let is_not_controller = |error: &&ApiError| error.code == ErrorCode::NotController;
    if let Some(error) = outcomes.iter().filter_map(|it| it.as_ref().err()).find(is_not_controller)
    {
        let (error_code, error_message) = error.fields();
        return AlterPartitionReassignmentsResponse {
            error_code,
            error_message,
            ..Default::default()
        };
    }
    let mut outcomes = outcomes.into_iter();
    let mut results = checked.into_iter().map(|checked| {
        checked.and_then(|()| outcomes.next().expect("one outcome for each command").map(drop))
    });
    let responses = request
        .topics
        .iter()
        .map(|topic| ReassignableTopicResponse {
            name: topic.name.clone(),
            partitions: topic
                .partitions
                .iter()
                .map(|wanted| {
                    let result = results.next().expect("every partition was checked");
                    let (error_code, error_message) = error_fields(&result);
                    ReassignablePartitionResponse {
                        partition_index: wanted.partition_index,
                        error_code,
                        error_message,
                    }
                })
                .collect(),
        })
        .collect();
    AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: request.allow_replication_factor_change,
        responses,
        ..Default::default()
    }
}

/// KIP-860: rejects a reassignment that would change the replication factor.
fn check_replication_factor(partition: &Partition, wanted: &[BrokerId]) -> Result<(), ApiError> {
    let current = partition.target_replicas().count();
    if current == wanted.len() {
        return Ok(());
    }
    Err(ApiError::new(
        ErrorCode::InvalidReplicationFactor,
        format!("The replication factor is changed from {current} to {}", wanted.len()),
    ))
}
