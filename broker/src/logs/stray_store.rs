//! Manages the whole logs and truncated parts that this broker keeps on disk but does not serve.
//! Those that it expects to delete by itself are *retired*. The others are *strays*.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use kafka::PartitionId;
use metadata::{ClusterImage, TopicPartition, Uuid};
use mutants::RecoveryPath;
use partition_log::stray::{AppendStrayError, LogSummary, SuffixBackupPlan};
use partition_log::{DeletedLog, LogError, SharedLogResources, StorageError, stray};
use strays::{Stray, StrayId, StrayReason};
use tokio::sync::Notify;
use util::locks;

use super::budget::{LogCopyPurpose, NoSpace};
use super::checkpoints::{CheckpointOffsets, PartitionName};
use super::directories::Directories;
use super::stray_entry::StrayEntry;

#[derive(Debug, thiserror::Error)]
pub enum StrayError {
    #[error("no such stray; see `janus strays list`")]
    NotFound,
    #[error(
        "the stray starts at offset {0} and does not continue this broker's log; restore the stray \
         that ends there first, or restore into a new topic with --as"
    )]
    NoContinuation(i64),
    #[error("cannot copy the records: {0}; free space in that directory")]
    NoSpace(#[from] NoSpace),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Splice(#[from] AppendStrayError),
}

pub struct StrayStore {
    directories: Arc<Directories>,
    shared: Arc<SharedLogResources>,
    added: Notify,
    is_space_wanted: AtomicBool,
    /// The strays by id. They are read from disk when first needed.
    entries: OnceLock<Mutex<BTreeMap<StrayId, StrayEntry>>>,
}

