//! Converts OffsetCommit, OffsetFetch and OffsetDelete messages for the group coordinator.
//!
//! The broker passes a `resolve` function, which checks that a topic exists, looks up its id or
//! name, and authorizes the client. Topics that `resolve` rejects are returned as complete response
//! entries, and never reach the coordinator.

use coordinator_state::{BatchKind, Topic};
use kafka::messages::offset_commit::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use kafka::messages::offset_delete::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use kafka::messages::offset_fetch::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
    OffsetFetchRequest, OffsetFetchResponse,
};
use kafka::{ErrorCode, Str};
use uuid::Uuid;

use super::{error_code_of, to_name, to_wire_string};
use crate::reply::{FetchedOffset, GroupError, PartitionResult};
use crate::request::{CommitOffsets, CommitPartition, DeleteOffsets, FetchOffsets};
use crate::{Name, TopicPartitions};

/// Converts an OffsetCommit request, and also returns the topics that `resolve` rejects. Topics are
/// identified by name up to version 9, and by id in later versions.
pub fn convert_offset_commit_request(
    request: &OffsetCommitRequest,
    api_version: i16,
    mut resolve: impl FnMut(&str, Uuid) -> Result<Topic, ErrorCode>,
) -> (CommitOffsets, Vec<OffsetCommitResponseTopic>) {
    let mut topics = Vec::with_capacity(request.topics.len());
    let mut rejected = Vec::new();
    for topic in &request.topics {
        match resolve(&topic.name, topic.topic_id) {
            Ok(Topic { name, id, partitions: count }) => {
                let partitions = topic.partitions.iter().map(|partition| CommitPartition {
                    partition: partition.partition_index,
                    exists: (0..count).contains(&partition.partition_index),
                    offset: partition.committed_offset,
                    leader_epoch: partition.committed_leader_epoch,
                    metadata: partition.committed_metadata.as_deref().unwrap_or("").to_owned(),
                });
                let partitions = partitions.collect();
                topics.push(TopicPartitions { topic: name, topic_id: id, partitions });
            }
            Err(error) => rejected.push(OffsetCommitResponseTopic {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partitions: topic
                    .partitions
                    .iter()
                    .map(|partition| OffsetCommitResponsePartition {
                        partition_index: partition.partition_index,
                        error_code: error as i16,
                    })
                    .collect(),
            }),
        }
    }
    let commit = CommitOffsets {
        group_id: to_name(&request.group_id),
        generation_id: request.generation_id_or_member_epoch,
        member_id: to_name(&request.member_id),
        group_instance_id: request.group_instance_id.as_ref().map(to_name),
        retention_time_ms: Some(request.retention_time_ms).filter(|ms| *ms != -1),
        topics,
        api_version,
        batch: BatchKind::Plain,
    };
    (commit, rejected)
}

/// Builds the OffsetCommit response, including the rejected topics.
pub fn commit_offsets_response(
    reply: &[TopicPartitions<PartitionResult>],
    rejected: Vec<OffsetCommitResponseTopic>,
) -> OffsetCommitResponse {
    let mut topics = rejected;
    topics.extend(reply.iter().map(|topic| {
        OffsetCommitResponseTopic {
            name: to_wire_string(&topic.topic),
            topic_id: topic.topic_id,
            partitions: topic
                .partitions
                .iter()
                .map(|partition| OffsetCommitResponsePartition {
                    partition_index: partition.partition,
                    error_code: error_code_of(partition.result),
                })
                .collect(),
        }
    }));
    OffsetCommitResponse { topics, ..Default::default() }
}

/// One group of an OffsetFetch.
#[derive(Clone, Debug)]
pub struct GroupOffsetFetch {
    /// The request to send to the group's coordinator.
    pub request: FetchOffsets,
    /// The error entries for topics that the broker rejected as unknown or unauthorized.
    pub rejected: Vec<OffsetFetchResponseTopics>,
}

