//! Rejects requests that are invalid, too large or over a limit, before any group is accessed.

use crate::Name;
use crate::config::{Config, GroupType};
use crate::reply::GroupError;
use crate::request::{
    CommitOffsets, ConsumerHeartbeat, JOIN_EPOCH, Join, Request, STATIC_LEAVE_EPOCH, Sync,
};

/// The maximum length in bytes of a name, such as a group id. Records store a string's length as an
/// `i16`, and the limit leaves space for the UUID suffix of a generated member id.
pub(crate) const NAME_BYTES_MAX: usize =
    i16::MAX as usize - "-01234567-89ab-cdef-0123-456789abcdef".len();
/// From this version on, SyncGroup must name its protocol (KIP-559).
const PROTOCOL_REQUIRED_VERSION: i16 = 5;

/// Validates a request and checks it against the group coordinator's limits.
pub(crate) fn check_admission(
    request: &Request,
    config: &Config,
    writes_in_flight: usize,
) -> Result<(), GroupError> {
    if writes_in_flight >= config.writes_in_flight_max && request.may_write() {
        return Err(GroupError::CoordinatorNotAvailable);
    }
    match request {
        Request::Join(join) => validate_join(join, config),
        Request::Sync(sync) => validate_sync(sync),
        Request::Heartbeat(heartbeat) => validate_group_id(&heartbeat.group_id),
        Request::Leave(leave) => validate_group_id(&leave.group_id),
        Request::DeleteOffsets(delete) => validate_group_id(&delete.group_id),
        Request::CommitOffsets(commit) => validate_commit_name_lengths(commit),
        Request::ConsumerHeartbeat(heartbeat) => validate_consumer_heartbeat(heartbeat, config),
        Request::StreamsHeartbeat(group_id, _) => first_problem([
            (is_blank(group_id), "the group id is empty"),
            (group_id.len() > NAME_BYTES_MAX, "the group id is too long"),
        ]),
        Request::ListSharePartitions(group_id) | Request::DescribeStreamsGroup(group_id) => {
            validate_group_id(group_id)
        }
        Request::ResetShareOffsets(reset) => validate_group_id(&reset.group_id),
        Request::DeleteShareOffsets(delete) => validate_group_id(&delete.group_id),
        Request::FetchOffsets(_)
        | Request::DescribeShareGroups(_)
        | Request::DescribeConsumerGroups(_)
        | Request::WriteMarker(_)
        | Request::DeleteGroups(_)
        | Request::DescribeGroups(_)
        | Request::ListGroups(_) => Ok(()),
    }
}

fn validate_group_id(group_id: &Name) -> Result<(), GroupError> {
    if group_id.is_empty() || group_id.len() > NAME_BYTES_MAX {
        return Err(GroupError::InvalidGroupId);
    }
    Ok(())
}

fn validate_join(join: &Join, config: &Config) -> Result<(), GroupError> {
    validate_group_id(&join.group_id)?;
    let bounds = config.group_min_session_timeout_ms..=config.group_max_session_timeout_ms;
    if !bounds.contains(&join.session_timeout_ms) {
        return Err(GroupError::InvalidSessionTimeout);
    }
    let protocols = join.protocols.iter();
    let bytes = protocols.map(|protocol| protocol.name.len() + protocol.metadata.len());
    let names = [&join.client_id, &join.client_host, &join.protocol_type];
    let mut names = names.into_iter().chain(&join.group_instance_id);
    let mut protocols = join.protocols.iter();
    if bytes.sum::<usize>() > config.member_metadata_bytes_max
        || names.any(|name| name.len() > NAME_BYTES_MAX)
        || protocols.any(|protocol| protocol.name.len() > NAME_BYTES_MAX)
    {
        return Err(GroupError::MessageTooLarge);
    }
    Ok(())
}

fn validate_sync(sync: &Sync) -> Result<(), GroupError> {
    let is_protocol_missing = sync.protocol_type.is_none() || sync.protocol_name.is_none();
    if sync.api_version >= PROTOCOL_REQUIRED_VERSION && is_protocol_missing {
        return Err(GroupError::InconsistentGroupProtocol);
    }
    validate_group_id(&sync.group_id)
}

fn validate_consumer_heartbeat(
    request: &ConsumerHeartbeat,
    config: &Config,
) -> Result<(), GroupError> {
    let (epoch, joins) = (request.member_epoch, request.member_epoch == JOIN_EPOCH);
    let topics = request.topics.iter().flat_map(|topics| topics.iter());
    let mut names = [&request.group_id, &request.member_id, &request.client_id]
        .into_iter()
        .chain([&request.instance_id, &request.rack_id, &request.pattern].into_iter().flatten())
        .chain(topics.clone());
    let requires_topics = match request.group_type {
        GroupType::Consumer | GroupType::Streams => false,
        GroupType::Share => true,
    };
    first_problem([
        (is_blank(&request.member_id) && epoch != STATIC_LEAVE_EPOCH, "the member id is empty"),
        (is_blank(&request.group_id), "the group id is empty"),
    ])?;
    first_problem(member_problems(epoch, &request.instance_id, &request.rack_id))?;
    first_problem([
        (
            joins && requires_topics && topics.clone().next().is_none(),
            "a join requires a subscription",
        ),
        (
            joins && !request.has_all_fields(),
            "a join requires a rebalance timeout, a subscription and a partition list",
        ),
        (
            joins && request.owned.as_ref().is_some_and(|it| !it.is_empty()),
            "a member that joins must not own partitions",
        ),
        (names.any(|name| name.len() > NAME_BYTES_MAX), "an id or a topic name is too long"),
        (
            topics.map(|it| it.len() + 1).sum::<usize>() > config.member_metadata_bytes_max,
            "the subscription is too large",
        ),
    ])?;
    let is_enabled = |name: &str| config.consumer.assignors.iter().any(|it| it.name() == name);
    if !request.assignor.as_deref().is_none_or(is_enabled) {
        return Err(GroupError::UnsupportedAssignor);
    }
    Ok(())
}

/// The problems that the heartbeat of any modern group can have.
pub(crate) fn member_problems(
    epoch: i32,
    instance_id: &Option<Name>,
    rack_id: &Option<Name>,
) -> [(bool, &'static str); 4] {
    [
        (instance_id.as_ref().is_some_and(is_blank), "the instance id is empty"),
        (rack_id.as_ref().is_some_and(is_blank), "the rack id is empty"),
        (epoch < STATIC_LEAVE_EPOCH, "the member epoch is less than -2"),
        (
            epoch == STATIC_LEAVE_EPOCH && instance_id.is_none(),
            "member epoch -2 requires an instance id",
        ),
    ]
}

/// Rejects a request with the first of the problems that applies.
pub(crate) fn first_problem(
    problems: impl IntoIterator<Item = (bool, &'static str)>,
) -> Result<(), GroupError> {
    let found = problems.into_iter().find(|(applies, _)| *applies);
    found.map_or(Ok(()), |(_, problem)| Err(GroupError::InvalidRequest(problem)))
}

fn is_blank(name: &Name) -> bool {
    name.trim().is_empty()
}

fn validate_commit_name_lengths(commit: &CommitOffsets) -> Result<(), GroupError> {
    // Check only the length: like Kafka, accept the empty group id that old clients commit with.
    if commit.group_id.len() > NAME_BYTES_MAX {
        return Err(GroupError::InvalidGroupId);
    }
    let is_too_long = |topic: &Name| topic.len() > NAME_BYTES_MAX;
    if commit.topics.iter().any(|topic| is_too_long(&topic.topic)) {
        return Err(GroupError::MessageTooLarge);
    }
    Ok(())
}
