//! The requests that the group coordinator serves. The `wire` module builds them from Kafka
//! protocol messages.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use coordinator_state::{BatchKind, Marker};
use kafka::PartitionId;
use uuid::Uuid;

use crate::config::GroupType;
use crate::pattern::TopicSearch;
use crate::reply::{GroupError, JoinReply, MemberLeaveResult, PartitionResult, Reply};
use crate::streams_messages::StreamsHeartbeat;
use crate::{Name, Partitions, TopicNames, TopicPartitions};

/// The member epoch with which a consumer joins.
pub const JOIN_EPOCH: i32 = 0;
/// The member epoch with which a consumer leaves.
pub const LEAVE_EPOCH: i32 = -1;
/// The member epoch with which a static member leaves and keeps its partitions reserved.
pub const STATIC_LEAVE_EPOCH: i32 = -2;
/// The first TxnOffsetCommit version that has topic ids, and the errors STALE_MEMBER_EPOCH and
/// GROUP_ID_NOT_FOUND (KIP-1319).
pub(crate) const TXN_TOPIC_ID_VERSION: i16 = 6;

/// A request to the group coordinator. All groups that it names belong to the same partition of
/// `__consumer_offsets`.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// JoinGroup; the reply waits until the join phase of the rebalance completes.
    Join(Join),
    /// SyncGroup; the reply waits until the leader's assignment is replicated.
    Sync(Sync),
    /// Heartbeat; a classic group replies immediately.
    Heartbeat(Heartbeat),
    /// LeaveGroup; a classic group replies immediately.
    Leave(Leave),
    /// OffsetCommit and TxnOffsetCommit; the reply waits until the offsets are replicated.
    CommitOffsets(CommitOffsets),
    /// One group of an OffsetFetch. With `require_stable`, the reply waits for the group's offset
    /// writes in flight.
    FetchOffsets(FetchOffsets),
    /// OffsetDelete; the reply waits until the tombstones are replicated.
    DeleteOffsets(DeleteOffsets),
    /// DeleteGroups, for the groups of one `__consumer_offsets` partition; the reply waits until
    /// the tombstones are replicated.
    DeleteGroups(Vec<Name>),
    /// DescribeGroups, for the groups of one `__consumer_offsets` partition; the reply is
    /// immediate.
    DescribeGroups(DescribeGroups),
    /// ListGroups, for the groups of one `__consumer_offsets` partition; the reply is immediate.
    ListGroups(ListGroups),
    /// ConsumerGroupHeartbeat or ShareGroupHeartbeat; the reply waits until the group's changes are
    /// replicated.
    ConsumerHeartbeat(ConsumerHeartbeat),
    /// ConsumerGroupDescribe, for the groups of one `__consumer_offsets` partition.
    DescribeConsumerGroups(Vec<Name>),
    /// Ends a transaction; the reply waits until the marker is replicated.
    WriteMarker(Marker),
    /// ShareGroupDescribe, for the groups of one `__consumer_offsets` partition.
    DescribeShareGroups(Vec<Name>),
    /// The partitions for which a share group has state; the reply is immediate.
    ListSharePartitions(Name),
    /// AlterShareGroupOffsets; the reply waits until the share coordinator has stored the offsets.
    ResetShareOffsets(ResetShareOffsets),
    /// DeleteShareGroupOffsets; the reply waits until the share coordinator has deleted the state.
    DeleteShareOffsets(DeleteShareOffsets),
    /// StreamsGroupHeartbeat, with its group id; the reply waits until the group's changes are
    /// replicated.
    StreamsHeartbeat(Name, Box<StreamsHeartbeat>),
    /// StreamsGroupDescribe, for one group.
    DescribeStreamsGroup(Name),
}

#[derive(Clone, Debug, PartialEq)]
pub struct ResetShareOffsets {
    pub group_id: Name,
    pub start_offsets: BTreeMap<PartitionId, i64>,
    /// The highest state epoch that the share coordinator has for these partitions. It exceeds the
    /// group epoch if the group's records were lost.
    pub stored_state_epoch: i32,
}

#[derive(Clone, Debug, PartialEq)]
pub struct DeleteShareOffsets {
    pub group_id: Name,
    /// `None` stands for all topics.
    pub topic_ids: Option<BTreeSet<Uuid>>,
}

