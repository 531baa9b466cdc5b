//! What a shard answers, and the errors it answers with.

use bytes::Bytes;
use coordinator_state::Refusal;
use kafka::messages::consumer_group_describe;

use crate::request::LeavingMember;
use crate::{Name, Partitions, TopicPartitions, WriteError};

/// The answer to the [`Request`](crate::Request) of the same name.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// See [`JoinReply`].
    Join(JoinReply),
    /// The member's share.
    Sync(Result<Synced, GroupError>),
    /// Alive and in the right generation, or not.
    Heartbeat(Result<(), GroupError>),
    /// What became of each member.
    Leave(Result<Vec<LeftMember>, GroupError>),
    /// What became of each partition.
    CommitOffsets(Vec<TopicPartitions<PartitionResult>>),
    /// The positions.
    FetchOffsets(Result<Vec<TopicPartitions<FetchedOffset>>, GroupError>),
    /// What became of each partition.
    DeleteOffsets(Result<Vec<TopicPartitions<PartitionResult>>, GroupError>),
    /// What became of each group.
    DeleteGroups(Vec<(Name, Result<(), GroupError>)>),
    /// Each group that was asked for.
    DescribeGroups(Vec<(Name, Result<DescribedGroup, GroupError>)>),
    /// This shard's groups that match.
    ListGroups(Result<Vec<ListedGroup>, GroupError>),
    ConsumerHeartbeat(Result<MemberStatus, GroupError>),
    DescribeConsumerGroups(
        Vec<(Name, Result<consumer_group_describe::DescribedGroup, GroupError>)>,
    ),
    WriteMarker(Result<(), GroupError>),
}

/// The reply to a heartbeat of the consumer protocol.
#[derive(Clone, Debug, PartialEq)]
pub struct MemberStatus {
    pub member_id: Name,
    pub member_epoch: i32,
    pub heartbeat_interval_ms: i32,
    /// The partitions that the member may consume; `None` if it already knows them.
    pub assignment: Option<Partitions>,
}

/// The answer to a join: the new generation, or an error together with the member id to use next.
#[derive(Clone, Debug, PartialEq)]
pub struct JoinReply {
    /// Given to new members here, with [`GroupError::MemberIdRequired`] as well.
    pub member_id: Name,
    /// The generation.
    pub result: Result<Joined, GroupError>,
}

/// A generation, as told to one member.
#[derive(Clone, Debug, PartialEq)]
pub struct Joined {
    /// Counts rebalances.
    pub generation_id: i32,
    /// What the members have in common.
    pub protocol_type: Option<Name>,
    /// The protocol that was voted for.
    pub protocol_name: Option<Name>,
    /// Who shares the work out.
    pub leader: Name,
    /// The leader keeps the present assignment instead of making one (KIP-814).
    pub skip_assignment: bool,
    /// Everybody, for the leader; nobody, for the others.
    pub members: Vec<JoinedMember>,
}

/// A member, as told to the leader.
#[derive(Clone, Debug, PartialEq)]
pub struct JoinedMember {
    /// Its id.
    pub member_id: Name,
    /// Set for static members.
    pub group_instance_id: Option<Name>,
    /// Its data for the protocol that was voted for.
    pub metadata: Bytes,
}

/// A member's share of the work.
#[derive(Clone, Debug, PartialEq)]
pub struct Synced {
    /// What the members have in common.
    pub protocol_type: Option<Name>,
    /// The protocol that was voted for.
    pub protocol_name: Option<Name>,
    /// Opaque to the coordinator.
    pub assignment: Bytes,
}

/// What became of a member that was to leave.
#[derive(Clone, Debug, PartialEq)]
pub struct LeftMember {
    /// As in the request.
    pub member_id: Name,
    /// As in the request.
    pub group_instance_id: Option<Name>,
    /// Gone, or why not.
    pub result: Result<(), GroupError>,
}

/// What became of one partition.
#[derive(Clone, Debug, PartialEq)]
pub struct PartitionResult {
    /// The partition's index.
    pub partition: i32,
    /// Done, or why not.
    pub result: Result<(), GroupError>,
}

/// A position.
#[derive(Clone, Debug, PartialEq)]
pub struct FetchedOffset {
    /// The partition's index.
    pub partition: i32,
    /// The next offset to read, -1 when none is known.
    pub offset: i64,
    /// Epoch of the last record read, -1 when unknown.
    pub leader_epoch: i32,
    /// What the client kept with it.
    pub metadata: String,
    /// An open transaction may change it, so it is withheld.
    pub is_unstable: bool,
}

