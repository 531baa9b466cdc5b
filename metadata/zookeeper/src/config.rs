//! The configuration of a controller's ZooKeeper store, and the errors of opening it.

use std::collections::BTreeMap;
use std::time::Duration;

use config::address::ZooKeeperConnectString;
use metadata::identity::{ConflictKind, StoreConflict};
use metadata::{ControllerId, Uuid};

use crate::access::Security;

/// The settings for [`crate::ZooKeeperStore::open`].
#[derive(Clone, Debug)]
pub struct ZooKeeperConfig {
    /// `zookeeper.connect`: `host:port,...` followed by an optional chroot.
    pub connect: String,
    /// `zookeeper.session.timeout.ms`. The ensemble may negotiate a different timeout.
    pub session_timeout_ms: u32,
    pub controller_id: ControllerId,
    /// `host:port` of this controller's gRPC services. The port must be listening before the store
    /// opens: other controllers consider this process dead if it refuses connections.
    pub endpoint: String,
    pub cluster_id: String,
    /// This controller's directory id, from `meta.properties`.
    pub directory_id: Uuid,
    /// `janus.zookeeper.ignored.metadata`: kinds of unsupported Kafka metadata that are tolerated.
    pub ignored_metadata: Vec<String>,
    /// Kinds of metadata, such as ACLs, that take effect when it first starts on Apache Kafka's
    /// znodes. Without an authorizer, ACLs are not among them.
    pub adopted_metadata: Vec<&'static str>,
    /// The `janus.version` at which Apache Kafka's znodes are taken over.
    pub adoption_level: metadata::features::Level,
    /// Whether SCRAM credentials may be written.
    pub allow_credentials: bool,
    /// The first part of a controller epoch, which is (generation, term). It increases with every
    /// mode switch or recovery.
    pub generation: u32,
    /// Start an election as soon as the active controller's process is dead (its connection broke
    /// and its port refuses connections), instead of waiting for its session to expire.
    pub fast_failover: bool,
    /// Overrides the advertised addresses of other controllers, to route through a proxy.
    pub address_map: BTreeMap<ControllerId, String>,
    /// Maps a server address in `connect` to the address to use instead, such as that of a proxy.
    pub server_address_map: BTreeMap<String, String>,
    pub security: Security,
}

impl ZooKeeperConfig {
    /// Whether metadata that Kafka left in the ensemble may be taken over. Never true for the
    /// target of a mode switch.
    pub(crate) fn may_adopt_kafka_metadata(&self) -> bool {
        self.generation == metadata::switch::FIRST_GENERATION && !self.adopted_metadata.is_empty()
    }

    pub(crate) fn unsupported(&self, reason: impl ToString) -> OpenError {
        OpenError::Unsupported { connect: self.connect.clone(), reason: reason.to_string() }
    }
}

/// Why a store cannot be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// The configuration is invalid.
    #[error("{0}")]
    Config(String),
    /// The znodes belong to another cluster. Use another chroot or another ensemble.
    #[error(
        "ZooKeeper {connect} belongs to cluster {found}, this controller was formatted for \
         {expected}; give each cluster its own chroot in zookeeper.connect"
    )]
    Foreign { connect: String, found: String, expected: String },
    /// The cluster's metadata has disappeared from the ensemble while this process was running. The
    /// controller does not bootstrap a new cluster, because that would lose all topics.
    #[error(
        "ZooKeeper {connect} has lost the metadata of this cluster: keep controllers and brokers running, and \
         reattach its data directories or run `janus mode recover`"
    )]
    Lost { connect: String },
    /// The ensemble lacks a feature that Janus needs, or holds metadata that Janus cannot honor.
    #[error("ZooKeeper {connect} cannot be used: {reason}")]
    Unsupported { connect: String, reason: String },
    /// Apache Kafka owns the ephemeral znode `path`.
    #[error(
        "Apache Kafka is running on ZooKeeper {connect} (it owns {path}): stop all of its brokers \
         before you start a Janus controller there, or use another chroot"
    )]
    KafkaRunning { connect: String, path: String },
    /// The ensemble cannot be reached. The caller may retry.
    #[error("ZooKeeper {connect} cannot be reached: {reason}")]
    Unreachable { connect: String, reason: String },
    /// The stored metadata cannot be read, because it is corrupt or a newer release wrote it.
    #[error("ZooKeeper {connect}: {reason}")]
    Unreadable { connect: String, reason: String },
}

