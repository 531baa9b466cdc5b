//! The JSON format of every znode that holds metadata, such as a topic, a broker or a config.
//!
//! Readers accept what Kafka 3.9 writes, which lacks the JSON field `janus`; writers add it. That
//! field and each znode below `/janus` have a format version, and a newer version is rejected.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use metadata::features::{LATEST, Level};
use metadata::{
    Broker, BrokerId, ClusterImage, Controller, ControllerEpoch, ControllerId, Listener,
    ModeRecord, Partition, Position, ProducerIds, SharedReplicaStates, StoreLocation, Topic,
    TopicPartition, Uuid, switch::InitialVoter,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The format version of the `janus` fields and znodes that exist at `janus.version` 1.
pub(crate) const FORMAT_VERSION: u32 = 1;
/// The newest format version that this build reads.
const FORMAT_VERSION_MAX: u32 = format_version_for_level(LATEST);

/// The format version of a znode that requires this `janus.version`.
pub(crate) const fn format_version_for_level(level: Level) -> u32 {
    level.unsigned_abs() as u32
}

/// Why a znode's value cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("{path} cannot be read: {reason}")]
    Malformed { path: String, reason: String },
    #[error(
        "{path} has format {found}, newer than {FORMAT_VERSION_MAX}, the latest that this build \
         supports; upgrade this server first"
    )]
    NewerFormat { path: String, found: u32 },
}

impl ReadError {
    pub(crate) fn malformed(path: &str, reason: impl ToString) -> Self {
        Self::Malformed { path: path.into(), reason: reason.to_string() }
    }
}

pub(crate) fn parse_checking_format_version<T: DeserializeOwned>(
    path: &str,
    data: &[u8],
) -> Result<T, ReadError> {
    // Check the format version first, because a newer release may use a different structure.
    match janus_format_version(path, data) {
        Some(found) if found > FORMAT_VERSION_MAX => {
            Err(ReadError::NewerFormat { path: path.into(), found })
        }
        _ => serde_json::from_slice(data).map_err(|error| ReadError::malformed(path, error)),
    }
}

/// Reads the Janus format version from a znode's JSON. Znodes below `/janus` have it in the
/// top-level field `version`. Kafka's znodes have it in the `version` field of their `janus`
/// object.
fn janus_format_version(path: &str, data: &[u8]) -> Option<u32> {
    #[derive(Deserialize)]
    struct JanusVersionJson {
        version: u32,
    }
    #[derive(Deserialize)]
    struct KafkaZnodeJson {
        janus: JanusVersionJson,
    }
    let ours = if path.starts_with(super::JANUS) {
        serde_json::from_slice::<JanusVersionJson>(data)
    } else {
        serde_json::from_slice::<KafkaZnodeJson>(data).map(|it| it.janus)
    };
    ours.ok().map(|it| it.version)
}

pub(crate) fn render(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("maps with names as keys are JSON")
}

/// Encodes `value` as the JSON of a znode below `/janus`, and adds the format version for `level`.
pub(crate) fn encode_versioned(level: Level, value: &impl Serialize) -> Vec<u8> {
    #[derive(Serialize)]
    struct Versioned<T> {
        version: u32,
        #[serde(flatten)]
        value: T,
    }
    render(&Versioned { version: format_version_for_level(level), value })
}

/// Kafka's form of a UUID: base64url without padding, 22 characters.
fn format_uuid(uuid: &Uuid) -> String {
    URL_SAFE_NO_PAD.encode(uuid.as_bytes())
}

fn parse_uuid(path: &str, text: &str) -> Result<Uuid, ReadError> {
    let bytes = URL_SAFE_NO_PAD.decode(text).ok();
    bytes.and_then(|bytes| Uuid::from_slice(&bytes).ok()).ok_or_else(|| {
        ReadError::malformed(path, format!("'{text}' is not a valid ID of 22 base64 characters"))
    })
}

// The format of the znode `/cluster/id`.

#[derive(Serialize, Deserialize)]
struct ClusterJson {
    #[serde(default)]
    version: String,
    id: String,
}

pub(crate) fn encode_cluster_id(id: &str) -> Vec<u8> {
    render(&ClusterJson { version: "1".into(), id: id.into() })
}

