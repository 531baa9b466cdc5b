//! Janus in one of its modes, as `janus up` makes it but with Kafka's defaults.

use anyhow::{Context, Result};
use async_trait::async_trait;
use cluster::secure::SecurityFiles;
use cluster::{LocalCluster, Mode, Started, UpOptions, find_binaries};
use tempfile::TempDir;

use crate::cluster::{Cluster, Server, temporary_folder};

/// What `janus up` sets differently for a cluster on one machine, set back to Kafka's defaults.
pub const KAFKAS_DEFAULTS: [(&str, &str); 7] = [
    ("broker.session.timeout.ms", "9000"),
    ("broker.heartbeat.interval.ms", "2000"),
    ("controller.quorum.election.timeout.ms", "1000"),
    ("num.network.threads", "3"),
    ("group.initial.rebalance.delay.ms", "3000"),
    ("default.replication.factor", "1"),
    ("min.insync.replicas", "1"),
];

/// A cluster of Janus: three brokers and three controllers, in ZooKeeper mode with three ZooKeepers.
#[derive(Debug)]
pub struct Janus {
    mode: Mode,
    settings: Vec<(String, String)>,
    security: Option<SecurityFiles>,
    cluster: LocalCluster,
    /// Keeps the ports of the running cluster from other `janus` processes.
    started: Option<Started>,
    _folder: TempDir,
}

impl Janus {
    /// `settings` are stronger than Kafka's defaults.
    pub fn new(mode: Mode, settings: &[(String, String)]) -> Result<Self> {
        let folder = temporary_folder()?;
        let defaults = KAFKAS_DEFAULTS.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let cluster = LocalCluster::new(&folder.path().join("cluster"), find_binaries()?)?;
        let settings = defaults.into_iter().chain(settings.iter().cloned()).collect();
        Ok(Self { mode, settings, cluster, started: None, security: None, _folder: folder })
    }

    /// The same cluster with TLS, SCRAM and an authorizer, if there are files for that.
    pub fn secured(self, security: Option<SecurityFiles>) -> Self {
        Self { security, ..self }
    }
}

#[async_trait]
impl Cluster for Janus {
    fn name(&self) -> String {
        format!("Janus {} ({})", env!("CARGO_PKG_VERSION"), self.mode)
    }

    fn settings(&self) -> Vec<String> {
        self.settings.iter().map(|(key, value)| format!("{key}={value}")).collect()
    }

    async fn prepare(&mut self) -> Result<()> {
        // Formatting is a part of the start, and of what is measured.
        self.stop().await
    }

    async fn launch(&mut self) -> Result<()> {
        let set = self.settings.clone();
        let options = UpOptions {
            mode: Some(self.mode),
            port: Some(0),
            set,
            security: self.security.clone(),
            ..Default::default()
        };
        self.started = Some(self.cluster.launch(&options).await?);
        Ok(())
    }

    fn bootstrap(&self) -> Result<String> {
        self.cluster.bootstrap()
    }

    fn servers(&self) -> Result<Vec<Server>> {
        let state = self.cluster.state()?;
        let servers = state.servers.iter().map(|server| {
            let process = server.process.as_ref().filter(|process| process.is_alive());
            let process = process.with_context(|| {
                format!("{} exited unexpectedly\n{}", server.id, self.cluster.log_tail(server.id))
            })?;
            Ok(Server { role: server.id.role, pid: process.pid })
        });
        servers.collect()
    }

    async fn pause(&mut self) -> Result<()> {
        for id in self.cluster.running_servers()? {
            self.cluster.pause(id).await?;
        }
        Ok(())
    }

    async fn resume(&mut self) -> Result<()> {
        for id in self.cluster.running_servers()? {
            self.cluster.resume(id).await?;
        }
        Ok(())
    }

    async fn stop(&mut self) -> Result<()> {
        for id in self.cluster.running_servers()? {
            self.cluster.kill(id).await?;
        }
        self.started = None;
        self.cluster.wipe().await
    }
}
