//! The clusters into which an experiment can inject faults.
//!
//! All of them speak the Kafka protocol. Each has its own way to start, kill and pause servers
//! (`janus`, `kafka`).

mod described;
mod janus;
mod kafka;
mod support;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use admin_client::Bootstrap;
use anyhow::{Result, bail};
use async_trait::async_trait;
use fault_injection::{ClockSkewControl, FaultyDisk, Network};
use health::{BrokerState, Health, Mode, ServerId, Status};
use serde::{Deserialize, Serialize};

use crate::experiment::{FaultKind, TimeoutPreset};

pub use described::{ClusterDescription, ExternalCluster};
pub use janus::JanusCluster;
pub use kafka::ApacheKafka;
pub use support::{FaultCapabilities, unsupported_reason};

/// A signal to send to a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Signal {
    /// Kills the process with SIGKILL.
    Kill,
    /// SIGTERM, then wait for the graceful shutdown.
    Stop,
    /// Pauses the process with SIGSTOP.
    Pause,
    /// Resumes a paused process with SIGCONT.
    Resume,
}

/// A timeout that takes part in failure detection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DetectionTimeout {
    /// What the timeout detects, such as `Broker failure`. The label is the same for every system.
    pub purpose: String,
    /// The timeout's config key in this system.
    pub setting: String,
    /// The effective timeout.
    pub ms: u32,
}

impl DetectionTimeout {
    pub(crate) const BROKER: &str = "Broker failure";
    pub(crate) const CONTROLLER: &str = "Controller failure";
    const HEARTBEAT: &str = "Broker heartbeat";
    const FOLLOWER: &str = "Follower lag";

    /// Reads the timeout `setting` from `settings`, falling back to `default_ms`.
    fn from_settings(
        settings: &[(String, String)],
        purpose: &str,
        setting: &str,
        default_ms: u32,
    ) -> Self {
        let set = settings.iter().rfind(|(key, _)| key == setting);
        let ms = set.and_then(|(_, value)| value.trim().parse().ok()).unwrap_or(default_ms);
        Self { purpose: purpose.into(), setting: setting.into(), ms }
    }
}

/// A cluster that the lab can create, inject faults into, and heal.
#[async_trait]
pub trait SystemUnderTest: Send + Sync {
    /// The system's ID in file names and flags, such as `raft`, `zookeeper` or `kafka-4.3`.
    fn id(&self) -> String;

    /// The system's display name.
    fn name(&self) -> String;

    /// The metadata mode (raft or ZooKeeper) of a Janus cluster. `None` for other systems.
    fn mode(&self) -> Option<Mode>;

    fn broker_session_timeout_ms(&self) -> u32;

    /// The system's known failure detection timeouts.
    fn timeouts(&self) -> Vec<DetectionTimeout>;

    /// The system's servers and supported faults. Available before it starts.
    fn capabilities(&self) -> FaultCapabilities;

    /// Starts an empty cluster and waits until it serves requests.
    async fn start_empty_cluster(&self) -> Result<()>;

    /// Stops all processes, including paused ones, and deletes the data. A no-op if the cluster is
    /// not running.
    async fn tear_down(&self) -> Result<()>;

    /// The cluster's bootstrap servers.
    fn bootstrap(&self) -> Result<Bootstrap>;

    fn servers_with_pids(&self) -> Result<Vec<(ServerId, Option<i32>)>>;

    /// Every server, whether or not it runs.
    fn server_ids(&self) -> Vec<ServerId> {
        self.servers_with_pids().unwrap_or_default().into_iter().map(|(id, _)| id).collect()
    }

    /// The currently active controller.
    async fn active_controller(&self) -> Result<ServerId>;

    /// The leader of the ZooKeeper ensemble, where there is one.
    async fn ensemble_leader(&self) -> Result<Option<ServerId>>;

    /// Signals one process, and waits until the signal has taken effect.
    async fn signal(&self, server: ServerId, signal: Signal) -> Result<()>;

    /// Restarts a stopped server. May return before the server is ready.
    async fn start_server(&self, server: ServerId) -> Result<()>;

    /// `HOST:PORT` of a server whose process the lab controls itself.
    fn endpoint(&self, _server: ServerId) -> Option<String> {
        None
    }

    /// The description file of an external cluster that is controlled through shell commands.
    fn external_description(&self) -> Option<&ClusterDescription> {
        None
    }

    /// Queries the cluster for the state of its brokers and partitions.
    async fn status(&self) -> Result<Status> {
        Status::fetch(&self.bootstrap()?, None).await
    }

    /// Succeeds if all servers are running and all replicas are in sync. The error describes the
    /// problem.
    async fn health(&self) -> Result<(), String>;

    /// A broker's log directory, if the lab can access it.
    fn log_directory(&self, broker: i32) -> Option<PathBuf>;

    /// The file with a server's output, if the lab can access it.
    fn output_file(&self, server: ServerId) -> Option<PathBuf>;

    /// The proxies that inject network faults between the cluster's servers. `None` if the system
    /// does not support network faults.
    fn network(&self) -> Option<&Network<ServerId>>;

    /// A handle that injects disk faults into `server`. `None` if disk fault injection is
    /// unavailable.
    fn faulty_disk(&self, _server: ServerId) -> Option<FaultyDisk> {
        None
    }

