//! The log of one partition: its bounds, its epochs and syncing.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use mutants::Mutant;
use records::BatchError;
use uuid::Uuid;

use crate::checkpoint::CheckpointError;
use crate::config::LogConfig;
use crate::directory::{self, TailCopy};
use crate::disk::{self, DiskFile, PlannedFile, StorageError};
use crate::epochs::{self, EpochEntry, Epochs};

use crate::producers::{ProducerState, Producers};
use crate::segment::{Home, Segment, WalkError};
use crate::shared::segment_path;
use crate::tail::Tail;
use crate::verification::Verifications;

/// One partition's log. Made by [`Log::open`].
#[derive(Debug)]
pub struct Log {
    pub(crate) home: Home,
    pub(crate) config: LogConfig,
    pub(crate) topic_id: Option<Uuid>,
    /// Sorted by base offset, never empty; the last one is the active one.
    pub(crate) segments: Vec<Segment>,
    pub(crate) log_start_offset: i64,
    pub(crate) log_end_offset: i64,
    pub(crate) recovery_point: i64,
    /// Up to where the log was compacted; `None`: never.
    pub(crate) cleaned_offset: Option<i64>,
    /// The checkpoints may say that the log was synced or cleaned up to here, though it was truncated.
    pub(crate) promised_offset: i64,
    /// A file beside the log says that the checkpoints are right up to here only.
    pub(crate) truncated: Option<i64>,
    /// The first record that is known to be unreadable.
    pub(crate) damage: Option<i64>,
    pub(crate) epochs: Epochs,
    /// The epochs differ from the file.
    pub(crate) epochs_unwritten: bool,
    /// The file of the epochs was not synced since it changed.
    pub(crate) epochs_unsynced: bool,
    pub(crate) producers: Producers,
    /// A truncation has failed, so `producers` and the transaction index may not match the batches.
    pub(crate) producers_are_stale: bool,
    pub(crate) verifications: Verifications,
    /// Offset of the newest producer snapshot; -1: there is none.
    pub(crate) snapshot_offset: i64,
    pub(crate) tail: Arc<Tail>,
    /// When this process made the log, if it did and the log begins at offset 0.
    pub(crate) created_ms: i64,
    /// When something was appended last, or the log was opened.
    pub(crate) appended_ms: i64,
    /// When the oldest record that is not synced was appended.
    pub(crate) unsynced_since_ms: Option<i64>,
    /// Counts changes of the directory's names, and those of them that are synced.
    pub(crate) directory_changes: u64,
    pub(crate) directory_synced: u64,
    /// Counts truncations: a sync that was planned before one says nothing about what came after.
    pub(crate) truncations: u32,
    /// Renamed files and when they may be removed.
    pub(crate) retired: Vec<(PathBuf, i64)>,
    pub(crate) tail_copies: Vec<TailCopy>,
    /// See [`Log::hold`].
    pub(crate) hold: Option<i64>,
    /// A write or sync failed, and nobody knows what the disk holds.
    pub(crate) damaged: bool,
}

/// The start of a batch in the files of a log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cut {
    pub(crate) segment: usize,
    pub(crate) position: u32,
    pub(crate) offset: i64,
}

/// A log that cannot be opened or changed.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The log directory is offline. `KAFKA_STORAGE_ERROR`.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A checkpoint file makes no sense.
    #[error(transparent)]
    Checkpoint(CheckpointError),
    /// Bytes that were synced are no longer what they were. Another replica has them.
    #[error("{} at byte {position}: {error}", path.display())]
    Corrupt { path: PathBuf, position: u64, error: BatchError },
    /// What was synced is not there any more. Another replica has it.
    #[error(
        "{} ends at offset {log_end_offset}, below its recovery point {recovery_point}; if the replica stays offline, \
         restart this broker to replicate it from the leader",
        directory.display()
    )]
    Short { directory: PathBuf, log_end_offset: i64, recovery_point: i64 },
    /// The oldest segments are gone, although neither retention nor DeleteRecords removed them.
    #[error("{} lacks the segments with offsets [{from}, {to})", directory.display())]
    MissingSegments { directory: PathBuf, from: i64, to: i64 },
    /// The directory belongs to another topic of the same name. `INCONSISTENT_TOPIC_ID`.
    #[error("{} belongs to topic id {found}, not {expected}", directory.display())]
    InconsistentTopicId { directory: PathBuf, found: Uuid, expected: Uuid },
    /// The directory was written by something else or newer.
    #[error("{}: {what}", path.display())]
    Unreadable { path: PathBuf, what: String },
}

