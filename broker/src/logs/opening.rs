//! Opens the logs of replicas.
//!
//! ```text
//!  new      nothing was written here          starts with an empty log
//!  open     the log is complete               serves
//!  corrupt  a record is unreadable            serves the rest, and is repaired
//!  offline  the log is lost or does not open  serves nothing, and is retried every few seconds
//! ```
//!
//! A leader with an empty log in place of a lost one would reuse offsets. So a replica in the ISR
//! or the ELR, which may be elected, never gets an empty log for one that is lost or does not open.
//! Any other replica is fetched again from its leader, and its old directory is kept unserved.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use kafka::PartitionId;
use metadata::{BrokerId, TopicPartition, Uuid};
use mutants::{Mutant, RecoveryPath};
use partition_log::stray::{self, LogSummary};
use partition_log::{
    DeletedLog, HighWatermarkSlot, Log, LogConfig, LogError, RecoveryOptions, Replaceability,
    SharedLogResources, StorageError, reserve,
};
use strays::StrayReason;

use super::budget::{self, SpaceBudget};
use super::checkpoints::{CheckpointOffsets, PartitionName, name_of};
use super::copies::{ReReplicationDeferral, ReReplications};
use super::directories::Directories;
use super::locating::LogSearchResult;
use super::stray_entry::StrayEntry;
use super::stray_store::{StrayStore, remove_files_in_background};
use crate::blocking::parallel_map;
use crate::clock::{monotonic_ms, now_ms};

/// Why a replica is offline.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(
        "its directory is missing from log.dirs and may have contained committed records; put it \
         back and restart this broker, or start the brokers of the other replicas; if the partition \
         stays offline, continue with `janus mode recover --accept-data-loss`"
    )]
    Lost,
    #[error(
        "log directory {} has failed; repair its disk and restart this broker, or, if no other \
         replica has the records, continue without them with `janus mode recover --accept-data-loss`",
        .0.display()
    )]
    DirectoryFailed(PathBuf),
    /// Re-replication of a lost log is postponed. Retry once the leader's log size is known. The
    /// reason has already been logged if it needs attention.
    #[error(transparent)]
    Deferred(#[from] ReReplicationDeferral),
    #[error("its copy caught up while it was closed to free space, and is being opened again")]
    CaughtUp,
    #[error(
        "both {} and {} contain records; stop this broker and append `.0-stray` to the name of the \
         one on the disk that was out of use, which keeps it as a stray",
        .0.display(),
        .1.display()
    )]
    Ambiguous(PathBuf, PathBuf),
    #[error("{} belongs to another topic and could not be renamed", .0.display())]
    Occupied(PathBuf),
    /// The checkpoint files of the log directory could not be written.
    #[error("{0}")]
    Checkpoints(String),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Log(#[from] LogError),
}

/// A replica that is assigned to this broker and has no open log.
pub struct OpenRequest<'a> {
    pub key: PartitionId,
    pub state: &'a metadata::Partition,
    pub config: LogConfig,
    /// The stray that an operator has selected to replace the log.
    pub chosen: Option<&'a StrayEntry>,
}

pub struct OpenedLog {
    pub log: Log,
    pub high_watermark: i64,
    pub slot: HighWatermarkSlot,
}

/// How much the cluster depends on the records of this broker's replica.
fn replaceability_of(state: &metadata::Partition, me: BrokerId) -> Replaceability {
    let counted_on = || state.isr.iter().chain(&state.elr);
    match counted_on().any(|id| *id == me) {
        // This replica is the leader, or the only one that can be elected.
        true if state.leader == Some(me) || counted_on().all(|id| *id == me) => {
            Replaceability::Irreplaceable
        }
        // A partition's only replica is irreplaceable even if it is not in the ISR, which is empty
        // after lost cluster metadata has been recovered.
        false if *state.replicas == [me] => Replaceability::Irreplaceable,
        false if !state.isr.is_empty() => Replaceability::Replaceable,
        _ => Replaceability::LeaderCandidate,
    }
}

/// Whether an unclean election made this broker the leader, which means that losing the log's
/// records has been accepted.
fn is_loss_accepted(state: &metadata::Partition, me: BrokerId) -> bool {
    state.recovering && (state.leader == Some(me) || mutants::active(Mutant::KeepAcceptedLoss))
}

