//! The group coordinator's replies and errors.

use std::collections::BTreeSet;

use bytes::Bytes;
use coordinator_state::Rejection;
use kafka::messages::{consumer_group_describe, share_group_describe, streams_group_describe};
use uuid::Uuid;

use crate::config::GroupType;
use crate::request::LeavingMember;
use crate::streams_messages::StreamsHeartbeatReply;
use crate::topology::TopologyError;
use crate::{Name, Partitions, TopicPartitions, WriteError};

/// The group coordinator's reply. Each variant belongs to the [`Request`](crate::Request) variant
/// of the same name.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// The new generation, or the error of the JoinGroup.
    Join(JoinReply),
    /// The member's assignment.
    Sync(Result<SyncSuccess, GroupError>),
    /// Succeeds if the member is in the current generation and need not rejoin.
    Heartbeat(Result<(), GroupError>),
    /// The result of LeaveGroup for each member.
    Leave(Result<Vec<MemberLeaveResult>, GroupError>),
    /// The result of the offset commit for each partition.
    CommitOffsets(Vec<TopicPartitions<PartitionResult>>),
    /// The committed offsets.
    FetchOffsets(Result<Vec<TopicPartitions<FetchedOffset>>, GroupError>),
    /// The result of OffsetDelete for each partition.
    DeleteOffsets(Result<Vec<TopicPartitions<PartitionResult>>, GroupError>),
    /// The result of DeleteGroups for each group.
    DeleteGroups(Vec<(Name, Result<(), GroupError>)>),
    /// The description of each requested group.
    DescribeGroups(Vec<(Name, Result<DescribedGroup, GroupError>)>),
    /// The groups of this `__consumer_offsets` partition that match the ListGroups filters.
    ListGroups(Result<Vec<ListedGroup>, GroupError>),
    ConsumerHeartbeat(Result<ConsumerHeartbeatReply, GroupError>),
    DescribeConsumerGroups(
        Vec<(Name, Result<consumer_group_describe::DescribedGroup, GroupError>)>,
    ),
    WriteMarker(Result<(), GroupError>),
    DescribeShareGroups(Vec<(Name, Result<share_group_describe::DescribedGroup, GroupError>)>),
    ListSharePartitions(Result<Partitions, GroupError>),
    ResetShareOffsets(Result<(), GroupError>),
    /// The ids of the topics that had state.
    DeleteShareOffsets(Result<BTreeSet<Uuid>, GroupError>),
    StreamsHeartbeat(Result<StreamsHeartbeatReply, StreamsError>),
    DescribeStreamsGroup(Result<Box<streams_group_describe::DescribedGroup>, GroupError>),
}

#[derive(Clone, Debug, PartialEq)]
pub struct ConsumerHeartbeatReply {
    pub member_id: Name,
    pub member_epoch: i32,
    pub heartbeat_interval_ms: i32,
    /// The partitions that the member may consume; `None` if the assignment does not need to be
    /// sent again.
    pub assignment: Option<Partitions>,
}

/// The reply to JoinGroup: the new generation, or an error together with the member id to use next.
#[derive(Clone, Debug, PartialEq)]
pub struct JoinReply {
    /// The member's id. A new member also receives it with [`GroupError::MemberIdRequired`].
    pub member_id: Name,
    /// The generation that the member has joined.
    pub result: Result<JoinSuccess, GroupError>,
}

/// The contents of a successful JoinGroup response.
#[derive(Clone, Debug, PartialEq)]
pub struct JoinSuccess {
    /// The group's generation id, which every completed rebalance increments.
    pub generation_id: i32,
    /// The group's protocol type, such as `consumer`.
    pub protocol_type: Option<Name>,
    /// The protocol selected for the group. For consumers, this is the assignor's name.
    pub protocol_name: Option<Name>,
    /// The id of the member that computes the assignment.
    pub leader: Name,
    /// Tells the leader to keep the current assignment instead of computing one (KIP-814).
    pub skip_assignment: bool,
    /// The group's members. Filled only in the response to the group leader; empty for other
    /// members.
    pub members: Vec<JoinedMember>,
}