pub(crate) fn parse_cluster_id(path: &str, data: &[u8]) -> Result<String, ReadError> {
    parse_checking_format_version::<ClusterJson>(path, data).map(|it| it.id)
}

// The format of the znode `/latest_producer_id_block`.

#[derive(Serialize, Deserialize)]
struct ProducerIdsJson {
    version: u32,
    broker: BrokerId,
    block_start: String,
    /// The last producer id of the allocated block.
    block_end: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    janus: Option<ProducerIdsExtra>,
}

#[derive(Serialize, Deserialize)]
struct ProducerIdsExtra {
    version: u32,
    broker_epoch: i64,
}

/// The size of a producer id block, as in Kafka.
const PRODUCER_ID_BLOCK: i64 = 1000;

pub(crate) fn encode_producer_ids(ids: &ProducerIds) -> Vec<u8> {
    render(&ProducerIdsJson {
        version: 1,
        broker: ids.broker,
        block_start: ids.next.wrapping_sub(PRODUCER_ID_BLOCK).to_string(),
        block_end: ids.next.wrapping_sub(1).to_string(),
        janus: Some(ProducerIdsExtra { version: FORMAT_VERSION, broker_epoch: ids.broker_epoch }),
    })
}

pub(crate) fn parse_producer_ids(path: &str, data: &[u8]) -> Result<ProducerIds, ReadError> {
    let json: ProducerIdsJson = parse_checking_format_version(path, data)?;
    let end: i64 = json.block_end.parse().map_err(|error| {
        ReadError::malformed(path, format!("block_end '{}': {error}", json.block_end))
    })?;
    let broker_epoch = json.janus.map_or(-1, |it| it.broker_epoch);
    Ok(ProducerIds { next: end.wrapping_add(1), broker: json.broker, broker_epoch })
}

// The format of the znode `/feature`.

#[derive(Serialize, Deserialize)]
struct FeaturesJson {
    version: u32,
    /// The status of Kafka's feature versioning; 1 means enabled.
    status: u32,
    features: BTreeMap<String, FeatureJson>,
}

#[derive(Serialize, Deserialize)]
struct FeatureJson {
    max_version_level: i16,
}

pub(crate) fn encode_features(image: &ClusterImage) -> Vec<u8> {
    let level = |level| FeatureJson { max_version_level: level };
    let features = image.features.iter().map(|(name, it)| (name.clone(), level(it.level)));
    render(&FeaturesJson { version: 2, status: 1, features: features.collect() })
}

pub(crate) fn parse_features(
    path: &str,
    data: &[u8],
) -> Result<impl Iterator<Item = (String, i16)> + use<>, ReadError> {
    let json: FeaturesJson = parse_checking_format_version(path, data)?;
    Ok(json.features.into_iter().map(|(name, it)| (name, it.max_version_level)))
}

// The format of the znode `/config/<type>/<entity>`.

#[derive(Serialize, Deserialize)]
struct ConfigJson {
    version: u32,
    #[serde(default)]
    config: BTreeMap<String, String>,
}

pub(crate) fn encode_config(values: &BTreeMap<String, String>) -> Vec<u8> {
    render(&ConfigJson { version: 1, config: values.clone() })
}

pub(crate) fn parse_config(path: &str, data: &[u8]) -> Result<BTreeMap<String, String>, ReadError> {
    if data.is_empty() {
        return Ok(BTreeMap::new());
    }
    parse_checking_format_version::<ConfigJson>(path, data).map(|it| it.config)
}

// The format of the znode `/brokers/topics/<topic>`.

#[derive(Serialize, Deserialize)]
struct TopicJson {
    version: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    topic_id: Option<String>,
    partitions: BTreeMap<i32, Vec<BrokerId>>,
    #[serde(default)]
    adding_replicas: BTreeMap<i32, Vec<BrokerId>>,
    #[serde(default)]
    removing_replicas: BTreeMap<i32, Vec<BrokerId>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    janus: Option<TopicExtra>,
}

/// The `janus` field of a topic's znode. Present only if the topic is partly created or deleted, or
/// its partition count differs from the number of listed partitions.
#[derive(Serialize, Deserialize)]
struct TopicExtra {
    version: u32,
    /// The topic's partition count. It is 0 while the topic is being created, when the znode
    /// already lists partitions but has no topic id yet.
    partitions: i32,
}

