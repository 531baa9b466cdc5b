//! The serialized form of a [`Record`].
//!
//! The binary encoding stores the index of a variant, and JSON its name. So variants are only ever
//! appended and never renamed, and an entity that gains a field gets a new variant.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{
    Broker, BrokerId, ClientQuota, Cluster, Config, Controller, ControllerId, DeletionProof,
    Feature, FeatureLevels, Lineage, ModeRecord, Partition, PartitionStates, Position, ProducerIds,
    Record, ResourceAcls, Topic, UserCredential,
};

#[derive(Serialize, Deserialize)]
#[serde(rename = "Record")]
enum Stored {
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
    PartitionWithStates(#[serde(deserialize_with = "with_states")] Arc<Partition>),
}

impl Serialize for Record {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let stored = match self.clone() {
            Self::Partition(it) if !it.states.is_empty() && !to.is_human_readable() => {
                Stored::PartitionWithStates(it)
            }
            Self::Cluster(it) => Stored::Cluster(it),
            Self::Broker(it) => Stored::Broker(it),
            Self::BrokerRemoved(it) => Stored::BrokerRemoved(it),
            Self::Controller(it) => Stored::Controller(it),
            Self::ControllerRemoved(it) => Stored::ControllerRemoved(it),
            Self::Topic(it) => Stored::Topic(it),
            Self::TopicRemoved(it) => Stored::TopicRemoved(it),
            Self::Partition(it) => Stored::Partition(it),
            Self::Config(it) => Stored::Config(it),
            Self::ProducerIds(it) => Stored::ProducerIds(it),
            Self::Feature(it) => Stored::Feature(it),
            Self::Mode(it) => Stored::Mode(it),
            Self::LastBrokerEpoch(it) => Stored::LastBrokerEpoch(it),
            Self::Copied(it) => Stored::Copied(it),
            Self::FeatureLevels(it) => Stored::FeatureLevels(it),
            Self::Lineage(it) => Stored::Lineage(it),
            Self::DeletionProof(it) => Stored::Tombstone(it),
            Self::DeletionProofRemoved(it) => Stored::TombstoneRemoved(it),
            Self::Acls(it) => Stored::Acls(it),
            Self::UserCredential(it) => Stored::UserCredential(it),
            Self::ClientQuota(it) => Stored::ClientQuota(it),
        };
        stored.serialize(to)
    }
}

impl<'de> Deserialize<'de> for Record {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(match Stored::deserialize(from)? {
            Stored::Cluster(it) => Self::Cluster(it),
            Stored::Broker(it) => Self::Broker(it),
            Stored::BrokerRemoved(it) => Self::BrokerRemoved(it),
            Stored::Controller(it) => Self::Controller(it),
            Stored::ControllerRemoved(it) => Self::ControllerRemoved(it),
            Stored::Topic(it) => Self::Topic(it),
            Stored::TopicRemoved(it) => Self::TopicRemoved(it),
            Stored::Partition(it) | Stored::PartitionWithStates(it) => Self::Partition(it),
            Stored::Config(it) => Self::Config(it),
            Stored::ProducerIds(it) => Self::ProducerIds(it),
            Stored::Feature(it) => Self::Feature(it),
            Stored::Mode(it) => Self::Mode(it),
            Stored::LastBrokerEpoch(it) => Self::LastBrokerEpoch(it),
            Stored::Copied(it) => Self::Copied(it),
            Stored::FeatureLevels(it) => Self::FeatureLevels(it),
            Stored::Lineage(it) => Self::Lineage(it),
            Stored::Tombstone(it) => Self::DeletionProof(it),
            Stored::TombstoneRemoved(it) => Self::DeletionProofRemoved(it),
            Stored::Acls(it) => Self::Acls(it),
            Stored::UserCredential(it) => Self::UserCredential(it),
            Stored::ClientQuota(it) => Self::ClientQuota(it),
        })
    }
}

fn with_states<'de, D: Deserializer<'de>>(from: D) -> Result<Arc<Partition>, D::Error> {
    let (partition, states) = <(Partition, PartitionStates)>::deserialize(from)?;
    Ok(Arc::new(Partition { states, ..partition }))
}
