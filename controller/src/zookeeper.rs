//! Coordination by an external ZooKeeper ensemble.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::watch;
use tracing::warn;

use config::Settings;
use config::directory::FormattedDirectory;
use controller_core::quorum::{Quorum, QuorumChange, QuorumState, StoreError};
use grpc::{QuorumMember, ZnodeLease};
use metadata::switch::FIRST_GENERATION;
use metadata::{
    BrokerId, ClusterImage, Controller, ControllerId, Coordination, MetadataStore, Mode, Position,
};
use metadata_zookeeper::{Candidate, OpenError, ZooKeeperConfig, ZooKeeperStore};

use crate::{Failure, positive};

/// Begins a session with the ensemble. One that does not answer is waited for in the background.
pub async fn open(config: ZooKeeperConfig) -> Result<ZooKeeperQuorum, Failure> {
    let (connect, session_timeout_ms) = (config.connect.clone(), config.session_timeout_ms);
    let store = ZooKeeperStore::open(config).await.map_err(|error| match error {
        OpenError::Unreadable { .. } | OpenError::Lost { .. } => Failure::Runtime(error.into()),
        OpenError::Config(_) | OpenError::Foreign { .. } => Failure::configuration(error),
    })?;
    if store.describe().session_timeout.is_none() {
        warn!(
            "ZooKeeper {connect} has not responded yet: no controller can be elected until it does"
        );
    }
    Ok(ZooKeeperQuorum { store: Arc::new(store), session_timeout_ms })
}

/// What the store of this controller is told in a cluster that never switched.
pub fn configuration(
    settings: &Settings,
    connect: &str,
    directory: &FormattedDirectory,
    me: &Controller,
    addresses: &BTreeMap<ControllerId, String>,
) -> ZooKeeperConfig {
    ZooKeeperConfig {
        connect: connect.to_owned(),
        session_timeout_ms: session_timeout_ms(settings),
        controller_id: me.id,
        endpoint: me.endpoint.clone(),
        cluster_id: directory.cluster_id.to_string(),
        generation: FIRST_GENERATION,
        fast_failover: settings.bool("janus.fence.on.process.death"),
        address_map: addresses.clone(),
        server_address_map: settings.zookeeper_addresses(),
    }
}

/// Of the sessions of controllers, and of those that hold the brokers' znodes.
pub fn session_timeout_ms(settings: &Settings) -> u32 {
    u32::try_from(positive(settings, "zookeeper.session.timeout.ms")).unwrap_or(u32::MAX)
}

/// The controllers that have a session with the ensemble.
pub struct ZooKeeperQuorum {
    pub store: Arc<ZooKeeperStore>,
    /// Of the sessions that hold the brokers' znodes.
    pub session_timeout_ms: u32,
}

#[async_trait]
impl Quorum for ZooKeeperQuorum {
    fn store(&self) -> Arc<dyn MetadataStore> {
        self.store.clone()
    }

    fn state(&self) -> QuorumState {
        state(&self.store)
    }

    async fn transfer_leadership(&self, to: Option<ControllerId>) -> Result<(), StoreError> {
        self.store.transfer_leadership(to).await.map_err(StoreError::unavailable)
    }

    async fn change(&self, _: QuorumChange) -> Result<(), StoreError> {
        Err(StoreError::rejected(
            "ZooKeeper mode has no voters to change: start or stop a controller instead",
        ))
    }

    async fn read(&self) -> Result<(Position, ClusterImage), StoreError> {
        Ok(self.store.read().await?)
    }

    fn mode(&self) -> watch::Receiver<Option<Arc<Mode>>> {
        self.store.mode()
    }

    fn witnessed(&self) -> Option<watch::Receiver<BTreeSet<BrokerId>>> {
        Some(self.store.live())
    }

    fn znodes(&self) -> Vec<ZnodeLease> {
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

/// The controllers that have a session are the voters: any of them may lead.
fn state(store: &ZooKeeperStore) -> QuorumState {
    let view = store.describe();
    let member = |Candidate { id, endpoint }| QuorumMember {
        id,
        endpoint,
        directory_id: String::new(),
        voter: true,
        // The metadata is in the ensemble: a controller that does not lead keeps none.
        log_end_offset: -1,
        last_fetch_timestamp_ms: -1,
        last_caught_up_timestamp_ms: -1,
    };
    QuorumState {
        mode: Some(Coordination::ZooKeeper),
        committed_offset: view.committed_offset,
        members: view.candidates.into_iter().map(member).collect(),
        zookeeper_connect: view.connect,
    }
}
