//! The Janus cluster to benchmark, in ZooKeeper or raft mode. It is a local cluster like the one
//! that `janus up` creates, but with the servers' built-in defaults.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, Result};
use async_trait::async_trait;
use deployment::secure::SecurityFiles;
use health::{Mode, Role, ServerId};
use lab::system::{JanusCluster, Signal, SystemUnderTest};
use local_cluster::{StartResult, UpOptions, find_binaries_directory};

use crate::cluster::{AdjustableCluster, Cluster, signal_all};
use crate::probe;

/// A cluster of Janus: three brokers and three controllers, in ZooKeeper mode with three
/// ZooKeepers.
#[derive(Debug)]
pub struct Janus {
    mode: Mode,
    settings: Vec<(String, String)>,
    /// Whether the user has set `num.network.threads`. If so, `launch_tuned` does not override it.
    has_custom_threads: bool,
    security: Option<SecurityFiles>,
    /// What the servers' files have had, apart from the settings of single scenarios.
    read_settings: BTreeSet<String>,
    /// The launched cluster, and the reservation of its ports.
    running: Option<(Arc<JanusCluster>, StartResult)>,
}

impl Janus {
    /// Configures a cluster without starting it. `settings` override the built-in defaults.
    pub fn new(
        mode: Mode,
        settings: &[(String, String)],
        security: Option<SecurityFiles>,
    ) -> Result<Self> {
        find_binaries_directory()?;
        let has_custom_threads = settings.iter().any(|it| it.0 == "num.network.threads");
        Ok(Self {
            mode,
            settings: settings.to_vec(),
            has_custom_threads,
            security,
            read_settings: BTreeSet::new(),
            running: None,
        })
    }

    fn brokers(&self) -> Result<Vec<ServerId>> {
        Ok(self.system()?.server_ids().into_iter().filter(|id| id.role == Role::Broker).collect())
    }

    async fn launch_with(&mut self, options: UpOptions, disk_faults: bool) -> Result<()> {
        let of_scenario = options.set[self.settings.len()..].to_vec();
        let cluster = Arc::new(JanusCluster::with_options(options, disk_faults)?);
        match cluster.launch().await {
            Ok(started) => self.running = Some((cluster, started)),
            Err(error) => return cluster.tear_down().await.and(Err(error)),
        }
        self.read_settings_of_servers(&of_scenario)
    }

    fn read_settings_of_servers(&mut self, of_scenario: &[(String, String)]) -> Result<()> {
        let system = self.system()?;
        for id in system.server_ids().into_iter().filter(|it| it.role != Role::ZooKeeper) {
            let log = system.output_file(id).context("a server has no directory")?;
            let path = log.with_file_name("server.properties");
            let text = std::fs::read_to_string(&path)
                .with_context(|| format!("cannot read {}", path.display()))?;
            let is_reported = |line: &&str| {
                line.split_once('=').is_some_and(|(key, value)| {
                    let is_place =
                        ["/", "127.0.0.1", "localhost"].iter().any(|it| value.contains(it));
                    let is_secret = config::server_key(key).is_none_or(|it| it.is_sensitive());
                    !is_place
                        && !is_secret
                        && key != "node.id"
                        && of_scenario.iter().all(|it| it.0 != key)
                })
            };
            self.read_settings.extend(text.lines().filter(is_reported).map(str::to_owned));
        }
        Ok(())
    }

    fn up_options_with(&self, settings: &[(&str, &str)]) -> UpOptions {
        let further = settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        UpOptions {
            mode: Some(self.mode),
            port: Some(0),
            set: self.settings.iter().cloned().chain(further).collect(),
            security: self.security.clone(),
            has_built_in_defaults: true,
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
        self.read_settings.iter().cloned().collect()
    }

    fn as_adjustable(&mut self) -> Option<&mut dyn AdjustableCluster> {
        Some(self)
    }

    async fn create_empty(&mut self) -> Result<()> {
        // Only remove the previous cluster here. Formatting the storage is left to `launch`, so
        // that it is included in the measured startup time.
        self.kill_and_delete_data().await
    }

    async fn launch(&mut self) -> Result<()> {
        self.launch_with(self.up_options_with(&[]), false).await
    }

    async fn launch_tuned(&mut self, brokers: i32, cores: usize) -> Result<Vec<String>> {
        self.create_empty().await?;
        let threads = cores.div_ceil(brokers as usize).to_string();
        let tuned = (!self.has_custom_threads).then_some(("num.network.threads", &*threads));
        let options = UpOptions {
            brokers: Some(brokers),
            controllers: Some(1),
            zookeepers: (self.mode == Mode::ZooKeeper).then_some(1),
            ..self.up_options_with(tuned.as_slice())
        };
        self.launch_with(options, false).await?;
        Ok(tuned.iter().map(|(key, value)| format!("{key}={value}")).collect())
    }

    fn system(&self) -> Result<Arc<dyn SystemUnderTest>> {
        Ok(self.running.as_ref().context("the Janus cluster is not running")?.0.clone())
    }

    async fn kill_and_delete_data(&mut self) -> Result<()> {
        let Ok(system) = self.system() else { return Ok(()) };
        // A broker that is instrumented for profile-guided optimization (PGO) writes its profile
        // only after a controlled shutdown, which `tear_down` requests.
        if std::env::var_os("LLVM_PROFILE_FILE").is_none() {
            signal_all(system.clone(), Signal::Kill).await?;
        }
        self.running = None;
        system.tear_down().await
    }
}

#[async_trait]
impl AdjustableCluster for Janus {
    async fn start_with_settings(&mut self, settings: &[(&str, &str)]) -> Result<()> {
        self.create_empty().await?;
        self.launch_with(self.up_options_with(settings), false).await?;
        probe::wait_until_serving(&self.bootstrap()?).await
    }

    async fn start_with_disk_fault(&mut self, fault: &str) -> Result<()> {
        self.create_empty().await?;
        self.launch_with(self.up_options_with(&[]), true).await?;
        let cluster = self.system()?;
        for disk in self.brokers()?.into_iter().filter_map(|id| cluster.faulty_disk(id)) {
            std::fs::write(&disk.control_file, fault)
                .with_context(|| format!("cannot write {}", disk.control_file.display()))?;
        }
        probe::wait_until_serving(&self.bootstrap()?).await
    }

    async fn pause_last_broker(&mut self) -> Result<()> {
        let broker = self.brokers()?.pop().context("no broker is running")?;
        self.system()?.signal(broker, Signal::Pause).await
    }
}
