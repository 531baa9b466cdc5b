//! A consumer group as ConsumerGroupDescribe and ListGroups show it.

use coordinator_state::ClusterMetadataView;
use kafka::Str;
use kafka::messages::consumer_group_describe::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};

use super::ModernGroup;
use crate::config::{Config, GroupType};
use crate::records::to_wire_string;
use crate::{Partitions, by_topic};

const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

impl ModernGroup {
    pub(crate) fn member_count(&self) -> usize {
        self.streams.as_ref().map_or(self.state.members.len(), |it| it.state().members.len())
    }

    pub(crate) fn state_name(&self) -> &'static str {
        let state = &self.state;
        match self.group_type {
            _ if self.is_empty() => "Empty",
            GroupType::Streams => {
                self.streams.as_ref().map_or("Dead", |it| it.state().state_name())
            }
            GroupType::Share => "Stable",
            GroupType::Consumer if state.epoch() > state.assignment_epoch() => "Assigning",
            GroupType::Consumer if state.is_stable() => "Stable",
            GroupType::Consumer => "Reconciling",
        }
    }

    /// An empty group has nothing to assign, so its assignment is always current.
    pub(super) fn described_assignment_epoch(&self) -> i32 {
        if self.is_empty() { self.state.epoch() } else { self.state.assignment_epoch() }
    }

    pub(crate) fn describe(
        &self,
        config: &Config,
        cluster: &dyn ClusterMetadataView,
    ) -> DescribedGroup {
        let members = self.state.members.iter().map(|(id, member)| {
            let current = self.state.current_assignment(id);
            Member {
                member_id: to_wire_string(id),
                instance_id: member.instance_id.as_ref().map(to_wire_string),
                rack_id: member.rack_id.as_ref().map(to_wire_string),
                member_epoch: current.epoch,
                client_id: to_wire_string(&member.client_id),
                client_host: to_wire_string(&member.client_host),
                subscribed_topic_names: member.topics.iter().map(to_wire_string).collect(),
                subscribed_topic_regex: Some(
                    member.pattern.as_ref().map(to_wire_string).unwrap_or_default(),
                ),
                assignment: assignment(&current.owned().copied().collect(), cluster),
                target_assignment: assignment(&self.state.target_assignment(id), cluster),
                member_type: if member.classic.is_some() {
                    CLASSIC_MEMBER
                } else {
                    CONSUMER_MEMBER
                },
            }
        });
        DescribedGroup {
            group_id: to_wire_string(&self.id),
            group_state: Str::from_static(self.state_name()),
            group_epoch: self.state.epoch(),
            assignment_epoch: self.described_assignment_epoch(),
            assignor_name: Str::from_static(self.preferred_assignor(config).name()),
            members: members.collect(),
            ..DescribedGroup::default()
        }
    }
}

fn assignment(partitions: &Partitions, cluster: &dyn ClusterMetadataView) -> Assignment {
    let topics = by_topic(partitions).filter_map(|(topic_id, partitions)| {
        let topic_name = to_wire_string(&cluster.topic_by_id(topic_id)?.name);
        Some(TopicPartitions { topic_id, topic_name, partitions })
    });
    Assignment { topic_partitions: topics.collect() }
}