impl OpenError {
    /// Converts an error that means the ensemble was wiped or replaced into the [`StoreConflict`]
    /// that a running controller reports. Returns `None` for other errors.
    pub(crate) fn conflict(&self) -> Option<StoreConflict> {
        match self {
            Self::Lost { .. } => Some(ConflictKind::Empty.with_detail("its znodes are gone")),
            Self::Foreign { found, .. } => {
                Some(ConflictKind::Foreign.with_detail(format!("it belongs to cluster {found:?}")))
            }
            _ => None,
        }
    }
}

/// Minimum session timeout: two ticks at the shortest practical `tickTime`.
const SESSION_TIMEOUT_MS_MIN: u32 = 100;

/// The validated connection settings of an ensemble.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EnsembleSettings {
    /// The ZooKeeper servers, as `host:port,...`.
    pub(crate) servers: String,
    /// The chroot path with its leading slash, or empty if there is none.
    pub(crate) chroot: String,
    pub(crate) session_timeout: Duration,
}

impl EnsembleSettings {
    /// Parses and validates the settings. `addresses` overrides the server addresses in `connect`.
    pub(crate) fn new(
        connect: &str,
        addresses: &BTreeMap<String, String>,
        session_timeout_ms: u32,
    ) -> Result<Self, OpenError> {
        let ZooKeeperConnectString { servers, chroot } = ZooKeeperConnectString::parse(connect)
            .map_err(|error| {
                OpenError::Config(format!(
                    "zookeeper.connect: {error}; write HOST:PORT,HOST:PORT/CHROOT, such as \
                 zk1:2181,zk2:2181,zk3:2181/janus"
                ))
            })?;
        let servers = servers.iter().map(|it| addresses.get(it).unwrap_or(it).as_str());
        if session_timeout_ms < SESSION_TIMEOUT_MS_MIN || session_timeout_ms > i32::MAX as u32 {
            return Err(OpenError::Config(format!(
                "zookeeper.session.timeout.ms: {session_timeout_ms} ms is not between \
                 {SESSION_TIMEOUT_MS_MIN} ms and {} ms; Kafka's default is 18000",
                i32::MAX
            )));
        }
        Ok(Self {
            servers: Vec::from_iter(servers).join(","),
            chroot,
            session_timeout: Duration::from_millis(session_timeout_ms.into()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connect_string_is_servers_and_a_chroot() {
        for (connect, servers, chroot) in [
            ("a:1", "a:1", ""),
            ("a:1, b, c:3,/janus", "a:1,b:2181,c:3", "/janus"),
            ("a:1,b:2/", "a:1,b:2", ""),
            ("a:1,b:2/kafka", "a:1,b:2", "/kafka"),
            ("[::1]:2181/x/y", "[::1]:2181", "/x/y"),
        ] {
            let ensemble = EnsembleSettings::new(connect, &BTreeMap::new(), 18_000).unwrap();
            assert_eq!((&*ensemble.servers, &*ensemble.chroot), (servers, chroot));
        }
        for bad in ["", "a b", "a:", ":1", "a:0", ",", "a:1//", "a:1/x/", "a:1/..", "a:1/x\n"] {
            let error =
                EnsembleSettings::new(bad, &BTreeMap::new(), 18_000).unwrap_err().to_string();
            assert!(error.contains("zookeeper.connect") && error.contains("zk1:2181"), "{error}");
        }
    }

    #[test]
    fn the_address_map_overrides_a_server() {
        let map = [("b:2".to_owned(), "proxy:3".to_owned())].into();
        let ensemble = EnsembleSettings::new("a:1,b:2/janus", &map, 18_000).unwrap();
        assert_eq!((&*ensemble.servers, &*ensemble.chroot), ("a:1,proxy:3", "/janus"));
    }

    #[test]
    fn an_invalid_session_timeout_is_rejected() {
        assert!(EnsembleSettings::new("a:1", &BTreeMap::new(), 18_000).is_ok());
        for bad in [0, 99, u32::MAX] {
            let rejected = EnsembleSettings::new("a:1", &BTreeMap::new(), bad);
            assert!(matches!(rejected, Err(OpenError::Config(_))));
        }
    }
}