impl From<WalkError> for LogError {
    fn from(error: WalkError) -> Self {
        match error {
            WalkError::Storage(error) => Self::Storage(error),
            WalkError::Corrupt { path, position, error } => Self::Corrupt { path, position, error },
        }
    }
}

impl From<CheckpointError> for LogError {
    fn from(error: CheckpointError) -> Self {
        match error {
            CheckpointError::Storage(error) => Self::Storage(error),
            malformed => Self::Checkpoint(malformed),
        }
    }
}

impl Log {
    /// Offset of the first record that may be read.
    pub fn log_start_offset(&self) -> i64 {
        self.log_start_offset
    }

    /// Offset that the next record gets.
    pub fn log_end_offset(&self) -> i64 {
        self.log_end_offset
    }

    /// Everything before this offset is on disk for sure.
    pub fn recovery_point(&self) -> i64 {
        self.recovery_point
    }

    /// Up to where the log was compacted; `None`: never.
    pub fn cleaned_offset(&self) -> Option<i64> {
        self.cleaned_offset
    }

    /// The first record that was found to be unreadable when the log was opened.
    pub fn damage(&self) -> Option<i64> {
        self.damage
    }

    /// Bytes of all segments, indexes excluded.
    pub fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| u64::from(segment.size)).sum()
    }

    /// How many segments the log has, the active one included.
    pub fn segments(&self) -> usize {
        self.segments.len()
    }

    pub fn directory(&self) -> &Path {
        &self.home.directory
    }

    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Takes effect with the next append and the next deletion.
    pub fn update_config(&mut self, config: LogConfig) {
        self.config = config;
    }

    /// From `partition.metadata`; `None` until [`Self::assign_topic_id`].
    pub fn topic_id(&self) -> Option<Uuid> {
        self.topic_id
    }

    /// Writes down which topic the log belongs to; fails where it is another one's.
    pub fn assign_topic_id(&mut self, topic_id: Uuid) -> Result<(), LogError> {
        match self.topic_id {
            Some(found) if found == topic_id => Ok(()),
            Some(found) => Err(LogError::InconsistentTopicId {
                directory: self.home.directory.clone(),
                found,
                expected: topic_id,
            }),
            None => {
                directory::write_topic_id(&self.home.directory, topic_id)?;
                self.topic_id = Some(topic_id);
                Ok(())
            }
        }
    }

    /// Leader epoch of the last entry; `None` in a log without epochs.
    pub fn last_epoch(&self) -> Option<i32> {
        self.epochs.last().map(|entry| entry.epoch)
    }

    /// Where each leader epoch began.
    pub fn leader_epochs(&self) -> &[EpochEntry] {
        self.epochs.entries()
    }

    /// Begins a leader epoch. A new leader calls it with its log end offset.
    pub fn assign_leader_epoch(&mut self, epoch: i32, start_offset: i64) {
        if mutants::active(Mutant::ForgetProducers) {
            self.producers.clear();
        }
        // Written when the recovery point moves: until then, the batches say it.
        self.epochs_unwritten |= self.epochs.insert(EpochEntry { epoch, start_offset });
    }

    /// The largest leader epoch not above `requested_epoch` and the offset where it ends, as
    /// OffsetForLeaderEpoch answers it (KIP-101, KIP-279). `(-1, -1)`: not known.
    pub fn end_offset_for_epoch(&self, requested_epoch: i32) -> (i32, i64) {
        self.epochs.end_offset_for(requested_epoch, self.log_end_offset)
    }

    /// The leader epoch of the record at `offset`.
    pub fn epoch_of(&self, offset: i64) -> Option<i32> {
        self.epochs.epoch_of(offset)
    }

    /// What each idempotent producer wrote last (DescribeProducers), by producer id.
    pub fn producers(&self) -> impl Iterator<Item = (i64, &ProducerState)> {
        self.producers.iter()
    }

    pub fn producer(&self, id: i64) -> Option<&ProducerState> {
        self.producers.get(id)
    }

    /// Forgets producers that have been silent for `producer_id_expiration_ms`.
    pub fn expire_producers(&mut self, now_ms: i64) {
        self.producers.expire(now_ms, self.config.producer_id_expiration_ms);
        self.verifications.expire(now_ms);
    }

    /// After a truncation less is synced and cleaned. The checkpoints of the log directory are
    /// written now and then, so they may say more. Until they are written again, a file beside the
    /// log corrects them: an unclean stop would otherwise find batches torn that were promised to be
    /// whole, and compaction would take new records for cleaned ones.
    pub(crate) fn correct_checkpoints(&mut self, end_offset: i64) -> Result<(), StorageError> {
        let said = self.recovery_point.max(self.cleaned_offset.unwrap_or(0));
        self.promised_offset = self.promised_offset.max(said);
        self.recovery_point = self.recovery_point.min(end_offset);
        self.cleaned_offset = self.cleaned_offset.map(|offset| offset.min(end_offset));
        let corrected = self.truncated.unwrap_or(self.promised_offset);
        if end_offset < corrected {
            directory::write_truncated(&self.home.directory, end_offset)?;
            self.truncated = Some(end_offset);
        }
        Ok(())
    }

    /// Whether a file beside the log corrects the checkpoints; with how often the log was truncated,
    /// which [`Self::checkpointed`] wants to know.
    pub fn corrects_checkpoints(&self) -> Option<u32> {
        self.truncated.map(|_| self.truncations)
    }

    /// The checkpoints of the log directory say what the log said after so many truncations.
    pub fn checkpointed(&mut self, truncations: u32) -> Result<(), StorageError> {
        if truncations == self.truncations {
            self.promised_offset = 0;
            if self.truncated.take().is_some() {
                directory::remove_truncated(&self.home.directory)?;
            }
        }
        Ok(())
    }

    pub(crate) fn write_epochs(&mut self) -> Result<(), StorageError> {
        if self.epochs_unwritten {
            self.epochs.write(&self.home.directory)?;
            self.epochs_unwritten = false;
            self.epochs_unsynced = true;
        }
        Ok(())
    }

    /// Whether the oldest unsynced record is older than `flush.ms` allows.
    pub fn flush_is_due(&self, now_ms: i64) -> bool {
        self.unsynced_since_ms
            .is_some_and(|since| now_ms.saturating_sub(since) >= self.config.flush_ms)
    }

    /// Whether `flush.messages` requires a sync before the records above the recovery point are acknowledged.
    /// Appends never sync: that is left to the caller.
    pub fn needs_flush(&self) -> bool {
        self.log_end_offset.saturating_sub(self.recovery_point) >= self.config.flush_messages
    }

    /// Syncs everything up to the log end. Returns the new recovery point.
    pub fn flush(&mut self) -> Result<i64, StorageError> {
        if let Some(plan) = self.plan_flush(self.log_end_offset)? {
            self.execute(&plan)?;
        }
        Ok(self.recovery_point)
    }

    fn execute(&mut self, plan: &FlushPlan) -> Result<(), StorageError> {
        if let Err(error) = plan.execute() {
            // What the page cache dropped, a second attempt would call synced.
            self.damaged |= !error.is_out_of_descriptors();
            return Err(error);
        }
        self.flushed(plan);
        Ok(())
    }

    /// What has to be synced to move the recovery point to `to` at least as far as whole segments
    /// go: give [`Self::active_base_offset`] to sync the sealed ones, or the log end offset. The
    /// plan runs without the partition's lock; report it with [`Self::flushed`].
    pub fn plan_flush(&mut self, to: i64) -> Result<Option<FlushPlan>, StorageError> {
        let to = to.min(self.log_end_offset);
        match to <= self.recovery_point {
            true => Ok(None),
            false => self.plan_sync(to, false).map(Some),
        }
    }

    /// Whether nothing was appended for `quiet_ms`, and an unclean stop would cost reading.
    pub fn may_rest(&self, now_ms: i64, quiet_ms: i64) -> bool {
        self.would_be_read() && now_ms.saturating_sub(self.appended_ms) >= quiet_ms
    }

    /// Whether the start after an unclean stop would read records of this log.
    fn would_be_read(&self) -> bool {
        self.active().size > 0 && self.snapshot_offset < self.log_end_offset
    }

    /// Whether all is synced, and an unclean stop costs no reading: nothing becomes due before the log changes.
    pub fn is_at_rest(&self) -> bool {
        self.recovery_point >= self.log_end_offset && !self.would_be_read()
    }

    /// What has to be synced so that the next start reads next to nothing, whatever stops the
    /// process: everything, the indexes included. [`Self::flushed`] adds a producer snapshot, by
    /// which the next start knows.
    pub fn plan_rest(&mut self) -> Result<FlushPlan, StorageError> {
        self.segments.last_mut().expect("a log has an active segment").seal(&self.home)?;
        self.plan_sync(self.log_end_offset, true)
    }

    fn plan_sync(&mut self, to: i64, rests: bool) -> Result<FlushPlan, StorageError> {
        // The segment that ends at the recovery point may have been sealed after it was synced.
        let first = self
            .segments
            .partition_point(|segment| segment.base_offset < self.recovery_point)
            .saturating_sub(1);
        self.segments.last_mut().expect("a log has an active segment").write_aborts(&self.home)?;
        let mut has_new_aborts = false;
        let mut files = Vec::new();
        let mut add = |file: Arc<DiskFile>| files.push(PlannedFile::new(files.len(), file));
        for (index, segment) in self.segments.iter().enumerate().skip(first) {
            if segment.base_offset >= to {
                break;
            }
            add(segment.log(&self.home)?);
            if segment.has_abort_from(self.recovery_point) {
                add(segment.abort_file(&self.home)?);
                has_new_aborts = true;
            }
            if rests || index + 1 < self.segments.len() {
                segment.index_files(&self.home)?.into_iter().for_each(&mut add);
            }
        }
        let names_unsynced = self.directory_synced < self.directory_changes;
        if names_unsynced && self.directory_synced == 0 && self.topic_id.is_some() {
            add(directory::metadata_file(&self.home.directory)?.into());
        }
        let epochs = (self.epochs_unwritten || self.epochs_unsynced).then(|| self.epochs.clone());
        if let Some(epochs) = &epochs {
            // Written here and not by the plan: older epochs must never replace newer ones.
            epochs.write(&self.home.directory)?;
            (self.epochs_unwritten, self.epochs_unsynced) = (false, true);
            files.push(PlannedFile::Open(epochs::file(&self.home.directory)?.into()));
        }
        let mut directories = Vec::new();
        if names_unsynced || has_new_aborts || epochs.is_some() {
            directories.push(self.home.directory.clone());
        }
        // The directory itself may be new.
        directories.extend(self.home.directory.parent().filter(|_| names_unsynced).map(Into::into));
        Ok(FlushPlan {
            files,
            directories,
            directory_changes: self.directory_changes,
            epochs,
            recovery_point: to,
            rests,
            truncations: self.truncations,
        })
    }

    /// Takes note of a plan that was executed.
    pub fn flushed(&mut self, plan: &FlushPlan) {
        // After a failed sync, a later one succeeds without the pages that the kernel has dropped.
        if plan.truncations != self.truncations || self.damaged {
            return;
        }
        self.recovery_point = self.recovery_point.max(plan.recovery_point);
        self.directory_synced = self.directory_synced.max(plan.directory_changes);
        if let Some(epochs) = &plan.epochs
            && epochs.entries() == self.epochs.entries()
        {
            self.epochs_unsynced = false;
        }
        if self.recovery_point >= self.log_end_offset {
            self.unsynced_since_ms = None;
        }
        if plan.rests
            && plan.recovery_point == self.log_end_offset
            && let Err(error) = self.write_snapshot(self.log_end_offset)
        {
            tracing::warn!(%error, "failed to write a producer snapshot; log recovery will take longer");
        }
    }

    /// Writes down what the producers wrote up to `offset`. It is the last thing that is written when
    /// a log rests or a segment ends: what stands before it is on disk, or whole in the page cache.
    pub(crate) fn write_snapshot(&mut self, offset: i64) -> Result<(), StorageError> {
        if self.producers_are_stale {
            return Ok(());
        }
        self.producers.write_snapshot(&self.home.directory, offset)?;
        let before = std::mem::replace(&mut self.snapshot_offset, offset);
        let is_base = self.segments.binary_search_by_key(&before, |it| it.base_offset).is_ok();
        match before < 0 || before == offset || is_base {
            true => Ok(()),
            false => disk::remove(&segment_path(&self.home.directory, before, "snapshot")),
        }
    }

    /// Takes the log offline after a plan could not be executed: nothing is appended any more, and
    /// it does not count as closed properly.
    pub fn failed(&mut self) {
        self.damaged = true;
    }

    /// Whether a write or sync failed such that nobody knows what the disk holds.
    pub fn is_damaged(&self) -> bool {
        self.damaged
    }

    /// Base offset of the active segment.
    pub fn active_base_offset(&self) -> i64 {
        self.active().base_offset
    }

    /// Fails if appends would go to a file that another program has deleted or replaced.
    pub fn check_active_file(&self) -> Result<(), StorageError> {
        self.active().check_file(&self.home)
    }

    pub(crate) fn active(&self) -> &Segment {
        self.segments.last().expect("a log has an active segment")
    }

    /// Syncs the log and writes what makes the next start quick: indexes and producer snapshot.
    /// Whoever closes all logs of a directory marks it clean afterwards.
    pub fn close(&mut self) -> Result<(), StorageError> {
        if self.damaged {
            let earlier = std::io::Error::other("an earlier write or sync failed");
            return Err(StorageError::new("close", &self.home.directory, earlier));
        }
        let rests = self.active().size == 0 || self.snapshot_offset == self.log_end_offset;
        if !rests || self.recovery_point < self.log_end_offset {
            let plan = self.plan_rest()?;
            self.execute(&plan)?;
        }
        self.write_epochs()?;
        if self.snapshot_offset != self.log_end_offset {
            self.write_snapshot(self.log_end_offset)?;
        }
        self.segments.last_mut().expect("a log has an active segment").seal(&self.home)?;
        self.segments.iter().for_each(|segment| segment.close_files(&self.home));
        self.tail.clear();
        for (path, _) in self.retired.drain(..) {
            disk::remove(&path)?;
        }
        Ok(())
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.segments.iter().for_each(|segment| segment.close_files(&self.home));
        self.tail.clear();
    }
}

/// Files to sync, and the recovery point that this reaches.
#[derive(Debug)]
pub struct FlushPlan {
    files: Vec<PlannedFile>,
    /// Directories in which files were made, renamed or removed.
    directories: Vec<PathBuf>,
    directory_changes: u64,
    /// The leader epochs that their checkpoint says; it is one of `files`.
    epochs: Option<Epochs>,
    recovery_point: i64,
    /// The indexes are complete, too.
    rests: bool,
    truncations: u32,
}

impl FlushPlan {
    /// Syncs the files. An error means that the page cache may have lost them: the log directory
    /// is offline, and syncing again proves nothing. Say so with [`Log::failed`], unless the process
    /// only ran out of file descriptors.
    pub fn execute(&self) -> Result<(), StorageError> {
        for file in &self.files {
            file.open()?.map_or(Ok(()), |file| file.sync())?;
        }
        self.directories.iter().try_for_each(|it| disk::sync_directory(it))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_log_is_small() {
        // Beside these, a log has its directory's name, its list of segments and an empty tail.
        let bytes = size_of::<Log>() + size_of::<Segment>() + size_of::<Tail>();
        assert!(bytes < 1024, "{bytes} bytes");
    }
}
