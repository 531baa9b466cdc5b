//! Stops, kills, pauses and resumes the servers of a local cluster, and deletes the cluster.

use std::fs;
use std::time::Duration;

use admin_client::{Bootstrap, Client, check_error_code};
use anyhow::{Context, Result, bail};
use deployment::secure;
use health::{Role, ServerId};
use util::wait_limit;

use super::process::{Process, Signal};
use super::properties::SECRET_FILE;
use super::state::{ClusterState, lock};
use super::target::{ServerSelector, ServerTarget};
use super::{LocalCluster, remove_directory, zookeeper};
use crate::paths::ServerPaths;

/// How long a graceful shutdown may take before the server is killed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);
/// The shutdown timeout without a controller majority, when leadership cannot be moved.
const NO_QUORUM_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a killed process may take to exit, which includes freeing its memory.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of stopping a cluster with [`LocalCluster::down`].
#[derive(Debug, Default)]
pub struct StopResult {
    /// The servers that were stopped.
    pub servers: Vec<ServerId>,
    /// The servers that did not shut down in time and were killed.
    pub killed: Vec<ServerId>,
}

impl LocalCluster {
    /// Sends SIGKILL and waits for the process to exit.
    pub async fn kill(&self, id: ServerId) -> Result<()> {
        let process = self.running_process(id)?;
        kill(id, &process).await
    }

    /// Sends SIGTERM, which starts a broker's controlled shutdown. Returns false if the server
    /// timed out and was killed.
    pub async fn stop(&self, id: ServerId) -> Result<bool> {
        let process = self.running_process(id)?;
        terminate(id, &process, shutdown_timeout(&self.state()?)).await
    }

    /// Suspends the process with SIGSTOP.
    pub async fn pause(&self, id: ServerId) -> Result<()> {
        self.running_process(id)?.pause().await.with_context(|| format!("cannot pause {id}"))
    }

    /// Resumes the process with SIGCONT.
    pub async fn resume(&self, id: ServerId) -> Result<()> {
        self.running_process(id)?.resume().await.with_context(|| format!("cannot resume {id}"))
    }

    /// Stops all servers gracefully. Brokers go first, because controlled shutdown needs the
    /// controllers.
    pub async fn down(&self) -> Result<StopResult> {
        self.down_except(&[]).await
    }

    /// Like [`Self::down`], but leaves the servers in `keep` running.
    pub async fn down_except(&self, keep: &[ServerId]) -> Result<StopResult> {
        let mut stopped = StopResult::default();
        if self.state_if_any()?.is_none() {
            return Ok(stopped);
        }
        let _lock = lock(&self.data).await?;
        let state = self.state()?;
        for role in [Role::Broker, Role::Controller, Role::ZooKeeper] {
            let limit = shutdown_timeout(&state);
            let alive = state.of_role(role).filter(|server| server.is_alive());
            let alive = alive.filter(|server| !keep.contains(&server.id));
            let ends = alive.filter_map(|server| Some((server.id, server.process.as_ref()?)));
            let ends = ends.map(|(id, process)| async move {
                terminate(id, process, limit).await.map(|in_time| (id, in_time))
            });
            for end in futures::future::join_all(ends).await {
                let (id, in_time) = end?;
                stopped.servers.push(id);
                if !in_time {
                    stopped.killed.push(id);
                }
            }
        }
        Ok(stopped)
    }

