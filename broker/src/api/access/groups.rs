//! The authorization rules for group membership, group administration and FindCoordinator.

use kafka::messages::*;
use kafka::{ErrorCode, Str};
use security::Operation::{ClusterAction, Delete, Describe, Read};
use security::ResourceType::Group;

use super::{
    Authorize, AuthorizeResult, RequestAuthorizer, allow_or_deny_request, append_denied,
    error_message, filter_response, remove_denied, require_group_read_and_recheck, requires,
};

requires!(HeartbeatRequest, |it, gate| gate.check_group(Read, &it.group_id));
requires!(LeaveGroupRequest, |it, gate| gate.check_group(Read, &it.group_id));
requires!(ConsumerGroupHeartbeatRequest, |it, gate| {
    let mut topics = it.subscribed_topic_names.iter().flatten();
    gate.check_group(Read, &it.group_id)
        .and_then(|()| topics.try_for_each(|name| gate.check_topic(Describe, name)))
});

impl Authorize for JoinGroupRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<JoinGroupResponse> {
        let version = gate.context.version;
        require_group_read_and_recheck(gate, &self.group_id, move |error| JoinGroupResponse {
            error_code: error.code(),
            protocol_name: (version < 7).then(Str::new),
            ..Default::default()
        })
    }
}

impl Authorize for SyncGroupRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<SyncGroupResponse> {
        require_group_read_and_recheck(gate, &self.group_id, |error| SyncGroupResponse {
            error_code: error.code(),
            ..Default::default()
        })
    }
}

impl Authorize for FindCoordinatorRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<FindCoordinatorResponse> {
        let check = |key: &Str| match self.key_type {
            0 => gate.check_group(Describe, key),
            1 => gate.check_transactional_id(Describe, key),
            _ => gate.check_cluster(ClusterAction),
        };
        if gate.context.version < 4 {
            return allow_or_deny_request(check(&self.key), |error| FindCoordinatorResponse {
                error_code: error.code(),
                error_message: error_message(error),
                node_id: -1,
                port: -1,
                ..Default::default()
            });
        }
        let coordinators = remove_denied(&mut self.coordinator_keys, check, |key, error| {
            find_coordinator::Coordinator {
                key: key.clone(),
                error_code: error.code(),
                error_message: error_message(error),
                node_id: -1,
                port: -1,
                ..Default::default()
            }
        });
        // Skip the handler if every coordinator key is denied, because the handler would
        // auto-create the coordinator's internal topic for an unauthorized client.
        if self.coordinator_keys.is_empty() {
            return Err(FindCoordinatorResponse { coordinators, ..Default::default() });
        }
        append_denied(coordinators, |response| &mut response.coordinators)
    }
}

impl Authorize for ListGroupsRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<ListGroupsResponse> {
        if gate.has_cluster_permission(Describe) {
            return Ok(None);
        }
        filter_response(|response: &mut ListGroupsResponse, gate| {
            response.groups.retain(|it| gate.can_describe(Group, &it.group_id));
        })
    }
}

impl Authorize for DescribeGroupsRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<DescribeGroupsResponse> {
        let denied = remove_denied(
            &mut self.groups,
            |id| gate.check_group(Describe, id),
            |id, error| describe_groups::DescribedGroup {
                group_id: id.clone(),
                error_code: error.code(),
                ..Default::default()
            },
        );
        let include_operations = self.include_authorized_operations;
        filter_response(move |response: &mut DescribeGroupsResponse, gate| {
            for group in
                response.groups.iter_mut().filter(|it| include_operations && it.error_code == 0)
            {
                group.authorized_operations = gate.authorized_operations(Group, &group.group_id);
            }
            response.groups.splice(..0, denied);
        })
    }
}

impl Authorize for ConsumerGroupDescribeRequest {
    fn authorize(
        &mut self,
        gate: &RequestAuthorizer,
    ) -> AuthorizeResult<ConsumerGroupDescribeResponse> {
        let denial = |id: &Str, error: ErrorCode| consumer_group_describe::DescribedGroup {
            group_id: id.clone(),
            error_code: error.code(),
            error_message: error_message(error),
            ..Default::default()
        };
        let denied =
            remove_denied(&mut self.group_ids, |id| gate.check_group(Describe, id), denial);
        let include_operations = self.include_authorized_operations;
        filter_response(move |response: &mut ConsumerGroupDescribeResponse, gate| {
            for group in response.groups.iter_mut().filter(|it| it.error_code == 0) {
                let visible = group
                    .members
                    .iter()
                    .flat_map(|member| [&member.assignment, &member.target_assignment])
                    .flat_map(|assignment| &assignment.topic_partitions)
                    .try_for_each(|it| gate.check_topic(Describe, &it.topic_name));
                if let Err(error) = visible {
                    *group = denial(&group.group_id, error);
                } else if include_operations {
                    group.authorized_operations =
                        gate.authorized_operations(Group, &group.group_id);
                }
            }
            response.groups.splice(..0, denied);
        })
    }
}

impl Authorize for DeleteGroupsRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<DeleteGroupsResponse> {
        let denied = remove_denied(
            &mut self.groups_names,
            |id| gate.check_group(Delete, id),
            |id, error| delete_groups::DeletableGroupResult {
                group_id: id.clone(),
                error_code: error.code(),
                error_message: None,
            },
        );
        append_denied(denied, |response| &mut response.results)
    }
}
