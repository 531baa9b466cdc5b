//! A dedicated Janus cluster in a temporary directory.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use admin_client::Bootstrap;
use anyhow::{Context, Result, bail};
use async_trait::async_trait;
use fault_injection::{ClockSkewControl, FaultyDisk, Network};
use health::{Mode, Role, ServerId, Status};
use local_cluster::{
    BUCKET_SETTING, LocalCluster, PortReservations, ServerPaths, ServerSelector, ServerTarget,
    StartResult, UpOptions, find_binaries_directory,
};
use tempfile::TempDir;
use tokio::time::sleep;
use util::locks::lock;

use super::{
    DetectionTimeout, ELECTION, ENSEMBLE, FaultCapabilities, HEARTBEAT, REBALANCE_DELAY,
    REPLICA_LAG, SESSION, Signal, SystemUnderTest, check_healthy, janus_timeout_settings,
    session_settings,
};
use crate::disk;
use crate::experiment::{Experiment, RegionTopology, TimeoutPreset};

/// The delay before a rejected `janus mode switch` is retried.
const ASK_INTERVAL: Duration = Duration::from_secs(1);

/// The minimum session timeout of the local ZooKeeper ensemble.
const ENSEMBLE_SESSION_MIN_MS: u32 = 1000;

#[derive(Debug)]
pub struct JanusCluster {
    mode: Mode,
    cluster: LocalCluster,
    options: UpOptions,
    session_ms: u32,
    /// Whether the experiment switches between ZooKeeper mode and raft mode.
    switches: bool,
    has_bucket: bool,
    topology: RegionTopology,
    /// Keeps other clusters off the ports of killed servers.
    ports: Mutex<PortReservations>,
    /// The cluster's temporary directory, deleted on drop.
    _folder: TempDir,
}

impl JanusCluster {
    /// Configures a cluster for an experiment, without starting it.
    pub fn new(mode: Mode, experiment: &Experiment) -> Result<Self> {
        let (session_ms, timeouts) = janus_timeout_settings(mode, experiment.timeouts);
        let session = experiment.cluster.session_timeout_ms.into_iter().flat_map(session_settings);
        // If the experiment asks for equal timeouts in both modes, set the raft election timeout to
        // the session timeout. In ZooKeeper mode, the session timeout is what detects a failed
        // controller.
        let equal = experiment
            .cluster
            .session_timeout_ms
            .filter(|_| experiment.timeouts == TimeoutPreset::Equal);
        let election = equal.map(|it| (ELECTION, it.max(ENSEMBLE_SESSION_MIN_MS)));
        let timeouts = timeouts.into_iter().chain(session).chain(election).chain([REBALANCE_DELAY]);
        let timeouts = timeouts.map(|(key, value)| (key.to_owned(), value.to_string()));
        // Healing would move replicas during a long fault, which no other system does.
        let healing = ("janus.healing.enable".to_owned(), "false".to_owned());
        // Collect into a map, so that the last value of each key wins.
        let set: BTreeMap<String, String> =
            timeouts.chain([healing]).chain(experiment.cluster.set.pairs()).collect();
        let controllers = experiment.cluster.controllers as i32;
        let options = UpOptions {
            has_built_in_defaults: false,
            mode: Some(mode),
            brokers: Some(experiment.cluster.brokers as i32),
            controllers: Some(controllers),
            zookeepers: (mode == Mode::ZooKeeper).then_some(controllers),
            zookeeper: None,
            features: Default::default(),
            security: experiment.cluster.security.clone(),
            port: Some(0),
            set: set.into_iter().collect(),
        };
        let mut base = Self::with_options(options, experiment.needs_disk_fault_injection())?;
        let mut cluster = base.cluster;
        if experiment.needs_bucket() {
            base.options.set.push((BUCKET_SETTING.into(), cluster.create_bucket()?));
        }
        if experiment.needs_proxies() {
            cluster = cluster.with_network_faults();
        }
        let has_ensemble = mode == Mode::ZooKeeper || experiment.switches_the_mode();
        if experiment.skews_clocks() || has_ensemble && experiment.needs_ensemble_proxies() {
            cluster = cluster.with_fault_injection_library()?;
        }
        let cluster = cluster.with_racks(experiment.topology.racks(experiment.cluster.brokers));
        let cluster = cluster.with_zookeeper_sync_limit(experiment.cluster.zookeeper_sync_limit);
        // An explicit setting overrides the experiment's timeout preset.
        let set = base.options.set.iter().rev().find(|(key, _)| key == SESSION);
        let session_ms = set.and_then(|(_, value)| value.parse().ok()).unwrap_or(session_ms);
        let (switches, topology) = (experiment.switches_the_mode(), experiment.topology.clone());
        Ok(Self {
            cluster,
            session_ms,
            switches,
            has_bucket: experiment.needs_bucket(),
            topology,
            ..base
        })
    }

