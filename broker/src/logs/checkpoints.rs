//! Kafka's checkpoint files in a log directory, with one entry for each topic name and partition.
//!
//! A deleted topic and a new one may have the same name, so the old entry is durably removed before
//! a new log of that name is created. The entry of a replica that fails to open is kept, because it
//! proves that the replica had records.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

use kafka::PartitionId;
use metadata::{TopicPartition, Uuid};
use mutants::Mutant;
use partition_log::checkpoint::CheckpointError;
use partition_log::stray::LogSummary;
use partition_log::{HighWatermarkFile, Log, LogError, StorageError, checkpoint};
use util::locks;

/// The topic name and partition index, which are the key in the checkpoint files.
pub type PartitionName = (String, i32);

pub fn name_of(id: &TopicPartition) -> PartitionName {
    (id.topic.to_string(), id.partition)
}

/// The checkpointed offsets of one replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckpointOffsets {
    pub(super) high_watermark: i64,
    pub(super) recovery_point: i64,
    pub(super) log_start_offset: i64,
    /// The offset up to which the log was compacted.
    pub(super) cleaned_offset: Option<i64>,
}

impl CheckpointOffsets {
    /// The placeholder checkpoint entry for a replica whose log is lost and may have had records.
    pub(super) const LOST: Self =
        Self { high_watermark: 0, recovery_point: -1, log_start_offset: 0, cleaned_offset: None };

    /// A placeholder checkpoint entry for a lost log that is waiting for disk space. Unlike
    /// [`Self::LOST`], it forces a disk space check before the log is re-replicated after a
    /// restart, even if no log directory is missing by then.
    pub(super) const UNCOPIED: Self = Self { recovery_point: -2, ..Self::LOST };

    /// Like [`Self::UNCOPIED`], for a log that may be in the missing log directory `id`. It has no
    /// meaning once that directory is back, with its own record of the logs.
    pub(super) fn while_missing(id: Uuid) -> Self {
        let fingerprint = (id.as_u64_pair().1 % (1 << 62)).cast_signed();
        Self { recovery_point: Self::UNCOPIED.recovery_point - 1 - fingerprint, ..Self::LOST }
    }

    pub(super) fn is_uncopied(self) -> bool {
        self.recovery_point <= Self::UNCOPIED.recovery_point
    }

    /// The offsets to assume for a log without checkpoint entries. The recovery point is the start
    /// of the active segment, so that log recovery does not mistake gaps from compaction for lost
    /// data.
    pub(super) fn without_checkpoint(summary: &LogSummary) -> Self {
        Self { recovery_point: summary.active_base_offset, ..Self::default() }
    }

    pub fn of(log: &Log, high_watermark: i64) -> Self {
        Self {
            high_watermark,
            recovery_point: log.recovery_point(),
            log_start_offset: log.local_start_offset(),
            cleaned_offset: log.cleaned_offset(),
        }
    }
}