/// A member as listed in the leader's JoinGroup response.
#[derive(Clone, Debug, PartialEq)]
pub struct JoinedMember {
    pub member_id: Name,
    /// The `group.instance.id` of a static member.
    pub group_instance_id: Option<Name>,
    /// The member's metadata for the selected protocol.
    pub metadata: Bytes,
}

/// The contents of a successful SyncGroup response.
#[derive(Clone, Debug, PartialEq)]
pub struct SyncSuccess {
    /// The group's protocol type, such as `consumer`.
    pub protocol_type: Option<Name>,
    /// The protocol selected for the group. For consumers, this is the assignor's name.
    pub protocol_name: Option<Name>,
    /// The member's assignment, which is opaque to the coordinator.
    pub assignment: Bytes,
}

#[derive(Clone, Debug, PartialEq)]
pub struct MemberLeaveResult {
    /// The member id that the request named.
    pub member_id: Name,
    /// The `group.instance.id` that the request named, if any.
    pub group_instance_id: Option<Name>,
    /// `Ok` if the member was removed.
    pub result: Result<(), GroupError>,
}

/// The result of an offset commit or deletion for one partition.
#[derive(Clone, Debug, PartialEq)]
pub struct PartitionResult {
    /// The partition's index.
    pub partition: i32,
    /// `Ok` if the offset was committed or deleted.
    pub result: Result<(), GroupError>,
}

/// The committed offset of one partition, as OffsetFetch returns it.
#[derive(Clone, Debug, PartialEq)]
pub struct FetchedOffset {
    /// The partition's index.
    pub partition: i32,
    /// The next offset to read, or -1 if none is committed.
    pub offset: i64,
    /// Epoch of the last record read, -1 when unknown.
    pub leader_epoch: i32,
    /// The metadata that the client committed with the offset.
    pub metadata: String,
    /// Whether the offset is withheld because an open transaction may change it.
    pub is_unstable: bool,
}

/// A group, for DescribeGroups.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribedGroup {
    /// The name of the group's state; `Dead` if the group does not exist (before version 6).
    pub state: &'static str,
    /// The group's protocol type, such as `consumer`; empty if unknown.
    pub protocol_type: Name,
    /// The selected protocol; empty unless the group is stable.
    pub protocol_name: Name,
    /// The group's members.
    pub members: Vec<DescribedMember>,
}

/// A member, for DescribeGroups.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribedMember {
    pub member_id: Name,
    /// The `group.instance.id` of a static member.
    pub group_instance_id: Option<Name>,
    /// The member's `client.id`.
    pub client_id: Name,
    /// The client's address.
    pub client_host: Name,
    /// The member's metadata for the selected protocol; empty unless the group is stable.
    pub metadata: Bytes,
    /// The member's assignment.
    pub assignment: Bytes,
}

/// A group, for ListGroups.
#[derive(Clone, Debug, PartialEq)]
pub struct ListedGroup {
    pub group_id: Name,
    /// The group's protocol type, such as `consumer`; empty if unknown.
    pub protocol_type: Name,
    /// The group's type: `classic`, `consumer`, `share` or `streams`.
    pub group_type: &'static str,
    /// The name of the state. Classic groups and consumer groups have different states.
    pub state: &'static str,
    /// The number of members.
    pub members: usize,
}

