//! A cluster's topics and the leaders of their partitions.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use futures::future::try_join_all;
use kafka::ErrorCode;
use kafka::messages::metadata::{MetadataRequestTopic, MetadataResponseTopic};
use kafka::messages::{MetadataRequest, MetadataResponse};
use metadata::Uuid;
use mirror_protocol::PartitionId;
use util::locks;

use super::Cluster;
use crate::error::{MirrorError, Result, check};

/// The most brokers that are believed, which bounds the connections.
const BROKERS_MAX: usize = 1_000;

pub(crate) type PartitionName = metadata::TopicPartition;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Layout {
    pub(crate) topics: BTreeMap<Arc<str>, TopicLayout>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TopicLayout {
    pub(crate) id: Uuid,
    pub(crate) is_internal: bool,
    /// By partition index.
    pub(crate) leaders: Vec<Leader>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Leader {
    /// Negative if the partition has no leader.
    pub(crate) broker: i32,
    pub(crate) epoch: i32,
}

impl Leader {
    pub(crate) const NONE: Self = Self { broker: -1, epoch: -1 };
}

/// A partition and its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Located {
    pub(crate) topic: Arc<str>,
    pub(crate) id: PartitionId,
    pub(crate) leader: Leader,
}

impl Located {
    pub(crate) fn name(&self) -> PartitionName {
        PartitionName::new(self.topic.clone(), self.id.index)
    }
}

impl fmt::Display for Located {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.id.index)
    }
}

impl Layout {
    /// The topic with this name, if it has this id.
    pub(crate) fn topic(&self, name: &str, id: Uuid) -> Option<&TopicLayout> {
        self.topics.get(name).filter(|it| it.id == id)
    }

    pub(crate) fn partitions_of(&self, name: &Arc<str>, id: Uuid) -> Option<Vec<Located>> {
        let located = |(index, leader): (i32, &Leader)| Located {
            topic: name.clone(),
            id: PartitionId { topic_id: id, index },
            leader: *leader,
        };
        Some((0..).zip(&self.topic(name, id)?.leaders).map(located).collect())
    }

    pub(crate) fn partition_count(&self) -> usize {
        self.topics.values().map(|it| it.leaders.len()).sum()
    }
}

impl Cluster {
    /// Sends a Metadata request for all topics. Omits those whose name is not a legal topic name, and
    /// the broker omits those on which the principal lacks Describe.
    pub(crate) async fn layout(&self) -> Result<Layout> {
        self.layout_of(None).await
    }

    /// Like [`Self::layout`], for some topics or all.
    pub(crate) async fn layout_of(&self, topics: Option<&[&str]>) -> Result<Layout> {
        let response = self.ask_any(&request(topics)).await?;
        self.learn_brokers(&response);
        let topics = response.topics.iter().filter_map(|topic| {
            let name = topic
                .name
                .as_deref()
                .filter(|it| metadata::control::check_topic_name(it).is_ok())?;
            Some((name.into(), topic_layout(topic)?))
        });
        Ok(Layout { topics: topics.collect() })
    }

    /// What every broker knows about a topic, or `None` from those that do not know it. One broker
    /// alone may have stale metadata, but then it lists another that has not.
    pub(crate) async fn topic_on_all_brokers(
        &self,
        name: &str,
    ) -> Result<Vec<Option<TopicLayout>>> {
        let request = request(Some(&[name]));
        self.learn_brokers(&self.ask_any(&request).await?);
        let responses =
            try_join_all(self.broker_ids().into_iter().map(|it| self.call(it, &request))).await?;
        let read = |response: &MetadataResponse| {
            let topic = response.topics.iter().find(|it| it.name.as_deref() == Some(name));
            let topic = topic.ok_or(MirrorError::incomplete_response(self.side))?;
            if topic.error_code == ErrorCode::UnknownTopicOrPartition.code() {
                return Ok(None);
            }
            check(self.side, format_args!("describe topic {name}"), topic.error_code)?;
            topic_layout(topic).map(Some).ok_or(MirrorError::incomplete_response(self.side))
        };
        match responses.is_empty() {
            true => Err(MirrorError::incomplete_response(self.side)),
            false => responses.iter().map(read).collect(),
        }
    }

    /// The bit field of the operations that this client may perform on each topic.
    pub(crate) async fn authorized_operations(
        &self,
        topics: &[&str],
    ) -> Result<BTreeMap<String, i32>> {
        let request =
            MetadataRequest { include_topic_authorized_operations: true, ..request(Some(topics)) };
        let topics = self.ask_any(&request).await?.topics.into_iter();
        Ok(topics
            .filter_map(|it| Some((it.name?.to_string(), it.topic_authorized_operations)))
            .collect())
    }

    fn learn_brokers(&self, response: &MetadataResponse) {
        let (mut state, brokers) = (locks::lock(&self.state), addresses(response));
        state.idle.retain(|address, _| brokers.values().any(|it| it == address));
        state.brokers = brokers;
    }
}

pub(super) fn addresses(response: &MetadataResponse) -> BTreeMap<i32, String> {
    let each = response.brokers.iter().take(BROKERS_MAX).filter_map(|it| {
        Some((it.node_id, config::address::format_host_port(&it.host, it.port.try_into().ok()?)))
    });
    each.collect()
}

fn request(topics: Option<&[&str]>) -> MetadataRequest {
    let named =
        |name: &&str| MetadataRequestTopic { name: Some((*name).into()), ..Default::default() };
    MetadataRequest {
        topics: topics.map(|it| it.iter().map(named).collect()),
        allow_auto_topic_creation: false,
        ..Default::default()
    }
}

/// `None` unless the topic is described completely.
fn topic_layout(topic: &MetadataResponseTopic) -> Option<TopicLayout> {
    let mut leaders = vec![Leader::NONE; topic.partitions.len()];
    for it in &topic.partitions {
        let leader = Leader { broker: it.leader_id, epoch: it.leader_epoch };
        *leaders.get_mut(usize::try_from(it.partition_index).ok()?)? = leader;
    }
    let layout = TopicLayout { id: topic.topic_id, is_internal: topic.is_internal, leaders };
    (topic.error_code == 0 && !layout.leaders.is_empty()).then_some(layout)
}