/// The replicas of one partition, as its topic's znode lists them.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Assignment {
    pub(crate) replicas: Vec<BrokerId>,
    pub(crate) adding: Vec<BrokerId>,
    pub(crate) removing: Vec<BrokerId>,
}

/// The parsed contents of a topic's znode. `topic` is the topic id and partition count, or `None`
/// if the topic is partly created or deleted. `assignments` is keyed by partition index.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct TopicValue {
    pub(crate) topic: Option<(Uuid, i32)>,
    pub(crate) assignments: BTreeMap<i32, Assignment>,
}

pub(crate) fn encode_topic<'a>(
    topic: Option<&Topic>,
    partitions: impl Iterator<Item = &'a Partition>,
) -> Vec<u8> {
    let mut json = TopicJson {
        version: 3,
        topic_id: topic.map(|it| format_uuid(&it.id)),
        partitions: BTreeMap::new(),
        adding_replicas: BTreeMap::new(),
        removing_replicas: BTreeMap::new(),
        janus: None,
    };
    for Partition { id, replicas, adding_replicas, removing_replicas, .. } in partitions {
        json.partitions.insert(id.partition, replicas.to_vec());
        if !adding_replicas.is_empty() {
            json.adding_replicas.insert(id.partition, adding_replicas.to_vec());
        }
        if !removing_replicas.is_empty() {
            json.removing_replicas.insert(id.partition, removing_replicas.to_vec());
        }
    }
    let count = topic.map(|it| it.partitions);
    if count.is_none_or(|count| usize::try_from(count) != Ok(json.partitions.len())) {
        let partitions = count.unwrap_or(0);
        json.janus = Some(TopicExtra { version: FORMAT_VERSION, partitions });
    }
    render(&json)
}

pub(crate) fn parse_topic(path: &str, data: &[u8]) -> Result<TopicValue, ReadError> {
    let json: TopicJson = parse_checking_format_version(path, data)?;
    let topic = match (json.topic_id, json.janus) {
        (Some(id), extra) => {
            let listed = i32::try_from(json.partitions.len()).unwrap_or(i32::MAX);
            Some((parse_uuid(path, &id)?, extra.map_or(listed, |it| it.partitions)))
        }
        (None, Some(_)) => None,
        (None, None) => {
            let reason = "it has no topic_id; run Kafka 2.8 or later on this ensemble once to assign \
                          topic IDs";
            return Err(ReadError::malformed(path, reason));
        }
    };
    let (mut adding, mut removing) = (json.adding_replicas, json.removing_replicas);
    let assignments = json.partitions.into_iter().map(|(number, replicas)| {
        let adding = adding.remove(&number).unwrap_or_default();
        let removing = removing.remove(&number).unwrap_or_default();
        (number, Assignment { replicas, adding, removing })
    });
    Ok(TopicValue { topic, assignments: assignments.collect() })
}

// The format of the znode `/brokers/topics/<topic>/partitions/<partition>/state`.

#[derive(Serialize, Deserialize)]
struct PartitionStateJson {
    version: u32,
    /// The leader's broker id, or -1 if there is no leader.
    leader: BrokerId,
    leader_epoch: i32,
    controller_epoch: u64,
    isr: Vec<BrokerId>,
    /// Kafka's leader recovery state: 1 while the leader recovers from an unclean election.
    #[serde(skip_serializing_if = "Option::is_none")]
    leader_recovery_state: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    janus: Option<PartitionStateExtra>,
}

#[derive(Serialize, Deserialize)]
struct PartitionStateExtra {
    version: u32,
    partition_epoch: i32,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    elr: Vec<BrokerId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_known_leader: Option<BrokerId>,
    /// Whether the ISR is really empty. Kafka requires a non-empty `isr` field, so that field then
    /// lists the ELR or the last known leader instead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    isr_is_empty: bool,
    #[serde(default, skip_serializing_if = "SharedReplicaStates::is_empty")]
    states: SharedReplicaStates,
}

const RECOVERING: u8 = 1;

