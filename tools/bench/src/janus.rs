//! The Janus cluster to benchmark, in ZooKeeper or raft mode. It is a local cluster like the one
//! that `janus up` creates, but with Kafka's default settings.

use admin_client::Bootstrap;
use anyhow::{Context, Result};
use async_trait::async_trait;
use deployment::secure::{SecurityFiles, admin_credentials};
use health::{Mode, Role, ServerId};
use local_cluster::{LocalCluster, StartResult, UpOptions, find_binaries};
use tempfile::TempDir;

use crate::cluster::{AdjustableCluster, Cluster, Server, temporary_directory};
use crate::machine::Machine;
use crate::probe;

/// Kafka's defaults for the settings that `janus up` tunes for a single-machine cluster.
pub const KAFKAS_DEFAULTS: [(&str, &str); 6] = [
    ("broker.session.timeout.ms", "9000"),
    ("broker.heartbeat.interval.ms", "2000"),
    ("controller.quorum.election.timeout.ms", "1000"),
    ("group.initial.rebalance.delay.ms", "3000"),
    ("default.replication.factor", "1"),
    ("min.insync.replicas", "1"),
];

/// A cluster of Janus: three brokers and three controllers, in ZooKeeper mode with three
/// ZooKeepers.
#[derive(Debug)]
pub struct Janus {
    mode: Mode,
    settings: Vec<(String, String)>,
    /// Whether the user has set `num.network.threads`. If so, `launch_tuned` does not override it.
    has_custom_threads: bool,
    security: Option<SecurityFiles>,
    cluster: LocalCluster,
    /// While held, keeps other `janus` processes from using the cluster's ports.
    started: Option<StartResult>,
    _folder: TempDir,
}

impl Janus {
    /// Configures a cluster without starting it. `settings` override Kafka's defaults.
    pub fn new(mode: Mode, settings: &[(String, String)]) -> Result<Self> {
        let folder = temporary_directory()?;
        let defaults = KAFKAS_DEFAULTS.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let cluster = LocalCluster::new(&folder.path().join("cluster"), find_binaries()?)?;
        // Use the broker's default of one network thread per core. `janus up` would divide the
        // cores among the brokers.
        let threads = ("num.network.threads".to_owned(), Machine::current().cores.to_string());
        let has_custom_threads = settings.iter().any(|it| it.0 == threads.0);
        let settings =
            defaults.into_iter().chain([threads]).chain(settings.iter().cloned()).collect();
        Ok(Self {
            mode,
            settings,
            has_custom_threads,
            cluster,
            started: None,
            security: None,
            _folder: folder,
        })
    }

    /// Enables TLS, SCRAM and an authorizer if `security` is set.
    pub fn secured(self, security: Option<SecurityFiles>) -> Result<Self> {
        let cluster = self.cluster.with_credentials(admin_credentials(security.as_ref())?);
        Ok(Self { security, cluster, ..self })
    }

    fn brokers(&self) -> Result<Vec<ServerId>> {
        Ok(self
            .cluster
            .running_servers()?
            .into_iter()
            .filter(|id| id.role == Role::Broker)
            .collect())
    }

    async fn launch_with(
        &mut self,
        cluster: &LocalCluster,
        settings: &[(&str, &str)],
    ) -> Result<()> {
        self.started = Some(cluster.launch(&self.options(settings)).await?);
        Ok(())
    }

    fn options(&self, settings: &[(&str, &str)]) -> UpOptions {
        let further = settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        UpOptions {
            mode: Some(self.mode),
            port: Some(0),
            set: self.settings.iter().cloned().chain(further).collect(),
            security: self.security.clone(),
            ..Default::default()
        }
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

    fn as_adjustable(&mut self) -> Option<&mut dyn AdjustableCluster> {
        Some(self)
    }

    async fn prepare(&mut self) -> Result<()> {
        // Only remove the previous cluster here. Formatting the storage is left to `launch`, so
        // that it is included in the measured startup time.
        self.stop().await
    }

    async fn launch(&mut self) -> Result<()> {
        self.launch_with(&self.cluster.clone(), &[]).await
    }

    async fn launch_tuned(&mut self, brokers: i32, cores: usize) -> Result<Vec<String>> {
        self.prepare().await?;
        let threads = cores.div_ceil(brokers as usize).to_string();
        let tuned = (!self.has_custom_threads).then_some(("num.network.threads", &*threads));
        let options = UpOptions {
            brokers: Some(brokers),
            controllers: Some(1),
            zookeepers: (self.mode == Mode::ZooKeeper).then_some(1),
            ..self.options(tuned.as_slice())
        };
        self.started = Some(self.cluster.launch(&options).await?);
        Ok(tuned.iter().map(|(key, value)| format!("{key}={value}")).collect())
    }

    fn bootstrap(&self) -> Result<Bootstrap> {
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

#[async_trait]
impl AdjustableCluster for Janus {
    async fn serve_with(&mut self, settings: &[(&str, &str)]) -> Result<()> {
        self.prepare().await?;
        self.launch_with(&self.cluster.clone(), settings).await?;
        probe::wait_until_serving(&self.bootstrap()?).await
    }

    async fn serve_with_slow_syncs(&mut self, delay_ms: u32) -> Result<()> {
        self.prepare().await?;
        let cluster = self.cluster.clone().with_disk_faults()?;
        self.launch_with(&cluster, &[]).await?;
        for disk in self.brokers()?.into_iter().filter_map(|id| cluster.faulty_disk(id)) {
            std::fs::write(&disk.trouble, format!("slow-sync {delay_ms}"))
                .with_context(|| format!("cannot write {}", disk.trouble.display()))?;
        }
        probe::wait_until_serving(&self.bootstrap()?).await
    }

    async fn pause_last_broker(&mut self) -> Result<()> {
        let broker = self.brokers()?.pop().context("no broker is running")?;
        self.cluster.pause(broker).await.map(drop)
    }
}