    /// A handle that skews the wall clock of `server`. `None` if clock skew is unavailable.
    fn wall_clock(&self, _server: ServerId) -> Option<ClockSkewControl> {
        None
    }

    /// Begins or ends an outage of the bucket of tiered storage.
    fn set_bucket_down(&self, _is_down: bool) -> Result<()> {
        bail!("this system has no bucket")
    }

    /// Replaces a broker with a new one, and moves its replicas.
    async fn replace_broker(&self, server: ServerId) -> Result<()> {
        bail!("this system does not support replacing {server}")
    }

    /// Whether the ZooKeeper ensemble, if there is one, is the current metadata store.
    fn stores_metadata_in_zookeeper(&self) -> bool {
        true
    }

    /// Switches the running cluster between ZooKeeper mode and raft mode with `janus mode switch`,
    /// and returns the new mode. Dropping the future kills the command.
    async fn switch_mode(&self, _limit: Duration) -> Result<Mode> {
        bail!("{} does not support mode switching", self.name())
    }

    /// The address at which each server's flight recorder (its in-memory event buffer) can be read.
    /// Empty if the system has none.
    fn flight_recorder_addresses(&self) -> Vec<(ServerId, String)> {
        Vec::new()
    }

    /// The bearer token for those addresses.
    fn flight_recorder_token(&self) -> Option<String> {
        None
    }

    /// The settings to list in the report.
    fn settings(&self) -> Vec<(String, String)>;
}

/// Fails if two systems under test have the same ID or name, because a report could not distinguish
/// their results.
pub fn check_distinct(systems: &[Arc<dyn SystemUnderTest>]) -> Result<()> {
    for (index, system) in systems.iter().enumerate() {
        let same =
            |it: &&Arc<dyn SystemUnderTest>| it.id() == system.id() || it.name() == system.name();
        if let Some(other) = systems[..index].iter().find(same) {
            bail!(
                "the systems '{}' and '{}' have the same name, apart from case and punctuation; \
                 list each system once, and give each description its own `name`",
                other.name(),
                system.name()
            );
        }
    }
    Ok(())
}

async fn check_health_via_kafka_api(bootstrap: &Bootstrap, brokers: &[i32]) -> Result<(), String> {
    let status = Status::fetch(bootstrap, None).await.map_err(|error| format!("{error:#}"))?;
    let runs = |id: &i32| {
        let broker = status.brokers.iter().find(|broker| broker.id == *id);
        broker.is_some_and(|broker| broker.state == BrokerState::Running)
    };
    if let Some(id) = brokers.iter().find(|id| !runs(id)) {
        return Err(format!("broker {id} is not running"));
    }
    check_healthy(&status)
}

/// Succeeds if the cluster status is healthy, and otherwise returns the most severe problem. Also
/// fails if the state of the partitions is unknown.
fn check_healthy(status: &Status) -> Result<(), String> {
    match (status.health, status.offline, status.under_replicated) {
        (Health::Healthy, Some(0), Some(0)) => Ok(()),
        _ => Err(status
            .problems
            .first()
            .map_or("the state of the partitions is unknown", String::as_str)
            .into()),
    }
}

/// The signal to send to the target process to inject this kind of fault, if any.
pub(crate) fn injection_signal(kind: FaultKind) -> Option<Signal> {
    match kind {
        FaultKind::Kill | FaultKind::Unplug | FaultKind::Flip => Some(Signal::Kill),
        FaultKind::Stop => Some(Signal::Stop),
        FaultKind::Pause => Some(Signal::Pause),
        _ => None,
    }
}

/// The key of the broker session timeout.
const SESSION: &str = "broker.session.timeout.ms";
const HEARTBEAT: &str = "broker.heartbeat.interval.ms";
const ENSEMBLE: &str = "zookeeper.session.timeout.ms";
const ELECTION: &str = "controller.quorum.election.timeout.ms";
const REPLICA_LAG: &str = "replica.lag.time.max.ms";
/// Shortens the initial rebalance delay. Each repeat waits for a new consumer group to form, which
/// takes 6 s with the default.
const REBALANCE_DELAY: (&str, u32) = ("group.initial.rebalance.delay.ms", 300);

/// The server settings that apply an experiment's `cluster.session_timeout_ms`. The heartbeat
/// interval is a sixth of the session timeout, as in `janus up`.
fn session_settings(session_ms: u32) -> [(&'static str, u32); 3] {
    [(SESSION, session_ms), (HEARTBEAT, session_ms / 6), (ENSEMBLE, session_ms)]
}

/// The broker session timeout in milliseconds, and the Janus settings that implement the chosen set
/// of failure detection timeouts.
fn janus_timeout_settings(mode: Mode, timeouts: TimeoutPreset) -> (u32, Vec<(&'static str, u32)>) {
    match timeouts {
        TimeoutPreset::Responsive => (3000, Vec::new()),
        TimeoutPreset::Equal => {
            (3000, [ELECTION, SESSION, ENSEMBLE].map(|key| (key, 3000)).to_vec())
        }
        TimeoutPreset::Default => {
            // Use Kafka's default broker session timeout. In ZooKeeper mode, that is the ZooKeeper
            // session timeout.
            let session = if mode == Mode::ZooKeeper { 18_000 } else { 9000 };
            let brokers = [(SESSION, session), (HEARTBEAT, 2000), (ENSEMBLE, 18_000)];
            (session, brokers.into_iter().chain([(ELECTION, 1000)]).collect())
        }
    }
}
