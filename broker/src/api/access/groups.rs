//! The authorization rules for group membership, group administration and FindCoordinator.

use kafka::messages::*;
use kafka::{ErrorCode, Str};
use security::Operation::{ClusterAction, Delete, Describe, Read};
use security::ResourceType::Group;

use super::{
    Access, Gate, Verdict, amend, append, message, remove_denied, require, require_membership,
    requires,
};

requires!(HeartbeatRequest, |it, gate| gate.group(Read, &it.group_id));
requires!(LeaveGroupRequest, |it, gate| gate.group(Read, &it.group_id));
requires!(ConsumerGroupHeartbeatRequest, |it, gate| {
    let mut topics = it.subscribed_topic_names.iter().flatten();
    gate.group(Read, &it.group_id)
        .and_then(|()| topics.try_for_each(|name| gate.topic(Describe, name)))
});

impl Access for JoinGroupRequest {
    fn authorize(&mut self, gate: &Gate) -> Verdict<JoinGroupResponse> {
        let version = gate.context.version;
        require_membership(gate, &self.group_id, move |error| JoinGroupResponse {
            error_code: error.code(),
            protocol_name: (version < 7).then(Str::new),
            ..Default::default()
        })
    }
}

impl Access for SyncGroupRequest {
    fn authorize(&mut self, gate: &Gate) -> Verdict<SyncGroupResponse> {
        require_membership(gate, &self.group_id, |error| SyncGroupResponse {
            error_code: error.code(),
            ..Default::default()
        })
    }
}

impl Access for FindCoordinatorRequest {
    fn authorize(&mut self, gate: &Gate) -> Verdict<FindCoordinatorResponse> {
        let check = |key: &Str| match self.key_type {
            0 => gate.group(Describe, key),
            1 => gate.transactional_id(Describe, key),
            _ => gate.cluster(ClusterAction),
        };
        if gate.context.version < 4 {
            return require(check(&self.key), |error| FindCoordinatorResponse {
                error_code: error.code(),
                error_message: message(error),
                node_id: -1,
                port: -1,
                ..Default::default()
            });
        }
        let coordinators = remove_denied(&mut self.coordinator_keys, check, |key, error| {
            find_coordinator::Coordinator {
                key: key.clone(),
                error_code: error.code(),
                error_message: message(error),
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
        append(coordinators, |response| &mut response.coordinators)
    }
}

impl Access for ListGroupsRequest {
    fn authorize(&mut self, gate: &Gate) -> Verdict<ListGroupsResponse> {
        if gate.has_on_cluster(Describe) {
            return Ok(None);
        }
        amend(|response: &mut ListGroupsResponse, gate| {
            response.groups.retain(|it| gate.can_describe(Group, &it.group_id));
        })
    }
}

impl Access for DescribeGroupsRequest {
    fn authorize(&mut self, gate: &Gate) -> Verdict<DescribeGroupsResponse> {
        let denied = remove_denied(
            &mut self.groups,
            |id| gate.group(Describe, id),
            |id, error| describe_groups::DescribedGroup {
                group_id: id.clone(),
                error_code: error.code(),
                ..Default::default()
            },
        );
        let include_operations = self.include_authorized_operations;
        amend(move |response: &mut DescribeGroupsResponse, gate| {
            for group in
                response.groups.iter_mut().filter(|it| include_operations && it.error_code == 0)
            {
                group.authorized_operations = gate.operations(Group, &group.group_id);
            }
            response.groups.splice(..0, denied);
        })
    }
}

impl Access for ConsumerGroupDescribeRequest {
    fn authorize(&mut self, gate: &Gate) -> Verdict<ConsumerGroupDescribeResponse> {
        let denial = |id: &Str, error: ErrorCode| consumer_group_describe::DescribedGroup {
            group_id: id.clone(),
            error_code: error.code(),
            error_message: message(error),
            ..Default::default()
        };
        let denied = remove_denied(&mut self.group_ids, |id| gate.group(Describe, id), denial);
        let include_operations = self.include_authorized_operations;
        amend(move |response: &mut ConsumerGroupDescribeResponse, gate| {
            for group in response.groups.iter_mut().filter(|it| it.error_code == 0) {
                let visible = group
                    .members
                    .iter()
                    .flat_map(|member| [&member.assignment, &member.target_assignment])
                    .flat_map(|assignment| &assignment.topic_partitions)
                    .try_for_each(|it| gate.topic(Describe, &it.topic_name));
                if let Err(error) = visible {
                    *group = denial(&group.group_id, error);
                } else if include_operations {
                    group.authorized_operations = gate.operations(Group, &group.group_id);
                }
            }
            response.groups.splice(..0, denied);
        })
    }
}

impl Access for DeleteGroupsRequest {
    fn authorize(&mut self, gate: &Gate) -> Verdict<DeleteGroupsResponse> {
        let denied = remove_denied(
            &mut self.groups_names,
            |id| gate.group(Delete, id),
            |id, error| delete_groups::DeletableGroupResult {
                group_id: id.clone(),
                error_code: error.code(),
            },
        );
        append(denied, |response| &mut response.results)
    }
}
