//! Converts Kafka protocol messages to group coordinator requests, and the coordinator's replies to
//! Kafka responses.

mod consumer;
mod offsets;
mod share;
mod streams;
mod transactions;

use bytes::Bytes;
use kafka::messages::describe_groups::DescribedGroupMember;
use kafka::messages::join_group::JoinGroupResponseMember;
use kafka::messages::leave_group::MemberResponse;
use kafka::messages::list_groups::ListedGroup as WireListedGroup;
use kafka::messages::{
    DescribeGroupsRequest, HeartbeatRequest, HeartbeatResponse, JoinGroupRequest,
    JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse, ListGroupsRequest,
    ListGroupsResponse, SyncGroupRequest, SyncGroupResponse, delete_groups, describe_groups,
};
use kafka::{ErrorCode, Str};
use uuid::Uuid;

use crate::records::{to_name, to_wire_string};
use crate::reply::{
    DescribedGroup, GroupError, JoinReply, ListedGroup, MemberLeaveResult, SyncSuccess,
};
use crate::request::{Heartbeat, Join, Leave, LeavingMember, ListGroups, Protocol, Sync};
use crate::{ClassicGroupState, Name};

pub use consumer::{
    consumer_heartbeat_response, convert_consumer_heartbeat, described_consumer_group,
};
pub use coordinator_state::Topic;
pub use offsets::{
    GroupOffsetFetch, commit_offsets_response, convert_offset_commit_request,
    convert_offset_delete_request, convert_offset_fetch_request, delete_offsets_response,
    fetch_offsets_response, offset_fetch_response_group,
};
pub use share::{
    convert_share_heartbeat, described_share_group, error_fields, share_heartbeat_response,
};
pub use streams::{convert_streams_heartbeat, streams_heartbeat_response};
pub use transactions::{convert_txn_offset_commit_request, txn_commit_offsets_response};

/// The client that sent a request.
#[derive(Clone, Copy, Debug)]
pub struct Client<'a> {
    /// The client id from the request header; empty if the header has none.
    pub id: &'a str,
    /// The peer's address with a leading slash, as Kafka writes it: `/127.0.0.1`.
    pub host: &'a str,
}

impl From<GroupError> for ErrorCode {
    fn from(error: GroupError) -> Self {
        match error {
            GroupError::CoordinatorLoadInProgress => Self::CoordinatorLoadInProgress,
            GroupError::CoordinatorNotAvailable => Self::CoordinatorNotAvailable,
            GroupError::NotCoordinator => Self::NotCoordinator,
            GroupError::InvalidGroupId => Self::InvalidGroupId,
            GroupError::InvalidSessionTimeout => Self::InvalidSessionTimeout,
            GroupError::InconsistentGroupProtocol => Self::InconsistentGroupProtocol,
            GroupError::UnknownMemberId => Self::UnknownMemberId,
            GroupError::MemberIdRequired => Self::MemberIdRequired,
            GroupError::IllegalGeneration => Self::IllegalGeneration,
            GroupError::RebalanceInProgress => Self::RebalanceInProgress,
            GroupError::FencedInstanceId => Self::FencedInstanceId,
            GroupError::GroupMaxSizeReached => Self::GroupMaxSizeReached,
            GroupError::GroupIdNotFound => Self::GroupIdNotFound,
            GroupError::NonEmptyGroup => Self::NonEmptyGroup,
            GroupError::GroupSubscribedToTopic => Self::GroupSubscribedToTopic,
            GroupError::UnknownTopic => Self::UnknownTopicOrPartition,
            GroupError::OffsetMetadataTooLarge => Self::OffsetMetadataTooLarge,
            GroupError::MessageTooLarge => Self::MessageTooLarge,
            GroupError::UnknownServerError => Self::UnknownServerError,
            GroupError::InvalidRequest(_) => Self::InvalidRequest,
            GroupError::FencedMemberEpoch => Self::FencedMemberEpoch,
            GroupError::StaleMemberEpoch => Self::StaleMemberEpoch,
            GroupError::UnreleasedInstanceId => Self::UnreleasedInstanceId,
            GroupError::UnsupportedAssignor => Self::UnsupportedAssignor,
            GroupError::UnsupportedVersion => Self::UnsupportedVersion,
            GroupError::NotAConsumerGroup => Self::GroupIdNotFound,
            GroupError::NotAShareGroup => Self::GroupIdNotFound,
            GroupError::NotAStreamsGroup => Self::GroupIdNotFound,
            GroupError::HasShareState => Self::CoordinatorLoadInProgress,
            GroupError::NotAClassicGroup => Self::GroupIdNotFound,
            GroupError::CannotUpgrade(_) => Self::GroupIdNotFound,
            GroupError::InvalidProducerEpoch => Self::InvalidProducerEpoch,
            GroupError::InvalidTxnState => Self::InvalidTxnState,
            GroupError::TransactionCoordinatorFenced => Self::TransactionCoordinatorFenced,
        }
    }
}