/// Converts an OffsetFetch request, which has one group up to version 7 and several in later
/// versions. `resolve` looks topics up by name up to version 9, and by id in later versions.
pub fn convert_offset_fetch_request(
    request: &OffsetFetchRequest,
    api_version: i16,
    mut resolve: impl FnMut(&Name, &str, Uuid) -> Result<Topic, ErrorCode>,
) -> Vec<GroupOffsetFetch> {
    let mut fetch = |group_id: &Str, member, topics: Option<Vec<(&Str, Uuid, &Vec<i32>)>>| {
        let group_id = to_name(group_id);
        let mut rejected = Vec::new();
        let topics = topics.map(|topics| {
            let resolved = topics.into_iter().filter_map(|(topic, id, partitions)| {
                match resolve(&group_id, topic, id) {
                    Ok(Topic { name, id, .. }) => {
                        let partitions = partitions.clone();
                        Some(TopicPartitions { topic: name, topic_id: id, partitions })
                    }
                    Err(error) => {
                        let partitions = partitions.iter();
                        rejected.push(OffsetFetchResponseTopics {
                            name: topic.clone(),
                            topic_id: id,
                            partitions: partitions.map(|p| no_offset(*p, error as i16)).collect(),
                        });
                        None
                    }
                }
            });
            resolved.collect()
        });
        let request =
            FetchOffsets { group_id, topics, require_stable: request.require_stable, member };
        GroupOffsetFetch { request, rejected }
    };
    if api_version < 8 {
        let topics = request.topics.as_ref().map(|topics| {
            topics.iter().map(|it| (&it.name, Uuid::nil(), &it.partition_indexes)).collect()
        });
        return vec![fetch(&request.group_id, None, topics)];
    }
    let groups = request.groups.iter().map(|group| {
        let topics = group.topics.as_ref().map(|topics| {
            topics.iter().map(|it| (&it.name, it.topic_id, &it.partition_indexes)).collect()
        });
        let is_member = group.member_id.is_some() || group.member_epoch >= 0;
        let member = is_member.then(|| {
            (group.member_id.as_ref().map(to_name).unwrap_or_default(), group.member_epoch)
        });
        fetch(&group.group_id, member, topics)
    });
    groups.collect()
}

/// Builds one group of the OffsetFetch response. The broker has already removed from `reply` the
/// topics that the client may not see and, for version 10, filled in missing topic ids.
pub fn offset_fetch_response_group(
    group: GroupOffsetFetch,
    reply: &Result<Vec<TopicPartitions<FetchedOffset>>, GroupError>,
) -> OffsetFetchResponseGroup {
    let group_id = to_wire_string(&group.request.group_id);
    let topics = match reply {
        Err(error) => {
            let error_code = error_code_of(Err(*error));
            return OffsetFetchResponseGroup { group_id, error_code, ..Default::default() };
        }
        Ok(topics) => topics,
    };
    let found = topics.iter().map(|topic| OffsetFetchResponseTopics {
        name: to_wire_string(&topic.topic),
        topic_id: topic.topic_id,
        partitions: topic
            .partitions
            .iter()
            .map(|found| OffsetFetchResponsePartitions {
                partition_index: found.partition,
                committed_offset: found.offset,
                committed_leader_epoch: found.leader_epoch,
                metadata: Some(Str::from(found.metadata.as_str())),
                error_code: if found.is_unstable {
                    ErrorCode::UnstableOffsetCommit.code()
                } else {
                    0
                },
            })
            .collect(),
    });
    let topics = group.rejected.into_iter().chain(found).collect();
    OffsetFetchResponseGroup { group_id, topics, error_code: 0 }
}

