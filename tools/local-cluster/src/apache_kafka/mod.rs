//! Runs Apache Kafka locally, for comparison with Janus in benchmarks, tests and experiments.
//!
//! ```text
//! DIR/broker-1/server.properties        its configuration        (properties)
//!              data/                    its log directory
//!              server.log               its stdout and stderr
//! DIR/controller-101/...                or zookeeper-1/zoo.cfg   (java: how each is started)
//! ```
//!
//! Servers are named as in a [`LocalCluster`](crate::LocalCluster). Unlike a local cluster, a
//! [`KafkaCluster`] is owned by the process that created it and stops with it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use admin_client::{Bootstrap, ClientError, Connection, Credentials};
use anyhow::{Context, Result, bail};
use deployment::secure::{SecurityFiles, scram_argument, write_private};
use fault_injection::{ClockSkewControl, FaultyDisk, Network, preload};
use health::{Role, ServerId};
use util::wait_limit;

use crate::paths::ServerPaths;
use crate::ports::{PortReservations, ServerCounts};
use crate::process::{HeldProcess, Process, Signal};
use crate::state::{Server, endpoints};
use crate::{ports, ready, stop, tail};

mod java;
mod properties;

/// How long servers may take to become ready on a busy machine.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
const READY_POLL: Duration = Duration::from_millis(50);
/// The timeout of one request. A starting server may accept connections before it responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a graceful shutdown may take before the server is killed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// The Kafka releases that Janus is compared with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KafkaRelease {
    /// Apache Kafka 4.3 with a quorum of controllers (KRaft).
    Kafka43,
    /// Apache Kafka 4.4 in KRaft mode.
    Kafka44,
    /// Apache Kafka 3.9, the last release that supports ZooKeeper.
    Kafka39,
}

#[derive(Clone, Debug)]
pub struct KafkaOptions {
    pub release: KafkaRelease,
    /// The installation directory, with the jars in `libs`.
    pub home: PathBuf,
    /// The number of brokers. Their IDs start at 1.
    pub brokers: i32,
    /// The number of controllers (IDs from 101) or ZooKeeper servers (IDs from 1).
    pub coordinators: i32,
    /// Config overrides for every broker and controller.
    pub settings: Vec<(String, String)>,
    /// Use small heaps, only the C1 compiler, and no fsync in ZooKeeper, for lightly loaded
    /// clusters that must start fast. Otherwise the upstream defaults apply.
    pub small: bool,
    /// The disk fault injection library, preloaded into every server.
    pub disk_faults: Option<PathBuf>,
    /// The path of the library preloaded into the servers to redirect connections and skew clocks,
    /// if any.
    pub preload: Option<PathBuf>,
    /// The `broker.rack` of each broker.
    pub racks: BTreeMap<ServerId, String>,
    /// A command prefix for `java`, such as `ip netns exec NAME`. It must exec Java, so that the
    /// pid stays the same.
    pub launcher: Vec<String>,
    /// Secures the cluster like `janus up --secure`. KRaft only.
    pub security: Option<SecurityFiles>,
}

/// An Apache Kafka cluster. Dropping it kills its processes and keeps its directory.
#[derive(Debug)]
pub struct KafkaCluster {
    options: KafkaOptions,
    version: String,
    folder: PathBuf,
    servers: Vec<Server>,
    credentials: Credentials,
    /// Reserves the ports, including those of stopped servers.
    _claims: PortReservations,
}