/// Why a request is rejected. Most variants map to the Kafka error of the same name. The messages
/// describe how a client should react.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    /// The coordinator is still replaying its log. The client should retry.
    #[error("the coordinator is loading the group: retry")]
    CoordinatorLoadInProgress,
    /// A write was not replicated in time, or too many are in flight. The client should retry.
    #[error("the coordinator cannot persist changes at the moment: retry")]
    CoordinatorNotAvailable,
    /// The client must look up the group's coordinator again.
    #[error("this broker does not coordinate the group: look the coordinator up again")]
    NotCoordinator,
    /// The group id is empty or too long.
    #[error("the group id must not be empty")]
    InvalidGroupId,
    /// The session timeout must be within the broker's limits.
    #[error("the session timeout is outside the range allowed by the broker")]
    InvalidSessionTimeout,
    /// The member must support a protocol that all other members support.
    #[error("the member shares no protocol with the group")]
    InconsistentGroupProtocol,
    /// The member must rejoin without a member id.
    #[error("unknown member id: rejoin the group")]
    UnknownMemberId,
    /// The member must rejoin with the member id that is returned with this error.
    #[error("rejoin with the assigned member id")]
    MemberIdRequired,
    /// The generation is stale, so the member must rejoin.
    #[error("the generation id is stale: rejoin the group")]
    IllegalGeneration,
    /// The member must rejoin to take part in the rebalance.
    #[error("the group is rebalancing: rejoin the group")]
    RebalanceInProgress,
    /// Fatal: another member has taken over this instance id.
    #[error("another member took over this group instance id")]
    FencedInstanceId,
    /// Fatal: the group has too many members, or its `__consumer_offsets` partition has too many
    /// groups.
    #[error("the group has reached its maximum size")]
    GroupMaxSizeReached,
    /// The group does not exist.
    #[error("the group does not exist")]
    GroupIdNotFound,
    /// The group still has members, which must be stopped before this operation.
    #[error("the group still has members")]
    NonEmptyGroup,
    /// The offsets cannot be deleted, because the group is still subscribed to the topic.
    #[error("a consumer of the group is subscribed to the topic")]
    GroupSubscribedToTopic,
    /// The topic was deleted or recreated. The client should refresh its metadata.
    #[error("the topic does not exist any more")]
    UnknownTopic,
    /// The metadata string of an offset commit exceeds `offset.metadata.max.bytes`.
    #[error("the metadata of an offset is too large")]
    OffsetMetadataTooLarge,
    /// The request is too large to be persisted.
    #[error("the request exceeds the maximum record batch size")]
    MessageTooLarge,
    /// A write failed for a reason that has no specific error code.
    #[error("the coordinator failed to persist a change")]
    UnknownServerError,
    #[error("invalid request: {0}")]
    InvalidRequest(&'static str),
    #[error("the member epoch is fenced: abandon all partitions and rejoin")]
    FencedMemberEpoch,
    #[error("the member epoch is stale: retry after the next heartbeat")]
    StaleMemberEpoch,
    #[error("another member still uses this group.instance.id")]
    UnreleasedInstanceId,
    #[error(
        "the assignor is not supported: set group.remote.assignor to one of the broker's group.consumer.assignors"
    )]
    UnsupportedAssignor,
    #[error("the consumer protocol requires OffsetCommit version 9 or later")]
    UnsupportedVersion,
    #[error("the group is not a consumer group")]
    NotAConsumerGroup,
    #[error("the group is not a share group")]
    NotAShareGroup,
    #[error("the group is not a streams group")]
    NotAStreamsGroup,
    /// The broker deletes the group's offsets, and then repeats the deletion of the group.
    #[error("the share group's offsets are not deleted yet: retry")]
    HasShareState,
    #[error("the group is not a classic group")]
    NotAClassicGroup,
    #[error("cannot convert the classic group to a consumer group: {0}")]
    CannotUpgrade(&'static str),
    #[error("the producer epoch is stale")]
    InvalidProducerEpoch,
    #[error("the transaction has ended")]
    InvalidTxnState,
    #[error("the transaction coordinator's epoch is stale")]
    TransactionCoordinatorFenced,
}

