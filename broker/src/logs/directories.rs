//! The set of all log directories (`log.dirs`), with their checkpoints, their health, and the
//! replicas in each.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use kafka::PartitionId;
use metadata::Uuid;
use partition_log::{Host, StorageError};
use util::locks;

use super::checkpoints::{CheckpointOffsets, LogDirectory, PartitionName};
use super::health::DiskHealth;
use super::placement::LogDirPlacement;

/// A replica whose log may be in a directory that has failed while this process was running.
#[derive(Clone, Copy)]
pub(super) struct FailedDirectoryReplica {
    pub(super) directory: usize,
    /// Whether the controller is known to have marked this replica offline.
    pub(super) is_confirmed: bool,
}

/// All log directories of this broker. Dereferences to those that this process has opened,
/// including any that have failed since. Other code identifies them by their index.
pub struct Directories {
    online: Vec<LogDirectory>,
    offline: Vec<PathBuf>,
    health: Arc<DiskHealth>,
    placement: Mutex<LogDirPlacement>,
    moves: Mutex<()>,
    lost: Mutex<BTreeMap<PartitionId, FailedDirectoryReplica>>,
}

impl Deref for Directories {
    type Target = [LogDirectory];

    fn deref(&self) -> &[LogDirectory] {
        &self.online
    }
}

impl Directories {
    /// Creates the set of log directories. `offline` are those whose disk has failed.
    pub fn new(
        online: Vec<LogDirectory>,
        offline: Vec<PathBuf>,
        host: Host,
        reserved_bytes: u64,
    ) -> Self {
        let paths = online.iter().map(|it| it.path.clone()).collect();
        Self {
            health: Arc::new(DiskHealth::new(paths, host, reserved_bytes)),
            placement: Mutex::new(LogDirPlacement::new(online.len())),
            moves: Mutex::default(),
            lost: Mutex::default(),
            online,
            offline,
        }
    }

    /// The entries of `log.dirs` that this process does not use, because their disk has failed.
    pub fn offline(&self) -> Vec<PathBuf> {
        let failed = self.health.failed_directories().into_iter().map(|at| &self[at].path);
        self.offline.iter().chain(failed).cloned().collect()
    }

    /// The directories that have not failed.
    pub fn healthy(&self) -> impl Iterator<Item = (usize, &LogDirectory)> {
        self.iter().enumerate().filter(|(at, _)| !self.health.has_failed(*at))
    }

    /// The directories to search for logs. A failed one is included until its logs are closed, so
    /// that none of them is mistaken for a log that never existed.
    pub(super) fn unretired(&self) -> impl Iterator<Item = (usize, &LogDirectory)> {
        let in_use = self.placement().unretired_directories();
        in_use.into_iter().map(|at| (at, &self[at]))
    }

    pub fn failed_with_open_logs(&self) -> Vec<usize> {
        let mut failed = self.health.failed_directories();
        failed.retain(|at| self.placement().unretired_directories().contains(at));
        failed
    }

    /// Stops using a failed log directory, and marks the replicas in `keys` as lost with it.
    pub(super) fn retire_failed_directory(&self, directory: usize, keys: &[PartitionId]) {
        let replica = FailedDirectoryReplica { directory, is_confirmed: false };
        self.lock_lost().extend(keys.iter().map(|key| (*key, replica)));
        self.placement().retire(directory);
    }

