//! Builds the replies to DescribeGroups and ListGroups.

use bytes::Bytes;
use coordinator_state::ClusterMetadataView;

use crate::Name;
use crate::config::GroupType;
use crate::coordinator::Coordinator;
use crate::group::{ClassicGroup, ClassicGroupState};
use crate::member::Member;
use crate::reply::{DescribedGroup, DescribedMember, GroupError, ListedGroup, Reply};
use crate::request::{DescribeGroups, ListGroups};

/// The first DescribeGroups version in which an unknown group is an error (KIP-1043).
const GROUP_ID_NOT_FOUND_VERSION: i16 = 6;

impl Coordinator {
    pub(crate) fn describe_classic_groups(&self, request: &DescribeGroups) -> Reply {
        let describe = |id: &Name| match self.groups.get(id) {
            Some(group) => Ok(describe_group(group)),
            None if request.api_version < GROUP_ID_NOT_FOUND_VERSION => Ok(DescribedGroup {
                state: ClassicGroupState::Dead.as_str(),
                protocol_type: Name::default(),
                protocol_name: Name::default(),
                members: Vec::new(),
            }),
            None if self.has_group(id) => Err(GroupError::NotAClassicGroup),
            None => Err(GroupError::GroupIdNotFound),
        };
        Reply::DescribeGroups(
            request.group_ids.iter().map(|id| (id.clone(), describe(id))).collect(),
        )
    }

    pub(crate) fn describe_consumer_groups(
        &self,
        ids: &[Name],
        cluster: &dyn ClusterMetadataView,
    ) -> Reply {
        let describe = |id| {
            Ok(self.modern_group(id, GroupType::Consumer)?.describe(&self.context.config, cluster))
        };
        Reply::DescribeConsumerGroups(ids.iter().map(|id| (id.clone(), describe(id))).collect())
    }

    pub(crate) fn list_groups(&self, request: &ListGroups) -> Reply {
        let is_wanted = |it: &ListedGroup| {
            passes_filter(&request.types, it.group_type) && passes_filter(&request.states, it.state)
        };
        Reply::ListGroups(Ok(self.all_groups().filter(is_wanted).collect()))
    }

    pub(crate) fn all_groups(&self) -> impl Iterator<Item = ListedGroup> {
        let classic = self.groups.values().map(|group| ListedGroup {
            group_id: group.id.clone(),
            protocol_type: group.protocol_type.clone().unwrap_or_default(),
            group_type: "classic",
            state: group.state.as_str(),
            members: group.members.len(),
        });
        classic.chain(self.modern_groups.values().map(|group| ListedGroup {
            group_id: group.id.clone(),
            protocol_type: group.group_type.name().into(),
            group_type: group.group_type.name(),
            state: group.state_name(),
            members: group.member_count(),
        }))
    }
}

fn describe_group(group: &ClassicGroup) -> DescribedGroup {
    // Report the protocol only for a stable group: during a rebalance, members may no longer
    // support it.
    let protocol_name =
        group.protocol_name.clone().filter(|_| group.state == ClassicGroupState::Stable);
    let members = group.members.values();
    DescribedGroup {
        state: group.state.as_str(),
        protocol_type: group.protocol_type.clone().unwrap_or_default(),
        protocol_name: protocol_name.clone().unwrap_or_default(),
        members: members.map(|member| describe_member(member, protocol_name.as_ref())).collect(),
    }
}

fn describe_member(member: &Member, protocol_name: Option<&Name>) -> DescribedMember {
    DescribedMember {
        member_id: member.id.clone(),
        group_instance_id: member.group_instance_id.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        metadata: protocol_name.map_or_else(Bytes::new, |name| member.metadata(name)),
        assignment: member.assignment.clone(),
    }
}

/// Whether `value` passes a ListGroups filter, ignoring case and surrounding whitespace. An empty
/// filter matches every value.
fn passes_filter(filter: &[Name], value: &str) -> bool {
    filter.is_empty() || filter.iter().any(|wanted| wanted.trim().eq_ignore_ascii_case(value))
}