impl StrayStore {
    pub(super) fn new(directories: Arc<Directories>, shared: Arc<SharedLogResources>) -> Self {
        let (added, is_space_wanted) = (Notify::new(), AtomicBool::new(false));
        Self { directories, shared, added, is_space_wanted, entries: OnceLock::new() }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<StrayId, StrayEntry>> {
        let scan = || {
            let entries = self.directories.iter().map(|it| &it.path).flat_map(|log_dir| {
                names_in(log_dir)
                    .into_iter()
                    .filter_map(|name| StrayEntry::read(log_dir.join(name)))
            });
            Mutex::new(entries.map(|entry| (entry.stray.id(), entry)).collect())
        };
        locks::strict::lock(self.entries.get_or_init(scan))
    }

    /// Takes over what logs have retired since the last call. Blocks.
    fn adopt_retired_parts(&self) {
        for entry in self.shared.take_retired().into_iter().filter_map(StrayEntry::read) {
            // Without the full description, the next start would have to scan the records again.
            write_description(&entry.path, &entry).ok();
            self.add(entry);
        }
    }

    pub fn has_work(&self) -> bool {
        self.shared.has_retired() || !self.lock().is_empty()
    }

    /// Returns when an entry was added since the last call.
    pub async fn added(&self) {
        self.added.notified().await;
    }

    /// Lists all entries, except those that were removed by hand. Blocks.
    pub fn entries(&self) -> Vec<StrayEntry> {
        self.adopt_retired_parts();
        let all = self.filter_map(|entry| Some(entry.clone()));
        all.into_iter().filter(|it| it.path.exists()).map(|it| self.refresh_entry(it)).collect()
    }

    /// This works before any metadata has arrived. Blocks.
    pub fn strays_and_retired(&self, image: &ClusterImage) -> (Vec<Stray>, Vec<Stray>) {
        let (mut strays, mut retired) = (Vec::new(), Vec::new());
        for entry in self.entries() {
            if entry.is_retired(image) { &mut retired } else { &mut strays }.push(entry.stray);
        }
        (strays, retired)
    }

    /// The entries of one partition. Blocks.
    pub fn of_partition(&self, key: PartitionId) -> Vec<StrayEntry> {
        self.adopt_retired_parts();
        // The topic id of an entry is unknown while its files cannot be read.
        for entry in self.filter_map(|it| it.stray.topic_id.is_none().then(|| it.clone())) {
            self.refresh_entry(entry);
        }
        self.with_key(key)
    }

    fn with_key(&self, (topic_id, partition): PartitionId) -> Vec<StrayEntry> {
        let first = StrayId { topic_id: Some(topic_id), partition, ..StrayId::default() };
        let entries = self.lock();
        let own = entries
            .range(first..)
            .take_while(|(id, _)| (id.topic_id, id.partition) == (Some(topic_id), partition));
        own.map(|(_, it)| it.clone()).collect()
    }

    fn refresh_entry(&self, entry: StrayEntry) -> StrayEntry {
        let Some(completed) = entry.reread_if_incomplete() else { return entry };
        self.replace_unless_changed(&entry, completed.clone());
        completed
    }

    /// Stores what was read from an entry's files without the lock.
    fn replace_unless_changed(&self, before: &StrayEntry, after: StrayEntry) {
        let mut entries = self.lock();
        let is_same =
            |it: &StrayEntry| it.stray == before.stray && it.is_expected == before.is_expected;
        if entries.get(&before.stray.id()).is_some_and(is_same) {
            entries.remove(&before.stray.id());
            entries.insert(after.stray.id(), after);
        }
    }

    /// The header of an entry's last batch, if it is intact. Blocks.
    pub fn last_header(&self, entry: &StrayEntry) -> Option<Vec<u8>> {
        let mut read = entry.clone();
        let header = read.last_header();
        self.replace_unless_changed(entry, read);
        header
    }

    /// Whether this broker keeps a non-empty stray of the partition that it would serve again if
    /// the topic were restored.
    pub fn has_auto_restorable(&self, topic: &str, partition: i32) -> bool {
        self.lock().values().any(|StrayEntry { stray, path, .. }| {
            (&*stray.topic, stray.partition) == (topic, partition)
                && stray.reason.is_auto_restored()
                && stray.start_offset < stray.end_offset
                && path.is_dir()
        })
    }

    /// Stops tracking the strays in a failed log directory.
    pub(super) fn forget_directory(&self, log_dir: &Path) {
        self.lock().retain(|_, it| it.path.parent() != Some(log_dir));
    }

    pub(super) fn filter_map<T>(&self, select: impl FnMut(&StrayEntry) -> Option<T>) -> Vec<T> {
        self.lock().values().filter_map(select).collect()
    }

    pub fn get(&self, id: &StrayId) -> Result<StrayEntry, StrayError> {
        self.lock().get(id).filter(|it| it.path.exists()).cloned().ok_or(StrayError::NotFound)
    }

    /// The partition's strays that may be served again, the most complete one last.
    pub(super) fn auto_restorable(&self, key: PartitionId) -> Vec<StrayEntry> {
        let mut found = self.with_key(key);
        found.retain(|it| it.stray.reason.is_auto_restored() && it.path.is_dir());
        found.sort_by_key(|it| (it.stray.last_epoch, it.stray.end_offset));
        found
    }

    /// The log at `path` must be closed. `is_expected` says that it was reassigned. That needs no
    /// sync, because the next start would retire it again.
    pub(super) fn rename_to_stray(
        &self,
        path: &Path,
        name: PartitionName,
        reason: StrayReason,
        summary: LogSummary,
        checkpointed: CheckpointOffsets,
        is_expected: bool,
    ) -> Result<(), StorageError> {
        let topic_id = partition_log::topic_id_of(path).ok().flatten();
        let mut entry = StrayEntry::new(
            stray::path_for(path, Uuid::new_v4()),
            name,
            topic_id,
            reason,
            summary,
            checkpointed,
        );
        entry.is_expected = is_expected;
        // Only warn if the description file cannot be written. The directory must be renamed
        // anyway, so that a full disk or a corrupt directory does not block a new log of the same
        // name.
        if let Err(error) = write_description(path, &entry) {
            tracing::warn!("failed to record why {} becomes a stray: {error}", path.display());
        }
        let rename = if is_expected { stray::rename } else { stray::rename_durably };
        rename(path, &entry.path)?;
        self.add(entry);
        Ok(())
    }

    /// Checks that the log directory which contains `path` has `bytes` free.
    pub(super) fn check_space(&self, path: &Path, bytes: u64) -> Result<(), StrayError> {
        let health = self.directories.health();
        if let Some(at) = health.directory_containing(path) {
            let mut budget = health.copy_space_budget(at, LogCopyPurpose::Stray, 0);
            budget.try_reserve(bytes).inspect_err(|_| self.ask_for_space())?;
        }
        Ok(())
    }

    /// Has the spare logs deleted, because a copy of records did not fit.
    pub(super) fn ask_for_space(&self) {
        self.is_space_wanted.store(true, Ordering::Relaxed);
    }

    /// Whether a copy of records did not fit since the last call.
    pub fn take_space_request(&self) -> bool {
        self.is_space_wanted.swap(false, Ordering::Relaxed)
    }

    pub fn set_spare(&self, id: &StrayId, is_spare: bool) {
        self.lock().get_mut(id).into_iter().for_each(|it| it.is_spare = is_spare);
    }

    /// The retired logs whose records were never committed, oldest first.
    pub fn spare(&self) -> Vec<StrayEntry> {
        let mut spare = self.filter_map(|it| (it.is_expected && it.is_spare).then(|| it.clone()));
        spare.sort_by_key(|it| it.retired_ms);
        spare
    }

    /// Copies the end of an open log to a new stray, if the disk has space.
    pub fn save_log_suffix_as_stray(
        &self,
        id: &TopicPartition,
        topic_id: Uuid,
        copy: &SuffixBackupPlan,
        high_watermark: i64,
    ) -> Result<(), StrayError> {
        self.save_suffix((id.topic.to_string(), id.partition), Some(topic_id), copy, |entry| {
            entry.stray.high_watermark = high_watermark;
        })?;
        mutants::mark_reached(RecoveryPath::SuffixKeptAsStray);
        Ok(())
    }

    /// Copies the records of a whole log from `offset` on to an entry of their own. The record
    /// before them has the leader epoch `previous_epoch`.
    pub fn retire_tail(
        &self,
        log: &StrayEntry,
        offset: i64,
        previous_epoch: Option<i32>,
    ) -> Result<(), StrayError> {
        let copy = SuffixBackupPlan::of_closed_log(&log.path, offset, previous_epoch)?;
        let name = (log.stray.topic.clone(), log.stray.partition);
        self.save_suffix(name, log.stray.topic_id, &copy, |entry| {
            (entry.retired_ms, entry.is_expected) = (log.retired_ms, true);
        })
    }

    fn save_suffix(
        &self,
        name: PartitionName,
        topic_id: Option<Uuid>,
        copy: &SuffixBackupPlan,
        complete: impl FnOnce(&mut StrayEntry),
    ) -> Result<(), StrayError> {
        self.check_space(&copy.directory, copy.summary.size_bytes)?;
        let unique = Uuid::new_v4();
        let path = stray::path_for(&copy.directory, unique);
        let checkpointed =
            CheckpointOffsets { recovery_point: copy.summary.end_offset, ..Default::default() };
        let mut entry = StrayEntry::new(
            path,
            name,
            topic_id,
            StrayReason::Truncated,
            copy.summary,
            checkpointed,
        );
        entry.previous_epoch = copy.previous_epoch;
        complete(&mut entry);
        copy.execute(unique, &entry.encode_description())?;
        self.add(entry);
        Ok(())
    }

    fn add(&self, entry: StrayEntry) {
        announce(&entry);
        self.lock().insert(entry.stray.id(), entry);
        self.added.notify_one();
    }

    /// Makes a retired log a stray, because its partition lacks some of its committed records.
    pub fn mark_unexpected(&self, entry: &StrayEntry) -> Result<(), StrayError> {
        match self.get(&entry.stray.id()) {
            Ok(entry) if entry.is_expected => Ok(self.update(entry, |entry| {
                entry.is_expected = false;
                announce(entry);
            })?),
            _ => Ok(()),
        }
    }

    /// Moves a stray to `path`, where it becomes a replica's log again.
    pub(super) fn restore_as_log(
        &self,
        entry: &StrayEntry,
        path: &Path,
    ) -> Result<(), StorageError> {
        stray::rename_durably(&entry.path, path)?;
        self.lock().remove(&entry.stray.id());
        mutants::mark_reached(RecoveryPath::StrayReturned);
        tracing::info!("restored stray {} as {}", entry.stray.name, path.display());
        stray::remove_stray_metadata(path)
    }

    /// Gives a stray this topic name and id, so that it is served once that topic's partition is
    /// assigned to this broker.
    pub fn assign_to_topic(
        &self,
        id: &StrayId,
        topic: String,
        topic_id: Uuid,
    ) -> Result<(), StrayError> {
        Ok(self.update(self.get(id)?, |entry| {
            (entry.stray.topic, entry.stray.topic_id) = (topic, Some(topic_id));
            (entry.stray.reason, entry.previous_epoch) = (StrayReason::Unassigned, None);
            (entry.retired_ms, entry.is_expected) = (None, false);
        })?)
    }

    pub fn delete_for_operator(&self, id: &StrayId) -> Result<(), StrayError> {
        Ok(self.delete(&self.get(id)?, partition_log::RemovalReason::Operator)?)
    }

    /// Applies `change` to the entry of a stray, and writes the entry to disk. Also rewrites the
    /// log's topic id if that changed.
    pub(super) fn update(
        &self,
        mut entry: StrayEntry,
        change: impl FnOnce(&mut StrayEntry),
    ) -> Result<(), StorageError> {
        let before = entry.stray.id();
        change(&mut entry);
        if let Some(topic_id) = entry.stray.topic_id.filter(|it| before.topic_id != Some(*it)) {
            stray::write_topic_id(&entry.path, topic_id)?;
        }
        stray::write_stray_metadata(&entry.path, &entry.encode_description())?;
        let mut entries = self.lock();
        entries.remove(&before);
        entries.insert(entry.stray.id(), entry);
        Ok(())
    }

    pub fn delete(
        &self,
        entry: &StrayEntry,
        reason: partition_log::RemovalReason,
    ) -> Result<(), StorageError> {
        self.take_for_deletion(entry, reason)?.into_iter().for_each(remove_files_in_background);
        Ok(())
    }

    /// Like [`Self::delete`], for a caller that must know when the space is free.
    pub fn take_for_deletion(
        &self,
        entry: &StrayEntry,
        reason: partition_log::RemovalReason,
    ) -> Result<Option<DeletedLog>, StorageError> {
        let rename = || DeletedLog::rename_for_deletion(&entry.path, Uuid::new_v4(), reason);
        let deleted = entry.path.exists().then(rename).transpose()?;
        self.lock().remove(&entry.stray.id());
        Ok(deleted)
    }
}

/// Only a stray is worth a sync.
fn write_description(directory: &Path, entry: &StrayEntry) -> Result<(), StorageError> {
    match entry.is_expected {
        true => stray::write_unsynced_metadata(directory, &entry.encode_description()),
        false => stray::write_stray_metadata(directory, &entry.encode_description()),
    }
}

fn announce(entry: &StrayEntry) {
    let Stray { topic, partition, start_offset, end_offset, reason, .. } = &entry.stray;
    let (offsets, path) = (format!("[{start_offset}, {end_offset})"), entry.path.display());
    match entry.is_expected {
        true => tracing::info!("{topic}-{partition}: retired offsets {offsets} to {path}"),
        false => tracing::warn!(
            "{topic}-{partition}: keeping offsets {offsets} as stray {path} ({reason}); see `janus \
             strays list`"
        ),
    }
}

/// The names in a log directory, sorted.
pub(super) fn names_in(log_dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(log_dir)
        .inspect_err(|error| tracing::error!("failed to list {}: {error}", log_dir.display()));
    let entries = entries.into_iter().flatten().flatten();
    let mut names: Vec<String> =
        entries.filter_map(|it| it.file_name().into_string().ok()).collect();
    names.sort_unstable();
    names
}

/// Removes a deleted log's files in the background, because large files take long to remove.
pub(super) fn remove_files_in_background(deleted: DeletedLog) {
    drop(crate::blocking::run(move || {
        if let Err(error) = deleted.remove() {
            tracing::error!("failed to remove a deleted log: {error}");
        }
    }));
}
