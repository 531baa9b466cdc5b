//! The metadata image as shards see it.

use coordinator::{Cluster, Topic};
use metadata::{ClusterImage, ConfigResource, Uuid};

pub(super) struct ImageView<'a>(pub(super) &'a ClusterImage);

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
        self.0.configs.get(&ConfigResource::Group(group_id.into()))?.get(key).map(String::as_str)
    }

    fn feature(&self, name: &str) -> i16 {
        self.0.feature_levels.as_ref().map_or(0, |levels| levels.level(name))
    }
}

fn topic(topic: &metadata::Topic) -> Topic {
    Topic { name: topic.name.clone(), id: topic.id, partitions: topic.partitions }
}
