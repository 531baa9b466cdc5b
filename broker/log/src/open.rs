//! Loads a log and recovers it after an unclean shutdown, like Kafka's `LogLoader`.
//!
//! After a clean shutdown only the end of the active segment is read. Otherwise recovery scans the
//! batches above the recovery point: it checks every CRC, truncates the log at the first torn
//! batch, and rebuilds the indexes, leader epochs and producer state. A fully flushed log has
//! nothing to scan.
//!
//! Recovery never truncates flushed records. If they are corrupt, the log fails to open, and its
//! records are fetched from another replica. If no other replica has them, the corrupt batches are
//! skipped instead. Recovery also skips corrupt batches below a high watermark recorded since the
//! last reboot ([`PreCrashHighWatermark`]), because those cannot be torn writes.
//!
//! A log without another copy keeps its offsets: if flushed records are lost from its end, new ones
//! start at the recovery point. Above the recovery point, however, corruption looks like a torn
//! write, and is truncated as in Kafka, even with `flush.messages=1`.
//!
//! Recovery does not verify all indexes and checkpoints, because the start time would grow with the
//! data. Nor is it skipped if the machine has not rebooted, because the disk may have been attached
//! to another one.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use uuid::Uuid;

use crate::abort_checksums::TxnIndexChecksums;
use crate::compaction_state::CompactionState;
use crate::config::LogConfig;
use crate::directory::Listing;
use crate::disk;
use crate::epochs;
use crate::high_watermarks::PreCrashHighWatermark;
use crate::log::{Log, LogError};
use crate::log_start::log_start_from_epochs;
use crate::parts::{
    AppendTimes, CheckpointBounds, CorruptionMarker, EpochCheckpoint, FlushState, OrderedDeletion,
    PendingUnlinks, TierMarker, Truncations,
};
use crate::producers::ProducerStates;
use crate::removal::RemovalReason;
use crate::segment::{LogLocation, ScanError, ScanItem, Segment};
use crate::shared::SharedLogResources;
use crate::verification::Verifications;

/// The inputs for opening a log: its checkpointed offsets, and whether other replicas can replace
/// its records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecoveryOptions {
    /// The checkpointed recovery point; 0 if the checkpoint has no entry for the log.
    pub recovery_point: i64,
    /// The checkpointed log start offset; 0 if the checkpoint has no entry for the log.
    pub log_start_offset: i64,
    /// The offset up to which the log has been compacted; `None` if the checkpoint has no entry.
    pub cleaned_offset: Option<i64>,
    /// The result of [`crate::topic_id_of`], if the caller already has it. This avoids reading the
    /// file twice, which matters when startup opens 100,000 logs.
    pub topic_id: Option<Uuid>,
    /// Whether the log directory had a clean shutdown file.
    pub clean_shutdown: bool,
    /// Whether other replicas can replace this log's records, which decides how recovery handles
    /// missing or corrupt ones.
    pub replaceability: Replaceability,
    /// Whether the partition has other replicas. If so, the checkpointed log start offset is
    /// verified: if it were too high and this replica became leader, followers would delete
    /// records.
    pub replicated: bool,
    /// The high watermark from before a process crash. Recovery does not truncate at an invalid
    /// batch below it, but leaves the batch to be repaired from another replica.
    pub committed: Option<PreCrashHighWatermark>,
    /// The partition's current leader epoch, if this log was written under the same metadata. No
    /// batch can have a higher one.
    pub leader_epoch: Option<i32>,
}

impl RecoveryOptions {
    /// Whether to ignore a checkpointed log start offset that is above the start of the first
    /// leader epoch. A replicated log ignores it, because it can get its start offset from the
    /// leader again. An unreplicated log ignores it only if it is beyond the log end, because the
    /// checkpoint may be the only durable evidence of a deletion.
    fn ignores_checkpointed_log_start(&self) -> bool {
        self.replicated
            || self.clean_shutdown && (1..self.log_start_offset).contains(&self.recovery_point)
    }
}

/// Whether other replicas can replace a log's records, which decides how recovery handles missing
/// or corrupt ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Replaceability {
    /// Other replicas have the records. A corrupt log fails to open, and records missing from the
    /// end of the log are fetched again.
    #[default]
    Replaceable,
    /// This replica may become the leader, and followers would then truncate the records that it
    /// lacks. Corrupt batches that were flushed are skipped and repaired, but a log that ends
    /// early for no visible reason fails to open.
    LeaderCandidate,
    /// No other replica has the records. Corrupt batches are skipped so that the rest can be read,
    /// and offsets that were already assigned are not reused.
    Irreplaceable,
}

