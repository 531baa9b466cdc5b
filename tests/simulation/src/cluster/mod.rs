//! The servers of a simulated cluster: which node runs which one, and how they are started and
//! stopped.
//!
//! Nodes are numbered in this order: brokers, controllers, ZooKeeper servers, the client node, the
//! operator node and the copiers.

mod bucket;
mod controller;
mod copier;
mod copies;
mod disks;
mod healing;
mod levels;
mod memory;
mod metadata;
mod raft;
mod secret;
mod stores;
mod succession;
mod zookeeper;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use ::metadata::features::{Build, FLOOR, LATEST};
use config::{Role, ServerConfig};
use futures::FutureExt;
use futures::future::{LocalBoxFuture, select};
use janus_broker::Host;
use tokio::sync::oneshot;

use crate::history::{History, MirrorSpec, WITHOUT_DEFAULTS};
use crate::kernel::{NodeId, Time, WORKING_DIRECTORY, address_of};
use crate::system_calls::try_with_kernel;
use crate::world::World;

pub use self::succession::NEW_CHROOT;
pub use controller::ControllerProcess;
pub use disks::Backup;
pub use healing::target_replicas;
pub use metadata::{IsrRemoval, MetadataObserver};
pub use secret::tool_credentials;
pub use zookeeper::has_slow_ensemble;

pub const CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";
const CLIENT_PORT: u16 = 9092;
const REPLICATION_PORT: u16 = 9094;
const CONTROLLER_PORT: u16 = 9093;

/// The coordination mode: where the controllers store metadata and elect the active controller.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, serde::Serialize, serde::Deserialize,
)]
pub enum Mode {
    /// A shared in-memory store with instant elections: the fastest way to test brokers.
    Memory,
    /// A raft quorum of the controllers.
    Raft,
    /// A simulated ZooKeeper ensemble.
    Zookeeper,
}

/// Runs the controllers of a simulated cluster and the servers that they depend on.
pub trait ControlPlane {
    /// The process of a controller or ZooKeeper server, which exits when `stop` resolves. The node
    /// may be restarted after any exit, so persistent state belongs in files under `ProcessEnvironment::folder`.
    fn node_process(
        &mut self,
        site: ProcessEnvironment,
        stop: StopSignal,
    ) -> LocalBoxFuture<'static, ()>;

    /// Called with `true` when a node starts or resumes, and with `false` when it is stopped,
    /// killed or frozen. Control planes with their own failure detection ignore the call.
    fn set_running(&mut self, _node: NodeId, _takes_part: bool) {}
}

/// The number of nodes of each kind.
#[derive(Clone, Debug)]
pub struct ClusterLayout {
    pub brokers: usize,
    pub controllers: usize,
    /// How many ZooKeeper servers there are.
    pub servers: usize,
    pub copiers: usize,
}

impl ClusterLayout {
    pub fn broker_nodes(&self) -> std::ops::Range<NodeId> {
        0..self.brokers
    }

    pub fn controller_nodes(&self) -> std::ops::Range<NodeId> {
        self.brokers..self.brokers + self.controllers
    }

    pub fn zookeeper_nodes(&self) -> std::ops::Range<NodeId> {
        let first = self.brokers + self.controllers;
        first..first + self.servers
    }

    /// The node on which the clients run.
    pub fn client_node(&self) -> NodeId {
        self.zookeeper_nodes().end
    }

    /// The simulated node on which the operator's commands run.
    pub fn operator_node(&self) -> NodeId {
        self.client_node() + 1
    }

    pub fn copier_nodes(&self) -> std::ops::Range<NodeId> {
        let first = self.operator_node() + 1;
        first..first + self.copiers
    }

    /// `node.id` and address of every controller.
    pub fn controller_endpoints(&self) -> Vec<(i32, String)> {
        let endpoint = |node| (id_of(node), format!("{}:{CONTROLLER_PORT}", address_of(node)));
        self.controller_nodes().map(endpoint).collect()
    }
}

pub struct ProcessEnvironment {
    pub node: NodeId,
    pub build: Build,
    pub layout: ClusterLayout,
    /// The node's data directory, which survives restarts.
    pub folder: PathBuf,
    /// The observer to which every controller reports its metadata commits.
    pub metadata: MetadataObserver,
    /// The server configuration, parsed as in production. `None` for ZooKeeper servers.
    pub server: Option<ServerConfig>,
}

/// A future that resolves when the simulated process receives SIGTERM.
pub type StopSignal = oneshot::Receiver<()>;

/// `node.id` of a broker or controller.
pub fn id_of(node: NodeId) -> i32 {
    node as i32 + 1
}

