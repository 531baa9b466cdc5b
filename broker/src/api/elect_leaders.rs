//! ElectLeaders: preferred and unclean leader elections.

use std::sync::Arc;

use kafka::ErrorCode;
use kafka::messages::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};
use metadata::control::Election;
use metadata::{ClusterImage, Command, TopicPartition};
use tokio::time::Instant;

use super::RequestContext;
use super::error::{ApiError, error_fields};
use super::forward::{CHANGES_MAX, forward, request_timeout};

pub(super) async fn elect_leaders(
    context: RequestContext,
    request: ElectLeadersRequest,
) -> ElectLeadersResponse {
    let all = request.topic_partitions.is_none();
    let image = context.broker.image();
    let election = match request.election_type {
        0 => Election::Preferred,
        1 => Election::Unclean,
        other => {
            let error = ApiError::invalid_request(format!("Unknown election type {other}"));
            let wanted = requested_partitions(&request);
            let outcomes = wanted.iter().map(|_| Err(error.clone())).collect();
            let error_code = if context.version == 0 { 0 } else { error.code.code() };
            return ElectLeadersResponse {
                error_code,
                replica_election_results: results_by_topic(wanted, outcomes),
                ..Default::default()
            };
        }
    };
    let wanted = if all {
        partitions_needing_election(&image, election)
    } else {
        requested_partitions(&request)
    };
    let commands: Vec<Command> = wanted
        .iter()
        .map(|partition| Command::ElectLeader { partition: partition.clone(), election })
        .collect();
    let deadline = Instant::now() + request_timeout(request.timeout_ms);
    let mut outcomes = Vec::with_capacity(commands.len());
    // Forward the commands in chunks, because a request for all partitions can exceed the
    // per-request change limit and the client cannot split it.
    for commands in commands.chunks(CHANGES_MAX) {
        let left = deadline.saturating_duration_since(Instant::now());
        let elected = forward(&context, commands, left).await;
        outcomes.extend(elected.into_iter().map(|it| it.map(drop)));
    }
    let mut replica_election_results = results_by_topic(wanted, outcomes);
    if all {
        // As in Kafka, omit ELECTION_NOT_NEEDED results if the request was for all partitions.
        let not_needed = ErrorCode::ElectionNotNeeded.code();
        for topic in &mut replica_election_results {
            topic.partition_result.retain(|it| it.error_code != not_needed);
        }
    }
    ElectLeadersResponse { replica_election_results, ..Default::default() }
}

fn requested_partitions(request: &ElectLeadersRequest) -> Vec<TopicPartition> {
    let topics = request.topic_partitions.iter().flatten();
    topics
        .flat_map(|topic| {
            let name: Arc<str> = Arc::from(&*topic.topic);
            topic.partitions.iter().map(move |it| TopicPartition::new(name.clone(), *it))
        })
        .collect()
}

fn partitions_needing_election(image: &ClusterImage, election: Election) -> Vec<TopicPartition> {
    match election {
        Election::Preferred => image
            .partitions
            .values()
            .filter(|it| it.leader != it.replicas.first().copied())
            .map(|it| it.id.clone())
            .collect(),
        Election::Unclean => image.leaderless.iter().cloned().collect(),
    }
}

fn results_by_topic(
    wanted: Vec<TopicPartition>,
    outcomes: Vec<Result<(), ApiError>>,
) -> Vec<ReplicaElectionResult> {
    let mut topics: Vec<ReplicaElectionResult> = Vec::new();
    for (partition, outcome) in wanted.into_iter().zip(outcomes) {
        let (error_code, error_message) = error_fields(&outcome);
        let result =
            PartitionResult { partition_id: partition.partition, error_code, error_message };
        match topics.last_mut().filter(|it| it.topic == *partition.topic) {
            Some(topic) => topic.partition_result.push(result),
            None => topics.push(ReplicaElectionResult {
                topic: (&*partition.topic).into(),
                partition_result: vec![result],
            }),
        }
    }
    topics
}