/// The heartbeat of a modern group's member. A field that is `None` is unchanged since the member's
/// last heartbeat.
#[derive(Clone, Debug, PartialEq)]
pub struct ConsumerHeartbeat {
    pub group_type: GroupType,
    pub group_id: Name,
    pub member_id: Name,
    pub member_epoch: i32,
    pub instance_id: Option<Name>,
    pub rack_id: Option<Name>,
    pub client_id: Name,
    pub client_host: Name,
    pub rebalance_timeout_ms: Option<i32>,
    pub topics: Option<TopicNames>,
    /// The subscription's topic regex, which the broker has already validated. The empty string
    /// removes the member's previous regex.
    pub pattern: Option<Name>,
    pub assignor: Option<Name>,
    /// The partitions that the member is consuming.
    pub owned: Option<Partitions>,
    pub search: TopicSearch,
}

impl ConsumerHeartbeat {
    /// Whether the heartbeat carries all fields. A client sends such a heartbeat when it joins and
    /// after an error, and expects its assignment in the response.
    pub(crate) fn has_all_fields(&self) -> bool {
        self.rebalance_timeout_ms.is_some()
            && (self.topics.is_some() || self.pattern.is_some())
            && self.owned.is_some()
    }
}

/// A JoinGroup request, from a consumer, a Connect worker or any other kind of member.
#[derive(Clone, Debug, PartialEq)]
pub struct Join {
    pub group_id: Name,
    /// The id that the coordinator gave the member; empty if it has none yet.
    pub member_id: Name,
    /// The `group.instance.id` of a static member (KIP-345).
    pub group_instance_id: Option<Name>,
    /// The member's `client.id`.
    pub client_id: Name,
    /// The client's address as Kafka writes it, with a leading slash: `/127.0.0.1`.
    pub client_host: Name,
    /// A random UUID, used as the suffix of the member id if the member is new.
    pub new_member_uuid: Uuid,
    /// The member is removed if it sends no heartbeat for this long.
    pub session_timeout_ms: i32,
    /// How long a rebalance waits for the member; the session timeout in version 0.
    pub rebalance_timeout_ms: i32,
    /// The kind of group to join, such as `consumer` or `connect`.
    pub protocol_type: Name,
    /// The protocols that the member supports, in order of preference.
    pub protocols: Vec<Protocol>,
    /// The client's reason for joining, which is logged (KIP-800).
    pub reason: Option<Name>,
    /// The JoinGroup version. From 4 on, a new member must first obtain a member id (KIP-394). From
    /// 9 on, the leader can be told to keep the current assignment (KIP-814).
    pub api_version: i16,
}

impl Join {
    pub(crate) fn new_member_id(&self) -> Name {
        let prefix = self.group_instance_id.as_ref().unwrap_or(&self.client_id);
        format!("{prefix}-{}", self.new_member_uuid).into()
    }

    /// Validates this JoinGroup request for the case that its sender is the first member of an
    /// empty classic group.
    pub(crate) fn validate_for_empty_group(&self) -> Result<(), GroupError> {
        if !self.member_id.is_empty() {
            Err(GroupError::UnknownMemberId)
        } else if self.protocol_type.is_empty() || self.protocols.is_empty() {
            Err(GroupError::InconsistentGroupProtocol)
        } else {
            Ok(())
        }
    }
}

/// A protocol that a member supports, with the member's metadata for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protocol {
    /// The assignor's name.
    pub name: Name,
    /// The member's metadata for this protocol. The coordinator reads only a consumer's subscribed
    /// topics from it.
    pub metadata: Bytes,
}

/// A SyncGroup request. The leader's request carries the assignments of all members.
#[derive(Clone, Debug, PartialEq)]
pub struct Sync {
    pub group_id: Name,
    /// The generation from the member's JoinGroup response.
    pub generation_id: i32,
    pub member_id: Name,
    /// The `group.instance.id` of a static member.
    pub group_instance_id: Option<Name>,
    /// The protocol type that the member expects. Required from version 5 on (KIP-559).
    pub protocol_type: Option<Name>,
    /// The protocol that the member expects. Required from version 5 on (KIP-559).
    pub protocol_name: Option<Name>,
    /// The assignments by member id; empty unless the member is the leader.
    pub assignments: Vec<(Name, Bytes)>,
    /// The request's version.
    pub api_version: i16,
}

/// A Heartbeat request of the classic protocol.
#[derive(Clone, Debug, PartialEq)]
pub struct Heartbeat {
    pub group_id: Name,
    /// The generation the member is in.
    pub generation_id: i32,
    pub member_id: Name,
    /// The `group.instance.id` of a static member.
    pub group_instance_id: Option<Name>,
}

/// A LeaveGroup request, from a member or from an admin client.
#[derive(Clone, Debug, PartialEq)]
pub struct Leave {
    pub group_id: Name,
    /// The members to remove.
    pub members: Vec<LeavingMember>,
}

