//! The system under test: a cluster of local processes.

use std::sync::Arc;

use admin_client::Bootstrap;
use anyhow::{Context, Result};
use async_trait::async_trait;
use health::{Role, ServerId};
use lab::system::{Signal, SystemUnderTest};
use local_cluster::log_excerpt;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServerProcess {
    /// The server's role. ZooKeeper's usage is reported separately.
    pub role: Role,
    pub pid: i32,
}

/// A three-broker cluster that can be created, paused and destroyed.
///
/// A paused cluster keeps its memory and JIT-compiled code but uses no CPU, so two clusters can
/// alternate and stay warm.
#[async_trait]
pub trait Cluster: Send {
    /// The display name, with the version or mode.
    fn name(&self) -> String;

    /// The settings that the servers have run with so far, as `key=value`.
    fn settings(&self) -> Vec<String>;

    /// Gives access to the extra controls that Janus-only scenarios need. `None` for Apache Kafka.
    fn as_adjustable(&mut self) -> Option<&mut dyn AdjustableCluster> {
        None
    }

    /// Creates an empty cluster without starting it.
    async fn create_empty(&mut self) -> Result<()>;

    /// Starts every process without waiting for readiness.
    async fn launch(&mut self) -> Result<()>;

    /// Starts a new cluster with one controller, tuned for servers that share `cores` cores.
    /// Returns the settings that this adds.
    async fn launch_tuned(&mut self, brokers: i32, cores: usize) -> Result<Vec<String>>;

    /// The servers, from when they are launched until they are stopped.
    fn system(&self) -> Result<Arc<dyn SystemUnderTest>>;

    /// Kills every process, including paused ones, and deletes the data. Succeeds if nothing is
    /// running.
    async fn kill_and_delete_data(&mut self) -> Result<()>;

    fn bootstrap(&self) -> Result<Bootstrap> {
        self.system()?.bootstrap()
    }

    /// The cluster's server processes. Fails if one has exited.
    fn servers(&self) -> Result<Vec<ServerProcess>> {
        let system = self.system()?;
        let server = |(id, pid): (ServerId, Option<i32>)| {
            let log = || system.output_file(id).map(|it| log_excerpt(&it)).unwrap_or_default();
            let pid = pid.with_context(|| format!("{id} exited unexpectedly\n{}", log()))?;
            Ok(ServerProcess { role: id.role, pid })
        };
        system.servers_with_pids()?.into_iter().map(server).collect()
    }

    /// Fails if a server has exited.
    async fn pause(&mut self) -> Result<()> {
        self.servers()?;
        signal_all(self.system()?, Signal::Pause).await
    }

    /// The servers may need a while to re-establish their sessions.
    async fn resume(&mut self) -> Result<()> {
        signal_all(self.system()?, Signal::Resume).await
    }
}

/// A cluster that a scenario can start with its own settings or faults.
#[async_trait]
pub trait AdjustableCluster: Cluster {
    /// Starts a new cluster with these extra server settings, and waits until it serves requests.
    async fn start_with_settings(&mut self, settings: &[(&str, &str)]) -> Result<()>;

    /// Starts a new cluster whose brokers' disks have a fault, such as `slow-sync 2`, and waits until it
    /// serves.
    async fn start_with_disk_fault(&mut self, fault: &str) -> Result<()>;

    /// Sends SIGSTOP to the broker that comes last in the bootstrap list.
    async fn pause_last_broker(&mut self) -> Result<()>;
}

/// Sends a signal to every server that has a process.
pub(crate) async fn signal_all(system: Arc<dyn SystemUnderTest>, signal: Signal) -> Result<()> {
    for (id, _) in system.servers_with_pids()?.into_iter().filter(|(_, pid)| pid.is_some()) {
        system.signal(id, signal).await?;
    }
    Ok(())
}
