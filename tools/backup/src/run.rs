//! One run of `janus backup` on one machine.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use config::directory::{self, ClusterId, DirectoryError};
use config::{Role, ServerConfig, Settings};
use kafka::PartitionId;
use metadata::backup::LAST_BACKUP_FILE;
use metadata::{ClusterImage, TopicPartition, codec};
use serde::Serialize;
use tokio::time::sleep;
use util::atomic_file;
use util::clock::now_ms;

use crate::copy::{CopyError, LogCopier};
use crate::error::{Error, Result, name_some};
use crate::expiration::retention_defaults;
use crate::keys;
use crate::lease::Lease;
use crate::location::Location;
use crate::manifest::{LogCopy, Manifest, SavedBroker, VERSION, saved_partitions};
use crate::objects::ObjectWriter;
use crate::pace::Pace;
use crate::part::Part;
use crate::prune::{delete_unused_objects, prune};
use crate::remote::Remote;
use crate::settings::{self, ServerFile, Servers};
use crate::source::LocalBroker;

/// How often a run looks for replicas that it has not copied yet.
const ROUNDS: usize = 8;
const ROUND_BACKOFF: Duration = Duration::from_millis(500);
/// The time within which the runs read all of their part again, to replace what has become corrupt.
const RECHECK_PERIOD_MS: f64 = 7.0 * 24.0 * 3_600_000.0;
const RECHECK_BYTES_MIN: u64 = 256 << 20;

#[derive(Clone, Debug)]
pub struct BackupOptions {
    pub servers: Servers,
    /// Where the parts of all machines are.
    pub location: Location,
    /// Further files and directories to save.
    pub included: Vec<PathBuf>,
    /// How many runs stay in the part.
    pub keep: usize,
    /// How long the broker may be unavailable.
    pub timeout: Duration,
    /// The most bytes per second to copy or to read again.
    pub rate: Option<u64>,
    /// Whether a missing directory is created.
    pub creates_directory: bool,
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
    let (cluster_id, part) = (cluster_id(&own)?, Part::at(options.location.join(name)));
    let mut report = BackupReport { part: part.path.clone(), ..Default::default() };
    let warnings = &mut report.warnings;
    let _lock: Box<dyn Send> = match &options.location.remote {
        Some(remote) => Box::new(lease_in_bucket(options, remote, (&part, &own), warnings)?),
        None => Box::new(lock_in_directory(options, &part, warnings)?),
    };
    // No later run can use what a failed one has copied, and the disk may be full.
    let report = add_run(options, &part, (cluster_id, &own), report, progress).await;
    report.inspect_err(|_| drop(delete_unused_objects(&part)))
}

fn lock_in_directory(
    options: &BackupOptions,
    part: &Part,
    warnings: &mut Vec<String>,
) -> Result<File> {
    let directory = &options.location.path;
    if !directory.try_exists().map_err(Error::io("read", directory))? {
        if !options.creates_directory {
            return Err(Error::NoDestination { path: directory.clone() });
        }
        warnings.push(format!(
            "created {}; if its storage is not mounted, the backup is on this machine's own disk; \
             --no-create rejects a missing directory",
            directory.display()
        ));
    }
    part.create_and_lock()
}

/// Whether only its owner can read a part. The brokers can read the bucket of their tiers.
fn can_protect_keys(location: &Location, part: &Part, own: &Settings) -> Result<bool> {
    Ok(match location.remote {
        Some(_) => !location.shares_bucket_with(own),
        None => part.path.metadata().map_err(Error::io("read", &part.path))?.mode() & 0o077 == 0,
    })
}

fn lease_in_bucket(
    options: &BackupOptions,
    remote: &Arc<Remote>,
    (part, own): (&Part, &Settings),
    warnings: &mut Vec<String>,
) -> Result<Lease> {
    if options.location.shares_bucket_with(own) {
        warnings.push(
            "the bucket has the name of the one in janus.remote.url, so the brokers may be able to \
             read and delete the backup; use another bucket, with other credentials"
                .into(),
        );
    }
    remote.check_store()?;
    let lease = part.lease(remote)?;
    if lease.was_abandoned {
        warnings.push("this run has waited for the lease of an earlier one".into());
    }
    Ok(lease)
}