/// One member that leaves.
#[derive(Clone, Debug, PartialEq)]
pub struct LeavingMember {
    /// The id of the member to remove; empty if a static member is removed by its instance id.
    pub member_id: Name,
    /// The `group.instance.id` of a static member.
    pub group_instance_id: Option<Name>,
    /// The client's reason for leaving, which is logged (KIP-800).
    pub reason: Option<Name>,
}

/// An OffsetCommit or TxnOffsetCommit request.
#[derive(Clone, Debug, PartialEq)]
pub struct CommitOffsets {
    /// The group id. As in Kafka, it may be the empty string.
    pub group_id: Name,
    /// The generation or the member epoch; -1 from clients that do not use group membership.
    pub generation_id: i32,
    /// The committing member's id; empty for clients that do not use group membership.
    pub member_id: Name,
    /// The `group.instance.id` of a static member.
    pub group_instance_id: Option<Name>,
    /// The retention time that versions 2 to 4 can request. Otherwise the broker's setting applies.
    pub retention_time_ms: Option<i64>,
    /// The offsets to commit, by topic.
    pub topics: Vec<TopicPartitions<CommitPartition>>,
    /// The request's version.
    pub api_version: i16,
    /// The kind of batch to write: transactional for TxnOffsetCommit, otherwise plain.
    pub batch: BatchKind,
}

impl CommitOffsets {
    /// The producer whose transaction includes these offsets.
    pub(crate) fn producer_id(&self) -> Option<i64> {
        match self.batch {
            BatchKind::Transactional { producer_id, .. } => Some(producer_id),
            BatchKind::Plain | BatchKind::Marker(_) => None,
        }
    }

    /// Whether the sender understands STALE_MEMBER_EPOCH and GROUP_ID_NOT_FOUND.
    pub(crate) fn knows_member_epochs(&self) -> bool {
        self.api_version >= if self.producer_id().is_some() { TXN_TOPIC_ID_VERSION } else { 9 }
    }

    pub(crate) fn has_no_member_identity(&self) -> bool {
        self.generation_id < 0 && self.member_id.is_empty() && self.group_instance_id.is_none()
    }
}

/// The offset to commit for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitPartition {
    /// The partition's index.
    pub partition: i32,
    /// Whether the partition exists in the cluster metadata.
    pub exists: bool,
    /// The next offset to read.
    pub offset: i64,
    /// Epoch of the last record read, -1 when unknown.
    pub leader_epoch: i32,
    /// Arbitrary client metadata that is stored with the offset.
    pub metadata: String,
}

/// One group of an OffsetFetch request.
#[derive(Clone, Debug, PartialEq)]
pub struct FetchOffsets {
    /// The group id. As in Kafka, it may be the empty string.
    pub group_id: Name,
    /// The partitions to fetch; `None` requests all offsets of the group.
    pub topics: Option<Vec<TopicPartitions<i32>>>,
    /// Wait for commits in flight, and report the offsets of open transactions as unstable
    /// (KIP-447).
    pub require_stable: bool,
    /// The member id and epoch, from a member that uses the consumer protocol.
    pub member: Option<(Name, i32)>,
}

/// An OffsetDelete request.
#[derive(Clone, Debug, PartialEq)]
pub struct DeleteOffsets {
    pub group_id: Name,
    /// The partitions whose offsets are deleted.
    pub topics: Vec<TopicPartitions<i32>>,
}

/// A DescribeGroups request.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribeGroups {
    pub group_ids: Vec<Name>,
    /// The DescribeGroups version. From 6 on, an unknown group is an error. Earlier versions
    /// describe it as `Dead` (KIP-1043).
    pub api_version: i16,
}

/// The filters of a ListGroups request.
#[derive(Clone, Debug, PartialEq)]
pub struct ListGroups {
    /// The states to list, case-insensitive; empty means all (KIP-518).
    pub states: Vec<Name>,
    /// The group types to list, case-insensitive; empty means all (KIP-848).
    pub types: Vec<Name>,
}

