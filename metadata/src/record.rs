//! The entities of cluster metadata, and the records that change them.
//!
//! A record is the complete new value of one entity, or its removal, and never a partial change.
//! Records are idempotent, a snapshot is a list of records, and every record maps to one znode. The
//! raft log, the znode tree, the brokers' stream and the image are encodings of one map.
//!
//! The order of enum variants and of struct fields is persisted (see `codec`): variants are only
//! ever appended, and a changed entity gets a new variant in `stored`. `levels` defines the feature
//! level from which each may be written.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use security::{
    AclEntry, QuotaEntity, QuotaValues, ResourcePattern, ScramCredential, ScramMechanism,
};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
pub use uuid::Uuid;

use crate::{
    BucketTokens, FeatureLevels, Lineage, Mirror, MirroredName, ModeRecord, Position,
    SharedReplicaStates, Tier, TierName, name, partition_states,
};

/// A broker's `node.id`.
pub type BrokerId = i32;
/// A controller's `node.id`. Brokers and controllers share one number space, as in Kafka.
pub type ControllerId = i32;

/// A change to one metadata entity, such as a broker or topic: its whole new value, or its removal.
#[derive(Clone, Debug, PartialEq)]
pub enum Record {
    /// The cluster id. The first controller writes it once.
    Cluster(Cluster),
    Broker(Broker),
    BrokerRemoved(BrokerId),
    Controller(Controller),
    ControllerRemoved(ControllerId),
    /// A topic. A topic creation writes this record after the partition records. Partitions are
    /// invisible until their topic exists, so an interrupted creation leaves a valid state.
    Topic(Topic),
    /// Removes the topic, its partitions, its configuration and its mirror.
    TopicRemoved(Arc<str>),
    /// The new state of a partition. The `Arc` is shared with the images that contain it.
    Partition(Arc<Partition>),
    /// The whole dynamic configuration of one resource. An empty map removes the configuration.
    Config(Config),
    ProducerIds(ProducerIds),
    /// An entry of Apache Kafka's `/feature` znode. Janus preserves the entry but does not act on
    /// it.
    Feature(Feature),
    /// Says which store (a ZooKeeper ensemble or a raft quorum) holds the cluster's metadata.
    /// Releases without mode switching never wrote this record.
    Mode(ModeRecord),
    /// A lower bound for new broker epochs, so that an unregistered broker's epoch is never reused.
    /// Unregistering a broker sets it to the highest epoch assigned so far, and a metadata recovery
    /// raises it. Registered brokers may have higher epochs.
    LastBrokerEpoch(i64),
    /// The position up to which a mode switch (between ZooKeeper and raft) has copied the old
    /// store's metadata into this store. The checksum of the metadata image excludes this record.
    Copied(Position),
    /// The finalized feature levels. This record is written before any record that requires those
    /// levels.
    FeatureLevels(FeatureLevels),
    /// A random id of the cluster and its recent controller terms, used to detect a replaced or
    /// restored metadata store.
    Lineage(Lineage),
    /// Evidence of a topic deletion, reassignment or unclean election, which allows brokers to
    /// remove log data. Its serialized name in exports and znodes is `Tombstone`.
    DeletionProof(DeletionProof),
    /// Removes the [`DeletionProof`] (a record that allows brokers to delete log data) with this
    /// sequence number.
    DeletionProofRemoved(u64),
    Acls(ResourceAcls),
    UserCredential(UserCredential),
    ClientQuota(ClientQuota),
    Mirror(Mirror),
    /// A promoted mirror whose topic has been deleted, or taken over by another mirror.
    FormerMirror(Mirror),
    FormerMirrorRemoved(MirroredName),
    /// The records of a partition that are in the object store. It outlives its topic.
    Tier(Arc<Tier>),
    TierRemoved(TierName),
    Bucket(BucketTokens),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cluster {
    /// The cluster id: a UUID in 22 characters of unpadded base64url, never starting with a dash.
    pub id: String,
}

/// The registration and state of a broker.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Broker {
    pub id: BrokerId,
    /// The broker epoch. It increases whenever a new process of this broker registers. Requests
    /// with an earlier epoch are rejected.
    pub epoch: i64,
    /// A random id that the broker generates at startup. Registering again with the same id keeps
    /// the broker epoch.
    pub incarnation: Uuid,
    pub listeners: Vec<Listener>,
    pub rack: Option<String>,
    pub log_dirs: Vec<Uuid>,
    /// A fenced broker is registered, but may neither lead nor join an ISR.
    pub fenced: bool,
    /// A broker in controlled shutdown keeps its replicas, but leaderships move away from it.
    pub in_controlled_shutdown: bool,
}

/// One advertised endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listener {
    pub name: String,
    pub host: String,
    pub port: u16,
    /// PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL.
    pub security_protocol: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Controller {
    pub id: ControllerId,
    pub incarnation: Uuid,
    /// The `host:port` of the controller's gRPC services.
    pub endpoint: String,
    pub directory_id: Uuid,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Topic {
    pub name: Arc<str>,
    pub id: Uuid,
    pub partitions: i32,
}

/// Identifies a partition. Ordered by topic name, then by partition index.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TopicPartition {
    #[serde(deserialize_with = "name::deserialize_shared")]
    pub topic: Arc<str>,
    pub partition: i32,
}

