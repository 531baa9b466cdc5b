//! The layout of the tree: the single mapping between records and znodes.
//!
//! Paths and JSON are those of Kafka 3.9 in ZooKeeper mode. Data that Kafka has no place for is
//! stored in a `janus` field of its JSON, or below `/janus`. All of this module is pure:
//!
//! - `json`: the format of every znode that holds metadata (topics, brokers, configs).
//! - `coordination`: the format of the other znodes (liveness, election, commit offset).
//! - `access`: ACLs, credentials and quotas, which are read from `janus.version` 3 on.
//! - `plan`: the writes that turn one image into another.
//! - `assembly`: builds the image from the znodes that were read.
//!
//! Creating or deleting a topic can be interrupted halfway. The znode of such a topic has no
//! `topic_id`, and has the partition count in `janus.partitions` if its assignment lists fewer or
//! more. A znode with neither is from before Kafka 2.8, and is rejected. A `state` znode without a
//! `janus` field has partition epoch 0 and no ELR.

pub(crate) mod access;
pub(crate) mod assembly;
pub(crate) mod coordination;
pub(crate) mod json;
pub(crate) mod plan;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use metadata::{BrokerId, ConfigResource, ControllerId, TopicPartition};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use security::{QuotaEntity, ResourcePattern};

pub(crate) const CONTROLLER: &str = "/controller";
pub(crate) const CONTROLLER_EPOCH: &str = "/controller_epoch";
pub(crate) const CLUSTER_ID: &str = "/cluster/id";
pub(crate) const BROKER_IDS: &str = "/brokers/ids";
pub(crate) const PRODUCER_IDS: &str = "/latest_producer_id_block";
pub(crate) const FEATURE: &str = "/feature";
/// The root of Janus's own znodes. It stores the finalized `janus.version`, so that a controller
/// which does not support that version fails to start.
pub(crate) const JANUS: &str = "/janus";
/// The znode with the metadata offset of the controller's last commit. Every commit updates it.
pub(crate) const OFFSET: &str = "/janus/offset";
pub(crate) const MODE: &str = "/janus/mode";
pub(crate) const LAST_BROKER_EPOCH: &str = "/janus/last_broker_epoch";
pub(crate) const COPIED: &str = "/janus/copied";
/// Holds Janus's feature levels. Separate from `/feature`, because Kafka exits when it finds a
/// feature there that it does not support.
const FEATURE_LEVELS: &str = "/janus/features";
const LINEAGE: &str = "/janus/lineage";
const DELETION_PROOFS: &str = "/janus/tombstones";
const MIRRORS: &str = "/janus/mirrors";
const FORMER_MIRRORS: &str = "/janus/former_mirrors";
const TIERS: &str = "/janus/tiers";
const BUCKET: &str = "/janus/bucket";
/// The parent of the ephemeral znodes of live controllers.
pub(crate) const CANDIDATES: &str = "/janus/candidates";

const TOPICS: &str = "/brokers/topics";
const TOPIC_CONFIGS: &str = "/config/topics";
const BROKER_CONFIGS: &str = "/config/brokers";
const GROUP_CONFIGS: &str = "/config/groups";
const CLIENT_METRICS: &str = "/config/client-metrics";
const BROKERS: &str = "/janus/brokers";
pub(crate) const CONTROLLERS: &str = "/janus/controllers";

/// The entity name that Kafka uses for a default, such as the cluster-wide broker config.
const DEFAULT: &str = "<default>";

/// The znodes that are created at startup, parents first. The first ones are those that a Kafka
/// broker creates. Janus does not use all of them, but operators and tools expect them.
pub(crate) const BASE: [&str; 26] = [
    "/consumers",
    "/brokers",
    BROKER_IDS,
    TOPICS,
    "/brokers/seqid",
    "/cluster",
    "/config",
    "/config/changes",
    TOPIC_CONFIGS,
    "/config/clients",
    "/config/users",
    BROKER_CONFIGS,
    "/config/ips",
    "/admin",
    "/admin/delete_topics",
    "/isr_change_notification",
    PRODUCER_IDS,
    "/log_dir_event_notification",
    FEATURE,
    GROUP_CONFIGS,
    CLIENT_METRICS,
    JANUS,
    BROKERS,
    CONTROLLERS,
    CANDIDATES,
    OFFSET,
];

/// A znode that holds one item of metadata (such as a topic, broker or config), or a part of one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Znode {
    ClusterId,
    ProducerIds,
    Features,
    Mode,
    /// The znode with the highest broker epoch that must not be reused. It does not exist until a
    /// broker is unregistered or the metadata is recovered.
    LastBrokerEpoch,
    /// How far a switch from raft has copied the metadata into ZooKeeper. Missing if there was no
    /// such switch.
    Copied,
    /// The finalized feature levels. Missing at `janus.version` 1.
    FeatureLevels,
    Lineage,
    DeletionProof(u64),
    Broker(BrokerId),
    Controller(ControllerId),
    Config(ConfigResource),
    /// The mirror of the topic with this name.
    Mirror(Arc<str>),
    FormerMirror(metadata::MirroredName),
    Tier(metadata::Uuid),
    Bucket,
    /// The id and the replica assignment of a topic.
    Topic(Arc<str>),
    /// The leader and ISR of one partition.
    State(TopicPartition),
    Acls(ResourcePattern),
    /// The quotas of a user, client id or IP address and, for a user, its credentials.
    Entity(QuotaEntity),
}

