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

use crate::{ADMIN_TIMEOUT_MS, Client, Destination, Routed, check, nearest_key};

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
        let Routed { response, is_repeated, .. } =
            self.route(Destination::Controller, &request, code).await?;
        let result = response.topics.first().context("the response does not include the topic")?;
        let exists = ErrorCode::from(result.error_code) == ErrorCode::TopicAlreadyExists;
        if exists && (may_exist || is_repeated) {
            return Ok(is_repeated);
        }
        let what = format!("cannot create topic '{}'", topic.name);
        let outcome = check(what, result.error_code, result.error_message.as_deref());
        let meant = nearest_key(topic.configs.iter().map(|(key, _)| key.as_str()));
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
        let response = self.administer(&request, code).await?;
        let result = response.results.first().context("the response does not include the topic")?;
        let what = format!("cannot add partitions to topic '{name}'");
        check(what, result.error_code, result.error_message.as_deref())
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
        let Routed { response, is_repeated, .. } =
            self.route(Destination::Controller, &request, code).await?;
        let is_gone = |code: i16| ErrorCode::from(code) == ErrorCode::UnknownTopicOrPartition;
        for result in response.responses.iter().filter(|it| !is_repeated || !is_gone(it.error_code))
        {
            let what =
                format!("cannot delete topic '{}'", result.name.as_deref().unwrap_or_default());
            check(what, result.error_code, result.error_message.as_deref())?;
        }
        Ok(())
    }
}