/// Converts a JoinGroup request. `new_member_uuid` must be newly generated for each request.
pub fn convert_join_request(
    request: &JoinGroupRequest,
    api_version: i16,
    client: Client<'_>,
    new_member_uuid: Uuid,
) -> Join {
    let protocols = request.protocols.iter().map(|protocol| Protocol {
        name: to_name(&protocol.name),
        metadata: detached_copy(&protocol.metadata),
    });
    Join {
        group_id: to_name(&request.group_id),
        member_id: to_name(&request.member_id),
        group_instance_id: request.group_instance_id.as_ref().map(to_name),
        client_id: Name::from(client.id),
        client_host: Name::from(client.host),
        new_member_uuid,
        session_timeout_ms: request.session_timeout_ms,
        // Version 0 has no rebalance timeout, so the session timeout is used.
        rebalance_timeout_ms: match api_version {
            0 => request.session_timeout_ms,
            _ => request.rebalance_timeout_ms,
        },
        protocol_type: to_name(&request.protocol_type),
        protocols: protocols.collect(),
        reason: request.reason.as_ref().map(to_name),
        api_version,
    }
}

/// Builds the JoinGroup response.
pub fn join_response(reply: &JoinReply, api_version: i16) -> JoinGroupResponse {
    let mut response =
        JoinGroupResponse { member_id: to_wire_string(&reply.member_id), ..Default::default() };
    match &reply.result {
        Err(error) => {
            response.error_code = error_code_of(Err(*error));
            response.protocol_name = (api_version < 7).then(Str::new);
        }
        Ok(joined) => {
            response.generation_id = joined.generation_id;
            response.protocol_type = joined.protocol_type.as_ref().map(to_wire_string);
            response.protocol_name = joined.protocol_name.as_ref().map(to_wire_string);
            if api_version < 7 {
                response.protocol_name.get_or_insert_default();
            }
            response.leader = to_wire_string(&joined.leader);
            response.skip_assignment = joined.skip_assignment;
            let members = joined.members.iter().map(|member| JoinGroupResponseMember {
                member_id: to_wire_string(&member.member_id),
                group_instance_id: member.group_instance_id.as_ref().map(to_wire_string),
                metadata: member.metadata.clone(),
            });
            response.members = members.collect();
        }
    }
    response
}

pub fn convert_sync_request(request: &SyncGroupRequest, api_version: i16) -> Sync {
    let assignments = request.assignments.iter();
    Sync {
        group_id: to_name(&request.group_id),
        generation_id: request.generation_id,
        member_id: to_name(&request.member_id),
        group_instance_id: request.group_instance_id.as_ref().map(to_name),
        protocol_type: request.protocol_type.as_ref().map(to_name),
        protocol_name: request.protocol_name.as_ref().map(to_name),
        assignments: assignments
            .map(|assignment| {
                (to_name(&assignment.member_id), detached_copy(&assignment.assignment))
            })
            .collect(),
        api_version,
    }
}

/// Builds the SyncGroup response.
pub fn sync_response(reply: &Result<SyncSuccess, GroupError>) -> SyncGroupResponse {
    match reply {
        Err(error) => {
            SyncGroupResponse { error_code: error_code_of(Err(*error)), ..Default::default() }
        }
        Ok(synced) => SyncGroupResponse {
            protocol_type: synced.protocol_type.as_ref().map(to_wire_string),
            protocol_name: synced.protocol_name.as_ref().map(to_wire_string),
            assignment: synced.assignment.clone(),
            ..Default::default()
        },
    }
}

pub fn convert_heartbeat_request(request: &HeartbeatRequest) -> Heartbeat {
    Heartbeat {
        group_id: to_name(&request.group_id),
        generation_id: request.generation_id,
        member_id: to_name(&request.member_id),
        group_instance_id: request.group_instance_id.as_ref().map(to_name),
    }
}

/// Builds the Heartbeat response.
pub fn heartbeat_response(reply: Result<(), GroupError>) -> HeartbeatResponse {
    HeartbeatResponse { error_code: error_code_of(reply), ..Default::default() }
}

/// Converts a LeaveGroup request. Versions 0 to 2 name a single member.
pub fn convert_leave_request(request: &LeaveGroupRequest, api_version: i16) -> Leave {
    let members = match api_version {
        ..=2 => vec![LeavingMember {
            member_id: to_name(&request.member_id),
            group_instance_id: None,
            reason: None,
        }],
        _ => {
            let members = request.members.iter().map(|member| LeavingMember {
                member_id: to_name(&member.member_id),
                group_instance_id: member.group_instance_id.as_ref().map(to_name),
                reason: member.reason.as_ref().map(to_name),
            });
            members.collect()
        }
    };
    Leave { group_id: to_name(&request.group_id), members }
}