impl KafkaRelease {
    /// The major and minor version, such as `4.3`.
    pub fn major_minor_version(self) -> &'static str {
        match self {
            Self::Kafka43 => "4.3",
            Self::Kafka44 => "4.4",
            Self::Kafka39 => "3.9",
        }
    }

    /// The installation directory of this Kafka release, from its environment variable (such as
    /// `KAFKA_HOME`) or else under `~/.cache/janus`, where `make` puts it.
    pub fn home(self) -> PathBuf {
        let (variable, folder) = match self {
            Self::Kafka43 => ("KAFKA_HOME", "kafka-4.3.0"),
            Self::Kafka44 => ("KAFKA_BENCH_HOME", "kafka-4.4.0"),
            Self::Kafka39 => ("KAFKA_ZOOKEEPER_HOME", "kafka-3.9.1"),
        };
        let named = std::env::var_os(variable).filter(|home| !home.is_empty());
        let cache = || std::env::home_dir().unwrap_or_default().join(".cache/janus").join(folder);
        named.map_or_else(cache, PathBuf::from)
    }
}

impl KafkaOptions {
    /// The default options: three brokers, and three controllers or ZooKeeper servers.
    pub fn new(release: KafkaRelease) -> Self {
        Self {
            release,
            home: release.home(),
            brokers: 3,
            coordinators: 3,
            settings: Vec::new(),
            small: false,
            disk_faults: None,
            preload: None,
            racks: BTreeMap::new(),
            launcher: Vec::new(),
            security: None,
        }
    }

    /// The full version, from the name of the broker's jar.
    pub fn installed_version(&self) -> Result<String> {
        let number = self.release.major_minor_version();
        let libs = self.home.join("libs");
        let version = java::version_of(&libs).with_context(|| {
            format!(
                "Apache Kafka {number} not found in {}; run `make tools-test` to download it",
                self.home.display()
            )
        })?;
        if !version.starts_with(&format!("{number}.")) {
            bail!("{} contains Apache Kafka {version}, expected {number}", self.home.display());
        }
        Ok(version)
    }
}

impl KafkaCluster {
    /// Creates a cluster in an empty or missing directory, without starting it.
    pub async fn create(folder: &Path, options: KafkaOptions) -> Result<Self> {
        let version = options.installed_version()?;
        let (controllers, zookeepers) = match options.release {
            KafkaRelease::Kafka43 | KafkaRelease::Kafka44 => (options.coordinators, 0),
            KafkaRelease::Kafka39 if options.security.is_some() => {
                bail!("--secure supports only Apache Kafka 4.3 as a peer")
            }
            KafkaRelease::Kafka39 => (0, options.coordinators),
        };
        let sizes = ServerCounts { brokers: options.brokers, controllers, zookeepers };
        let (servers, claims) =
            ports::reserve_for_counts(0, sizes).context("no free ports for Apache Kafka")?;
        let folder =
            std::path::absolute(folder).context("cannot determine the current directory")?;
        let credentials = deployment::secure::admin_credentials(options.security.as_ref())?;
        let cluster = Self { options, version, folder, servers, credentials, _claims: claims };
        for server in &cluster.servers {
            cluster.write_files(server)?;
        }
        if cluster.options.release != KafkaRelease::Kafka39 {
            cluster.format().await?;
        }
        Ok(cluster)
    }

    /// The Kafka release, which determines the metadata mode.
    pub fn release(&self) -> KafkaRelease {
        self.options.release
    }

    /// The full Kafka version, such as `4.3.0`.
    pub fn version(&self) -> &str {
        &self.version
    }

    /// All servers, in the order in which they are started.
    pub fn servers(&self) -> &[Server] {
        &self.servers
    }

    /// `HOST:PORT,...` of all brokers.
    pub fn bootstrap(&self) -> Bootstrap {
        Bootstrap::new(endpoints(self.of_role(Role::Broker)), &self.credentials)
    }

    /// The cluster's ZooKeeper servers as `HOST:PORT,...`. Empty in KRaft mode.
    pub fn zookeeper_connect(&self) -> String {
        endpoints(self.of_role(Role::ZooKeeper))
    }

    pub fn log_path(&self, id: ServerId) -> PathBuf {
        id.log_path(&self.folder)
    }

    /// The handle that injects disk faults into a server. `None` if disk faults are not enabled.
    pub fn faulty_disk(&self, id: ServerId) -> Option<FaultyDisk> {
        self.options.disk_faults.as_ref().map(|_| FaultyDisk::of(&id.directory(&self.folder)))
    }

