//! The system under test: a cluster of local processes.

use admin_client::Bootstrap;
use anyhow::{Context, Result};
use async_trait::async_trait;
use health::Role;
use tempfile::TempDir;

/// One process of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Server {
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

    /// Settings that differ from the defaults, as `key=value`.
    fn settings(&self) -> Vec<String>;

    /// Gives access to the extra controls that Janus-only scenarios need. `None` for Apache Kafka.
    fn as_adjustable(&mut self) -> Option<&mut dyn AdjustableCluster> {
        None
    }

    /// Creates an empty cluster without starting it.
    async fn prepare(&mut self) -> Result<()>;

    /// Starts every process without waiting for readiness.
    async fn launch(&mut self) -> Result<()>;

    /// Starts a new cluster with one controller, tuned for servers that share `cores` cores.
    /// Returns the settings that this adds.
    async fn launch_tuned(&mut self, brokers: i32, cores: usize) -> Result<Vec<String>>;

    /// The cluster's bootstrap servers. Available after it has been launched.
    fn bootstrap(&self) -> Result<Bootstrap>;

    /// The cluster's server processes.
    fn servers(&self) -> Result<Vec<Server>>;

    /// Sends SIGSTOP to all servers.
    async fn pause(&mut self) -> Result<()>;

    /// Sends SIGCONT to all servers. They may need a while to re-establish their sessions.
    async fn resume(&mut self) -> Result<()>;

    /// Kills every process, including paused ones, and deletes the data. Succeeds if nothing is
    /// running.
    async fn stop(&mut self) -> Result<()>;
}

/// A cluster that a scenario can start with its own settings or faults.
#[async_trait]
pub trait AdjustableCluster: Cluster {
    /// Starts a new cluster with these extra server settings, and waits until it serves requests.
    async fn serve_with(&mut self, settings: &[(&str, &str)]) -> Result<()>;

    /// Starts a new cluster whose brokers take `delay_ms` longer for each sync, and waits until it
    /// serves.
    async fn serve_with_slow_syncs(&mut self, delay_ms: u32) -> Result<()>;

    /// Sends SIGSTOP to the broker that comes last in the bootstrap list.
    async fn pause_last_broker(&mut self) -> Result<()>;
}

/// A directory for a cluster, deleted on drop.
pub(crate) fn temporary_directory() -> Result<TempDir> {
    let folder = tempfile::Builder::new().prefix("janus-bench-").tempdir();
    folder.context("cannot create a temporary directory")
}
