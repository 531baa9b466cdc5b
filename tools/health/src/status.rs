//! The cluster status that `janus status` prints. The `health` module computes it.

use std::path::PathBuf;

use conditions::Condition;
use serde::Serialize;

use crate::features::Features;
use crate::{Finding, Health, Reachability, Role, ServerId, SkippedCheck};

/// The state of a cluster. The field names must not change, because scripts read them.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Status {
    /// How the cluster's state affects clients.
    pub health: Health,
    /// The cluster's problems, the most severe first.
    pub problems: Vec<String>,
    /// The same findings as `problems`, with severity, subject and advice as separate fields.
    pub reasons: Vec<Finding>,
    /// The checks that were skipped, and so are not reflected in `health`.
    pub unchecked: Vec<SkippedCheck>,
    /// The servers that were left out of the check for inconsistent settings. That check does not
    /// affect `health`.
    pub uncompared: Vec<SkippedCheck>,
    /// Why servers refuse to use the metadata store (ZooKeeper or the raft log), and the remedy.
    /// Also listed in `problems`.
    pub store_problem: Option<String>,
    /// The progress of self-healing (automatic reassignment of a lost broker's replicas), or why it
    /// is waiting. `None` if it is disabled or no controller is active.
    pub healing: Option<String>,
    /// A UUID in Kafka's 22-character base64 form.
    pub cluster_id: String,
    /// The metadata mode, `raft` or `zookeeper`. `None` if the cluster is not Janus, or we are not
    /// authorized to query its controllers.
    pub mode: Option<String>,
    /// A counter that increases with every switch between ZooKeeper mode and raft mode.
    pub generation: Option<u32>,
    /// Feature levels and the build of each server. `None` unless the active controller reports
    /// them.
    pub features: Option<Features>,
    /// `HOST:PORT,...` for clients.
    pub bootstrap: String,
    /// The active controller, if there is one.
    pub controller: Option<ActiveController>,
    /// The state of the controller quorum. `None` if no server describes it.
    pub quorum: Option<QuorumStatus>,
    /// The status of each broker, sorted by ID.
    pub brokers: Vec<BrokerStatus>,
    /// The status of each controller, sorted by ID.
    pub controllers: Vec<ControllerStatus>,
    /// The status of the ZooKeeper ensemble, if the cluster uses one.
    pub zookeeper: Option<ZooKeeperStatus>,
    /// Local ZooKeeper servers that are still running, although the cluster no longer stores its
    /// metadata in them.
    pub unused_zookeeper: Vec<ZooKeeperServerStatus>,
    /// The number of topics, including internal ones. This and the partition counts are `None` if
    /// no server returned metadata.
    pub topics: Option<usize>,
    /// The total partition count.
    pub partitions: Option<usize>,
    /// Partitions with a replica that is not in sync.
    pub under_replicated: Option<usize>,
    /// Partitions without a leader.
    pub offline: Option<usize>,
    /// The offline partitions as `TOPIC-PARTITION`. The list is truncated if there are many.
    pub offline_partitions: Vec<String>,
    /// The names of the under-replicated partitions, truncated if there are many.
    pub under_replicated_partitions: Vec<String>,
    /// The partitions below `min.insync.replicas`, which reject writes with `acks=all`. The list is
    /// truncated if there are many.
    pub under_min_isr_partitions: Vec<String>,
    /// Whether this is a local cluster, whose servers run as processes on this machine.
    #[serde(skip)]
    pub is_local: bool,
}