/// The name of a checkpoint file, and the function that selects its offset for a replica.
type CheckpointFile = (&'static str, fn(&CheckpointOffsets) -> Option<i64>);

const FILES: [CheckpointFile; 4] = [
    (checkpoint::HIGH_WATERMARKS, |checkpointed| Some(checkpointed.high_watermark)),
    (checkpoint::RECOVERY_POINTS, |checkpointed| Some(checkpointed.recovery_point)),
    (checkpoint::LOG_START_OFFSETS, |checkpointed| {
        Some(checkpointed.log_start_offset).filter(|it| *it > 0)
    }),
    (checkpoint::CLEANER_OFFSETS, |checkpointed| checkpointed.cleaned_offset),
];

/// One log directory from `log.dirs`, with the contents of its checkpoint files.
pub struct LogDirectory {
    pub path: PathBuf,
    pub id: Uuid,
    /// The broker epoch in the clean shutdown file, or -1 if Apache Kafka wrote the file without
    /// one. If the file exists (`Some`), no log needs recovery.
    pub clean_epoch: Option<i64>,
    /// Whether no broker has used this directory yet. If so, it may replace a failed disk, whose
    /// list of replicas was lost with it.
    pub(super) is_new: bool,
    /// The ids of all log directories that the broker had when it last used this directory. `None`
    /// if they are not recorded.
    pub(super) last_log_dirs: Option<Vec<Uuid>>,
    /// How many of the two checkpoints that list every log were corrupt at startup.
    corrupt_lists: usize,
    high_watermarks: Mutex<HighWatermarkFile>,
    contents: Mutex<CheckpointState>,
}

struct CheckpointState {
    checkpointed: BTreeMap<PartitionName, CheckpointOffsets>,
    /// Which of [`FILES`] have to be rewritten.
    stale: [bool; FILES.len()],
    /// Whether checkpoint entries were removed without an fsync, so that a power loss could bring
    /// them back.
    has_unsynced_removals: bool,
    /// Whether writing the checkpoint files is postponed until [`LogDirectory::allow_checkpoint_writes`]. Files
    /// written earlier in a new directory would have no entries for lost replicas, so the next
    /// startup would treat those replicas as new.
    defers_writes: bool,
    /// The ids of the broker's log directories, as stored in this directory's `janus-log-dirs`
    /// file.
    log_dirs: Option<Vec<Uuid>>,
}

impl LogDirectory {
    /// Reads the checkpoint files and the clean shutdown marker of the previous run.
    pub fn read(path: PathBuf, id: Uuid, cache_id: Option<Uuid>) -> Result<Self, CheckpointError> {
        // Every entry is only a shortcut or a second witness, so a log opens without it.
        let mut corrupt_lists = 0;
        let mut offsets = |name| match checkpoint::read(&path, name) {
            Err(
                corrupt @ (CheckpointError::Malformed { .. } | CheckpointError::Corrupt { .. }),
            ) => {
                tracing::warn!("{corrupt}; rebuilding this checkpoint from the logs");
                let lists = [checkpoint::HIGH_WATERMARKS, checkpoint::RECOVERY_POINTS];
                corrupt_lists += usize::from(lists.contains(&name));
                Ok(checkpoint::Offsets::new())
            }
            read => read,
        };
        let clean_epoch = checkpoint::read_clean_shutdown_epoch(&path)?;
        let mut checkpointed: BTreeMap<PartitionName, CheckpointOffsets> = BTreeMap::new();
        for (name, offset) in offsets(checkpoint::HIGH_WATERMARKS)? {
            checkpointed.entry(name).or_default().high_watermark = offset;
        }
        for (name, offset) in offsets(checkpoint::RECOVERY_POINTS)? {
            checkpointed.entry(name).or_default().recovery_point = offset;
        }
        for (name, offset) in offsets(checkpoint::LOG_START_OFFSETS)? {
            checkpointed.entry(name).or_default().log_start_offset = offset;
        }
        // Ignore an unreadable cleaner checkpoint. The only effect is that compaction starts from
        // the beginning of each log.
        for (name, offset) in offsets(checkpoint::CLEANER_OFFSETS).unwrap_or_default() {
            checkpointed.entry(name).or_default().cleaned_offset = Some(offset);
        }
        let is_new = !path.join(checkpoint::HIGH_WATERMARKS).exists();
        let log_dirs = checkpoint::read_log_dir_ids(&path);
        Ok(Self {
            clean_epoch,
            is_new,
            corrupt_lists,
            last_log_dirs: log_dirs.clone(),
            high_watermarks: Mutex::new(HighWatermarkFile::read(&path, cache_id)?),
            contents: Mutex::new(CheckpointState {
                checkpointed,
                stale: [true; FILES.len()],
                has_unsynced_removals: false,
                defers_writes: is_new,
                log_dirs,
            }),
            path,
            id,
        })
    }

    /// Call it just before the first log is opened, so that a startup that fails earlier leaves the
    /// marker intact.
    pub fn remove_clean_shutdown_marker(&self) -> Result<(), StorageError> {
        checkpoint::clear_clean_shutdown(&self.path)
    }

    /// Allows the checkpoint files to be written, which is postponed during startup. Call it once
    /// the broker has its replica assignments from the metadata, and has searched for the log of
    /// each replica.
    pub(super) fn allow_checkpoint_writes(&self) {
        self.lock().defers_writes = false;
    }

    fn lock(&self) -> MutexGuard<'_, CheckpointState> {
        locks::strict::lock(&self.contents)
    }

    pub(super) fn path_of(&self, (topic, partition): &PartitionName) -> PathBuf {
        self.path.join(format!("{topic}-{partition}"))
    }

    pub(super) fn high_watermarks(&self) -> MutexGuard<'_, HighWatermarkFile> {
        locks::strict::lock(&self.high_watermarks)
    }

    /// Whether this directory had committed records of the replica, and no power failure can have
    /// brought back an older log of its name since.
    pub(super) fn had_log_since_boot(&self, key: PartitionId) -> bool {
        let file = self.high_watermarks();
        file.had_committed_records(key)
            && (self.clean_epoch.is_some() || file.pre_crash_high_watermark(key).is_some())
    }

    /// Whether the log with this name is the replica's, but its `partition.metadata` is damaged.
    pub(super) fn has_damaged_topic_id(&self, key: PartitionId, name: &PartitionName) -> bool {
        let path = self.path_of(name);
        partition_log::has_corrupt_topic_id(&path, key.0)
            || (self.has_synced_log(name) || self.had_log_since_boot(key))
                && has_unreadable_topic_id(&path)
    }

    /// Whether a checkpoint that was corrupt at startup may have shown records of this log.
    pub(super) fn may_have_lost_entry(&self, name: &PartitionName) -> bool {
        self.corrupt_lists + usize::from(self.checkpointed_offsets(name).is_some()) >= 2
    }

    pub(super) fn has_synced_log(&self, name: &PartitionName) -> bool {
        self.checkpointed_offsets(name).is_some_and(|it| it.recovery_point > 0)
    }

    /// Writes and fsyncs all checkpoint entries of this log directory.
    pub(super) fn sync(&self) -> Result<(), StorageError> {
        self.update_checkpoints(Vec::new)?;
        checkpoint::sync(&self.path)
    }

    /// Stores the ids of the current `log.dirs` in this directory.
    pub(super) fn record_log_dirs(&self, ids: &[Uuid]) -> Result<(), StorageError> {
        if self.has_recorded_log_dirs(ids) {
            return Ok(());
        }
        self.sync()?;
        checkpoint::write_log_dir_ids(&self.path, ids)?;
        self.lock().log_dirs = Some(ids.to_vec());
        Ok(())
    }

    pub(super) fn has_recorded_log_dirs(&self, ids: &[Uuid]) -> bool {
        self.lock().log_dirs.as_deref() == Some(ids)
    }

    pub(super) fn checkpointed_offsets(&self, name: &PartitionName) -> Option<CheckpointOffsets> {
        self.lock().checkpointed.get(name).copied()
    }

    /// Stores the offsets that `replicas` returns, and writes the files that change.
    ///
    /// `replicas` runs under the lock that [`LogDirectory::remove_entries`] takes, so a replica that is
    /// removed concurrently does not get its entry back.
    pub(super) fn update_checkpoints(
        &self,
        replicas: impl FnOnce() -> Vec<(PartitionName, CheckpointOffsets)>,
    ) -> Result<(), StorageError> {
        let mut contents = self.lock();
        for (name, now) in replicas() {
            let before = contents.checkpointed.insert(name, now);
            contents.mark_stale_files(before.as_ref(), Some(&now));
        }
        contents.write_stale_files(&self.path)
    }

    /// Durably stores how far these logs are compacted. As in [`Self::update_checkpoints`], `cleaned`
    /// is read under the lock.
    pub fn record_cleaned(
        &self,
        cleaned: impl Iterator<Item = (PartitionName, i64)>,
    ) -> Result<(), StorageError> {
        let (mut contents, mut is_empty) = (self.lock(), true);
        for (name, offset) in cleaned {
            let before = contents.checkpointed.get(&name).copied();
            let now =
                CheckpointOffsets { cleaned_offset: Some(offset), ..before.unwrap_or_default() };
            contents.checkpointed.insert(name, now);
            contents.mark_stale_files(before.as_ref(), Some(&now));
            is_empty = false;
        }
        if is_empty {
            return Ok(());
        }
        contents.write_stale_files(&self.path)?;
        checkpoint::sync(&self.path)
    }

    /// Writes placeholder checkpoint entries for replicas whose logs are missing, so that the next
    /// start does not treat them as new and empty.
    pub(super) fn record_lost(
        &self,
        lost: &[(PartitionName, CheckpointOffsets)],
    ) -> Result<(), StorageError> {
        let mut lost = lost.to_vec();
        lost.retain(|(name, _)| {
            self.checkpointed_offsets(name).unwrap_or_default() == CheckpointOffsets::default()
        });
        if lost.is_empty() {
            return Ok(());
        }
        self.update_checkpoints(|| lost)
    }

    pub(super) fn has_lost_entries(&self) -> bool {
        self.lock().checkpointed.values().any(|it| it.recovery_point < 0)
    }

    /// Durably removes the entries whose names match `gone`.
    pub(super) fn remove_entries(
        &self,
        gone: impl Fn(&PartitionName) -> bool,
    ) -> Result<(), StorageError> {
        let mut contents = self.lock();
        let removed: Vec<CheckpointOffsets> = contents
            .checkpointed
            .extract_if(.., |name, _| gone(name))
            .map(|(_, checkpointed)| checkpointed)
            .collect();
        removed.iter().for_each(|before| contents.mark_stale_files(Some(before), None));
        // Remember that the removed entries still need an fsync. If the write below fails on a full
        // disk, a periodic checkpoint may later rewrite the files without one.
        contents.has_unsynced_removals |= !removed.is_empty();
        let is_durable = !contents.has_unsynced_removals && !contents.stale.contains(&true);
        if is_durable || mutants::active(Mutant::KeepCheckpointsOfDeleted) {
            return Ok(());
        }
        contents.write_stale_files(&self.path)?;
        checkpoint::sync(&self.path)?;
        contents.has_unsynced_removals = false;
        Ok(())
    }
}

