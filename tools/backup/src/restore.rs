//! Fills the unused directories of one machine's servers from a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use config::directory::{self, FormattedDirectory, RESTORE_MARKER};
use config::{Role, Settings, setting};
use metadata::backup::RestoredMetadata;
use metadata::switch::{FIRST_GENERATION, StoreHint};
use metadata::{ModeRecord, OFFSETS_TOPIC, Partition, Record, StoreLocation, identity};
use partition_log::checkpoint::{self, HIGH_WATERMARKS, LOG_START_OFFSETS, RECOVERY_POINTS};
use serde::Serialize;
use util::atomic_file;
use util::clock::{now_ms, unix_time};
use uuid::Uuid;

use crate::choice::{Need, Selection};
use crate::error::{Error, Result};
use crate::expiration::Expiring;
use crate::location::list;
use crate::objects::{sync, visit_contents};
use crate::placement::{Placement, place_logs};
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

/// A restore of this machine's servers that has checked their directories and read its logs, but has
/// changed nothing yet.
pub struct RestorePlan<'a> {
    pub selection: Selection<'a>,
    pub expiring: Expiring,
    controller: Option<Settings>,
    broker: Option<(Settings, Placement)>,
    /// The directories of this machine's servers.
    all: Vec<PathBuf>,
}

impl<'a> RestorePlan<'a> {
    /// `progress` is called with the number of partitions that were read, and the number in all.
    pub fn new(
        set: &'a BackupSet,
        servers: &Servers,
        progress: &dyn Fn(usize, usize),
    ) -> Result<Self> {
        let controller = servers.controller.as_ref().map(ServerFile::load).transpose()?;
        let broker = servers.broker.as_ref().map(ServerFile::load).transpose()?;
        controller.iter().try_for_each(|it| it.require_directory(Role::Controller))?;
        broker.iter().try_for_each(|it| it.require_directory(Role::Broker))?;
        let broker_id = broker.as_ref().map(Settings::node_id);
        if let Some(id) = broker_id.filter(|it| !set.has_broker(*it)) {
            let message =
                format!("the backup has no broker {id}; give this broker its former node.id");
            return Err(Error::Usage(message));
        }
        let all = Vec::from_iter(controller.iter().chain(&broker).flat_map(Settings::storage_dirs));
        for settings in controller.iter().chain(&broker) {
            if set.left_out.contains(&settings.node_id()) {
                let id = settings.node_id();
                return Err(Error::Usage(format!("--without names server {id} of this machine")));
            }
            settings
                .storage_dirs()
                .iter()
                .try_for_each(|it| check_unused(it, &all, set, settings))?;
        }
        let place = |selection: &Selection<'_>| broker.as_ref().map(|it| place_logs(selection, it));
        // Reading the logs can take hours, so check the space before that too.
        place(&Selection::new(set, |_| Need::Listing, &|_, _| ())?).transpose()?;
        let need = |it: &Partition| {
            let is_own = broker_id.is_some_and(|id| it.replicas.contains(&id));
            if is_own || *it.id.topic == *OFFSETS_TOPIC { Need::Contents } else { Need::Listing }
        };
        let selection = Selection::new(set, need, progress)?;
        let placement = place(&selection).transpose()?;
        let expiring = Expiring::of_cluster(&selection, broker.as_ref(), now_ms())?;
        set.store.location.check_reachable()?;
        Ok(Self { selection, expiring, controller, broker: broker.zip(placement), all })
    }

    /// After an interruption, it can be run again. With `keeps_expired`, the first start pauses
    /// expiration if something is past its retention by then. `progress` is called with the number of
    /// restored replicas, and the number in all.
    pub fn execute(
        &self,
        keeps_expired: bool,
        progress: &dyn Fn(usize, usize),
    ) -> Result<Vec<RestoredServer>> {
        let set = self.selection.set;
        let metadata = RestoredMetadata {
            expires_at_ms: self.expiring.first_ms.filter(|_| keeps_expired),
            ..RestoredMetadata::new(&set.image, set.id, unix_time(), |it| set.end_of(it))
        };
        let mut restored = Vec::new();
        if let Some(settings) = &self.controller {
            restored.push(restore_controller(set, metadata.clone(), settings, &self.all)?);
        }
        if let Some((settings, placement)) = &self.broker {
            let target = Target::begin(set, settings, &self.all)?;
            let server = format!("broker-{}", settings.node_id());
            let report = restore_logs(&self.selection, &metadata, placement, progress)?;
            target.finish()?;
            restored.push(RestoredServer { server, ..report });
        }
        Ok(restored)
    }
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
            sync(path)?;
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
                visit_contents(path, &mut |it| {
                    let changed = lchown(it, Some(owner.uid()), Some(owner.gid()));
                    changed.map_err(Error::io("change the owner of", it))
                })?;
            }
            visit_contents(path, &mut |it| if it.is_symlink() { Ok(()) } else { sync(it) })?;
            sync(path)?;
        }
        for FormattedDirectory { path, .. } in &self.0 {
            fs::remove_file(path.join(RESTORE_MARKER)).map_err(Error::io("change", path))?;
            sync(path)?;
        }
        Ok(())
    }
}

fn restore_controller(
    set: &BackupSet,
    mut restored: RestoredMetadata,
    settings: &Settings,
    all: &[PathBuf],
) -> Result<RestoredServer> {
    let target = Target::begin(set, settings, all)?;
    let write = |name: &str, bytes: &[u8]| {
        let path = settings.metadata_log_dir().join(name);
        atomic_file::write_private(&path, bytes).map_err(Error::io("write", &path))
    };
    let (home, is_configured) = store_of(set, settings);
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

fn restore_logs(
    selection: &Selection<'_>,
    metadata: &RestoredMetadata,
    placement: &Placement,
    progress: &dyn Fn(usize, usize),
) -> Result<RestoredServer> {
    let (total, history) = (placement.values().map(Vec::len).sum(), metadata.broker_checkpoint());
    let mut report = RestoredServer::default();
    for (log_dir, partitions) in placement {
        let path = log_dir.join(identity::checkpoint::FILE);
        atomic_file::write_private(&path, &history).map_err(Error::io("write", &path))?;
        let mut logs = BTreeMap::new();
        for id in partitions {
            progress(report.replicas, total);
            let log = restore_log(selection, id, log_dir)?;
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
    Ok(report)
}