    /// Configures a cluster without network or clock faults, and does not start it.
    pub fn with_options(options: UpOptions, disk_faults: bool) -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("janus-lab-").tempdir();
        let folder = folder.context("cannot create a temporary directory")?;
        let cluster =
            LocalCluster::new(&folder.path().join("cluster"), find_binaries_directory()?)?
                .with_credentials(deployment::secure::admin_credentials(
                    options.security.as_ref(),
                )?);
        Ok(Self {
            mode: options.mode.unwrap_or(Mode::Raft),
            cluster: if disk_faults { cluster.with_disk_faults()? } else { cluster },
            session_ms: DetectionTimeout::from_settings(&options.set, "", SESSION, 3000).ms,
            options,
            switches: false,
            has_bucket: false,
            topology: RegionTopology::default(),
            ports: Mutex::default(),
            _folder: folder,
        })
    }

    /// Formats and starts the servers, without waiting until they are ready. The result reserves
    /// their ports.
    pub async fn launch(&self) -> Result<StartResult> {
        // Tearing a cluster down deletes its bucket.
        if self.has_bucket {
            self.cluster.create_bucket()?;
        }
        self.cluster.up_without_waiting(&self.options).await
    }

    async fn keep_ports_and_wait_until_ready(&self, mut started: StartResult) -> Result<()> {
        *lock(&self.ports) = started.take_ports();
        self.cluster.wait_until_ready_restarting_exited(&mut started).await
    }

    async fn stop_and_release_ports(&self) -> Result<()> {
        self.cluster.down().await?;
        *lock(&self.ports) = PortReservations::default();
        Ok(())
    }

    fn apply_topology(&self) {
        if let Some(network) = self.network() {
            self.topology.set_link_latencies(network, &self.server_ids());
        }
    }
}

#[async_trait]
impl SystemUnderTest for JanusCluster {
    fn id(&self) -> String {
        self.mode.to_string()
    }

    fn name(&self) -> String {
        match self.mode {
            Mode::Raft => "Janus, raft".into(),
            Mode::ZooKeeper => "Janus, ZooKeeper".into(),
        }
    }

    fn mode(&self) -> Option<Mode> {
        Some(self.mode)
    }

    fn broker_session_timeout_ms(&self) -> u32 {
        self.session_ms
    }

    fn timeouts(&self) -> Vec<DetectionTimeout> {
        // Timeouts that the experiment does not set fall back to the defaults of `janus up`.
        let of = |purpose, key, default_ms| {
            DetectionTimeout::from_settings(&self.options.set, purpose, key, default_ms)
        };
        let mut ensemble = of(DetectionTimeout::CONTROLLER, ENSEMBLE, 3000);
        ensemble.ms = ensemble.ms.max(ENSEMBLE_SESSION_MIN_MS);
        let mut timeouts = vec![
            of(DetectionTimeout::BROKER, SESSION, self.session_ms),
            of(DetectionTimeout::HEARTBEAT, HEARTBEAT, 500),
            of(DetectionTimeout::FOLLOWER, REPLICA_LAG, 30_000),
        ];
        let uses = |mode| self.mode == mode || self.switches;
        timeouts.extend(uses(Mode::Raft).then(|| of(DetectionTimeout::CONTROLLER, ELECTION, 600)));
        timeouts.extend(uses(Mode::ZooKeeper).then_some(ensemble));
        timeouts
    }

    fn capabilities(&self) -> FaultCapabilities {
        let UpOptions { brokers, controllers, zookeepers, .. } = self.options;
        FaultCapabilities {
            brokers: (1..=brokers.unwrap_or(0)).collect(),
            controllers: controllers.unwrap_or(0) as u32,
            zookeepers: zookeepers.unwrap_or(if self.switches { 3 } else { 0 }) as u32,
            disk_faults: true,
            missing_signals: Vec::new(),
        }
    }

    async fn start_empty_cluster(&self) -> Result<()> {
        let started = self.launch().await?;
        self.apply_topology();
        self.keep_ports_and_wait_until_ready(started).await?;
        if self.switches {
            // Start ZooKeeper now, so that slow JVM startup is not measured as part of the switch.
            self.cluster.start_ensemble().await?;
        }
        if self.switches && self.cluster.network().is_some() {
            // Restart the cluster, because servers read the addresses of the ZooKeeper proxies only
            // at startup.
            self.stop_and_release_ports().await?;
            self.apply_topology();
            let started = self.cluster.up_without_waiting(&UpOptions::default()).await?;
            self.keep_ports_and_wait_until_ready(started).await?;
            self.cluster.start_ensemble().await?;
        }
        Ok(())
    }