/// The path of the first or second log directory of a broker that has two.
pub fn log_dir_of(broker: i32, number: usize) -> String {
    format!("{WORKING_DIRECTORY}/node-{broker}{}", if number == 1 { "" } else { ".second" })
}

/// The path to write in `log.dirs` for `directory`. Brokers report absolute paths to each other, so
/// these get a fixed prefix that is the same in every run.
fn configured_log_dir_path(directory: &Path) -> PathBuf {
    Path::new(WORKING_DIRECTORY).join(directory)
}

/// The listener ports on which a fault can delay the requests or responses of `api`.
pub fn listener_ports_for(api: kafka::ApiKey, responses: bool) -> &'static [u16] {
    match api {
        kafka::ApiKey::AddPartitionsToTxn if responses => &[REPLICATION_PORT],
        kafka::ApiKey::Fetch => &[REPLICATION_PORT],
        _ => &[CLIENT_PORT, REPLICATION_PORT],
    }
}

pub struct Cluster {
    pub world: World,
    pub layout: ClusterLayout,
    pub metadata: MetadataObserver,
    /// The coordination mode that the cluster is configured to start in.
    pub first_mode: Mode,
    /// Whether controllers start with a typo in the chroot of `zookeeper.connect`.
    pub wrong_chroot: bool,
    /// A log directory that is unavailable when its broker starts.
    pub missing_directory: Option<PathBuf>,
    /// Whether `missing_directory` fails with I/O errors. Otherwise it is left out of `log.dirs`.
    pub directory_has_failed: bool,
    /// By node, the highest feature level supported by each server that still simulates an older
    /// release. A change takes effect when the server next starts.
    pub caps: BTreeMap<NodeId, i16>,
    /// Every start of a broker process: its id and the time.
    pub broker_starts: Vec<(i32, Time)>,
    control_plane: Box<dyn ControlPlane>,
    persistent: stores::PersistentStores,
    two_log_directories: bool,
    switches: bool,
    has_racks: bool,
    has_defaults: bool,
    /// The brokers that [`Self::start_all`] leaves out.
    late_brokers: Vec<NodeId>,
    mirror: Option<MirrorSpec>,
    folder: PathBuf,
    /// The scenario's `key=value` settings, which apply to every server.
    settings: Vec<String>,
    /// The settings of single brokers, each with the broker's node.
    broker_settings: Vec<(usize, String)>,
    terminations: BTreeMap<NodeId, oneshot::Sender<()>>,
}

impl Cluster {
    /// Creates a cluster with formatted data directories under `folder`, without starting any
    /// server.
    pub fn new(history: &History, folder: &Path, mode: Mode) -> Self {
        let switches = history.has_mode_switch() && mode != Mode::Memory;
        let persistent = stores::PersistentStores {
            ensemble: zookeeper::ensemble(history.seed),
            logs: raft::RaftLogs::default(),
        };
        let control_plane: Box<dyn ControlPlane> = match mode {
            Mode::Memory => Box::new(memory::MemoryControlPlane::default()),
            Mode::Raft | Mode::Zookeeper => Box::new(persistent.clone()),
        };
        let servers = if switches || mode == Mode::Zookeeper { zookeeper::SERVERS } else { 0 };
        let (brokers, controllers) = (history.brokers, history.controllers);
        let copiers = history.mirror.as_ref().map_or(0, |it| it.copiers);
        let layout = ClusterLayout { brokers, controllers, servers, copiers };
        let world = World::new(history.seed, layout.copier_nodes().end);
        try_with_kernel(|it| it.disk.written_segments = (copiers > 0).then(Default::default));
        let janus_nodes = 0..layout.zookeeper_nodes().start;
        let cluster = Self {
            first_mode: mode,
            wrong_chroot: false,
            missing_directory: None,
            directory_has_failed: false,
            caps: janus_nodes
                .clone()
                .filter(|_| history.has_previous_level)
                .map(|node| (node, FLOOR))
                .collect(),
            persistent,
            two_log_directories: history.has_two_directories(),
            world,
            layout,
            metadata: MetadataObserver::new(healing::AutoReassignmentChecker::of(history)),
            control_plane,
            switches,
            has_racks: history.has_follower_reads(),
            has_defaults: history.has_defaults,
            late_brokers: history.late_brokers.iter().map(|it| it.number - 1).collect(),
            mirror: history.mirror.clone(),
            folder: folder.to_owned(),
            settings: history
                .settings
                .iter()
                .map(|it| format!("{}={}", it.key, it.value))
                .chain(secret::write_secret_if_needed(history, folder))
                .collect(),
            broker_settings: Vec::from_iter(
                history
                    .broker_settings
                    .iter()
                    .map(|(number, it)| (number - 1, format!("{}={}\n", it.key, it.value))),
            ),
            terminations: BTreeMap::new(),
            broker_starts: Vec::new(),
        };
        janus_nodes.for_each(|node| cluster.wipe_and_format(node));
        cluster
    }