impl Log {
    /// Opens the log in `directory` (`<topic>-<partition>`), or creates an empty one.
    pub fn open(
        directory: &Path,
        config: LogConfig,
        shared: Arc<SharedLogResources>,
        mut recovery: RecoveryOptions,
        now_ms: i64,
    ) -> Result<Self, LogError> {
        let irreplaceable = recovery.replaceability == Replaceability::Irreplaceable;
        let is_new = recovery.topic_id.is_none() && disk::create_directory(directory)?;
        let location = LogLocation { directory: directory.to_owned(), shared };
        let listing =
            if is_new { Listing::empty() } else { Listing::clean_up_and_list(&location)? };
        let mut segments = listing.load_segments(&location, &config, irreplaceable)?;
        let created = segments.is_empty();
        if recovery.clean_shutdown && recovery.recovery_point == 0 && !created {
            // The checkpoint may be lost. A clean shutdown also leaves a snapshot at the log end.
            recovery.recovery_point = listing.snapshot_offsets().into_iter().max().unwrap_or(0);
        }
        if created {
            let assigned =
                if irreplaceable && !recovery.replicated { recovery.recovery_point } else { 0 };
            let begin = recovery.log_start_offset.max(assigned).max(0);
            segments.push(Segment::create(&location, begin, now_ms)?);
        }
        // Do not read the leader epoch checkpoint if it is too short to contain an entry.
        let has_epochs = listing.len_of(epochs::FILE_NAME) > epochs::EMPTY_FILE_BYTES;
        let mut epochs = if has_epochs { EpochCheckpoint::load(directory)? } else { None };
        let first_epoch = epochs.as_ref().and_then(|epochs| epochs.entries().first());
        let deleted = first_epoch.map_or(Ok(0), |first| {
            let base_offset = segments[0].base_offset;
            let scan = || segments[0].integrity_scanner_from(&location, base_offset, i64::MAX);
            log_start_from_epochs(first, base_offset, scan)
        })?;
        let ordered_deletion = OrderedDeletion::load(directory, &listing)?;
        // Without a checksum, a second file must confirm where the first leader epoch starts.
        let is_confirmed = epochs.as_ref().is_none_or(EpochCheckpoint::is_verified)
            || deleted <= recovery.log_start_offset.max(ordered_deletion.offset());
        if recovery.replicated && !is_confirmed {
            tracing::warn!(
                "{}: reading the leader epochs from the log, because no deletion explains why they \
                 start at offset {deleted}",
                directory.display()
            );
            epochs = None;
        }
        if epochs.is_none() {
            recovery.log_start_offset = recovery.log_start_offset.max(ordered_deletion.offset());
        }
        let abort_checksums = TxnIndexChecksums::read(directory, &listing)?;
        abort_checksums.invalidate_mismatched_indexes(&location, &mut segments)?;
        let mut log_start_offset = recovery.log_start_offset.max(segments[0].base_offset);
        let mut corruption = CorruptionMarker::load(directory, &listing)?;
        corruption.add(listing.first_unreadable_segment());
        if let Some(first) = epochs.as_ref().and_then(|epochs| epochs.entries().first()) {
            // Verify the log start offset against the start of the first leader epoch, which moves
            // with every deletion. A log start offset that is too high would make followers delete
            // records.
            let base_offset = segments[0].base_offset;
            let confirmed = first.start_offset.max(base_offset);
            if log_start_offset > confirmed && recovery.ignores_checkpointed_log_start() {
                tracing::warn!(
                    "{}: ignoring the checkpointed log start offset {log_start_offset}, because the \
                     leader epochs start at {confirmed}",
                    directory.display()
                );
                log_start_offset = base_offset;
            }
            log_start_offset = log_start_offset.max(deleted);
            let from = first.start_offset.max(recovery.log_start_offset);
            if from < base_offset && recovery.replicated && !listing.was_deleting {
                if !irreplaceable {
                    let directory = directory.to_owned();
                    return Err(LogError::MissingSegments { directory, from, to: base_offset });
                }
                segments.insert(0, Segment::create(&location, from, now_ms)?);
                log_start_offset = from;
                corruption.add(Some(from));
                // Raise the recovery point past the missing segments. Otherwise recovery would
                // truncate the log there.
                recovery.recovery_point = recovery.recovery_point.max(base_offset);
            }
        }
        let epochs_are_lost = epochs.is_none();
        let checkpointed = recovery.recovery_point.max(recovery.cleaned_offset.unwrap_or(0));
        let checkpoints = CheckpointBounds::load(directory, &listing, checkpointed)?;
        // Compaction removes only committed tombstones. Recovery lowers this bound to the log end.
        let purged_max = recovery.committed.map_or(i64::MAX, |it| it.offset);
        let cleaned_offset = recovery.cleaned_offset.map(|it| checkpoints.cap(it));
        let (compaction, cleaned_offset) =
            CompactionState::load(directory, &listing, cleaned_offset, purged_max)?;
        let mut log = Self {
            topic_id: match recovery.topic_id {
                None => listing.topic_id(directory)?,
                known => known,
            },
            times: AppendTimes::of_opened_log(&location, now_ms),
            location,
            config,
            log_start_offset,
            log_end_offset: segments[0].base_offset,
            segments,
            ordered_deletion,
            tier: TierMarker::load(directory, &listing)?,
            flush: FlushState::new(checkpoints.cap(recovery.recovery_point)),
            checkpoints,
            cleaned_offset,
            compaction,
            corruption,
            epochs: epochs.unwrap_or_default(),
            producers: ProducerStates::default(),
            producers_are_stale: false,
            verifications: Verifications::default(),
            snapshot_offset: -1,
            abort_checksums: abort_checksums.clone(),
            tail: Arc::default(),
            truncations: Truncations::default(),
            unlinks: PendingUnlinks::default(),
        };
        if created && log_start_offset == 0 {
            log.times.mark_created();
        }
        // After an unclean shutdown, the directory's entries may not be synced.
        if created || !recovery.clean_shutdown {
            log.flush.on_directory_changed();
        }
        if !is_new {
            log.load_end_offset_and_producers(recovery, listing.snapshot_offsets())?;
            let has_transactions = log.has_transactional_producer();
            abort_checksums.distrust_absent_indexes(&listing, &mut log.segments, has_transactions);
            log.rebuild_abort_indexes()?;
            let missing = log.offset_before_lost_abort_markers(&abort_checksums)?;
            log.corruption.add(missing);
        }
        log.reconcile_with_recovery_point(recovery, now_ms)?;
        // Only warn if the write fails, because the log must open even on a full disk.
        if let Err(error) = log.corruption.write(directory) {
            tracing::warn!(%error, "failed to record the skipped records");
        }
        if recovery.clean_shutdown {
            log.flush.assume_synced_to(log.log_end_offset);
        }
        // A cleaner offset beyond the log end offset is stale, so ignore it.
        log.cleaned_offset = cleaned_offset.filter(|it| *it <= log.log_end_offset);
        log.cleaned_offset = log.cleaned_offset.map(|offset| log.checkpoints.cap(offset));
        log.compaction.adopt_cleaner_checkpoint(
            directory,
            log.cleaned_offset.unwrap_or(0),
            log.log_end_offset,
        );
        // If the leader epoch checkpoint was lost, rebuild it from all segments, not only those
        // that recovery scanned. Missing early epochs would be taken to mean that their records
        // were deleted.
        let begin = log.segments[0].base_offset;
        let first = log.epochs.entries().first();
        if epochs_are_lost && first.is_none_or(|first| first.start_offset > begin) {
            match log.rebuild_epochs(recovery.leader_epoch)? {
                Some(error) if irreplaceable => tracing::error!("{error}"),
                Some(error) => return Err(error.into()),
                None => {}
            }
        }
        let end_offset = log.log_end_offset;
        log.epochs.update(|it| it.truncate_end(end_offset));
        log.verify_last_epoch(recovery.leader_epoch)?;
        if log.log_start_offset > log.log_end_offset {
            log.truncate_fully_and_start_at(log.log_start_offset, RemovalReason::BelowLogStart)?;
        }
        let start_offset = log.log_start_offset;
        log.ordered_deletion.lower_to(directory, start_offset);
        log.epochs.update(|it| it.truncate_start(start_offset));
        log.epochs.write(directory)?;
        // Recovered batches count as unflushed, so flush them if `flush.messages` requires it.
        // Until they are flushed, corruption of one of them would be treated as a torn write.
        if log.reached_flush_messages() {
            log.flush()?;
        }
        if log.compaction.take_purged_unknown() {
            let purged = log.end_of_last_removed_record()?.min(log.compaction_offsets().purged);
            log.compaction.set_purged(directory, purged)?;
        }
        if let Err(error) = log.retire_files_of_older_releases(&listing) {
            tracing::warn!(%error, "failed to move a `.truncated` file");
        }
        log.write_abort_checksums();
        log.expire_producers(now_ms);
        Ok(log)
    }

