//! The steps of a plan.

use std::fmt;

use health::{Mode, Role, ServerId};
use util::words::list;

use super::host::Part;
use crate::CaStage;

/// A server of the deployment, or one that leaves it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    pub id: ServerId,
    pub host: String,
    /// `HOST:PORT`, at which clients and tools reach it.
    pub endpoint: String,
    /// The host and port at which other brokers reach a broker, if its file tells.
    pub replication: Option<(String, u16)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Installs credentials, and waits until the servers have loaded them. Those in `restarts` load
    /// them only by a restart. With [`Part::Keys`], they also get their own files, which may have the
    /// passwords.
    Credentials {
        host: String,
        part: Part,
        restarts: Vec<Server>,
    },
    Package {
        host: String,
        version: String,
    },
    SetUp {
        host: String,
    },
    /// Installs the files of servers that nothing depends on, and starts them together.
    Start(Vec<Server>),
    /// The rest of the plan can be made only when the cluster responds.
    AwaitCluster,
    AddVoter(Server),
    /// Drains the brokers, and then stops and unregisters them.
    RemoveBrokers(Vec<Server>),
    RemoveController(Server),
    /// Installs a server's files and restarts it, when it can stop.
    Restart(Server),
    /// Completes a restart that an interrupted run has made.
    Confirm(Server),
    /// Installs files that differ in nothing that the running server uses.
    Install(Server),
    Switch {
        to: Mode,
        connect: String,
    },
    RetireZooKeeper(Server),
    /// Installs [`Part::Other`], and discards the previous package.
    Finish {
        host: String,
    },
    /// Moves the directory of a host that has left from `hosts` to `removed`.
    Forget {
        host: String,
    },
    /// Leaves this stage of a new CA.
    AdvanceCa(CaStage),
}

impl Server {
    pub fn role(&self) -> Role {
        self.id.role
    }
}

impl Step {
    /// The running servers that it stops and starts again.
    pub fn restarts(&self) -> &[Server] {
        match self {
            Self::Credentials { restarts, .. } => restarts,
            Self::Restart(server) => std::slice::from_ref(server),
            _ => &[],
        }
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.id, self.host)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids = |servers: &[Server]| list(servers.iter().map(|it| it.id));
        match self {
            Self::Credentials { host, part, restarts } => {
                let what = if *part == Part::Trust { "trust store" } else { "keys" };
                write!(f, "install the {what} on {host}")?;
                match restarts.is_empty() {
                    true => Ok(()),
                    false => write!(f, ", and restart {}", ids(restarts)),
                }
            }
            Self::Package { host, version } => write!(f, "install {version} on {host}"),
            Self::SetUp { host } => write!(f, "set up {host}, and format its directories"),
            Self::Start(servers) => write!(f, "start {}", ids(servers)),
            Self::AwaitCluster => f.write_str("wait until the cluster responds, and plan the rest"),
            Self::AddVoter(server) => write!(f, "make {} a voter", server.id),
            Self::RemoveBrokers(servers) => {
                write!(f, "drain, stop and unregister {}; the data stays", list(servers))
            }
            Self::RemoveController(it) => write!(f, "stop and unregister {it}; the data stays"),
            Self::Restart(server) => write!(f, "restart {server}"),
            Self::Confirm(server) => write!(f, "check {server}, which an earlier run restarted"),
            Self::Install(server) => write!(f, "install the files of {server}, without a restart"),
            Self::Switch { to: Mode::Raft, .. } => f.write_str("switch to raft mode"),
            Self::Switch { to, connect } => write!(f, "switch to {to} mode, at {connect}"),
            Self::RetireZooKeeper(server) => write!(f, "stop {server} for good; the data stays"),
            Self::Finish { host } => write!(f, "update the scripts and timers on {host}"),
            Self::Forget { host } => write!(f, "move hosts/{host} to removed/{host}"),
            Self::AdvanceCa(CaStage::Signed) => {
                f.write_str("remove the old CA from the trust stores")
            }
            Self::AdvanceCa(_) => f.write_str("replace all certificates with those of the new CA"),
        }
    }
}
