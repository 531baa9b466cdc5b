//! The records of streams groups in `__consumer_offsets`, in Kafka 4.4's formats.
//!
//! The two fields of the group's record that belong to Kafka's topology description plugin are
//! ignored, and are written with their defaults.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kafka::messages::streams_group_metadata::LastAssignmentConfig;
use kafka::messages::{
    StreamsGroupCurrentMemberAssignmentKey as CurrentKey,
    StreamsGroupCurrentMemberAssignmentValue as CurrentValue,
    StreamsGroupMemberMetadataKey as MemberKey, StreamsGroupMemberMetadataValue as MemberValue,
    StreamsGroupMetadataKey as GroupKey, StreamsGroupMetadataValue as GroupValue,
    StreamsGroupTargetAssignmentMemberKey as TargetKey,
    StreamsGroupTargetAssignmentMemberValue as TargetValue,
    StreamsGroupTargetAssignmentMetadataKey as TargetEpochKey,
    StreamsGroupTargetAssignmentMetadataValue as TargetEpochValue,
    StreamsGroupTopologyKey as TopologyKey, StreamsGroupTopologyValue as TopologyValue,
    streams_group_current_member_assignment as stored_current,
    streams_group_member_metadata as stored_member,
    streams_group_target_assignment_member as stored_target,
    streams_group_topology as stored_topology,
};
use kafka::{OffsetsKey, Str};

use super::change::{CurrentTasks, GroupEpoch, Member, StreamsChange};
use crate::assignment::{ReconciliationState, TargetEpoch};
use crate::records::{RecordError, decode_key, decode_value, record, to_name, to_wire_string};
use crate::stream_task::{TaskId, TaskReplica, TaskRole, Tasks, by_subtopology};
use crate::streams_messages::Endpoint;
use crate::topology::{CopartitionGroup, InternalTopic, Subtopology, Topology};
use crate::{Name, Record};

// The stored member states. Their numbers differ from those of a consumer group.
const STABLE: i8 = 1;
const UNREVOKED: i8 = 2;
const UNRELEASED: i8 = 3;

impl StreamsChange {
    /// Encodes the change. Panics if a string is longer than a record allows, which neither an
    /// admitted request nor a decoded record can cause.
    pub fn encode(&self, group_id: &Name) -> Record {
        let group_id = to_wire_string(group_id);
        match self {
            Self::GroupEpoch(value) => record(
                &OffsetsKey::StreamsGroup(GroupKey { group_id }),
                value.as_ref().map(group_value),
            ),
            Self::Topology(value) => record(
                &OffsetsKey::StreamsTopology(TopologyKey { group_id }),
                value.as_deref().map(topology_value),
            ),
            Self::TargetEpoch(value) => record(
                &OffsetsKey::StreamsTargetAssignmentMetadata(TargetEpochKey { group_id }),
                value.map(|it| TargetEpochValue {
                    assignment_epoch: it.epoch,
                    assignment_timestamp: it.timestamp_ms,
                }),
            ),
            Self::Member(id, value) => {
                let key = MemberKey { group_id, member_id: to_wire_string(id) };
                record(&OffsetsKey::StreamsMemberMetadata(key), value.as_ref().map(member_value))
            }
            Self::Target(id, value) => record(
                &OffsetsKey::StreamsTargetAssignmentMember(TargetKey {
                    group_id,
                    member_id: to_wire_string(id),
                }),
                value.as_deref().map(target_value),
            ),
            Self::Current(id, value) => record(
                &OffsetsKey::StreamsCurrentMemberAssignment(CurrentKey {
                    group_id,
                    member_id: to_wire_string(id),
                }),
                value.as_deref().map(current_value),
            ),
        }
    }

    /// Decodes a streams group's record into its group id and change; `None` for other record types.
    pub fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Option<(Name, Self)>, RecordError> {
        let (group_id, change) = match decode_key(key)? {
            OffsetsKey::StreamsGroup(key) => {
                (key.group_id, Self::GroupEpoch(decode_value(value)?.map(group_from_value)))
            }
            OffsetsKey::StreamsTopology(key) => {
                (key.group_id, Self::Topology(decode_value(value)?.map(topology_from_value)))
            }
            OffsetsKey::StreamsTargetAssignmentMetadata(key) => {
                let epoch = decode_value(value)?.map(|it: TargetEpochValue| TargetEpoch {
                    epoch: it.assignment_epoch,
                    timestamp_ms: it.assignment_timestamp,
                });
                (key.group_id, Self::TargetEpoch(epoch))
            }
            OffsetsKey::StreamsMemberMetadata(key) => {
                let member = decode_value(value)?.map(member_from_value);
                (key.group_id, Self::Member(to_name(&key.member_id), member))
            }
            OffsetsKey::StreamsTargetAssignmentMember(key) => {
                let target = decode_value(value)?.map(target_from_value);
                (key.group_id, Self::Target(to_name(&key.member_id), target))
            }
            OffsetsKey::StreamsCurrentMemberAssignment(key) => {
                let current = decode_value(value)?.map(current_from_value);
                (key.group_id, Self::Current(to_name(&key.member_id), current))
            }
            _ => return Ok(None),
        };
        Ok(Some((to_name(&group_id), change)))
    }
}