    /// Kills every server and wipes its disk. Returns what the disks held.
    pub fn wipe_all_and_return_backup(&mut self) -> Backup {
        let servers = 0..self.layout.client_node();
        servers.clone().for_each(|node| self.kill(node));
        let backup = self.backup();
        servers.for_each(|node| self.wipe_and_format(node));
        self.metadata = MetadataObserver::default();
        try_with_kernel(|it| it.bucket = Default::default());
        if self.first_mode == Mode::Memory {
            self.control_plane = Box::new(memory::MemoryControlPlane::default());
        }
        backup
    }

    /// Starts every server, except for the late brokers.
    pub fn start_all(&mut self) {
        let servers = self.layout.zookeeper_nodes().chain(self.layout.controller_nodes());
        servers.chain(self.first_brokers()).for_each(|node| self.start(node));
    }

    pub fn first_brokers(&self) -> Vec<NodeId> {
        self.layout.broker_nodes().filter(|it| !self.late_brokers.contains(it)).collect()
    }

    /// Starts a node's process. Its previous process must have exited.
    pub fn start(&mut self, node: NodeId) {
        let (terminate, stop) = oneshot::channel();
        self.terminations.insert(node, terminate);
        if let Some(spec) =
            self.mirror.clone().filter(|_| self.layout.copier_nodes().contains(&node))
        {
            let copying = Box::pin(copier::run(spec, self.bootstrap()));
            let process = select(copying, Box::pin(wait_for_sigterm(stop)));
            return self.world.start(node, process.map(drop));
        }
        if self.is_below_finalized_level(node) {
            self.caps.remove(&node);
        }
        let cap = self.caps.get(&node).copied().unwrap_or(LATEST);
        self.metadata.record_start(id_of(node), cap);
        let build = Build::with_max_level(cap);
        let is_broker = self.layout.broker_nodes().contains(&node);
        let folder = self.data_dir(node);
        if is_broker {
            self.broker_starts.push((id_of(node), crate::judge::now()));
            let server = self.write_and_load_config(node, Role::Broker);
            let failed = self.missing_directory.iter().filter(|_| self.directory_has_failed);
            let failed = failed.filter(|it| self.directories(node).contains(it));
            let offline = failed.map(|it| configured_log_dir_path(it)).collect();
            let host = Host {
                disk_space: |path| {
                    try_with_kernel(|it| it.disk_space(path)).ok_or(ErrorKind::Other.into())
                },
                cache_id: |_| {
                    try_with_kernel(|it| {
                        ::metadata::Uuid::from_u64_pair(1, it.nodes[it.current].power_losses)
                    })
                },
                keeps_sent_bytes: |_| false,
                ..Host::REAL
            };
            let environment = janus_broker::Environment { host, open_bucket: bucket::open };
            self.world.start(node, async move {
                let stop = Box::pin(wait_for_sigterm(stop));
                if let Err(error) =
                    janus_broker::run_without_dirs(server, build, offline, environment, stop).await
                {
                    tracing::error!("broker {} ended: {error}", id_of(node));
                }
            });
            return;
        }
        let is_controller = self.layout.controller_nodes().contains(&node);
        let site = ProcessEnvironment {
            node,
            build,
            layout: self.layout.clone(),
            folder,
            metadata: self.metadata.clone(),
            server: is_controller.then(|| self.write_and_load_config(node, Role::Controller)),
        };
        self.control_plane.set_running(node, true);
        let process = self.control_plane.node_process(site, stop);
        self.world.start(node, process);
    }

    /// Whether the finalized feature level is higher than this server supports. Such a server is
    /// upgraded at its next start.
    pub fn is_below_finalized_level(&self, node: NodeId) -> bool {
        self.caps
            .get(&node)
            .is_some_and(|cap| *cap < self.metadata.with_image(|image| image.janus_version()))
    }

    /// Kills a node's process, like `kill -9`.
    pub fn kill(&mut self, node: NodeId) {
        self.world.kill(node);
        self.notify_control_plane(node, false);
    }

    /// Sends SIGTERM to a node's process, which keeps running until its graceful shutdown
    /// completes.
    pub fn terminate(&mut self, node: NodeId) {
        if let Some(terminate) = self.terminations.remove(&node) {
            // Ignore a send error: the process may have exited already.
            terminate.send(()).ok();
            self.notify_control_plane(node, false);
        }
    }

    /// Cuts a node's power. Returns the number of unsynced bytes lost.
    pub fn cut_power(&mut self, node: NodeId) -> u64 {
        let lost = self.world.cut_power(node);
        self.notify_control_plane(node, false);
        lost
    }

