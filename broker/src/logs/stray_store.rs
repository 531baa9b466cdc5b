//! Manages the strays in this broker's log directories. A stray is a whole log, or the records cut
//! off by a truncation, that is kept on disk but not served.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use metadata::{TopicPartition, Uuid};
use mutants::RecoveryPath;
use partition_log::stray::{AppendStrayError, LogSummary, SuffixBackupPlan};
use partition_log::{DeletedLog, LogError, PartitionDirectoryKind, StorageError, stray};
use serde::{Deserialize, Serialize};
use strays::{Stray, StrayId, StrayReason};
use util::locks;

use super::budget::{LogCopyPurpose, NoSpace};
use super::checkpoints::{CheckpointOffsets, PartitionName};
use super::directories::Directories;
use super::placement::ReplicaKey;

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

/// The description of a stray, with what is needed to reopen it. It is stored in the stray's
/// directory.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StrayEntry {
    pub stray: Stray,
    /// If this entry holds only the records removed by a truncation, the leader epoch of the record
    /// just before them. `None` for a whole log.
    pub(super) previous_epoch: Option<i32>,
    pub(super) is_held: bool,
    recovery_point: i64,
    cleaned_offset: Option<i64>,
    #[serde(skip)]
    pub(super) path: PathBuf,
}

impl StrayEntry {
    fn new(
        path: PathBuf,
        (topic, partition): PartitionName,
        topic_id: Option<Uuid>,
        reason: StrayReason,
        summary: LogSummary,
        checkpointed: CheckpointOffsets,
    ) -> Self {
        let stray = Stray {
            name: path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
            log_dir: path.parent().unwrap_or(&path).display().to_string(),
            topic,
            partition,
            topic_id,
            reason,
            start_offset: summary.start_offset.max(checkpointed.log_start_offset),
            end_offset: summary.end_offset,
            last_epoch: summary.last_epoch,
            high_watermark: checkpointed.high_watermark,
            size_bytes: summary.size_bytes,
        };
        let CheckpointOffsets { recovery_point, cleaned_offset, .. } = checkpointed;
        Self {
            stray,
            previous_epoch: None,
            is_held: summary.is_held,
            recovery_point,
            cleaned_offset,
            path,
        }
    }

    /// Reads the stray at `path`. Ignores its description file if the directory name recorded there
    /// is not `name`, which means that the directory was renamed by hand or by another release.
    fn read(path: PathBuf, name: &str) -> Option<Self> {
        let PartitionDirectoryKind::Partition { topic, partition } =
            PartitionDirectoryKind::parse(name.strip_suffix("-stray")?.rsplit_once('.')?.0)?
        else {
            return None;
        };
        let topic_id = partition_log::topic_id_of(&path).ok().flatten();
        let description = stray::read_stray_metadata(&path).ok().flatten();
        let description = description.map(|it| serde_json::from_slice::<Self>(&it).ok());
        // Check whether the directory may hold only the records removed by a truncation, because
        // those must not be restored as a whole log.
        let may_be_suffix = description
            .as_ref()
            .is_some_and(|it| it.as_ref().is_none_or(|it| it.previous_epoch.is_some()));
        if let Some(entry) = description.flatten()
            && entry.stray.name == name
            && entry.stray.start_offset <= entry.stray.end_offset
        {
            let log_dir = path.parent()?.display().to_string();
            return Some(Self {
                stray: Stray { log_dir, topic_id, partition, ..entry.stray },
                path,
                ..entry
            });
        }
        let summary = LogSummary::read(&path).unwrap_or_default();
        let reason = if may_be_suffix && summary.start_offset > 0 {
            StrayReason::Truncated
        } else {
            StrayReason::Unknown
        };
        Some(Self::new(
            path,
            (topic, partition),
            topic_id,
            reason,
            summary,
            CheckpointOffsets::without_checkpoint(&summary),
        ))
    }

    /// Rereads the topic id and offsets of a stray whose files were unreadable before. Returns the
    /// updated entry, or `None` if nothing changed.
    fn reread_if_incomplete(&self) -> Option<Self> {
        let may_be_unread = self.is_held || self.stray.reason != StrayReason::Unassigned;
        let summary = (self.stray.size_bytes == 0 && may_be_unread)
            .then(|| LogSummary::read(&self.path).ok().filter(|it| it.size_bytes > 0))
            .flatten();
        let topic_id =
            self.stray.topic_id.or_else(|| partition_log::topic_id_of(&self.path).ok()?);
        if summary.is_none() && topic_id == self.stray.topic_id {
            return None;
        }
        let mut stray = Stray { topic_id, ..self.stray.clone() };
        if let Some(LogSummary { start_offset, end_offset, last_epoch, size_bytes, .. }) = summary {
            let start_offset = start_offset.max(stray.start_offset);
            stray = Stray { start_offset, end_offset, last_epoch, size_bytes, ..stray };
        }
        let is_held = self.is_held || summary.is_some_and(|it| it.is_held);
        Some(Self { stray, is_held, ..self.clone() })
    }

    /// Whether this entry holds only the records removed by a truncation, instead of a whole log.
    pub fn is_suffix(&self) -> bool {
        self.previous_epoch.is_some()
    }

    /// The checkpoint offsets to use when this stray is reopened as a replica's log.
    pub(super) fn checkpointed(&self) -> CheckpointOffsets {
        CheckpointOffsets {
            high_watermark: self.stray.high_watermark,
            recovery_point: self.recovery_point,
            log_start_offset: self.stray.start_offset,
            cleaned_offset: self.cleaned_offset,
        }
    }

