//! An unmodified Apache Kafka cluster in a temporary directory.

use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;

use admin_client::{Bootstrap, Client};
use anyhow::{Context, Result, bail};
use async_trait::async_trait;
use fault_injection::{ClockSkewControl, FaultyDisk, Network, find_disk_faults_library};
use health::{EnsembleRole, Mode, Role, ServerId, Status, ensemble_role};
use local_cluster::{KafkaCluster, KafkaOptions, KafkaRelease, Process, find_binaries_directory};
use rustix::process::Signal as Sent;
use tempfile::TempDir;
use util::locks::lock;
use util::wait_limit;

use super::{
    DetectionTimeout, ENSEMBLE, FaultCapabilities, HEARTBEAT, REBALANCE_DELAY, REPLICA_LAG,
    SESSION, Signal, SystemUnderTest, session_settings,
};
use crate::experiment::{Experiment, RegionTopology, TimeoutPreset};

/// How long a process may take to exit after SIGKILL or SIGTERM.
const END_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub struct ApacheKafka {
    options: KafkaOptions,
    session_ms: u32,
    /// The running Kafka processes. `None` while the cluster is stopped.
    cluster: Mutex<Option<KafkaCluster>>,
    network: Option<Network<ServerId>>,
    topology: RegionTopology,
    /// The cluster's temporary directory, deleted on drop.
    folder: TempDir,
}

impl ApacheKafka {
    /// Configures a cluster for an experiment, without starting it.
    pub fn new(release: KafkaRelease, experiment: &Experiment) -> Result<Self> {
        let equal = experiment.timeouts == TimeoutPreset::Equal;
        let (session_ms, timeouts): (u32, &[(&str, &str)]) = match (release, equal) {
            (KafkaRelease::Kafka43 | KafkaRelease::Kafka44, false) => (9000, &[]),
            (KafkaRelease::Kafka39, false) => (18_000, &[]),
            (KafkaRelease::Kafka43 | KafkaRelease::Kafka44, true) => (
                3000,
                &[
                    ("broker.session.timeout.ms", "3000"),
                    ("broker.heartbeat.interval.ms", "500"),
                    ("controller.quorum.election.timeout.ms", "3000"),
                    ("controller.quorum.fetch.timeout.ms", "3000"),
                ],
            ),
            // Use 4 s, ZooKeeper's minimum session timeout (two ticks of 2 s).
            (KafkaRelease::Kafka39, true) => (4000, &[("zookeeper.session.timeout.ms", "4000")]),
        };
        let settings = [("min.insync.replicas", "2")].iter().chain(timeouts);
        let mut options = KafkaOptions::new(release);
        options.installed_version()?;
        if experiment.needs_disk_fault_injection() {
            options.disk_faults = Some(find_disk_faults_library(&find_binaries_directory()?)?);
        }
        let network = experiment.needs_proxies().then(Network::default);
        if network.is_some() || experiment.skews_clocks() {
            options.preload = Some(find_disk_faults_library(&find_binaries_directory()?)?);
        }
        options.racks = experiment.topology.racks(experiment.cluster.brokers);
        options.security = experiment.cluster.security.clone();
        options.brokers = experiment.cluster.brokers as i32;
        options.coordinators = experiment.cluster.controllers as i32;
        options.settings =
            settings.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        options.settings.push((REBALANCE_DELAY.0.into(), REBALANCE_DELAY.1.to_string()));
        let mut session_ms = session_ms;
        if let Some(wanted_ms) = experiment.cluster.session_timeout_ms {
            let [session, heartbeat, ensemble] = session_settings(wanted_ms);
            let (granted_ms, settings) = match release {
                KafkaRelease::Kafka43 | KafkaRelease::Kafka44 => {
                    (wanted_ms, vec![session, heartbeat])
                }
                KafkaRelease::Kafka39 => (wanted_ms.clamp(4000, 40_000), vec![ensemble]),
            };
            session_ms = granted_ms;
            for (key, value) in settings {
                options.settings.retain(|(known, _)| known != key);
                options.settings.push((key.to_owned(), value.to_string()));
            }
        }
        let topology = experiment.topology.clone();
        Ok(Self { session_ms, network, topology, ..Self::with_options(options)? })
    }