    /// Pauses or resumes a node's process, like SIGSTOP and SIGCONT.
    pub fn set_frozen(&mut self, node: NodeId, frozen: bool) {
        self.world.set_frozen(node, frozen);
        self.notify_control_plane(node, !frozen);
    }

    fn notify_control_plane(&mut self, node: NodeId, takes_part: bool) {
        if !self.layout.broker_nodes().contains(&node)
            && !self.layout.copier_nodes().contains(&node)
        {
            self.control_plane.set_running(node, takes_part);
        }
    }

    /// The ZooKeeper connect string and the controller endpoints for a mode switch. `None` if this
    /// cluster never switches.
    pub fn mode_switch_endpoints(&self) -> Option<(String, Vec<String>)> {
        let endpoints = self.layout.controller_endpoints().into_iter().map(|(_, it)| it);
        self.switches.then(|| (zookeeper::connect_string(&self.layout), endpoints.collect()))
    }

    /// The bootstrap addresses for clients.
    pub fn bootstrap(&self) -> Vec<String> {
        let address = |node| format!("{}:{CLIENT_PORT}", address_of(node));
        self.layout.broker_nodes().map(address).collect()
    }

    /// The first data directory of a node.
    fn data_dir(&self, node: NodeId) -> PathBuf {
        self.folder.join(format!("node-{}", id_of(node)))
    }

    /// The config line that selects the initial metadata store: `zookeeper.connect` or
    /// `controller.quorum.voters`.
    fn initial_store_setting(&self) -> String {
        if self.first_mode == Mode::Zookeeper {
            let typo = if self.wrong_chroot { "s" } else { "" };
            return format!(
                "zookeeper.connect={}{typo}\n",
                zookeeper::connect_string(&self.layout)
            );
        }
        let endpoints = self.layout.controller_endpoints().into_iter();
        let voters: Vec<String> = endpoints.map(|(id, it)| format!("{id}@{it}")).collect();
        format!("controller.quorum.voters={}\n", voters.join(","))
    }

    fn write_and_load_config(&self, node: NodeId, role: Role) -> ServerConfig {
        let (id, address) = (id_of(node), address_of(node));
        let endpoints = self.layout.controller_endpoints();
        let bootstrap: Vec<&str> = endpoints.iter().map(|(_, endpoint)| &**endpoint).collect();
        let rack = if self.has_racks { format!("broker.rack={id}\n") } else { String::new() };
        let own = match role {
            Role::Broker => format!(
                "listeners=PLAINTEXT://{address}:{CLIENT_PORT},REPLICATION://{address}:{REPLICATION_PORT}\n\
                 listener.security.protocol.map=PLAINTEXT:PLAINTEXT,REPLICATION:PLAINTEXT\n\
                 offsets.topic.num.partitions=2\nlog.cleaner.dedupe.buffer.size=1048576\n\
                 group.initial.rebalance.delay.ms=100\n{rack}",
            ),
            Role::Controller => format!(
                "listeners=CONTROLLER://{address}:{CONTROLLER_PORT}\n{}",
                self.initial_store_setting()
            ),
        };
        let directories = self
            .directories(node)
            .into_iter()
            .filter(|it| self.directory_has_failed || Some(it) != self.missing_directory.as_ref());
        let directories: Vec<String> =
            directories.map(|it| configured_log_dir_path(&it).display().to_string()).collect();
        let baseline = WITHOUT_DEFAULTS.iter().filter(|_| !self.has_defaults);
        let baseline: String = baseline.map(|(key, value)| format!("{key}={value}\n")).collect();
        let text = format!(
            "node.id={id}\nlog.dirs={}\njanus.insecure=true\njanus.log.dir.reserved.bytes=0\n\
             inter.broker.listener.name=REPLICATION\n\
             controller.quorum.bootstrap.servers={}\nbroker.session.timeout.ms=3000\n\
             broker.heartbeat.interval.ms=500\nzookeeper.session.timeout.ms={}\n{baseline}{own}",
            directories.join(","),
            bootstrap.join(","),
            zookeeper::SESSION_TIMEOUT_MS,
        );
        let of_broker = self.broker_settings.iter().filter(|it| it.0 == node);
        let text = of_broker.fold(text, |text, (_, line)| text + line);
        let file = self.folder.join(format!("node-{id}.properties"));
        std::fs::write(&file, text).expect("a file in memory");
        match ServerConfig::load(role, &file, &self.settings, std::iter::empty()) {
            Ok(server) => server,
            Err(errors) => panic!("{errors}"),
        }
    }
}

async fn wait_for_sigterm(stop: StopSignal) {
    if stop.await.is_err() {
        // The sender was dropped without a signal, so keep running.
        std::future::pending().await
    }
}
