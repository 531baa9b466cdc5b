//! The log of one partition: its offsets, leader epochs and flushing.

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use mutants::Mutant;
use records::BatchError;
use uuid::Uuid;

use crate::abort_checksums::TxnIndexChecksums;
use crate::checkpoint::CheckpointError;
use crate::compaction_state::{CompactionOffsets, CompactionState};
use crate::config::LogConfig;
use crate::directory::{self, TruncationBackup};
use crate::disk::{self, DeferredFileHandle, DiskFile, StorageError};
use crate::epochs::{self, EpochEntry, LeaderEpochCache};

use crate::producers::{ProducerState, ProducerStates};
use crate::segment::{LogLocation, ScanError, Segment};
use crate::shared::segment_path;
use crate::tail::TailCache;
use crate::verification::Verifications;

/// One partition's log, created by [`Log::open`].
#[derive(Debug)]
pub struct Log {
    pub(crate) location: LogLocation,
    pub(crate) config: LogConfig,
    pub(crate) topic_id: Option<Uuid>,
    /// The log's segments, sorted by base offset. Never empty; the last is the active segment.
    pub(crate) segments: Vec<Segment>,
    pub(crate) log_start_offset: i64,
    pub(crate) log_end_offset: i64,
    pub(crate) recovery_point: i64,
    /// The offset up to which the log has been compacted, or `None` if it never was.
    pub(crate) cleaned_offset: Option<i64>,
    pub(crate) compaction: CompactionState,
    /// An upper bound on the recovery point and cleaner offset that the checkpoint files hold for
    /// this log. After a truncation, those values may exceed the log end offset.
    pub(crate) checkpointed_offset: i64,
    /// The offset in the override file `truncated-recovery-point`, which a truncation writes. It
    /// caps the checkpointed recovery point and cleaner offset.
    pub(crate) checkpoint_limit: Option<i64>,
    /// The first corrupt offset that the producer state lacks. It is kept on disk until a repair.
    pub(crate) first_corrupt_offset: Option<i64>,
    pub(crate) epochs: LeaderEpochCache,
    /// Whether the leader epoch cache has changes that are not in its checkpoint file.
    pub(crate) epochs_unwritten: bool,
    /// Whether the leader epoch checkpoint has changed since it was last synced.
    pub(crate) epochs_unsynced: bool,
    pub(crate) producers: ProducerStates,
    /// Whether a failed truncation may have left the producer state and the transaction index
    /// inconsistent with the log.
    pub(crate) producers_are_stale: bool,
    pub(crate) verifications: Verifications,
    /// Offset of the newest producer snapshot; -1: there is none.
    pub(crate) snapshot_offset: i64,
    /// The checksums of the transaction indexes, as stored in their checksum file.
    pub(crate) abort_checksums: TxnIndexChecksums,
    pub(crate) tail: Arc<TailCache>,
    /// When this process created the log, on the monotonic clock. `i64::MIN` if the log already
    /// existed or did not start at offset 0.
    pub(crate) created_ms: i64,
    /// The time of the last append, or the time the log was opened.
    pub(crate) appended_ms: i64,
    /// The monotonic time of the last append, or of opening the log.
    pub(crate) idle_since_ms: i64,
    /// When the oldest record that is not synced was appended, on the monotonic clock.
    pub(crate) unsynced_since_ms: Option<i64>,
    /// Counts changes to the directory's entries. `directory_synced` is the count at the last sync.
    pub(crate) directory_changes: u64,
    pub(crate) directory_synced: u64,
    /// The number of truncations so far. Used to ignore a background flush that was prepared before
    /// a truncation.
    pub(crate) truncations: u32,
    /// A flag shared with pending disk reads. It is set before a segment file is truncated, so that
    /// zero-copy sends of that file stop.
    pub(crate) truncation_flag: OnceLock<Arc<AtomicBool>>,
    /// Files renamed to `.deleted`, each with the monotonic time after which it may be unlinked.
    pub(crate) retired: Vec<(PathBuf, i64)>,
    pub(crate) tail_copies: Vec<TruncationBackup>,
    /// Backups of truncated records (`.truncated` files) that are kept until this follower has
    /// fetched the same offsets from the leader again.
    pub(crate) copies_until_fetched: Vec<TruncationBackup>,
    /// The offset from which this log may be the only copy of committed records ([`Log::hold`]).
    pub(crate) hold: Option<i64>,
    /// Whether a write or sync has failed, leaving the state on disk unknown.
    pub(crate) has_failed: bool,
}

