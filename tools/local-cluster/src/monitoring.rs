//! Checks the health of a local cluster, and queries its controllers.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail};
use grpc::auth::{Credentials, Secret};
use health::{
    LocalServer, LocalSource, LocalState, Probe, QuorumResponses, Role, ServerId, Status,
    describe_quorum, tool_credentials,
};
use tokio::time::Instant;
use util::wait_limit;

use crate::LocalCluster;
use crate::paths::ServerPaths;
use crate::properties::SECRET_FILE;
use crate::state::{ClusterState, Server};

/// How long to wait for an active controller. Long enough for an election.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
const ELECTION_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl LocalCluster {
    /// Checks the local cluster's health. Works even if some or all servers are down.
    pub async fn status(&self) -> Result<Status> {
        Probe::local(self.clone()).status().await
    }

    pub fn secret(&self) -> Result<Secret> {
        Ok(Secret::read(&self.data.join(SECRET_FILE))?)
    }

    /// The credentials with which tools authenticate to this cluster's controllers.
    pub fn controller_credentials(&self, cluster_id: &str) -> Result<Credentials> {
        Ok(tool_credentials(&self.secret()?, cluster_id, &self.client_credentials))
    }

    /// Sends DescribeQuorum to the local controllers.
    pub async fn describe_quorum(&self) -> Result<QuorumResponses> {
        let state = self.state()?;
        let endpoints: Vec<String> =
            state.of_role(Role::Controller).map(|server| server.endpoint()).collect();
        let (id, credentials) =
            (&state.cluster_id, self.controller_credentials(&state.cluster_id)?);
        let quorum = describe_quorum(&endpoints, id, &credentials).await;
        // Also query controllers that joined the quorum later and are not managed by this local
        // cluster.
        let members = quorum.view.iter().flat_map(|view| &view.members);
        let joined = members.filter(|it| state.server(ServerId::controller(it.id)).is_err());
        let joined: Vec<String> = joined.map(|it| it.endpoint.clone()).collect();
        if joined.is_empty() {
            return Ok(quorum);
        }
        Ok(describe_quorum(&[endpoints, joined].concat(), id, &credentials).await)
    }

    /// The node id of the active controller. Waits for an election.
    pub async fn wait_for_active_controller(&self) -> Result<i32> {
        let deadline = Instant::now() + wait_limit(ELECTION_TIMEOUT);
        loop {
            if let Some(active) = self.describe_quorum().await?.reported_active_id() {
                return Ok(active);
            }
            if Instant::now() >= deadline {
                bail!("no controller is active; a majority must be running: run `janus status`");
            }
            tokio::time::sleep(ELECTION_POLL_INTERVAL).await;
        }
    }
}

impl LocalSource for LocalCluster {
    fn client_credentials(&self) -> admin_client::Credentials {
        self.client_credentials.clone()
    }

    fn read(&self) -> Result<(LocalState, Credentials)> {
        let state = self.state()?;
        let credentials = self.controller_credentials(&state.cluster_id)?;
        Ok((read_local(&state, self.data_directory()), credentials))
    }
}

fn read_local(state: &ClusterState, data: &Path) -> LocalState {
    let server = |server: &Server| LocalServer {
        endpoint: server.endpoint(),
        pid: server.process.as_ref().filter(|it| it.is_alive()).map(|it| it.pid),
        metrics: server.metrics_endpoint(),
        directory_id: server.id.meta_property(data, "directory.id"),
    };
    // Check the cluster ID in each controller's `meta.properties`. A controller formatted for
    // another cluster rejects every request, so it cannot report the mismatch itself.
    let store_problem = state.of_role(Role::Controller).find_map(|server| {
        let found = server.id.meta_property(data, "cluster.id")?;
        (found != state.cluster_id).then(|| {
            format!(
                "metadata store rejected as foreign: {} is formatted for cluster {found}; attach the \
                 right disk, or format an empty one with --cluster-id {} and, if the store is lost, run \
                 `janus mode recover`",
                server.id, state.cluster_id
            )
        })
    });
    let uses_own = state.zookeeper_connect().is_some() && state.foreign_zookeeper.is_none();
    LocalState {
        cluster_id: state.cluster_id.clone(),
        mode: state.mode.to_string(),
        servers: state.servers.iter().map(|it| (it.id, server(it))).collect(),
        zookeeper_connect: state.zookeeper_connect(),
        needs_own_ensemble: uses_own || state.prepares_ensemble,
        has_external_ensemble: state.foreign_zookeeper.is_some(),
        store_problem,
    }
}
