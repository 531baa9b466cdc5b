//! The log directories: opened, locked, and asked what an earlier run left.

use std::path::PathBuf;

use config::Settings;
use config::directory::{self, ClusterId, FormattedDirectory};

use super::{RunError, configuration, failed};
use crate::replica::LogDirectory;

/// What the log directories say.
pub(super) struct Storage {
    /// Other processes are kept out for as long as this lives.
    pub(super) locks: Vec<FormattedDirectory>,
    pub(super) directories: Vec<LogDirectory>,
    pub(super) cluster_id: ClusterId,
    /// The broker epoch that ended with a clean stop; `None`: logs may lack what was acknowledged.
    pub(super) previous_epoch: Option<i64>,
}

impl Storage {
    pub(super) fn open(settings: &Settings) -> Result<Self, RunError> {
        let mut locks = Vec::new();
        let mut directories = Vec::new();
        let mut cluster_id = None;
        for path in settings.log_dirs() {
            let open =
                directory::open(&path, settings.node_id(), cluster_id).map_err(configuration)?;
            cluster_id = Some(open.cluster_id);
            directories.push(LogDirectory::read(path, open.directory_id).map_err(failed)?);
            locks.push(open);
        }
        let cluster_id = cluster_id.ok_or_else(|| configuration("log.dirs is empty"))?;
        // Clean is only what every directory says is clean.
        let previous_epoch = directories.iter().map(|it| it.clean_epoch).min().flatten();
        Ok(Self { locks, directories, cluster_id, previous_epoch })
    }
}

/// The controllers do not take this broker for one of theirs.
pub(super) fn foreign_cluster(locks: &[FormattedDirectory], refusal: &str) -> RunError {
    let files: Vec<PathBuf> = locks.iter().map(|it| it.path.join("meta.properties")).collect();
    let files: Vec<_> = files.iter().map(|it| it.display().to_string()).collect();
    let cluster = locks.first().map(|it| it.cluster_id.to_string()).unwrap_or_default();
    configuration(format!(
        "the controllers rejected this broker: {refusal}; {} names cluster {cluster}: point log.dirs at \
         this cluster's directory, the controllers' addresses at that cluster, or \
         janus.cluster.secret.file at its secret",
        files.join(", ")
    ))
}
