//! The servers of a ZooKeeper ensemble, simulated by the crate `ensemble`. The client library is
//! production code.

use in_memory_zookeeper::Server;
use tokio::net::TcpListener;

use super::{ClusterLayout, StopSignal};
use crate::kernel::{NodeId, address_of};

/// The size of the ZooKeeper ensemble: two servers, so that a client can fail over.
pub const SERVERS: usize = 2;
const PORT: u16 = 2181;
pub const CHROOT: &str = "/janus";
pub const TICK_MS: u32 = 500;
pub const SESSION_TIMEOUT_MS: u32 = 3_000;

/// One in this many ensembles is so slow that loading the metadata takes longer than the session
/// timeout.
const SLOW_ONE_IN: u64 = 8;
const SLOW_BYTES_PER_MS: u64 = 4;

pub fn has_slow_ensemble(seed: u64) -> bool {
    seed.is_multiple_of(SLOW_ONE_IN)
}

/// Creates the simulated ZooKeeper ensemble. Its data survives server restarts, as if on disk.
pub fn ensemble(seed: u64) -> Server {
    let ensemble = Server::new(TICK_MS);
    if has_slow_ensemble(seed) { ensemble.with_bandwidth(SLOW_BYTES_PER_MS) } else { ensemble }
}

pub async fn serve(ensemble: Server, node: NodeId, stop: StopSignal) {
    let listener = TcpListener::bind((address_of(node), PORT)).await.expect("a free port");
    tokio::select! {
        () = ensemble.serve(listener) => {}
        Ok(()) = stop => {}
    }
}

/// The ZooKeeper connect string, with the chroot.
pub fn connect_string(layout: &ClusterLayout) -> String {
    let servers: Vec<String> =
        layout.zookeeper_nodes().map(|node| format!("{}:{PORT}", address_of(node))).collect();
    format!("{}{CHROOT}", servers.join(","))
}
