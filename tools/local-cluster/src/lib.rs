//! Manages a local cluster: each server is a process, and the state is kept in a directory.
//!
//! ```text
//! DIR/cluster.json                        identity, mode, servers, ports, pids   (state)
//! DIR/secret                              authenticates the servers to each other
//! DIR/broker-1/server.properties          its configuration                      (properties)
//!              data/                      its log directory
//!              server.log                 its stdout and stderr
//! DIR/controller-101/...
//! DIR/zookeeper-1/zoo.cfg, data/, server.log
//! ```
//!
//! The building blocks are `state`, `paths`, `process`, `ports` and `properties`. On top of them are
//! `start` (create and start), `ready` (readiness checks), `stop` (signals, controlled shutdown),
//! `restart` (rolling restart), `brokers` (add and remove), `target` (server selection),
//! `zookeeper` (the local ensemble), `links` (network faults), `switch` (mode switch) and
//! `monitoring`. `apache_kafka` runs Apache Kafka in the same way, for comparison.
//! [`LocalCluster`] is only a handle: all state is in the directory, so that several `janus`
//! processes can act on one cluster.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use admin_client::{Bootstrap, Credentials};
use anyhow::{Context, Result, bail};
use deployment::secure;
use fault_injection::{ClockSkewControl, FaultyDisk, Network, find_disk_faults_library};
use health::ServerId;

mod apache_kafka;
mod brokers;
mod bucket;
mod environment;
mod generated_replication;
mod links;
mod monitoring;
mod paths;
mod ports;
mod process;
mod properties;
mod ready;
mod restart;
mod start;
mod state;
mod stop;
mod switch;
mod tail;
mod target;
mod zookeeper;

pub use apache_kafka::{KafkaCluster, KafkaOptions, KafkaRelease};
pub use bucket::BUCKET_SETTING;
pub use paths::ServerPaths;
pub use ports::{BASE_MAX, PortReservations};
pub use process::{Process, ProcessState, cpu_ticks};
pub use ready::AwaitsMigration;
pub use restart::wait_until_in_sync;
pub use start::{StartResult, UpOptions};
pub use state::{ClusterState, Server};
pub use stop::StopResult;
pub use switch::{OutdatedLine, SwitchOutcome};
pub use tail::log_excerpt;
pub use target::{ServerSelector, ServerTarget};
pub use zookeeper::can_start_zookeeper;

/// The polling interval for conditions that raise no event, such as another process becoming ready.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A handle on the local cluster in one directory, which need not exist yet.
#[derive(Clone, Debug)]
pub struct LocalCluster {
    data: PathBuf,
    binaries: PathBuf,
    /// The disk fault injection library, preloaded into every server that this handle starts.
    disk_faults: Option<PathBuf>,
    /// The path of the library preloaded into the servers to redirect connections and skew clocks,
    /// if any.
    preload: Option<PathBuf>,
    /// The `broker.rack` of each broker of a new cluster.
    racks: BTreeMap<ServerId, String>,
    /// Replaces the `syncLimit` of a new ensemble.
    zookeeper_sync_limit: Option<u32>,
    /// The fault injection proxies between the servers. `None` unless network faults are enabled.
    network: Option<Arc<Network<ServerId>>>,
    /// How this handle authenticates to the servers.
    client_credentials: Credentials,
}

impl LocalCluster {
    /// Creates a handle on the cluster in `data`. `binaries` is the directory with `janus-broker`
    /// and `janus-controller`.
    pub fn new(data: &Path, binaries: PathBuf) -> Result<Self> {
        let data = std::path::absolute(data).context("cannot determine the current directory")?;
        Ok(Self {
            data,
            binaries,
            disk_faults: None,
            preload: None,
            racks: BTreeMap::new(),
            zookeeper_sync_limit: None,
            network: None,
            client_credentials: Credentials::default(),
        })
    }

    /// The TLS and SASL settings with which this handle connects.
    pub fn client_credentials(&self) -> &Credentials {
        &self.client_credentials
    }

    /// Makes this handle connect with `credentials`.
    pub fn with_credentials(self, credentials: Credentials) -> Self {
        Self { client_credentials: credentials, ..self }
    }

    /// Enables disk fault injection for the servers that this handle starts.
    pub fn with_disk_faults(self) -> Result<Self> {
        let library = find_disk_faults_library(&self.binaries)?;
        Ok(Self { disk_faults: Some(library), ..self })
    }

