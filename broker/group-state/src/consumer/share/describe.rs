//! A share group as ShareGroupDescribe shows it.

use coordinator_state::ClusterMetadataView;
use kafka::Str;
use kafka::messages::share_group_describe::{Assignment, DescribedGroup, Member, TopicPartitions};

use crate::assignor::Assignor;
use crate::by_topic;
use crate::consumer::ModernGroup;
use crate::records::to_wire_string;

impl ModernGroup {
    pub(crate) fn describe_share_group(&self, cluster: &dyn ClusterMetadataView) -> DescribedGroup {
        let members = self.state.members.iter().map(|(id, member)| {
            let current = self.state.current_assignment(id);
            let topics = by_topic(current.owned()).filter_map(|(topic_id, partitions)| {
                let topic_name = to_wire_string(&cluster.topic_by_id(topic_id)?.name);
                Some(TopicPartitions { topic_id, topic_name, partitions })
            });
            Member {
                member_id: to_wire_string(id),
                rack_id: member.rack_id.as_ref().map(to_wire_string),
                member_epoch: current.epoch,
                client_id: to_wire_string(&member.client_id),
                client_host: to_wire_string(&member.client_host),
                subscribed_topic_names: member.topics.iter().map(to_wire_string).collect(),
                assignment: Assignment { topic_partitions: topics.collect() },
            }
        });
        DescribedGroup {
            group_id: to_wire_string(&self.id),
            group_state: Str::from_static(self.state_name()),
            group_epoch: self.state.epoch(),
            assignment_epoch: self.described_assignment_epoch(),
            assignor_name: Str::from_static(Assignor::Simple.name()),
            members: members.collect(),
            ..DescribedGroup::default()
        }
    }
}
