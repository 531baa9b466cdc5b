//! The cluster metadata at one offset: an immutable value that is cheap to clone and to compare.
//!
//! All maps are persistent (`imbl`), so a clone shares all data, and the cost of a delta is
//! proportional to what changed. With the index from broker to partitions, a broker failure only
//! touches that broker's partitions.

use core::net::IpAddr;
use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use security::{Acls, QuotaEntity, QuotaKey, Quotas, ScramCredential, ScramMechanism};
use uuid::Uuid;

use crate::features::{FINGERPRINT_VERSION, FeatureLevels, INITIAL, JANUS_VERSION, Level};
use crate::{
    Broker, BrokerId, BucketTokens, ConfigResource, Controller, ControllerId, DeletionProof,
    Feature, Fingerprint, Lineage, Mirror, MirroredName, ModeRecord, Partition, Position,
    ProducerIds, Record, Tier, TierName, Topic, TopicPartition,
};

/// An immutable view of the cluster.
///
/// Readers take one `Arc<ClusterImage>` and keep it for a whole request, so that a request never
/// sees half of a change.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterImage {
    pub cluster_id: Option<Arc<str>>,
    pub brokers: OrdMap<BrokerId, Arc<Broker>>,
    pub controllers: OrdMap<ControllerId, Arc<Controller>>,
    pub topics: OrdMap<Arc<str>, Arc<Topic>>,
    /// Names of topics by id.
    pub topic_names: OrdMap<Uuid, Arc<str>>,
    pub partitions: OrdMap<TopicPartition, Arc<Partition>>,
    /// Which partitions have a replica on a broker.
    pub by_broker: OrdMap<BrokerId, OrdSet<TopicPartition>>,
    /// The size of each topic's assignment, indexed so that a move does not have to scan its topic.
    pub assignment_bytes: OrdMap<Arc<str>, usize>,
    pub configs: OrdMap<ConfigResource, Arc<BTreeMap<String, String>>>,
    /// By topic name. Read it through [`Self::mirror_of`], because its topic may not exist yet.
    pub mirrors: OrdMap<Arc<str>, Arc<Mirror>>,
    /// The promoted mirrors whose topics have been deleted or taken over.
    pub former_mirrors: OrdMap<MirroredName, Arc<Mirror>>,
    /// By id. Read a partition's through [`Self::tier_of`].
    pub tiers: OrdMap<Uuid, Arc<Tier>>,
    /// The index of `tiers` by partition.
    pub tier_names: OrdSet<TierName>,
    /// `None` until a broker has reached a bucket.
    pub bucket: Option<Arc<BucketTokens>>,
    pub producer_ids: Option<Arc<ProducerIds>>,
    pub features: OrdMap<String, Arc<Feature>>,
    /// The finalized feature levels; `None` in metadata of `janus.version` 1, and in an empty store.
    pub feature_levels: Option<Arc<FeatureLevels>>,
    pub lineage: Option<Arc<Lineage>>,
    /// The records that allow brokers to remove log data, by sequence number.
    pub deletion_proofs: OrdMap<u64, Arc<DeletionProof>>,
    pub acls: Acls,
    pub credentials: OrdMap<(Arc<str>, ScramMechanism), Arc<ScramCredential>>,
    pub quotas: Quotas,
    /// Which store serves the metadata; `None` if the cluster has never switched modes.
    pub mode: Option<Arc<ModeRecord>>,
    /// The position up to which a mode switch has copied the old store's metadata into this store.
    pub copied: Option<Position>,
    /// The highest broker epoch that is reserved in addition to those of registered brokers. New
    /// registrations get a higher epoch. `None` until a broker is unregistered or the metadata is
    /// recovered.
    pub last_broker_epoch: Option<Arc<i64>>,
    /// The partitions without a leader, indexed so that a failover does not have to scan for them.
    pub leaderless: OrdSet<TopicPartition>,
    /// How many partitions have fewer in-sync replicas than replicas.
    pub under_replicated: usize,
    /// A checksum with which servers verify that their images are equal. It excludes `copied`, the
    /// progress of a mode switch.
    pub fingerprint: Fingerprint,
}

