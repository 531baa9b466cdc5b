//! The entry point to the logs of this broker: startup, opening, removal, checkpoints and shutdown.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use config::{DynamicSettings, Source, setting};
use kafka::PartitionId;
use metadata::{BrokerId, ClusterImage, TopicPartition, Uuid};
use mutants::{Mutant, RecoveryPath};
use partition_log::{
    DeletedLog, DiskSpace, Log, SharedLogResources, StorageError, checkpoint, reserve,
};
use strays::StrayReason;

use super::budget::{self, LogCopyPurpose, SpaceBudget};
use super::checkpoints::{CheckpointOffsets, LogDirectory, PartitionName, name_of};
use super::copies::ReReplications;
use super::directories::Directories;
use super::disposal::{ClosedLog, LogDisposer, LogToDispose};
use super::health::DiskHealth;
use super::inventory::{self, Inventory};
use super::locating::LogLocator;
use super::moving::{self, LogDirMove, MoveError};
use super::opening::{OpenError, OpenRequest, OpenedLog, Opener};
use super::restoring::RestoreRequests;
use super::stray_store::StrayStore;
use crate::blocking::{self, parallel_map};
use crate::clock::monotonic_ms;

pub struct LogManagerOptions {
    pub me: BrokerId,
    /// The random id (bootstrap id) of the metadata store that the log directories were last used
    /// with, if they record one.
    pub last_store: Option<Uuid>,
    pub shared: Arc<SharedLogResources>,
    /// The threads that open or close logs, per directory (`num.recovery.threads.per.data.dir`).
    pub threads_per_directory: usize,
}

pub struct LogManager {
    options: LogManagerOptions,
    directories: Arc<Directories>,
    strays: Arc<StrayStore>,
    disposer: LogDisposer,
    replacements: RestoreRequests,
    copies: ReReplications,
    /// Whether startup log recovery has finished: every assigned replica is open or marked offline.
    has_recovered: AtomicBool,
}

impl LogManager {
    pub fn new(options: LogManagerOptions, directories: Directories) -> Self {
        let directories = Arc::new(directories);
        let strays = Arc::new(StrayStore::new(directories.clone(), options.shared.clone()));
        Self {
            disposer: LogDisposer::new(directories.clone(), strays.clone()),
            replacements: RestoreRequests::new(options.me, directories.clone(), strays.clone()),
            copies: ReReplications::default(),
            has_recovered: AtomicBool::new(false),
            options,
            directories,
            strays,
        }
    }

    pub fn directories(&self) -> &Directories {
        &self.directories
    }

    pub fn health(&self) -> &Arc<DiskHealth> {
        self.directories.health()
    }

    pub fn strays(&self) -> &StrayStore {
        &self.strays
    }

    pub fn disposer(&self) -> &LogDisposer {
        &self.disposer
    }

    pub fn restore_requests(&self) -> &RestoreRequests {
        &self.replacements
    }

    pub fn re_replications(&self) -> &ReReplications {
        &self.copies
    }

    /// How many logs are opened or closed at the same time.
    pub fn threads(&self) -> usize {
        self.options.threads_per_directory.max(1) * self.directories.len()
    }

    pub fn set_spare_descriptors(&self, count: usize) {
        self.options.shared.set_spare_descriptors(count);
    }

    pub fn evict_old_cached_batches(&self) {
        self.options.shared.evict_old_tail_entries();
    }

    pub fn apply_cordoned_log_dirs(&self, settings: &DynamicSettings) {
        let listed = settings.get(setting!("cordoned.log.dirs"));
        let cordoned: BTreeSet<usize> =
            listed.iter().filter_map(|it| self.directories.find(Path::new(it))).collect();
        let is_dynamic = settings.source(setting!("cordoned.log.dirs")) == Source::DynamicBroker;
        if listed == ["*"] && !is_dynamic || cordoned.len() == self.directories.len() {
            tracing::warn!(
                "cordoned.log.dirs: this broker still gets new replicas; run `janus brokers cordon {}`",
                self.options.me
            );
        }
        self.directories.placement().set_cordoned(cordoned);
    }