    /// Configures a cluster without network faults, and does not start it.
    pub fn with_options(options: KafkaOptions) -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("janus-lab-kafka-").tempdir();
        Ok(Self {
            session_ms: DetectionTimeout::from_settings(&options.settings, "", SESSION, 9000).ms,
            options,
            cluster: Mutex::default(),
            network: None,
            topology: RegionTopology::default(),
            folder: folder.context("cannot create a temporary directory")?,
        })
    }

    /// Creates an empty cluster, whose servers [`SystemUnderTest::start_server`] then starts.
    pub async fn format(&self) -> Result<()> {
        let cluster = self.create_cluster_in_temp_dir().await?;
        *lock(&self.cluster) = Some(cluster);
        Ok(())
    }

    async fn create_cluster_in_temp_dir(&self) -> Result<KafkaCluster> {
        // Each new cluster gets its own directory.
        let folder = tempfile::tempdir_in(self.folder.path())
            .context("cannot create a temporary directory")?
            .keep();
        KafkaCluster::create(&folder, self.options.clone()).await
    }

    fn with_cluster<T>(&self, look: impl FnOnce(&mut KafkaCluster) -> Result<T>) -> Result<T> {
        look(lock(&self.cluster).as_mut().context("Apache Kafka is not running")?)
    }

    fn process(&self, server: ServerId) -> Result<Process> {
        self.with_cluster(|cluster| cluster.running_process(server).cloned())
    }
}

#[async_trait]
impl SystemUnderTest for ApacheKafka {
    fn id(&self) -> String {
        format!("kafka-{}", self.options.release.major_minor_version())
    }

    fn name(&self) -> String {
        let coordination = match self.options.release {
            KafkaRelease::Kafka43 | KafkaRelease::Kafka44 => "KRaft",
            KafkaRelease::Kafka39 => "ZooKeeper",
        };
        format!("Kafka {}, {coordination}", self.options.release.major_minor_version())
    }

    fn mode(&self) -> Option<Mode> {
        None
    }

    fn broker_session_timeout_ms(&self) -> u32 {
        self.session_ms
    }

    fn timeouts(&self) -> Vec<DetectionTimeout> {
        let of = |purpose, key, default_ms| {
            DetectionTimeout::from_settings(&self.options.settings, purpose, key, default_ms)
        };
        let session =
            |purpose, key| DetectionTimeout::from_settings(&[], purpose, key, self.session_ms);
        let lag = of(DetectionTimeout::FOLLOWER, REPLICA_LAG, 30_000);
        match self.options.release {
            KafkaRelease::Kafka43 | KafkaRelease::Kafka44 => vec![
                session(DetectionTimeout::BROKER, SESSION),
                of(DetectionTimeout::HEARTBEAT, HEARTBEAT, 2000),
                lag,
                of(DetectionTimeout::CONTROLLER, "controller.quorum.fetch.timeout.ms", 2000),
            ],
            KafkaRelease::Kafka39 => vec![
                session(DetectionTimeout::BROKER, ENSEMBLE),
                lag,
                session(DetectionTimeout::CONTROLLER, ENSEMBLE),
            ],
        }
    }

    fn capabilities(&self) -> FaultCapabilities {
        let quorum = self.options.coordinators as u32;
        let (controllers, zookeepers) = match self.options.release {
            KafkaRelease::Kafka43 | KafkaRelease::Kafka44 => (quorum, 0),
            KafkaRelease::Kafka39 => (0, quorum),
        };
        FaultCapabilities {
            brokers: (1..=self.options.brokers).collect(),
            controllers,
            zookeepers,
            disk_faults: true,
            missing_signals: Vec::new(),
        }
    }

    async fn start_empty_cluster(&self) -> Result<()> {
        let mut cluster = self.create_cluster_in_temp_dir().await?;
        if let Some(network) = &self.network {
            cluster.route_through(network).await?;
        }
        // Start the brokers last. Six JVMs that start at once starve each other on a small machine:
        // ZooKeeper servers miss each other's votes and back off, and brokers time out waiting for
        // them.
        let servers: Vec<ServerId> = cluster.servers().iter().map(|server| server.id).collect();
        self.network.iter().for_each(|it| self.topology.set_link_latencies(it, &servers));
        for of_brokers in [false, true] {
            for id in servers.iter().filter(|id| (id.role == Role::Broker) == of_brokers) {
                cluster.start(*id)?;
            }
            cluster.wait_until_serving().await?;
        }
        *lock(&self.cluster) = Some(cluster);
        Ok(())
    }

    async fn tear_down(&self) -> Result<()> {
        let cluster = lock(&self.cluster).take();
        self.network.iter().for_each(Network::stop_proxies_and_clear_links);
        // Dropping the cluster kills its processes and blocks until they have exited.
        tokio::task::spawn_blocking(move || drop(cluster)).await.context("cannot stop Apache Kafka")
    }