fn group_value(group: &GroupEpoch) -> GroupValue {
    let configs = group.assignment_configs.iter().map(|(key, value)| LastAssignmentConfig {
        key: to_wire_string(key),
        value: to_wire_string(value),
    });
    GroupValue {
        epoch: group.epoch,
        metadata_hash: group.metadata_hash,
        validated_topology_epoch: group.validated_topology_epoch,
        last_assignment_configs: Some(configs.collect()),
        ..GroupValue::default()
    }
}

fn group_from_value(value: GroupValue) -> GroupEpoch {
    let configs = value.last_assignment_configs.iter().flatten();
    GroupEpoch {
        epoch: value.epoch,
        metadata_hash: value.metadata_hash,
        validated_topology_epoch: value.validated_topology_epoch,
        assignment_configs: configs.map(|it| (to_name(&it.key), to_name(&it.value))).collect(),
    }
}

pub(super) fn topology_value(topology: &Topology) -> TopologyValue {
    let names = |names: &[Name]| names.iter().map(to_wire_string).collect();
    let config = |(key, value): &(Name, Name)| stored_topology::TopicConfig {
        key: to_wire_string(key),
        value: to_wire_string(value),
    };
    let topic = |it: &InternalTopic| stored_topology::TopicInfo {
        name: to_wire_string(&it.name),
        partitions: it.partitions,
        replication_factor: it.replication_factor,
        topic_configs: it.configs.iter().map(config).collect(),
    };
    let group = |it: &CopartitionGroup| stored_topology::CopartitionGroup {
        source_topics: it.source_topics.clone(),
        source_topic_regex: it.source_patterns.clone(),
        repartition_source_topics: it.repartition_sources.clone(),
    };
    let subtopologies = topology.subtopologies.iter().map(|it| stored_topology::Subtopology {
        subtopology_id: to_wire_string(&it.id),
        source_topics: names(&it.source_topics),
        source_topic_regex: names(&it.source_patterns),
        state_changelog_topics: it.changelog_topics.iter().map(topic).collect(),
        repartition_sink_topics: names(&it.repartition_sinks),
        repartition_source_topics: it.repartition_sources.iter().map(topic).collect(),
        copartition_groups: it.copartition_groups.iter().map(group).collect(),
    });
    TopologyValue { epoch: topology.epoch, subtopologies: subtopologies.collect() }
}

fn topology_from_value(value: TopologyValue) -> Arc<Topology> {
    let names = |names: &[Str]| names.iter().map(to_name).collect();
    let topic = |it: &stored_topology::TopicInfo| InternalTopic {
        name: to_name(&it.name),
        partitions: it.partitions,
        replication_factor: it.replication_factor,
        configs: it.topic_configs.iter().map(|it| (to_name(&it.key), to_name(&it.value))).collect(),
    };
    let group = |it: stored_topology::CopartitionGroup| CopartitionGroup {
        source_topics: it.source_topics,
        source_patterns: it.source_topic_regex,
        repartition_sources: it.repartition_source_topics,
    };
    let subtopologies = value.subtopologies.into_iter().map(|it| Subtopology {
        id: to_name(&it.subtopology_id),
        source_topics: names(&it.source_topics),
        source_patterns: names(&it.source_topic_regex),
        changelog_topics: it.state_changelog_topics.iter().map(topic).collect(),
        repartition_sinks: names(&it.repartition_sink_topics),
        repartition_sources: it.repartition_source_topics.iter().map(topic).collect(),
        copartition_groups: it.copartition_groups.into_iter().map(group).collect(),
    });
    Arc::new(Topology { epoch: value.epoch, subtopologies: subtopologies.collect() })
}

fn member_value(member: &Member) -> MemberValue {
    let tags = member.client_tags.iter().map(|(key, value)| stored_member::KeyValue {
        key: to_wire_string(key),
        value: to_wire_string(value),
    });
    let endpoint =
        |it: &Endpoint| stored_member::Endpoint { host: to_wire_string(&it.host), port: it.port };
    MemberValue {
        instance_id: member.instance_id.as_ref().map(to_wire_string),
        rack_id: member.rack_id.as_ref().map(to_wire_string),
        client_id: to_wire_string(&member.client_id),
        client_host: to_wire_string(&member.client_host),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        topology_epoch: member.topology_epoch,
        process_id: to_wire_string(&member.process_id),
        user_endpoint: member.endpoint.as_ref().map(endpoint),
        client_tags: tags.collect(),
    }
}