    /// Whether this broker has opened the logs that it had when it started.
    pub fn has_recovered(&self) -> bool {
        self.has_recovered.load(Ordering::Relaxed)
    }

    /// Cleans up after the previous process, and disposes of the logs that the first image does not
    /// assign to this broker.
    pub fn begin_recovery(&self, image: &ClusterImage) {
        moving::finish_interrupted_moves(&self.directories);
        let assigned = image
            .partitions_on(self.options.me)
            .filter(|it| image.topics.contains_key(&it.id.topic));
        self.disposer
            .clean_up_unassigned_logs(image, &assigned.map(|it| name_of(&it.id)).collect());
    }

    /// Finishes startup log recovery and writes the first checkpoints. Call it once every assigned
    /// replica is open or offline. `write_checkpoints` must pass all open logs to
    /// [`Self::write_checkpoints`].
    pub fn complete_recovery(
        &self,
        image: &ClusterImage,
        is_assigned: impl Fn(PartitionId) -> bool,
        write_checkpoints: impl FnOnce(),
    ) {
        if mutants::active(Mutant::ReplaceUnopened) {
            let opened = (0..self.directories.len()).flat_map(|at| self.directories.keys_in(at));
            let names = opened.filter_map(|(topic_id, partition)| {
                Some((image.topic_by_id(&topic_id)?.name.to_string(), partition))
            });
            self.disposer.clean_up_unassigned_logs(image, &names.collect());
        }
        self.directories.release_high_watermark_slots(|key| !is_assigned(*key));
        // Enable the postponed checkpoint writes. At this point every replica is known, so the
        // files will be complete.
        self.directories.iter().for_each(LogDirectory::allow_checkpoint_writes);
        write_checkpoints();
        self.directories.record_log_dirs();
        self.has_recovered.store(true, Ordering::Relaxed);
        self.health().mark_log_recovery_done();
    }

    /// Stops using a failed log directory. Close its logs first. `keys` are the replicas whose logs
    /// may be in that directory.
    pub fn retire_directory(&self, directory: usize, keys: &[PartitionId]) {
        keys.iter().for_each(|key| self.copies.remove(*key));
        self.strays.forget_directory(&self.directories[directory].path);
        self.directories.retire_failed_directory(directory, keys);
    }

    /// Opens logs in parallel. `size_of` returns the size of an open log.
    pub fn open(
        &self,
        image: &ClusterImage,
        requests: &[OpenRequest<'_>],
        size_of: &dyn Fn(PartitionId) -> u64,
    ) -> Vec<(PartitionId, TopicPartition, Result<OpenedLog, OpenError>)> {
        let is_startup = !self.has_recovered();
        let stores = self.options.last_store.zip(image.lineage.as_ref());
        let locator = LogLocator {
            directories: &self.directories,
            strays: &self.strays,
            is_startup,
            has_other_store: stores.is_some_and(|(last, lineage)| last != lineage.bootstrap_id),
        };
        let located =
            parallel_map(self.threads(), requests.iter().collect(), |it: &OpenRequest<'_>| {
                let (name, is_replicated) = (name_of(&it.state.id), it.state.replicas.len() > 1);
                locator.locate(it.key, &name, it.chosen.cloned(), is_replicated)
            });
        let (locations, departures): (Vec<_>, Vec<_>) = located.into_iter().unzip();
        self.disposer
            .delete_or_keep_as_strays(image, &departures.into_iter().flatten().collect::<Vec<_>>());
        let opener = Opener {
            me: self.options.me,
            directories: &self.directories,
            strays: &self.strays,
            copies: &self.copies,
            shared: &self.options.shared,
            threads: self.threads(),
            is_startup,
        };
        let opened = opener.open(requests, locations, &|| self.re_replication_budgets(size_of));
        // Record which log directories are still in use. If a failed directory comes back at the
        // next startup, its outdated logs then lose against the logs in these directories.
        if !is_startup && self.directories.unretired().count() < self.directories.len() {
            self.directories.record_log_dirs();
        }
        opened
    }

