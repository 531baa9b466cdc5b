//! Admin requests that create, delete and alter topics.

use kafka::ErrorCode;
use kafka::messages::alter_partition_reassignments::{ReassignablePartition, ReassignableTopic};
use kafka::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka::messages::delete_topics::DeleteTopicState;
use kafka::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use kafka::messages::update_features::FeatureUpdateKey;
use kafka::messages::{
    AlterPartitionReassignmentsRequest, CreateTopicsRequest, DeleteRecordsRequest,
    DeleteTopicsRequest, IncrementalAlterConfigsRequest, UpdateFeaturesRequest,
};
use metadata::features::LATEST;
use tokio::time::sleep;

use super::wire::{RequestError, SERVER_TIMEOUT_MS, check_error_code};
use super::{Client, PAUSE};
use crate::history::{Partition, Setting, Topic};
use crate::judge::now;

/// The config resource type of topics in the Kafka protocol.
const TOPIC: i8 = 2;
const SET: i8 = 0;

impl Client {
    pub async fn create_topic(&mut self, name: &str) {
        if let Some(topic) = self.history.topic(name).cloned() {
            self.create(&topic).await;
        }
    }

    pub(super) async fn create(&mut self, topic: &Topic) {
        let name = topic.name.as_str();
        let assignment = |partition_index| CreatableReplicaAssignment {
            partition_index,
            broker_ids: topic.replicas_of(partition_index),
        };
        let configs = topic.settings.iter().map(|setting| CreatableTopicConfig {
            name: setting.key.as_str().into(),
            value: Some(setting.value.as_str().into()),
        });
        let assigned = if topic.replicas.is_empty() { 0 } else { topic.partitions };
        let wanted = CreatableTopic {
            name: name.into(),
            num_partitions: if assigned == 0 { topic.partitions } else { -1 },
            replication_factor: -1,
            assignments: (0..assigned).map(assignment).collect(),
            configs: configs.collect(),
        };
        let request = CreateTopicsRequest {
            topics: vec![wanted],
            timeout_ms: SERVER_TIMEOUT_MS,
            validate_only: false,
        };
        let since = now();
        loop {
            let response = self.wire.call_any_broker(&request, 5).await;
            let code = response.map(|it| it.topics.first().map_or(-1, |topic| topic.error_code));
            let failure = match code.and_then(check_error_code) {
                Ok(()) => return self.log_event(format!("created topic {name}")),
                Err(RequestError::Refused(ErrorCode::TopicAlreadyExists)) => {
                    return self.log_event(format!("topic {name} already exists"));
                }
                Err(failure) => failure,
            };
            if self.report_if_retries_overdue(
                since,
                &format!("create topic {name}"),
                name,
                &failure,
            ) {
                return;
            }
            sleep(PAUSE).await;
        }
    }

    pub(super) async fn delete_topic(&mut self, name: &str) {
        let wanted = DeleteTopicState { name: Some(name.into()), ..Default::default() };
        let request = DeleteTopicsRequest {
            topics: vec![wanted],
            timeout_ms: SERVER_TIMEOUT_MS,
            ..Default::default()
        };
        let action = format!("delete topic {name}");
        let done = self.with_retries(&action, name, async |it: &mut Self| {
            let before = it.topic_id(name);
            it.evidence.borrow_mut().record_delete_request(name, before);
            let response = it.wire.call_any_broker(&request, 6).await;
            match &response {
                // Record the deleted topic ids from the response, not `before`: the topic may have
                // been recreated since that id was looked up.
                Ok(response) => {
                    let deleted = response.responses.iter().map(|topic| topic.topic_id);
                    it.evidence.borrow_mut().deleted.extend(deleted);
                }
                Err(_) => {
                    it.evidence.borrow_mut().deletions_under_way.insert(name.to_owned());
                }
            }
            check_error_code(response?.responses.first().map_or(-1, |topic| topic.error_code))
        });
        if done.await.is_some() {
            self.log_event(format!("deleted topic {name}"));
        }
    }

    pub(super) async fn delete_records(&mut self, of: &Partition, keep: u32) {
        let action = format!("delete all but {keep} records of {of}");
        self.delete_below(of, &action, |end| end - i64::from(keep)).await;
    }

    pub(super) async fn purge(&mut self, of: &Partition, group: &str) {
        if let Ok(Some(offset)) = self.group_offset(group, of).await {
            self.delete_below(of, &format!("purge {of}"), |end| offset.min(end)).await;
        }
    }

