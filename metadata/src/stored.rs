//! The serialized form of a [`Record`].
//!
//! The binary encoding stores the index of a variant, and JSON its name. So variants are only ever
//! appended and never renamed, and an entity that gains a field gets a new variant.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{
    Broker, BrokerId, BucketTokens, ClientQuota, Cluster, Config, Controller, ControllerId,
    DeletionProof, FactorSource, Feature, FeatureLevels, Lineage, LogFacts, Mirror, MirroredName,
    ModeRecord, Partition, Position, ProducerIds, Record, ReplicaStates, ResourceAcls,
    SharedReplicaStates, Tier, TierName, Topic, UserCredential,
};

#[derive(Serialize, Deserialize)]
#[serde(rename = "Record")]
enum SerializedRecord {
    Cluster(Cluster),
    Broker(Broker),
    BrokerRemoved(BrokerId),
    Controller(Controller),
    ControllerRemoved(ControllerId),
    Topic(Topic),
    TopicRemoved(Arc<str>),
    Partition(Arc<Partition>),
    Config(Config),
    ProducerIds(ProducerIds),
    Feature(Feature),
    Mode(ModeRecord),
    LastBrokerEpoch(i64),
    Copied(Position),
    FeatureLevels(FeatureLevels),
    Lineage(Lineage),
    Tombstone(DeletionProof),
    TombstoneRemoved(u64),
    Acls(ResourceAcls),
    UserCredential(UserCredential),
    ClientQuota(ClientQuota),
    /// A `Partition` followed by its replica states. Only the binary encoding needs this variant:
    /// in JSON, `states` is an optional field of `Partition`.
    PartitionWithStates(#[serde(deserialize_with = "deserialize_with_states")] Arc<Partition>),
    PartitionWithLogFacts(#[serde(deserialize_with = "deserialize_with_log_facts")] Arc<Partition>),
    /// A `Partition` with an explicit assignment. Each part is stored without the next one.
    ExplicitPartition(Arc<Partition>, SharedReplicaStates, LogFacts),
    Mirror(Mirror),
    FormerMirror(Mirror),
    FormerMirrorRemoved(MirroredName),
    Tier(Arc<Tier>),
    TierRemoved(TierName),
    Bucket(BucketTokens),
    /// The parts of an `ExplicitPartition`, whether it is one, and the source of its replication factor.
    PartitionWithFactorSource(Arc<Partition>, SharedReplicaStates, LogFacts, bool, FactorSource),
}

impl Serialize for Record {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let stored = match self.clone() {
            Self::Partition(it)
                if !it.states.factor_source.is_unrecorded() && !to.is_human_readable() =>
            {
                let ReplicaStates { log, is_explicit, factor_source, .. } = *it.states;
                let (it, states) = without_later_fields(&it);
                SerializedRecord::PartitionWithFactorSource(
                    it,
                    states,
                    log,
                    is_explicit,
                    factor_source,
                )
            }
            Self::Partition(it) if it.states.is_explicit && !to.is_human_readable() => {
                let (partition, states) = without_later_fields(&it);
                SerializedRecord::ExplicitPartition(partition, states, it.states.log)
            }
            Self::Partition(it) if !it.states.log.is_empty() && !to.is_human_readable() => {
                SerializedRecord::PartitionWithLogFacts(it)
            }
            Self::Partition(it) if !it.states.is_empty() && !to.is_human_readable() => {
                SerializedRecord::PartitionWithStates(it)
            }
            Self::Cluster(it) => SerializedRecord::Cluster(it),
            Self::Broker(it) => SerializedRecord::Broker(it),
            Self::BrokerRemoved(it) => SerializedRecord::BrokerRemoved(it),
            Self::Controller(it) => SerializedRecord::Controller(it),
            Self::ControllerRemoved(it) => SerializedRecord::ControllerRemoved(it),
            Self::Topic(it) => SerializedRecord::Topic(it),
            Self::TopicRemoved(it) => SerializedRecord::TopicRemoved(it),
            Self::Partition(it) => SerializedRecord::Partition(it),
            Self::Config(it) => SerializedRecord::Config(it),
            Self::ProducerIds(it) => SerializedRecord::ProducerIds(it),
            Self::Feature(it) => SerializedRecord::Feature(it),
            Self::Mode(it) => SerializedRecord::Mode(it),
            Self::LastBrokerEpoch(it) => SerializedRecord::LastBrokerEpoch(it),
            Self::Copied(it) => SerializedRecord::Copied(it),
            Self::FeatureLevels(it) => SerializedRecord::FeatureLevels(it),
            Self::Lineage(it) => SerializedRecord::Lineage(it),
            Self::DeletionProof(it) => SerializedRecord::Tombstone(it),
            Self::DeletionProofRemoved(it) => SerializedRecord::TombstoneRemoved(it),
            Self::Acls(it) => SerializedRecord::Acls(it),
            Self::UserCredential(it) => SerializedRecord::UserCredential(it),
            Self::ClientQuota(it) => SerializedRecord::ClientQuota(it),
            Self::Mirror(it) => SerializedRecord::Mirror(it),
            Self::FormerMirror(it) => SerializedRecord::FormerMirror(it),
            Self::FormerMirrorRemoved(it) => SerializedRecord::FormerMirrorRemoved(it),
            Self::Tier(it) => SerializedRecord::Tier(it),
            Self::TierRemoved(it) => SerializedRecord::TierRemoved(it),
            Self::Bucket(it) => SerializedRecord::Bucket(it),
        };
        stored.serialize(to)
    }
}

impl<'de> Deserialize<'de> for Record {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(match SerializedRecord::deserialize(from)? {
            SerializedRecord::Cluster(it) => Self::Cluster(it),
            SerializedRecord::Broker(it) => Self::Broker(it),
            SerializedRecord::BrokerRemoved(it) => Self::BrokerRemoved(it),
            SerializedRecord::Controller(it) => Self::Controller(it),
            SerializedRecord::ControllerRemoved(it) => Self::ControllerRemoved(it),
            SerializedRecord::Topic(it) => Self::Topic(it),
            SerializedRecord::TopicRemoved(it) => Self::TopicRemoved(it),
            SerializedRecord::Partition(it)
            | SerializedRecord::PartitionWithStates(it)
            | SerializedRecord::PartitionWithLogFacts(it) => Self::Partition(it),
            SerializedRecord::ExplicitPartition(it, states, log) => {
                let states = states.with_log(log).with_explicit_assignment(true);
                Self::from(Partition { states, ..Arc::unwrap_or_clone(it) })
            }
            SerializedRecord::PartitionWithFactorSource(
                it,
                states,
                log,
                is_explicit,
                factor_source,
            ) => {
                let states = ReplicaStates {
                    log,
                    is_explicit,
                    factor_source,
                    ..ReplicaStates::clone(&states)
                };
                Self::from(Partition { states: states.into(), ..Arc::unwrap_or_clone(it) })
            }
            SerializedRecord::Config(it) => Self::Config(it),
            SerializedRecord::ProducerIds(it) => Self::ProducerIds(it),
            SerializedRecord::Feature(it) => Self::Feature(it),
            SerializedRecord::Mode(it) => Self::Mode(it),
            SerializedRecord::LastBrokerEpoch(it) => Self::LastBrokerEpoch(it),
            SerializedRecord::Copied(it) => Self::Copied(it),
            SerializedRecord::FeatureLevels(it) => Self::FeatureLevels(it),
            SerializedRecord::Lineage(it) => Self::Lineage(it),
            SerializedRecord::Tombstone(it) => Self::DeletionProof(it),
            SerializedRecord::TombstoneRemoved(it) => Self::DeletionProofRemoved(it),
            SerializedRecord::Acls(it) => Self::Acls(it),
            SerializedRecord::UserCredential(it) => Self::UserCredential(it),
            SerializedRecord::ClientQuota(it) => Self::ClientQuota(it),
            SerializedRecord::Mirror(it) => Self::Mirror(it),
            SerializedRecord::FormerMirror(it) => Self::FormerMirror(it),
            SerializedRecord::FormerMirrorRemoved(it) => Self::FormerMirrorRemoved(it),
            SerializedRecord::Tier(it) => Self::Tier(it),
            SerializedRecord::TierRemoved(it) => Self::TierRemoved(it),
            SerializedRecord::Bucket(it) => Self::Bucket(it),
        })
    }
}

/// The partition without its states, and those without the fields that are stored after them.
fn without_later_fields(partition: &Partition) -> (Arc<Partition>, SharedReplicaStates) {
    let states = ReplicaStates {
        log: LogFacts::default(),
        is_explicit: false,
        factor_source: FactorSource::Unrecorded,
        ..ReplicaStates::clone(&partition.states)
    };
    (Arc::new(Partition { states: Default::default(), ..partition.clone() }), states.into())
}

fn deserialize_with_states<'de, D: Deserializer<'de>>(from: D) -> Result<Arc<Partition>, D::Error> {
    let (partition, states) = <(Partition, SharedReplicaStates)>::deserialize(from)?;
    Ok(Arc::new(Partition { states, ..partition }))
}

fn deserialize_with_log_facts<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Arc<Partition>, D::Error> {
    let (partition, states, log) = <(Partition, SharedReplicaStates, LogFacts)>::deserialize(from)?;
    Ok(Arc::new(Partition { states: states.with_log(log), ..partition }))
}
