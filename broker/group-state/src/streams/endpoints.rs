//! Which endpoint has the state of which partitions, for interactive queries.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use super::state::StreamsGroupData;
use crate::Name;
use crate::stream_task::{TaskReplica, TaskRole};
use crate::streams_messages::{EndpointPartitions, Endpoints};
use crate::topology::ConfiguredTopology;

impl Endpoints {
    pub(super) fn new(state: &StreamsGroupData, topology: &ConfiguredTopology) -> Self {
        let members = state.members.iter().filter_map(|(id, member)| {
            let endpoint = member.endpoint.clone()?;
            let current = state.current_assignment(id);
            let (active, standby): (Vec<_>, Vec<_>) =
                current.assigned.keys().partition(|it| it.role == TaskRole::Active);
            let [active, standby] = [active, standby].map(|it| input_partitions(&it, topology));
            Some(EndpointPartitions { endpoint, active, standby })
        });
        let members = Vec::from_iter(members);
        let mut hasher = DefaultHasher::new();
        members.hash(&mut hasher);
        let epoch = if members.is_empty() { 0 } else { ((hasher.finish() >> 33) as i32).max(1) };
        Self { epoch, members }
    }
}

/// The partitions that sorted tasks read. An input may have fewer partitions than there are tasks.
fn input_partitions(
    tasks: &[&TaskReplica],
    topology: &ConfiguredTopology,
) -> BTreeMap<Name, BTreeSet<i32>> {
    let mut topics: BTreeMap<Name, BTreeSet<i32>> = BTreeMap::new();
    for tasks in tasks.chunk_by(|a, b| a.task.subtopology == b.task.subtopology) {
        let subtopology = topology.subtopologies.get(&tasks[0].task.subtopology);
        for (topic, count) in subtopology.iter().flat_map(|it| &it.inputs) {
            for partition in tasks.iter().map(|it| it.task.partition).take_while(|it| it < count) {
                topics.entry(topic.clone()).or_default().insert(partition);
            }
        }
    }
    topics
}
