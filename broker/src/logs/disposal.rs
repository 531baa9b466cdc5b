//! Disposes of logs that this broker no longer serves. A log is deleted if its topic provably was.
//! Otherwise it stays on disk, as a retired log or a stray.
//!
//! A topic's absence from the metadata proves nothing, because the store may have been replaced.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

use kafka::PartitionId;
use metadata::{ClusterImage, Record, TopicPartition, Uuid};
use mutants::Mutant;
use partition_log::stray::LogSummary;
use partition_log::{DeletedLog, Log, PartitionDirectoryKind, StorageError, stray};
use replica_state::DeletionProofIndex;
use strays::StrayReason;
use util::locks;

use super::checkpoints::{CheckpointOffsets, LogDirectory, PartitionName, name_of};
use super::directories::Directories;
use super::stray_entry::StrayEntry;
use super::stray_store::{StrayStore, names_in, remove_files_in_background};

/// The log of a replica that was taken out of service.
pub struct ClosedLog {
    pub key: PartitionId,
    pub id: TopicPartition,
    /// The index of the log directory that contains the log.
    pub directory: usize,
    pub log: Log,
    pub high_watermark: i64,
}

impl ClosedLog {
    pub(super) fn into_log_to_dispose(self) -> LogToDispose {
        LogToDispose {
            directory: self.directory,
            name: name_of(&self.id),
            reason: StrayReason::Unassigned,
            checkpointed: Some(CheckpointOffsets::of(&self.log, self.high_watermark)),
            summary: Some(self.log.summary()),
        }
    }
}

/// The directory of a closed log that must be deleted, or renamed to a stray.
pub(super) struct LogToDispose {
    /// The index of the log directory that contains the log.
    directory: usize,
    name: PartitionName,
    /// The reason to record if the log is kept on disk instead of being deleted.
    reason: StrayReason,
    checkpointed: Option<CheckpointOffsets>,
    /// The log's offset range, last leader epoch and size. `None` if the log was never opened.
    summary: Option<LogSummary>,
}

impl LogToDispose {
    /// Describes a log to dispose of that was never opened. `at` is the index of `directory`.
    pub(super) fn of_unopened(
        at: usize,
        directory: &LogDirectory,
        name: PartitionName,
        reason: StrayReason,
    ) -> Self {
        let checkpointed = directory.checkpointed_offsets(&name);
        Self { directory: at, name, reason, checkpointed, summary: None }
    }
}

pub struct LogDisposer {
    directories: Arc<Directories>,
    strays: Arc<StrayStore>,
    proofs: Mutex<DeletionProofIndex>,
}

impl LogDisposer {
    pub(super) fn new(directories: Arc<Directories>, strays: Arc<StrayStore>) -> Self {
        Self { directories, strays, proofs: Mutex::default() }
    }

