//! One run of `janus backup` on one machine.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use config::directory::{self, ClusterId, DirectoryError};
use config::{Role, ServerConfig, Settings};
use metadata::{ClusterImage, TRANSACTION_STATE_TOPIC, TopicPartition, codec};
use serde::Serialize;
use tokio::time::sleep;
use util::clock::now_ms;

use crate::copy::{CopyError, LogCopier};
use crate::error::{Error, Result};
use crate::manifest::{LogCopy, Manifest, PartitionKey, SavedBroker, VERSION};
use crate::objects::ObjectWriter;
use crate::part::{Part, checksums};
use crate::settings::{self, ServerFile, Servers};
use crate::source::LocalBroker;

/// How often a run looks for replicas that it has not copied yet.
const ROUNDS: usize = 8;
const ROUND_BACKOFF: Duration = Duration::from_millis(500);

#[derive(Clone, Debug)]
pub struct BackupOptions {
    pub servers: Servers,
    /// The directory with the parts of all machines.
    pub directory: PathBuf,
    /// Further files and directories to save.
    pub included: Vec<PathBuf>,
    /// How many runs stay in the part.
    pub keep: usize,
    /// How long the broker may be unavailable.
    pub timeout: Duration,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct BackupReport {
    pub part: PathBuf,
    pub started: String,
    pub files: usize,
    pub replicas: usize,
    /// The size of the saved logs.
    pub log_bytes: u64,
    /// How much the run has added to the part.
    pub copied_bytes: u64,
    /// The replicas that are in sync but could not be copied, each with the reason.
    pub failed: BTreeMap<String, String>,
    pub warnings: Vec<String>,
}

/// Saves this machine's settings, and its broker's metadata and in-sync replicas. `progress` is
/// called with the number of replicas that are saved, and the number in all.
pub async fn back_up(
    options: &BackupOptions,
    progress: &(dyn Fn(usize, usize) + Sync),
) -> Result<BackupReport> {
    let (name, own) = options.servers.part()?;
    let (cluster_id, part) = (cluster_id(&own)?, Part::at(options.directory.join(name)));
    let _lock = part.create_and_lock()?;
    // No later run can use what a failed one has copied, and the disk may be full.
    let report = add_run(options, &part, cluster_id, own.node_id(), progress).await;
    report.inspect_err(|_| drop(part.prune(usize::MAX)))
}

async fn add_run(
    options: &BackupOptions,
    part: &Part,
    cluster_id: ClusterId,
    id: i32,
    progress: &(dyn Fn(usize, usize) + Sync),
) -> Result<BackupReport> {
    let mut files = options.servers.files_to_save(&options.included)?;
    let mut report = BackupReport { part: part.path.clone(), ..Default::default() };
    let mut copier = open_copier(part, cluster_id, &mut report.warnings)?;
    let mut manifest = Manifest {
        version: VERSION,
        cluster_id: cluster_id.to_string(),
        started_ms: now_ms(),
        files: Vec::new(),
        broker: None,
    };
    if let Some(later) = part.newest_run(None)?.filter(|it| *it >= manifest.started()) {
        return Err(Error::Usage(format!(
            "{} has a backup from {later}, which is in the future; correct this machine's clock, \
             or use another directory",
            part.path.display()
        )));
    }
    if let Some(ServerFile { path: config, overrides }) = &options.servers.broker {
        let server = ServerConfig::load(Role::Broker, config, overrides, config::environment())?;
        let broker = LocalBroker::new(&server, cluster_id, options.timeout)?;
        let mut run = BrokerRun { id, broker, copier: &mut copier, progress };
        let (saved, image) = run.save(&mut report).await?;
        Error::check_cluster(config, image.cluster_id.as_deref().unwrap_or_default(), cluster_id)?;
        files.extend(settings::dynamically_named_files(&image, id));
        manifest.broker = Some(saved);
    }
    let files = files.iter().map(|it| settings::save(it, &mut copier.objects));
    manifest.files = files.collect::<Result<_>>()?;
    manifest.files.sort_by(|a, b| a.path.cmp(&b.path));
    manifest.files.dedup_by(|a, b| a.path == b.path);
    copier.objects.sync()?;
    part.write_manifest(&manifest)?;
    // An earlier run may have the last good copy of a replica that this one lacks.
    let keep = if report.failed.is_empty() { options.keep.max(1) } else { usize::MAX };
    if let Err(error) = part.prune(keep) {
        report.warnings.push(format!("the data of earlier backups stays: {error}"));
    }
    Ok(BackupReport {
        started: manifest.started().to_string(),
        files: manifest.files.len(),
        copied_bytes: copier.objects.bytes_added,
        ..report
    })
}

fn cluster_id(settings: &Settings) -> Result<ClusterId> {
    let directories = [settings.log_dirs(), vec![settings.metadata_log_dir()]].concat();
    let read = |path: &Path| {
        let identity = directory::read_identity(path)?;
        identity.map(|it| it.0).ok_or_else(|| DirectoryError::NotFormatted { path: path.into() })
    };
    // A broker runs as long as one of its disks works.
    let found = directories.iter().map(|it| read(it)).reduce(Result::or);
    Ok(found.expect("a server has a directory")?)
}

/// Prepares to reuse what the part's earlier runs have copied.
fn open_copier(
    part: &Part,
    cluster_id: ClusterId,
    warnings: &mut Vec<String>,
) -> Result<LogCopier> {
    let (mut trusted, mut earlier) = (BTreeSet::new(), BTreeMap::new());
    for run in part.runs()? {
        match part.manifest(run).and_then(|it| Ok((part.logs(&it)?, it))) {
            Ok((logs, manifest)) => {
                Error::check_cluster(&part.path, &manifest.cluster_id, cluster_id)?;
                trusted.extend(checksums(&manifest, &logs));
                earlier.extend(logs.into_iter().map(|it| (it.key(), it)));
            }
            Err(Error::Corrupt { path, reason }) => {
                warnings.push(format!(
                    "the backup from {run} is corrupt: {}: {reason}",
                    path.display()
                ));
            }
            Err(error) => return Err(error),
        }
    }
    let objects = ObjectWriter::new(part.objects.clone(), trusted)?;
    Ok(LogCopier::new(objects, earlier.into_values().collect()))
}

struct BrokerRun<'a> {
    id: i32,
    broker: LocalBroker,
    copier: &'a mut LogCopier,
    progress: &'a (dyn Fn(usize, usize) + Sync),
}

