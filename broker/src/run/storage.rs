//! Opens and locks the log directories, and reads the state that the previous run left.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use config::Settings;
use config::directory::{self, ClusterId, DirectoryError, FormattedDirectory, RemovalDetector};
use metadata::identity::SeenMetadata;
use partition_log::{Host, PartitionDirectoryKind, topic_id_of};

use super::{RunError, config_error, fatal_error};
use crate::blocking;
use crate::control::{MetadataCheckpoint, ReceivedMetadata};
use crate::logs::{DiskHealth, LogDirectory};

/// The open log directories and the state that was read from them.
pub(super) struct Storage {
    /// The directory locks, which exclude other processes until they are dropped.
    pub(super) locks: Vec<FormattedDirectory>,
    pub(super) directories: Vec<LogDirectory>,
    /// The entries of `log.dirs` whose disk has failed.
    pub(super) offline: Vec<PathBuf>,
    pub(super) cluster_id: ClusterId,
    /// The broker epoch of the last clean shutdown. If `None`, the logs may lack acknowledged
    /// records.
    pub(super) previous_epoch: Option<i64>,
}

impl Storage {
    pub(super) fn open(
        settings: &Settings,
        offline: Vec<PathBuf>,
        host: Host,
    ) -> Result<Self, RunError> {
        let mut locks = Vec::new();
        let mut directories = Vec::new();
        let mut cluster_id = None;
        for path in settings.log_dirs() {
            if offline.contains(&path) {
                tracing::error!(
                    "log directory {} is offline; fix the cause that is logged above, and restart this broker",
                    path.display()
                );
                continue;
            }
            let open =
                directory::lock_and_open(&path, settings.node_id(), cluster_id).map_err(|it| {
                    if it.may_be_unmounted() { fatal_error(it) } else { config_error(it) }
                })?;
            super::message_format::reject_legacy_message_formats(&path)?;
            cluster_id = Some(open.cluster_id);
            let cache_id = (host.cache_id)(&path);
            directories
                .push(LogDirectory::read(path, open.directory_id, cache_id).map_err(fatal_error)?);
            locks.push(open);
        }
        let cluster_id = cluster_id.ok_or_else(|| config_error("log.dirs is empty"))?;
        // The shutdown was clean only if every directory has a clean shutdown marker.
        let previous_epoch = directories.iter().map(|it| it.clean_epoch).min().flatten();
        Ok(Self { locks, directories, offline, cluster_id, previous_epoch })
    }

    /// Periodically checks whether a log directory was replaced on disk since it was opened, and
    /// takes such a directory offline. Resolves with an error if the broker cannot continue without
    /// that directory.
    pub(super) fn watch_for_replaced_directory(
        &self,
        health: Arc<DiskHealth>,
    ) -> impl Future<Output = DirectoryError> + use<> {
        let markers = self.locks.iter().map(|it| (it.path.clone(), it.removal_detector()));
        let markers: Arc<[(PathBuf, RemovalDetector)]> = markers.collect();
        async move {
            loop {
                tokio::time::sleep(util::clock::until_tick(RemovalDetector::CHECK_INTERVAL)).await;
                let (markers, health) = (markers.clone(), health.clone());
                let checked = blocking::run(move || {
                    let working = markers.iter().enumerate().filter(|it| !health.has_failed(it.0));
                    working.map(|it| it.1).find_map(|(path, marker)| {
                        marker
                            .check_not_replaced()
                            .err()
                            .filter(|error| !health.take_offline(path, error))
                    })
                });
                if let Ok(Some(error)) = checked.await {
                    return error;
                }
            }
        }
    }
}

/// Reads the broker's on-disk copy of the cluster metadata or, if there is none, the topic ids of
/// its logs. The result is used to check that the controllers' metadata matches this broker's data.
pub(super) fn open_metadata_checkpoint(
    directories: &[LogDirectory],
) -> (MetadataCheckpoint, ReceivedMetadata) {
    let paths: Vec<PathBuf> = directories.iter().map(|it| it.path.clone()).collect();
    let (checkpoint, stored) = MetadataCheckpoint::open(&paths);
    let logs = stored.is_none().then(|| summary_from_logs(directories)).flatten();
    (checkpoint, ReceivedMetadata::resume(stored, logs))
}

/// Derives the `SeenMetadata` (a summary of the metadata that this broker has seen) from the topic ids of
/// the logs. This is for directories without a metadata checkpoint, such as those of an older
/// release or of Apache Kafka. `None` if they have no logs. Unreadable logs are reported when they
/// are opened.
fn summary_from_logs(directories: &[LogDirectory]) -> Option<SeenMetadata> {
    let entries = directories.iter().flat_map(|it| fs::read_dir(&it.path)).flatten().flatten();
    let logs = entries.filter(|entry| {
        let kind = PartitionDirectoryKind::parse(&entry.file_name().to_string_lossy());
        matches!(kind, Some(PartitionDirectoryKind::Partition { .. }))
    });
    let topics: BTreeSet<_> = logs.filter_map(|it| topic_id_of(&it.path()).ok()?).collect();
    let ids = directories.iter().map(|it| it.id).collect();
    (!topics.is_empty()).then(|| SeenMetadata::from_logs(ids, topics))
}

/// The error for a broker that the controllers reject as not belonging to their cluster.
pub(super) fn wrong_cluster_error(locks: &[FormattedDirectory], reason: &str) -> RunError {
    let files: Vec<PathBuf> = locks.iter().map(|it| it.path.join("meta.properties")).collect();
    let files: Vec<_> = files.iter().map(|it| it.display().to_string()).collect();
    let cluster = locks.first().map(|it| it.cluster_id.to_string()).unwrap_or_default();
    config_error(format!(
        "the controllers rejected this broker: {reason}; {} names cluster {cluster}: point log.dirs at \
         this cluster's directory, the controllers' addresses at that cluster, or \
         janus.cluster.secret.file at its secret",
        files.join(", ")
    ))
}