    /// The offset from which the log has every record, so that it has lost no tombstone.
    fn end_of_last_removed_record(&self) -> Result<i64, LogError> {
        let (mut complete_from, mut next_offset) = (0, self.segments[0].base_offset);
        self.visit_batches(next_offset, |item| {
            let offsets = match item {
                ScanItem::Batch(_, it, _) if it.records_count > it.last_offset_delta => {
                    (it.base_offset, it.next_offset())
                }
                ScanItem::Batch(_, it, _) => (it.next_offset(), it.next_offset()),
                ScanItem::Corrupt { offsets, .. } => (offsets.end, offsets.end),
            };
            if offsets.0 > next_offset {
                complete_from = offsets.0;
            }
            next_offset = offsets.1;
            ControlFlow::Continue(())
        })?;
        Ok(if next_offset < self.log_end_offset { self.log_end_offset } else { complete_from })
    }

    /// Determines the log end offset and loads the producer state.
    fn load_end_offset_and_producers(
        &mut self,
        recovery: RecoveryOptions,
        snapshots: Vec<i64>,
    ) -> Result<(), LogError> {
        if recovery.clean_shutdown {
            let active = self.segments.last_mut().expect("a log has an active segment");
            // Nothing in a batch protects its base offset, so a second file must confirm the end.
            let is_confirmed = |end_offset: &i64| {
                *end_offset == recovery.recovery_point || snapshots.contains(end_offset)
            };
            match active.prepare_for_appends(&self.location) {
                Ok(end_offset) if active.size > 0 && !is_confirmed(&end_offset) => tracing::warn!(
                    "recovering {} despite a clean shutdown: no checkpoint has its end offset \
                     {end_offset}",
                    active.log_path(&self.location).display()
                ),
                Ok(end_offset) => {
                    self.log_end_offset = end_offset;
                    active.truncate_txn_index(&self.location, end_offset)?;
                    return self.load_producers(&snapshots);
                }
                Err(ScanError::Storage(error)) => return Err(error.into()),
                Err(corrupt) => {
                    tracing::warn!(error = %corrupt, "recovering the log despite a clean shutdown")
                }
            }
        }
        self.recover(recovery, snapshots)
    }