    fn proofs(&self) -> MutexGuard<'_, DeletionProofIndex> {
        locks::strict::lock(&self.proofs)
    }

    pub fn last_unclean_election_epoch(&self, (topic_id, partition): PartitionId) -> Option<i32> {
        self.proofs().last_unclean_election_epoch(topic_id, partition)
    }

    /// Collects the evidence in a metadata update that allows logs to be deleted. Call it before
    /// the update is applied. `is_incremental` says that it continues the previous update's stream.
    pub fn record_evidence(&self, image: &ClusterImage, records: &[Record], is_incremental: bool) {
        let mut proofs = self.proofs();
        // Rebuild the index of deletion records from the image if it is too large, or if a new
        // metadata stream has started. A disaster recovery of the metadata may have undone
        // deletions that the previous controller reported.
        if !is_incremental || proofs.needs_rebuild() {
            *proofs = DeletionProofIndex::of(image);
        }
        for record in records {
            if let Record::DeletionProof(proof) = record {
                proofs.add(proof);
            }
        }
    }

    /// Deletes each log in `departures`, or renames it to a stray. If that fails, the log's
    /// directory stays in place and blocks a new log of the same name.
    pub(super) fn delete_or_keep_as_strays(
        &self,
        image: &ClusterImage,
        departures: &[LogToDispose],
    ) {
        for (at, directory) in self.directories.iter().enumerate() {
            let here = || departures.iter().filter(|it| it.directory == at);
            let names: BTreeSet<&PartitionName> = here().map(|it| &it.name).collect();
            // Remove the checkpoint entries before the logs, so that they cannot apply to a future
            // topic of the same name. Continue if that fails, because deleting the logs is what
            // frees a full disk.
            if !names.is_empty()
                && let Err(error) = directory.remove_entries(|name| names.contains(name))
            {
                self.directories.health().handle_write_error(&error);
            }
            for departure in here() {
                if let Err(error) = self.delete_or_keep_as_stray(image, departure) {
                    tracing::error!("failed to take a log out of service: {error}");
                }
            }
        }
    }

    fn delete_or_keep_as_stray(
        &self,
        image: &ClusterImage,
        departure: &LogToDispose,
    ) -> Result<(), StorageError> {
        let LogToDispose { directory, name, reason, checkpointed, summary } = departure;
        let path = self.directories[*directory].path_of(name);
        if !path.exists() {
            return Ok(());
        }
        let delete = |reason| {
            DeletedLog::rename_for_deletion(&path, Uuid::new_v4(), reason)
                .map(remove_files_in_background)
        };
        let unassigned = partition_log::topic_id_of(&path)
            .ok()
            .flatten()
            .filter(|_| *reason == StrayReason::Unassigned);
        match unassigned {
            Some(id) if self.proofs().is_topic_proven_deleted(image, id) => {
                return delete(partition_log::RemovalReason::TopicDeleted);
            }
            // Delete an empty log. If its topic may have been lost from the metadata (`unassigned`
            // is set), keep the log instead, as evidence that the partition existed.
            None if stray::is_never_written(&path) => {
                return delete(partition_log::RemovalReason::Empty);
            }
            _ => {}
        }
        let topic = unassigned.and_then(|id| image.topic_by_id(&id));
        let is_reassigned = topic.is_some_and(|it| image.partition(&it.name, name.1).is_some());
        if is_reassigned
            && (stray::is_never_written(&path) || mutants::active(Mutant::DeleteOnRemoval))
        {
            return delete(partition_log::RemovalReason::Reassigned);
        }
        let summary = summary.unwrap_or_else(|| LogSummary::read(&path).unwrap_or_default());
        let recorded = unassigned.and_then(|id| {
            self.directories[*directory]
                .high_watermarks()
                .high_watermark_of_closed_log((id, name.1), summary.last_epoch)
        });
        let mut checkpointed =
            checkpointed.unwrap_or(CheckpointOffsets::without_checkpoint(&summary));
        checkpointed.high_watermark =
            checkpointed.high_watermark.max(recorded.unwrap_or(0)).min(summary.end_offset);
        let name = name.clone();
        self.strays.rename_to_stray(&path, name, *reason, summary, checkpointed, is_reassigned)
    }

    pub fn is_of_deleted_topic(&self, image: &ClusterImage, entry: &StrayEntry) -> bool {
        entry.stray.topic_id.is_some_and(|id| self.proofs().is_topic_proven_deleted(image, id))
    }

    /// Deletes the retired logs and strays of deleted topics.
    pub fn delete_proven_strays(&self, image: &ClusterImage) {
        let proven =
            self.strays.filter_map(|it| self.is_of_deleted_topic(image, it).then(|| it.clone()));
        for entry in proven {
            if let Err(error) =
                self.strays.delete(&entry, partition_log::RemovalReason::TopicDeleted)
            {
                tracing::error!("failed to delete a stray: {error}");
            }
        }
    }

    /// At startup: disposes of every log that is not `assigned`, and finishes interrupted
    /// deletions.
    pub(super) fn clean_up_unassigned_logs(
        &self,
        image: &ClusterImage,
        assigned: &BTreeSet<PartitionName>,
    ) {
        let mut departures = Vec::new();
        for (at, directory) in self.directories.iter().enumerate() {
            for file in names_in(&directory.path) {
                let path = directory.path.join(&file);
                match PartitionDirectoryKind::parse(&file) {
                    Some(PartitionDirectoryKind::Partition { topic, partition }) => {
                        let name = (topic, partition);
                        if !assigned.contains(&name) && path.is_dir() {
                            let reason = StrayReason::Unassigned;
                            departures.push(LogToDispose::of_unopened(at, directory, name, reason));
                        }
                    }
                    Some(PartitionDirectoryKind::Deleted) if path.is_dir() => {
                        remove_files_in_background(DeletedLog::from_renamed_directory(path))
                    }
                    _ => {}
                }
            }
            if let Err(error) = directory.remove_entries(|name| !assigned.contains(name)) {
                self.directories.health().handle_write_error(&error);
            }
        }
        self.delete_or_keep_as_strays(image, &departures);
    }
}