/// Encodes a partition's state znode. `term` is the controller epoch under which this is written.
///
/// Kafka's controller elects only from the ISR, and never leaves it empty. An empty ISR is
/// therefore written as the ELR or, if that is empty too, as the last known leader.
pub(crate) fn encode_partition_state(partition: &Partition, term: u64) -> Vec<u8> {
    let isr_is_empty = partition.isr.is_empty();
    let eligible = match partition.elr.is_empty() {
        true => partition.last_known_leader.into_iter().collect(),
        false => partition.elr.clone(),
    };
    render(&PartitionStateJson {
        version: 1,
        leader: partition.leader.unwrap_or(-1),
        leader_epoch: partition.leader_epoch,
        controller_epoch: term,
        isr: if isr_is_empty { eligible.to_vec() } else { partition.isr.to_vec() },
        leader_recovery_state: partition.recovering.then_some(RECOVERING),
        janus: Some(PartitionStateExtra {
            version: match partition.states.is_empty() {
                true => FORMAT_VERSION,
                false => format_version_for_level(partition.states.required_janus_version()),
            },
            partition_epoch: partition.partition_epoch,
            elr: partition.elr.to_vec(),
            last_known_leader: partition.last_known_leader,
            isr_is_empty,
            states: partition.states.clone(),
        }),
    })
}

pub(crate) fn parse_partition_state(
    path: &str,
    data: &[u8],
    id: TopicPartition,
    assignment: Assignment,
) -> Result<Partition, ReadError> {
    let json: PartitionStateJson = parse_checking_format_version(path, data)?;
    let extra = json.janus.unwrap_or(PartitionStateExtra {
        version: FORMAT_VERSION,
        partition_epoch: 0,
        elr: Vec::new(),
        last_known_leader: None,
        isr_is_empty: false,
        states: SharedReplicaStates::default(),
    });
    Ok(Partition {
        id,
        replicas: assignment.replicas.into(),
        isr: if extra.isr_is_empty { Default::default() } else { json.isr.into() },
        elr: extra.elr.into(),
        last_known_leader: extra.last_known_leader,
        leader: Some(json.leader).filter(|leader| *leader != -1),
        leader_epoch: json.leader_epoch,
        partition_epoch: extra.partition_epoch,
        recovering: json.leader_recovery_state == Some(RECOVERING),
        adding_replicas: assignment.adding.into(),
        removing_replicas: assignment.removing.into(),
        states: extra.states,
    })
}

// The format of the znode `/janus/mode`.

#[derive(Serialize, Deserialize)]
struct ModeJson {
    version: u32,
    generation: u32,
    serves: StoreJson,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    next: Option<StoreJson>,
    #[serde(default)]
    left_at_ms: i64,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "mode", rename_all = "lowercase")]
enum StoreJson {
    Raft { group: Uuid, voters: Vec<InitialVoter> },
    ZooKeeper { connect: String },
}

impl From<&StoreLocation> for StoreJson {
    fn from(store: &StoreLocation) -> Self {
        match store {
            StoreLocation::Raft { group, voters } => {
                Self::Raft { group: *group, voters: voters.clone() }
            }
            StoreLocation::ZooKeeper { connect } => Self::ZooKeeper { connect: connect.clone() },
        }
    }
}

impl From<StoreJson> for StoreLocation {
    fn from(json: StoreJson) -> Self {
        match json {
            StoreJson::Raft { group, voters } => Self::Raft { group, voters },
            StoreJson::ZooKeeper { connect } => Self::ZooKeeper { connect },
        }
    }
}

pub(crate) fn encode_mode(mode: &ModeRecord) -> Vec<u8> {
    render(&ModeJson {
        version: FORMAT_VERSION,
        generation: mode.generation,
        serves: (&mode.serves).into(),
        next: mode.next.as_ref().map(Into::into),
        left_at_ms: mode.left_at_ms,
    })
}

pub(crate) fn parse_mode(path: &str, data: &[u8]) -> Result<ModeRecord, ReadError> {
    let json: ModeJson = parse_checking_format_version(path, data)?;
    Ok(ModeRecord {
        generation: json.generation,
        serves: json.serves.into(),
        next: json.next.map(Into::into),
        left_at_ms: json.left_at_ms,
    })
}

// The format of the znode `/janus/copied`.

#[derive(Serialize, Deserialize)]
struct CopiedPositionJson {
    version: u32,
    generation: u32,
    term: u64,
    offset: u64,
}

