//! Finds the log of a replica in the log directories, including among the strays (logs that were
//! kept but not served). Changes nothing.
//!
//! A replica without a log is either new or lost. The checkpoints and `janus-high-watermarks` show
//! whether it had records. The metadata could not: there, a partition whose brokers crashed just
//! after its creation looks like one whose disk was replaced.
//!
//! If a whole directory is missing, so are its checkpoints. Each directory therefore lists all
//! others in `janus-log-dirs`. If that file is absent, or shows that a directory is new, missing or
//! from another metadata store, every replica without a log may have had records.

use std::path::PathBuf;

use kafka::PartitionId;
use mutants::Mutant;
use partition_log::stray::{self, LogSummary};
use strays::StrayReason;

use super::checkpoints::{CheckpointOffsets, LogDirectory, PartitionName, has_unreadable_topic_id};
use super::directories::Directories;
use super::disposal::LogToDispose;
use super::stray_entry::StrayEntry;
use super::stray_store::StrayStore;

/// Where on this broker's disks the records of a replica were found, if anywhere.
pub(super) enum LogSearchResult {
    /// The log is in the log directory with this index. `has_topic_id` is true if its
    /// `partition.metadata` file has the expected topic id.
    Log { directory: usize, has_topic_id: bool },
    /// The records are in a stray.
    Stray { entry: Box<StrayEntry> },
    /// The replica never had records, as far as this broker can tell.
    New,
    /// The replica may have had records, but its directory is missing.
    Lost,
    /// Two log directories have a non-empty log of the replica, and it is unknown which log is
    /// current.
    Ambiguous(PathBuf, PathBuf),
}

pub(super) struct LogLocator<'a> {
    pub(super) directories: &'a Directories,
    pub(super) strays: &'a StrayStore,
    /// Whether the broker is starting up, that is, applying its first metadata update.
    pub(super) is_startup: bool,
    /// Whether the log directories were last used with another cluster, and so have no record of
    /// this cluster's replicas. The broker accepts such directories if that cluster had no topics.
    pub(super) has_other_store: bool,
}

