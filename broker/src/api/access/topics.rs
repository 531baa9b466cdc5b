//! The authorization rules for requests that describe, create and delete topics.

use kafka::messages::create_topics::CreatableTopicResult;
use kafka::messages::delete_topics::DeletableTopicResult;
use kafka::messages::describe_topic_partitions::DescribeTopicPartitionsResponseTopic;
use kafka::messages::metadata::{MetadataRequestTopic, MetadataResponseTopic};
use kafka::messages::*;
use kafka::{ErrorCode, Str};
use security::Operation::{Alter, Delete, Describe, DescribeConfigs};
use security::ResourceType::Topic;

use super::{
    Authorize, AuthorizeResult, RequestAuthorizer, append_denied, error_message, filter_response,
    remove_denied,
};

impl Authorize for MetadataRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<MetadataResponse> {
        let creates = gate.context.broker.options.auto_create_topics
            && (gate.context.version < 4 || self.allow_auto_topic_creation);
        let mut none = Vec::new();
        let topics = self.topics.as_mut().unwrap_or(&mut none);
        // A topic id takes precedence over a topic name, so clear the name of each entry that has
        // an id.
        topics.iter_mut().filter(|it| !it.topic_id.is_nil()).for_each(|it| it.name = None);
        let check = |topic: &MetadataRequestTopic| {
            gate.check_topic_or_id(
                Describe,
                topic.name.as_deref().unwrap_or_default(),
                topic.topic_id,
            )?;
            match topic.name.as_deref() {
                Some(name) if creates && !gate.image.topics.contains_key(name) => {
                    gate.check_topic_creation(name)
                }
                _ => Ok(()),
            }
        };
        let denied = remove_denied(topics, check, |topic, error| MetadataResponseTopic {
            error_code: error.code(),
            // Before version 12 the name cannot be null, so send an empty one.
            name: topic.name.clone().or_else(|| (gate.context.version < 12).then(Default::default)),
            topic_id: topic.topic_id,
            ..Default::default()
        });
        // Remember if all topics were denied: in version 0, the handler treats the empty list that
        // remains as a request for all topics.
        let all_denied = topics.is_empty() && !denied.is_empty();
        let topic_operations = self.include_topic_authorized_operations;
        let cluster_operations = self.include_cluster_authorized_operations;
        filter_response(move |response: &mut MetadataResponse, gate| {
            response.topics.retain_mut(|topic| {
                let Some(name) = &topic.name else { return true };
                if topic_operations {
                    topic.topic_authorized_operations = gate.authorized_operations(Topic, name);
                }
                !all_denied && gate.can_describe(Topic, name)
            });
            response.topics.extend(denied);
            if cluster_operations {
                response.cluster_authorized_operations = gate.authorized_cluster_operations();
            }
        })
    }
}

impl Authorize for DescribeTopicPartitionsRequest {
    /// Authorizes the requested topics. For a request for all topics, the handler skips the
    /// unauthorized topics instead, so that the pagination cursor never reveals their names.
    fn authorize(
        &mut self,
        gate: &RequestAuthorizer,
    ) -> AuthorizeResult<DescribeTopicPartitionsResponse> {
        let mut topics = remove_denied(
            &mut self.topics,
            |topic| gate.check_topic(Describe, &topic.name),
            |topic, error| DescribeTopicPartitionsResponseTopic {
                error_code: error.code(),
                name: Some(topic.name.clone()),
                ..Default::default()
            },
        );
        if let Some(first) = self.cursor.as_ref().map(|it| it.topic_name.clone()) {
            topics.retain(|it| it.name.as_ref() >= Some(&first));
            if topics.iter().any(|it| it.name.as_ref() == Some(&first)) {
                self.cursor = None;
                self.topics.retain(|it| it.name > first);
            }
        }
        if self.topics.is_empty() && !topics.is_empty() {
            return Err(DescribeTopicPartitionsResponse { topics, ..Default::default() });
        }
        filter_response(|response: &mut DescribeTopicPartitionsResponse, gate| {
            for topic in &mut response.topics {
                topic.topic_authorized_operations =
                    gate.authorized_operations(Topic, topic.name.as_deref().unwrap_or_default());
            }
            response.topics.extend(topics);
        })
    }
}

impl Authorize for CreateTopicsRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<CreateTopicsResponse> {
        let denied = remove_denied(
            &mut self.topics,
            |topic| gate.check_topic_creation(&topic.name),
            |topic, error| CreatableTopicResult {
                name: topic.name.clone(),
                error_code: error.code(),
                error_message: error_message(error),
                ..Default::default()
            },
        );
        filter_response(|response: &mut CreateTopicsResponse, gate| {
            for topic in response.topics.iter_mut().filter(|it| it.error_code == 0) {
                if gate.context.version >= 5
                    && !gate.context.is_allowed_without_audit(
                        &gate.image,
                        DescribeConfigs.on(Topic, &topic.name),
                    )
                {
                    topic.topic_config_error_code = ErrorCode::TopicAuthorizationFailed.code();
                    (topic.num_partitions, topic.replication_factor) = (-1, -1);
                    topic.configs = Some(Vec::new());
                }
            }
            response.topics.extend(denied);
        })
    }
}

impl Authorize for CreatePartitionsRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<CreatePartitionsResponse> {
        let denied = remove_denied(
            &mut self.topics,
            |topic| gate.check_topic(Alter, &topic.name),
            |topic, error| create_partitions::CreatePartitionsTopicResult {
                name: topic.name.clone(),
                error_code: error.code(),
                error_message: error_message(error),
            },
        );
        append_denied(denied, |response| &mut response.results)
    }
}

impl Authorize for DeleteTopicsRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<DeleteTopicsResponse> {
        if gate.has_cluster_permission(Delete) {
            return Ok(None);
        }
        let by_name = |name: &Str| {
            gate.check_topic(Describe, name)?;
            let exists = gate.image.topics.contains_key(&**name);
            gate.check_topic(Delete, name)
                .map_err(|error| if exists { error } else { ErrorCode::UnknownTopicOrPartition })
        };
        let denial = |name, topic_id, error: ErrorCode| DeletableTopicResult {
            name,
            topic_id,
            error_code: error.code(),
            error_message: error_message(error),
        };
        let mut denied = remove_denied(&mut self.topic_names, by_name, |name, error| {
            denial(Some(name.clone()), Default::default(), error)
        });
        denied.extend(remove_denied(
            &mut self.topics,
            |topic| match &topic.name {
                Some(name) => by_name(name),
                None => gate.check_topic_or_id(Delete, "", topic.topic_id),
            },
            |topic, error| {
                let known = gate
                    .image
                    .topic_names
                    .get(&topic.topic_id)
                    .filter(|it| gate.can_describe(Topic, it));
                denial(
                    topic.name.clone().or(known.map(|it| Str::from(&**it))),
                    topic.topic_id,
                    error,
                )
            },
        ));
        append_denied(denied, |response| &mut response.responses)
    }
}