/// Why a StreamsGroupHeartbeat request was rejected.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum StreamsError {
    #[error(transparent)]
    Group(#[from] GroupError),
    #[error(transparent)]
    Topology(#[from] TopologyError),
}

impl GroupError {
    pub(crate) fn not_of_type(expected: GroupType) -> Self {
        match expected {
            GroupType::Consumer => Self::NotAConsumerGroup,
            GroupType::Share => Self::NotAShareGroup,
            GroupType::Streams => Self::NotAStreamsGroup,
        }
    }
}

impl From<WriteError> for GroupError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::NotEnoughReplicas => Self::CoordinatorNotAvailable,
            WriteError::NotLeader => Self::NotCoordinator,
            WriteError::InvalidProducerEpoch => Self::InvalidProducerEpoch,
            WriteError::InvalidTxnState => Self::InvalidTxnState,
            WriteError::CoordinatorFenced => Self::TransactionCoordinatorFenced,
            WriteError::TooLarge | WriteError::Failed => Self::UnknownServerError,
        }
    }
}

impl From<Rejection> for GroupError {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::Loading => Self::CoordinatorLoadInProgress,
            Rejection::NotAvailable => Self::CoordinatorNotAvailable,
            Rejection::NotCoordinator => Self::NotCoordinator,
        }
    }
}

impl JoinReply {
    pub(crate) fn failed(member_id: Name, error: GroupError) -> Self {
        Self { member_id, result: Err(error) }
    }
}

impl MemberLeaveResult {
    pub(crate) fn new(member: &LeavingMember, result: Result<(), GroupError>) -> Self {
        Self {
            member_id: member.member_id.clone(),
            group_instance_id: member.group_instance_id.clone(),
            result,
        }
    }
}

impl Reply {
    /// Converts this reply into an error reply, because the write that it depends on failed.
    pub(crate) fn into_error_reply(self, error: GroupError) -> Self {
        match self {
            Self::Join(join) => Self::Join(JoinReply::failed(join.member_id, error)),
            Self::Sync(_) => Self::Sync(Err(error)),
            Self::Heartbeat(_) => Self::Heartbeat(Err(error)),
            Self::Leave(_) => Self::Leave(Err(error)),
            Self::CommitOffsets(topics) => Self::CommitOffsets(fail_partitions(&topics, error)),
            Self::FetchOffsets(_) => Self::FetchOffsets(Err(error)),
            Self::DeleteOffsets(_) => Self::DeleteOffsets(Err(error)),
            Self::DeleteGroups(groups) => Self::DeleteGroups(
                groups.into_iter().map(|(id, result)| (id, result.and(Err(error)))).collect(),
            ),
            Self::DescribeGroups(groups) => {
                Self::DescribeGroups(groups.into_iter().map(|(id, _)| (id, Err(error))).collect())
            }
            Self::ListGroups(_) => Self::ListGroups(Err(error)),
            Self::ConsumerHeartbeat(_) => Self::ConsumerHeartbeat(Err(error)),
            Self::DescribeConsumerGroups(groups) => Self::DescribeConsumerGroups(
                groups.into_iter().map(|(id, _)| (id, Err(error))).collect(),
            ),
            Self::WriteMarker(_) => Self::WriteMarker(Err(error)),
            Self::DescribeShareGroups(groups) => Self::DescribeShareGroups(
                groups.into_iter().map(|(id, _)| (id, Err(error))).collect(),
            ),
            Self::ListSharePartitions(_) => Self::ListSharePartitions(Err(error)),
            Self::ResetShareOffsets(_) => Self::ResetShareOffsets(Err(error)),
            Self::DeleteShareOffsets(_) => Self::DeleteShareOffsets(Err(error)),
            Self::StreamsHeartbeat(_) => Self::StreamsHeartbeat(Err(error.into())),
            Self::DescribeStreamsGroup(_) => Self::DescribeStreamsGroup(Err(error)),
        }
    }
}

/// Fails all partitions. A partition that already has an error keeps it.
fn fail_partitions(
    topics: &[TopicPartitions<PartitionResult>],
    error: GroupError,
) -> Vec<TopicPartitions<PartitionResult>> {
    let fail = |partition: &PartitionResult| PartitionResult {
        partition: partition.partition,
        result: partition.result.and(Err(error)),
    };
    topics.iter().map(|topic| topic.map(fail)).collect()
}
