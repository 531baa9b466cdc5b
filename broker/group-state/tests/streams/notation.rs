//! Short notations for topologies and tasks, and a cluster to run them on.

use coordinator_state::{StaticClusterMetadata, Topic};
use group_state::streams::{
    CopartitionGroup, InternalTopic, Subtopology, TaskId, TaskRole, Tasks, Topology,
};
use uuid::Uuid;

/// Parses the notation of `topologies.txt`, which the README next to it describes.
pub(super) fn topology(text: &str) -> Topology {
    let subtopologies = text.split("; ").map(|part| {
        let mut words = part.split(' ');
        let mut it = Subtopology { id: words.next().unwrap().into(), ..Subtopology::default() };
        for word in words {
            match word.replace('@', "app-").split_once(':').unwrap() {
                ("in", name) => it.source_topics.push(name.into()),
                ("regex", pattern) => it.source_patterns.push(pattern.into()),
                ("out", name) => it.repartition_sinks.push(name.into()),
                ("from", topic) => it.repartition_sources.push(internal_topic(topic)),
                ("log", topic) => it.changelog_topics.push(internal_topic(topic)),
                ("co", indexes) => it.copartition_groups.push(copartition_group(indexes)),
                _ => panic!("unknown word {word}"),
            }
        }
        it
    });
    Topology { epoch: 0, subtopologies: subtopologies.collect() }
}

fn internal_topic(text: &str) -> InternalTopic {
    let (name, count) = text.split_once('=').unwrap_or((text, "0"));
    InternalTopic { name: name.into(), partitions: count.parse().unwrap(), ..Default::default() }
}

fn copartition_group(text: &str) -> CopartitionGroup {
    let indexes = |list: &str| list.split_terminator(',').map(|it| it.parse().unwrap()).collect();
    let (sources, repartitioned) = text.split_once('/').unwrap();
    CopartitionGroup {
        source_topics: indexes(sources),
        source_patterns: Vec::new(),
        repartition_sources: indexes(repartitioned),
    }
}

/// Parses tasks such as `0_1 s0_2`: a subtopology and a partition, after `s` for a standby.
pub(super) fn tasks(text: &str) -> Tasks {
    let replicas = text.split_whitespace().map(|word| {
        let role = if word.starts_with('s') { TaskRole::Standby } else { TaskRole::Active };
        let (subtopology, partition) = word.trim_start_matches('s').split_once('_').unwrap();
        TaskId::new(subtopology, partition.parse().unwrap()).in_role(role)
    });
    replicas.collect()
}

/// A cluster with the topics that Kafka had when it wrote the fixtures.
pub(super) fn cluster() -> StaticClusterMetadata {
    let mut cluster = StaticClusterMetadata::default();
    for (name, partitions) in [("two", 2), ("pair", 2), ("three", 3), ("five", 5)] {
        create_topic(&mut cluster, name, partitions);
    }
    cluster
}

pub(super) fn create_topic(cluster: &mut StaticClusterMetadata, name: &str, partitions: i32) {
    let last_id = cluster.topics.last().map_or(0, |it| it.id.as_u128());
    cluster.topics.push(Topic { name: name.into(), id: Uuid::from_u128(last_id + 1), partitions });
}
