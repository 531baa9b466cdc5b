//! The records of `__consumer_offsets`, byte for byte as Kafka 4.3 writes and reads them.
//!
//! Keys: version 1 for offsets, 2 for groups. Values: offsets in version 4, or 1 when the client
//! asked for an expiry time, which only that version has; groups in version 3.

#[cfg(test)]
mod golden;

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka::messages::consumer_offsets::MemberMetadata;
use kafka::messages::{GroupMetadataKey, GroupMetadataValue, OffsetCommitKey, OffsetCommitValue};
use kafka::{Data, DecodeError, EncodeError, OffsetsKey, Str};

use crate::group::ClassicGroup;
use crate::offsets::{CommittedOffset, OffsetKey};
use crate::{Name, Record};

const OFFSET_VALUE_VERSION: i16 = 4;
const EXPIRING_OFFSET_VALUE_VERSION: i16 = 1;
const GROUP_VALUE_VERSION: i16 = 3;
/// The record size in bytes up to which a decoded record can always be re-encoded. In a larger
/// record a string can outgrow its length limit, because decoding replaces each invalid UTF-8 byte
/// with three bytes.
const ALWAYS_WRITABLE_BYTES: usize = i16::MAX as usize / 3;

/// Why a record cannot be replayed: it is corrupt, or a newer version wrote it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The key cannot be decoded.
    #[error("cannot decode the key of a __consumer_offsets record: {0}")]
    Key(DecodeError),
    /// The value cannot be decoded as the type that the key indicates.
    #[error("cannot decode the value of a __consumer_offsets record: {0}")]
    Value(DecodeError),
    /// A decoded string is too long to be written back, for example in the record's tombstone.
    #[error("a __consumer_offsets record has a string that is too long: {0}")]
    Oversized(EncodeError),
}

/// A decoded record. A value of `None` is a tombstone.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum OffsetOrGroupRecord {
    Offset(OffsetKey, Option<CommittedOffset>),
    Group(Name, Option<GroupMetadata>),
}

/// The stored metadata of a classic group's last generation.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct GroupMetadata {
    pub(crate) protocol_type: Name,
    pub(crate) generation_id: i32,
    pub(crate) protocol_name: Option<Name>,
    pub(crate) leader: Option<Name>,
    pub(crate) state_timestamp_ms: Option<i64>,
    pub(crate) members: Vec<LoadedMember>,
}

/// A member as stored in the group metadata.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LoadedMember {
    pub(crate) member_id: Name,
    pub(crate) group_instance_id: Option<Name>,
    pub(crate) client_id: Name,
    pub(crate) client_host: Name,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) session_timeout_ms: i32,
    pub(crate) subscription: Bytes,
    pub(crate) assignment: Bytes,
}

pub(crate) fn offset_commit_record(key: &OffsetKey, value: &CommittedOffset) -> Record {
    let version = match value.expire_timestamp_ms {
        Some(_) => EXPIRING_OFFSET_VALUE_VERSION,
        None => OFFSET_VALUE_VERSION,
    };
    let body = OffsetCommitValue {
        offset: value.offset,
        leader_epoch: value.leader_epoch,
        metadata: Str::from(value.metadata.as_str()),
        commit_timestamp: value.commit_timestamp_ms,
        expire_timestamp: value.expire_timestamp_ms.unwrap_or(-1),
        topic_id: value.topic_id,
    };
    Record { key: offset_key(key), value: Some(encode(&body, version)) }
}

/// The record that deletes an offset.
pub(crate) fn offset_tombstone(key: &OffsetKey) -> Record {
    Record { key: offset_key(key), value: None }
}

/// The record of a new group that has no generation yet.
pub(crate) fn new_group_record(group: &ClassicGroup) -> Record {
    let body = GroupMetadataValue {
        protocol_type: Str::new(),
        generation: 0,
        protocol: None,
        leader: None,
        current_state_timestamp: group.state_timestamp_ms.unwrap_or(-1),
        members: Vec::new(),
    };
    Record { key: group_key(&group.id), value: Some(encode(&body, GROUP_VALUE_VERSION)) }
}

/// The record of the group's current generation. Members that are missing from `assignments` get an
/// empty assignment.
pub(crate) fn group_metadata_record(
    group: &ClassicGroup,
    assignments: &BTreeMap<Name, Bytes>,
) -> Record {
    let protocol_name = group.protocol_name.clone().unwrap_or_default();
    let members = group.members.values().map(|member| MemberMetadata {
        member_id: to_wire_string(&member.id),
        group_instance_id: member.group_instance_id.as_ref().map(to_wire_string),
        client_id: to_wire_string(&member.client_id),
        client_host: to_wire_string(&member.client_host),
        rebalance_timeout: member.rebalance_timeout_ms,
        session_timeout: member.session_timeout_ms,
        subscription: member.metadata(&protocol_name),
        assignment: assignments.get(&member.id).cloned().unwrap_or_default(),
    });
    let body = GroupMetadataValue {
        protocol_type: group.protocol_type.as_ref().map(to_wire_string).unwrap_or_default(),
        generation: group.generation_id,
        protocol: group.protocol_name.as_ref().map(to_wire_string),
        leader: group.leader.as_ref().map(to_wire_string),
        current_state_timestamp: group.state_timestamp_ms.unwrap_or(-1),
        members: members.collect(),
    };
    Record { key: group_key(&group.id), value: Some(encode(&body, GROUP_VALUE_VERSION)) }
}