impl Status {
    /// Whether a broker serves, or a controller is in sync with the active one.
    pub fn is_up(&self, ServerId { role, id }: ServerId) -> bool {
        match role {
            Role::Broker => self.brokers.iter().any(|it| {
                it.id == id && it.state == BrokerState::Running && !it.contact.is_unresponsive()
            }),
            _ => self.controllers.iter().any(|it| {
                it.id == id && it.role != ControllerRole::Down && it.in_sync == Some(true)
            }),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct ActiveController {
    /// The active controller's `node.id`.
    pub id: i32,
    /// The controller epoch, which increases with every election.
    pub epoch: u64,
}

/// The quorum's epoch and committed offset, whether or not a controller is active.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct QuorumStatus {
    pub epoch: u64,
    pub committed_offset: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct BrokerStatus {
    /// The broker's `node.id`.
    pub id: i32,
    pub state: BrokerState,
    pub contact: Reachability,
    /// The broker's advertised host. Empty if the broker appears only in replica assignments.
    pub host: String,
    /// The port for clients.
    pub port: u16,
    /// The broker's `broker.rack`, if set.
    pub rack: Option<String>,
    /// The process ID. `None` unless the broker is local and running.
    pub pid: Option<i32>,
    /// The broker epoch, which increases with every registration. `None` if it is not reported.
    pub epoch: Option<i64>,
    /// `HOST:PORT` of `/metrics`, `/healthz` and `/readyz`. Known only for a local cluster.
    pub metrics: Option<String>,
    /// The number of partitions that the broker leads.
    pub leaders: usize,
    /// The number of replicas on the broker, including leaders.
    pub replicas: usize,
    /// The disk usage of the broker's replicas. `None` if the broker does not respond.
    pub size_bytes: Option<u64>,
    /// The free space on the broker's fullest disk.
    pub free_bytes: Option<u64>,
    /// The capacity of the broker's fullest disk.
    pub disk_bytes: Option<u64>,
    /// A log directory that the broker cannot use, if any.
    pub failed_directory: Option<PathBuf>,
    /// The number of stray logs, if reported.
    pub strays: Option<usize>,
    /// The size of the displaced records that the broker keeps until enough replicas have them.
    pub retired_bytes: u64,
    /// Partitions that the broker stopped replicating because their leader lacks committed records.
    pub halted_replicas: Vec<String>,
    /// Partitions whose log is missing or does not open.
    pub offline_replicas: Vec<String>,
    /// Log directories whose replicas reject writes for lack of space.
    pub full_directories: Vec<String>,
    /// Partitions with corrupt records on this broker that have not been repaired from another
    /// replica.
    pub corrupt_replicas: Vec<String>,
    /// The states that need an operator, as the broker reports them.
    pub conditions: Vec<Condition>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum BrokerState {
    /// The process runs and has not registered yet.
    Starting,
    /// Registered, and serves clients.
    Running,
    /// Registered, but fenced by the controller.
    Fenced,
    /// In controlled shutdown.
    Stopping,
    /// The broker is not running.
    #[default]
    Down,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ControllerStatus {
    /// The controller's `node.id`.
    pub id: i32,
    /// The controller's role in the quorum.
    pub role: ControllerRole,
    pub contact: Reachability,
    /// Whether the controller is a quorum member or, in ZooKeeper mode, has a ZooKeeper session.
    pub member: bool,
    /// Whether the controller is a voter, and so can be elected. `None` if no server described the
    /// quorum.
    pub voter: Option<bool>,
    /// Whether this controller is in contact with the active controller. `None` if not reported.
    pub in_contact: Option<bool>,
    /// Whether it is in contact and, in raft mode, stores the committed entries.
    pub in_sync: Option<bool>,
    /// The directory ID that the raft quorum has for this controller. In ZooKeeper mode it is
    /// `None`, as are the log end offset and the fetch timestamps.
    pub directory_id: Option<String>,
    pub log_end_offset: Option<i64>,
    pub last_fetch_timestamp_ms: Option<i64>,
    pub last_caught_up_timestamp_ms: Option<i64>,
    /// The controller's incarnation ID, which changes at every restart. `None` unless the active
    /// controller reports it.
    #[serde(skip)]
    pub incarnation: Option<metadata::Uuid>,
    /// The controller's gRPC address, as `HOST:PORT`.
    pub endpoint: String,
    /// The process ID. `None` unless the controller is local and running.
    pub pid: Option<i32>,
    /// `HOST:PORT` of `/metrics`, `/healthz` and `/readyz`. Known only for a local cluster.
    pub metrics: Option<String>,
    /// The states that need an operator. Reading them needs the cluster secret.
    pub conditions: Vec<Condition>,
}

/// A controller's role in the quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ControllerRole {
    /// The active controller.
    Active,
    /// Running, and able to take over from the active controller.
    Standby,
    /// The controller is running but is not a raft voter: it was never added as one, or its
    /// directory ID differs from the one in the voter set.
    Observer,
    /// The controller is not running, or does not respond.
    Down,
}

/// The ensemble of a cluster in ZooKeeper mode.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ZooKeeperStatus {
    /// The ZooKeeper connect string, including the chroot.
    pub connect: String,
    /// The servers that the connect string names.
    pub servers: Vec<ZooKeeperServerStatus>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ZooKeeperServerStatus {
    /// The ZooKeeper server's `myid` if it is local, or else its 1-based position in the connect
    /// string.
    pub id: i32,
    #[serde(skip)]
    pub is_local: bool,
    /// The ZooKeeper server's role: `leader`, `follower`, `down` (not serving) or `unknown` (could
    /// not be checked).
    pub role: String,
    pub contact: Reachability,
    /// The ZooKeeper server's client address, as `HOST:PORT`.
    pub endpoint: String,
    /// The process ID. `None` unless the server is local and running.
    pub pid: Option<i32>,
}
