//! The metadata image as shards see it.

use coordinator_state::{Cluster, Topic};
use metadata::{ClusterImage, ConfigResource, TopicPartition, Uuid};

/// The cluster metadata image, and the internal topic partition of the shard that reads it.
pub(super) struct ImageView<'a>(pub(super) &'a ClusterImage, pub(super) &'a TopicPartition);

impl Cluster for ImageView<'_> {
    fn topic(&self, name: &str) -> Option<Topic> {
        self.0.topics.get(name).map(|it| topic(it))
    }

    fn topic_by_id(&self, id: Uuid) -> Option<Topic> {
        self.0.topic_by_id(&id).map(|it| topic(it))
    }

    fn topics(&self) -> Box<dyn Iterator<Item = Topic> + '_> {
        Box::new(self.0.topics.values().map(|it| topic(it)))
    }

    fn group_config(&self, group_id: &str, key: &str) -> Option<&str> {
        let get = |resource, key: &str| self.0.configs.get(&resource)?.get(key).map(String::as_str);
        get(ConfigResource::Group(group_id.into()), key).or_else(|| {
            let (key, coordinator) =
                (format!("group.{key}"), self.0.partitions.get(self.1)?.leader?);
            get(ConfigResource::Broker(coordinator), &key)
                .or(get(ConfigResource::BrokerDefault, &key))
        })
    }

    fn feature(&self, name: &str) -> i16 {
        self.0.feature_levels.as_ref().map_or(0, |levels| levels.level(name))
    }
}

fn topic(topic: &metadata::Topic) -> Topic {
    Topic { name: topic.name.clone(), id: topic.id, partitions: topic.partitions }
}