    /// The handle that skews a server's wall clock. `None` if clock skew is not enabled.
    pub fn wall_clock(&self, id: ServerId) -> Option<ClockSkewControl> {
        self.options.preload.as_ref().map(|_| ClockSkewControl::of(&id.directory(&self.folder)))
    }

    /// Makes the servers reach each other through `network` once they start. Requires
    /// [`KafkaOptions::preload`].
    pub async fn route_through(&self, network: &Network<ServerId>) -> Result<()> {
        crate::links::start_proxies_and_write_routes(
            network,
            &Vec::from_iter(&self.servers),
            &self.folder,
        )
        .await
    }

    /// Starts one server with its existing data, unless it is already running.
    pub fn start(&mut self, id: ServerId) -> Result<()> {
        if self.server(id)?.is_alive() {
            return Ok(());
        }
        let (program, arguments) = java::server_command(&self.options, id, &self.folder);
        let KafkaOptions { preload, disk_faults, .. } = &self.options;
        let variables = preload::preload_env_vars(
            &id.directory(&self.folder),
            preload.as_deref(),
            disk_faults.as_deref(),
        );
        let held = HeldProcess::spawn(&program, arguments, variables, &[], &self.log_path(id));
        let held = held.with_context(|| format!("cannot start {}", program.display()))?;
        let server = self.servers.iter_mut().find(|server| server.id == id);
        server.expect("it was there a moment ago").process = Some(held.release());
        Ok(())
    }

    /// Starts all stopped servers without waiting for them to become ready.
    pub fn start_all(&mut self) -> Result<()> {
        let ids: Vec<ServerId> = self.servers.iter().map(|server| server.id).collect();
        ids.into_iter().try_for_each(|id| self.start(id))
    }

