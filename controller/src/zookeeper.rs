//! Coordination by an external ZooKeeper ensemble.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::watch;
use tracing::warn;

use config::directory::FormattedDirectory;
use config::{Settings, setting};
use controller_core::quorum::{CoordinationBackend, QuorumChange, QuorumState, StoreError};
use grpc::{QuorumMember, ZnodeLease};
use metadata::features::{FLOOR, JANUS_VERSION, LATEST};
use metadata::switch::FIRST_GENERATION;
use metadata::{
    BrokerId, ClusterImage, Controller, ControllerId, MetadataStore, Mode, ModeRecord, Position,
};
use metadata_zookeeper::{Candidate, OpenError, ZooKeeperConfig, ZooKeeperStore};

use crate::{FatalError, non_negative_setting};

/// Opens a ZooKeeper session. If the ensemble does not respond, connecting continues in the
/// background.
pub async fn open(config: ZooKeeperConfig) -> Result<ZooKeeperQuorum, FatalError> {
    let (connect, session_timeout_ms) = (config.connect.clone(), config.session_timeout_ms);
    let store = ZooKeeperStore::open(config).await.map_err(classify_open_error)?;
    if store.describe().session_timeout.is_none() {
        warn!(
            "ZooKeeper {connect} has not responded yet: no controller can be elected until it does"
        );
    }
    Ok(ZooKeeperQuorum { store: Arc::new(store), session_timeout_ms })
}

pub(crate) fn classify_open_error(error: OpenError) -> FatalError {
    match error {
        OpenError::Unreadable { .. } | OpenError::Unreachable { .. } | OpenError::Lost { .. } => {
            FatalError::Runtime(error.into())
        }
        OpenError::Config(_)
        | OpenError::Foreign { .. }
        | OpenError::Unsupported { .. }
        | OpenError::KafkaRunning { .. } => FatalError::configuration(error),
    }
}

/// Builds the ZooKeeper configuration for a cluster that has never switched mode.
pub fn configuration(
    settings: &Settings,
    connect: &str,
    directory: &FormattedDirectory,
    me: &Controller,
    addresses: &BTreeMap<ControllerId, String>,
    security: &metadata_zookeeper::Security,
) -> ZooKeeperConfig {
    // An invalid file has stopped the controller at its start.
    let pinned = config::pinned_features::read(&directory.path).unwrap_or_default();
    ZooKeeperConfig {
        connect: connect.to_owned(),
        session_timeout_ms: session_timeout_ms(settings),
        controller_id: me.id,
        endpoint: me.endpoint.clone(),
        cluster_id: directory.cluster_id.to_string(),
        directory_id: directory.directory_id,
        ignored_metadata: settings
            .get(setting!("janus.zookeeper.ignored.metadata"))
            .into_iter()
            .map(str::to_owned)
            .collect(),
        adopted_metadata: metadata_kinds_to_import(settings),
        adoption_level: pinned.get(JANUS_VERSION).map_or(LATEST, |it| FLOOR.max(*it)),
        allow_credentials: allows_scram_credentials(settings),
        generation: FIRST_GENERATION,
        fast_failover: settings.get(setting!("janus.fence.on.process.death")),
        address_map: addresses.clone(),
        server_address_map: settings.zookeeper_address_overrides(),
        security: security.clone(),
    }
}

/// Whether SCRAM credentials may be written to ZooKeeper.
pub fn allows_scram_credentials(settings: &Settings) -> bool {
    settings.get(setting!("zookeeper.set.acl"))
        || settings.get(setting!("janus.zookeeper.allow.unprotected.credentials"))
}

/// Returns the kinds of Kafka metadata that take effect in an adoption.
fn metadata_kinds_to_import(settings: &Settings) -> Vec<&'static str> {
    let mut kinds = vec!["acls", "scram-credentials", "quotas"];
    kinds.retain(|kind| *kind != "acls" || settings.authorizer().is_some());
    kinds
}

/// Returns the ZooKeeper session timeout of controllers and brokers. If
/// `zookeeper.session.timeout.ms` is unset, an explicit `broker.session.timeout.ms` is used, so
/// that a switch from raft mode does not slow down failover.
pub fn session_timeout_ms(settings: &Settings) -> u32 {
    let (own, brokers) =
        (setting!("zookeeper.session.timeout.ms"), setting!("broker.session.timeout.ms"));
    let key = if !settings.is_set(own) && settings.is_set(brokers) { brokers } else { own };
    u32::try_from(non_negative_setting(settings, key.widen_to_i64())).unwrap_or(u32::MAX)
}

/// The `CoordinationBackend` implementation of ZooKeeper mode. Its members are the controllers that have a
/// ZooKeeper session.
pub struct ZooKeeperQuorum {
    pub store: Arc<ZooKeeperStore>,
    /// The timeout of the sessions that hold the brokers' znodes.
    pub session_timeout_ms: u32,
}

#[async_trait]
impl CoordinationBackend for ZooKeeperQuorum {
    fn store(&self) -> Arc<dyn MetadataStore> {
        self.store.clone()
    }

    fn state(&self) -> QuorumState {
        quorum_state(&self.store)
    }

    async fn transfer_leadership(&self, to: Option<ControllerId>) -> Result<(), StoreError> {
        self.store.transfer_leadership(to).await.map_err(StoreError::unavailable)
    }

    async fn change_voters(&self, _: QuorumChange) -> Result<(), StoreError> {
        Err(StoreError::rejected(
            "ZooKeeper mode has no voters to change: start or stop a controller instead",
        ))
    }

    async fn read_metadata(&self) -> Result<(Position, ClusterImage), StoreError> {
        Ok(self.store.read().await?)
    }

    fn subscribe_mode_record(&self) -> watch::Receiver<Option<Arc<ModeRecord>>> {
        self.store.mode()
    }

    fn subscribe_leased_brokers(&self) -> Option<watch::Receiver<BTreeSet<BrokerId>>> {
        Some(self.store.live_brokers())
    }

    fn broker_lease_znodes(&self) -> Vec<ZnodeLease> {
        vec![ZnodeLease {
            connect: self.store.describe().connect,
            session_timeout_ms: self.session_timeout_ms,
            counts: None,
        }]
    }

    async fn close(&self) {
        self.store.close().await;
    }
}

/// Describes the quorum. Every controller with a ZooKeeper session is listed as a voter, because
/// any of them may lead.
fn quorum_state(store: &ZooKeeperStore) -> QuorumState {
    let view = store.describe();
    let member = |Candidate { id, endpoint }| QuorumMember {
        id,
        endpoint,
        directory_id: String::new(),
        voter: true,
        // The metadata is in the ensemble, so a standby has no log to report.
        log_end_offset: -1,
        last_fetch_timestamp_ms: -1,
        last_caught_up_timestamp_ms: -1,
    };
    QuorumState {
        too_distant: Vec::new(),
        mode: Some(Mode::ZooKeeper),
        committed_offset: view.committed_offset,
        members: view.candidates.into_iter().map(member).collect(),
        zookeeper_connect: view.connect,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_session_timeout_follows_the_broker_session_unless_it_is_set() {
        let timeout = |text: &str| {
            let text = format!("node.id=101\n{text}");
            session_timeout_ms(&Settings::from_text(&text, "test", &[]).unwrap())
        };
        assert_eq!(timeout(""), 18_000);
        assert_eq!(timeout("broker.session.timeout.ms=3000"), 3000);
        assert_eq!(
            timeout("broker.session.timeout.ms=3000\nzookeeper.session.timeout.ms=18000"),
            18_000
        );
    }
}