/// A truncation point: the start of a batch in a segment file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TruncationPoint {
    pub(crate) segment: usize,
    pub(crate) position: u32,
    pub(crate) offset: i64,
}

/// Why a log cannot be opened or changed.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The log directory is offline. `KAFKA_STORAGE_ERROR`.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A checkpoint file is malformed.
    #[error(transparent)]
    Checkpoint(CheckpointError),
    /// Flushed data is corrupt, and must be replicated from another replica.
    #[error("{} at byte {position}: {error}", path.display())]
    Corrupt { path: PathBuf, position: u64, error: BatchError },
    /// Flushed records are missing, and must be replicated from another replica.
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
    /// The directory was written by another program or a newer version.
    #[error("{}: {what}", path.display())]
    Unreadable { path: PathBuf, what: String },
}

impl From<ScanError> for LogError {
    fn from(error: ScanError) -> Self {
        match error {
            ScanError::Storage(error) => Self::Storage(error),
            ScanError::Corrupt { path, position, error } => Self::Corrupt { path, position, error },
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

    /// The offset that the next appended record will get.
    pub fn log_end_offset(&self) -> i64 {
        self.log_end_offset
    }

    /// All records below this offset have been flushed to disk.
    pub fn recovery_point(&self) -> i64 {
        self.recovery_point
    }

    /// The offset up to which the log has been compacted, or `None` if it never was.
    pub fn cleaned_offset(&self) -> Option<i64> {
        self.cleaned_offset
    }

    /// The first corrupt offset that a rebuild of the producer state has skipped. That state is
    /// incomplete until [`Self::rebuild_state_after_repair`] clears this.
    pub fn first_corrupt_offset(&self) -> Option<i64> {
        self.first_corrupt_offset
    }

    pub fn compaction_offsets(&self) -> CompactionOffsets {
        self.compaction.offsets()
    }

    /// Durably stores `offset` as the upper bound on the tombstones and transaction markers that
    /// compaction has removed. A follower calls this before it appends records from a leader that
    /// has removed some.
    pub fn set_tombstone_purge_offset(&mut self, offset: i64) -> Result<(), StorageError> {
        self.compaction.set_purged(&self.location.directory, offset)
    }

    /// Conservatively records every offset that is missing from `record_set` as a tombstone or
    /// marker removed by the leader's cleaner. A follower calls this before appending, if its
    /// leader does not report how far it has removed tombstones.
    pub fn raise_purged_offset_past_gaps(&mut self, record_set: &[u8]) -> Result<(), StorageError> {
        let (mut next_offset, mut purged) = (self.log_end_offset, self.compaction_offsets().purged);
        for (_, header) in records::batches(record_set).map_while(Result::ok) {
            if i64::from(header.records_count) < header.next_offset() - header.base_offset {
                purged = purged.max(header.next_offset());
            } else if header.base_offset > next_offset {
                purged = purged.max(header.base_offset);
            }
            next_offset = header.next_offset();
        }
        self.set_tombstone_purge_offset(purged)
    }

    /// Whether compaction may have removed offsets between the batches.
    pub fn may_have_gaps(&self) -> bool {
        self.config.compact
            || self.compaction.has_replicated_gaps()
            || self.cleaned_offset.is_some()
            || self.compaction.offsets() != CompactionOffsets::default()
    }

    /// The index of the segment that contains `offset`, or 0 if `offset` precedes all segments.
    pub(crate) fn segment_index(&self, offset: i64) -> usize {
        self.segments.partition_point(|it| it.base_offset <= offset).saturating_sub(1)
    }

    pub(crate) fn segment_end_offset(&self, index: usize) -> i64 {
        self.segments.get(index + 1).map_or(self.log_end_offset, |next| next.base_offset)
    }

    /// Whether the segment at `index` is sealed and must end exactly where the next segment starts.
    pub(crate) fn must_end_at_next_segment(&self, index: usize) -> bool {
        index + 1 < self.segments.len()
            && self.compaction.is_contiguous(self.segments[index].base_offset)
            && !(self.may_have_gaps() && mutants::active(Mutant::TrustCompactedGap))
    }

    /// Bytes of all segments, indexes excluded.
    pub fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| u64::from(segment.size)).sum()
    }

