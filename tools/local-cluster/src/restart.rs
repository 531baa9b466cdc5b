//! Rolling restarts: one server at a time, and only while all others are healthy.

use std::collections::BTreeMap;

use admin_client::{Bootstrap, CatchUpTracker, Client, WaitPolicy};
use anyhow::{Result, bail};
use health::view::{MetadataView, PartitionView};
use health::{Role, ServerId};

use super::environment::Environment;
use super::state::ClusterState;
use super::{LocalCluster, POLL_INTERVAL, zookeeper};
use crate::paths::ServerPaths;

impl LocalCluster {
    /// Restarts a server gracefully and waits until it is ready. Returns false if the shutdown
    /// timed out and the server was killed.
    pub async fn restart(&self, id: ServerId) -> Result<bool> {
        self.check_configuration(id)?;
        let in_time = self.stop(id).await?;
        self.start(id).await?;
        self.wait_until_serving(&[id]).await?;
        Ok(in_time)
    }

    /// Validates `server.properties`, so that a restart does not stop a server that cannot start
    /// again.
    fn check_configuration(&self, id: ServerId) -> Result<()> {
        let role = match id.role {
            Role::Broker => config::Role::Broker,
            Role::Controller => config::Role::Controller,
            Role::ZooKeeper => return Ok(()),
        };
        let variables = Environment::of(&self.state()?).kept.into_iter();
        match config::ServerConfig::load(role, &id.properties_path(&self.data), &[], variables) {
            Ok(_) => Ok(()),
            Err(errors) => bail!("{id} was not restarted; correct its configuration:\n{errors}"),
        }
    }

    /// Performs a rolling restart: first the brokers, then the controllers, then the local
    /// ZooKeeper servers if they are in use. Waits for full ISRs before each broker. The active
    /// controller and the ZooKeeper leader are each restarted last in their group, so that
    /// leadership moves only once.
    pub async fn rolling_restart(
        &self,
        wait_policy: &WaitPolicy,
        mut restarted: impl FnMut(ServerId),
    ) -> Result<()> {
        let state = self.state()?;
        if let Some(down) = state.servers_needed_in_current_mode().find(|server| !server.is_alive())
        {
            let id = down.id;
            bail!(
                "{id} is down, so a rolling restart could cause an outage; start it first with \
                 `janus start {id}`"
            );
        }
        state
            .servers_needed_in_current_mode()
            .try_for_each(|server| self.check_configuration(server.id))?;
        for broker in state.of_role(Role::Broker) {
            self.wait_until_in_sync(wait_policy).await?;
            self.restart(broker.id).await?;
            restarted(broker.id);
        }
        self.wait_until_in_sync(wait_policy).await?;
        let active = ServerId::controller(self.wait_for_active_controller().await?);
        for id in restart_order(active, &state) {
            self.restart(id).await?;
            restarted(id);
        }
        if state.servers_needed_in_current_mode().any(|server| server.id.role == Role::ZooKeeper) {
            for id in restart_order(zookeeper::leader(&state).await?, &state) {
                self.restart(id).await?;
                restarted(id);
            }
        }
        self.wait_until_cluster_ready().await
    }

    /// Returns once every replica of every partition is in sync.
    pub async fn wait_until_in_sync(&self, wait_policy: &WaitPolicy) -> Result<()> {
        wait_until_in_sync(&self.bootstrap()?, wait_policy).await
    }
}

/// Waits until all ISRs of a local or remote cluster are full. Times out only if the replicas stop
/// catching up.
pub async fn wait_until_in_sync(bootstrap: &Bootstrap, wait_policy: &WaitPolicy) -> Result<()> {
    let mut client = Client::connect_with(bootstrap, wait_policy.clone()).await?;
    let mut copies = CatchUpTracker::new(wait_policy);
    loop {
        let view = MetadataView::fetch(&mut client).await?;
        let behind = view.partitions.iter().filter(|it| it.is_under_replicated());
        let name = |it: &PartitionView| (it.topic.to_string(), it.partition);
        let behind: BTreeMap<_, _> =
            behind.map(|it| (name(it), it.out_of_sync_replicas())).collect();
        if behind.is_empty() {
            return Ok(());
        }
        copies.check_progress(&mut client, &behind).await?;
        tokio::time::sleep(POLL_INTERVAL * 10).await;
    }
}

/// Returns the restart order for the servers of one role, with their leader, `leading`, last.
fn restart_order(leading: ServerId, state: &ClusterState) -> Vec<ServerId> {
    let mut ids: Vec<ServerId> = state.of_role(leading.role).map(|server| server.id).collect();
    ids.sort_by_key(|id| *id == leading);
    ids
}