    fn lock_lost(&self) -> MutexGuard<'_, BTreeMap<PartitionId, FailedDirectoryReplica>> {
        locks::strict::lock(&self.lost)
    }

    pub(super) fn lost_replica(&self, key: PartitionId) -> Option<FailedDirectoryReplica> {
        self.lock_lost().get(&key).copied()
    }

    /// The replicas in failed directories that the controller may not have marked offline yet.
    pub fn unconfirmed_offline(&self) -> Vec<PartitionId> {
        self.lock_lost().iter().filter(|(_, it)| !it.is_confirmed).map(|(key, _)| *key).collect()
    }

    /// Records that the controller has marked a replica in a failed directory as offline.
    pub fn confirm_offline(&self, key: PartitionId) {
        self.lock_lost().entry(key).and_modify(|it| it.is_confirmed = true);
    }

    /// Stops tracking a replica as lost, once it has a log again or has left this broker.
    pub(super) fn clear_lost(&self, key: PartitionId) {
        self.lock_lost().remove(&key);
    }

    /// Makes the high watermarks of all replicas durable. Blocks.
    pub fn sync_high_watermarks(&self) {
        for (_, directory) in self.healthy() {
            if let Err(error) = directory.high_watermarks().sync() {
                self.health.handle_write_error(&error);
            }
        }
    }

    pub fn health(&self) -> &Arc<DiskHealth> {
        &self.health
    }

    /// The index of the log directory at `path`, as given in a config value or a request.
    pub fn find(&self, path: &Path) -> Option<usize> {
        self.iter().position(|it| is_same_path(&it.path, path))
    }

    pub fn is_offline(&self, path: &Path) -> bool {
        self.offline().iter().any(|it| is_same_path(it, path))
    }

    pub(super) fn placement(&self) -> MutexGuard<'_, LogDirPlacement> {
        locks::strict::lock(&self.placement)
    }

    /// Takes the lock that keeps replicas from moving between log directories. Take it before any
    /// other synchronous lock.
    pub fn lock_moves(&self) -> MutexGuard<'_, ()> {
        locks::strict::lock(&self.moves)
    }

    /// The index of the log directory that holds a replica's open log.
    pub fn directory_of(&self, key: PartitionId) -> Option<usize> {
        self.placement().directory_of(key)
    }

    /// The replicas that have an open log in the log directory with this index.
    pub fn keys_in(&self, directory: usize) -> Vec<PartitionId> {
        self.placement().keys_in(directory)
    }

    pub fn is_cordoned(&self, directory: usize) -> bool {
        self.placement().is_cordoned(directory)
    }

    /// Whether this log directory was unused during the broker's previous run, for example because
    /// its disk had failed.
    pub(super) fn was_unused_last_run(&self, directory: &LogDirectory) -> bool {
        self.previous_log_dir_lists().any(|ids| !ids.contains(&directory.id))
    }

    /// Whether a log directory is missing: one in `log.dirs` is offline, or the previous run had
    /// more directories.
    pub(super) fn is_any_missing(&self) -> bool {
        !self.offline().is_empty()
            || self.previous_log_dir_lists().any(|ids| ids.len() > self.len())
    }

    /// The id of the missing log directory, if there is just one, and nothing else suggests that the
    /// replica had records.
    pub(super) fn only_cause_of_loss(
        &self,
        key: PartitionId,
        name: &PartitionName,
    ) -> Option<Uuid> {
        let has_other_cause = self.iter().any(|it| {
            it.is_new
                || it.last_log_dirs.is_none()
                || it.may_have_lost_entry(name)
                || it.high_watermarks().had_committed_records(key)
        });
        let listed = self.previous_log_dir_lists().flatten();
        let missing = BTreeSet::from_iter(listed.filter(|id| self.iter().all(|it| it.id != **id)));
        missing.first().map(|it| **it).filter(|_| missing.len() == 1 && !has_other_cause)
    }

    /// The directory's checkpoint entry, unless it waits for a log directory that is back.
    pub(super) fn current_entry(
        &self,
        directory: &LogDirectory,
        name: &PartitionName,
    ) -> Option<CheckpointOffsets> {
        let is_outdated = |entry: &CheckpointOffsets| {
            self.iter().any(|it| !it.is_new && CheckpointOffsets::while_missing(it.id) == *entry)
        };
        directory.checkpointed_offsets(name).filter(|it| !is_outdated(it))
    }

    fn previous_log_dir_lists(&self) -> impl Iterator<Item = &Vec<Uuid>> {
        self.iter().filter_map(|it| it.last_log_dirs.as_ref())
    }

    /// Durably removes the checkpoint entries of the partitions in `names` from every log
    /// directory. Reports any errors, and returns them keyed by directory index, because a leftover
    /// entry affects only a log in the same directory.
    pub(super) fn remove_checkpoint_entries(
        &self,
        names: &BTreeSet<PartitionName>,
    ) -> BTreeMap<usize, StorageError> {
        let mut errors = BTreeMap::new();
        for (at, directory) in self.unretired().filter(|_| !names.is_empty()) {
            if let Err(error) = directory.remove_entries(|name| names.contains(name)) {
                self.health.handle_write_error(&error);
                errors.insert(at, error);
            }
        }
        errors
    }

    /// Writes placeholder checkpoint entries for replicas whose logs are missing, so that the next
    /// start does not treat them as new and empty. Uses the first log directory with space.
    pub(super) fn record_lost_logs(&self, lost: &[(PartitionName, CheckpointOffsets)]) {
        let mut order: Vec<usize> = self.healthy().map(|(at, _)| at).collect();
        order.sort_by_key(|at| !self.health.has_space(*at));
        for at in order {
            match self[at].record_lost(lost) {
                Ok(()) => return,
                Err(error) => self.health.handle_write_error(&error),
            }
        }
    }

    /// Writes the ids of all current log directories into each of them. The old lists are the only
    /// evidence that a directory is missing, so the checkpoint entries of lost replicas are synced
    /// first.
    pub(super) fn record_log_dirs(&self) {
        let in_use: Vec<&LogDirectory> = self.unretired().map(|(_, it)| it).collect();
        let ids: Vec<Uuid> = in_use.iter().map(|it| it.id).collect();
        if in_use.iter().all(|it| it.has_recorded_log_dirs(&ids)) {
            return;
        }
        let synced = in_use.iter().filter(|it| it.has_lost_entries()).try_for_each(|it| it.sync());
        if let Err(error) = synced {
            return self.health.handle_write_error(&error);
        }
        for directory in in_use {
            if let Err(error) = directory.record_log_dirs(&ids) {
                self.health.handle_write_error(&error);
            }
        }
    }

    /// Frees the high watermark file slots of the replicas that are no longer assigned to this
    /// broker.
    pub(super) fn release_high_watermark_slots(&self, has_left: impl Fn(&PartitionId) -> bool) {
        for (_, directory) in self.healthy() {
            if let Err(error) = directory.high_watermarks().free_slots(&has_left) {
                self.health.handle_write_error(&error);
            }
        }
    }
}

/// Compares two paths, ignoring trailing and doubled slashes and `.` components. Does not resolve
/// symbolic links.
fn is_same_path(a: &Path, b: &Path) -> bool {
    matches!((std::path::absolute(a), std::path::absolute(b)), (Ok(a), Ok(b)) if a == b)
}