    /// Deletes the files that `up` created, and the directory if it is then empty. The cluster must
    /// be down.
    pub async fn wipe(&self) -> Result<()> {
        if self.state_if_any()?.is_none() {
            return Ok(());
        }
        let _lock = lock(&self.data).await?;
        let state = self.state()?;
        if let Some(server) = state.servers.iter().find(|server| server.is_alive()) {
            bail!("{} is still running; stop the cluster with `janus down` first", server.id);
        }
        self.remove_bucket(&state)?;
        for server in &state.servers {
            remove_directory(&server.id.directory(&self.data))?;
        }
        let mut files = Vec::new();
        if state.security.is_some() {
            remove_directory(&self.data.join(secure::DIRECTORY))?;
            files.extend([secure::CLIENT_PROPERTIES, secure::LIBRDKAFKA_PROPERTIES]);
        }
        // Delete `cluster.json` after the servers' files, so that an interrupted deletion can be
        // repeated.
        for file in files.into_iter().chain([SECRET_FILE, "cluster.json", "cluster.lock"]) {
            let path = self.data.join(file);
            match fs::remove_file(&path) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    return Err(error).context(format!("cannot remove {}", path.display()));
                }
                _ => {}
            }
        }
        secure::remove_directory_if_unused(&self.data);
        Ok(())
    }

    /// Resolves a command's target to server IDs, in the order of the cluster state.
    pub async fn resolve(&self, target: &ServerTarget) -> Result<Vec<ServerId>> {
        let state = self.state()?;
        let id = match target {
            ServerTarget::All => {
                // Skip stopped ZooKeeper servers that are no longer needed after a mode switch.
                let needed: Vec<ServerId> =
                    state.servers_needed_in_current_mode().map(|server| server.id).collect();
                let all = state.servers.iter();
                let all = all.filter(|it| it.is_alive() || needed.contains(&it.id));
                return Ok(all.map(|server| server.id).collect());
            }
            ServerTarget::Broker { id } => ServerId::broker(*id),
            ServerTarget::Controller { which: ServerSelector::Id(id) } => ServerId::controller(*id),
            ServerTarget::ZooKeeper { which: ServerSelector::Id(id) } => ServerId::zookeeper(*id),
            ServerTarget::Controller { which: ServerSelector::Leading } => {
                ServerId::controller(self.wait_for_active_controller().await?)
            }
            ServerTarget::ZooKeeper { which: ServerSelector::Leading } => {
                zookeeper::leader(&state).await?
            }
            ServerTarget::Leader { topic, partition } => {
                let leader =
                    leader_of(&self.bootstrap_with_servers(state.bootstrap()), topic, *partition)
                        .await?;
                ServerId::broker(leader)
            }
        };
        Ok(vec![state.server(id)?.id])
    }

    fn running_process(&self, id: ServerId) -> Result<Process> {
        let state = self.state()?;
        match state.server(id)? {
            server if server.is_alive() => Ok(server.process.clone().expect("it is alive")),
            _ => bail!("{id} is not running; start it with `janus start {id}`"),
        }
    }
}

/// The leader of a partition according to a Metadata response.
async fn leader_of(bootstrap: &Bootstrap, topic: &str, partition: i32) -> Result<i32> {
    let mut client = Client::connect(bootstrap).await?;
    let metadata = client.metadata(Some(&[topic.to_owned()])).await?;
    let found = metadata.topics.first().context("the response contains no topic")?;
    check_error_code(format!("find topic '{topic}'"), found.error_code, None)?;
    let partitions = &found.partitions;
    let found =
        partitions.iter().find(|it| it.partition_index == partition).with_context(|| {
            format!("topic '{topic}' has no partition {partition}, only {}", partitions.len())
        })?;
    Some(found.leader_id).filter(|id| *id >= 0).with_context(|| {
        format!("partition {partition} of topic '{topic}' has no leader; run `janus status`")
    })
}

/// How long to wait for a graceful shutdown. Shorter if no majority of the controllers is running,
/// because controlled shutdown cannot move leadership then.
fn shutdown_timeout(state: &ClusterState) -> Duration {
    let controllers: Vec<bool> =
        state.of_role(Role::Controller).map(|server| server.is_alive()).collect();
    let alive = controllers.iter().filter(|alive| **alive).count();
    if alive * 2 > controllers.len() {
        wait_limit(SHUTDOWN_TIMEOUT)
    } else {
        NO_QUORUM_SHUTDOWN_TIMEOUT
    }
}

/// Sends SIGKILL and waits for the process to exit.
pub(super) async fn kill(id: ServerId, process: &Process) -> Result<()> {
    process.signal(Signal::KILL).with_context(|| format!("cannot kill {id}"))?;
    match process.exits_within(wait_limit(KILL_TIMEOUT)).await {
        true => Ok(()),
        false => bail!("{id} (pid {}) did not exit after SIGKILL", process.pid),
    }
}

/// Sends SIGTERM. Returns false if the process did not exit in time and was killed.
pub(super) async fn terminate(id: ServerId, process: &Process, limit: Duration) -> Result<bool> {
    process.signal(Signal::TERM).with_context(|| format!("cannot stop {id}"))?;
    // Also send SIGCONT, because a paused process handles SIGTERM only after it resumes.
    process.signal(Signal::CONT).with_context(|| format!("cannot stop {id}"))?;
    if process.exits_within(limit).await {
        return Ok(true);
    }
    kill(id, process).await.map(|()| false)
}
