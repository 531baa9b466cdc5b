//! Where a local cluster keeps the files of each server.

use std::fs;
use std::path::{Path, PathBuf};

use health::{Role, ServerId};

/// The paths of a server's files below `data`, the cluster's directory.
pub trait ServerPaths {
    fn directory(self, data: &Path) -> PathBuf;

    fn properties_path(self, data: &Path) -> PathBuf;

    /// The file that receives the server's stdout and stderr.
    fn log_path(self, data: &Path) -> PathBuf;

    /// Reads `key` from the `meta.properties` in the server's data directory.
    fn meta_property(self, data: &Path, key: &str) -> Option<String>;
}

impl ServerPaths for ServerId {
    fn directory(self, data: &Path) -> PathBuf {
        data.join(format!("{}-{}", self.role, self.id))
    }

    fn properties_path(self, data: &Path) -> PathBuf {
        self.directory(data).join(match self.role {
            Role::ZooKeeper => "zoo.cfg",
            Role::Controller | Role::Broker => "server.properties",
        })
    }

    fn meta_property(self, data: &Path, key: &str) -> Option<String> {
        let text = fs::read_to_string(self.directory(data).join("data/meta.properties")).ok()?;
        let value = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        value.map(|it| it.trim().to_owned())
    }

    fn log_path(self, data: &Path) -> PathBuf {
        self.directory(data).join("server.log")
    }
}