/// An ordered list of brokers. Up to four are stored inline, without an allocation, because the
/// controller may write 100,000 such lists when a broker fails.
pub type BrokerIds = SmallVec<BrokerId, 4>;

/// Leadership and membership of one partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Partition {
    pub id: TopicPartition,
    /// The assigned replicas, in order of preference: the first is the preferred leader.
    pub replicas: BrokerIds,
    pub isr: BrokerIds,
    /// Eligible leader replicas (KIP-966): replicas that left the ISR while it was below
    /// `min.insync.replicas`, and so have all records up to the high watermark.
    pub elr: BrokerIds,
    pub last_known_leader: Option<BrokerId>,
    pub leader: Option<BrokerId>,
    /// Increases when the leader changes or a replica is removed. Fences clients and followers.
    pub leader_epoch: i32,
    /// Increases with any change. Fences concurrent changes of the ISR.
    pub partition_epoch: i32,
    /// Whether the leader was elected uncleanly and has not finished recovery. A leader change
    /// clears this flag, because consent to data loss applies only to one election.
    pub recovering: bool,
    pub adding_replicas: BrokerIds,
    pub removing_replicas: BrokerIds,
    /// The replica states, such as offline or read-only.
    /// Empty states are omitted from the encoding and from the metadata checksum.
    #[serde(
        default,
        skip_serializing_if = "SharedReplicaStates::is_empty",
        deserialize_with = "partition_states::deserialize_if_human_readable"
    )]
    pub states: SharedReplicaStates,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ConfigResource {
    Topic(Arc<str>),
    Broker(BrokerId),
    /// The cluster-wide default broker config (an empty resource name on the wire, `<default>` in
    /// ZooKeeper).
    BrokerDefault,
    Group(Arc<str>),
    ClientMetrics(Arc<str>),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Config {
    pub resource: ConfigResource,
    pub values: BTreeMap<String, String>,
}

/// The state of producer id allocation. All ids below `next` have been given to brokers in blocks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ProducerIds {
    pub next: i64,
    /// The broker that received the last block of producer ids, as in Kafka's znode and record; -1
    /// if no block was allocated.
    pub broker: BrokerId,
    pub broker_epoch: i64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Feature {
    pub name: String,
    pub level: i16,
}

/// Evidence of a topic deletion, reassignment or unclean election, which allows brokers to remove
/// log data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletionProof {
    /// The sequence number of this `DeletionProof`. The metadata evicts the lowest numbers first.
    pub sequence: u64,
    pub topic_id: Uuid,
    pub cause: DeletionCause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeletionCause {
    TopicDeleted,
    /// A reassignment removed the replica on `broker`, at the start of `leader_epoch`. Only releases
    /// before 0.4.0 write and use it.
    Reassigned {
        partition: i32,
        broker: BrokerId,
        leader_epoch: i32,
    },
    /// The leader of `leader_epoch` was elected uncleanly, so it may lack committed records.
    UncleanElection {
        partition: i32,
        leader_epoch: i32,
    },
}

/// All ACLs of one resource pattern. An empty list removes them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ResourceAcls {
    pub pattern: ResourcePattern,
    pub entries: Vec<AclEntry>,
}

/// The SCRAM credential of a user for one mechanism. `None` removes the credential.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UserCredential {
    pub user: Arc<str>,
    pub mechanism: ScramMechanism,
    pub credential: Option<Arc<ScramCredential>>,
}

/// All quotas of one quota entity, such as a user or client id. An empty map removes them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClientQuota {
    pub entity: QuotaEntity,
    pub values: QuotaValues,
}

impl From<Partition> for Record {
    fn from(partition: Partition) -> Self {
        Self::Partition(Arc::new(partition))
    }
}

impl From<Tier> for Record {
    fn from(tier: Tier) -> Self {
        Self::Tier(Arc::new(tier))
    }
}

impl Ord for TopicPartition {
    fn cmp(&self, other: &Self) -> Ordering {
        // Partitions of a topic usually share one `Arc` for its name, which saves the string
        // comparison.
        let topics = match Arc::ptr_eq(&self.topic, &other.topic) {
            true => Ordering::Equal,
            false => self.topic.cmp(&other.topic),
        };
        topics.then(self.partition.cmp(&other.partition))
    }
}

impl PartialOrd for TopicPartition {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl TopicPartition {
    pub fn new(topic: impl Into<Arc<str>>, partition: i32) -> Self {
        Self { topic: topic.into(), partition }
    }
}

impl std::fmt::Display for ConfigResource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Topic(name) => write!(f, "topic {name}"),
            Self::Broker(id) => write!(f, "broker {id}"),
            Self::BrokerDefault => f.write_str("all brokers"),
            Self::Group(name) => write!(f, "group {name}"),
            Self::ClientMetrics(name) => write!(f, "client metrics {name}"),
        }
    }
}

impl std::fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}
