//! The settings that secure a server's connection to ZooKeeper.

use std::fmt;

use crate::Connector;

/// The credentials for ZooKeeper. They come from local files, never from the metadata.
#[derive(Clone, Default)]
pub struct ZooKeeperSecurity {
    pub tls: Option<Connector>,
    /// The user name and password for SASL DIGEST-MD5.
    pub login: Option<(String, String)>,
    /// `zookeeper.set.acl`: whether to protect znodes with ACLs.
    pub set_acl: bool,
    /// `janus.zookeeper.dedicated.connect`: the connect string of an ensemble that only this
    /// cluster uses, where `set_acl` also protects the root znode.
    pub dedicated_connect: Option<String>,
}

impl fmt::Debug for ZooKeeperSecurity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ZooKeeperSecurity").field("set_acl", &self.set_acl).finish_non_exhaustive()
    }
}