    fn re_replication_budgets(&self, size_of: &dyn Fn(PartitionId) -> u64) -> Vec<SpaceBudget> {
        let promised = self.bytes_needed_by_copies(size_of).into_iter().enumerate();
        promised.map(|(at, bytes)| self.health().re_replication_budget(at, bytes)).collect()
    }

    /// The disk space available for new replicas: that of the roomiest log directory that may
    /// receive one. A copy that is placed in a smaller one is deleted there, and placed again by its size.
    pub fn max_spare_bytes(&self, size_of: &dyn Fn(PartitionId) -> u64) -> Option<u64> {
        let budgets = self.re_replication_budgets(size_of);
        let candidates = self.directories.placement().re_replication_candidates();
        let roomy = budget::roomy_among(&budgets, candidates).into_iter();
        roomy.map(|at| budgets[at].spare_bytes()).max().flatten()
    }

    /// The space of all log directories that work. Blocks.
    pub fn total_space(&self) -> DiskSpace {
        let each =
            self.directories.healthy().filter_map(|(at, _)| self.health().disk_space(at).ok());
        each.fold(DiskSpace { total_bytes: 0, free_bytes: 0 }, |sum, it| DiskSpace {
            total_bytes: sum.total_bytes.saturating_add(it.total_bytes),
            free_bytes: sum.free_bytes.saturating_add(it.free_bytes),
        })
    }

    fn has_room_for_copies(&self, directory: usize, bytes: u64) -> bool {
        let mut budget = self.health().copy_space_budget(directory, LogCopyPurpose::Continue, 0);
        budget.try_reserve(bytes).is_ok()
            || mutants::active(Mutant::RepairWithoutSpace)
            || mutants::active(Mutant::CopyFillsDisk)
    }

    /// Whether a follower may append `bytes`. An incomplete copy may not use up its directory.
    pub fn admit_to_copy(&self, key: PartitionId, bytes: impl FnOnce() -> u64) -> bool {
        let directory = self.copies.is_running(key).then(|| self.directories.directory_of(key));
        let is_admitted =
            directory.flatten().is_none_or(|at| self.has_room_for_copies(at, bytes()));
        if !is_admitted {
            self.copies.set_refused(key, true);
        }
        is_admitted
    }

    /// Whether a replica that is catching up in this directory must be deleted, because the directory
    /// is nearly full or has refused the records of one since the last call. Blocks.
    pub fn is_crowded_by_copies(&self, directory: usize) -> bool {
        let copies = self.re_replications_in(directory);
        let refused = copies.iter().filter(|key| self.copies.set_refused(**key, false)).count();
        refused > 0 || !copies.is_empty() && !self.has_room_for_copies(directory, 0)
    }

    /// The disk space that the logs being re-replicated still need, by directory.
    fn bytes_needed_by_copies(&self, size_of: &dyn Fn(PartitionId) -> u64) -> Vec<u64> {
        let mut promised = vec![0u64; self.directories.len()];
        for (key, leader_bytes) in self.copies.running() {
            if let Some(at) = self.directories.directory_of(key) {
                let remaining_bytes = leader_bytes.saturating_sub(size_of(key));
                promised[at] = promised[at].saturating_add(remaining_bytes);
            }
        }
        promised
    }