/// Builds the LeaveGroup response.
pub fn leave_response(
    reply: &Result<Vec<MemberLeaveResult>, GroupError>,
    api_version: i16,
) -> LeaveGroupResponse {
    let mut response = LeaveGroupResponse::default();
    match reply {
        Err(error) => response.error_code = error_code_of(Err(*error)),
        Ok(members) if api_version <= 2 => {
            response.error_code = members.first().map_or(0, |member| error_code_of(member.result));
        }
        Ok(members) => {
            let members = members.iter().map(|member| MemberResponse {
                member_id: to_wire_string(&member.member_id),
                group_instance_id: member.group_instance_id.as_ref().map(to_wire_string),
                error_code: error_code_of(member.result),
            });
            response.members = members.collect();
        }
    }
    response
}

/// Builds one group of the DeleteGroups response.
pub fn delete_group_result(
    group_id: &Name,
    result: Result<(), GroupError>,
) -> delete_groups::DeletableGroupResult {
    delete_groups::DeletableGroupResult {
        group_id: to_wire_string(group_id),
        error_code: error_code_of(result),
        error_message: result.err().map(|error| error_message(group_id, error)),
    }
}

/// Builds one group of the DescribeGroups response. The broker adds the authorized operations.
pub fn described_group(
    group_id: &Name,
    result: &Result<DescribedGroup, GroupError>,
) -> describe_groups::DescribedGroup {
    let mut response = describe_groups::DescribedGroup {
        group_id: to_wire_string(group_id),
        ..Default::default()
    };
    match result {
        Err(error @ (GroupError::GroupIdNotFound | GroupError::NotAClassicGroup)) => {
            response.error_code = error_code_of(Err(*error));
            response.error_message = Some(error_message(group_id, *error));
            response.group_state = Str::from_static(ClassicGroupState::Dead.as_str());
        }
        Err(error) => response.error_code = error_code_of(Err(*error)),
        Ok(group) => {
            response.group_state = Str::from_static(group.state);
            response.protocol_type = to_wire_string(&group.protocol_type);
            response.protocol_data = to_wire_string(&group.protocol_name);
            let members = group.members.iter().map(|member| DescribedGroupMember {
                member_id: to_wire_string(&member.member_id),
                group_instance_id: member.group_instance_id.as_ref().map(to_wire_string),
                client_id: to_wire_string(&member.client_id),
                client_host: to_wire_string(&member.client_host),
                member_metadata: member.metadata.clone(),
                member_assignment: member.assignment.clone(),
            });
            response.members = members.collect();
        }
    }
    response
}

/// The group ids of a DescribeGroups request. The broker routes each one to the coordinator of its
/// `__consumer_offsets` partition.
pub fn group_ids_to_describe(request: &DescribeGroupsRequest) -> Vec<Name> {
    request.groups.iter().map(to_name).collect()
}

/// Converts a ListGroups request. The broker sends the result to the coordinator of every
/// `__consumer_offsets` partition that it leads.
pub fn convert_list_groups_request(request: &ListGroupsRequest) -> ListGroups {
    ListGroups {
        states: request.states_filter.iter().map(to_name).collect(),
        types: request.types_filter.iter().map(to_name).collect(),
    }
}

/// Builds the ListGroups response from all groups that this broker coordinates.
pub fn list_groups_response(groups: &[ListedGroup]) -> ListGroupsResponse {
    let groups = groups.iter().map(|group| WireListedGroup {
        group_id: to_wire_string(&group.group_id),
        protocol_type: to_wire_string(&group.protocol_type),
        group_state: Str::from_static(group.state),
        group_type: Str::from_static(group.group_type),
    });
    ListGroupsResponse { groups: groups.collect(), ..Default::default() }
}

/// Returns a group's error message for a response. Keep the wording, because tools match on it.
fn error_message(group_id: &str, error: GroupError) -> Str {
    // Truncate the group id, so that the message stays within the protocol's maximum string length.
    let group_id = &group_id[..group_id.floor_char_boundary(1_000)];
    Str::from(match error {
        GroupError::GroupIdNotFound => format!("Group {group_id} not found."),
        GroupError::NotAClassicGroup => format!("Group {group_id} is not a classic group."),
        GroupError::NotAConsumerGroup => format!("Group {group_id} is not a consumer group."),
        GroupError::NotAShareGroup => format!("Group {group_id} is not a share group."),
        GroupError::NotAStreamsGroup => format!("Group {group_id} is not a streams group."),
        _ => error.to_string(),
    })
}

fn error_code_of(result: Result<(), GroupError>) -> i16 {
    result.map_or_else(|error| ErrorCode::from(error) as i16, |()| 0)
}

/// Copies the bytes. A slice would keep the whole request frame in memory for as long as the member
/// exists.
fn detached_copy(bytes: &Bytes) -> Bytes {
    Bytes::copy_from_slice(bytes)
}