    /// `offset_for` gets the high watermark.
    async fn delete_below(
        &mut self,
        of: &Partition,
        action: &str,
        offset_for: impl Fn(i64) -> i64,
    ) {
        let done = self.with_retries(action, &of.topic, async |it: &mut Self| {
            let (topic, leader) = it.wire.leader(of).await?;
            let offset = offset_for(it.latest_offset(of).await?).max(0);
            {
                let mut evidence = it.evidence.borrow_mut();
                let log = evidence.partition_entry(topic, of);
                log.trimmed_to = log.trimmed_to.max(offset);
            }
            let partition = DeleteRecordsPartition { partition_index: of.index, offset };
            let wanted =
                DeleteRecordsTopic { name: of.topic.as_str().into(), partitions: vec![partition] };
            let request =
                DeleteRecordsRequest { topics: vec![wanted], timeout_ms: SERVER_TIMEOUT_MS };
            let response = it.wire.call(leader, &request, 2).await;
            if response.is_err() || it.topic_id(&of.topic) != Some(topic) {
                let mut evidence = it.evidence.borrow_mut();
                let doubtful = evidence.trims_under_way.entry(of.clone()).or_default();
                *doubtful = offset.max(*doubtful);
            }
            let response = response?;
            let response = response.topics.first().and_then(|it| it.partitions.first());
            check_error_code(response.map_or(-1, |it| it.error_code))?;
            if it.topic_id(&of.topic) == Some(topic) {
                let mut evidence = it.evidence.borrow_mut();
                let log = evidence.partition_entry(topic, of);
                log.deleted_below = log.deleted_below.max(offset);
            }
            Ok(offset)
        });
        if let Some(offset) = done.await {
            self.log_event(format!("deleted the records of {of} before {offset}"));
        }
    }

    pub(super) async fn alter_topic_config(&mut self, topic: &str, setting: &Setting) {
        self.alter_config((TOPIC, topic), topic, setting).await;
    }

    /// Sets a value of a resource, and retries as long as `topic` exists.
    pub(super) async fn alter_config(
        &mut self,
        (resource_type, name): (i8, &str),
        topic: &str,
        setting: &Setting,
    ) {
        let config = AlterableConfig {
            name: setting.key.as_str().into(),
            config_operation: SET,
            value: Some(setting.value.as_str().into()),
        };
        let resource = AlterConfigsResource {
            resource_type,
            resource_name: name.into(),
            configs: vec![config],
        };
        let request =
            IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
        let action = format!("{setting} for {name}");
        let done = self.with_retries(&action, topic, async |it: &mut Self| {
            let response = it.wire.call_any_broker(&request, 1).await?;
            check_error_code(response.responses.first().map_or(-1, |it| it.error_code))
        });
        if done.await.is_some() {
            self.log_event(action);
        }
    }

    pub(super) async fn finalize_features(&mut self) {
        let update = FeatureUpdateKey {
            feature: "janus.version".into(),
            max_version_level: LATEST,
            ..Default::default()
        };
        let request = UpdateFeaturesRequest {
            timeout_ms: SERVER_TIMEOUT_MS,
            feature_updates: vec![update],
            validate_only: false,
        };
        match self
            .wire
            .call_any_broker(&request, 2)
            .await
            .and_then(|it| check_error_code(it.error_code))
        {
            Ok(()) => self.log_event(format!("finalized janus.version {LATEST}")),
            Err(failure) => self.log_event(format!("cannot finalize: {failure}")),
        }
    }

    pub(super) async fn reassign(&mut self, of: &Partition, to: &[i32]) {
        let partition =
            ReassignablePartition { partition_index: of.index, replicas: Some(to.to_vec()) };
        let topic =
            ReassignableTopic { name: of.topic.as_str().into(), partitions: vec![partition] };
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: SERVER_TIMEOUT_MS,
            allow_replication_factor_change: true,
            topics: vec![topic],
        };
        let action = format!("move {of} to brokers {to:?}");
        let done = self.with_retries(&action, &of.topic, async |it: &mut Self| {
            let response = it.wire.call_any_broker(&request, 1).await?;
            check_error_code(response.error_code)?;
            let response = response.responses.first().and_then(|it| it.partitions.first());
            check_error_code(response.map_or(0, |it| it.error_code))
        });
        if done.await.is_some() {
            self.log_event(format!("started reassigning {of} to brokers {to:?}"));
        }
    }
}