/// Whether the disk fails to return the `partition.metadata` of the log at `path`.
pub(super) fn has_unreadable_topic_id(path: &Path) -> bool {
    let read = partition_log::topic_id_of(path);
    matches!(read, Err(LogError::Storage(error)) if error.is_media_error())
}

impl CheckpointState {
    /// Compares a replica's old and new offsets, and marks the checkpoint files that need
    /// rewriting.
    fn mark_stale_files(
        &mut self,
        before: Option<&CheckpointOffsets>,
        now: Option<&CheckpointOffsets>,
    ) {
        for ((_, offset_of), stale) in FILES.iter().zip(&mut self.stale) {
            *stale |= before.and_then(offset_of) != now.and_then(offset_of);
        }
    }

    fn write_stale_files(&mut self, path: &Path) -> Result<(), StorageError> {
        if self.defers_writes {
            return Ok(());
        }
        for ((file, offset_of), stale) in FILES.iter().zip(&mut self.stale) {
            if *stale {
                let entries = self.checkpointed.iter();
                let entries = entries
                    .filter_map(|(name, checkpointed)| Some((name, offset_of(checkpointed)?)));
                checkpoint::write(path, file, entries)?;
                *stale = false;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(topic: &str) -> PartitionName {
        (topic.to_owned(), 0)
    }

    #[test]
    fn the_clean_shutdown_marker_stays_until_the_next_run_begins() {
        let temp_dir = tempfile::tempdir().expect("a folder");
        checkpoint::mark_clean_shutdown(temp_dir.path(), 7).expect("written");
        let read =
            || LogDirectory::read(temp_dir.path().to_owned(), Uuid::nil(), None).expect("readable");
        assert_eq!((read().clean_epoch, read().clean_epoch), (Some(7), Some(7)));
        read().remove_clean_shutdown_marker().expect("removed");
        assert_eq!(read().clean_epoch, None);
    }

    #[test]
    fn removed_entries_stay_removed_and_others_survive_a_restart() {
        let temp_dir = tempfile::tempdir().expect("a folder");
        let open = || {
            let directory = LogDirectory::read(temp_dir.path().to_owned(), Uuid::nil(), None)
                .expect("readable");
            assert_eq!(directory.clean_epoch, None);
            directory
        };
        open()
            .update_checkpoints(|| vec![(name("early"), CheckpointOffsets::default())])
            .expect("held back");
        let directory = open();
        assert!(directory.is_new, "it stays new until the broker has looked");
        directory.allow_checkpoint_writes();
        let checkpointed = CheckpointOffsets {
            high_watermark: 50,
            recovery_point: 45,
            log_start_offset: 40,
            cleaned_offset: Some(42),
        };
        let replicas = ["deleted", "kept"].map(|topic| (name(topic), checkpointed));
        directory.update_checkpoints(|| replicas.to_vec()).expect("written");
        let lost = ["lost", "kept"].map(|topic| (name(topic), CheckpointOffsets::LOST));
        directory.record_lost(&lost).expect("written");
        directory.remove_entries(|it| it.0 == "deleted").expect("written");

        let directory = open();
        assert!(!directory.is_new);
        assert_eq!(directory.checkpointed_offsets(&name("deleted")), None);
        assert_eq!(directory.checkpointed_offsets(&name("kept")), Some(checkpointed));
        assert_eq!(directory.checkpointed_offsets(&name("lost")), Some(CheckpointOffsets::LOST));
        for (file, _) in FILES {
            let text = std::fs::read_to_string(temp_dir.path().join(file)).expect("readable");
            assert!(text.starts_with("0\n") && !text.contains("deleted"), "{file}: {text}");
        }
    }
}