impl ClusterImage {
    pub fn from_records<'a>(records: impl IntoIterator<Item = &'a Record>) -> Self {
        let mut image = Self::default();
        records.into_iter().for_each(|record| image.apply(record));
        image
    }

    /// Applies one record. This is the only way the metadata changes, on every node and in both
    /// modes.
    pub fn apply(&mut self, record: &Record) {
        let sum = &mut self.fingerprint;
        match record {
            Record::Cluster(it) => sum.set(&mut self.cluster_id, "cluster", it.id.as_str().into()),
            Record::Broker(it) => {
                sum.put(&mut self.brokers, "broker", it.id, Arc::new(it.clone()));
            }
            Record::BrokerRemoved(id) => drop(sum.remove(&mut self.brokers, "broker", id)),
            Record::Controller(it) => {
                sum.put(&mut self.controllers, "controller", it.id, Arc::new(it.clone()));
            }
            Record::ControllerRemoved(id) => {
                sum.remove(&mut self.controllers, "controller", id);
            }
            Record::Topic(it) => {
                let topic = Arc::new(it.clone());
                if let Some(before) = sum.put(&mut self.topics, "topic", it.name.clone(), topic) {
                    self.topic_names.remove(&before.id);
                }
                self.topic_names.insert(it.id, it.name.clone());
            }
            Record::TopicRemoved(name) => self.remove_topic(name),
            Record::Partition(it) => self.insert_partition(it),
            Record::Config(it) if it.values.is_empty() => {
                sum.remove(&mut self.configs, "config", &it.resource);
            }
            Record::Config(it) => {
                let values = Arc::new(it.values.clone());
                sum.put(&mut self.configs, "config", it.resource.clone(), values);
            }
            Record::Mirror(it) => {
                sum.put(&mut self.mirrors, "mirror", it.topic.clone(), Arc::new(it.clone()));
            }
            Record::FormerMirror(it) => {
                let (name, mirror) = (it.mirrored_name(), Arc::new(it.clone()));
                sum.put(&mut self.former_mirrors, "former-mirror", name, mirror);
            }
            Record::FormerMirrorRemoved(name) => {
                sum.remove(&mut self.former_mirrors, "former-mirror", name);
            }
            Record::Tier(it) => {
                let before =
                    sum.put(&mut self.tiers, "tier", it.id, it.clone()).map(|it| it.name());
                if before != Some(it.name()) {
                    before.and_then(|name| self.tier_names.remove(&name));
                    self.tier_names.insert(it.name());
                }
            }
            Record::TierRemoved(name) => {
                if let Some(before) = sum.remove(&mut self.tiers, "tier", &name.id) {
                    self.tier_names.remove(&before.name());
                }
            }
            Record::Bucket(it) => sum.set(&mut self.bucket, "bucket", Arc::new(*it)),
            Record::ProducerIds(it) => {
                sum.set(&mut self.producer_ids, "producer-ids", Arc::new(it.clone()));
            }
            Record::Feature(it) => {
                sum.put(&mut self.features, "feature", it.name.clone(), Arc::new(it.clone()));
            }
            Record::Mode(it) => sum.set(&mut self.mode, "mode", Arc::new(it.clone())),
            Record::LastBrokerEpoch(it) => {
                sum.set(&mut self.last_broker_epoch, "last-broker-epoch", Arc::new(*it));
            }
            Record::Copied(it) => self.copied = Some(*it),
            Record::Lineage(it) => sum.set(&mut self.lineage, "lineage", Arc::new(it.clone())),
            Record::DeletionProof(it) => {
                sum.put(&mut self.deletion_proofs, "tombstone", it.sequence, Arc::new(*it));
            }
            Record::DeletionProofRemoved(sequence) => {
                sum.remove(&mut self.deletion_proofs, "tombstone", sequence);
            }
            Record::Acls(it) => sum.set_acls(&mut self.acls, &it.pattern, it.entries.clone()),
            Record::UserCredential(it) => {
                let key = (it.user.clone(), it.mechanism);
                match it.credential.clone() {
                    Some(value) => sum.put(&mut self.credentials, "credential", key, value),
                    None => sum.remove(&mut self.credentials, "credential", &key),
                };
            }
            Record::ClientQuota(it) if it.values.is_empty() => {
                sum.remove(&mut self.quotas, "quota", &it.entity);
            }
            Record::ClientQuota(it) => {
                sum.put(&mut self.quotas, "quota", it.entity.clone(), Arc::new(it.values.clone()));
            }
            Record::FeatureLevels(it) => {
                sum.set(&mut self.feature_levels, "feature-levels", Arc::new(it.clone()));
                sum.set_fast(it.level(FINGERPRINT_VERSION) > 0, self.partitions.values());
            }
        }
    }

    fn insert_partition(&mut self, partition: &Arc<Partition>) {
        let before = self.partitions.insert(partition.id.clone(), partition.clone());
        self.fingerprint.replace_partition(before.as_deref(), Some(partition));
        if before.as_ref().is_none_or(|it| it.assignment() != partition.assignment()) {
            let bytes = self.assignment_bytes.entry(partition.id.topic.clone()).or_default();
            *bytes += partition.assignment_bytes();
            *bytes -= before.as_ref().map_or(0, |it| it.assignment_bytes());
        }
        if let Some(before) = &before {
            self.unindex_leaderless_and_isr_state(before);
            self.unindex_replicas(before, &partition.replicas);
        }
        if partition.leader.is_none() {
            self.leaderless.insert(partition.id.clone());
        }
        self.under_replicated += usize::from(is_under_replicated(partition));
        let indexed = before.as_ref().map_or(&[][..], |it| &it.replicas);
        for replica in partition.replicas.iter().filter(|it| !indexed.contains(it)) {
            self.by_broker.entry(*replica).or_default().insert(partition.id.clone());
        }
    }

    fn unindex_leaderless_and_isr_state(&mut self, partition: &Partition) {
        if partition.leader.is_none() {
            self.leaderless.remove(&partition.id);
        }
        self.under_replicated -= usize::from(is_under_replicated(partition));
    }

    fn unindex_replicas(&mut self, partition: &Partition, kept: &[BrokerId]) {
        for replica in partition.replicas.iter().filter(|it| !kept.contains(it)) {
            if let Some(hosted) = self.by_broker.get_mut(replica) {
                hosted.remove(&partition.id);
                if hosted.is_empty() {
                    self.by_broker.remove(replica);
                }
            }
        }
    }

    fn remove_topic(&mut self, name: &Arc<str>) {
        if let Some(topic) = self.fingerprint.remove(&mut self.topics, "topic", name) {
            self.topic_names.remove(&topic.id);
        }
        let ids: Vec<TopicPartition> =
            self.partitions_of(name).map(|partition| partition.id.clone()).collect();
        for id in ids {
            if let Some(partition) = self.partitions.remove(&id) {
                self.fingerprint.replace_partition(Some(&partition), None);
                self.unindex_leaderless_and_isr_state(&partition);
                self.unindex_replicas(&partition, &[]);
            }
        }
        self.assignment_bytes.remove(name);
        let resource = ConfigResource::Topic(name.clone());
        self.fingerprint.remove(&mut self.configs, "config", &resource);
        self.fingerprint.remove(&mut self.mirrors, "mirror", name);
    }

    /// The finalized `janus.version`.
    pub fn janus_version(&self) -> Level {
        self.feature_levels.as_ref().map_or(INITIAL, |it| it.level(JANUS_VERSION))
    }

    /// The partitions of a topic in order, whether or not the topic is visible yet.
    pub fn partitions_of(&self, topic: &Arc<str>) -> impl Iterator<Item = &Arc<Partition>> {
        let first = TopicPartition { topic: topic.clone(), partition: 0 };
        let last = TopicPartition { topic: topic.clone(), partition: i32::MAX };
        self.partitions.range(first..=last).map(|(_, partition)| partition)
    }

    /// The mirror of the topic that has this name now.
    pub fn mirror_of(&self, topic: &str) -> Option<&Arc<Mirror>> {
        let mirror = self.mirrors.get(topic)?;
        self.topics.get(topic).is_some_and(|it| it.id == mirror.topic_id).then_some(mirror)
    }

    /// The mirrors of all topics, in the order of the topics' names.
    pub fn mirrored_topics(&self) -> impl Iterator<Item = &Arc<Mirror>> {
        self.mirrors.keys().filter_map(|topic| self.mirror_of(topic))
    }

    /// The record that keeps the promotion of a topic whose mirror is about to be removed or replaced.
    /// A restore has no copier, and may be repeated.
    pub(crate) fn former_mirror_record(&self, topic: &str) -> Option<Record> {
        let mirror =
            self.mirror_of(topic).filter(|it| it.state.is_promoted() && !it.is_restore())?;
        Some(Record::FormerMirror(Mirror::clone(mirror)))
    }

    /// Whether the metadata has partitions, a configuration or a mirror under this topic name.
    pub(crate) fn has_parts_of(&self, topic: &Arc<str>) -> bool {
        self.partitions_of(topic).next().is_some()
            || self.configs.contains_key(&ConfigResource::Topic(topic.clone()))
            || self.mirrors.contains_key(topic)
    }

    pub fn topic_by_id(&self, id: &Uuid) -> Option<&Arc<Topic>> {
        self.topics.get(self.topic_names.get(id)?)
    }

    /// Returns a warning message if a broker other than `id` advertises the same host and port as
    /// one of `listeners`.
    pub fn shared_address_warning(
        &self,
        id: BrokerId,
        listeners: &[crate::Listener],
    ) -> Option<String> {
        self.brokers.values().filter(|other| other.id != id).find_map(|other| {
            let shared = listeners.iter().find(|own| {
                other
                    .listeners
                    .iter()
                    .any(|it| it.port == own.port && it.host.eq_ignore_ascii_case(&own.host))
            })?;
            Some(format!(
                "brokers {id} and {} both advertise {}:{}, so clients of listener {} reach only \
                 one of them; correct advertised.listeners",
                other.id,
                shared.host.escape_debug(),
                shared.port,
                shared.name.escape_debug()
            ))
        })
    }

    /// The partitions with a replica on a broker, in order.
    pub fn partitions_on(&self, broker: BrokerId) -> impl Iterator<Item = &Arc<Partition>> {
        let hosted = self.by_broker.get(&broker).into_iter().flatten();
        hosted.filter_map(|id| self.partitions.get(id))
    }

    pub fn partition(&self, topic: &Arc<str>, partition: i32) -> Option<&Arc<Partition>> {
        self.partitions.get(&TopicPartition { topic: topic.clone(), partition })
    }

    /// A copy of the dynamic configuration of a resource. Empty if it has none.
    pub fn config_values(&self, resource: &ConfigResource) -> BTreeMap<String, String> {
        self.configs.get(resource).map(|it| (**it).clone()).unwrap_or_default()
    }

    pub fn scram_credential(
        &self,
        user: &str,
        mechanism: ScramMechanism,
    ) -> Option<&ScramCredential> {
        self.credentials.get(&(Arc::from(user), mechanism)).map(|it| &**it)
    }

    /// The connections per second that an address may open, if a quota limits them.
    pub fn connection_creation_rate(&self, ip: IpAddr) -> Option<f64> {
        let default = QuotaEntity::Ip(None);
        // Compare parsed addresses instead of strings: an IPv6 address has several spellings.
        let own = self.quotas.range(default.clone()..).find(|(entity, _)| {
            matches!(entity, QuotaEntity::Ip(Some(name)) if name.parse() == Ok(ip.to_canonical()))
        });
        let values = own.map(|(_, values)| values).or_else(|| self.quotas.get(&default))?;
        Some(values.get(&QuotaKey::ConnectionCreationRate)?.get())
    }

    /// Whether the metadata was ever rebuilt by `janus mode recover`, in which case some topics may
    /// be missing from it.
    pub fn was_recovered(&self) -> bool {
        self.recovered_generation() > 0
    }

    /// The controller generation of the last metadata recovery, or 0 if there was none.
    pub fn recovered_generation(&self) -> u32 {
        self.lineage.as_ref().map_or(0, |it| it.recovered_generation)
    }

    /// The finalized level of a feature.
    pub fn feature_level(&self, feature: &str) -> Level {
        match &self.feature_levels {
            Some(levels) => levels.level(feature),
            None => crate::features::level_of(&Default::default(), feature),
        }
    }

    /// Whether the broker is registered, unfenced and not in controlled shutdown, and so may lead
    /// and join an ISR.
    pub fn is_active(&self, broker: BrokerId) -> bool {
        self.brokers.get(&broker).is_some_and(|it| !it.fenced && !it.in_controlled_shutdown)
    }
}

fn is_under_replicated(partition: &Partition) -> bool {
    partition.isr.len() < partition.replicas.len()
}