    /// How many segments the log has, the active one included.
    pub fn segment_count(&self) -> usize {
        self.segments.len()
    }

    pub fn directory(&self) -> &Path {
        &self.location.directory
    }

    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Replaces the configuration, which takes effect with the next append or retention check.
    pub fn update_config(&mut self, config: LogConfig) {
        self.config = config;
    }

    /// The topic id in `partition.metadata`; `None` until [`Self::assign_topic_id`].
    pub fn topic_id(&self) -> Option<Uuid> {
        self.topic_id
    }

    /// Writes the topic id to `partition.metadata`. Fails if the log has a different topic id.
    pub fn assign_topic_id(&mut self, topic_id: Uuid) -> Result<(), LogError> {
        match self.topic_id {
            Some(found) if found == topic_id => Ok(()),
            Some(found) => Err(LogError::InconsistentTopicId {
                directory: self.location.directory.clone(),
                found,
                expected: topic_id,
            }),
            None => {
                directory::write_topic_id(&self.location.directory, topic_id)?;
                self.topic_id = Some(topic_id);
                Ok(())
            }
        }
    }

    /// The latest leader epoch in the leader epoch cache; `None` if the cache is empty.
    pub fn last_epoch(&self) -> Option<i32> {
        self.epochs.last().map(|entry| entry.epoch)
    }

    /// The start offset of each leader epoch.
    pub fn leader_epochs(&self) -> &[EpochEntry] {
        self.epochs.entries()
    }

    /// Begins a leader epoch. A new leader calls it with its log end offset.
    pub fn assign_leader_epoch(&mut self, epoch: i32, start_offset: i64) {
        if mutants::active(Mutant::ForgetProducers) {
            self.producers.clear();
        }
        // Leave the write of the leader epoch checkpoint to the next flush. Until then, recovery
        // reads the epochs from the batches.
        self.epochs_unwritten |= self.epochs.insert(EpochEntry { epoch, start_offset });
    }

    /// The largest leader epoch not above `requested_epoch` and its end offset, as returned by
    /// OffsetForLeaderEpoch (KIP-101, KIP-279). Returns `(-1, -1)` if the epoch is unknown.
    pub fn end_offset_for_epoch(&self, requested_epoch: i32) -> (i32, i64) {
        self.epochs.end_offset_for(requested_epoch, self.log_end_offset)
    }

    /// The leader epoch of the record at `offset`.
    pub fn epoch_of(&self, offset: i64) -> Option<i32> {
        self.epochs.epoch_of(offset)
    }

    /// The state of each idempotent producer, by producer id (DescribeProducers).
    pub fn producers(&self) -> impl Iterator<Item = (i64, &ProducerState)> {
        self.producers.iter()
    }

    pub fn producer(&self, id: i64) -> Option<&ProducerState> {
        self.producers.get(id)
    }

    /// Expires producers that have not written for `producer_id_expiration_ms`.
    pub fn expire_producers(&mut self, now_ms: i64) {
        self.producers.expire(now_ms, self.config.producer_id_expiration_ms);
        self.verifications.expire(now_ms);
    }