fn member_from_value(value: MemberValue) -> Member {
    let tags = value.client_tags.iter().map(|it| (to_name(&it.key), to_name(&it.value)));
    Member {
        instance_id: value.instance_id.as_ref().map(to_name),
        rack_id: value.rack_id.as_ref().map(to_name),
        client_id: to_name(&value.client_id),
        client_host: to_name(&value.client_host),
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        topology_epoch: value.topology_epoch,
        process_id: to_name(&value.process_id),
        endpoint: value.user_endpoint.map(|it| Endpoint { host: to_name(&it.host), port: it.port }),
        client_tags: tags.collect(),
    }
}

fn target_value(target: &Tasks) -> TargetValue {
    let [active_tasks, standby_tasks, warmup_tasks] = TaskRole::ALL.map(|role| {
        let ids = by_subtopology(target, role).map(|(id, partitions)| stored_target::TaskIds {
            subtopology_id: to_wire_string(id),
            partitions,
        });
        ids.collect()
    });
    TargetValue { active_tasks, standby_tasks, warmup_tasks }
}

fn target_from_value(value: TargetValue) -> Arc<Tasks> {
    let lists = [value.active_tasks, value.standby_tasks, value.warmup_tasks];
    let tasks = TaskRole::ALL.into_iter().zip(&lists).flat_map(|(role, list)| {
        list.iter().flat_map(move |it| replicas(&it.subtopology_id, &it.partitions, role))
    });
    Arc::new(tasks.collect())
}

fn current_value(current: &CurrentTasks) -> CurrentValue {
    let [active_tasks, standby_tasks, warmup_tasks] = owned_value(&current.assigned);
    let [active, standby, warmup] = owned_value(&current.revoking);
    CurrentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: match current.progress {
            ReconciliationState::Stable => STABLE,
            ReconciliationState::Unrevoked => UNREVOKED,
            ReconciliationState::Unreleased => UNRELEASED,
        },
        active_tasks,
        standby_tasks,
        warmup_tasks,
        active_tasks_pending_revocation: active,
        standby_tasks_pending_revocation: standby,
        warmup_tasks_pending_revocation: warmup,
    }
}

fn owned_value(owned: &BTreeMap<TaskReplica, i32>) -> [Vec<stored_current::TaskIds>; 3] {
    let mut epochs = owned.iter().filter(|it| it.0.role == TaskRole::Active).map(|it| *it.1);
    TaskRole::ALL.map(|role| {
        let ids = by_subtopology(owned.keys(), role).map(|(id, partitions)| {
            let epoch_count = if role == TaskRole::Active { partitions.len() } else { 0 };
            stored_current::TaskIds {
                subtopology_id: to_wire_string(id),
                partitions,
                assignment_epochs: Some(epochs.by_ref().take(epoch_count).collect()),
            }
        });
        ids.collect()
    })
}

fn current_from_value(value: CurrentValue) -> Arc<CurrentTasks> {
    let epoch = value.member_epoch;
    let revoking = [
        value.active_tasks_pending_revocation,
        value.standby_tasks_pending_revocation,
        value.warmup_tasks_pending_revocation,
    ];
    let assigned = [value.active_tasks, value.standby_tasks, value.warmup_tasks];
    Arc::new(CurrentTasks {
        epoch,
        previous_epoch: value.previous_member_epoch,
        progress: match value.state {
            STABLE => ReconciliationState::Stable,
            UNRELEASED => ReconciliationState::Unreleased,
            // In an unknown state too, the member keeps its tasks until it reports which it owns.
            _ => ReconciliationState::Unrevoked,
        },
        assigned: owned_from_value(assigned, epoch),
        revoking: owned_from_value(revoking, epoch),
    })
}

fn owned_from_value(
    lists: [Vec<stored_current::TaskIds>; 3],
    member_epoch: i32,
) -> BTreeMap<TaskReplica, i32> {
    let tasks = TaskRole::ALL.into_iter().zip(&lists).flat_map(|(role, list)| {
        list.iter().flat_map(move |it| {
            // Older versions of Kafka store no assignment epochs, so fall back to the member epoch.
            let stored = it.assignment_epochs.iter().flatten().copied();
            let epochs = stored.chain(std::iter::repeat(member_epoch.max(0)));
            let epochs = epochs.map(move |epoch| if role == TaskRole::Active { epoch } else { 0 });
            replicas(&it.subtopology_id, &it.partitions, role).zip(epochs)
        })
    });
    tasks.collect()
}

fn replicas(
    subtopology: &Str,
    partitions: &[i32],
    role: TaskRole,
) -> impl Iterator<Item = TaskReplica> {
    let id = to_name(subtopology);
    partitions.iter().map(move |it| TaskReplica { task: TaskId::new(id.clone(), *it), role })
}
