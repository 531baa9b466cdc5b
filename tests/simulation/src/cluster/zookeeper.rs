//! Controllers on a ZooKeeper ensemble. They and the client library are production code; the ensemble is simulated by
//! the crate `ensemble`.

use std::collections::BTreeMap;
use std::sync::Arc;

use ensemble::Server;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use janus_controller::zookeeper::ZooKeeperQuorum;
use metadata_zookeeper::{ZooKeeperConfig, ZooKeeperStore};
use tokio::net::TcpListener;

use super::{CLUSTER_ID, ControllerProcess, Coordination, Layout, Site, Stop};
use crate::kernel::{NodeId, address_of};

/// A client that loses one finds the other.
const SERVERS: usize = 2;
const PORT: u16 = 2181;
const TICK_MS: u32 = 500;
pub const SESSION_TIMEOUT_MS: u32 = 3_000;

/// One in so many ensembles answers so slowly that the cluster's metadata takes longer than a session.
const SLOW_ONE_IN: u64 = 8;
const SLOW_BYTES_PER_MS: u64 = 4;

/// The ensemble's state outlives its servers, as it would on their disks.
pub struct ZooKeeper {
    ensemble: Server,
}

impl ZooKeeper {
    pub fn new(seed: u64) -> Self {
        let ensemble = Server::new(TICK_MS);
        let is_slow = seed.is_multiple_of(SLOW_ONE_IN);
        let ensemble = if is_slow { ensemble.with_bandwidth(SLOW_BYTES_PER_MS) } else { ensemble };
        Self { ensemble }
    }
}

impl Coordination for ZooKeeper {
    fn servers(&self) -> usize {
        SERVERS
    }

    fn process(&mut self, site: Site, stop: Stop) -> LocalBoxFuture<'static, ()> {
        if site.layout.server_nodes().contains(&site.node) {
            return serve(self.ensemble.clone(), site.node, stop).boxed_local();
        }
        control(site, stop).boxed_local()
    }
}

async fn serve(ensemble: Server, node: NodeId, stop: Stop) {
    let listener = TcpListener::bind((address_of(node), PORT)).await.expect("a free port");
    tokio::select! {
        () = ensemble.serve(listener) => {}
        Ok(()) = stop => {}
    }
}

async fn control(site: Site, stop: Stop) {
    let controller = ControllerProcess::bind(&site).await;
    let config = ZooKeeperConfig {
        connect: connect(&site.layout),
        session_timeout_ms: SESSION_TIMEOUT_MS,
        controller_id: controller.me.id,
        endpoint: controller.me.endpoint.clone(),
        cluster_id: CLUSTER_ID.into(),
        directory_id: controller.me.directory_id,
        ignored_metadata: Vec::new(),
        generation: 1,
        fast_failover: true,
        address_map: BTreeMap::new(),
        server_address_map: BTreeMap::new(),
    };
    let store = match ZooKeeperStore::open(config).await {
        Ok(store) => Arc::new(store),
        Err(error) => panic!("the ensemble refuses controller {}: {error}", controller.me.id),
    };
    let quorum = ZooKeeperQuorum { store, session_timeout_ms: SESSION_TIMEOUT_MS };
    controller.run(Arc::new(quorum), stop).await;
}

/// Where the ensemble is.
pub fn connect(layout: &Layout) -> String {
    let servers: Vec<String> =
        layout.server_nodes().map(|node| format!("{}:{PORT}", address_of(node))).collect();
    format!("{}/janus", servers.join(","))
}
