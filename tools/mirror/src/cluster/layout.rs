//! A cluster's topics and the leaders of their partitions.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use admin_client::snapshot::{MetadataSnapshot, Topic, metadata_request};
use futures::future::try_join_all;
use kafka::ErrorCode;
use kafka::messages::{MetadataRequest, MetadataResponse};
use metadata::{TopicPartition, Uuid};
use mirror_protocol::PartitionId;

use super::Cluster;
use crate::error::{MirrorError, Result, check};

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
    pub(crate) fn name(&self) -> TopicPartition {
        TopicPartition::new(self.topic.clone(), self.id.index)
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
        let metadata = MetadataSnapshot::of(&self.ask_any(&metadata_request(topics)).await?);
        self.pool.learn_brokers(&metadata);
        let topics = metadata.topics.into_iter().filter_map(|(name, topic)| {
            metadata::control::check_topic_name(&name).ok()?;
            Some((name, topic_layout(&topic)?))
        });
        Ok(Layout { topics: topics.collect() })
    }

    /// What every broker knows about a topic, or `None` from those that do not know it. One broker
    /// alone may have stale metadata, but then it lists another that has not.
    pub(crate) async fn topic_on_all_brokers(
        &self,
        name: &str,
    ) -> Result<Vec<Option<TopicLayout>>> {
        let request = metadata_request(Some(&[name]));
        self.pool.learn_brokers(&MetadataSnapshot::without_topics(&self.ask_any(&request).await?));
        let responses =
            try_join_all(self.broker_ids().into_iter().map(|it| self.call(it, &request))).await?;
        let read = |response: &MetadataResponse| {
            let topic = response.topics.iter().find(|it| it.name.as_deref() == Some(name));
            let topic = topic.ok_or(MirrorError::incomplete_response(self.side))?;
            if topic.error_code == ErrorCode::UnknownTopicOrPartition.code() {
                return Ok(None);
            }
            check(self.side, format_args!("describe topic {name}"), topic.error_code)?;
            topic_layout(&Topic::of(topic))
                .map(Some)
                .ok_or(MirrorError::incomplete_response(self.side))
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
        let request = MetadataRequest {
            include_topic_authorized_operations: true,
            ..metadata_request(Some(topics))
        };
        let topics = self.ask_any(&request).await?.topics.into_iter();
        Ok(topics
            .filter_map(|it| Some((it.name?.to_string(), it.topic_authorized_operations)))
            .collect())
    }
}

/// `None` unless the topic is described completely.
fn topic_layout(topic: &Topic) -> Option<TopicLayout> {
    let mut leaders = vec![Leader::NONE; topic.partitions.len()];
    for it in &topic.partitions {
        let broker = it.leader.unwrap_or(Leader::NONE.broker);
        *leaders.get_mut(usize::try_from(it.index).ok()?)? =
            Leader { broker, epoch: it.leader_epoch };
    }
    (!leaders.is_empty()).then_some(TopicLayout {
        id: topic.id,
        is_internal: topic.internal,
        leaders,
    })
}
