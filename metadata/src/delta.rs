//! Converts an image to records: a full snapshot, the delta to another image, and a hash.
//!
//! `records` and `delta` destructure the image exhaustively, so a new kind of metadata does not
//! compile until snapshots and deltas handle it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use sha2::{Digest, Sha256};

use crate::{
    Broker, ClientQuota, Cluster, ClusterImage, Config, ConfigResource, Controller, Feature,
    Mirror, ModeRecord, ProducerIds, Record, ResourceAcls, Topic, UserCredential, codec,
};

impl ClusterImage {
    /// The records that rebuild this image from an empty one. Every prefix is a valid state.
    pub fn records(&self) -> Vec<Record> {
        let Self {
            features,
            controllers,
            brokers,
            configs,
            mirrors,
            former_mirrors,
            tiers,
            partitions,
            topics,
            deletion_proofs,
            // Skip ACLs, credentials and quotas here: `security_delta` produces their records.
            acls: _,
            credentials: _,
            quotas: _,
            // Skip the cluster-wide values here: `singletons` produces their records.
            cluster_id: _,
            feature_levels: _,
            lineage: _,
            mode: _,
            bucket: _,
            producer_ids: _,
            last_broker_epoch: _,
            copied: _,
            // These fields need no records, because they are derived from the others.
            topic_names: _,
            tier_names: _,
            by_broker: _,
            leaderless: _,
            under_replicated: _,
            assignment_bytes: _,
            fingerprint: _,
        } = self;
        let mut records: Vec<Record> = self.singleton_records().collect();
        records.extend(Self::default().security_delta(self));
        records.extend(features.values().map(|it| Record::Feature(Feature::clone(it))));
        records.extend(controllers.values().map(|it| Record::Controller(Controller::clone(it))));
        records.extend(brokers.values().map(|it| Record::Broker(Broker::clone(it))));
        records.extend(configs.iter().map(|(resource, values)| config(resource, values)));
        records.extend(former_mirrors.values().map(|it| Record::FormerMirror(Mirror::clone(it))));
        records.extend(mirrors.values().map(|it| Record::Mirror(Mirror::clone(it))));
        records.extend(tiers.values().cloned().map(Record::Tier));
        records.extend(partitions.values().map(|it| Record::Partition(it.clone())));
        records.extend(topics.values().map(|it| Record::Topic(Topic::clone(it))));
        records.extend(deletion_proofs.values().map(|it| Record::DeletionProof(**it)));
        records
    }

