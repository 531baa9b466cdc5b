//! Fills the unused directories of one machine's servers from a verified backup.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use config::directory::{self, FormattedDirectory, RESTORE_MARKER};
use config::{Settings, setting};
use metadata::backup::RestoredMetadata;
use metadata::switch::{FIRST_GENERATION, StoreHint};
use metadata::{ModeRecord, Record, StoreLocation, TopicPartition};
use partition_log::checkpoint::{self, HIGH_WATERMARKS, LOG_START_OFFSETS, RECOVERY_POINTS};
use serde::Serialize;
use util::clock::unix_time;
use util::{atomic_file, words};
use uuid::Uuid;

use crate::error::{Error, Result};
use crate::objects::{list, sync_file_system};
use crate::replica::{RestoredLog, failed, restore_log};
use crate::set::BackupSet;
use crate::settings::{ServerFile, Servers};

#[derive(Clone, Debug, Default, Serialize)]
pub struct RestoredServer {
    pub server: String,
    pub replicas: usize,
    pub aborted_transactions: usize,
    /// The committed offsets that were beyond the end of their log, and now are at it.
    pub corrected_offsets: usize,
}

/// Changes nothing unless all directories are unused. After an interruption, it can be run again.
/// `progress` is called with the number of restored replicas, and the number in all.
pub fn restore(
    set: &BackupSet,
    servers: &Servers,
    progress: &dyn Fn(usize, usize),
) -> Result<Vec<RestoredServer>> {
    let controller = servers.controller.as_ref().map(ServerFile::load).transpose()?;
    let broker = servers.broker.as_ref().map(ServerFile::load).transpose()?;
    if let Some(id) = broker.as_ref().map(Settings::node_id).filter(|it| !set.has_broker(*it)) {
        let message = format!("the backup has no broker {id}; give this broker its former node.id");
        return Err(Error::Usage(message));
    }
    let all = Vec::from_iter(controller.iter().chain(&broker).flat_map(Settings::storage_dirs));
    for settings in controller.iter().chain(&broker) {
        if set.left_out.contains(&settings.node_id()) {
            let id = settings.node_id();
            return Err(Error::Usage(format!("--without names server {id} of this machine")));
        }
        settings.storage_dirs().iter().try_for_each(|it| check_unused(it, &all, set, settings))?;
    }
    let controller = controller.map(|it| restore_controller(set, &it, &all)).transpose()?;
    let broker = broker.map(|it| restore_broker(set, &it, &all, progress)).transpose()?;
    Ok(controller.into_iter().chain(broker).collect())
}

/// The entries that a server or a restore has added to a directory. `all` are the directories of this
/// machine's servers, which may be nested.
fn added_entries(directory: &Path, all: &[PathBuf]) -> Result<Vec<(String, PathBuf)>> {
    let named =
        |it: PathBuf| (it.file_name().unwrap_or_default().to_string_lossy().into_owned(), it);
    let entries = list(directory)?.into_iter();
    let entries = entries.filter(|it| !all.iter().any(|own| own.starts_with(it))).map(named);
    Ok(entries.filter(|(name, _)| !directory::is_file_of_new_directory(name)).collect())
}

fn check_unused(path: &Path, all: &[PathBuf], set: &BackupSet, settings: &Settings) -> Result<()> {
    if !path.exists() {
        return Ok(());
    }
    if directory::read_identity(path)?.is_some() {
        directory::lock_for_restore(path, settings.node_id(), Some(set.cluster_id))?;
    }
    let is_restored = |name: &str| [RestoredMetadata::FILE, StoreHint::FILE].contains(&name);
    match added_entries(path, all)?.into_iter().find(|(name, _)| !is_restored(name)) {
        Some((entry, _)) if !path.join(RESTORE_MARKER).exists() => {
            Err(Error::HasData { path: path.into(), entry })
        }
        _ => Ok(()),
    }
}

/// A server's directories while a restore writes to them. No server starts on them until
/// [`Self::finish`].
struct Target(Vec<FormattedDirectory>);

impl Target {
    fn begin(set: &BackupSet, settings: &Settings, all: &[PathBuf]) -> Result<Self> {
        let begin = |path: &PathBuf| {
            if directory::read_identity(path)?.is_none() {
                directory::format(path, set.cluster_id, settings.node_id(), Uuid::new_v4())?;
            }
            let locked =
                directory::lock_for_restore(path, settings.node_id(), Some(set.cluster_id))?;
            let marker = path.join(RESTORE_MARKER);
            fs::File::create(&marker).map_err(Error::io("create", &marker))?;
            sync_file_system(path)?;
            for (_, left) in added_entries(path, all)?.into_iter().filter(|(_, it)| *it != marker) {
                let remove = if left.is_dir() { fs::remove_dir_all } else { fs::remove_file };
                remove(&left).map_err(Error::io("delete", &left))?;
            }
            Ok(locked)
        };
        settings.storage_dirs().iter().map(begin).collect::<Result<_>>().map(Self)
    }

    fn finish(self) -> Result<()> {
        for FormattedDirectory { path, .. } in &self.0 {
            // The server's user owns the directory, and root may have written the files.
            let owner = path.metadata().map_err(Error::io("read", path))?;
            if rustix::process::geteuid().is_root() {
                give_contents(path, owner.uid(), owner.gid())?;
            }
            sync_file_system(path)?;
        }
        for FormattedDirectory { path, .. } in &self.0 {
            fs::remove_file(path.join(RESTORE_MARKER)).map_err(Error::io("change", path))?;
            sync_file_system(path)?;
        }
        Ok(())
    }
}

