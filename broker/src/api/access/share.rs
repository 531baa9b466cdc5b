//! The authorization rules for share groups. The handlers of ShareFetch and ShareAcknowledge
//! authorize the topics, because a share session has partitions that its request does not name.

use std::collections::BTreeMap;

use kafka::messages::alter_share_group_offsets::*;
use kafka::messages::delete_share_group_offsets::*;
use kafka::messages::describe_share_group_offsets::*;
use kafka::messages::*;
use kafka::{ErrorCode, Str};
use security::Operation::{ClusterAction, Delete, Describe, Read};
use security::ResourceType::{Group, Topic};
use share_state::StateRequest;

use super::{
    Authorize, AuthorizeResult, RequestAuthorizer, allow_or_deny_request, error_message,
    filter_response, map_to_vec, remove_denied, requires,
};

requires!(
    ShareGroupHeartbeatRequest,
    |it, gate| {
        let mut topics = it.subscribed_topic_names.iter().flatten();
        gate.check_group(Read, &it.group_id)
            .and_then(|()| topics.try_for_each(|name| gate.check_topic(Describe, name)))
    },
    error_message
);
requires!(
    ShareFetchRequest,
    |it, gate| gate.check_group(Read, it.group_id.as_deref().unwrap_or_default()),
    error_message
);
requires!(
    ShareAcknowledgeRequest,
    |it, gate| gate.check_group(Read, it.group_id.as_deref().unwrap_or_default()),
    error_message
);

macro_rules! requires_cluster_action {
    ($($request:ident)*) => {$(
        impl Authorize for $request {
            fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<Self::Response> {
                allow_or_deny_request(gate.check_cluster(ClusterAction), |error| {
                    let denied = self.unpack().into_iter().map(|it| (it.key, Err(error)));
                    Self::pack_replies(&Vec::from_iter(denied))
                })
            }
        }
    )*};
}

requires_cluster_action! {
    InitializeShareGroupStateRequest ReadShareGroupStateRequest WriteShareGroupStateRequest
    DeleteShareGroupStateRequest ReadShareGroupStateSummaryRequest
}

impl Authorize for ShareGroupDescribeRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<Self::Response> {
        let denial = |id: &Str, error: ErrorCode| share_group_describe::DescribedGroup {
            group_id: id.clone(),
            error_code: error.code(),
            error_message: error_message(error),
            ..Default::default()
        };
        let denied =
            remove_denied(&mut self.group_ids, |id| gate.check_group(Describe, id), denial);
        let include_operations = self.include_authorized_operations;
        filter_response(move |response: &mut Self::Response, gate| {
            for group in response.groups.iter_mut().filter(|it| it.error_code == 0) {
                let mut topics =
                    group.members.iter().flat_map(|it| &it.assignment.topic_partitions);
                if let Err(error) =
                    topics.try_for_each(|it| gate.check_topic(Describe, &it.topic_name))
                {
                    *group = denial(&group.group_id, error);
                } else if include_operations {
                    group.authorized_operations =
                        gate.authorized_operations(Group, &group.group_id);
                }
            }
            response.groups.splice(..0, denied);
        })
    }
}

impl Authorize for DescribeShareGroupOffsetsRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<Self::Response> {
        let denied_groups = remove_denied(
            &mut self.groups,
            |group| gate.check_group(Describe, &group.group_id),
            |group, error| DescribeShareGroupOffsetsResponseGroup {
                group_id: group.group_id.clone(),
                topics: Vec::new(),
                error_code: error.code(),
                error_message: error_message(error),
            },
        );
        let mut denied_topics: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for group in &mut self.groups {
            let Some(topics) = &mut group.topics else { continue };
            denied_topics.entry(group.group_id.clone()).or_default().extend(remove_denied(
                topics,
                |topic| gate.check_topic(Describe, &topic.topic_name),
                |topic, error| DescribeShareGroupOffsetsResponseTopic {
                    topic_name: topic.topic_name.clone(),
                    partitions: map_to_vec(&topic.partitions, |index| {
                        DescribeShareGroupOffsetsResponsePartition {
                            partition_index: *index,
                            start_offset: -1,
                            error_code: error.code(),
                            error_message: error_message(error),
                            ..Default::default()
                        }
                    }),
                    ..Default::default()
                },
            ));
        }
        filter_response(move |response: &mut Self::Response, gate| {
            for group in response.groups.iter_mut().filter(|it| it.error_code == 0) {
                group.topics.retain(|it| gate.can_describe(Topic, &it.topic_name));
                group.topics.extend(denied_topics.remove(&group.group_id).unwrap_or_default());
            }
            response.groups.extend(denied_groups);
        })
    }
}

impl Authorize for AlterShareGroupOffsetsRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<Self::Response> {
        allow_or_deny_request(gate.check_group(Read, &self.group_id), |error| {
            let (error_code, error_message) = (error.code(), error_message(error));
            AlterShareGroupOffsetsResponse { error_code, error_message, ..Default::default() }
        })?;
        let denied = remove_denied(
            &mut self.topics,
            |topic| gate.check_topic(Read, &topic.topic_name),
            |topic, error| AlterShareGroupOffsetsResponseTopic {
                topic_name: topic.topic_name.clone(),
                partitions: map_to_vec(&topic.partitions, |it| {
                    AlterShareGroupOffsetsResponsePartition {
                        partition_index: it.partition_index,
                        error_code: error.code(),
                        error_message: error_message(error),
                    }
                }),
                ..Default::default()
            },
        );
        filter_response(|response: &mut Self::Response, _| {
            if response.error_code == 0 {
                response.responses.extend(denied);
            }
        })
    }
}

impl Authorize for DeleteShareGroupOffsetsRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<Self::Response> {
        allow_or_deny_request(gate.check_group(Delete, &self.group_id), |error| {
            let (error_code, error_message) = (error.code(), error_message(error));
            DeleteShareGroupOffsetsResponse { error_code, error_message, ..Default::default() }
        })?;
        let denied = remove_denied(
            &mut self.topics,
            |topic| gate.check_topic(Read, &topic.topic_name),
            |topic, error| DeleteShareGroupOffsetsResponseTopic {
                topic_name: topic.topic_name.clone(),
                error_code: error.code(),
                error_message: error_message(error),
                ..Default::default()
            },
        );
        filter_response(|response: &mut Self::Response, _| {
            if response.error_code == 0 {
                response.responses.extend(denied);
            }
        })
    }
}