    fn bootstrap(&self) -> Result<Bootstrap> {
        self.with_cluster(|cluster| Ok(cluster.bootstrap()))
    }

    fn servers_with_pids(&self) -> Result<Vec<(ServerId, Option<i32>)>> {
        self.with_cluster(|cluster| {
            let servers = cluster.servers().iter().map(|server| {
                let process = server.process.as_ref().filter(|process| process.is_alive());
                (server.id, process.map(|process| process.pid))
            });
            Ok(servers.collect())
        })
    }

    async fn active_controller(&self) -> Result<ServerId> {
        let bootstrap = self.bootstrap()?;
        match self.options.release {
            KafkaRelease::Kafka43 | KafkaRelease::Kafka44 => {
                let active = Status::fetch(&bootstrap, None).await?.controller;
                Ok(ServerId::controller(active.context("no controller is active")?.id))
            }
            // With ZooKeeper, one of the brokers is the controller.
            KafkaRelease::Kafka39 => {
                let metadata = Client::connect(&bootstrap).await?.metadata(Some(&[])).await?;
                match metadata.controller_id {
                    id @ 0.. => Ok(ServerId::broker(id)),
                    _ => bail!("no controller is active"),
                }
            }
        }
    }

    async fn ensemble_leader(&self) -> Result<Option<ServerId>> {
        let servers = self.with_cluster(|cluster| Ok(cluster.servers().to_vec()))?;
        for server in servers.iter().filter(|server| server.id.role == Role::ZooKeeper) {
            if ensemble_role(&server.endpoint()).await == Some(EnsembleRole::Leader) {
                return Ok(Some(server.id));
            }
        }
        Ok(None)
    }

    async fn signal(&self, server: ServerId, signal: Signal) -> Result<()> {
        let process = self.process(server)?;
        let sent = match signal {
            Signal::Kill => process.signal(Sent::KILL).map(drop),
            Signal::Stop => process.signal(Sent::TERM).map(drop),
            Signal::Pause => process.pause().await,
            Signal::Resume => process.resume().await,
        };
        sent.with_context(|| format!("{signal:?} {server}").to_lowercase())?;
        let ends = matches!(signal, Signal::Kill | Signal::Stop);
        if ends && !process.exits_within(wait_limit(END_TIMEOUT)).await {
            bail!("{server} did not exit within {} s", wait_limit(END_TIMEOUT).as_secs());
        }
        Ok(())
    }

    async fn start_server(&self, server: ServerId) -> Result<()> {
        self.with_cluster(|cluster| cluster.start(server))
    }

    fn endpoint(&self, server: ServerId) -> Option<String> {
        let found = self.with_cluster(|cluster| {
            Ok(cluster.servers().iter().find(|it| it.id == server).cloned())
        });
        Some(found.ok()??.endpoint())
    }

    async fn health(&self) -> Result<(), String> {
        let servers = self.servers_with_pids().map_err(|error| format!("{error:#}"))?;
        for (server, pid) in &servers {
            if pid.is_none() {
                // Restart the exited server, because a Kafka 3 broker exits at startup if its
                // previous ZooKeeper session is still alive.
                self.start_server(*server).await.map_err(|error| format!("{error:#}"))?;
                return Err(format!("{server} has exited"));
            }
        }
        let brokers = servers.iter().filter(|(id, _)| id.role == Role::Broker);
        let brokers: Vec<i32> = brokers.map(|(id, _)| id.id).collect();
        let bootstrap = self.bootstrap().map_err(|error| format!("{error:#}"))?;
        super::check_health_via_kafka_api(&bootstrap, &brokers).await
    }

    /// Always `None`, which skips the replica comparison: Kafka's replicas are not byte-identical.
    fn log_directory(&self, _broker: i32) -> Option<PathBuf> {
        None
    }

    fn output_file(&self, server: ServerId) -> Option<PathBuf> {
        self.with_cluster(|cluster| Ok(cluster.log_path(server))).ok()
    }

    fn network(&self) -> Option<&Network<ServerId>> {
        self.network.as_ref()
    }

    fn wall_clock(&self, server: ServerId) -> Option<ClockSkewControl> {
        lock(&self.cluster).as_ref()?.wall_clock(server)
    }

    fn faulty_disk(&self, server: ServerId) -> Option<FaultyDisk> {
        self.with_cluster(|cluster| Ok(cluster.faulty_disk(server))).ok().flatten()
    }

    fn settings(&self) -> Vec<(String, String)> {
        self.options.settings.clone()
    }
}
