//! Finds the tiers of partitions in an image.

use std::sync::Arc;

use uuid::Uuid;

use crate::{ClusterImage, Tier, TierName, TierState};

impl ClusterImage {
    /// The tier that a partition's log continues.
    pub fn tier_of(&self, topic_id: Uuid, partition: i32) -> Option<&Arc<Tier>> {
        let name = |id| TierName { topic_id, partition, id };
        self.tiers_between(name(Uuid::nil()), name(Uuid::max())).find(|it| it.is_attached())
    }

    /// The tiers of a topic, in every state.
    pub fn tiers_of(&self, topic_id: Uuid) -> impl Iterator<Item = &Arc<Tier>> {
        let name = |partition, id| TierName { topic_id, partition, id };
        self.tiers_between(name(i32::MIN, Uuid::nil()), name(i32::MAX, Uuid::max()))
    }

    fn tiers_between(&self, first: TierName, last: TierName) -> impl Iterator<Item = &Arc<Tier>> {
        self.tier_names.range(first..=last).filter_map(|name| self.tiers.get(&name.id))
    }

    pub fn partition_of_tier(&self, tier: &Tier) -> Option<&Arc<crate::Partition>> {
        self.partition(self.topic_names.get(&tier.topic_id)?, tier.partition)
    }
}

impl Tier {
    /// The record once it may be outdated. `image` has its partition.
    pub fn in_doubt(&self, image: &ClusterImage) -> Self {
        if self.state != TierState::Active {
            return self.clone();
        }
        let unclean_epoch = image.partition_of_tier(self).and_then(|it| it.unclean_epoch());
        let state = TierState::Unverified { unclean_epoch: unclean_epoch.unwrap_or(-1) };
        Self { state, ..self.clone() }
    }
}
