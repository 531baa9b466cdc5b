//! The format of the znodes that coordinate the servers: liveness, the election and the commit
//! offset.

use std::collections::BTreeMap;

use metadata::{ControllerId, Listener, Offset, Uuid};
use serde::{Deserialize, Serialize};

use super::json::{FORMAT_VERSION, ReadError, parse_checking_format_version, render};

// The format of the znode `/brokers/ids/<id>`.

#[derive(Serialize)]
struct BrokerLivenessJson<'a> {
    version: u32,
    /// The host of the first plaintext listener, for very old clients. If there is no such
    /// listener, `host` is null and `port` is -1.
    host: Option<&'a str>,
    port: i32,
    jmx_port: i32,
    timestamp: String,
    endpoints: Vec<String>,
    listener_security_protocol_map: BTreeMap<&'a str, &'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rack: Option<&'a str>,
    features: BTreeMap<String, i16>,
}

/// The value of a broker's ephemeral znode, which Janus uses only for liveness. `now` is in
/// milliseconds since 1970.
pub(crate) fn encode_broker_liveness(
    listeners: &[Listener],
    rack: Option<&str>,
    now: u128,
) -> Vec<u8> {
    let plaintext = listeners.iter().find(|it| it.security_protocol == "PLAINTEXT");
    let endpoint = |it: &Listener| {
        let host = if it.host.contains(':') { format!("[{}]", it.host) } else { it.host.clone() };
        format!("{}://{host}:{}", it.name, it.port)
    };
    let protocols = listeners.iter().map(|it| (it.name.as_str(), it.security_protocol.as_str()));
    render(&BrokerLivenessJson {
        version: 5,
        host: plaintext.map(|it| it.host.as_str()),
        port: plaintext.map_or(-1, |it| it.port.into()),
        jmx_port: -1,
        timestamp: now.to_string(),
        endpoints: listeners.iter().map(endpoint).collect(),
        listener_security_protocol_map: protocols.collect(),
        rack,
        features: BTreeMap::new(),
    })
}

/// Whether a Janus broker wrote this registration. The JSON fields are the same as Kafka's, but
/// every Janus release writes them in this order, and Kafka writes them in hash order, with
/// `version` near the end.
pub(crate) fn is_janus_broker(data: &[u8]) -> bool {
    data.starts_with(br#"{"version":5,"host":"#)
}

// The format of the znode `/janus/candidates/<id>`.

#[derive(Serialize, Deserialize)]
struct CandidateJson {
    version: u32,
    endpoint: String,
}

pub(crate) fn encode_candidate(endpoint: &str) -> Vec<u8> {
    render(&CandidateJson { version: FORMAT_VERSION, endpoint: endpoint.into() })
}

pub(crate) fn parse_candidate(path: &str, data: &[u8]) -> Result<String, ReadError> {
    parse_checking_format_version::<CandidateJson>(path, data).map(|it| it.endpoint)
}

// The format of the znode `/janus/offset`.

/// The contents of `/janus/offset`: the metadata offset and token of the controller's last commit.
#[derive(Serialize, Deserialize)]
pub(crate) struct LastCommitJson {
    /// The znode format version, which equals the finalized `janus.version`. A controller of an
    /// older release checks this field when it is elected, and does not commit if the version is
    /// too new.
    pub(crate) version: u32,
    pub(crate) offset: Offset,
    /// A unique token, by which a controller recognizes its own commit after a lost response.
    pub(crate) commit: Uuid,
    /// The hash of the metadata after the last commit, from `janus.version` 2 on. It reveals
    /// changes by other ZooKeeper clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) digest: Option<u64>,
}

pub(crate) fn encode_offset(
    format: u32,
    offset: Offset,
    commit: Uuid,
    digest: Option<u64>,
) -> Vec<u8> {
    render(&LastCommitJson { version: format, offset, commit, digest })
}

pub(crate) fn parse_offset(path: &str, data: &[u8]) -> Result<LastCommitJson, ReadError> {
    parse_checking_format_version(path, data)
}

// The format of the znode `/janus`.

#[derive(Serialize, Deserialize)]
struct FormatJson {
    version: u32,
}

pub(crate) fn encode_format(format: u32) -> Vec<u8> {
    render(&FormatJson { version: format })
}

/// Returns the format version of the tree, or rejects one that is too new.
pub(crate) fn parse_supported_format_version(path: &str, data: &[u8]) -> Result<u32, ReadError> {
    parse_checking_format_version::<FormatJson>(path, data).map(|it| it.version)
}

// The format of the znode `/controller`.

#[derive(Serialize, Deserialize)]
struct ControllerZnodeJson {
    version: u32,
    brokerid: ControllerId,
    #[serde(default)]
    timestamp: String,
    #[serde(rename = "kraftControllerEpoch", default = "no_epoch")]
    kraft_controller_epoch: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    janus: Option<ControllerZnodeExtra>,
}

#[derive(Serialize, Deserialize)]
struct ControllerZnodeExtra {
    version: u32,
    controller_epoch: u64,
    endpoint: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    successor: Option<ControllerId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    left_for_generation: Option<u32>,
}

fn no_epoch() -> i64 {
    -1
}

/// The contents of `/controller`, which describe the active controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ControllerZnode {
    pub(crate) controller: ControllerId,
    /// The time of the election, in milliseconds since 1970.
    pub(crate) timestamp: String,
    /// The term of the election. `None` if Kafka or an operator wrote the znode.
    pub(crate) term: Option<u64>,
    pub(crate) endpoint: Option<String>,
    /// The controller that is asked to take over.
    pub(crate) successor: Option<ControllerId>,
    /// `None` until the cluster switches to raft; then the raft quorum's generation (its sequence
    /// number as a metadata store). Such a znode only blocks elections, and names no leader.
    pub(crate) left: Option<u32>,
}

pub(crate) fn encode_controller_znode(lock: &ControllerZnode) -> Vec<u8> {
    let extra = lock.term.zip(lock.endpoint.clone());
    render(&ControllerZnodeJson {
        version: 2,
        brokerid: lock.controller,
        timestamp: lock.timestamp.clone(),
        // Set after a switch to raft, so that Kafka's brokers treat `/controller` as owned by a
        // KRaft quorum.
        kraft_controller_epoch: lock.left.map_or(no_epoch(), i64::from),
        janus: extra.map(|(controller_epoch, endpoint)| ControllerZnodeExtra {
            version: FORMAT_VERSION,
            controller_epoch,
            endpoint,
            successor: lock.successor,
            left_for_generation: lock.left,
        }),
    })
}

pub(crate) fn parse_controller_znode(
    path: &str,
    data: &[u8],
) -> Result<ControllerZnode, ReadError> {
    let json: ControllerZnodeJson = parse_checking_format_version(path, data)?;
    let extra = json.janus;
    Ok(ControllerZnode {
        controller: json.brokerid,
        timestamp: json.timestamp,
        term: extra.as_ref().map(|it| it.controller_epoch),
        successor: extra.as_ref().and_then(|it| it.successor),
        left: extra.as_ref().and_then(|it| it.left_for_generation),
        endpoint: extra.map(|it| it.endpoint),
    })
}

// The format of the znode `/controller_epoch`.

pub(crate) fn parse_controller_epoch(path: &str, data: &[u8]) -> Result<u64, ReadError> {
    let text = String::from_utf8_lossy(data);
    text.parse().map_err(|_| ReadError::malformed(path, format!("'{text}' is not a valid epoch")))
}
