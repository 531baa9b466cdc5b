//! The state of a local cluster in `cluster.json`: identity, mode, servers, ports, processes.
//!
//! Several `janus` processes may act on one cluster, for example one running `janus up` while
//! another kills a broker. So the state is not cached in memory: every change takes a file lock,
//! then reads, modifies and writes the file.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::path::Path;

use anyhow::{Context, Result, bail};
use deployment::secure::SecurityFiles;
use health::{Mode, Role, ServerId};
use serde::{Deserialize, Serialize};
use util::atomic_file;

use super::POLL_INTERVAL;
use super::process::Process;

const FORMAT: u32 = 1;
const FILE: &str = "cluster.json";
const LOCK: &str = "cluster.lock";

/// One server: where it listens and which process it is.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Server {
    /// The server's role and ID.
    #[serde(flatten)]
    pub id: ServerId,
    /// The main port: for clients on a broker or ZooKeeper server, for gRPC on a controller.
    pub port: u16,
    /// Brokers only: the listener that other brokers replicate from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication_port: Option<u16>,
    /// The port of the metrics listener. `None` for a ZooKeeper server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metrics_port: Option<u16>,
    /// The most recent process of this server, which may have exited. `None` if the server was
    /// never started.
    #[serde(flatten)]
    pub process: Option<Process>,
}

/// The content of `cluster.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClusterState {
    /// The version of the file format.
    pub format: u32,
    /// A UUID in Kafka's 22-character base64 form.
    pub cluster_id: String,
    /// The metadata mode.
    pub mode: Mode,
    /// All servers, in startup order.
    pub servers: Vec<Server>,
    /// The connect string of an external ensemble, if the cluster uses one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub foreign_zookeeper: Option<String>,
    /// The ZooKeeper chroot path, used if the cluster runs its own ensemble. Empty for no chroot.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) chroot: String,
    /// The certificates and passwords of a secured cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub security: Option<SecurityFiles>,
    /// The keys that `janus up --set` has set. Environment variables do not override them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) set_keys: BTreeSet<String>,
    /// Whether a switch to ZooKeeper mode is in progress.
    #[serde(skip)]
    pub(super) prepares_ensemble: bool,
}

/// A file lock that lets only one `janus` process at a time change the local cluster.
#[derive(Debug)]
pub(super) struct Lock(#[allow(dead_code)] File);

impl ClusterState {
    /// The state of a cluster that was not started yet.
    pub fn new(cluster_id: String, mode: Mode, servers: Vec<Server>) -> Self {
        Self {
            format: FORMAT,
            cluster_id,
            mode,
            servers,
            foreign_zookeeper: None,
            security: None,
            set_keys: BTreeSet::new(),
            prepares_ensemble: false,
            chroot: String::new(),
        }
    }

    /// Reads the state of the cluster in `data`, `None` where there is no cluster.
    pub fn read(data: &Path) -> Result<Option<Self>> {
        let path = data.join(FILE);
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error).context(format!("cannot read {}", path.display())),
        };
        let mut state: Self = serde_json::from_str(&text).with_context(|| {
            format!(
                "cannot parse {}; this file is managed by `janus up` and must not be edited",
                path.display()
            )
        })?;
        if state.format > FORMAT {
            bail!(
                "{} has format version {}, but this release supports up to {FORMAT}; use the \
                 release that created the cluster",
                path.display(),
                state.format
            );
        }
        state.update_mode_from_controllers(data);
        Ok(Some(state))
    }

    /// Writes this state to `cluster.json` atomically.
    pub fn write(&self, data: &Path) -> Result<()> {
        let path = data.join(FILE);
        let text = serde_json::to_string_pretty(self).expect("the state is plain data");
        let written = atomic_file::write(&path, text.as_bytes());
        written.with_context(|| format!("cannot write {}", path.display()))
    }

    /// Looks up a server. The error for an unknown ID lists the existing servers.
    pub fn server(&self, id: ServerId) -> Result<&Server> {
        self.servers
            .iter()
            .find(|server| server.id == id)
            .with_context(|| self.unknown_server_message(id))
    }

    /// Like [`Self::server`], but mutable.
    pub fn server_mut(&mut self, id: ServerId) -> Result<&mut Server> {
        let unknown = self.unknown_server_message(id);
        self.servers.iter_mut().find(|server| server.id == id).context(unknown)
    }

    /// All servers of one kind.
    pub fn of_role(&self, role: Role) -> impl Iterator<Item = &Server> {
        self.servers.iter().filter(move |server| server.id.role == role)
    }

    /// `HOST:PORT,...` of all brokers.
    pub fn bootstrap(&self) -> String {
        endpoints(self.of_role(Role::Broker))
    }

    /// The ZooKeeper connect string, in ZooKeeper mode.
    pub fn zookeeper_connect(&self) -> Option<String> {
        match (self.mode, &self.foreign_zookeeper) {
            (Mode::Raft, _) => None,
            (Mode::ZooKeeper, Some(connect)) => Some(connect.clone()),
            (Mode::ZooKeeper, None) => Some(self.own_zookeeper_connect()),
        }
    }

    pub(super) fn own_zookeeper_connect(&self) -> String {
        endpoints(self.of_role(Role::ZooKeeper)) + &self.chroot
    }

    fn unknown_server_message(&self, id: ServerId) -> String {
        let names: Vec<String> = self.servers.iter().map(|server| server.id.to_string()).collect();
        format!("no {id} in this cluster; available servers: {}", names.join(", "))
    }
}

