//! ConsumerGroupHeartbeat and ConsumerGroupDescribe (KIP-848).

use std::collections::BTreeMap;
use std::sync::Arc;

use ::metadata::Uuid;
use group_state::request::JOIN_EPOCH;
use group_state::{GroupError, Name, Reply, Request, TopicPattern, TopicSearch, wire};
use kafka::messages::consumer_group_describe::DescribedGroup;
use kafka::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
};
use kafka::{ErrorCode, Str};

use super::RequestContext;
use super::groups::expect_reply;

pub(super) async fn heartbeat(
    context: RequestContext,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    let reject = |code: ErrorCode, message: &str| ConsumerGroupHeartbeatResponse {
        error_code: code.code(),
        error_message: Some(Str::from(message)),
        ..Default::default()
    };
    let groups = &context.broker.groups;
    if let Err(disabled) = groups.check_consumer_protocol() {
        return reject(ErrorCode::UnsupportedVersion, &disabled.to_string());
    }
    if let Some(pattern) = request.subscribed_topic_regex.clone().filter(|it| !it.is_empty())
        && request.member_epoch >= JOIN_EPOCH
        && let Err(error) =
            groups.background.clone().run(move || TopicPattern::compile(&pattern)).await
    {
        return reject(ErrorCode::InvalidRegularExpression, &error.to_string());
    }
    let host = format!("/{}", context.caller.address.ip());
    let client = wire::Client { id: &context.client_id, host: &host };
    let search = authorized_topic_search(context.clone());
    let heartbeat =
        wire::convert_consumer_heartbeat(&request, context.version, client, Uuid::new_v4, search);
    let reply = groups.call(&request.group_id, Request::ConsumerHeartbeat(heartbeat)).await;
    wire::consumer_heartbeat_response(expect_reply!(reply, Reply::ConsumerHeartbeat))
}

fn authorized_topic_search(context: RequestContext) -> TopicSearch {
    TopicSearch(Arc::new(move |pattern| {
        let image = context.broker.image();
        let matching = image.topics.keys().filter(|name| pattern.matches(name));
        matching.filter(|name| context.can_describe_topic(&image, name)).cloned().collect()
    }))
}

pub(super) async fn describe(
    context: RequestContext,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let coordinator = &context.broker.groups;
    if let Err(disabled) = coordinator.check_consumer_protocol() {
        // Return UNSUPPORTED_VERSION, so that admin clients fall back to DescribeGroups.
        let message = Str::from(disabled.to_string());
        let groups = request.group_ids.into_iter().map(|group_id| DescribedGroup {
            group_id,
            error_code: ErrorCode::UnsupportedVersion.code(),
            error_message: Some(message.clone()),
            ..Default::default()
        });
        return ConsumerGroupDescribeResponse { groups: groups.collect(), ..Default::default() };
    }
    let ids: Vec<Name> = request.group_ids.iter().map(|id| Name::from(&**id)).collect();
    let mut results = BTreeMap::new();
    for (_, mut ids) in coordinator.split_by_offsets_partition(ids.clone()) {
        // Describe each group once, so that repeating an id cannot inflate the response.
        ids.sort();
        ids.dedup();
        let reply = coordinator.call(&ids[0].clone(), Request::DescribeConsumerGroups(ids)).await;
        results.extend(expect_reply!(reply, Reply::DescribeConsumerGroups));
    }
    results.insert(Name::default(), Err(GroupError::InvalidGroupId));
    // List the groups in the order in which the request names them.
    let groups = ids.iter().filter_map(|id| {
        let mut group = wire::described_consumer_group(id, results.remove(id)?);
        if request.include_authorized_operations && group.error_code == 0 {
            group.authorized_operations = super::metadata::GROUP_OPERATIONS;
        }
        Some(group)
    });
    ConsumerGroupDescribeResponse { groups: groups.collect(), ..Default::default() }
}