    /// Lowers the recovery point and the cleaner offset after a truncation. The checkpoint files
    /// are only written periodically, so `truncated-recovery-point` overrides them until
    /// then. Otherwise, after an unclean shutdown, recovery would treat a torn batch as corruption
    /// of flushed data, and the cleaner would treat new records as already cleaned.
    pub(crate) fn cap_checkpointed_offsets(&mut self, end_offset: i64) -> Result<(), StorageError> {
        let previous = self.recovery_point.max(self.cleaned_offset.unwrap_or(0));
        self.checkpointed_offset = self.checkpointed_offset.max(previous);
        self.recovery_point = self.recovery_point.min(end_offset);
        self.cleaned_offset = self.cleaned_offset.map(|offset| offset.min(end_offset));
        let corrected = self.checkpoint_limit.unwrap_or(self.checkpointed_offset);
        if end_offset < corrected {
            directory::write_checkpoint_offset_cap(&self.location.directory, end_offset)?;
            self.checkpoint_limit = Some(end_offset);
        }
        if self.first_corrupt_offset >= Some(end_offset) {
            self.clear_corruption_marker()?;
        }
        let active_base_offset = self.active_base_offset();
        self.compaction.truncate(&self.location.directory, active_base_offset, end_offset)
    }

    /// Returns `Some` if the checkpoint files are stale after a truncation and must be rewritten.
    /// The value is the log's truncation count, to pass to [`Self::on_checkpoints_written`] afterwards.
    pub fn pending_checkpoint_correction(&self) -> Option<u32> {
        self.checkpoint_limit.map(|_| self.truncations)
    }

    /// Removes the `truncated-recovery-point` file, which overrides stale checkpoint files, once
    /// those have been rewritten. Does nothing if the log was truncated again after
    /// [`Self::pending_checkpoint_correction`] returned `truncations`.
    pub fn on_checkpoints_written(&mut self, truncations: u32) -> Result<(), StorageError> {
        if truncations == self.truncations {
            self.checkpointed_offset = 0;
            if self.checkpoint_limit.take().is_some() {
                directory::remove_checkpoint_offset_cap(&self.location.directory)?;
            }
        }
        Ok(())
    }

    pub(crate) fn write_abort_checksums(&mut self) {
        self.abort_checksums.write_if_changed(&self.location.directory, &self.segments);
    }

    pub(crate) fn write_epochs(&mut self) -> Result<(), StorageError> {
        if self.epochs_unwritten {
            self.epochs.write(&self.location.directory)?;
            self.epochs_unwritten = false;
            self.epochs_unsynced = true;
        }
        Ok(())
    }

    /// Whether the oldest unsynced record is older than `flush.ms` allows.
    pub fn exceeds_flush_ms(&self) -> bool {
        self.unsynced_since_ms
            .is_some_and(|since| self.location.monotonic_ms() - since >= self.config.flush_ms)
    }

    /// Whether a sealed segment has records that are not synced.
    pub fn has_unflushed_sealed_segments(&self) -> bool {
        self.recovery_point < self.active_base_offset()
    }

    /// Whether `flush.messages` requires a sync before the records above the recovery point are
    /// acknowledged. Appends never sync: that is left to the caller.
    pub fn reached_flush_messages(&self) -> bool {
        self.log_end_offset.saturating_sub(self.recovery_point) >= self.config.flush_messages
    }

    /// Syncs everything up to the log end. Returns the new recovery point.
    pub fn flush(&mut self) -> Result<i64, StorageError> {
        if let Some(plan) = self.plan_flush(self.log_end_offset)? {
            self.execute_flush(&plan)?;
        }
        Ok(self.recovery_point)
    }

    fn execute_flush(&mut self, plan: &FlushPlan) -> Result<(), StorageError> {
        if let Err(error) = plan.execute() {
            // Take the log offline instead of retrying. After a failed sync the kernel may drop the
            // dirty pages, so a retry could succeed without writing them.
            self.has_failed |= !error.is_out_of_descriptors();
            return Err(error);
        }
        self.on_flushed(plan);
        Ok(())
    }

    /// Plans a flush that moves the recovery point to `to`. Pass [`Self::active_base_offset`] to
    /// flush the sealed segments, or the log end offset to flush all. Execute the plan without the
    /// partition's lock, then call [`Self::on_flushed`].
    pub fn plan_flush(&mut self, to: i64) -> Result<Option<FlushPlan>, StorageError> {
        let to = to.min(self.log_end_offset);
        match to <= self.recovery_point {
            true => Ok(None),
            false => self.build_flush_plan(to, false).map(Some),
        }
    }