    /// Starts the move of an open log to directory `to`, if it fits. `size_of` returns the size of
    /// an open log.
    pub fn begin_move(
        &self,
        key: PartitionId,
        id: &TopicPartition,
        to: usize,
        size_of: &dyn Fn(PartitionId) -> u64,
    ) -> Result<LogDirMove, MoveError> {
        let promised_bytes = self.bytes_needed_by_copies(size_of)[to];
        self.health()
            .copy_space_budget(to, LogCopyPurpose::Move, promised_bytes)
            .try_reserve(size_of(key))
            .inspect_err(|_| self.strays.ask_for_space())?;
        Ok(LogDirMove::begin(self.directories.clone(), key, id, to)?)
    }

    /// Removes a log from the directory placement, so that a move in progress cannot relocate it,
    /// and returns the index of its log directory. Call it before closing the log.
    pub fn remove_from_placement(&self, key: PartitionId) -> Option<usize> {
        self.directories.placement().remove(key)
    }

    /// Disposes of the logs of replicas that are no longer assigned to this broker.
    pub fn dispose_closed_logs(&self, image: &ClusterImage, closed: Vec<ClosedLog>) {
        let keys: BTreeSet<PartitionId> = closed.iter().map(|it| it.key).collect();
        let names: BTreeSet<PartitionName> = closed.iter().map(|it| name_of(&it.id)).collect();
        let departures: Vec<_> = closed.into_iter().map(ClosedLog::into_log_to_dispose).collect();
        self.disposer.delete_or_keep_as_strays(image, &departures);
        // Remove the checkpoint entries from all log directories, because another directory may
        // have a placeholder entry from a time when the log was missing.
        self.directories.remove_checkpoint_entries(&names);
        self.forget_replicas(&keys);
    }

    /// Disposes of the logs of offline replicas that are no longer assigned to this broker.
    /// [`Self::dispose_closed_logs`] does the same for replicas whose logs were open.
    pub fn dispose_offline_logs(
        &self,
        image: &ClusterImage,
        gone: &[(PartitionId, TopicPartition)],
    ) {
        let departures = self.directories.unretired().flat_map(|(at, directory)| {
            gone.iter().map(move |(_, id)| {
                LogToDispose::of_unopened(at, directory, name_of(id), StrayReason::Unassigned)
            })
        });
        self.disposer.delete_or_keep_as_strays(image, &departures.collect::<Vec<_>>());
        self.forget_replicas(&gone.iter().map(|(key, _)| *key).collect());
    }

    fn forget_replicas(&self, keys: &BTreeSet<PartitionId>) {
        self.directories.release_high_watermark_slots(|key| keys.contains(key));
        for key in keys {
            self.copies.remove(*key);
            self.directories.clear_lost(*key);
        }
    }

    /// Removes the marker file that flags a log as being re-replicated. Call it under the
    /// partition's lock, so that a concurrent move between log directories cannot copy the marker.
    /// Pass the result to [`Self::sync_directories_in_background`].
    pub fn complete_re_replication(&self, key: PartitionId, log: &Log) -> PathBuf {
        self.copies.remove(key);
        if let Err(error) = reserve::unmark_incomplete_replacement(log.directory()) {
            self.health().handle_write_error(&error);
        }
        log.directory().to_owned()
    }

    /// Makes the removal of re-replication marker files durable. This runs in the background, so
    /// that metadata updates do not wait for a busy disk. If a marker reappears after a power loss,
    /// the first metadata update removes it again.
    pub fn sync_directories_in_background(&self, paths: Vec<PathBuf>) {
        if paths.is_empty() {
            return;
        }
        let health = self.health().clone();
        drop(blocking::run(move || {
            for path in paths {
                // Ignore NotFound, because the log may have been moved or deleted meanwhile.
                if let Err(error) = partition_log::sync_directory(&path)
                    && error.source.kind() != io::ErrorKind::NotFound
                {
                    health.handle_write_error(&error);
                }
            }
        }));
    }

