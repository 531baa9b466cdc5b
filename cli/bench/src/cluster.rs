//! What is measured: a cluster whose servers are processes of this machine.

use anyhow::{Context, Result};
use async_trait::async_trait;
use cluster::Role;
use tempfile::TempDir;

/// One process of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Server {
    /// What it does. The figures of ZooKeepers stand apart.
    pub role: Role,
    /// Which process it is.
    pub pid: i32,
}

/// A cluster of three brokers that can be made, paused and thrown away.
///
/// Paused clusters keep their memory and their compiled code but use no CPU: so two clusters can
/// take turns without either growing cold.
#[async_trait]
pub trait Cluster: Send {
    /// For people: what it is, with its version or mode.
    fn name(&self) -> String;

    /// Settings that differ from what its makers ship, `key=value`.
    fn settings(&self) -> Vec<String>;

    /// For the scenarios that only Janus runs.
    fn as_adjustable(&mut self) -> Option<&mut dyn Adjustable> {
        None
    }

    /// Makes a new, empty cluster. Nothing runs yet.
    async fn prepare(&mut self) -> Result<()>;

    /// Starts every process and does not wait until they serve.
    async fn launch(&mut self) -> Result<()>;

    /// `HOST:PORT,...` of its brokers. Known once it was launched.
    fn bootstrap(&self) -> Result<String>;

    /// Every process that belongs to it.
    fn servers(&self) -> Result<Vec<Server>>;

    /// SIGSTOP to all.
    async fn pause(&mut self) -> Result<()>;

    /// SIGCONT to all. They may need a while to find each other again.
    async fn resume(&mut self) -> Result<()>;

    /// Ends every process, paused ones too, and removes the data. Nothing to end is no error.
    async fn stop(&mut self) -> Result<()>;
}

/// A cluster that a scenario can start in a way of its own.
#[async_trait]
pub trait Adjustable: Cluster {
    /// Starts a new cluster with further settings, and waits until it serves.
    async fn serve_with(&mut self, settings: &[(&str, &str)]) -> Result<()>;

    /// Starts a new cluster whose brokers take `delay_ms` longer for each sync, and waits until it serves.
    async fn serve_with_slow_syncs(&mut self, delay_ms: u32) -> Result<()>;

    /// Sends SIGSTOP to the broker that comes last in the bootstrap list.
    async fn pause_last_broker(&mut self) -> Result<()>;
}

/// Where a cluster is made. It goes when it is dropped.
pub(crate) fn temporary_folder() -> Result<TempDir> {
    let folder = tempfile::Builder::new().prefix("janus-bench-").tempdir();
    folder.context("cannot create a temporary directory")
}
