//! A streams group as StreamsGroupDescribe shows it.

use std::collections::BTreeMap;

use coordinator_state::ClusterMetadataView;
use kafka::Str;
use kafka::messages::streams_group_describe as described;

use super::StreamsGroup;
use crate::Name;
use crate::records::to_wire_string;
use crate::stream_task::{TaskReplica, TaskRole, by_subtopology};
use crate::streams::change::Member;
use crate::topology::{InternalTopic, Topology};

impl StreamsGroup {
    /// Apart from the members' task offsets, the result depends only on the records and the topics.
    pub fn describe(
        &self,
        group_id: &Name,
        cluster: &dyn ClusterMetadataView,
    ) -> described::DescribedGroup {
        let state = &self.state;
        let members = state.members.iter().map(|(id, it)| self.describe_member(id, it));
        described::DescribedGroup {
            group_id: to_wire_string(group_id),
            group_state: Str::from_static(state.state_name()),
            group_epoch: state.epoch(),
            assignment_epoch: state.assignment_epoch(),
            // Java's admin client fails without a topology.
            topology: Some(topology(&state.topology.clone().unwrap_or_default(), cluster)),
            members: members.collect(),
            assignor_name: Some(Str::from_static("sticky")),
            ..Default::default()
        }
    }

    fn describe_member(&self, id: &Name, member: &Member) -> described::Member {
        let current = self.state.current_assignment(id);
        let offsets = self.task_offsets.get(id).into_iter().flat_map(|it| it.iter());
        let offsets = offsets.map(|(task, offset)| described::TaskOffset {
            subtopology_id: to_wire_string(&task.subtopology),
            partition: task.partition,
            offset: *offset,
        });
        described::Member {
            member_id: to_wire_string(id),
            member_epoch: current.epoch,
            instance_id: member.instance_id.as_ref().map(to_wire_string),
            rack_id: member.rack_id.as_ref().map(to_wire_string),
            client_id: to_wire_string(&member.client_id),
            client_host: to_wire_string(&member.client_host),
            topology_epoch: member.topology_epoch,
            process_id: to_wire_string(&member.process_id),
            user_endpoint: (member.endpoint.as_ref())
                .map(|it| described::Endpoint { host: to_wire_string(&it.host), port: it.port }),
            client_tags: member.client_tags.iter().map(|(key, it)| key_value(key, it)).collect(),
            task_offsets: offsets.collect(),
            assignment: assignment(current.assigned.keys()),
            target_assignment: assignment(self.state.target_assignment(id).iter()),
            ..Default::default()
        }
    }
}

/// Internal topics have their derived partition counts, once the source topics allow that.
fn topology(topology: &Topology, cluster: &dyn ClusterMetadataView) -> described::Topology {
    let derived: BTreeMap<Name, i32> =
        topology.configure(cluster).map(|it| it.internal_partitions).unwrap_or_default();
    let topic = |it: &InternalTopic| described::TopicInfo {
        name: to_wire_string(&it.name),
        partitions: derived.get(&it.name).copied().unwrap_or(it.partitions),
        replication_factor: it.replication_factor,
        topic_configs: it.configs.iter().map(|(key, value)| key_value(key, value)).collect(),
    };
    let subtopologies = topology.subtopologies.iter().map(|it| described::Subtopology {
        subtopology_id: to_wire_string(&it.id),
        source_topics: it.source_topics.iter().map(to_wire_string).collect(),
        repartition_sink_topics: it.repartition_sinks.iter().map(to_wire_string).collect(),
        state_changelog_topics: it.changelog_topics.iter().map(topic).collect(),
        repartition_source_topics: it.repartition_sources.iter().map(topic).collect(),
    });
    described::Topology { epoch: topology.epoch, subtopologies: Some(subtopologies.collect()) }
}

fn assignment<'a>(tasks: impl Iterator<Item = &'a TaskReplica> + Clone) -> described::Assignment {
    let [active_tasks, standby_tasks, warmup_tasks] = TaskRole::ALL.map(|role| {
        let ids = by_subtopology(tasks.clone(), role).map(|(id, partitions)| described::TaskIds {
            subtopology_id: to_wire_string(id),
            partitions,
        });
        ids.collect()
    });
    described::Assignment { active_tasks, standby_tasks, warmup_tasks }
}

fn key_value(key: &Name, value: &Name) -> described::KeyValue {
    described::KeyValue { key: to_wire_string(key), value: to_wire_string(value) }
}