/// The record that deletes a group.
pub(crate) fn group_tombstone(group_id: &Name) -> Record {
    Record { key: group_key(group_id), value: None }
}

/// Decodes a `__consumer_offsets` record. Returns `None` unless it belongs to an offset commit or a
/// classic group.
pub(crate) fn decode(
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<Option<OffsetOrGroupRecord>, RecordError> {
    match decode_key(key)? {
        OffsetsKey::OffsetCommit(key) => {
            let key = OffsetKey {
                group_id: to_name(&key.group),
                topic: to_name(&key.topic),
                partition: key.partition,
            };
            Ok(Some(OffsetOrGroupRecord::Offset(key, decode_value(value)?.map(committed_offset))))
        }
        OffsetsKey::GroupMetadata(key) => Ok(Some(OffsetOrGroupRecord::Group(
            to_name(&key.group),
            decode_value(value)?.map(loaded_group),
        ))),
        _ => Ok(None),
    }
}

pub(crate) fn decode_value<V: Data>(value: Option<&Bytes>) -> Result<Option<V>, RecordError> {
    let Some(bytes) = value else { return Ok(None) };
    let value = V::from_versioned(bytes.clone()).map_err(RecordError::Value)?;
    if bytes.len() > ALWAYS_WRITABLE_BYTES {
        value.to_versioned(*V::VERSIONS.end()).map_err(RecordError::Oversized)?;
    }
    Ok(Some(value))
}

pub(crate) fn decode_key(bytes: &Bytes) -> Result<OffsetsKey, RecordError> {
    let key = OffsetsKey::from_bytes(bytes.clone()).map_err(RecordError::Key)?;
    if bytes.len() > ALWAYS_WRITABLE_BYTES {
        key.to_bytes().map_err(RecordError::Oversized)?;
    }
    Ok(key)
}

fn committed_offset(value: OffsetCommitValue) -> CommittedOffset {
    CommittedOffset {
        offset: value.offset,
        leader_epoch: value.leader_epoch,
        metadata: value.metadata.to_string(),
        commit_timestamp_ms: value.commit_timestamp,
        expire_timestamp_ms: Some(value.expire_timestamp).filter(|ms| *ms != -1),
        topic_id: value.topic_id,
    }
}

fn loaded_group(value: GroupMetadataValue) -> GroupMetadata {
    GroupMetadata {
        protocol_type: to_name(&value.protocol_type),
        generation_id: value.generation,
        protocol_name: value.protocol.as_ref().map(to_name),
        leader: value.leader.as_ref().map(to_name),
        state_timestamp_ms: Some(value.current_state_timestamp).filter(|ms| *ms != -1),
        members: value.members.into_iter().map(loaded_member).collect(),
    }
}

fn loaded_member(member: MemberMetadata) -> LoadedMember {
    LoadedMember {
        member_id: to_name(&member.member_id),
        group_instance_id: member.group_instance_id.as_ref().map(to_name),
        client_id: to_name(&member.client_id),
        client_host: to_name(&member.client_host),
        // Version 0 has no rebalance timeout, so the session timeout is used.
        rebalance_timeout_ms: match member.rebalance_timeout {
            -1 => member.session_timeout,
            timeout_ms => timeout_ms,
        },
        session_timeout_ms: member.session_timeout,
        // Copy the bytes, because a slice would keep the whole record batch in memory.
        subscription: Bytes::copy_from_slice(&member.subscription),
        assignment: Bytes::copy_from_slice(&member.assignment),
    }
}

fn offset_key(key: &OffsetKey) -> Bytes {
    let key = OffsetCommitKey {
        group: to_wire_string(&key.group_id),
        topic: to_wire_string(&key.topic),
        partition: key.partition,
    };
    OffsetsKey::OffsetCommit(key).to_bytes().expect("names of admitted requests can be written")
}

fn group_key(group_id: &Name) -> Bytes {
    let key = OffsetsKey::GroupMetadata(GroupMetadataKey { group: to_wire_string(group_id) });
    key.to_bytes().expect("names of admitted requests can be written")
}

/// A record of a modern group. All their values have version 0.
pub(crate) fn record(key: &OffsetsKey, value: Option<impl Data>) -> Record {
    Record {
        key: key.to_bytes().expect("admission limits the length of names"),
        value: value.map(|value| encode(&value, 0)),
    }
}

pub(crate) fn encode<V: Data>(value: &V, version: i16) -> Bytes {
    value.to_versioned(version).expect("what admitted requests say can be written")
}

pub(crate) fn to_wire_string(name: &Name) -> Str {
    Str::from(&**name)
}

pub(crate) fn to_name(string: &Str) -> Name {
    Name::from(&**string)
}
