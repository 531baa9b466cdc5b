//! Streams groups: their members, with the partitions that each one's active tasks read.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use kafka::ErrorCode;
use kafka::messages::streams_group_describe::{Assignment, Subtopology, TaskIds};
use kafka::messages::{
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, StreamsGroupHeartbeatRequest,
};
use serde::Serialize;

use super::{Group, Member, Reconciliation, found_unless_other_type};
use crate::Destination::GroupCoordinator;
use crate::share_consumer::LEAVE_EPOCH;
use crate::{Client, PartitionName, RoutedResponse, check_error_code};

/// The group type of streams groups.
pub const STREAMS: &str = "streams";

/// A stream thread's tasks, named as Kafka Streams names them: `SUBTOPOLOGY_PARTITION`.
#[derive(Clone, Debug, Serialize)]
pub struct StreamTasks {
    pub process_id: String,
    pub active_tasks: Vec<String>,
    pub standby_tasks: Vec<String>,
}

impl Client {
    /// `None` if there is no streams group of this name.
    pub(super) async fn describe_streams_group(&mut self, group: &str) -> Result<Option<Group>> {
        let request =
            StreamsGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
        let code =
            |it: &StreamsGroupDescribeResponse| it.groups.first().map_or(0, |it| it.error_code);
        let routed = self.call_with_retries(GroupCoordinator(group), &request, code).await;
        let Some(RoutedResponse { broker: coordinator, response, .. }) =
            found_unless_other_type(routed, code)?
        else {
            return Ok(None);
        };
        let found = response.groups.first().context("the response does not include the group")?;
        let what = format!("cannot describe group '{group}'");
        check_error_code(what, found.error_code, found.error_message.as_deref())?;
        let subtopologies = found.topology.iter().flat_map(|it| &it.subtopologies).flatten();
        let inputs = self.partition_counts_of_inputs(subtopologies.collect()).await?;
        let members = found.members.iter().map(|member| Member {
            id: member.member_id.to_string(),
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            partitions: partitions_read(&member.assignment, &inputs),
            instance_id: member.instance_id.as_deref().map(str::to_owned),
            reconciliation: Some(Reconciliation {
                protocol: STREAMS,
                epoch: member.member_epoch,
                target_partitions: partitions_read(&member.target_assignment, &inputs),
            }),
            tasks: Some(StreamTasks {
                process_id: member.process_id.to_string(),
                active_tasks: task_names(&member.assignment.active_tasks),
                standby_tasks: task_names(&member.assignment.standby_tasks),
            }),
        });
        Ok(Some(Group {
            group: group.to_owned(),
            state: found.group_state.to_string(),
            group_type: STREAMS,
            protocol: found.assignor_name.as_deref().unwrap_or("sticky").to_owned(),
            coordinator,
            members: members.collect(),
            offsets: Vec::new(),
            lag: 0,
        }))
    }

    async fn partition_counts_of_inputs(&mut self, all: Vec<&Subtopology>) -> Result<Inputs> {
        let names = |it: &Subtopology| {
            let repartitioned = it.repartition_source_topics.iter().map(|topic| &topic.name);
            Vec::from_iter(it.source_topics.iter().chain(repartitioned).map(ToString::to_string))
        };
        let metadata =
            self.metadata(Some(&Vec::from_iter(all.iter().flat_map(|it| names(it))))).await?;
        let counts: BTreeMap<&str, usize> = (metadata.topics.iter())
            .filter_map(|it| Some((it.name.as_deref()?, it.partitions.len())))
            .collect();
        let counted = |name: String| Some((counts.get(&*name).copied()?, name));
        let inputs = all.iter().map(|it| {
            (it.subtopology_id.to_string(), names(it).into_iter().filter_map(counted).collect())
        });
        Ok(inputs.collect())
    }

    /// Sends each member's last heartbeat for it, because no request removes a member of a streams group.
    pub(super) async fn remove_streams_members(&mut self, described: &Group) -> Result<()> {
        let group = described.group.as_str();
        for member in &described.members {
            let request = StreamsGroupHeartbeatRequest {
                group_id: group.into(),
                member_id: member.id.as_str().into(),
                member_epoch: LEAVE_EPOCH,
                ..Default::default()
            };
            let call =
                self.call_with_retries(GroupCoordinator(group), &request, |it| it.error_code);
            let code = call.await?.response.error_code;
            if code != ErrorCode::UnknownMemberId.code() {
                check_error_code(format!("cannot remove a member of group '{group}'"), code, None)?;
            }
        }
        Ok(())
    }
}

/// For each subtopology, the partition counts and names of the topics that it reads.
type Inputs = BTreeMap<String, Vec<(usize, String)>>;

/// An input may have fewer partitions than its subtopology has tasks.
fn partitions_read(assignment: &Assignment, inputs: &Inputs) -> Vec<PartitionName> {
    let partitions = assignment.active_tasks.iter().flat_map(|tasks| {
        inputs.get(&*tasks.subtopology_id).into_iter().flatten().flat_map(|(count, topic)| {
            let existing = tasks.partitions.iter().filter(|it| (**it as usize) < *count);
            existing.map(|partition| (topic.clone(), *partition))
        })
    });
    partitions.collect()
}

fn task_names(tasks: &[TaskIds]) -> Vec<String> {
    let names = tasks.iter().flat_map(|it| {
        it.partitions.iter().map(|partition| format!("{}_{partition}", it.subtopology_id))
    });
    names.collect()
}