    /// Returns the records that turn this image into `next`, a later image of the same cluster. The
    /// cost is proportional to what changed. Cluster-wide values are never removed, so no record
    /// exists for their removal. Those are the cluster id, producer ids, features, store identity
    /// (lineage), mode, last broker epoch, mode switch progress and the bucket's tokens.
    pub fn delta(&self, next: &Self) -> Vec<Record> {
        let Self {
            features,
            controllers,
            brokers,
            configs,
            mirrors,
            former_mirrors,
            tiers,
            partitions,
            topics,
            deletion_proofs,
            // Skip ACLs, credentials and quotas here: `security_delta` produces their records.
            acls: _,
            credentials: _,
            quotas: _,
            // Skip the cluster-wide values here: `singletons` produces their records.
            cluster_id: _,
            feature_levels: _,
            lineage: _,
            mode: _,
            bucket: _,
            producer_ids: _,
            last_broker_epoch: _,
            copied: _,
            // These fields need no records, because they are derived from the others.
            topic_names: _,
            tier_names: _,
            by_broker: _,
            leaderless: _,
            under_replicated: _,
            assignment_bytes: _,
            fingerprint: _,
        } = next;
        let reset = self.topics_to_remove_or_recreate(next);
        let kept = |topic: &Arc<str>| !reset.contains(topic);
        let mut records: Vec<Record> = reset.iter().cloned().map(Record::TopicRemoved).collect();

        let singletons =
            next.singleton_records().filter(|it| !self.singleton_records().any(|old| old == *it));
        records.extend(singletons);
        records.extend(self.security_delta(next));
        records.extend(
            upserts(&self.features, features).map(|(_, it)| Record::Feature(Feature::clone(it))),
        );
        records.extend(
            upserts(&self.controllers, controllers)
                .map(|(_, it)| Record::Controller(Controller::clone(it))),
        );
        records.extend(
            upserts(&self.brokers, brokers).map(|(_, it)| Record::Broker(Broker::clone(it))),
        );

        for item in self.configs.diff(configs) {
            match item {
                DiffItem::Add(resource, values)
                | DiffItem::Update { new: (resource, values), .. } => {
                    if topic_of(resource).is_none_or(kept) {
                        records.push(config(resource, values));
                    }
                }
                DiffItem::Remove(resource, _) => {
                    if topic_of(resource).is_none_or(kept) {
                        records.push(config(resource, &BTreeMap::new()));
                    }
                }
            }
        }
        for topic in &reset {
            let resource = ConfigResource::Topic(topic.clone());
            records.extend(configs.get(&resource).map(|values| config(&resource, values)));
        }

        records.extend(changes(&self.former_mirrors, former_mirrors).map(|(name, it)| match it {
            Some(it) => Record::FormerMirror(Mirror::clone(it)),
            None => Record::FormerMirrorRemoved(name.clone()),
        }));
        let changed = upserts(&self.mirrors, mirrors);
        let changed = changed.filter(|(name, _)| kept(name)).map(|(_, it)| it);
        let whole = reset.iter().filter_map(|topic| mirrors.get(topic));
        records.extend(changed.chain(whole).map(|it| Record::Mirror(Mirror::clone(it))));

        records.extend(self.tiers.diff(tiers).map(|item| match item {
            DiffItem::Add(_, it) | DiffItem::Update { new: (_, it), .. } => {
                Record::Tier(it.clone())
            }
            DiffItem::Remove(_, it) => Record::TierRemoved(it.name()),
        }));
        let changed = upserts(&self.partitions, partitions);
        let changed = changed.filter(|(id, _)| kept(&id.topic)).map(|(_, it)| it);
        let whole = reset.iter().flat_map(|topic| next.partitions_of(topic));
        records.extend(changed.chain(whole).map(|it| Record::Partition(it.clone())));

        let changed = upserts(&self.topics, topics);
        let changed = changed.filter(|(name, _)| kept(name)).map(|(_, it)| it);
        let whole = reset.iter().filter_map(|topic| topics.get(topic));
        records.extend(changed.chain(whole).map(|it| Record::Topic(Topic::clone(it))));

        records.extend(
            upserts(&self.deletion_proofs, deletion_proofs)
                .map(|(_, it)| Record::DeletionProof(**it)),
        );
        records.extend(
            removals(&self.deletion_proofs, deletion_proofs)
                .map(|it| Record::DeletionProofRemoved(*it)),
        );
        records.extend(removals(&self.brokers, brokers).map(|id| Record::BrokerRemoved(*id)));
        records.extend(
            removals(&self.controllers, controllers).map(|id| Record::ControllerRemoved(*id)),
        );
        records
    }

    /// The part of [`Self::delta`] that changes ACLs, credentials and quotas.
    pub fn security_delta(&self, next: &Self) -> Vec<Record> {
        let acls = self.acls.changed_patterns(&next.acls).into_iter().map(|pattern| {
            Record::Acls(ResourceAcls { entries: next.acls.get(&pattern).to_vec(), pattern })
        });
        let credentials = changes(&self.credentials, &next.credentials).map(|(key, value)| {
            let (user, mechanism) = key.clone();
            Record::UserCredential(UserCredential { user, mechanism, credential: value.cloned() })
        });
        let quotas = changes(&self.quotas, &next.quotas).map(|(entity, values)| {
            let values = values.map(|it| (**it).clone()).unwrap_or_default();
            Record::ClientQuota(ClientQuota { entity: entity.clone(), values })
        });
        acls.chain(credentials).chain(quotas).collect()
    }