    /// Waits until every started server is ready and the started brokers all see each other as
    /// unfenced.
    pub async fn wait_until_serving(&mut self) -> Result<()> {
        let deadline = Instant::now() + wait_limit(READY_TIMEOUT);
        let started = self.servers.iter().filter(|server| server.process.is_some());
        let started: Vec<ServerId> = started.map(|server| server.id).collect();
        let brokers = started.iter().filter(|id| id.role == Role::Broker);
        let brokers: Vec<i32> = brokers.map(|id| id.id).collect();
        for id in started {
            while !is_serving(self.server(id)?, &self.credentials, &brokers).await {
                let told = tail::log_excerpt(&self.log_path(id));
                if !self.server(id)?.is_alive() {
                    // Start the broker again if it exited with NodeExistsException. A restarted
                    // Kafka 3 broker does that until its previous ZooKeeper session has expired.
                    if !told.contains("NodeExistsException") {
                        bail!("Apache Kafka {id} exited during startup\n{told}");
                    }
                    self.start(id)?;
                }
                if Instant::now() >= deadline {
                    let seconds = wait_limit(READY_TIMEOUT).as_secs();
                    bail!("Apache Kafka {id} is not ready after {seconds} s\n{told}");
                }
                tokio::time::sleep(READY_POLL).await;
            }
        }
        Ok(())
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub async fn kill(&self, id: ServerId) -> Result<()> {
        stop::kill(id, self.running_process(id)?).await
    }

    /// Sends SIGTERM. Returns false if the graceful shutdown timed out and the server was killed.
    pub async fn stop(&self, id: ServerId) -> Result<bool> {
        stop::terminate(id, self.running_process(id)?, wait_limit(SHUTDOWN_TIMEOUT)).await
    }

    /// Returns the process of a server that is running or paused.
    pub fn running_process(&self, id: ServerId) -> Result<&Process> {
        let process = self.server(id)?.process.as_ref().filter(|process| process.is_alive());
        process.with_context(|| {
            format!("Apache Kafka {id} is not running\n{}", tail::log_excerpt(&self.log_path(id)))
        })
    }

    fn server(&self, id: ServerId) -> Result<&Server> {
        let server = self.servers.iter().find(|server| server.id == id);
        server.with_context(|| format!("the Apache Kafka cluster has no {id}"))
    }

    fn of_role(&self, role: Role) -> impl Iterator<Item = &Server> {
        self.servers.iter().filter(move |server| server.id.role == role)
    }

    fn write_files(&self, server: &Server) -> Result<()> {
        let folder = server.id.directory(&self.folder);
        let data = folder.join("data");
        fs::create_dir_all(&data).with_context(|| format!("cannot create {}", data.display()))?;
        let settings = properties::server_properties(server, self)?;
        let settings =
            settings.iter().map(|(key, value)| config::property_line(key, value)).collect();
        let mut files = vec![(server.id.properties_path(&self.folder), settings)];
        files.extend(java::LOGGING.map(|(_, name, text)| (folder.join(name), text.to_owned())));
        if server.id.role == Role::ZooKeeper {
            files.push((data.join("myid"), format!("{}\n", server.id.id)));
        }
        for (path, text) in files {
            write_private(&path, &text)?;
        }
        Ok(())
    }

    /// Formats the directories of all servers concurrently, with a new cluster ID.
    async fn format(&self) -> Result<()> {
        let cluster_id = deployment::format::random_cluster_id().to_string();
        let formats = self.servers.iter().map(|server| {
            let line = java::format_command(&self.options, server.id, &self.folder, &cluster_id);
            async move {
                let (program, mut arguments) = line;
                if let Some(files) = &self.options.security {
                    for user in ["admin", "broker"] {
                        arguments.extend([
                            "--add-scram".into(),
                            scram_argument(user, &files.read_or_create_admin_password()?),
                        ]);
                    }
                    let file = server.id.directory(&self.folder).join("format.arguments");
                    java::move_arguments_to_private_file(&mut arguments, &file)?;
                }
                let mut process = tokio::process::Command::new(&program);
                let output = process.args(arguments).kill_on_drop(true).output().await;
                let output =
                    output.with_context(|| format!("cannot start {}", program.display()))?;
                let told = [output.stdout, output.stderr].concat();
                match output.status.success() {
                    true => Ok(()),
                    false => {
                        bail!(
                            "cannot format {}: {}",
                            server.id,
                            String::from_utf8_lossy(&told).trim()
                        )
                    }
                }
            }
        });
        futures::future::try_join_all(formats).await.map(drop)
    }
}

impl Drop for KafkaCluster {
    fn drop(&mut self) {
        let processes = || self.servers.iter().filter_map(|server| server.process.as_ref());
        for process in processes() {
            // Ignore the error, because the process may have exited already.
            let _ = process.signal(Signal::KILL);
        }
        // Wait for the processes to exit, because the caller may delete their directory next.
        let deadline = Instant::now() + wait_limit(SHUTDOWN_TIMEOUT);
        while processes().any(Process::is_alive) && Instant::now() < deadline {
            std::thread::sleep(crate::POLL_INTERVAL);
        }
    }
}

async fn is_serving(server: &Server, credentials: &Credentials, brokers: &[i32]) -> bool {
    let endpoint = server.endpoint();
    match server.id.role {
        Role::ZooKeeper => health::ensemble_role(&endpoint).await.is_some(),
        // Count an authentication error as ready: a secured controller's listener has no SASL, so
        // it rejects our login as soon as it is up.
        Role::Controller => matches!(
            Connection::open(&endpoint, credentials, RESPONSE_TIMEOUT).await,
            Ok(_) | Err(ClientError::Authentication { .. })
        ),
        Role::Broker => match Connection::open(&endpoint, credentials, RESPONSE_TIMEOUT).await {
            Ok(mut connection) => {
                ready::sees_brokers_unfenced(&mut connection, brokers).await.unwrap_or(false)
            }
            Err(_) => false,
        },
    }
}