impl BrokerRun<'_> {
    /// Copies logs until the metadata names no in-sync replica without a copy, and saves that
    /// metadata. So a replica that arrives meanwhile is saved too.
    async fn save(&mut self, report: &mut BackupReport) -> Result<(SavedBroker, ClusterImage)> {
        // All segments of a log are open at once.
        startup::raise_open_file_limit();
        self.broker.await_commit_markers().await?;
        let (mut copies, mut failures, mut round) = (BTreeMap::new(), BTreeMap::new(), 0);
        let (cut, records, image, missing) = loop {
            let (cut, records) = self.broker.metadata().await?;
            let decoded = codec::decode_records(&records).map_err(|it| self.broker.error(it))?;
            let image = ClusterImage::from_records(&decoded);
            let mut missing = in_sync_replicas(&image, self.id);
            missing.retain(|(key, _)| !copies.contains_key(key));
            if missing.is_empty() || round == ROUNDS {
                break (cut, records, image, missing);
            }
            if missing.iter().any(|(key, _)| failures.contains_key(key)) {
                sleep(ROUND_BACKOFF).await;
            }
            let total = copies.len() + missing.len();
            for (key, _) in missing {
                (self.progress)(copies.len(), total);
                match self.copy(key).await {
                    Ok(copy) => drop(copies.insert(key, copy)),
                    Err(CopyError::Source(reason)) => drop(failures.insert(key, reason)),
                    Err(CopyError::Backup(error)) => return Err(error),
                }
            }
            round += 1;
        };
        for (key, id) in missing {
            let reason = failures.remove(&key).unwrap_or("it arrived as the backup ended".into());
            report.failed.insert(id.to_string(), reason);
        }
        let copies: Vec<LogCopy> = copies.into_values().collect();
        (report.replicas, report.log_bytes) =
            (copies.len(), copies.iter().map(LogCopy::bytes).sum());
        let objects = &mut self.copier.objects;
        let logs = objects.add_bytes(&serde_json::to_vec(&copies).expect("plain data is JSON"))?;
        Ok((SavedBroker { cut, metadata: objects.add_bytes(&records)?, logs }, image))
    }

    async fn copy(&mut self, key: PartitionKey) -> Result<LogCopy, CopyError> {
        let cut = self.broker.log(key).await?.map_err(CopyError::Source)?;
        self.copier.copy(key, &cut)
    }
}

/// The partitions that a backup must have. A restore ends all transactions, so it needs no
/// transaction log.
pub(crate) fn saved_partitions(
    image: &ClusterImage,
) -> impl Iterator<Item = (PartitionKey, &metadata::Partition)> {
    let topics = image.topics.values().filter(|it| *it.name != *TRANSACTION_STATE_TOPIC);
    topics.flat_map(|topic| {
        image.partitions_of(&topic.name).map(|it| ((topic.id, it.id.partition), &**it))
    })
}

/// The positions of groups come first, so that few are beyond the logs that are copied after them.
fn in_sync_replicas(image: &ClusterImage, broker: i32) -> Vec<(PartitionKey, TopicPartition)> {
    let in_sync = saved_partitions(image).filter(|(_, it)| it.has_committed_records(broker));
    let mut replicas: Vec<_> = in_sync.map(|(key, it)| (key, it.id.clone())).collect();
    replicas.sort_by_key(|(_, id)| !metadata::is_internal_topic(&id.topic));
    replicas
}