    /// The incomplete copies in a directory, those of the largest logs first.
    pub fn re_replications_in(&self, directory: usize) -> Vec<PartitionId> {
        let mut running = self.copies.running();
        running.sort_by_key(|(_, leader_bytes)| std::cmp::Reverse(*leader_bytes));
        let running = running.into_iter().map(|(key, _)| key);
        running.filter(|key| self.directories.directory_of(*key) == Some(directory)).collect()
    }

    /// Deletes a partly re-replicated log to free space, provided that it ends below offset
    /// `limit`. Returns the reason that the replica is offline afterwards, and the files that the
    /// caller must remove.
    pub fn abort_re_replication(
        &self,
        closed: ClosedLog,
        limit: i64,
    ) -> (OpenError, Option<DeletedLog>) {
        let ClosedLog { key, id, directory, log, .. } = closed;
        let is_below_limit = log.log_end_offset() < limit;
        drop(log);
        let directory = &self.directories[directory];
        let deleted = match is_below_limit {
            true => self.delete_partial_log(directory, key, name_of(&id)).map_err(OpenError::from),
            false => Err(OpenError::CaughtUp),
        };
        match deleted {
            Ok(files) => {
                mutants::mark_reached(RecoveryPath::CopyDropped);
                let deferral =
                    self.copies.back_off_after_drop(key, directory.path.clone(), monotonic_ms());
                tracing::error!("{id}: the replica is offline: {deferral}");
                (deferral.into(), Some(files))
            }
            Err(error) => {
                self.copies.request_open_retry();
                (error, None)
            }
        }
    }

    fn delete_partial_log(
        &self,
        directory: &LogDirectory,
        key: PartitionId,
        name: PartitionName,
    ) -> Result<DeletedLog, StorageError> {
        let (path, report) = (directory.path_of(&name), |error: &StorageError| {
            self.health().handle_write_error(error)
        });
        // Checkpoint the replica as waiting for disk space. Continue if the write fails, because
        // deleting the log is what frees a full disk, and the next periodic checkpoint writes the
        // entry.
        directory
            .update_checkpoints(|| vec![(name, CheckpointOffsets::UNCOPIED)])
            .inspect_err(report)
            .ok();
        let reason = partition_log::RemovalReason::Interrupted;
        let deleted =
            DeletedLog::rename_for_deletion(&path, Uuid::new_v4(), reason).inspect_err(report)?;
        directory.high_watermarks().free_slots(|it| *it == key).inspect_err(report).ok();
        Ok(deleted)
    }

    /// Stores the offsets that `logs` returns in the checkpoint files of a directory. The caller
    /// must hold [`Directories::lock_moves`].
    pub fn write_checkpoints(
        &self,
        directory: usize,
        logs: impl FnOnce() -> Vec<(PartitionName, CheckpointOffsets)>,
    ) -> Result<(), StorageError> {
        self.directories[directory].update_checkpoints(logs)
    }

    /// Writes the clean shutdown markers, after all logs have been closed.
    pub fn mark_clean_shutdown(&self, broker_epoch: i64, had_recovered: bool) {
        for (_, directory) in self.directories.healthy() {
            let epoch = match directory.clean_epoch {
                // Skip the clean shutdown marker: the logs still need recovery from the last crash.
                None if !had_recovered => continue,
                Some(last) if broker_epoch < 0 => last,
                _ => broker_epoch,
            };
            let synced = directory.high_watermarks().sync();
            if let Err(error) =
                synced.and_then(|()| checkpoint::mark_clean_shutdown(&directory.path, epoch))
            {
                tracing::error!("failed to write the clean shutdown file: {error}");
            }
        }
    }

    /// Lists the logs that are not open. May read the disk.
    pub fn inventory_unopened_logs_and_strays(&self) -> io::Result<Inventory> {
        let mut logs = Inventory::new();
        if !self.has_recovered() {
            inventory::add_unopened(&self.directories, &mut logs)?;
        }
        inventory::add_strays(self.strays.entries().into_iter().map(|it| it.stray), &mut logs);
        Ok(logs)
    }
}
