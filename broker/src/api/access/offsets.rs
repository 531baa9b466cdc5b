//! The authorization rules for committed offsets, which need a permission on both the group and the
//! topic.

use std::collections::BTreeMap;

use kafka::messages::offset_commit::*;
use kafka::messages::offset_delete::*;
use kafka::messages::offset_fetch::*;
use kafka::messages::txn_offset_commit::*;
use security::Operation::{Delete, Describe, Read, Write};
use security::ResourceType::Topic;

use super::{
    Authorize, AuthorizeResult, RequestAuthorizer, allow_or_deny_request, append_denied,
    filter_response, map_to_vec, remove_denied,
};

impl Authorize for OffsetCommitRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<OffsetCommitResponse> {
        let group = gate.check_group(Read, &self.group_id);
        let topics = remove_denied(
            &mut self.topics,
            |topic| group.and_then(|()| gate.check_topic_or_id(Read, &topic.name, topic.topic_id)),
            |topic, error| OffsetCommitResponseTopic {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partitions: map_to_vec(&topic.partitions, |it| OffsetCommitResponsePartition {
                    partition_index: it.partition_index,
                    error_code: error.code(),
                }),
            },
        );
        if self.topics.is_empty() {
            return Err(OffsetCommitResponse { topics, ..Default::default() });
        }
        append_denied(topics, |response| &mut response.topics)
    }
}

impl Authorize for TxnOffsetCommitRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<TxnOffsetCommitResponse> {
        let group = gate
            .check_transactional_id(Write, &self.transactional_id)
            .and_then(|()| gate.check_group(Read, &self.group_id));
        let topics = remove_denied(
            &mut self.topics,
            |topic| group.and_then(|()| gate.check_topic_or_id(Read, &topic.name, topic.topic_id)),
            |topic, error| TxnOffsetCommitResponseTopic {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partitions: map_to_vec(&topic.partitions, |it| TxnOffsetCommitResponsePartition {
                    partition_index: it.partition_index,
                    error_code: error.code(),
                }),
            },
        );
        if self.topics.is_empty() {
            return Err(TxnOffsetCommitResponse { topics, ..Default::default() });
        }
        append_denied(topics, |response| &mut response.topics)
    }
}

impl Authorize for OffsetDeleteRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<OffsetDeleteResponse> {
        allow_or_deny_request(gate.check_group(Delete, &self.group_id), |error| {
            OffsetDeleteResponse { error_code: error.code(), ..Default::default() }
        })?;
        let denied = remove_denied(
            &mut self.topics,
            |topic| gate.check_topic(Read, &topic.name),
            |topic, error| OffsetDeleteResponseTopic {
                name: topic.name.clone(),
                partitions: map_to_vec(&topic.partitions, |it| OffsetDeleteResponsePartition {
                    partition_index: it.partition_index,
                    error_code: error.code(),
                }),
            },
        );
        filter_response(|response: &mut OffsetDeleteResponse, _| {
            if response.error_code == 0 {
                response.topics.extend(denied);
            }
        })
    }
}

impl Authorize for OffsetFetchRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<OffsetFetchResponse> {
        if gate.context.version < 8 {
            authorize_single_group_fetch(self, gate)
        } else {
            authorize_multi_group_fetch(self, gate)
        }
    }
}

fn authorize_single_group_fetch(
    request: &mut OffsetFetchRequest,
    gate: &RequestAuthorizer,
) -> AuthorizeResult<OffsetFetchResponse> {
    let group = gate.check_group(Describe, &request.group_id);
    let denied = remove_denied(
        request.topics.as_mut().unwrap_or(&mut Vec::new()),
        |topic| group.and_then(|()| gate.check_topic(Describe, &topic.name)),
        |topic, error| OffsetFetchResponseTopic {
            name: topic.name.clone(),
            partitions: map_to_vec(&topic.partition_indexes, |index| {
                OffsetFetchResponsePartition {
                    partition_index: *index,
                    committed_offset: -1,
                    error_code: error.code(),
                    ..Default::default()
                }
            }),
        },
    );
    if let Err(error) = group {
        // Version 1 has no top-level error code, so report the denial on each partition.
        let topics = if gate.context.version < 2 { denied } else { Vec::new() };
        return Err(OffsetFetchResponse { topics, error_code: error.code(), ..Default::default() });
    }
    filter_response(|response: &mut OffsetFetchResponse, gate| {
        response.topics.retain(|it| gate.can_describe(Topic, &it.name));
        if response.error_code == 0 || gate.context.version < 2 {
            response.topics.extend(denied);
        }
    })
}

fn authorize_multi_group_fetch(
    request: &mut OffsetFetchRequest,
    gate: &RequestAuthorizer,
) -> AuthorizeResult<OffsetFetchResponse> {
    let denied_groups = remove_denied(
        &mut request.groups,
        |group| gate.check_group(Describe, &group.group_id),
        |group, error| OffsetFetchResponseGroup {
            group_id: group.group_id.clone(),
            topics: Vec::new(),
            error_code: error.code(),
        },
    );
    let mut denied_topics: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for group in &mut request.groups {
        let Some(topics) = &mut group.topics else { continue };
        denied_topics.entry(group.group_id.clone()).or_default().extend(remove_denied(
            topics,
            |topic| gate.check_topic_or_id(Describe, &topic.name, topic.topic_id),
            |topic, error| OffsetFetchResponseTopics {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partitions: map_to_vec(&topic.partition_indexes, |index| {
                    OffsetFetchResponsePartitions {
                        partition_index: *index,
                        committed_offset: -1,
                        error_code: error.code(),
                        ..Default::default()
                    }
                }),
            },
        ));
    }
    filter_response(move |response: &mut OffsetFetchResponse, gate| {
        for group in &mut response.groups {
            group.topics.retain(|it| {
                gate.can_describe(Topic, gate.topic_name(&it.name, it.topic_id).unwrap_or(&it.name))
            });
            if group.error_code == 0 {
                group.topics.extend(denied_topics.remove(&group.group_id).unwrap_or_default());
            }
        }
        response.groups.extend(denied_groups);
    })
}