    /// A hash of the metadata as 64 hexadecimal digits, excluding the store's identity (lineage)
    /// and the mode switch records. Images with the same contents have the same hash, regardless of
    /// their history and their store.
    pub fn hash(&self) -> String {
        let mut hash = Sha256::new();
        for record in self.records() {
            if !matches!(record, Record::Mode(_) | Record::Copied(_) | Record::Lineage(_)) {
                let bytes = codec::encode_records(std::slice::from_ref(&record));
                hash.update((bytes.len() as u64).to_be_bytes());
                hash.update(bytes);
            }
        }
        hex::encode(hash.finalize())
    }

    fn singleton_records(&self) -> impl Iterator<Item = Record> {
        let cluster =
            self.cluster_id.iter().map(|id| Record::Cluster(Cluster { id: id.to_string() }));
        let mode = self.mode.iter().map(|it| Record::Mode(ModeRecord::clone(it)));
        let ids = self.producer_ids.iter().map(|it| Record::ProducerIds(ProducerIds::clone(it)));
        let epoch = self.last_broker_epoch.iter().map(|it| Record::LastBrokerEpoch(**it));
        let copied = self.copied.iter().map(|it| Record::Copied(*it));
        let levels = self.feature_levels.as_deref().cloned().map(Record::FeatureLevels);
        let lineage = self.lineage.as_deref().cloned().map(Record::Lineage);
        levels
            .into_iter()
            .chain(cluster)
            .chain(lineage)
            .chain(mode)
            .chain(ids)
            .chain(epoch)
            .chain(copied)
            .chain(self.bucket.as_deref().copied().map(Record::Bucket))
    }

    /// Returns the topics that a delta to `next` must remove: those that were deleted, were
    /// recreated with another id, or lost a partition or their mirror. That removes the whole topic,
    /// because no record type removes only those.
    fn topics_to_remove_or_recreate(&self, next: &Self) -> BTreeSet<Arc<str>> {
        let topics = self.topics.diff(&next.topics).filter_map(|item| match item {
            DiffItem::Remove(name, _) => Some(name.clone()),
            DiffItem::Update { old: (name, old), new: (_, new) } if old.id != new.id => {
                Some(name.clone())
            }
            _ => None,
        });
        let partitions = removals(&self.partitions, &next.partitions).map(|id| id.topic.clone());
        topics.chain(partitions).chain(removals(&self.mirrors, &next.mirrors).cloned()).collect()
    }
}

fn topic_of(resource: &ConfigResource) -> Option<&Arc<str>> {
    match resource {
        ConfigResource::Topic(name) => Some(name),
        _ => None,
    }
}

fn config(resource: &ConfigResource, values: &BTreeMap<String, String>) -> Record {
    Record::Config(Config { resource: resource.clone(), values: values.clone() })
}

/// The keys that differ, with their values in `after`.
fn changes<'a, K: Ord, V: PartialEq>(
    before: &'a OrdMap<K, V>,
    after: &'a OrdMap<K, V>,
) -> impl Iterator<Item = (&'a K, Option<&'a V>)> {
    before.diff(after).map(|item| match item {
        DiffItem::Add(key, value) | DiffItem::Update { new: (key, value), .. } => {
            (key, Some(value))
        }
        DiffItem::Remove(key, _) => (key, None),
    })
}

fn upserts<'a, K: Ord, V: PartialEq>(
    before: &'a OrdMap<K, V>,
    after: &'a OrdMap<K, V>,
) -> impl Iterator<Item = (&'a K, &'a V)> {
    changes(before, after).filter_map(|(key, value)| Some((key, value?)))
}

fn removals<'a, K: Ord, V: PartialEq>(
    before: &'a OrdMap<K, V>,
    after: &'a OrdMap<K, V>,
) -> impl Iterator<Item = &'a K> {
    before.diff(after).filter_map(|item| match item {
        DiffItem::Remove(key, _) => Some(key),
        _ => None,
    })
}
