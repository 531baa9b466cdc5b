//! The records of share groups in `__consumer_offsets`, in Kafka 4.4's formats.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use kafka::OffsetsKey;
use kafka::messages::share_group_current_member_assignment::TopicPartitions;
use kafka::messages::share_group_state_partition_metadata::{TopicInfo, TopicPartitionsInfo};
use kafka::messages::share_group_target_assignment_member::TopicPartition;
use kafka::messages::{
    ShareGroupCurrentMemberAssignmentKey as CurrentKey,
    ShareGroupCurrentMemberAssignmentValue as CurrentValue,
    ShareGroupMemberMetadataKey as MemberKey, ShareGroupMemberMetadataValue as MemberValue,
    ShareGroupMetadataKey as GroupKey, ShareGroupMetadataValue as GroupValue,
    ShareGroupStatePartitionMetadataKey as PartitionsKey,
    ShareGroupStatePartitionMetadataValue as PartitionsValue,
    ShareGroupTargetAssignmentMemberKey as TargetKey,
    ShareGroupTargetAssignmentMemberValue as TargetValue,
    ShareGroupTargetAssignmentMetadataKey as TargetEpochKey,
    ShareGroupTargetAssignmentMetadataValue as TargetEpochValue,
};

use super::partitions::{StatePartitions, TopicState};
use crate::assignment::TargetEpoch;
use crate::consumer::state::{CurrentAssignment, GroupEpoch, Member, ModernGroupChange as Change};
use crate::records::{RecordError, decode_key, decode_value, record, to_name, to_wire_string};
use crate::{Name, Record, by_topic};

pub(crate) fn encode(group_id: &Name, change: &Change) -> Record {
    let group_id = to_wire_string(group_id);
    match change {
        Change::GroupEpoch(value) => record(
            &OffsetsKey::ShareGroup(GroupKey { group_id }),
            value.map(|it| GroupValue { epoch: it.epoch, metadata_hash: it.metadata_hash }),
        ),
        Change::TargetEpoch(value) => record(
            &OffsetsKey::ShareTargetAssignmentMetadata(TargetEpochKey { group_id }),
            value.map(|it| TargetEpochValue {
                assignment_epoch: it.epoch,
                assignment_timestamp: it.timestamp_ms,
            }),
        ),
        Change::Member(id, value) => record(
            &OffsetsKey::ShareMemberMetadata(MemberKey { group_id, member_id: to_wire_string(id) }),
            value.as_ref().map(|it| MemberValue {
                rack_id: it.rack_id.as_ref().map(to_wire_string),
                client_id: to_wire_string(&it.client_id),
                client_host: to_wire_string(&it.client_host),
                subscribed_topic_names: it.topics.iter().map(to_wire_string).collect(),
            }),
        ),
        Change::Target(id, value) => {
            let key = TargetKey { group_id, member_id: to_wire_string(id) };
            let topic = |(topic_id, partitions)| TopicPartition { topic_id, partitions };
            let value = (value.as_deref())
                .map(|it| TargetValue { topic_partitions: by_topic(it).map(topic).collect() });
            record(&OffsetsKey::ShareTargetAssignmentMember(key), value)
        }
        Change::Current(id, value) => {
            let key = CurrentKey { group_id, member_id: to_wire_string(id) };
            let topic = |(topic_id, partitions)| TopicPartitions { topic_id, partitions };
            let value = value.as_deref().map(|it| CurrentValue {
                member_epoch: it.epoch,
                previous_member_epoch: it.previous_epoch,
                state: it.progress as i8,
                assigned_partitions: by_topic(it.owned()).map(topic).collect(),
            });
            record(&OffsetsKey::ShareCurrentMemberAssignment(key), value)
        }
        Change::StatePartitions(value) => record(
            &OffsetsKey::ShareStatePartitions(PartitionsKey { group_id }),
            value.as_deref().map(partitions_value),
        ),
        Change::Pattern(..) => unreachable!("a share group has no regular expressions"),
    }
}

