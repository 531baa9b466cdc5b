//! The view of the cluster metadata that the coordinators get.

use coordinator_state::{ClusterMetadataView, Topic};
use metadata::{ClusterImage, ConfigResource, DeletionCause, TopicPartition, Uuid};

use crate::other_clocks::OtherClocks;

/// A coordinator's view of the cluster: the metadata image, the internal topic partition that the
/// coordinator serves, and the other brokers' clocks.
pub(super) struct ImageView<'a>(
    pub(super) &'a ClusterImage,
    pub(super) &'a TopicPartition,
    pub(super) &'a OtherClocks,
);

impl ClusterMetadataView for ImageView<'_> {
    fn topic(&self, name: &str) -> Option<Topic> {
        self.0.topics.get(name).map(|it| topic(it))
    }

    fn topic_by_id(&self, id: Uuid) -> Option<Topic> {
        self.0.topic_by_id(&id).map(|it| topic(it))
    }

    fn topics(&self) -> Box<dyn Iterator<Item = Topic> + '_> {
        Box::new(self.0.topics.values().map(|it| topic(it)))
    }

    fn may_be_lost_in_recovery(&self, id: Uuid) -> bool {
        let mut proofs = self.0.deletion_proofs.values();
        self.0.was_recovered()
            && !proofs.any(|it| it.topic_id == id && it.cause == DeletionCause::TopicDeleted)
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

    fn retention_limit(&self, key: &'static str) -> Option<i64> {
        metadata::deletion_defaults::static_limit(self.0, key)
    }

    fn confirm_time_ms(&self, wall_ms: i64) -> i64 {
        self.2.confirm(wall_ms)
    }

    fn is_expiration_paused(&self) -> bool {
        metadata::backup::is_expiration_paused(self.0)
    }

    fn finalized_feature_level(&self, name: &str) -> i16 {
        self.0.feature_level(name)
    }
}

fn topic(topic: &metadata::Topic) -> Topic {
    Topic { name: topic.name.clone(), id: topic.id, partitions: topic.partitions }
}

#[cfg(test)]
mod tests {
    use metadata::{DeletionProof, Lineage, Record};

    use super::*;

    #[test]
    fn after_a_recovery_only_a_proof_shows_that_a_topic_was_deleted() {
        let (deleted, missing) = (Uuid::from_u128(1), Uuid::from_u128(2));
        let shard = TopicPartition { topic: "__consumer_offsets".into(), partition: 0 };
        for (recovered_generation, expected) in [(0, [false, false]), (3, [false, true])] {
            let image = ClusterImage::from_records(&[
                Record::Lineage(Lineage {
                    bootstrap_id: Uuid::nil(),
                    recovered_generation,
                    dropped_terms: 0,
                    terms: Vec::new(),
                }),
                Record::DeletionProof(DeletionProof {
                    sequence: 0,
                    topic_id: deleted,
                    cause: DeletionCause::TopicDeleted,
                }),
            ]);
            let clocks = OtherClocks::default();
            let view = ImageView(&image, &shard, &clocks);
            assert_eq!([deleted, missing].map(|id| view.may_be_lost_in_recovery(id)), expected);
        }
    }
}