    /// Finds the first missing segment that had abort markers, and returns the offset before that
    /// segment. The check runs when the log is opened. Otherwise a consumer would receive aborted
    /// records from earlier segments before any read reached the missing one.
    fn offset_before_lost_abort_markers(
        &self,
        checksums: &TxnIndexChecksums,
    ) -> Result<Option<i64>, LogError> {
        for offset in checksums.missing_segments(&self.segments) {
            let index = self.segment_index(offset);
            if offset <= self.log_start_offset || !self.must_end_at_next_segment(index) {
                continue;
            }
            // Check whether compaction has merged the missing segment into the previous one.
            let mut is_merged = false;
            self.visit_batches(offset, |item| {
                let end_offset = self.segment_end_offset(index);
                is_merged =
                    matches!(item, ScanItem::Batch(_, it, _) if it.base_offset < end_offset);
                ControlFlow::Break(())
            })?;
            if !is_merged {
                return Ok(Some(offset - 1));
            }
        }
        Ok(None)
    }

    /// Handles a log that ends below its checkpointed recovery point. Whole batches can be missing
    /// without any sign of corruption in the files.
    fn reconcile_with_recovery_point(
        &mut self,
        RecoveryOptions { replaceability, replicated, .. }: RecoveryOptions,
        now_ms: i64,
    ) -> Result<(), LogError> {
        if self.log_end_offset < self.recovery_point() {
            let ends_corrupt = self.first_corrupt_offset() == Some(self.log_end_offset);
            if replaceability == Replaceability::LeaderCandidate && !ends_corrupt {
                return Err(LogError::Short {
                    directory: self.location.directory.clone(),
                    log_end_offset: self.log_end_offset,
                    recovery_point: self.recovery_point(),
                });
            }
            tracing::warn!(
                directory = %self.location.directory.display(),
                log_end_offset = self.log_end_offset,
                recovery_point = self.recovery_point(),
                "the log ends before its recovery point: records are missing"
            );
            self.flush.on_cut_by_recovery(self.log_end_offset);
            if replaceability != Replaceability::Replaceable {
                self.corruption.add(Some(self.log_end_offset));
                self.log_end_offset = self.recovery_point();
                self.roll(self.log_end_offset, now_ms)?;
                if !replicated {
                    // No other replica can supply the lost records, so let reads skip the gap.
                    self.compaction
                        .allow_gaps_below(&self.location.directory, self.log_end_offset)?;
                }
                return Ok(());
            }
        }
        Ok(self.cap_checkpointed_offsets(self.log_end_offset)?)
    }
}
