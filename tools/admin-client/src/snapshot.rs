//! Brokers, topics, partitions and leaders, from a Metadata response.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka::messages::metadata::{
    MetadataRequestTopic, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka::messages::{MetadataRequest, MetadataResponse};
use uuid::Uuid;

/// A snapshot of the cluster's brokers, topics and partition leaders.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MetadataSnapshot {
    pub cluster_id: Option<String>,
    /// The live brokers.
    pub brokers: BTreeMap<i32, Broker>,
    pub topics: BTreeMap<Arc<str>, Topic>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Broker {
    /// The broker's address, as `HOST:PORT`.
    pub address: String,
    pub rack: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Topic {
    pub id: Uuid,
    /// Whether it is an internal topic.
    pub internal: bool,
    /// The topic's partitions, sorted by index.
    pub partitions: Vec<Partition>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Partition {
    pub index: i32,
    pub leader: Option<i32>,
    pub leader_epoch: i32,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
}

impl MetadataSnapshot {
    /// Skips topics with an error, such as those being created or deleted.
    pub fn of(response: &MetadataResponse) -> Self {
        let topics = response.topics.iter().filter(|it| it.error_code == 0);
        let topics = topics.filter_map(|it| Some((it.name.as_deref()?.into(), Topic::of(it))));
        Self { topics: topics.collect(), ..Self::without_topics(response) }
    }

    /// Reads only the cluster id and the brokers.
    pub fn without_topics(response: &MetadataResponse) -> Self {
        let brokers = response.brokers.iter().filter_map(|it| {
            let rack = it.rack.as_ref().map(ToString::to_string);
            Some((it.node_id, Broker { address: address_of(it)?, rack }))
        });
        let cluster_id = response.cluster_id.as_ref().map(ToString::to_string);
        Self { cluster_id, brokers: brokers.collect(), topics: BTreeMap::new() }
    }

    /// Every partition with the name of its topic.
    pub fn partitions(&self) -> impl Iterator<Item = (&Arc<str>, &Partition)> {
        let topics = self.topics.iter();
        topics.flat_map(|(name, topic)| topic.partitions.iter().map(move |it| (name, it)))
    }

    pub fn partition(&self, (topic, index): &(impl AsRef<str>, i32)) -> Option<&Partition> {
        let partitions = &self.topics.get(topic.as_ref())?.partitions;
        partitions.iter().find(|it| it.index == *index)
    }
}

impl Topic {
    pub fn of(response: &MetadataResponseTopic) -> Self {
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
            leader_epoch: response.leader_epoch,
            replicas: response.replica_nodes.clone(),
            isr: response.isr_nodes.clone(),
        }
    }

    pub fn is_under_replicated(&self) -> bool {
        self.isr.len() < self.replicas.len()
    }
}

/// A request for `topics`, or for all topics if `None`. It creates none.
pub fn metadata_request<S: AsRef<str>>(topics: Option<&[S]>) -> MetadataRequest {
    let by_name =
        |name: &S| MetadataRequestTopic { name: Some(name.as_ref().into()), ..Default::default() };
    MetadataRequest {
        topics: topics.map(|topics| topics.iter().map(by_name).collect()),
        allow_auto_topic_creation: false,
        ..Default::default()
    }
}

/// The broker's `HOST:PORT`, or `None` if its port is invalid.
pub(crate) fn address_of(broker: &MetadataResponseBroker) -> Option<String> {
    Some(config::address::format_host_port(&broker.host, broker.port.try_into().ok()?))
}