/// Decodes a share group record into its group id and change; `None` for other record types.
pub(crate) fn decode(
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<Option<(Name, Change)>, RecordError> {
    let (group_id, change) = match decode_key(key)? {
        OffsetsKey::ShareGroup(key) => {
            let epoch =
                |it: GroupValue| GroupEpoch { epoch: it.epoch, metadata_hash: it.metadata_hash };
            (key.group_id, Change::GroupEpoch(decode_value(value)?.map(epoch)))
        }
        OffsetsKey::ShareTargetAssignmentMetadata(key) => {
            let epoch = |it: TargetEpochValue| TargetEpoch {
                epoch: it.assignment_epoch,
                timestamp_ms: it.assignment_timestamp,
            };
            (key.group_id, Change::TargetEpoch(decode_value(value)?.map(epoch)))
        }
        OffsetsKey::ShareMemberMetadata(key) => {
            let member = decode_value(value)?.map(|it: MemberValue| Member {
                rack_id: it.rack_id.as_ref().map(to_name),
                client_id: to_name(&it.client_id),
                client_host: to_name(&it.client_host),
                topics: Arc::new(it.subscribed_topic_names.iter().map(to_name).collect()),
                ..Member::default()
            });
            (key.group_id, Change::Member(to_name(&key.member_id), member))
        }
        OffsetsKey::ShareTargetAssignmentMember(key) => {
            let target = decode_value(value)?.map(|it: TargetValue| {
                let topics = it.topic_partitions.iter();
                let all = topics.flat_map(|it| it.partitions.iter().map(|at| (it.topic_id, *at)));
                Arc::new(all.collect())
            });
            (key.group_id, Change::Target(to_name(&key.member_id), target))
        }
        OffsetsKey::ShareCurrentMemberAssignment(key) => {
            let current = decode_value(value)?.map(|it: CurrentValue| {
                let topics = it.assigned_partitions.iter();
                let all = topics.flat_map(|it| it.partitions.iter().map(|at| (it.topic_id, *at)));
                Arc::new(CurrentAssignment::shared(it.member_epoch, it.previous_member_epoch, all))
            });
            (key.group_id, Change::Current(to_name(&key.member_id), current))
        }
        OffsetsKey::ShareStatePartitions(key) => {
            (key.group_id, Change::StatePartitions(decode_value(value)?.map(partitions_from_value)))
        }
        _ => return Ok(None),
    };
    Ok(Some((to_name(&group_id), change)))
}

fn partitions_value(partitions: &StatePartitions) -> PartitionsValue {
    let list = |select: fn(&TopicState) -> &BTreeSet<i32>| {
        let topics = partitions.0.iter().filter(|(_, it)| !select(it).is_empty());
        Vec::from_iter(topics.map(|(id, it)| TopicPartitionsInfo {
            topic_id: *id,
            topic_name: to_wire_string(&it.name),
            partitions: select(it).iter().copied().collect(),
        }))
    };
    let deleting = partitions.0.iter().filter(|(_, it)| it.is_deleting);
    PartitionsValue {
        initializing_topics: list(|it| &it.initializing),
        initialized_topics: list(|it| &it.initialized),
        deleting_topics: deleting
            .map(|(id, it)| TopicInfo { topic_id: *id, topic_name: to_wire_string(&it.name) })
            .collect(),
    }
}

fn partitions_from_value(value: PartitionsValue) -> Arc<StatePartitions> {
    let mut partitions = StatePartitions::default();
    for (topics, is_initialized) in
        [(value.initializing_topics, false), (value.initialized_topics, true)]
    {
        for topic in topics {
            let state = partitions.0.entry(topic.topic_id).or_default();
            state.name = to_name(&topic.topic_name);
            let list =
                if is_initialized { &mut state.initialized } else { &mut state.initializing };
            list.extend(topic.partitions);
        }
    }
    for topic in value.deleting_topics {
        let name = to_name(&topic.topic_name);
        let state = TopicState { name, is_deleting: true, ..TopicState::default() };
        partitions.0.insert(topic.topic_id, state);
    }
    Arc::new(partitions)
}
