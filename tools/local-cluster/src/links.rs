//! Routes the traffic between the servers of a local cluster through proxies, for network fault
//! injection.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use config::set_in_text;
use fault_injection::preload::ROUTES;
use fault_injection::{ConnectRetries, Network};
use health::{Role, ServerId};
use util::UsageError;

use super::LocalCluster;
use super::state::{ClusterState, Server, zookeeper_ports};
use crate::paths::ServerPaths;

/// How a fault injection proxy retries connecting to a ZooKeeper quorum port, which the leader
/// opens only after its election. The values match a ZooKeeper follower's own retries. Without
/// retries, the follower would see a closed connection and start another election, while the leader
/// would wait `initLimit` ticks for that follower.
const QUORUM_PORT_RETRIES: ConnectRetries =
    ConnectRetries { count: 4, backoff: Duration::from_millis(100) };

impl LocalCluster {
    /// Enables network fault injection. Servers started afterwards reach each other through proxies
    /// in this process, so it must outlive them.
    pub fn with_network_faults(self) -> Self {
        Self { network: Some(Arc::default()), ..self }
    }

    /// The proxies between the servers, if network fault injection is enabled.
    pub fn network(&self) -> Option<&Network<ServerId>> {
        self.network.as_deref()
    }

    /// Partitions a server from all other servers. Clients still reach it.
    pub fn isolate(&self, server: ServerId) -> Result<()> {
        let network = self.network();
        let network = network.ok_or_else(|| {
            UsageError::new("network fault injection is not enabled for this cluster")
        })?;
        network.isolate(&server);
        Ok(())
    }

    /// Starts a proxy from each broker and controller to every other server, and configures them to
    /// use it.
    pub(super) async fn start_proxies_and_update_configs(
        &self,
        state: &ClusterState,
    ) -> Result<()> {
        let Some(network) = self.network() else { return Ok(()) };
        if self.preload.is_some() {
            let ensemble = Vec::from_iter(state.of_role(Role::ZooKeeper));
            start_proxies_and_write_routes(network, &ensemble, &self.data).await?;
        }
        for from in state.servers.iter().filter(|server| server.id.role != Role::ZooKeeper) {
            let (mut peers, mut controllers, mut ensemble) = (Vec::new(), Vec::new(), Vec::new());
            for to in state.servers.iter().filter(|to| to.id != from.id) {
                let port = network.start_proxy(&from.id, &to.id, inter_server_address(to)).await;
                let port = port.with_context(|| format!("cannot start a proxy for {}", to.id))?;
                let way = format!("127.0.0.1:{port}");
                match to.id.role {
                    Role::ZooKeeper => ensemble.push(format!("{}={way}", to.endpoint())),
                    _ => peers.push(format!("{}={way}", to.id.id)),
                }
                if to.id.role == Role::Controller {
                    controllers.push(way);
                }
            }
            let path = from.id.properties_path(&self.data);
            let text = config::read_properties_text(&path)?;
            let mut text = set_in_text(&text, "janus.peer.address.map", &peers.join(","));
            // Put the proxy addresses directly into `controller.quorum.bootstrap.servers`. Its
            // entries have no node IDs, so `janus.peer.address.map` cannot redirect them.
            text =
                set_in_text(&text, "controller.quorum.bootstrap.servers", &controllers.join(","));
            if !ensemble.is_empty() {
                text = set_in_text(&text, "janus.zookeeper.address.map", &ensemble.join(","));
            }
            fs::write(&path, text).with_context(|| format!("cannot write {path:?}"))?;
        }
        Ok(())
    }
}

fn inter_server_address(server: &Server) -> SocketAddr {
    ([127, 0, 0, 1], server.replication_port.unwrap_or(server.port)).into()
}

fn connect_retries(server: &Server, port: u16) -> ConnectRetries {
    match (server.id.role == Role::ZooKeeper).then(|| zookeeper_ports(server.port)) {
        Some([_, quorum_port, _]) if port == quorum_port => QUORUM_PORT_RETRIES,
        _ => ConnectRetries::default(),
    }
}

/// Configures the servers to connect to each other through the fault injection proxies of
/// `network`. Takes effect at each server's next start.
pub(crate) async fn start_proxies_and_write_routes(
    network: &Network<ServerId>,
    servers: &[&Server],
    data: &Path,
) -> Result<()> {
    for from in servers {
        let mut routes = String::new();
        for to in servers.iter().filter(|to| to.id != from.id) {
            for port in to.ports() {
                let (address, retries) = (([127, 0, 0, 1], port).into(), connect_retries(to, port));
                let proxy =
                    network.start_proxy_with_retries(&from.id, &to.id, address, retries).await;
                let proxy = proxy.with_context(|| format!("cannot start a proxy for {}", to.id))?;
                routes += &format!("{port} {proxy}\n");
            }
        }
        let path = from.id.directory(data).join(ROUTES);
        fs::write(&path, routes).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use health::Mode;

    use super::*;
    use crate::properties::{render, server_properties};

    /// Checks that no server's config gives it a peer's real address, with which it could bypass
    /// the proxies and an injected network partition.
    #[tokio::test]
    async fn no_server_can_bypass_the_proxies() {
        let folder = tempfile::tempdir().unwrap();
        let cluster =
            LocalCluster::new(folder.path(), Default::default()).unwrap().with_network_faults();
        let server = |id, port| Server {
            id,
            port,
            replication_port: (id.role == Role::Broker).then_some(port + 100),
            metrics_port: None,
            process: None,
        };
        let brokers = (1..=2).map(|id| server(ServerId::broker(id), 5000 + id as u16));
        let controllers = (101..=103).map(|id| server(ServerId::controller(id), 6000 + id as u16));
        let state =
            ClusterState::new("id".into(), Mode::Raft, brokers.chain(controllers).collect());
        for server in &state.servers {
            let path = server.id.properties_path(folder.path());
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, render(server, &server_properties(server, &state, folder.path())))
                .unwrap();
        }
        cluster.start_proxies_and_update_configs(&state).await.unwrap();
        for server in &state.servers {
            let text = fs::read_to_string(server.id.properties_path(folder.path())).unwrap();
            // Allow real addresses in the voter list, because `janus.peer.address.map` redirects
            // voters to the proxies by node ID.
            let known = text.lines().filter(|line| !line.starts_with("controller.quorum.voters="));
            let known: Vec<&str> = known.collect();
            for other in state.servers.iter().filter(|it| it.id != server.id) {
                let knows = known.iter().any(|line| line.contains(&other.endpoint()));
                assert!(!knows, "{}: {text}", server.id);
            }
        }
    }
}