    /// Preloads the fault injection library into the servers. It allows clock skew and, if network
    /// faults are enabled, routes the traffic between ZooKeeper servers through proxies.
    pub fn with_fault_injection_library(self) -> Result<Self> {
        Ok(Self { preload: Some(find_disk_faults_library(&self.binaries)?), ..self })
    }

    /// Sets ZooKeeper's `syncLimit` when the ensemble is created.
    pub fn with_zookeeper_sync_limit(self, zookeeper_sync_limit: Option<u32>) -> Self {
        Self { zookeeper_sync_limit, ..self }
    }

    /// Sets `broker.rack` when the cluster is created.
    pub fn with_racks(self, racks: BTreeMap<ServerId, String>) -> Self {
        Self { racks, ..self }
    }

    /// The handle that skews a server's wall clock. `None` if clock skew is not enabled.
    pub fn wall_clock(&self, server: ServerId) -> Option<ClockSkewControl> {
        self.preload.as_ref().map(|_| ClockSkewControl::of(&server.directory(&self.data)))
    }

    /// The handle that injects disk faults into a server. `None` if disk faults are not enabled.
    pub fn faulty_disk(&self, server: ServerId) -> Option<FaultyDisk> {
        self.disk_faults.as_ref().map(|_| FaultyDisk::of(&server.directory(&self.data)))
    }

    pub fn data_directory(&self) -> &Path {
        &self.data
    }

    /// Reads `cluster.json`. Fails if the cluster does not exist.
    pub fn state(&self) -> Result<ClusterState> {
        self.state_if_any()?.with_context(|| {
            format!(
                "no cluster in {}; create one with `janus up`, or specify its directory with \
                 --data",
                self.data.display()
            )
        })
    }

    /// Reads `cluster.json`. `None` if the cluster does not exist.
    pub fn state_if_any(&self) -> Result<Option<ClusterState>> {
        ClusterState::read(&self.data)
    }

    /// The servers with a live process. Empty if the cluster does not exist.
    pub fn running_servers(&self) -> Result<Vec<ServerId>> {
        let servers = self.state_if_any()?.map(|state| state.servers).unwrap_or_default();
        Ok(servers.iter().filter(|server| server.is_alive()).map(|server| server.id).collect())
    }

    /// The client properties of the administrator, if the cluster has that file.
    pub fn client_properties_path(&self) -> Option<PathBuf> {
        Some(self.data.join(secure::CLIENT_PROPERTIES)).filter(|path| path.exists())
    }

    /// Creates the certificates and passwords for [`UpOptions`], and makes this handle connect as
    /// the admin user.
    pub fn create_security_files(&mut self) -> Result<secure::SecurityFiles> {
        let files = secure::SecurityFiles::create_local(&self.data.join(secure::DIRECTORY))?;
        self.client_credentials = secure::admin_credentials(Some(&files))?;
        Ok(files)
    }

    /// The brokers' addresses (`HOST:PORT,...`), with the credentials to connect to them.
    pub fn bootstrap(&self) -> Result<Bootstrap> {
        Ok(self.bootstrap_with_servers(self.state()?.bootstrap()))
    }

    /// Combines `servers` (`HOST:PORT,...`) with this handle's credentials.
    pub fn bootstrap_with_servers(&self, servers: String) -> Bootstrap {
        Bootstrap::new(servers, &self.client_credentials)
    }
}

/// Removes a server's directory, if it exists.
fn remove_directory(folder: &Path) -> Result<()> {
    match std::fs::remove_dir_all(folder) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).context(format!("cannot remove {}", folder.display()))
        }
        _ => Ok(()),
    }
}

/// The directory with the server binaries: `JANUS_BIN_DIR`, this executable's directory, or (for
/// tests) its parent.
pub fn find_binaries_directory() -> Result<PathBuf> {
    if let Some(folder) = std::env::var_os("JANUS_BIN_DIR") {
        return Ok(folder.into());
    }
    let program = std::env::current_exe().context("cannot locate the janus executable")?;
    let folders = program.ancestors().skip(1).take(2);
    match folders.into_iter().find(|folder| folder.join(BROKER_BINARY).is_file()) {
        Some(folder) => Ok(folder.to_owned()),
        None => bail!(
            "{BROKER_BINARY} not found next to {}; build it with `make build`, or set \
             JANUS_BIN_DIR",
            program.display()
        ),
    }
}

const BROKER_BINARY: &str = "janus-broker";
const CONTROLLER_BINARY: &str = "janus-controller";
