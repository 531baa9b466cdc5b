//! The records of consumer groups in `__consumer_offsets`, in Kafka 4.4's formats.

use std::sync::Arc;

use bytes::Bytes;
use kafka::OffsetsKey;
use kafka::messages::consumer_group_current_member_assignment::TopicPartitions;
use kafka::messages::consumer_group_member_metadata::{ClassicMemberMetadata, ClassicProtocol};
use kafka::messages::consumer_group_target_assignment_member::TopicPartition;
use kafka::messages::{
    ConsumerGroupCurrentMemberAssignmentKey as CurrentKey,
    ConsumerGroupCurrentMemberAssignmentValue as CurrentValue,
    ConsumerGroupMemberMetadataKey as MemberKey, ConsumerGroupMemberMetadataValue as MemberValue,
    ConsumerGroupMetadataKey as GroupKey, ConsumerGroupMetadataValue as GroupValue,
    ConsumerGroupPartitionMetadataKey as PartitionMetadataKey,
    ConsumerGroupRegularExpressionKey as PatternKey,
    ConsumerGroupRegularExpressionValue as PatternValue,
    ConsumerGroupTargetAssignmentMemberKey as TargetKey,
    ConsumerGroupTargetAssignmentMemberValue as TargetValue,
    ConsumerGroupTargetAssignmentMetadataKey as TargetEpochKey,
    ConsumerGroupTargetAssignmentMetadataValue as TargetEpochValue,
};

use super::state::{
    ClassicProtocolState, CurrentAssignment, GroupEpoch, Member, ModernGroupChange,
    OwnedPartitions, ResolvedPattern,
};
use super::{ModernGroup, share};
use crate::assignment::{ReconciliationState, TargetEpoch};
use crate::config::GroupType;
use crate::records::{self, RecordError, decode_value, record, to_name, to_wire_string};
use crate::request::Protocol;
use crate::{Name, Partitions, Record, by_topic};

impl ModernGroup {
    /// The records that delete the group, in the order that Kafka's replay requires.
    pub(crate) fn tombstones(&self) -> Vec<Record> {
        if let Some(streams) = &self.streams {
            return streams.state().tombstones().iter().map(|it| it.encode(&self.id)).collect();
        }
        let state = &self.state;
        let changes = (state
            .currents
            .keys()
            .map(|id| ModernGroupChange::Current(id.clone(), None)))
        .chain(state.targets.keys().map(|id| ModernGroupChange::Target(id.clone(), None)))
        .chain([ModernGroupChange::TargetEpoch(None)])
        .chain(state.members.keys().map(|id| ModernGroupChange::Member(id.clone(), None)))
        .chain(state.resolved.keys().map(|it| ModernGroupChange::Pattern(it.clone(), None)));
        let mut records: Vec<Record> = changes.map(|it| self.encode(&it)).collect();
        records.push(match self.group_type {
            // Kafka 4.0 may have written this record.
            GroupType::Consumer => {
                let key = PartitionMetadataKey { group_id: to_wire_string(&self.id) };
                record(&OffsetsKey::PartitionMetadata(key), None::<GroupValue>)
            }
            GroupType::Share | GroupType::Streams => {
                self.encode(&ModernGroupChange::StatePartitions(None))
            }
        });
        records.push(self.encode(&ModernGroupChange::GroupEpoch(None)));
        records
    }

    pub(super) fn encode(&self, change: &ModernGroupChange) -> Record {
        match self.group_type {
            GroupType::Consumer => encode(&self.id, change),
            GroupType::Share => share::encode(&self.id, change),
            GroupType::Streams => unreachable!("a streams group has its own changes"),
        }
    }
}