    fn encode_description(&self) -> Vec<u8> {
        serde_json::to_vec_pretty(self).expect("plain data is valid JSON")
    }
}

pub struct StrayStore {
    directories: Arc<Directories>,
    /// The strays by id. They are read from disk when first needed.
    entries: OnceLock<Mutex<BTreeMap<StrayId, StrayEntry>>>,
}

impl StrayStore {
    pub(super) fn new(directories: Arc<Directories>) -> Self {
        Self { directories, entries: OnceLock::new() }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<StrayId, StrayEntry>> {
        let scan = || {
            let entries = self.directories.iter().map(|it| &it.path).flat_map(|log_dir| {
                names_in(log_dir)
                    .into_iter()
                    .filter_map(|name| StrayEntry::read(log_dir.join(&name), &name))
            });
            Mutex::new(entries.map(|entry| (entry.stray.id(), entry)).collect())
        };
        locks::strict::lock(self.entries.get_or_init(scan))
    }

    /// Lists the strays, except those that were removed by hand.
    pub fn list(&self) -> Vec<Stray> {
        let all = self.filter_map(|entry| Some(entry.clone()));
        all.into_iter().filter(|it| it.path.exists()).map(|it| self.refresh_entry(it)).collect()
    }

    fn refresh_entry(&self, entry: StrayEntry) -> Stray {
        let Some(completed) = entry.reread_if_incomplete() else { return entry.stray };
        let mut entries = self.lock();
        // Store the updated entry only if no other thread changed it while its files were being
        // read without the lock.
        if entries.get(&entry.stray.id()).is_some_and(|it| it.stray == entry.stray) {
            entries.remove(&entry.stray.id());
            entries.insert(completed.stray.id(), completed.clone());
        }
        completed.stray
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
    pub(super) fn auto_restorable(&self, (topic_id, partition): ReplicaKey) -> Vec<StrayEntry> {
        let first = StrayId { topic_id: Some(topic_id), partition, ..StrayId::default() };
        let mut found: Vec<StrayEntry> = self
            .lock()
            .range(first..)
            .take_while(|(id, _)| (id.topic_id, id.partition) == (Some(topic_id), partition))
            .filter(|(_, it)| it.stray.reason.is_auto_restored() && it.path.is_dir())
            .map(|(_, it)| it.clone())
            .collect();
        found.sort_by_key(|it| (it.stray.last_epoch, it.stray.end_offset));
        found
    }

    /// The log at `path` must be closed.
    pub(super) fn rename_to_stray(
        &self,
        path: &Path,
        name: PartitionName,
        reason: StrayReason,
        summary: LogSummary,
        checkpointed: CheckpointOffsets,
    ) -> Result<(), StorageError> {
        let topic_id = partition_log::topic_id_of(path).ok().flatten();
        let entry = StrayEntry::new(
            stray::path_for(path, Uuid::new_v4()),
            name,
            topic_id,
            reason,
            summary,
            checkpointed,
        );
        // Only warn if the description file cannot be written. The directory must be renamed
        // anyway, so that a full disk or a corrupt directory does not block a new log of the same
        // name.
        if let Err(error) = stray::write_stray_metadata(path, &entry.encode_description()) {
            tracing::warn!("failed to record why {} becomes a stray: {error}", path.display());
        }
        stray::rename_durably(path, &entry.path)?;
        self.add(entry);
        Ok(())
    }

    /// Checks that the log directory which contains `path` has `bytes` free.
    pub(super) fn check_space(&self, path: &Path, bytes: u64) -> Result<(), StrayError> {
        let health = self.directories.health();
        if let Some(at) = health.directory_containing(path) {
            health.copy_space_budget(at, LogCopyPurpose::Stray, 0).try_reserve(bytes)?;
        }
        Ok(())
    }

    /// Copies the end of an open log to a new stray, if the disk has space.
    pub fn save_log_suffix_as_stray(
        &self,
        id: &TopicPartition,
        topic_id: Uuid,
        copy: &SuffixBackupPlan,
        high_watermark: i64,
    ) -> Result<(), StrayError> {
        self.check_space(&copy.directory, copy.summary.size_bytes)?;
        let unique = Uuid::new_v4();
        let path = stray::path_for(&copy.directory, unique);
        let checkpointed = CheckpointOffsets {
            high_watermark,
            recovery_point: copy.summary.end_offset,
            ..CheckpointOffsets::default()
        };
        let name = (id.topic.to_string(), id.partition);
        let mut entry = StrayEntry::new(
            path,
            name,
            Some(topic_id),
            StrayReason::Truncated,
            copy.summary,
            checkpointed,
        );
        entry.previous_epoch = copy.previous_epoch;
        copy.execute(unique, &entry.encode_description())?;
        mutants::mark_reached(RecoveryPath::SuffixKeptAsStray);
        self.add(entry);
        Ok(())
    }

    fn add(&self, entry: StrayEntry) {
        let Stray { topic, partition, start_offset, end_offset, reason, .. } = &entry.stray;
        tracing::warn!(
            "{topic}-{partition}: keeping offsets [{start_offset}, {end_offset}) as stray {} ({reason}); \
             see `janus strays list`",
            entry.path.display()
        );
        self.lock().insert(entry.stray.id(), entry);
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

    pub(super) fn delete(
        &self,
        entry: &StrayEntry,
        reason: partition_log::RemovalReason,
    ) -> Result<(), StorageError> {
        if entry.path.exists() {
            remove_files_in_background(DeletedLog::rename_for_deletion(
                &entry.path,
                Uuid::new_v4(),
                reason,
            )?);
        }
        self.lock().remove(&entry.stray.id());
        Ok(())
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
