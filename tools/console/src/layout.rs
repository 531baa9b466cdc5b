//! Brokers, topics, partitions and leaders, from a Metadata response.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka::messages::MetadataResponse;
use kafka::messages::metadata::{MetadataResponsePartition, MetadataResponseTopic};
use uuid::Uuid;

/// A topic name and a partition index.
pub(crate) type TopicPartition = (Arc<str>, i32);

/// A snapshot of the cluster's brokers, topics and partition leaders.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct MetadataSnapshot {
    pub cluster_id: Option<String>,
    /// The live brokers.
    pub brokers: BTreeMap<i32, Broker>,
    pub topics: BTreeMap<Arc<str>, Topic>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Broker {
    /// The broker's address, as `HOST:PORT`.
    pub address: String,
    pub rack: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Topic {
    pub id: Uuid,
    /// Whether it is an internal topic.
    pub internal: bool,
    /// The topic's partitions, sorted by index.
    pub partitions: Vec<Partition>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Partition {
    pub index: i32,
    pub leader: Option<i32>,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
}

impl MetadataSnapshot {
    pub(crate) fn of(response: &MetadataResponse) -> Self {
        let brokers = response.brokers.iter().map(|it| {
            let address = format!("{}:{}", it.host, it.port);
            (it.node_id, Broker { address, rack: it.rack.as_ref().map(ToString::to_string) })
        });
        // Skip topics with an error, such as those being created or deleted.
        let topics = response.topics.iter().filter(|it| it.error_code == 0);
        let topics = topics.filter_map(|it| Some((it.name.as_deref()?.into(), Topic::of(it))));
        Self {
            cluster_id: response.cluster_id.as_ref().map(ToString::to_string),
            brokers: brokers.collect(),
            topics: topics.collect(),
        }
    }

    /// Every partition with the name of its topic.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = (&Arc<str>, &Partition)> {
        let topics = self.topics.iter();
        topics.flat_map(|(name, topic)| topic.partitions.iter().map(move |it| (name, it)))
    }

    pub(crate) fn partition(&self, place: &TopicPartition) -> Option<&Partition> {
        let partitions = &self.topics.get(&place.0)?.partitions;
        partitions.iter().find(|it| it.index == place.1)
    }
}

impl Topic {
    fn of(response: &MetadataResponseTopic) -> Self {
        let mut partitions: Vec<Partition> =
            response.partitions.iter().map(Partition::of).collect();
        partitions.sort_by_key(|it| it.index);
        Self { id: response.topic_id, internal: response.is_internal, partitions }
    }
}

impl Partition {
    fn of(response: &MetadataResponsePartition) -> Self {
        Self {
            index: response.partition_index,
            leader: Some(response.leader_id).filter(|id| *id >= 0),
            replicas: response.replica_nodes.clone(),
            isr: response.isr_nodes.clone(),
        }
    }

    pub(crate) fn is_under_replicated(&self) -> bool {
        self.isr.len() < self.replicas.len()
    }
}