/// Decodes the record of a modern group; `None` for other record types.
pub(crate) fn decode(
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<Option<(Name, GroupType, ModernGroupChange)>, RecordError> {
    Ok(match decode_consumer_record(key, value)? {
        Some((id, change)) => Some((id, GroupType::Consumer, change)),
        None => share::decode(key, value)?.map(|(id, change)| (id, GroupType::Share, change)),
    })
}

fn encode(group_id: &Name, change: &ModernGroupChange) -> Record {
    let group_id = to_wire_string(group_id);
    match change {
        ModernGroupChange::GroupEpoch(value) => record(
            &OffsetsKey::ConsumerGroup(GroupKey { group_id }),
            value.map(|it| GroupValue { epoch: it.epoch, metadata_hash: it.metadata_hash }),
        ),
        ModernGroupChange::TargetEpoch(value) => record(
            &OffsetsKey::TargetAssignmentMetadata(TargetEpochKey { group_id }),
            value.map(|it| TargetEpochValue {
                assignment_epoch: it.epoch,
                assignment_timestamp: it.timestamp_ms,
            }),
        ),
        ModernGroupChange::Member(id, value) => record(
            &OffsetsKey::MemberMetadata(MemberKey { group_id, member_id: to_wire_string(id) }),
            value.as_ref().map(member_value),
        ),
        ModernGroupChange::Target(id, value) => record(
            &OffsetsKey::TargetAssignmentMember(TargetKey {
                group_id,
                member_id: to_wire_string(id),
            }),
            value.as_deref().map(target_value),
        ),
        ModernGroupChange::Current(id, value) => record(
            &OffsetsKey::CurrentMemberAssignment(CurrentKey {
                group_id,
                member_id: to_wire_string(id),
            }),
            value.as_deref().map(current_value),
        ),
        ModernGroupChange::Pattern(pattern, value) => record(
            &OffsetsKey::RegularExpression(PatternKey {
                group_id,
                regular_expression: to_wire_string(pattern),
            }),
            value.as_ref().map(|it| PatternValue {
                topics: it.topics.iter().map(to_wire_string).collect(),
                // Kafka stores a metadata log offset here. Janus does not, because such offsets are
                // not comparable across a switch between ZooKeeper and Raft mode.
                version: 0,
                timestamp: it.timestamp_ms,
            }),
        ),
        ModernGroupChange::StatePartitions(_) => unreachable!("only a share group has this record"),
    }
}

/// Decodes a consumer group record into its group id and change; `None` for other record types.
fn decode_consumer_record(
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<Option<(Name, ModernGroupChange)>, RecordError> {
    let (group_id, change) = match records::decode_key(key)? {
        OffsetsKey::ConsumerGroup(key) => {
            let epoch =
                |it: GroupValue| GroupEpoch { epoch: it.epoch, metadata_hash: it.metadata_hash };
            (key.group_id, ModernGroupChange::GroupEpoch(decode_value(value)?.map(epoch)))
        }
        OffsetsKey::TargetAssignmentMetadata(key) => {
            let epoch = |it: TargetEpochValue| TargetEpoch {
                epoch: it.assignment_epoch,
                timestamp_ms: it.assignment_timestamp,
            };
            (key.group_id, ModernGroupChange::TargetEpoch(decode_value(value)?.map(epoch)))
        }
        OffsetsKey::MemberMetadata(key) => (
            key.group_id,
            ModernGroupChange::Member(
                to_name(&key.member_id),
                decode_value(value)?.map(member_from_value),
            ),
        ),
        OffsetsKey::TargetAssignmentMember(key) => (
            key.group_id,
            ModernGroupChange::Target(
                to_name(&key.member_id),
                decode_value(value)?.map(target_from_value),
            ),
        ),
        OffsetsKey::CurrentMemberAssignment(key) => (
            key.group_id,
            ModernGroupChange::Current(
                to_name(&key.member_id),
                decode_value(value)?.map(current_from_value),
            ),
        ),
        OffsetsKey::RegularExpression(key) => {
            let resolved = decode_value(value)?.map(|it: PatternValue| ResolvedPattern {
                topics: Arc::new(it.topics.iter().map(to_name).collect()),
                timestamp_ms: it.timestamp,
            });
            (key.group_id, ModernGroupChange::Pattern(to_name(&key.regular_expression), resolved))
        }
        _ => return Ok(None),
    };
    Ok(Some((to_name(&group_id), change)))
}

fn member_value(member: &Member) -> MemberValue {
    let protocol = |it: &Protocol| ClassicProtocol {
        name: to_wire_string(&it.name),
        metadata: it.metadata.clone(),
    };
    MemberValue {
        instance_id: member.instance_id.as_ref().map(to_wire_string),
        rack_id: member.rack_id.as_ref().map(to_wire_string),
        client_id: to_wire_string(&member.client_id),
        client_host: to_wire_string(&member.client_host),
        subscribed_topic_names: member.topics.iter().map(to_wire_string).collect(),
        subscribed_topic_regex: Some(
            member.pattern.as_ref().map(to_wire_string).unwrap_or_default(),
        ),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        server_assignor: member.assignor.as_ref().map(to_wire_string),
        classic_member_metadata: member.classic.as_ref().map(|classic| ClassicMemberMetadata {
            session_timeout_ms: classic.session_timeout_ms,
            supported_protocols: classic.protocols.iter().map(protocol).collect(),
        }),
    }
}

fn member_from_value(value: MemberValue) -> Member {
    // Copy the metadata, because a slice would keep the whole record batch in memory.
    let protocol = |it: &ClassicProtocol| Protocol {
        name: to_name(&it.name),
        metadata: Bytes::copy_from_slice(&it.metadata),
    };
    let classic = value.classic_member_metadata.filter(|it| !it.supported_protocols.is_empty());
    Member {
        instance_id: value.instance_id.as_ref().map(to_name),
        rack_id: value.rack_id.as_ref().map(to_name),
        client_id: to_name(&value.client_id),
        client_host: to_name(&value.client_host),
        topics: Arc::new(value.subscribed_topic_names.iter().map(to_name).collect()),
        pattern: value.subscribed_topic_regex.as_ref().filter(|it| !it.is_empty()).map(to_name),
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        assignor: value.server_assignor.as_ref().map(to_name),
        classic: classic.map(|it| ClassicProtocolState {
            session_timeout_ms: it.session_timeout_ms,
            protocols: it.supported_protocols.iter().map(protocol).collect(),
        }),
    }
}

fn target_value(target: &Partitions) -> TargetValue {
    let topics =
        by_topic(target).map(|(topic_id, partitions)| TopicPartition { topic_id, partitions });
    TargetValue { topic_partitions: topics.collect() }
}

fn target_from_value(value: TargetValue) -> Arc<Partitions> {
    let topics = value.topic_partitions.iter();
    Arc::new(
        topics.flat_map(|it| it.partitions.iter().map(|index| (it.topic_id, *index))).collect(),
    )
}

fn current_value(current: &CurrentAssignment) -> CurrentValue {
    let topics = |owned: &OwnedPartitions| {
        let topics = by_topic(owned.keys()).map(|(topic_id, partitions)| {
            let epochs = partitions.iter().map(|index| owned[&(topic_id, *index)]).collect();
            TopicPartitions { topic_id, partitions, assignment_epochs: Some(epochs) }
        });
        topics.collect()
    };
    CurrentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: current.progress as i8,
        assigned_partitions: topics(&current.assigned),
        partitions_pending_revocation: topics(&current.revoking),
    }
}

fn current_from_value(value: CurrentValue) -> Arc<CurrentAssignment> {
    let owned = |topics: &[TopicPartitions]| {
        let partitions = topics.iter().flat_map(|topic| {
            // Kafka before 4.3 stores no assignment epochs, so fall back to the member epoch.
            let stored = topic.assignment_epochs.iter().flatten().copied();
            let epochs = stored.chain(std::iter::repeat(value.member_epoch.max(0)));
            topic.partitions.iter().map(|index| (topic.topic_id, *index)).zip(epochs)
        });
        partitions.collect()
    };
    Arc::new(CurrentAssignment {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        progress: match value.state {
            0 => ReconciliationState::Stable,
            2 => ReconciliationState::Unreleased,
            // Treat state 1 and any unknown state as `Unrevoked` (revocation pending), so that the
            // member keeps its partitions until it reports which ones it owns.
            _ => ReconciliationState::Unrevoked,
        },
        assigned: owned(&value.assigned_partitions),
        revoking: owned(&value.partitions_pending_revocation),
    })
}