impl LogLocator<'_> {
    /// Finds the log of a replica. Also returns any other partition directories of the same name,
    /// which the caller must dispose of. `chosen` is a stray that an operator has selected as the
    /// replica's log.
    pub(super) fn locate(
        &self,
        key: PartitionId,
        name: &PartitionName,
        chosen: Option<StrayEntry>,
        is_replicated: bool,
    ) -> (LogSearchResult, Vec<LogToDispose>) {
        let directories = self.directories;
        let path = |at: usize| directories[at].path_of(name);
        let departure = |at: usize, reason: StrayReason| {
            LogToDispose::of_unopened(at, &directories[at], name.clone(), reason)
        };
        let (mut logs, mut departures) = (Vec::new(), Vec::new());
        for (at, _) in directories.unretired().filter(|(at, _)| path(*at).is_dir()) {
            let was_synced = || directories[at].has_synced_log(name);
            match partition_log::topic_id_of(&path(at)) {
                Ok(Some(id)) if id == key.0 => logs.push((at, true)),
                _ if directories[at].has_damaged_topic_id(key, name) => logs.push((at, false)),
                // Accept a log without a topic id only if the log has been synced at least once. A
                // never-synced log may belong to a deleted topic whose directory reappeared after a
                // power loss.
                Ok(None) if was_synced() => logs.push((at, false)),
                // Treat a never-synced log with a half-written topic id as corrupt, because it may
                // belong to a deleted topic. A partition's only replica is kept anyway, and its
                // topic id is rewritten when the log is opened.
                Err(_)
                    if is_replicated
                        && !was_synced()
                        && partition_log::has_torn_topic_id(&path(at), key.0) =>
                {
                    departures.push(departure(at, StrayReason::Corrupt));
                }
                Err(_)
                    if stray::is_never_written(&path(at)) && has_unreadable_topic_id(&path(at)) =>
                {
                    departures.push(departure(at, StrayReason::Corrupt));
                }
                Err(_) => logs.push((at, false)),
                Ok(_) => departures.push(departure(at, StrayReason::Unassigned)),
            }
        }
        let returning = chosen.or_else(|| {
            let entry = self.strays.auto_restorable(key).pop()?;
            // Do not restore a set-aside log if a checkpoint shows that the replica had records
            // beyond its end.
            let is_later = |it: CheckpointOffsets| {
                it.recovery_point.max(it.high_watermark) > entry.stray.end_offset
            };
            let is_latest =
                !directories.iter().any(|it| it.checkpointed_offsets(name).is_some_and(is_later));
            (is_latest && logs.iter().all(|log| stray::is_never_written(&path(log.0))))
                .then_some(entry)
        });
        // If several log directories have this partition, prefer a non-empty log, and then one in a
        // directory that the broker's last run used.
        let rank = |at: usize| {
            (
                !stray::is_never_written(&path(at)),
                !directories.was_unused_last_run(&directories[at]),
            )
        };
        logs.sort_by_key(|log| rank(log.0));
        let is_tie = |logs: &[(usize, bool)]| matches!(logs, [.., a, b] if rank(a.0) == rank(b.0) && rank(a.0).0);
        // Break a tie between two logs by last leader epoch and end offset, as in an election. Both
        // were replicated from leaders, so the more advanced log has all committed records of the
        // other.
        let progress =
            |at: usize| LogSummary::read(&path(at)).ok().map(|it| (it.last_epoch, it.end_offset));
        let is_comparable =
            is_replicated && is_tie(&logs) && logs.iter().all(|log| progress(log.0).is_some());
        if is_comparable {
            logs.sort_by_cached_key(|log| (rank(log.0), progress(log.0)));
        }
        let location = match (returning, &logs[..]) {
            (Some(entry), _) => LogSearchResult::Stray { entry: Box::new(entry) },
            (None, [.., a, b]) if is_tie(&logs) && !is_comparable => {
                return (LogSearchResult::Ambiguous(path(a.0), path(b.0)), Vec::new());
            }
            (None, &[.., (directory, has_topic_id)]) => {
                logs.pop();
                LogSearchResult::Log { directory, has_topic_id }
            }
            (None, []) if directories.lost_replica(key).is_some() => LogSearchResult::Lost,
            (None, []) if self.is_startup && self.has_other_store => LogSearchResult::Lost,
            (None, [])
                if self.may_have_had_log(key, name, !departures.is_empty(), is_replicated) =>
            {
                LogSearchResult::Lost
            }
            (None, []) => LogSearchResult::New,
        };
        departures.extend(logs.iter().map(|log| departure(log.0, StrayReason::Superseded)));
        (location, departures)
    }

    /// If another log has this name (`is_name_taken`), the checkpoint entries may be that log's.
    fn may_have_had_log(
        &self,
        key: PartitionId,
        name: &PartitionName,
        is_name_taken: bool,
        is_replicated: bool,
    ) -> bool {
        let directories = self.directories;
        let is_present = |id: &_| directories.iter().any(|it| it.id == *id);
        // At startup, a new or missing log directory means that this replica's log may have been
        // lost, because each directory lists only its own replicas. After startup, a partition
        // without a log is simply new.
        let may_lack_directory = |directory: &LogDirectory| {
            let has_all =
                directory.last_log_dirs.as_ref().is_some_and(|ids| ids.iter().all(is_present));
            self.is_startup && (directory.is_new || !has_all)
        };
        let has_entry = |directory: &LogDirectory| match directories.current_entry(directory, name)
        {
            _ if self.is_startup && directory.may_have_lost_entry(name) => true,
            Some(entry) => entry != CheckpointOffsets::default(),
            None => may_lack_directory(directory),
        };
        // A power failure can keep a log's high watermark and lose its directory, if that was never
        // synced. The log has then lost its records like any other, and an election compares it.
        let had = |directory: &LogDirectory| {
            let had_records = {
                let file = directory.high_watermarks();
                file.had_committed_records(key) && !(is_replicated && file.predates_page_cache(key))
            };
            directory.had_log_since_boot(key)
                || !is_name_taken && (had_records || has_entry(directory))
        };
        !mutants::active(Mutant::ReplaceUnopened) && directories.unretired().any(|(_, it)| had(it))
    }
}