/// Builds the OffsetFetch response in the layout of the request's version.
pub fn fetch_offsets_response(
    request: &OffsetFetchRequest,
    mut groups: Vec<OffsetFetchResponseGroup>,
    api_version: i16,
) -> OffsetFetchResponse {
    if api_version >= 8 {
        return OffsetFetchResponse { groups, ..Default::default() };
    }
    let group = groups.pop().unwrap_or_default();
    let mut response = OffsetFetchResponse { error_code: group.error_code, ..Default::default() };
    let partition = |it: OffsetFetchResponsePartitions| OffsetFetchResponsePartition {
        partition_index: it.partition_index,
        committed_offset: it.committed_offset,
        committed_leader_epoch: it.committed_leader_epoch,
        metadata: it.metadata,
        error_code: it.error_code,
    };
    if api_version < 2 && group.error_code != 0 {
        // Version 1 has no top-level error code, so each partition carries the group's error.
        let topics = request.topics.iter().flatten().map(|topic| OffsetFetchResponseTopic {
            name: topic.name.clone(),
            partitions: topic
                .partition_indexes
                .iter()
                .map(|index| partition(no_offset(*index, group.error_code)))
                .collect(),
        });
        response.topics = topics.collect();
    } else {
        let topics = group.topics.into_iter().map(|topic| OffsetFetchResponseTopic {
            name: topic.name,
            partitions: topic.partitions.into_iter().map(partition).collect(),
        });
        response.topics = topics.collect();
    }
    response
}

/// Converts an OffsetDelete request, and also returns the response entries of rejected topics and
/// unknown partitions.
pub fn convert_offset_delete_request(
    request: &OffsetDeleteRequest,
    mut resolve: impl FnMut(&str) -> Result<Topic, ErrorCode>,
) -> (DeleteOffsets, Vec<OffsetDeleteResponseTopic>) {
    let mut topics = Vec::with_capacity(request.topics.len());
    let mut rejected = Vec::new();
    for topic in &request.topics {
        let partitions = topic.partitions.iter().map(|partition| partition.partition_index);
        let (rejected_indexes, error): (Vec<i32>, _) = match resolve(&topic.name) {
            Ok(Topic { name, id, partitions: count }) => {
                let (known, unknown): (Vec<i32>, _) =
                    partitions.partition(|index| (0..count).contains(index));
                if !known.is_empty() {
                    topics.push(TopicPartitions { topic: name, topic_id: id, partitions: known });
                }
                (unknown, ErrorCode::UnknownTopicOrPartition)
            }
            Err(error) => (partitions.collect(), error),
        };
        if !rejected_indexes.is_empty() {
            let partitions = rejected_indexes.into_iter().map(|partition_index| {
                OffsetDeleteResponsePartition { partition_index, error_code: error.code() }
            });
            rejected.push(OffsetDeleteResponseTopic {
                name: topic.name.clone(),
                partitions: partitions.collect(),
            });
        }
    }
    (DeleteOffsets { group_id: to_name(&request.group_id), topics }, rejected)
}

/// Builds the OffsetDelete response. It includes the rejected topics unless the whole request
/// failed.
pub fn delete_offsets_response(
    reply: &Result<Vec<TopicPartitions<PartitionResult>>, GroupError>,
    rejected: Vec<OffsetDeleteResponseTopic>,
) -> OffsetDeleteResponse {
    let found = match reply {
        Err(error) => {
            return OffsetDeleteResponse {
                error_code: error_code_of(Err(*error)),
                ..Default::default()
            };
        }
        Ok(found) => found,
    };
    let mut topics = rejected;
    topics.extend(found.iter().map(|topic| {
        OffsetDeleteResponseTopic {
            name: to_wire_string(&topic.topic),
            partitions: topic
                .partitions
                .iter()
                .map(|partition| OffsetDeleteResponsePartition {
                    partition_index: partition.partition,
                    error_code: error_code_of(partition.result),
                })
                .collect(),
        }
    }));
    // Sort by name so that the entries of each topic can be merged. Clients look topics up by name,
    // so each topic must appear only once.
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    topics.dedup_by(|next, first| {
        let is_same = next.name == first.name;
        if is_same {
            first.partitions.append(&mut next.partitions);
        }
        is_same
    });
    OffsetDeleteResponse { topics, ..Default::default() }
}

fn no_offset(partition_index: i32, error_code: i16) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(Str::new()),
        error_code,
    }
}
