//! CreateTopics: each topic succeeds or fails independently.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::{Settings, setting};
use kafka::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfigs, CreatableTopicResult,
    CreateTopicsRequest, CreateTopicsResponse,
};
use kafka::{ErrorCode, Str};
use metadata::control::{CreateTopic, default_replication_factor, enables_tiering};
use metadata::deletion_defaults::broker_settings;
use metadata::{BrokerId, Command, Record, Uuid};

use super::RequestContext;
use super::error::ApiError;
use super::forward::{forward, request_timeout};
use super::tier::check_may_enable;
use super::topic_defaults::{fill_in_broker_defaults, with_replication_defaults};

/// The name of Kafka's metadata log, which clients may not create as a topic.
const CLUSTER_METADATA: &str = "__cluster_metadata";
/// The first version whose response includes the topic's partition count, replication factor and
/// configs (KIP-525).
const DESCRIBES_FROM: i16 = 5;

pub(super) async fn create_topics(
    context: RequestContext,
    request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let timeout = request_timeout(request.timeout_ms);
    let mut seen = BTreeSet::new();
    let duplicates: BTreeSet<Str> =
        request.topics.iter().map(|it| &it.name).filter(|it| !seen.insert(*it)).cloned().collect();
    let mut topics = Vec::with_capacity(request.topics.len());
    let mut submitted = Vec::new();
    for topic in request.topics.iter().filter(|it| !duplicates.contains(&it.name)) {
        let command = build_command(topic, request.validate_only)
            .and_then(|it| check_may_enable(&context, enables_tiering(&it.configs)).map(|()| it));
        match command {
            Ok(command) => submitted.push(command),
            Err(error) => topics.push(error_result(&topic.name, &error)),
        }
    }
    let start = tokio::time::Instant::now();
    let outcomes = match fill_in_broker_defaults(&context, &mut submitted, timeout).await {
        Ok(()) => {
            let commands = Vec::from_iter(submitted.iter().cloned().map(Command::CreateTopic));
            forward(&context, &commands, timeout.saturating_sub(start.elapsed())).await
        }
        Err(error) => vec![Err(error.into()); submitted.len()],
    };
    let image = context.broker.image();
    let settings = broker_settings(&context.broker.settings, &image, context.broker.options.id);
    let settings = with_replication_defaults(&settings, default_replication_factor(&image));
    for (command, outcome) in submitted.iter().zip(outcomes) {
        if let Ok(records) = &outcome {
            warn_if_controller_defaults_differ(command, records, &settings);
        }
        topics.push(match outcome {
            Ok(records) => success_result(command, &records, &settings, context.version),
            Err(error) => error_result(&Str::from(&*command.name), &error),
        });
    }
    let duplicate = ApiError::invalid_request("Duplicate topic name.");
    topics.extend(duplicates.iter().map(|name| error_result(name, &duplicate)));
    CreateTopicsResponse { topics, ..Default::default() }
}

fn build_command(topic: &CreatableTopic, validate_only: bool) -> Result<CreateTopic, ApiError> {
    if topic.name == CLUSTER_METADATA {
        return Err(ApiError::invalid_request(format!(
            "Creation of internal topic {CLUSTER_METADATA} is prohibited."
        )));
    }
    let unset: Vec<&str> =
        topic.configs.iter().filter(|it| it.value.is_none()).map(|it| &*it.name).collect();
    if !unset.is_empty() {
        return Err(ApiError::new(
            ErrorCode::InvalidConfig,
            format!("Null value not supported for topic configs: {}", unset.join(",")),
        ));
    }
    let configs = topic.configs.iter().filter_map(|it| {
        let value = it.value.as_ref()?;
        Some((it.name.to_string(), value.to_string()))
    });
    Ok(CreateTopic {
        name: Arc::from(&*topic.name),
        id: Uuid::new_v4(),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments: parse_assignments(&topic.assignments)?,
        configs: configs.collect(),
        validate_only,
    })
}

/// Returns the replicas of each partition. Partitions must be numbered from 0 without gaps.
fn parse_assignments(
    wanted: &[CreatableReplicaAssignment],
) -> Result<Vec<Vec<BrokerId>>, ApiError> {
    let invalid = |reason: String| Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, reason));
    let mut by_partition = BTreeMap::new();
    for assignment in wanted {
        let partition = assignment.partition_index;
        if by_partition.insert(partition, assignment.broker_ids.clone()).is_some() {
            return invalid(format!(
                "Found multiple manual partition assignments for partition {partition}"
            ));
        }
    }
    if by_partition.keys().zip(0..).any(|(partition, expected)| *partition != expected) {
        return invalid("partitions should be a consecutive 0-based integer sequence".into());
    }
    Ok(by_partition.into_values().collect())
}

fn success_result(
    command: &CreateTopic,
    records: &[Record],
    settings: &Settings,
    version: i16,
) -> CreatableTopicResult {
    let name = Str::from(&*command.name);
    if version < DESCRIBES_FROM {
        return CreatableTopicResult {
            name,
            topic_id: command.id,
            error_message: None,
            ..Default::default()
        };
    }
    let (num_partitions, replication_factor) = created_partitions_and_replication(records)
        .unwrap_or_else(|| expected_partitions_and_replication(command, settings));
    let mut configs: Vec<CreatableTopicConfigs> =
        with_replication_defaults(settings, replication_factor.unsigned_abs().into())
            .describe_topic(&command.configs)
            .into_iter()
            .map(|it| CreatableTopicConfigs {
                name: Str::from_static(it.key.name),
                value: it.value.map(Str::from),
                read_only: it.read_only,
                config_source: it.source.wire_id(),
                is_sensitive: it.key.is_sensitive(),
            })
            .collect();
    configs.sort_by(|a, b| a.name.cmp(&b.name));
    CreatableTopicResult {
        name,
        topic_id: command.id,
        num_partitions,
        replication_factor,
        configs: Some(configs),
        error_message: None,
        ..Default::default()
    }
}

