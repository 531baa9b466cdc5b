//! Adds and removes the brokers of a local cluster. A new broker copies the settings of an existing
//! one.

use std::fs;

use admin_client::Client;
use anyhow::{Context, Result, bail};
use config::directory::ClusterId;
use deployment::format::format_server;
use health::{Role, ServerId};

use super::environment::Environment;
use super::state::{ClusterState, Server, endpoints, lock};
use super::{LocalCluster, ports, properties};
use crate::paths::ServerPaths;

/// The maximum number of brokers in a local cluster, as in `janus up`.
const BROKERS_MAX: i32 = 90;

impl LocalCluster {
    /// Starts an additional broker and waits until it is ready. `taken` lists broker IDs to avoid,
    /// because brokers outside this local cluster have registered them.
    pub async fn add_broker(&self, taken: &[i32]) -> Result<Server> {
        let (server, _claims) = {
            let _lock = lock(&self.data).await?;
            let mut state = self.state()?;
            let ids = state.of_role(Role::Broker).map(|it| it.id.id).chain(taken.iter().copied());
            let id = ids.max().unwrap_or(0) + 1;
            if id > BROKERS_MAX {
                bail!(
                    "a local cluster supports broker IDs 1 to {BROKERS_MAX}; remove a broker first"
                );
            }
            let wanted = base_port(&state).unwrap_or(0);
            let found = ports::reserve_for_servers(wanted, |ports| vec![ports.broker_server(id)]);
            let (mut servers, claims) = found.context("no free ports for another broker")?;
            let server = servers.remove(0);
            self.write_broker_files(&server, &state)?;
            let id = server.id;
            state.servers.push(server);
            self.spawn_stopped_and_save_state(&mut state, &[id])?;
            (state.server(id)?.clone(), claims)
        };
        self.wait_until_serving(&[server.id]).await?;
        Ok(server)
    }

    fn write_broker_files(&self, server: &Server, state: &ClusterState) -> Result<()> {
        let folder = server.id.directory(&self.data);
        // Delete any files left by an earlier broker with this ID, so that the new broker starts
        // empty.
        super::remove_directory(&folder)?;
        fs::create_dir_all(&folder)
            .with_context(|| format!("cannot create {}", folder.display()))?;
        let sibling = state.of_role(Role::Broker).next();
        let text = match sibling.map(|it| it.id.properties_path(&self.data)) {
            Some(path) => {
                let text = config::read_properties_text(&path)?;
                properties::derive_for_new_broker(
                    &text,
                    server,
                    state.security.is_some(),
                    &self.data,
                )
            }
            None => properties::render(
                server,
                &[
                    properties::server_properties(server, state, &self.data),
                    properties::local_defaults(Role::Broker, state),
                ]
                .concat(),
            ),
        };
        let path = server.id.properties_path(&self.data);
        deployment::secure::write_private(&path, &text)?;
        let cluster_id = ClusterId::parse(&state.cluster_id).map_err(anyhow::Error::msg)?;
        format_server(&Environment::of(state).load_settings(&path)?, cluster_id).map(drop)
    }

    /// Replaces a broker without downtime: adds a new one, then drains, stops, unregisters and
    /// deletes the old one.
    pub async fn replace_broker(&self, id: i32) -> Result<ServerId> {
        let old = ServerId::broker(id);
        let new = self.add_broker(&[]).await?.id;
        Client::connect(&self.bootstrap()?).await?.drain_broker(id, None, |_| {}).await?;
        self.stop(old).await?;
        let state = self.state()?;
        let others = state.of_role(Role::Broker).filter(|server| server.id != old);
        Client::connect(&self.bootstrap_with_servers(endpoints(others)))
            .await?
            .unregister_broker(id)
            .await?;
        self.delete_server(old).await?;
        Ok(new)
    }

    /// Removes a stopped server from the cluster state and deletes its data.
    pub async fn delete_server(&self, id: ServerId) -> Result<()> {
        let _lock = lock(&self.data).await?;
        let mut state = self.state()?;
        if state.server(id)?.is_alive() {
            bail!("{id} is running; stop it first with `janus stop {id}`");
        }
        state.servers.retain(|server| server.id != id);
        state.write(&self.data)?;
        super::remove_directory(&id.directory(&self.data))
    }
}

/// The base port from which the ports of all servers are derived.
pub(super) fn base_port(state: &ClusterState) -> Option<u16> {
    let broker = state.of_role(Role::Broker).min_by_key(|server| server.id.id)?;
    broker.port.checked_sub(u16::try_from(broker.id.id - 1).ok()?)
}