    async fn tear_down(&self) -> Result<()> {
        if let Some(network) = self.cluster.network() {
            network.heal();
        }
        // Clear disk faults first, because a graceful shutdown writes to disk.
        for (server, _) in self.servers_with_pids().unwrap_or_default() {
            if let Some(disk) = self.faulty_disk(server) {
                disk::set_fault(&disk, None)?;
            }
        }
        self.cluster.set_bucket_down(false)?;
        self.stop_and_release_ports().await?;
        self.cluster.network().into_iter().for_each(Network::stop_proxies_and_clear_links);
        self.cluster.wipe().await
    }

    fn bootstrap(&self) -> Result<Bootstrap> {
        self.cluster.bootstrap()
    }

    fn servers_with_pids(&self) -> Result<Vec<(ServerId, Option<i32>)>> {
        let state = self.cluster.state()?;
        let servers = state.servers.iter().map(|server| {
            let process = server.process.as_ref().filter(|process| process.is_alive());
            (server.id, process.map(|process| process.pid))
        });
        Ok(servers.collect())
    }

    async fn active_controller(&self) -> Result<ServerId> {
        Ok(ServerId::controller(self.cluster.wait_for_active_controller().await?))
    }

    async fn ensemble_leader(&self) -> Result<Option<ServerId>> {
        if !self.servers_with_pids()?.iter().any(|(id, _)| id.role == Role::ZooKeeper) {
            return Ok(None);
        }
        let leader = ServerTarget::ZooKeeper { which: ServerSelector::Leading };
        Ok(self.cluster.resolve(&leader).await?.first().copied())
    }

    async fn signal(&self, server: ServerId, signal: Signal) -> Result<()> {
        match signal {
            Signal::Kill => self.cluster.kill(server).await,
            Signal::Stop => self.cluster.stop(server).await.map(drop),
            Signal::Pause => self.cluster.pause(server).await,
            Signal::Resume => self.cluster.resume(server).await,
        }
    }

    async fn start_server(&self, server: ServerId) -> Result<()> {
        self.cluster.start(server).await.map(drop)
    }

    fn endpoint(&self, server: ServerId) -> Option<String> {
        Some(self.cluster.state().ok()?.server(server).ok()?.endpoint())
    }

    async fn status(&self) -> Result<Status> {
        self.cluster.status().await
    }

    async fn health(&self) -> Result<(), String> {
        let status = self.cluster.status().await.map_err(|error| format!("{error:#}"))?;
        check_healthy(&status)?;
        self.cluster
            .unfinished_switch_reason()
            .map_err(|error| format!("{error:#}"))?
            .map_or(Ok(()), Err)
    }

    fn log_directory(&self, broker: i32) -> Option<PathBuf> {
        Some(ServerId::broker(broker).directory(self.cluster.data_directory()).join("data"))
    }

    fn output_file(&self, server: ServerId) -> Option<PathBuf> {
        Some(server.log_path(self.cluster.data_directory()))
    }

    fn network(&self) -> Option<&Network<ServerId>> {
        self.cluster.network()
    }

    fn faulty_disk(&self, server: ServerId) -> Option<FaultyDisk> {
        self.cluster.faulty_disk(server)
    }

    fn wall_clock(&self, server: ServerId) -> Option<ClockSkewControl> {
        self.cluster.wall_clock(server)
    }

    fn set_bucket_down(&self, is_down: bool) -> Result<()> {
        self.cluster.set_bucket_down(is_down)
    }

    async fn replace_broker(&self, server: ServerId) -> Result<()> {
        self.cluster.replace_broker(server.id).await.map(drop)
    }

    async fn switch_mode(&self, limit: Duration) -> Result<Mode> {
        let to = self.cluster.state()?.mode.other();
        let deadline = Instant::now() + limit;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let ended = self.cluster.switch_mode(to, left).await?;
            if self.cluster.state()?.mode == to {
                return Ok(to);
            }
            // Retry until the deadline: a mode switch is rejected while a server that it needs is
            // down.
            if Instant::now() >= deadline {
                bail!("not in {to} mode after {} s: {}", limit.as_secs(), ended.stderr);
            }
            sleep(ASK_INTERVAL).await;
        }
    }

    fn stores_metadata_in_zookeeper(&self) -> bool {
        self.cluster.state().is_ok_and(|state| state.mode == Mode::ZooKeeper)
    }

    fn flight_recorder_addresses(&self) -> Vec<(ServerId, String)> {
        let servers = self.cluster.state().map(|it| it.servers).unwrap_or_default();
        servers.iter().filter_map(|it| Some((it.id, it.metrics_endpoint()?))).collect()
    }

    fn flight_recorder_token(&self) -> Option<String> {
        Some(self.cluster.secret().ok()?.metrics_token())
    }

    fn settings(&self) -> Vec<(String, String)> {
        // That directory is another in each run.
        self.options
            .set
            .iter()
            .filter(|it| !self.has_bucket || it.0 != BUCKET_SETTING)
            .cloned()
            .collect()
    }
}