/// The partition count and replication factor in the metadata records that created the topic.
fn created_partitions_and_replication(records: &[Record]) -> Option<(i32, i16)> {
    let partitions = records.iter().find_map(|record| match record {
        Record::Topic(topic) => Some(topic.partitions),
        _ => None,
    })?;
    let factor = records.iter().find_map(|record| match record {
        Record::Partition(partition) => i16::try_from(partition.replicas.len()).ok(),
        _ => None,
    })?;
    Some((partitions, factor))
}

/// Warns if this broker's `num.partitions` or `default.replication.factor` had no effect on a new
/// topic, because the controller is configured with a different value.
fn warn_if_controller_defaults_differ(
    command: &CreateTopic,
    records: &[Record],
    settings: &Settings,
) {
    let Some((partitions, factor)) =
        created_partitions_and_replication(records).filter(|_| command.assignments.is_empty())
    else {
        return;
    };
    for (key, requested, in_force) in [
        (setting!("num.partitions"), command.partitions, partitions),
        (setting!("default.replication.factor"), command.replication_factor.into(), factor.into()),
    ] {
        if requested == -1 && settings.is_set(key) && settings.get(key) != in_force {
            tracing::warn!(
                "{}: {key}={} had no effect on topic {}: the controller's {in_force} is in force; \
                 set it on the controllers, too",
                settings.origin(key),
                settings.get(key),
                command.name
            );
        }
    }
}

/// The expected partition count and replication factor for a `validate_only` request, which yields
/// no metadata records to read them from.
fn expected_partitions_and_replication(command: &CreateTopic, settings: &Settings) -> (i32, i16) {
    if let Some(first) = command.assignments.first() {
        return (command.assignments.len() as i32, first.len() as i16);
    }
    let partitions = match command.partitions {
        -1 => settings.get(setting!("num.partitions")),
        explicit => explicit,
    };
    let factor = match command.replication_factor {
        -1 => settings.get(setting!("default.replication.factor")) as i16,
        explicit => explicit,
    };
    (partitions, factor)
}

fn error_result(name: &Str, error: &ApiError) -> CreatableTopicResult {
    let (error_code, error_message) = error.fields();
    CreatableTopicResult { name: name.clone(), error_code, error_message, ..Default::default() }
}

#[cfg(test)]
mod tests {
    use kafka::Message;

    use super::*;

    fn assignment(partition_index: i32, broker_ids: &[i32]) -> CreatableReplicaAssignment {
        CreatableReplicaAssignment { partition_index, broker_ids: broker_ids.to_vec() }
    }

    #[test]
    fn assignments_are_put_in_order() {
        let wanted = [assignment(1, &[2, 3]), assignment(0, &[1, 2])];
        assert_eq!(parse_assignments(&wanted), Ok(vec![vec![1, 2], vec![2, 3]]));
        assert_eq!(parse_assignments(&[]), Ok(vec![]));
    }

    #[test]
    fn assignments_have_no_gaps_or_duplicates() {
        for wanted in [
            vec![assignment(0, &[1]), assignment(2, &[1])],
            vec![assignment(1, &[1])],
            vec![assignment(-1, &[1]), assignment(0, &[1])],
            vec![assignment(0, &[1]), assignment(0, &[2])],
        ] {
            let error = parse_assignments(&wanted).unwrap_err();
            assert_eq!(error.code, ErrorCode::InvalidReplicaAssignment, "{wanted:?}");
        }
    }

    #[test]
    fn every_version_can_be_encoded() {
        let topic = CreatableTopic {
            name: "a".into(),
            num_partitions: 2,
            replication_factor: -1,
            ..Default::default()
        };
        let command = build_command(&topic, true).unwrap();
        for version in CreateTopicsResponse::VERSIONS {
            let topics = vec![success_result(&command, &[], &Settings::default(), version)];
            let response = CreateTopicsResponse { topics, ..Default::default() };
            kafka::encode_response(1, &response, version).unwrap();
            let topic = &response.topics[0];
            assert_eq!(topic.error_message, None, "clients take any text for an error");
            assert_eq!(topic.num_partitions, if version < DESCRIBES_FROM { -1 } else { 2 });
            let described = topic.configs.iter().flatten().next().is_some();
            assert_eq!(described, version >= DESCRIBES_FROM);
        }
    }

    #[test]
    fn a_config_needs_a_value() {
        let mut topic = CreatableTopic { name: "a".into(), ..Default::default() };
        topic.configs.push(kafka::messages::create_topics::CreatableTopicConfig {
            name: "retention.ms".into(),
            value: None,
        });
        let error = build_command(&topic, false).unwrap_err();
        assert_eq!(error.code, ErrorCode::InvalidConfig);
        assert_eq!(error.message, "Null value not supported for topic configs: retention.ms");
    }
}
