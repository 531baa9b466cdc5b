//! StreamsGroupHeartbeat and StreamsGroupDescribe (KIP-1071).
//!
//! A heartbeat never waits for internal topics. They are created in the background, as if the member
//! had sent CreateTopics, and later heartbeats report why that has failed.

use std::sync::Arc;

use group_state::streams::{InternalTopic, Status};
use group_state::{Name, Reply, Request, wire};
use kafka::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use kafka::messages::streams_group_describe::DescribedGroup;
use kafka::messages::{
    CreateTopicsRequest, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
};
use kafka::{ApiKey, ErrorCode, Str};

use super::access::RequestAuthorizer;
use super::budget::limit_duplicates;
use super::create_topics::create_topics;
use super::error::ApiError;
use super::groups::expect_reply;
use super::metadata::GROUP_OPERATIONS;
use super::{ConnectionState, RequestContext};
use crate::clock::monotonic_ms;
use crate::topic_creations::ATTEMPT_MS;

/// The first CreateTopics version that is rejected, instead of delayed, above the mutation quota.
const STRICT_QUOTA_VERSION: i16 = 6;
/// The `TopologyDescriptionStatus` of a broker without Kafka's plugin for descriptions.
const DESCRIPTION_NOT_STORED: i8 = 1;

pub(super) async fn heartbeat(
    context: RequestContext,
    request: StreamsGroupHeartbeatRequest,
) -> StreamsGroupHeartbeatResponse {
    if let Err(error) = check_enabled(&context) {
        let (error_code, error_message) = error.fields();
        return StreamsGroupHeartbeatResponse { error_code, error_message, ..Default::default() };
    }
    let (group_id, host) =
        (Name::from(&*request.group_id), format!("/{}", context.caller.address.ip()));
    let client = wire::Client { id: &context.client_id, host: &host };
    let reply = match wire::convert_streams_heartbeat(&request, client) {
        Ok(heartbeat) => {
            let heartbeat = Request::StreamsHeartbeat(group_id.clone(), heartbeat.into());
            expect_reply!(
                context.broker.groups.call(&group_id, heartbeat).await,
                Reply::StreamsHeartbeat
            )
        }
        Err(error) => Err(error.into()),
    };
    let problem = reply.iter().flat_map(|it| &it.statuses).find_map(|status| match status {
        Status::MissingInternalTopics(topics) => {
            Some((status.code(), start_creation(&context, &group_id, topics)?))
        }
        _ => None,
    });
    let mut response = wire::streams_heartbeat_response(&request, reply);
    if let Some((code, problem)) = problem {
        for status in response.status.iter_mut().flatten().filter(|it| it.status_code == code) {
            status.status_detail = format!("{}; {problem}", status.status_detail).into();
        }
    }
    response
}

/// Starts to create the topics, unless that is in progress or has just failed. Returns what prevents it.
fn start_creation(
    context: &RequestContext,
    group_id: &Name,
    topics: &[InternalTopic],
) -> Option<String> {
    // The member may not be the one that sent the topology.
    if let Some(gate) = RequestAuthorizer::new(context)
        && let Some(denied) = topics.iter().find(|it| gate.check_topic_creation(&it.name).is_err())
    {
        return Some(format!("{} may not create {}", context.caller.principal(), denied.name));
    }
    let creations = &context.broker.groups.topic_creations;
    if creations.begin(group_id, monotonic_ms()) {
        let request = CreateTopicsRequest {
            topics: topics.iter().map(creatable_topic).collect(),
            timeout_ms: ATTEMPT_MS as i32,
            ..Default::default()
        };
        tokio::spawn(create(creation_context(context), group_id.clone(), request));
    }
    creations.error(group_id)
}

/// The member's identity on a connection of its own. A throttled heartbeat could end its session.
fn creation_context(context: &RequestContext) -> RequestContext {
    let caller = ConnectionState::new(context.caller.listener.clone(), context.caller.address);
    caller.try_set_principal(context.caller.principal().clone());
    let (api, version) = (ApiKey::CreateTopics, STRICT_QUOTA_VERSION);
    RequestContext { caller: Arc::new(caller), api, version, ..context.clone() }
}

async fn create(context: RequestContext, group_id: Name, request: CreateTopicsRequest) {
    let broker = context.broker.clone();
    let exists = [ErrorCode::None.code(), ErrorCode::TopicAlreadyExists.code()];
    let results = create_topics(context, request).await.topics;
    let error = results.iter().find(|it| !exists.contains(&it.error_code)).map(|it| {
        let reason = it.error_message.as_deref().unwrap_or_default();
        format!("cannot create {}: {reason:.1000}", it.name)
    });
    let creations = &broker.groups.topic_creations;
    if let Some(error) = error.as_ref().filter(|_| error != creations.error(&group_id)) {
        tracing::warn!(group = &*group_id, error, "a streams group lacks an internal topic");
    }
    creations.finish(&group_id, error, monotonic_ms());
}

fn creatable_topic(topic: &InternalTopic) -> CreatableTopic {
    let config = |(name, value): &(Name, Name)| CreatableTopicConfig {
        name: Str::from(&**name),
        value: Some(Str::from(&**value)),
    };
    CreatableTopic {
        name: Str::from(&*topic.name),
        num_partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        configs: topic.configs.iter().map(config).collect(),
        ..Default::default()
    }
}

pub(super) async fn describe(
    context: RequestContext,
    mut request: StreamsGroupDescribeRequest,
) -> StreamsGroupDescribeResponse {
    limit_duplicates(&mut request.group_ids, Clone::clone);
    let mut groups = Vec::new();
    for group_id in request.group_ids {
        groups.push(match describe_group(&context, &group_id).await {
            Ok(mut group) => {
                if request.include_authorized_operations {
                    group.authorized_operations = GROUP_OPERATIONS;
                }
                if request.include_topology_description {
                    group.topology_description_status = DESCRIPTION_NOT_STORED;
                }
                group
            }
            Err((error_code, error_message)) => {
                DescribedGroup { group_id, error_code, error_message, ..Default::default() }
            }
        });
    }
    StreamsGroupDescribeResponse { groups, ..Default::default() }
}

async fn describe_group(
    context: &RequestContext,
    group_id: &str,
) -> Result<DescribedGroup, (i16, Option<Str>)> {
    check_enabled(context).map_err(|error| error.fields())?;
    let request = Request::DescribeStreamsGroup(group_id.into());
    let reply = context.broker.groups.call(group_id, request).await;
    let described = expect_reply!(reply, Reply::DescribeStreamsGroup);
    described.map(|it| *it).map_err(|error| wire::error_fields(group_id, error))
}

fn check_enabled(context: &RequestContext) -> Result<(), ApiError> {
    let enabled = context.broker.groups.check_streams_protocol();
    enabled.map_err(|disabled| ApiError::new(ErrorCode::UnsupportedVersion, disabled.to_string()))
}
