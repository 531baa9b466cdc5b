//! The authorization rules for committed offsets, which need a permission on both the group and the
//! topic.

use std::collections::BTreeMap;

use kafka::messages::offset_commit::*;
use kafka::messages::offset_delete::*;
use kafka::messages::offset_fetch::*;
use kafka::messages::txn_offset_commit::*;
use security::Operation::{Delete, Describe, Read, Write};
use security::ResourceType::Topic;

use super::{Access, Gate, Verdict, amend, append, map, remove_denied, require};

impl Access for OffsetCommitRequest {
    fn authorize(&mut self, gate: &Gate) -> Verdict<OffsetCommitResponse> {
        let group = gate.group(Read, &self.group_id);
        let topics = remove_denied(
            &mut self.topics,
            |topic| group.and_then(|()| gate.topic_or_id(Read, &topic.name, topic.topic_id)),
            |topic, error| OffsetCommitResponseTopic {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partitions: map(&topic.partitions, |it| OffsetCommitResponsePartition {
                    partition_index: it.partition_index,
                    error_code: error.code(),
                }),
            },
        );
        if self.topics.is_empty() {
            return Err(OffsetCommitResponse { topics, ..Default::default() });
        }
        append(topics, |response| &mut response.topics)
    }
}

impl Access for TxnOffsetCommitRequest {
    fn authorize(&mut self, gate: &Gate) -> Verdict<TxnOffsetCommitResponse> {
        let group = gate
            .transactional_id(Write, &self.transactional_id)
            .and_then(|()| gate.group(Read, &self.group_id));
        let topics = remove_denied(
            &mut self.topics,
            |topic| group.and_then(|()| gate.topic(Read, &topic.name)),
            |topic, error| TxnOffsetCommitResponseTopic {
                name: topic.name.clone(),
                partitions: map(&topic.partitions, |it| TxnOffsetCommitResponsePartition {
                    partition_index: it.partition_index,
                    error_code: error.code(),
                }),
            },
        );
        if self.topics.is_empty() {
            return Err(TxnOffsetCommitResponse { topics, ..Default::default() });
        }
        append(topics, |response| &mut response.topics)
    }
}

impl Access for OffsetDeleteRequest {
    fn authorize(&mut self, gate: &Gate) -> Verdict<OffsetDeleteResponse> {
        require(gate.group(Delete, &self.group_id), |error| OffsetDeleteResponse {
            error_code: error.code(),
            ..Default::default()
        })?;
        let denied = remove_denied(
            &mut self.topics,
            |topic| gate.topic(Read, &topic.name),
            |topic, error| OffsetDeleteResponseTopic {
                name: topic.name.clone(),
                partitions: map(&topic.partitions, |it| OffsetDeleteResponsePartition {
                    partition_index: it.partition_index,
                    error_code: error.code(),
                }),
            },
        );
        amend(|response: &mut OffsetDeleteResponse, _| {
            if response.error_code == 0 {
                response.topics.extend(denied);
            }
        })
    }
}

impl Access for OffsetFetchRequest {
    fn authorize(&mut self, gate: &Gate) -> Verdict<OffsetFetchResponse> {
        if gate.context.version < 8 {
            fetch_one_group(self, gate)
        } else {
            fetch_groups(self, gate)
        }
    }
}

fn fetch_one_group(request: &mut OffsetFetchRequest, gate: &Gate) -> Verdict<OffsetFetchResponse> {
    let group = gate.group(Describe, &request.group_id);
    let denied = remove_denied(
        request.topics.as_mut().unwrap_or(&mut Vec::new()),
        |topic| group.and_then(|()| gate.topic(Describe, &topic.name)),
        |topic, error| OffsetFetchResponseTopic {
            name: topic.name.clone(),
            partitions: map(&topic.partition_indexes, |index| OffsetFetchResponsePartition {
                partition_index: *index,
                committed_offset: -1,
                error_code: error.code(),
                ..Default::default()
            }),
        },
    );
    if let Err(error) = group {
        // Version 1 has no top-level error code, so report the denial on each partition.
        let topics = if gate.context.version < 2 { denied } else { Vec::new() };
        return Err(OffsetFetchResponse { topics, error_code: error.code(), ..Default::default() });
    }
    amend(|response: &mut OffsetFetchResponse, gate| {
        response.topics.retain(|it| gate.can_describe(Topic, &it.name));
        if response.error_code == 0 || gate.context.version < 2 {
            response.topics.extend(denied);
        }
    })
}

fn fetch_groups(request: &mut OffsetFetchRequest, gate: &Gate) -> Verdict<OffsetFetchResponse> {
    let denied_groups = remove_denied(
        &mut request.groups,
        |group| gate.group(Describe, &group.group_id),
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
            |topic| gate.topic_or_id(Describe, &topic.name, topic.topic_id),
            |topic, error| OffsetFetchResponseTopics {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partitions: map(&topic.partition_indexes, |index| OffsetFetchResponsePartitions {
                    partition_index: *index,
                    committed_offset: -1,
                    error_code: error.code(),
                    ..Default::default()
                }),
            },
        ));
    }
    amend(move |response: &mut OffsetFetchResponse, gate| {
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