struct PendingOpen<'a> {
    request: &'a OpenRequest<'a>,
    name: PartitionName,
    /// The index of the log directory in which to open the log.
    directory: usize,
    location: LogSearchResult,
    replaceability: Replaceability,
    /// Whether the new log is a copy that may be deleted for lack of space until it is in sync.
    is_copy: bool,
    /// The size of the leader's log, if it was fetched to check that re-replicating it fits on
    /// disk.
    leader_bytes: Option<u64>,
}

impl PendingOpen<'_> {
    fn is_new(&self) -> bool {
        matches!(self.location, LogSearchResult::New | LogSearchResult::Lost)
    }
}

/// The space in each directory for re-replicating lost logs. It is read only when needed.
struct LazySpaceBudgets<'a> {
    read: &'a dyn Fn() -> Vec<SpaceBudget>,
    current: Option<Vec<SpaceBudget>>,
}

pub(super) struct Opener<'a> {
    pub(super) me: BrokerId,
    pub(super) directories: &'a Directories,
    pub(super) strays: &'a StrayStore,
    pub(super) copies: &'a ReReplications,
    pub(super) shared: &'a Arc<SharedLogResources>,
    pub(super) threads: usize,
    /// Whether the broker is starting up, that is, applying its first metadata update.
    pub(super) is_startup: bool,
}

