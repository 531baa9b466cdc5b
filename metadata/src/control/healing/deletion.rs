//! What each broker deletes by itself, from the values of its file and the dynamic configs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::deletion::{self, DeletionOverrides, DeletionSettings};
use planner::{DeletesMore, DeletionRules};

use crate::{BrokerId, ClusterImage, Command, ConfigResource};

type Values = BTreeMap<String, String>;

/// The values of [`deletion::broker_keys`] that each broker was started with, and its broker epoch.
#[derive(Clone, Debug, Default)]
pub struct StaticSettings(BTreeMap<BrokerId, (i64, Arc<Values>)>);

impl StaticSettings {
    /// Keeps the first report of a broker epoch, because the values change only with a restart.
    pub fn record<'a>(
        &mut self,
        broker: BrokerId,
        epoch: i64,
        values: impl Iterator<Item = (&'a str, &'a str)>,
    ) {
        if self.0.get(&broker).is_none_or(|it| it.0 != epoch) {
            let known = values.filter(|(key, _)| deletion::broker_keys().any(|it| it == *key));
            let values = known.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
            self.0.insert(broker, (epoch, Arc::new(values)));
        }
    }

    pub fn forget_unregistered(&mut self, image: &ClusterImage) {
        self.0.retain(|id, _| image.brokers.contains_key(id));
    }

    /// `None` for a fenced broker, whose records may be gone, and whose file may be changing.
    fn in_force(&self, image: &ClusterImage, id: BrokerId) -> Option<DeletionSettings> {
        let broker = image.brokers.get(&id).filter(|it| !it.fenced)?;
        let (_, file) = self.0.get(&id).filter(|it| it.0 == broker.epoch)?;
        let dynamic = [ConfigResource::Broker(id), ConfigResource::BrokerDefault];
        let layers =
            Vec::from_iter(dynamic.iter().filter_map(|it| image.configs.get(it)).chain([file]));
        DeletionSettings::new(|key| layers.iter().find_map(|it| it.get(key)).map(String::as_str))
    }

    pub(super) fn are_complete(&self, image: &ClusterImage) -> bool {
        image.brokers.values().all(|it| it.fenced || self.in_force(image, it.id).is_some())
    }

    pub(super) fn rules(&self, image: &ClusterImage) -> DeletionRules {
        let known = image.brokers.keys().filter_map(|id| Some((*id, self.in_force(image, *id)?)));
        let mut rules = DeletionRules::new(known.collect());
        if rules.brokers_differ() {
            for (resource, values) in &image.configs {
                if let ConfigResource::Topic(topic) = resource {
                    let lookup = |key: &str| values.get(key).map(String::as_str);
                    rules.set_overrides(topic, DeletionOverrides::new(lookup));
                }
            }
        }
        rules
    }

    /// The first of the explicit assignments among `commands` whose new replica will lose data.
    pub fn find_harmful_assignment(
        &self,
        image: &ClusterImage,
        commands: &[Command],
    ) -> Option<DeletesMore> {
        let rules = self.rules(image);
        commands.iter().find_map(|command| {
            let Command::ReassignPartition { partition, replicas: Some(target) } = command else {
                return None;
            };
            let replicas = &image.partitions.get(partition)?.replicas;
            target.iter().find_map(|id| rules.check(&partition.topic, replicas, *id).err())
        })
    }

    /// For each broker that is no target for some partition, the reason for the first such topic.
    pub fn brokers_that_delete_more(&self, image: &ClusterImage) -> Vec<DeletesMore> {
        let (rules, mut found) = (self.rules(image), BTreeMap::new());
        if !rules.brokers_differ() {
            return Vec::new();
        }
        for topic in image.topics.keys() {
            let assignments =
                BTreeSet::from_iter(image.partitions_of(topic).map(|it| &it.replicas[..]));
            for &id in image.brokers.keys() {
                if !found.contains_key(&id) {
                    let reason = assignments.iter().find_map(|it| rules.check(topic, it, id).err());
                    found.extend(reason.map(|it| (id, it)));
                }
            }
        }
        found.into_values().collect()
    }
}
