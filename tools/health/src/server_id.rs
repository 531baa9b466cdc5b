//! The modes of a cluster, and the roles and IDs of its servers.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Where a cluster stores its metadata: in ZooKeeper or in the controllers' raft quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Store metadata in the controllers' built-in Raft quorum.
    Raft,
    /// Store metadata in an external ZooKeeper ensemble.
    #[value(name = "zookeeper")]
    ZooKeeper,
}

impl Mode {
    /// Returns ZooKeeper mode for raft mode, and vice versa.
    pub fn other(self) -> Self {
        match self {
            Self::Raft => Self::ZooKeeper,
            Self::ZooKeeper => Self::Raft,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// A ZooKeeper server, which stores the metadata of a cluster in ZooKeeper mode.
    ZooKeeper,
    /// A controller. The active one manages the cluster metadata.
    Controller,
    /// Serves clients.
    Broker,
}

/// Identifies one server of a cluster by role and ID, displayed as `broker 1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ServerId {
    pub role: Role,
    /// The server's `node.id`, or `myid` for a ZooKeeper server.
    pub id: i32,
}

impl ServerId {
    pub fn broker(id: i32) -> Self {
        Self { role: Role::Broker, id }
    }

    pub fn controller(id: i32) -> Self {
        Self { role: Role::Controller, id }
    }

    pub fn zookeeper(id: i32) -> Self {
        Self { role: Role::ZooKeeper, id }
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Raft => "raft",
            Self::ZooKeeper => "zookeeper",
        })
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ZooKeeper => "zookeeper",
            Self::Controller => "controller",
            Self::Broker => "broker",
        })
    }
}

impl fmt::Display for ServerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.role, self.id)
    }
}