impl Request {
    pub fn error_reply(&self, error: GroupError) -> Reply {
        match self {
            Self::Join(join) => Reply::Join(JoinReply::failed(join.member_id.clone(), error)),
            Self::Sync(_) => Reply::Sync(Err(error)),
            Self::Heartbeat(_) if error == GroupError::CoordinatorLoadInProgress => {
                Reply::Heartbeat(Ok(()))
            }
            Self::Heartbeat(_) => Reply::Heartbeat(Err(error)),
            // Kafka returns an error per member if the group is unknown, and a top-level error
            // otherwise.
            Self::Leave(leave) if error == GroupError::UnknownMemberId => {
                let left =
                    leave.members.iter().map(|member| MemberLeaveResult::new(member, Err(error)));
                Reply::Leave(Ok(left.collect()))
            }
            Self::Leave(_) => Reply::Leave(Err(error)),
            Self::CommitOffsets(commit) => {
                let rejected = |partition: &CommitPartition| PartitionResult {
                    partition: partition.partition,
                    result: Err(if partition.exists { error } else { GroupError::UnknownTopic }),
                };
                Reply::CommitOffsets(
                    commit.topics.iter().map(|topic| topic.map(rejected)).collect(),
                )
            }
            // Consumers before 3.9 treat COORDINATOR_NOT_AVAILABLE as fatal here. NOT_COORDINATOR
            // makes them look up the coordinator and retry.
            Self::FetchOffsets(_) if error == GroupError::CoordinatorNotAvailable => {
                Reply::FetchOffsets(Err(GroupError::NotCoordinator))
            }
            Self::FetchOffsets(_) => Reply::FetchOffsets(Err(error)),
            Self::DeleteOffsets(_) => Reply::DeleteOffsets(Err(error)),
            Self::DeleteGroups(ids) => {
                Reply::DeleteGroups(ids.iter().map(|id| (id.clone(), Err(error))).collect())
            }
            Self::DescribeGroups(describe) => Reply::DescribeGroups(
                describe.group_ids.iter().map(|id| (id.clone(), Err(error))).collect(),
            ),
            Self::ListGroups(_) => Reply::ListGroups(Err(error)),
            Self::ConsumerHeartbeat(_) => Reply::ConsumerHeartbeat(Err(error)),
            Self::DescribeConsumerGroups(ids) => Reply::DescribeConsumerGroups(
                ids.iter().map(|id| (id.clone(), Err(error))).collect(),
            ),
            Self::WriteMarker(_) => Reply::WriteMarker(Err(error)),
            Self::DescribeShareGroups(ids) => {
                Reply::DescribeShareGroups(ids.iter().map(|id| (id.clone(), Err(error))).collect())
            }
            Self::ListSharePartitions(_) => Reply::ListSharePartitions(Err(error)),
            Self::ResetShareOffsets(_) => Reply::ResetShareOffsets(Err(error)),
            Self::DeleteShareOffsets(_) => Reply::DeleteShareOffsets(Err(error)),
            Self::StreamsHeartbeat(..) => Reply::StreamsHeartbeat(Err(error.into())),
            Self::DescribeStreamsGroup(_) => Reply::DescribeStreamsGroup(Err(error)),
        }
    }

    /// Returns the group id of a join, sync, heartbeat or leave request, and the id of the member
    /// whose session the request renews, if any. `None` for other requests.
    pub(crate) fn group_and_member_id(&self) -> Option<(&Name, Option<&Name>)> {
        match self {
            Self::Join(Join { group_id, member_id, .. })
            | Self::Sync(Sync { group_id, member_id, .. })
            | Self::Heartbeat(Heartbeat { group_id, member_id, .. })
            | Self::ConsumerHeartbeat(ConsumerHeartbeat { group_id, member_id, .. }) => {
                Some((group_id, Some(member_id)))
            }
            Self::StreamsHeartbeat(group_id, it) => Some((group_id, Some(&it.member_id))),
            Self::Leave(leave) => Some((&leave.group_id, None)),
            _ => None,
        }
    }

    /// Whether the request counts as a write, and is rejected when too many writes are in flight.
    pub(crate) fn may_write(&self) -> bool {
        match self {
            Self::Join(_)
            | Self::Sync(_)
            | Self::CommitOffsets(_)
            | Self::DeleteOffsets(_)
            | Self::WriteMarker(_)
            | Self::ResetShareOffsets(_)
            | Self::DeleteShareOffsets(_)
            | Self::DeleteGroups(_) => true,
            // Count a heartbeat against the limit on writes in flight only if it joins the group.
            // Existing members must be able to renew their sessions, and a consumer group has at
            // most one write in flight anyway.
            Self::ConsumerHeartbeat(heartbeat) => heartbeat.member_epoch == JOIN_EPOCH,
            Self::StreamsHeartbeat(_, heartbeat) => heartbeat.member_epoch == JOIN_EPOCH,
            // LeaveGroup frees resources, so exempt it from the limit on writes in flight.
            Self::Leave(_)
            | Self::Heartbeat(_)
            | Self::FetchOffsets(_)
            | Self::DescribeGroups(_)
            | Self::DescribeConsumerGroups(_)
            | Self::DescribeShareGroups(_)
            | Self::DescribeStreamsGroup(_)
            | Self::ListSharePartitions(_)
            | Self::ListGroups(_) => false,
        }
    }
}