fn give_contents(directory: &Path, user: u32, group: u32) -> Result<()> {
    for path in list(directory)?.iter().filter(|it| !it.ends_with("lost+found")) {
        lchown(path, Some(user), Some(group)).map_err(Error::io("change the owner of", path))?;
        if path.is_dir() && !path.is_symlink() {
            give_contents(path, user, group)?;
        }
    }
    Ok(())
}

fn restore_controller(
    set: &BackupSet,
    settings: &Settings,
    all: &[PathBuf],
) -> Result<RestoredServer> {
    let target = Target::begin(set, settings, all)?;
    let write = |name: &str, bytes: &[u8]| {
        let path = settings.metadata_log_dir().join(name);
        atomic_file::write_private(&path, bytes).map_err(Error::io("write", &path))
    };
    let (home, is_configured) = store_of(set, settings);
    let mut restored = RestoredMetadata::new(&set.image, set.id, unix_time(), |it| set.end_of(it));
    if set.image.mode.is_some() {
        // The next backup needs this record too, because the configuration may name the other mode.
        let serves = home.clone();
        let mode = ModeRecord { generation: FIRST_GENERATION, serves, next: None, left_at_ms: 0 };
        restored.records.insert(restored.records.len().saturating_sub(1), Record::Mode(mode));
    }
    write(RestoredMetadata::FILE, &restored.encode())?;
    if set.image.mode.is_some() || !is_configured {
        let hint = StoreHint { generation: FIRST_GENERATION, home, target: None, lost_before: 0 };
        let mut file = serde_json::json!(hint);
        // With this, the controller notices a later change of the setting.
        file["zookeeper_connect"] =
            settings.get(setting!("zookeeper.connect")).unwrap_or_default().into();
        write(StoreHint::FILE, file.to_string().as_bytes())?;
    }
    target.finish()?;
    Ok(RestoredServer {
        server: format!("controller-{}", settings.node_id()),
        ..Default::default()
    })
}

/// The store of the restored cluster, and whether the controller's configuration names it. A mode
/// switch or a change of the quorum may have outdated that.
fn store_of(set: &BackupSet, settings: &Settings) -> (StoreLocation, bool) {
    let connect = settings.get(setting!("zookeeper.connect")).filter(|it| !it.is_empty());
    match (set.image.mode.as_ref().map(|it| &it.serves), connect) {
        (None | Some(StoreLocation::ZooKeeper { .. }), Some(connect)) => {
            (StoreLocation::ZooKeeper { connect: connect.into() }, true)
        }
        (Some(store @ StoreLocation::ZooKeeper { .. }), None) => (store.clone(), false),
        _ => {
            let configured = BTreeSet::from_iter(settings.voters().iter().map(|it| it.id));
            let voters = set.cut.voters.clone();
            let is_same = configured == voters.iter().map(|it| it.id).collect();
            (StoreLocation::Raft { group: Uuid::nil(), voters }, is_same && connect.is_none())
        }
    }
}

fn restore_broker(
    set: &BackupSet,
    settings: &Settings,
    all: &[PathBuf],
    progress: &dyn Fn(usize, usize),
) -> Result<RestoredServer> {
    let target = Target::begin(set, settings, all)?;
    let placement = place_logs(set, settings)?;
    let total = placement.values().map(Vec::len).sum();
    let server = format!("broker-{}", settings.node_id());
    let mut report = RestoredServer { server, ..Default::default() };
    for (log_dir, partitions) in &placement {
        let mut logs = BTreeMap::new();
        for id in partitions {
            progress(report.replicas, total);
            let log = restore_log(set, id, log_dir)?;
            report.replicas += 1;
            report.aborted_transactions += log.aborted_transactions;
            report.corrected_offsets += log.corrected_offsets;
            logs.insert((id.topic.to_string(), id.partition), log);
        }
        let write = |name, offset: fn(&RestoredLog) -> i64| {
            let offsets = logs.iter().map(|(key, log)| (key, offset(log)));
            checkpoint::write(log_dir, name, offsets).map_err(failed(log_dir))
        };
        write(LOG_START_OFFSETS, |it| it.start_offset)?;
        write(RECOVERY_POINTS, |it| it.end_offset)?;
        write(HIGH_WATERMARKS, |it| it.end_offset)?;
        checkpoint::mark_clean_shutdown(log_dir, -1).map_err(failed(log_dir))?;
    }
    target.finish()?;
    Ok(report)
}

/// Puts each of the broker's logs, largest first, in the directory with the most free space left.
fn place_logs<'a>(
    set: &'a BackupSet,
    settings: &Settings,
) -> Result<BTreeMap<PathBuf, Vec<&'a TopicPartition>>> {
    let with_space = |path: PathBuf| {
        let disk = rustix::fs::statvfs(&path).map_err(|it| Error::io("read", &path)(it.into()))?;
        Ok((disk.f_bavail.saturating_mul(disk.f_frsize), path, Vec::new()))
    };
    let mut disks = settings.log_dirs().into_iter().map(with_space).collect::<Result<Vec<_>>>()?;
    let size = |id| set.copy_of(id).map_or(0, |it| it.log.bytes());
    let assigned = set.image.partitions_on(settings.node_id()).map(|it| &it.id);
    let mut partitions =
        Vec::from_iter(assigned.filter(|it| set.image.topics.contains_key(&it.topic)));
    partitions.sort_by_key(|it| Reverse(size(it)));
    for id in partitions {
        let (free, path, placed) = disks
            .iter_mut()
            .max_by_key(|(free, _, placed)| (*free, Reverse(placed.len())))
            .expect("a broker has a log directory");
        *free = free.checked_sub(size(id)).ok_or_else(|| Error::NoSpace {
            path: path.clone(),
            missing: format!("at least {}", words::bytes(size(id) - *free)),
        })?;
        placed.push(id);
    }
    Ok(disks.into_iter().map(|(_, path, placed)| (path, placed)).collect())
}