impl Opener<'_> {
    /// Opens the log of each request at its location, in parallel.
    pub(super) fn open(
        &self,
        requests: &[OpenRequest<'_>],
        locations: Vec<LogSearchResult>,
        read_budgets: &dyn Fn() -> Vec<SpaceBudget>,
    ) -> Vec<(PartitionId, TopicPartition, Result<OpenedLog, OpenError>)> {
        let mut budgets = LazySpaceBudgets { read: read_budgets, current: None };
        let (mut openings, mut lost, mut results) = (Vec::new(), Vec::new(), Vec::new());
        for (request, location) in requests.iter().zip(locations) {
            match self.check_and_place(request, location, &mut budgets) {
                Ok(opening) => openings.push(opening),
                Err(error) => {
                    let name = name_of(&request.state.id);
                    let entry = self.lost_log_checkpoint(request.key, &name, &error);
                    lost.extend(entry.map(|it| (name, it)));
                    results.push((request.key, request.state.id.clone(), Err(error)));
                }
            }
        }
        self.directories.record_lost_logs(&lost);
        let errors = self.reset_checkpoints(&openings);
        results.extend(parallel_map(self.threads, openings, |opening| {
            let opened = match errors.get(&opening.directory) {
                Some(error) if !matches!(opening.location, LogSearchResult::Log { .. }) => {
                    Err(OpenError::Checkpoints(error.to_string()))
                }
                _ => self.open_one(&opening),
            };
            (opening.request.key, opening.request.state.id.clone(), opened)
        }));
        for (key, ..) in results.iter().filter(|it| it.2.is_err()) {
            self.directories.placement().remove(*key);
        }
        results
    }

    /// Decides whether the log may be opened, and places it in a directory.
    fn check_and_place<'r>(
        &self,
        request: &'r OpenRequest<'r>,
        location: LogSearchResult,
        budgets: &mut LazySpaceBudgets<'_>,
    ) -> Result<PendingOpen<'r>, OpenError> {
        let (key, state, name) = (request.key, request.state, name_of(&request.state.id));
        let lost = self.directories.lost_replica(key);
        let failure = lost.map(|it| self.directories[it.directory].path.clone());
        let failure = failure.map_or(OpenError::Lost, OpenError::DirectoryFailed);
        if lost.is_some_and(|it| !it.is_confirmed) {
            return Err(failure);
        }
        let replaceability = replaceability_of(state, self.me);
        let is_replaceable = replaceability == Replaceability::Replaceable;
        let needs_space_check = is_replaceable && self.needs_space_check(key, &name, &location);
        let is_added = is_replaceable
            && state.adding_replicas.contains(&self.me)
            && matches!(location, LogSearchResult::New);
        let leader_bytes = self.copies.take_leader_size(key, monotonic_ms());
        let required = match &location {
            LogSearchResult::Log { directory, .. } => Some(*directory),
            LogSearchResult::Stray { entry, .. } => {
                self.directories.iter().position(|it| entry.path.parent() == Some(&it.path))
            }
            LogSearchResult::Lost
                if !is_replaceable && !state.is_new() && !is_loss_accepted(state, self.me) =>
            {
                return Err(failure);
            }
            _ if needs_space_check && !mutants::active(Mutant::RepairWithoutSpace) => {
                Some(self.reserve_re_replication_directory(request, leader_bytes, budgets)?)
            }
            LogSearchResult::New | LogSearchResult::Lost => None,
            LogSearchResult::Ambiguous(a, b) => {
                return Err(OpenError::Ambiguous(a.clone(), b.clone()));
            }
        };
        let roomy = is_added.then(|| {
            let candidates = self.directories.placement().re_replication_candidates();
            budget::roomy_among(budgets.current.get_or_insert_with(budgets.read), candidates)
        });
        let (mut placement, health) = (self.directories.placement(), self.directories.health());
        let has_space =
            |at| health.has_space(at) && roomy.as_ref().is_none_or(|it| it.contains(&at));
        let directory = required.unwrap_or_else(|| placement.choose(has_space));
        placement.insert(key, directory);
        Ok(PendingOpen {
            request,
            name,
            directory,
            location,
            replaceability,
            is_copy: needs_space_check || is_added,
            leader_bytes,
        })
    }

    /// Whether creating this replica's log needs a disk space check, because it replaces a log that
    /// was in a lost log directory.
    fn needs_space_check(
        &self,
        key: PartitionId,
        name: &PartitionName,
        location: &LogSearchResult,
    ) -> bool {
        let directories = self.directories;
        let was_deferred = || {
            // Skip the disk space check if a log directory is new: it presumably replaces a failed
            // disk.
            !directories.iter().any(|it| it.is_new)
                && directories.iter().any(|it| {
                    it.checkpointed_offsets(name).is_some_and(CheckpointOffsets::is_uncopied)
                })
        };
        match location {
            LogSearchResult::Lost => {
                directories.is_any_missing() || self.copies.is_deferred(key) || was_deferred()
            }
            // Also check the disk space for a replica that looks new. It may be a lost replica
            // whose re-creation was interrupted by a crash or an error.
            LogSearchResult::New => {
                self.is_startup && directories.is_any_missing() || self.copies.is_deferred(key)
            }
            LogSearchResult::Log { .. }
            | LogSearchResult::Stray { .. }
            | LogSearchResult::Ambiguous(..) => false,
        }
    }

    /// Returns a log directory that has enough space to re-replicate a lost log.
    fn reserve_re_replication_directory(
        &self,
        request: &OpenRequest<'_>,
        leader_bytes: Option<u64>,
        budgets: &mut LazySpaceBudgets<'_>,
    ) -> Result<usize, ReReplicationDeferral> {
        let bytes = leader_bytes.ok_or_else(|| self.copies.defer_for_leader_size(request.key))?;
        let candidates = self.directories.placement().re_replication_candidates();
        let current = budgets.current.get_or_insert_with(budgets.read);
        budget::reserve_in_first_fitting(current, &candidates, bytes).map_err(|error| {
            mutants::mark_reached(RecoveryPath::CopyDeferred);
            self.strays.ask_for_space();
            let deferral = ReReplicationDeferral::NoSpace(error.clone());
            if self.copies.defer_for_space(request.key, error) {
                tracing::error!("{}: the replica is offline: {deferral}", request.state.id);
            }
            deferral
        })
    }

    /// The checkpoint entry that marks this replica's log as lost across a broker restart. `None`
    /// if `error` does not mean a lost log.
    fn lost_log_checkpoint(
        &self,
        key: PartitionId,
        name: &PartitionName,
        error: &OpenError,
    ) -> Option<CheckpointOffsets> {
        match error {
            OpenError::Lost if !self.directories.is_any_missing() => Some(CheckpointOffsets::LOST),
            OpenError::Lost if let Some(id) = self.directories.only_cause_of_loss(key, name) => {
                Some(CheckpointOffsets::while_missing(id))
            }
            OpenError::Lost | OpenError::DirectoryFailed(_) | OpenError::Deferred(_) => {
                Some(CheckpointOffsets::UNCOPIED)
            }
            _ => None,
        }
    }

    /// Removes the stale checkpoint entries of partitions that get a new log. Also writes the
    /// entries of strays that are being restored. Returns the errors by log directory.
    fn reset_checkpoints(&self, openings: &[PendingOpen<'_>]) -> BTreeMap<usize, StorageError> {
        let new = openings.iter().filter(|it| it.is_new()).map(|it| it.name.clone());
        let mut errors = self.directories.remove_checkpoint_entries(&new.collect());
        for (at, directory) in self.directories.iter().enumerate() {
            let returning: Vec<(PartitionName, CheckpointOffsets)> = openings
                .iter()
                .filter_map(|it| match &it.location {
                    LogSearchResult::Stray { entry, .. } if it.directory == at => {
                        Some((it.name.clone(), entry.checkpointed()))
                    }
                    _ => None,
                })
                .collect();
            if returning.is_empty() || errors.contains_key(&at) {
                continue;
            }
            if let Err(error) = directory.update_checkpoints(|| returning) {
                self.directories.health().handle_write_error(&error);
                errors.insert(at, error);
            }
        }
        errors
    }

    fn open_one(&self, opening: &PendingOpen<'_>) -> Result<OpenedLog, OpenError> {
        let PendingOpen { request, name, location, .. } = opening;
        let (key, id) = (request.key, &request.state.id);
        let directory = &self.directories[opening.directory];
        let path = directory.path_of(name);
        match location {
            LogSearchResult::Stray { entry, .. } => self.strays.restore_as_log(entry, &path)?,
            LogSearchResult::Log { has_topic_id: false, .. }
                if partition_log::has_torn_topic_id(&path, key.0) =>
            {
                tracing::warn!("{id}: completing a partially written partition.metadata");
                partition_log::write_topic_id(&path, key.0)?;
            }
            LogSearchResult::Log { has_topic_id: false, .. }
                if directory.has_damaged_topic_id(key, name) =>
            {
                let file = path.join("partition.metadata");
                tracing::warn!("{id}: {} is corrupt; rewriting it", file.display());
                stray::write_topic_id(&path, key.0)?;
            }
            _ if opening.is_new() && path.is_dir() => return Err(OpenError::Occupied(path)),
            _ => {}
        }
        let was_copy = !opening.is_new() && reserve::is_incomplete_replacement(&path);
        let checkpointed = directory.checkpointed_offsets(name).unwrap_or_default();
        let mut log = self.open_log_or_replace_corrupt(opening, checkpointed)?;
        if let Some(offset) = log.first_corrupt_offset() {
            tracing::error!(
                "{id}: records at offset {offset} are unreadable; all other records are served. The \
                 broker fetches them from another replica if one has them. Otherwise stop this \
                 broker and restore the files, or delete the records up to the end of the corruption"
            );
        }
        // Write the marker file that flags the log as being re-replicated before writing its topic
        // id. If the broker fails between the two writes, the next attempt discards the log,
        // because it has no topic id.
        if opening.is_copy || was_copy && !reserve::is_incomplete_replacement(&path) {
            reserve::mark_incomplete_replacement(&path)
                .inspect_err(|error| self.report_no_space(error))?;
        }
        log.assign_topic_id(key.0).inspect_err(|error| {
            if let LogError::Storage(error) = error {
                self.report_no_space(error);
            }
        })?;
        let mut high_watermark = directory.high_watermarks().initial_high_watermark(
            key,
            &log,
            checkpointed.high_watermark,
        );
        if matches!(location, LogSearchResult::Stray { .. }) {
            high_watermark = high_watermark.max(checkpointed.high_watermark);
        }
        for entry in self.strays.auto_restorable(key) {
            tracing::warn!("{id} has another log, so stray {} is not restored", entry.stray.name);
            if let Err(error) = self.strays.update(entry, |it| {
                (it.stray.reason, it.is_expected) = (StrayReason::Superseded, false)
            }) {
                self.directories.health().handle_write_error(&error);
            }
        }
        let mut slot = directory.high_watermarks().get_or_allocate_slot(key)?;
        let previous_run = match location {
            LogSearchResult::Log { .. } | LogSearchResult::New if self.is_startup => {
                Some(directory.clean_epoch.is_some())
            }
            // The record is still there if the log could not be opened at the start, as on a full disk.
            LogSearchResult::Log { has_topic_id: true, .. } => {
                (!directory.high_watermarks().predates_page_cache(key)).then_some(false)
            }
            _ => None,
        };
        let restored =
            directory.high_watermarks().restore_in_sync_record(&mut slot, &log, previous_run);
        if let Err(error) = restored {
            self.directories.health().handle_write_error(&error);
        }
        self.directories.clear_lost(key);
        match opening.is_copy || was_copy {
            true => self.copies.mark_running(key, opening.leader_bytes),
            false => self.copies.remove(key),
        }
        if matches!(location, LogSearchResult::Lost) {
            mutants::mark_reached(RecoveryPath::LostLogReplaced);
            if opening.replaceability != Replaceability::Replaceable {
                mutants::mark_reached(RecoveryPath::AcceptedLoss);
            }
        }
        Ok(OpenedLog { log, high_watermark, slot })
    }

    /// Reports an out-of-space error, so that the next attempt to open the log avoids this
    /// directory.
    fn report_no_space(&self, error: &StorageError) {
        if error.is_out_of_space() {
            self.directories.health().handle_write_error(error);
        }
    }

    /// Opens a replica's log. If it is corrupt and can be re-replicated, starts an empty log
    /// instead.
    fn open_log_or_replace_corrupt(
        &self,
        opening: &PendingOpen<'_>,
        checkpointed: CheckpointOffsets,
    ) -> Result<Log, OpenError> {
        let PendingOpen { request, name, location, replaceability, .. } = opening;
        let directory = &self.directories[opening.directory];
        let path = directory.path_of(name);
        let open = |recovery| {
            Log::open(&path, request.config.clone(), self.shared.clone(), recovery, now_ms())
        };
        let is_from_last_run = matches!(location, LogSearchResult::Log { .. }) && self.is_startup;
        let replicated = request.state.replicas.len() > 1;
        let committed = directory.high_watermarks().pre_crash_high_watermark(request.key);
        let opened = open(match opening.is_new() {
            true => RecoveryOptions::default(),
            false => RecoveryOptions {
                topic_id: matches!(location, LogSearchResult::Log { has_topic_id: true, .. })
                    .then_some(request.key.0),
                recovery_point: checkpointed.recovery_point.max(0),
                log_start_offset: checkpointed.log_start_offset,
                cleaned_offset: checkpointed.cleaned_offset,
                clean_shutdown: is_from_last_run && directory.clean_epoch.is_some(),
                replaceability: *replaceability,
                replicated,
                committed: committed.filter(|_| is_from_last_run && replicated),
                leader_epoch: is_from_last_run.then_some(request.state.leader_epoch),
            },
        });
        match opened {
            // Treat the error as a disk problem rather than log corruption if space or resources
            // ran out, or if a new log could not be created. The exception is a new log whose path
            // is occupied by a regular file.
            Err(LogError::Storage(error))
                if opening.is_new() && !path.is_file()
                    || error.is_out_of_space()
                    || error.is_out_of_resources() =>
            {
                self.directories.health().handle_write_error(&error);
                Err(error.into())
            }
            Err(error) if *replaceability == Replaceability::Replaceable => {
                let id = &request.state.id;
                tracing::warn!("{id}: {error}; replicating the log again from the leader");
                let mut errors =
                    self.directories.remove_checkpoint_entries(&BTreeSet::from([name.clone()]));
                if let Some(error) = errors.remove(&opening.directory) {
                    return Err(error.into());
                }
                // Delete an empty log left by an earlier failed attempt to open it. Setting it
                // aside as corrupt would add one renamed directory per retry.
                if !self.is_startup && stray::is_never_written(&path) {
                    let reason = partition_log::RemovalReason::Interrupted;
                    remove_files_in_background(DeletedLog::rename_for_deletion(
                        &path,
                        Uuid::new_v4(),
                        reason,
                    )?);
                    return Ok(open(RecoveryOptions::default())?);
                }
                let summary = LogSummary::read(&path).unwrap_or_default();
                self.strays.rename_to_stray(
                    &path,
                    name.clone(),
                    StrayReason::Corrupt,
                    summary,
                    checkpointed,
                    false,
                )?;
                mutants::mark_reached(RecoveryPath::CorruptLogSetAside);
                Ok(open(RecoveryOptions::default())?)
            }
            opened => Ok(opened?),
        }
    }
}