    /// Whether a full flush is due: the log has been idle for `idle_ms`, and crash recovery would
    /// have to scan some of its records.
    pub fn needs_idle_flush(&self, idle_ms: i64) -> bool {
        self.needs_recovery_scan() && self.location.monotonic_ms() - self.idle_since_ms >= idle_ms
    }

    /// Whether recovery after an unclean shutdown would scan records of this log.
    fn needs_recovery_scan(&self) -> bool {
        self.active_segment().size > 0 && self.snapshot_offset < self.log_end_offset
    }

    /// Whether everything is flushed and recovery would scan nothing. If so, no flush becomes due
    /// until the log changes.
    pub fn is_fully_flushed(&self) -> bool {
        self.recovery_point >= self.log_end_offset && !self.needs_recovery_scan()
    }

    /// Plans a flush of everything, including the indexes, so that the next startup reads almost
    /// nothing even after a crash. [`Self::on_flushed`] then writes a producer snapshot, which tells
    /// recovery that it can skip these records.
    pub fn plan_full_flush(&mut self) -> Result<FlushPlan, StorageError> {
        self.segments.last_mut().expect("a log has an active segment").seal(&self.location)?;
        self.build_flush_plan(self.log_end_offset, true)
    }

    fn build_flush_plan(
        &mut self,
        to: i64,
        is_full_flush: bool,
    ) -> Result<FlushPlan, StorageError> {
        // Also sync the segment that ends at the recovery point. It may have been rolled since its
        // last sync, and rolling writes its indexes.
        let first = self
            .segments
            .partition_point(|segment| segment.base_offset < self.recovery_point)
            .saturating_sub(1);
        self.segments
            .last_mut()
            .expect("a log has an active segment")
            .write_txn_index(&self.location)?;
        let mut has_new_aborts = false;
        let mut files = Vec::new();
        let mut add = |file: Arc<DiskFile>| files.push(DeferredFileHandle::new(files.len(), file));
        for (index, segment) in self.segments.iter().enumerate().skip(first) {
            if segment.base_offset >= to {
                break;
            }
            add(segment.log_file(&self.location)?);
            if segment.has_abort_from(self.recovery_point) {
                add(segment.txn_index_file(&self.location)?);
                has_new_aborts = true;
            }
            if is_full_flush || index + 1 < self.segments.len() {
                segment.index_files(&self.location)?.into_iter().for_each(&mut add);
            }
        }
        let names_unsynced = self.directory_synced < self.directory_changes;
        if names_unsynced && self.directory_synced == 0 && self.topic_id.is_some() {
            add(directory::open_partition_metadata(&self.location.directory)?.into());
        }
        let epochs = (self.epochs_unwritten || self.epochs_unsynced).then(|| self.epochs.clone());
        if let Some(epochs) = &epochs {
            // Write the leader epoch checkpoint now, under the partition's lock. If the background
            // flush wrote it later, it could overwrite newer epochs.
            epochs.write(&self.location.directory)?;
            (self.epochs_unwritten, self.epochs_unsynced) = (false, true);
            files.push(DeferredFileHandle::Open(
                epochs::open_checkpoint_file(&self.location.directory)?.into(),
            ));
        }
        let mut directories = Vec::new();
        if names_unsynced || has_new_aborts || epochs.is_some() {
            directories.push(self.location.directory.clone());
        }
        // Sync the parent too, because the partition directory itself may be new.
        directories
            .extend(self.location.directory.parent().filter(|_| names_unsynced).map(Into::into));
        Ok(FlushPlan {
            files,
            directories,
            directory_changes: self.directory_changes,
            epochs,
            recovery_point: to,
            is_full_flush,
            truncations: self.truncations,
        })
    }