pub(crate) fn encode_copied_position(it: Position) -> Vec<u8> {
    let ControllerEpoch { generation, term } = it.epoch;
    render(&CopiedPositionJson { version: FORMAT_VERSION, generation, term, offset: it.offset })
}

pub(crate) fn parse_copied_position(path: &str, data: &[u8]) -> Result<Position, ReadError> {
    let CopiedPositionJson { generation, term, offset, .. } =
        parse_checking_format_version(path, data)?;
    Ok(Position { epoch: ControllerEpoch { generation, term }, offset })
}

// The format of the znode `/janus/last_broker_epoch`.

#[derive(Serialize, Deserialize)]
struct LastBrokerEpochJson {
    version: u32,
    epoch: i64,
}

pub(crate) fn encode_last_broker_epoch(epoch: i64) -> Vec<u8> {
    render(&LastBrokerEpochJson { version: FORMAT_VERSION, epoch })
}

pub(crate) fn parse_last_broker_epoch(path: &str, data: &[u8]) -> Result<i64, ReadError> {
    parse_checking_format_version::<LastBrokerEpochJson>(path, data).map(|it| it.epoch)
}

// The format of the znode `/janus/brokers/<id>`.

#[derive(Serialize, Deserialize)]
struct BrokerJson {
    version: u32,
    epoch: i64,
    incarnation: String,
    listeners: Vec<ListenerJson>,
    rack: Option<String>,
    log_dirs: Vec<String>,
    fenced: bool,
    in_controlled_shutdown: bool,
}

#[derive(Serialize, Deserialize)]
struct ListenerJson {
    name: String,
    host: String,
    port: u16,
    security_protocol: String,
}

pub(crate) fn encode_broker(broker: &Broker) -> Vec<u8> {
    let listener = |it: &Listener| ListenerJson {
        name: it.name.clone(),
        host: it.host.clone(),
        port: it.port,
        security_protocol: it.security_protocol.clone(),
    };
    render(&BrokerJson {
        version: FORMAT_VERSION,
        epoch: broker.epoch,
        incarnation: format_uuid(&broker.incarnation),
        listeners: broker.listeners.iter().map(listener).collect(),
        rack: broker.rack.clone(),
        log_dirs: broker.log_dirs.iter().map(format_uuid).collect(),
        fenced: broker.fenced,
        in_controlled_shutdown: broker.in_controlled_shutdown,
    })
}

pub(crate) fn parse_broker(path: &str, data: &[u8], id: BrokerId) -> Result<Broker, ReadError> {
    let json: BrokerJson = parse_checking_format_version(path, data)?;
    let listener = |it: ListenerJson| Listener {
        name: it.name,
        host: it.host,
        port: it.port,
        security_protocol: it.security_protocol,
    };
    let log_dirs = json.log_dirs.iter().map(|text| parse_uuid(path, text));
    Ok(Broker {
        id,
        epoch: json.epoch,
        incarnation: parse_uuid(path, &json.incarnation)?,
        listeners: json.listeners.into_iter().map(listener).collect(),
        rack: json.rack,
        log_dirs: log_dirs.collect::<Result<_, _>>()?,
        fenced: json.fenced,
        in_controlled_shutdown: json.in_controlled_shutdown,
    })
}

// The format of the znode `/janus/controllers/<id>`.

#[derive(Serialize, Deserialize)]
struct ControllerJson {
    version: u32,
    incarnation: String,
    endpoint: String,
    directory_id: String,
}

pub(crate) fn encode_controller(controller: &Controller) -> Vec<u8> {
    render(&ControllerJson {
        version: FORMAT_VERSION,
        incarnation: format_uuid(&controller.incarnation),
        endpoint: controller.endpoint.clone(),
        directory_id: format_uuid(&controller.directory_id),
    })
}

pub(crate) fn parse_controller(
    path: &str,
    data: &[u8],
    id: ControllerId,
) -> Result<Controller, ReadError> {
    let json: ControllerJson = parse_checking_format_version(path, data)?;
    Ok(Controller {
        id,
        incarnation: parse_uuid(path, &json.incarnation)?,
        endpoint: json.endpoint,
        directory_id: parse_uuid(path, &json.directory_id)?,
    })
}