/// The znodes that have a fixed path.
pub(crate) const SINGLE: [Znode; 9] = [
    Znode::Lineage,
    Znode::FeatureLevels,
    Znode::ClusterId,
    Znode::ProducerIds,
    Znode::Features,
    Znode::Mode,
    Znode::LastBrokerEpoch,
    Znode::Copied,
    Znode::Bucket,
];

/// The path of a znode whose children each hold one item of metadata, and the parser of a child's
/// name.
pub(crate) type ParentPathAndChildParser = (&'static str, fn(&str) -> Option<Znode>);

pub(crate) const DIRECTORIES: [ParentPathAndChildParser; 11] = [
    (TOPICS, |name| Some(Znode::Topic(decode_name(name)?))),
    (TOPIC_CONFIGS, |name| Some(Znode::Config(ConfigResource::Topic(decode_name(name)?)))),
    (BROKER_CONFIGS, |name| {
        Some(Znode::Config(match name {
            DEFAULT => ConfigResource::BrokerDefault,
            id => ConfigResource::Broker(id.parse().ok()?),
        }))
    }),
    (GROUP_CONFIGS, |name| Some(Znode::Config(ConfigResource::Group(decode_name(name)?)))),
    (CLIENT_METRICS, |name| Some(Znode::Config(ConfigResource::ClientMetrics(decode_name(name)?)))),
    (BROKERS, |name| Some(Znode::Broker(name.parse().ok()?))),
    (DELETION_PROOFS, |name| Some(Znode::DeletionProof(name.parse().ok()?))),
    (MIRRORS, |name| Some(Znode::Mirror(decode_name(name)?))),
    (FORMER_MIRRORS, |name| {
        let (mirror, topic) = name.split_once(':')?;
        let (mirror, topic) = (decode_name(mirror)?, decode_name(topic)?);
        Some(Znode::FormerMirror(metadata::MirroredName { mirror, topic }))
    }),
    (TIERS, |name| {
        name.parse().ok().filter(|id: &metadata::Uuid| id.to_string() == name).map(Znode::Tier)
    }),
    (CONTROLLERS, |name| Some(Znode::Controller(name.parse().ok()?))),
];

impl Znode {
    pub(crate) fn path(&self) -> String {
        match self {
            Self::ClusterId => CLUSTER_ID.into(),
            Self::ProducerIds => PRODUCER_IDS.into(),
            Self::Features => FEATURE.into(),
            Self::Mode => MODE.into(),
            Self::LastBrokerEpoch => LAST_BROKER_EPOCH.into(),
            Self::FeatureLevels => FEATURE_LEVELS.into(),
            Self::Lineage => LINEAGE.into(),
            Self::DeletionProof(sequence) => format!("{DELETION_PROOFS}/{sequence}"),
            Self::Copied => COPIED.into(),
            Self::Broker(id) => format!("{BROKERS}/{id}"),
            Self::Controller(id) => format!("{CONTROLLERS}/{id}"),
            Self::Config(resource) => match resource {
                ConfigResource::Topic(name) => format!("{TOPIC_CONFIGS}/{}", encode_name(name)),
                ConfigResource::Broker(id) => format!("{BROKER_CONFIGS}/{id}"),
                ConfigResource::BrokerDefault => format!("{BROKER_CONFIGS}/{DEFAULT}"),
                ConfigResource::Group(name) => format!("{GROUP_CONFIGS}/{}", encode_name(name)),
                ConfigResource::ClientMetrics(name) => {
                    format!("{CLIENT_METRICS}/{}", encode_name(name))
                }
            },
            Self::Topic(name) => format!("{TOPICS}/{}", encode_name(name)),
            Self::Mirror(topic) => format!("{MIRRORS}/{}", encode_name(topic)),
            Self::FormerMirror(it) => {
                format!("{FORMER_MIRRORS}/{}:{}", encode_name(&it.mirror), encode_name(&it.topic))
            }
            Self::Tier(id) => format!("{TIERS}/{id}"),
            Self::Bucket => BUCKET.into(),
            Self::Acls(pattern) => access::acls_path(pattern),
            Self::Entity(entity) => access::entity_path(entity),
            Self::State(id) => format!("{}/state", partition_path(&id.topic, id.partition)),
        }
    }
}

/// The parent of a topic's partitions.
fn partitions_path(topic: &str) -> String {
    format!("{TOPICS}/{}/partitions", encode_name(topic))
}

fn partition_path(topic: &str, partition: i32) -> String {
    format!("{}/{partition}", partitions_path(topic))
}

pub(crate) fn candidate_path(id: ControllerId) -> String {
    format!("{CANDIDATES}/{id}")
}

/// Percent-encodes a name for use in a znode path, as Kafka sanitizes names. Valid topic names are
/// unchanged.
fn encode_name(name: &str) -> String {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');
    match name {
        "" => "%".into(),
        "." => "%2E".into(),
        ".." => "%2E%2E".into(),
        _ => utf8_percent_encode(name, ENCODED).to_string(),
    }
}

/// Returns `None` unless `encoded` is exactly what `encode_name` produces.
fn decode_name(encoded: &str) -> Option<Arc<str>> {
    if encoded == "%" {
        return Some("".into());
    }
    let name = percent_decode_str(encoded).decode_utf8().ok()?;
    (encode_name(&name) == encoded).then(|| name.into())
}