    /// Advances the recovery point after the flush in `plan` has succeeded.
    pub fn on_flushed(&mut self, plan: &FlushPlan) {
        // Do not advance the recovery point if the log was truncated since the flush was planned,
        // or if the log has failed. After a failed sync, a later sync can succeed although the
        // kernel has dropped the dirty pages.
        if plan.truncations != self.truncations || self.has_failed {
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
        if plan.is_full_flush
            && plan.recovery_point == self.log_end_offset
            && let Err(error) = self.write_producer_snapshot(self.log_end_offset)
        {
            tracing::warn!(%error, "failed to write a producer snapshot; log recovery will take longer");
        }
    }

    /// Writes a producer snapshot at `offset`. This is the last write of a full flush or a segment
    /// roll, so everything below `offset` is on disk or complete in the page cache.
    pub(crate) fn write_producer_snapshot(&mut self, offset: i64) -> Result<(), StorageError> {
        if self.producers_are_stale {
            return Ok(());
        }
        self.write_abort_checksums();
        self.producers.write_snapshot(&self.location.directory, offset)?;
        let before = std::mem::replace(&mut self.snapshot_offset, offset);
        let is_base = self.segments.binary_search_by_key(&before, |it| it.base_offset).is_ok();
        match before < 0 || before == offset || is_base {
            true => Ok(()),
            false => disk::remove(&segment_path(&self.location.directory, before, "snapshot")),
        }
    }

    /// Takes the log offline after a [`FlushPlan`] failed. The log then rejects appends and cannot
    /// be closed cleanly.
    pub fn mark_failed(&mut self) {
        self.has_failed = true;
    }

    /// Whether a write or sync failed and left the state on disk unknown.
    pub fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Base offset of the active segment.
    pub fn active_base_offset(&self) -> i64 {
        self.active_segment().base_offset
    }

    /// Fails if appends would go to a file that another program has deleted or replaced.
    pub fn check_active_file_not_replaced(&self) -> Result<(), StorageError> {
        self.active_segment().check_file_not_replaced(&self.location)
    }

    pub(crate) fn active_segment(&self) -> &Segment {
        self.segments.last().expect("a log has an active segment")
    }

    /// Flushes the log and writes the indexes and a producer snapshot, which speed up the next
    /// startup. The caller writes the clean shutdown file after closing all logs of a directory.
    pub fn close(&mut self) -> Result<(), StorageError> {
        if self.has_failed {
            let earlier = std::io::Error::other("an earlier write or sync failed");
            return Err(StorageError::new("close", &self.location.directory, earlier));
        }
        let has_snapshot =
            self.active_segment().size == 0 || self.snapshot_offset == self.log_end_offset;
        if !has_snapshot || self.recovery_point < self.log_end_offset {
            let plan = self.plan_full_flush()?;
            self.execute_flush(&plan)?;
        }
        self.write_epochs()?;
        if self.snapshot_offset != self.log_end_offset {
            self.write_producer_snapshot(self.log_end_offset)?;
        }
        self.segments.last_mut().expect("a log has an active segment").seal(&self.location)?;
        self.segments.iter().for_each(|segment| segment.close_files(&self.location));
        self.tail.clear();
        for (path, _) in self.retired.drain(..) {
            disk::remove(&path)?;
        }
        Ok(())
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.segments.iter().for_each(|segment| segment.close_files(&self.location));
        self.tail.clear();
    }
}

/// A prepared flush: the files to sync, and the recovery point that the log has afterwards.
#[derive(Debug)]
pub struct FlushPlan {
    files: Vec<DeferredFileHandle>,
    /// Directories in which files were created, renamed or removed.
    directories: Vec<PathBuf>,
    directory_changes: u64,
    /// The contents of the leader epoch checkpoint, if that file is among `files`.
    epochs: Option<LeaderEpochCache>,
    recovery_point: i64,
    /// Whether this is a full flush, which also syncs the complete indexes of the active segment.
    is_full_flush: bool,
    truncations: u32,
}

impl FlushPlan {
    /// Syncs the files. After an error the log directory is offline: the page cache may have lost
    /// data, so a successful retry would not prove durability. Report the error with
    /// [`Log::mark_failed`], unless the process only ran out of file descriptors.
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
        // Count only the structs. A log also has small heap allocations, such as its directory path
        // and its segment list.
        let bytes = size_of::<Log>() + size_of::<Segment>() + size_of::<TailCache>();
        assert!(bytes < 1024, "{bytes} bytes");
    }
}