/// The client, quorum and election ports of a ZooKeeper server, given its client port.
pub(super) fn zookeeper_ports(port: u16) -> [u16; 3] {
    [port, port + 10, port + 20]
}

/// `HOST:PORT,...` of some servers.
pub(super) fn endpoints<'a>(servers: impl Iterator<Item = &'a Server>) -> String {
    servers.map(Server::endpoint).collect::<Vec<_>>().join(",")
}

impl Server {
    /// `HOST:PORT` of the server's main listener.
    pub fn endpoint(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// `HOST:PORT` of the metrics listener.
    pub fn metrics_endpoint(&self) -> Option<String> {
        self.metrics_port.map(|port| format!("127.0.0.1:{port}"))
    }

    /// All ports that the server listens on.
    pub fn ports(&self) -> Vec<u16> {
        match self.id.role {
            Role::ZooKeeper => zookeeper_ports(self.port).into(),
            _ => {
                let ports = [Some(self.port), self.replication_port, self.metrics_port];
                ports.into_iter().flatten().collect()
            }
        }
    }

    /// Whether the server's process is running or paused.
    pub fn is_alive(&self) -> bool {
        self.process.as_ref().is_some_and(Process::is_alive)
    }
}

/// Takes the cluster's file lock, waiting while another `janus` process holds it.
pub(super) async fn lock(data: &Path) -> Result<Lock> {
    let path = data.join(LOCK);
    let file = File::options().create(true).truncate(false).write(true).open(&path);
    let file = file.with_context(|| format!("cannot open {}", path.display()))?;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(Lock(file)),
            Err(TryLockError::WouldBlock) => tokio::time::sleep(POLL_INTERVAL).await,
            Err(TryLockError::Error(error)) => {
                return Err(error).context(format!("cannot lock {}", path.display()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_round_trips() {
        let folder = tempfile::tempdir().unwrap();
        assert!(ClusterState::read(folder.path()).unwrap().is_none());
        let process = Process { pid: 4711, started: "boot/1".into() };
        let servers = vec![
            Server {
                id: ServerId::controller(101),
                port: 9193,
                replication_port: None,
                metrics_port: None,
                process: Some(process.clone()),
            },
            Server {
                id: ServerId::broker(1),
                port: 9092,
                replication_port: Some(9292),
                metrics_port: Some(9492),
                process: None,
            },
        ];
        ClusterState::new("id".into(), Mode::Raft, servers).write(folder.path()).unwrap();
        let state = ClusterState::read(folder.path()).unwrap().unwrap();
        assert_eq!(state.bootstrap(), "127.0.0.1:9092");
        assert_eq!(state.server(ServerId::controller(101)).unwrap().process, Some(process));
        assert!(state.server(ServerId::broker(1)).unwrap().process.is_none());
        let error = state.server(ServerId::broker(7)).unwrap_err().to_string();
        assert!(error.contains("controller 101, broker 1"), "{error}");
    }

    #[test]
    fn a_newer_format_and_a_corrupt_file_are_rejected_with_the_path() {
        let folder = tempfile::tempdir().unwrap();
        for text in
            ["{\"format\": 9, \"cluster_id\": \"\", \"mode\": \"raft\", \"servers\": []}", "{"]
        {
            fs::write(folder.path().join(FILE), text).unwrap();
            let error = format!("{:#}", ClusterState::read(folder.path()).unwrap_err());
            assert!(error.contains(FILE), "{error}");
        }
    }
}