async fn add_run(
    options: &BackupOptions,
    part: &Part,
    (cluster_id, own): (ClusterId, &Settings),
    mut report: BackupReport,
    progress: &(dyn Fn(usize, usize) + Sync),
) -> Result<BackupReport> {
    let mut files = options.servers.files_to_save(&options.included)?;
    let saves_keys = can_protect_keys(&options.location, part, own)?;
    let mut manifest = Manifest {
        version: VERSION,
        cluster_id: cluster_id.to_string(),
        started_ms: now_ms(),
        files: Vec::new(),
        omitted_files: Vec::new(),
        broker: None,
        rechecked: None,
        is_reduced: false,
    };
    if let Some(later) = part.newest_run(None)?.filter(|it| *it >= manifest.started()) {
        return Err(Error::Usage(format!(
            "{} has a backup from {later}, which is in the future; correct this machine's clock, \
             or use another directory",
            part.path.display()
        )));
    }
    let pace = Pace::new(options.rate);
    let mut copier = open_copier(part, cluster_id, pace, &mut manifest, &mut report.warnings)?;
    let mut image = ClusterImage::default();
    if let Some(ServerFile { path: config, overrides }) = &options.servers.broker {
        let server = ServerConfig::load(Role::Broker, config, overrides, config::environment())?;
        let broker = LocalBroker::new(&server, cluster_id, options.timeout)?;
        let (id, settings) = (own.node_id(), &server.settings);
        let mut run = BrokerRun { id, settings, saves_keys, broker, copier: &mut copier, progress };
        let saved;
        (saved, image) = run.save(&mut report).await?;
        Error::check_cluster(config, image.cluster_id.as_deref().unwrap_or_default(), cluster_id)?;
        files.extend(settings::dynamically_named_files(&image, id));
        manifest.broker = Some(saved);
    }
    if !saves_keys {
        manifest.omitted_files = keys::take_private_files(&mut files, &options.servers);
        report.warnings.extend(manifest.describe_omissions());
    }
    let files = files.iter().map(|it| settings::save(it, &mut copier.objects));
    manifest.files = files.collect::<Result<_>>()?;
    manifest.files.sort_by(|a, b| a.path.cmp(&b.path));
    manifest.files.dedup_by(|a, b| a.path == b.path);
    part.write_manifest(&manifest)?;
    let copied_bytes = copier.objects.bytes_added;
    let keep = if report.failed.is_empty() { options.keep.max(1) } else { usize::MAX };
    match prune(part, keep, &image, &mut copier.objects) {
        Ok(kept) if kept.is_empty() => {}
        Ok(kept) => report.warnings.push(format!(
            "earlier copies of {} stay, because no later run in this directory has their records",
            name_some(&kept)
        )),
        Err(error) => report.warnings.push(format!("the data of earlier backups stays: {error}")),
    }
    if manifest.broker.is_some() && report.failed.is_empty() {
        report.warnings.extend(
            tell_broker(own, manifest.started_ms)
                .err()
                .map(|error| format!("the broker may report this backup as overdue: {error}")),
        );
    }
    let (started, files) = (manifest.started().to_string(), manifest.files.len());
    Ok(BackupReport { started, files, copied_bytes, ..report })
}

/// Writes the start time of a complete backup to each log directory, where the broker reads it for the
/// condition `backup_overdue`. Succeeds if any write does.
fn tell_broker(settings: &Settings, started_ms: i64) -> Result<()> {
    let write = |directory: PathBuf| {
        let path = directory.join(LAST_BACKUP_FILE);
        // The broker's user must read it, whatever the umask.
        atomic_file::write(&path, format!("{started_ms}\n").as_bytes())
            .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(0o644)))
            .map_err(Error::io("write", &path))
    };
    let is_formatted = |it: &PathBuf| directory::read_identity(it).is_ok_and(|it| it.is_some());
    let formatted = settings.log_dirs().into_iter().filter(is_formatted);
    formatted.map(write).reduce(Result::or).unwrap_or(Ok(()))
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

/// Prepares to reuse what the part's earlier runs have copied, and reads some of that again.
pub(crate) fn open_copier(
    part: &Part,
    cluster_id: ClusterId,
    pace: Pace,
    new: &mut Manifest,
    warnings: &mut Vec<String>,
) -> Result<LogCopier> {
    let (mut trusted, mut earlier, mut last) = (BTreeSet::new(), BTreeMap::new(), None);
    for run in part.runs()? {
        match part.read_run(run) {
            Ok((manifest, logs)) => {
                Error::check_cluster(&part.path, &manifest.cluster_id, cluster_id)?;
                trusted.extend(manifest.objects_with(&logs));
                earlier.extend(logs.into_iter().map(|it| (it.key(), it)));
                last = Some(manifest);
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
    let mut objects = ObjectWriter::new(part.objects.clone(), trusted, pace)?;
    if let Some(last) = last {
        let share = new.started_ms.saturating_sub(last.started_ms) as f64 / RECHECK_PERIOD_MS;
        let (rechecked, errors) = objects.recheck(last.rechecked, share, RECHECK_BYTES_MIN);
        part.check_reachable()?;
        new.rechecked = rechecked;
        warnings.extend(errors.iter().map(|it| format!("{it}; this run does not rely on it")));
    }
    Ok(LogCopier::new(objects, earlier.into_values().collect()))
}

struct BrokerRun<'a> {
    id: i32,
    settings: &'a Settings,
    saves_keys: bool,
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
        let (cut, mut records, image, missing) = loop {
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
        let retention = Some(retention_defaults(self.settings, &image, self.id));
        let mut sealed_users = None;
        if !self.saves_keys {
            let mut public = image.records();
            sealed_users = keys::seal_users(&mut public, self.settings);
            records = codec::encode_records(&public).into();
        }
        let metadata = objects.add_bytes(&records)?;
        Ok((SavedBroker { cut, metadata, logs, retention, sealed_users }, image))
    }

    async fn copy(&mut self, key: PartitionId) -> Result<LogCopy, CopyError> {
        let cut = self.broker.log(key).await?.map_err(CopyError::Source)?;
        self.copier.copy(key, &cut)
    }
}

/// The positions of groups come first, so that few are beyond the logs that are copied after them.
fn in_sync_replicas(image: &ClusterImage, broker: i32) -> Vec<(PartitionId, TopicPartition)> {
    let in_sync = saved_partitions(image).filter(|(_, it)| it.has_committed_records(broker));
    let mut replicas: Vec<_> = in_sync.map(|(key, it)| (key, it.id.clone())).collect();
    replicas.sort_by_key(|(_, id)| !metadata::is_internal_topic(&id.topic));
    replicas
}
