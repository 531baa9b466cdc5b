//! Simulated controllers in raft or ZooKeeper mode. They open their metadata stores as
//! `janus-controller` does, so they can switch modes and take part in a metadata recovery.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use config::directory;
use controller_core::quorum::{CoordinationBackend, StoreError};
use controller_core::switch::{StoreMultiplexer, StoreProvider};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use grpc::ZnodeLease;
use janus_controller::ControllerStores;
use janus_controller::raft::RaftQuorum;
use metadata::switch::StoreHint;
use metadata::target::TargetContents;
use metadata::{ClusterImage, StoreLocation};
use metadata_raft::{Groups, RaftConfig, RaftStore};
use tonic::service::Routes;

use super::raft::{RaftLogs, SNAPSHOT_AFTER_ENTRIES};
use super::succession::name_of;
use super::{
    ControlPlane, ControllerProcess, MetadataObserver, ProcessEnvironment, StopSignal, zookeeper,
};
use crate::kernel::NodeId;

/// The raft logs and ZooKeeper data, which survive restarts but are not files. Clones share them.
#[derive(Clone)]
pub struct PersistentStores {
    pub ensemble: in_memory_zookeeper::Server,
    pub logs: RaftLogs,
}

impl ControlPlane for PersistentStores {
    fn node_process(
        &mut self,
        site: ProcessEnvironment,
        stop: StopSignal,
    ) -> LocalBoxFuture<'static, ()> {
        if site.layout.zookeeper_nodes().contains(&site.node) {
            return zookeeper::serve(self.ensemble.clone(), site.node, stop).boxed_local();
        }
        self.logs.lose_unsynced_entries(site.node);
        run_controller(site, self.logs.clone(), stop).boxed_local()
    }
}

async fn run_controller(site: ProcessEnvironment, logs: RaftLogs, stop: StopSignal) {
    let id = super::id_of(site.node);
    // Open the data directory, and hold its lock until the process exits.
    let directory = match directory::lock_and_open(&site.folder, id, None) {
        Ok(directory) => Arc::new(directory),
        Err(error) => return tracing::error!("controller {id} ended: {error}"),
    };
    let controller = ControllerProcess::bind(&site, directory.directory_id).await;
    let server = site.server.as_ref().expect("a controller has a configuration");
    let stores = ControllerStores {
        settings: server.settings.clone(),
        directory,
        me: controller.me.clone(),
        security: controller.security.clone(),
        addresses: BTreeMap::new(),
        groups: Groups::default(),
        observes_ensemble: false,
        copied_credentials: Default::default(),
    };
    let hint = stores.load_store_hint().expect("what was remembered can be read");
    let (node, metadata) = (site.node, site.metadata.clone());
    let stores = Arc::new(SimulatedStores { real: stores, node, logs, metadata });
    match stores.open(&hint.store_to_open(), hint.generation).await {
        Ok(home) => {
            controller
                .run_with_multiplexer(StoreMultiplexer::new(id, stores, hint, home), stop)
                .await
        }
        Err(error) => tracing::error!("controller {id} ended: {error}"),
    }
}

/// Opens metadata stores as in production, except that raft logs are in memory and all work stays
/// on the simulation thread.
struct SimulatedStores {
    real: ControllerStores,
    node: NodeId,
    logs: RaftLogs,
    metadata: MetadataObserver,
}

impl SimulatedStores {
    async fn open_raft(
        &self,
        config: RaftConfig,
    ) -> Result<Arc<dyn CoordinationBackend>, StoreError> {
        let config = RaftConfig { snapshot_after_entries: SNAPSHOT_AFTER_ENTRIES, ..config };
        let log = self.logs.open(self.node, config.group);
        let store = RaftStore::open_on(log, config).await.map_err(StoreError::unavailable)?;
        store.register_in(&self.real.groups);
        Ok(Arc::new(RaftQuorum(Arc::new(store))))
    }
}

#[async_trait]
impl StoreProvider for SimulatedStores {
    async fn open(
        &self,
        store: &StoreLocation,
        generation: u32,
    ) -> Result<Arc<dyn CoordinationBackend>, StoreError> {
        let opened = match store {
            StoreLocation::Raft { group, voters } => {
                self.real.retire_unused_raft_logs(*group);
                let config = self.real.raft_config(*group, voters, generation);
                self.open_raft(config.expect("the configuration is right")).await?
            }
            StoreLocation::ZooKeeper { .. } => self.real.open(store, generation).await?,
        };
        Ok(self.metadata.wrap_quorum(name_of(store), opened))
    }

    fn single_voter_store(&self) -> StoreLocation {
        self.real.single_voter_store()
    }

    async fn check_usable_as_target(&self, store: &StoreLocation) -> Result<(), StoreError> {
        self.real.check_usable_as_target(store).await
    }

    async fn read_contents(&self, store: &StoreLocation) -> Result<TargetContents, StoreError> {
        self.real.read_contents(store).await
    }

    async fn check_image_fits(
        &self,
        store: &StoreLocation,
        image: Arc<ClusterImage>,
    ) -> Result<(), StoreError> {
        match store {
            StoreLocation::Raft { .. } => Ok(()),
            StoreLocation::ZooKeeper { .. } => {
                metadata_zookeeper::check_image_fits(&image).map_err(StoreError::rejected)
            }
        }
    }

    async fn persist_hint(&self, hint: &StoreHint) -> Result<(), StoreError> {
        self.real.write_hint(hint).map_err(StoreError::unavailable)
    }

    fn broker_lease_znodes(&self, store: &StoreLocation) -> Vec<ZnodeLease> {
        self.real.broker_lease_znodes(store)
    }

    fn grpc_routes(&self) -> Routes {
        self.real.grpc_routes()
    }

    fn controller_endpoints(&self) -> Vec<String> {
        self.real.controller_endpoints()
    }
}
