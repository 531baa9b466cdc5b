//! Creates and deletes topics, and adds partitions.

use anyhow::{Context, Result, bail};
use kafka::ErrorCode;
use kafka::messages::create_partitions::CreatePartitionsTopic;
use kafka::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use kafka::messages::delete_topics::DeleteTopicState;
use kafka::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse,
};

use crate::outcomes::require_each;
use crate::{
    ADMIN_TIMEOUT_MS, Client, Destination, RoutedResponse, check_error_code,
    suggestion_for_unknown_key,
};

/// The name, partition count, replication factor and configs of a topic to create.
#[derive(Clone, Debug, Default)]
pub struct NewTopic {
    pub name: String,
    /// The number of partitions. Defaults to the cluster's `num.partitions`.
    pub partitions: Option<i32>,
    /// The replication factor. Defaults to the cluster's `default.replication.factor`.
    pub replication_factor: Option<i16>,
    /// Settings that differ from the default.
    pub configs: Vec<(String, String)>,
}

impl Client {
    /// Creates a topic. An existing topic is an error unless `may_exist`, in which case this
    /// returns false.
    pub async fn create_topic(&mut self, topic: &NewTopic, may_exist: bool) -> Result<bool> {
        let config = |(name, value): &(String, String)| CreatableTopicConfig {
            name: name.as_str().into(),
            value: Some(value.as_str().into()),
        };
        let request = CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: topic.name.as_str().into(),
                num_partitions: topic.partitions.unwrap_or(-1),
                replication_factor: topic.replication_factor.unwrap_or(-1),
                configs: topic.configs.iter().map(config).collect(),
                ..Default::default()
            }],
            timeout_ms: ADMIN_TIMEOUT_MS,
            validate_only: false,
        };
        let code =
            |response: &CreateTopicsResponse| response.topics.first().map_or(0, |it| it.error_code);
        let was_absent = self.partition_count(&topic.name).await? == Some(0);
        let RoutedResponse { response, is_repeated, .. } =
            self.call_with_retries(Destination::Controller, &request, code).await?;
        let result = response.topics.first().context("the response does not include the topic")?;
        let exists = ErrorCode::from(result.error_code) == ErrorCode::TopicAlreadyExists;
        let is_created = is_repeated && was_absent;
        if exists && (may_exist || is_created) {
            return Ok(is_created);
        }
        let what = format!("cannot create topic '{}'", topic.name);
        let outcome = check_error_code(what, result.error_code, result.error_message.as_deref());
        let meant = suggestion_for_unknown_key(topic.configs.iter().map(|(key, _)| key.as_str()));
        outcome.map(|()| true).or_else(|error| match meant {
            Some(key) => bail!("{error:#}; did you mean {key}?"),
            None => Err(error),
        })
    }

    /// Increases a topic's partition count to `count`.
    pub async fn add_partitions(&mut self, name: &str, count: i32) -> Result<()> {
        let topic = CreatePartitionsTopic { name: name.into(), count, assignments: None };
        let request = CreatePartitionsRequest {
            topics: vec![topic],
            timeout_ms: ADMIN_TIMEOUT_MS,
            validate_only: false,
        };
        let code = |response: &CreatePartitionsResponse| {
            response.results.first().map_or(0, |it| it.error_code)
        };
        let had_fewer = self.partition_count(name).await?.is_some_and(|it| it < count);
        let RoutedResponse { response, is_repeated, .. } =
            self.call_with_retries(Destination::Controller, &request, code).await?;
        let result = response.results.first().context("the response does not include the topic")?;
        if is_repeated && had_fewer && self.partition_count(name).await? == Some(count) {
            return Ok(());
        }
        let what = format!("cannot add partitions to topic '{name}'");
        check_error_code(what, result.error_code, result.error_message.as_deref())
    }

    /// Deletes topics and all their records.
    pub async fn delete_topics(&mut self, names: &[String]) -> Result<()> {
        let state = |name: &String| DeleteTopicState {
            name: Some(name.as_str().into()),
            ..Default::default()
        };
        let request = DeleteTopicsRequest {
            topics: names.iter().map(state).collect(),
            timeout_ms: ADMIN_TIMEOUT_MS,
            ..Default::default()
        };
        let code = |response: &DeleteTopicsResponse| {
            response.responses.first().map_or(0, |it| it.error_code)
        };
        let before = self.metadata(Some(names)).await?.topics;
        let RoutedResponse { response, is_repeated, .. } =
            self.call_with_retries(Destination::Controller, &request, code).await?;
        for result in &response.responses {
            let existed = before.iter().any(|it| it.name == result.name && it.error_code == 0);
            let is_gone = result.error_code == ErrorCode::UnknownTopicOrPartition.code();
            if is_repeated && existed && is_gone {
                continue;
            }
            let what =
                format!("cannot delete topic '{}'", result.name.as_deref().unwrap_or_default());
            check_error_code(what, result.error_code, result.error_message.as_deref())?;
        }
        let answered = response.responses.iter().filter_map(|it| it.name.as_deref());
        require_each(names.iter().map(String::as_str), answered, |name| {
            format!("cannot confirm the deletion of topic '{name}'")
        })
    }

    /// 0 if the topic does not exist, and `None` if this client may not describe it.
    async fn partition_count(&mut self, name: &str) -> Result<Option<i32>> {
        let topic = self.metadata(Some(&[name.to_owned()])).await?.topics.pop();
        Ok(topic.and_then(|topic| match ErrorCode::from(topic.error_code) {
            ErrorCode::None => topic.partitions.len().try_into().ok(),
            ErrorCode::UnknownTopicOrPartition => Some(0),
            _ => None,
        }))
    }
}