/// A group, for DescribeGroups.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribedGroup {
    /// `Dead` for a group that does not exist (before version 6).
    pub state: &'static str,
    /// Empty when unknown.
    pub protocol_type: Name,
    /// The protocol in use, known while the group is stable.
    pub protocol_name: Name,
    /// Its members.
    pub members: Vec<DescribedMember>,
}

/// A member, for DescribeGroups.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribedMember {
    /// Its id.
    pub member_id: Name,
    /// Set for static members.
    pub group_instance_id: Option<Name>,
    /// The client's name for itself.
    pub client_id: Name,
    /// The client's address.
    pub client_host: Name,
    /// Known while the group is stable.
    pub metadata: Bytes,
    /// Its share of the work.
    pub assignment: Bytes,
}

/// A group, for ListGroups.
#[derive(Clone, Debug, PartialEq)]
pub struct ListedGroup {
    /// Its id.
    pub group_id: Name,
    /// Empty when unknown.
    pub protocol_type: Name,
    /// `classic` or `consumer`.
    pub group_type: &'static str,
    /// The two types have different states.
    pub state: &'static str,
}

/// Why a request is refused. Each stands for the Kafka error of the same name; the texts say what
/// a client does about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    /// Retry: the shard replays its log.
    #[error("the coordinator is loading the group: retry")]
    CoordinatorLoadInProgress,
    /// Retry: a write was not replicated in time, or too many wait.
    #[error("the coordinator cannot persist changes at the moment: retry")]
    CoordinatorNotAvailable,
    /// Ask again who coordinates the group.
    #[error("this broker does not coordinate the group: look the coordinator up again")]
    NotCoordinator,
    /// Give a group id.
    #[error("the group id must not be empty")]
    InvalidGroupId,
    /// Configure a session timeout within the broker's bounds.
    #[error("the session timeout is outside the range allowed by the broker")]
    InvalidSessionTimeout,
    /// Agree on a protocol with the other members.
    #[error("the member shares no protocol with the group")]
    InconsistentGroupProtocol,
    /// Join again without a member id.
    #[error("unknown member id: rejoin the group")]
    UnknownMemberId,
    /// Join again with the member id that comes with this error.
    #[error("rejoin with the assigned member id")]
    MemberIdRequired,
    /// Join again.
    #[error("the generation id is stale: rejoin the group")]
    IllegalGeneration,
    /// Join again.
    #[error("the group is rebalancing: rejoin the group")]
    RebalanceInProgress,
    /// Stop: another member has taken this instance id.
    #[error("another member took over this group instance id")]
    FencedInstanceId,
    /// Stop: the group (or the shard) is full.
    #[error("the group has reached its maximum size")]
    GroupMaxSizeReached,
    /// The group does not exist.
    #[error("the group does not exist")]
    GroupIdNotFound,
    /// Stop the group's members first.
    #[error("the group still has members")]
    NonEmptyGroup,
    /// Stop the group's consumers of this topic first.
    #[error("a consumer of the group is subscribed to the topic")]
    GroupSubscribedToTopic,
    /// The topic is gone, or another one has its name: look at the metadata again.
    #[error("the topic does not exist any more")]
    UnknownTopic,
    /// Commit less metadata.
    #[error("the metadata of an offset is too large")]
    OffsetMetadataTooLarge,
    /// Send less: it could not be persisted.
    #[error("the request exceeds the maximum record batch size")]
    MessageTooLarge,
    /// The log failed in a way that has no other name.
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

impl From<Refusal> for GroupError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Loading => Self::CoordinatorLoadInProgress,
            Refusal::NotAvailable => Self::CoordinatorNotAvailable,
            Refusal::NotCoordinator => Self::NotCoordinator,
        }
    }
}

impl JoinReply {
    pub(crate) fn failed(member_id: Name, error: GroupError) -> Self {
        Self { member_id, result: Err(error) }
    }
}

impl LeftMember {
    pub(crate) fn new(member: &LeavingMember, result: Result<(), GroupError>) -> Self {
        Self {
            member_id: member.member_id.clone(),
            group_instance_id: member.group_instance_id.clone(),
            result,
        }
    }
}

impl Reply {
    /// This answer as it must be when the write it depended on failed.
    pub(crate) fn fail(self, error: GroupError) -> Self {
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
        }
    }
}

/// Partitions that were refused for a reason of their own keep it.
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
