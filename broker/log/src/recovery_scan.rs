//! Scans the unflushed part of a log after an unclean shutdown. It truncates a torn write, and
//! skips a corrupt batch if the records after it must be kept.
//!
//! The CRC covers neither the base offset nor the leader epoch, so both must be plausible. The last
//! batch must not follow a gap that nothing explains. An epoch must not exceed that of the next
//! batch, that of the partition or, below the high watermark, that of the last committed record.

use std::ops::Range;

use mutants::{Mutant, RecoveryPath};
use records::{BatchError, BatchHeader, ControlRecord};

use crate::disk::StorageError;
use crate::epochs::EpochEntry;
use crate::high_watermarks::PreCrashHighWatermark;
use crate::legacy::{self, LegacySegment};
use crate::log::{Log, LogError, TruncationPoint};
use crate::open::{RecoveryOptions, Replaceability};
use crate::producers::ProducerStates;
use crate::removal::{RemovalExtent, RemovalPermit, RemovalReason};
use crate::segment::{IntegrityScanner, ScanError, ScanItem, missing_tail_error};
use crate::shared::segment_path;

/// What recovery concludes about the leader epoch of an intact batch, which the CRC does not cover.
enum EpochVerdict {
    Plausible,
    /// The epoch is corrupt, and the true one is known. A repair overwrites it.
    Repairable,
    /// A new epoch may start here, so the replica cannot tell where it diverges from the leader.
    Unknown,
}

impl Log {
    /// Scans the log from the recovery point, and truncates it at the first torn batch.
    pub(crate) fn recover(
        &mut self,
        recovery: RecoveryOptions,
        snapshots: Vec<i64>,
    ) -> Result<(), LogError> {
        let irreplaceable = recovery.replaceability == Replaceability::Irreplaceable;
        let (first, mut position) = self.prepare_scan_start(&snapshots)?;
        match self.load_producers(&snapshots) {
            Err(error) if irreplaceable => tracing::error!("{error}"),
            loaded => loaded?,
        }
        for index in first..self.segments.len() {
            if let Some(torn) = self.recover_segment(index, position, recovery)? {
                self.truncate_torn(index, torn)?;
                break;
            }
            position = 0;
        }
        Ok(())
    }

    /// Returns the segment index and file position where the recovery scan starts. Within the
    /// segment that contains the recovery point, the scan skips the batches below a producer
    /// snapshot. A snapshot is written only after those batches and their index entries are on
    /// disk.
    fn prepare_scan_start(&mut self, snapshots: &[i64]) -> Result<(usize, u32), LogError> {
        let synced = self.recovery_point();
        let first = self
            .segments
            .partition_point(|segment| segment.base_offset <= synced)
            .saturating_sub(1);
        let segment = &mut self.segments[first];
        self.log_end_offset = segment.base_offset;
        let covered = snapshots.iter().rev().copied().find(|offset| *offset <= synced);
        if let Some(offset) = covered.filter(|offset| *offset > segment.base_offset)
            && ProducerStates::read_snapshot(&self.location.directory, offset)?.is_some()
            && let Some(position) = segment.prepare_recovery_scan(&self.location, offset)?
        {
            self.log_end_offset = offset;
            return Ok((first, position));
        }
        Ok((first, 0))
    }

    /// Checks every batch of a segment and applies it to the indexes, leader epochs and producer
    /// state. Returns the position and error at which the log must be truncated, if any.
    fn recover_segment(
        &mut self,
        index: usize,
        position: u32,
        recovery: RecoveryOptions,
    ) -> Result<Option<TornWrite>, LogError> {
        let irreplaceable = recovery.replaceability == Replaceability::Irreplaceable;
        let limit = self.segments.get(index + 1).map_or(i64::MAX, |next| next.base_offset);
        let segment = &mut self.segments[index];
        self.log_end_offset = self.log_end_offset.max(segment.base_offset);
        segment.truncate_txn_index(&self.location, self.log_end_offset)?;
        if segment.has_only_empty_files() && limit == i64::MAX {
            // Skip recovery of an empty log to speed up startup: a broker may have tens of
            // thousands.
            return Ok(None);
        }
        if position < segment.size {
            segment.log_file(&self.location)?.sync_and_drop_cached_pages()?;
        }
        if position == 0 {
            segment.reset_indexes(&self.location)?;
        }
        let mut scan =
            segment.integrity_scanner_at(&self.location, position, self.log_end_offset..limit)?;
        // The position of the corrupt bytes after the last intact batch.
        let (mut corrupt_tail, mut ends_corrupt) = (None, false);
        let torn = loop {
            let (bytes, error) = match scan.next()? {
                None => break None,
                Some(ScanItem::Corrupt { bytes, error, .. }) => (bytes, error),
                Some(ScanItem::Batch(at, header, batch)) => {
                    let is_last = limit == i64::MAX && corrupt_tail.is_none();
                    if is_last && self.has_raised_base_offset(&header, &mut scan, recovery)? {
                        let error = format!("base offset {}", header.base_offset);
                        (at..self.segments[index].size, BatchError::Corrupt(error))
                    } else if let Err(error) = self.recover_epoch(&header, &mut scan, recovery)? {
                        break Some(TornWrite::new(&scan, at, error));
                    } else {
                        let segment = &mut self.segments[index];
                        if corrupt_tail.take().is_some() {
                            segment.index_after_corruption(&header, at);
                        }
                        self.log_end_offset = header.next_offset();
                        segment.index_batch(&header, at, self.config.index_interval_bytes);
                        let marker = header.is_control().then(|| ControlRecord::of_batch(&batch));
                        let now_ms = self.times.appended_ms();
                        let aborted = self.producers.apply_batch(&header, marker.flatten(), now_ms);
                        aborted
                            .map_or(Ok(()), |it| segment.append_to_txn_index(&self.location, it))?;
                        continue;
                    }
                }
            };
            corrupt_tail.get_or_insert(bytes.start);
            let (torn, end_offset) =
                (TornWrite::new(&scan, bytes.start, error), self.log_end_offset);
            // Normally an invalid batch is a torn write, so truncate the log here. There are two
            // exceptions: the batch is committed, or it is flushed and this replica may lead. In
            // those cases the batch cannot be torn, so skip it and keep the later records.
            let is_flushed = end_offset < self.recovery_point();
            let committed = recovery.committed.filter(|it| !is_flushed && end_offset < it.offset);
            if let Some(committed) = committed {
                ends_corrupt = bytes.end == self.segments[index].size;
                let has_more = !ends_corrupt || limit < committed.offset;
                let epoch = self.epoch_of_skipped_corruption(index, &mut scan, bytes, committed)?;
                let Some(epoch) = epoch.filter(|_| has_more) else { break Some(torn) };
                let entry = EpochEntry { epoch, start_offset: end_offset };
                self.epochs.update(|it| it.insert_if_newer(entry));
            } else if !is_flushed || recovery.replaceability == Replaceability::Replaceable {
                break Some(torn);
            }
            tracing::error!("{}: skipping corrupt records from offset {end_offset}", torn.error);
            self.corruption.add(Some(end_offset));
        };
        // After a clean shutdown, the recovery point tells where a corrupt tail ends.
        let is_end_known = recovery.clean_shutdown && self.log_end_offset < self.recovery_point();
        let ends_log = torn.is_some() || limit == i64::MAX && !is_end_known;
        if let Some(position) = corrupt_tail.filter(|_| ends_log) {
            // The log must not end before an unreadable block, which may hold valid batches.
            scan.check_was_readable_from(position)?;
        }
        let segment = &mut self.segments[index];
        if position < segment.size {
            // Sync the transaction index now: the scan may have rewritten entries below the
            // recovery point, and no later flush covers them.
            segment.sync_and_evict_txn_index(&self.location)?;
        }
        let torn = if ends_corrupt {
            torn
        } else {
            torn.or_else(|| self.detect_lost_tail(index, irreplaceable))
        };
        match index + 1 == self.segments.len() || torn.is_some() {
            true => self.segments[index].write_indexes(&self.location)?,
            false => {
                self.segments[index].seal(&self.location)?;
                let next = self.segments[index + 1].base_offset;
                self.write_producer_snapshot(next)?;
            }
        }
        Ok(torn)
    }

    /// Whether the last batch of the log follows an offset gap that nothing explains. No later batch
    /// can contradict its base offset.
    fn has_raised_base_offset(
        &self,
        header: &BatchHeader,
        scan: &mut IntegrityScanner,
        recovery: RecoveryOptions,
    ) -> Result<bool, StorageError> {
        let gap = header.base_offset - self.log_end_offset;
        let is_known_end = |offset: i64| {
            offset == self.recovery_point()
                || recovery.committed.is_some_and(|it| it.offset == offset)
        };
        let compacted = self.compaction_offsets().compacted.max(self.cleaned_offset.unwrap_or(0));
        let may_follow_gap =
            self.compaction.has_replicated_gaps() || self.log_end_offset < compacted;
        Ok(gap > 0
            && !is_known_end(header.next_offset())
            && (!may_follow_gap || header.next_offset() - gap == self.recovery_point())
            && scan.peek()?.is_none())
    }

    /// Adds the leader epoch of an intact batch to the cache. Fails if the log must end before it.
    fn recover_epoch(
        &mut self,
        header: &BatchHeader,
        scan: &mut IntegrityScanner,
        recovery: RecoveryOptions,
    ) -> Result<Result<(), BatchError>, StorageError> {
        // The cache has no epochs of deleted records, and nothing can verify them.
        if header.last_offset() < self.log_start_offset {
            return Ok(Ok(()));
        }
        let epoch = header.partition_leader_epoch;
        let start_offset = header.base_offset.max(self.log_start_offset);
        match self.check_epoch(header, scan, recovery)? {
            EpochVerdict::Plausible => {
                self.epochs.update(|it| it.insert_if_newer(EpochEntry { epoch, start_offset }));
            }
            EpochVerdict::Unknown if recovery.replaceability != Replaceability::Irreplaceable => {
                return Ok(Err(BatchError::Corrupt(format!("leader epoch {epoch}"))));
            }
            EpochVerdict::Repairable | EpochVerdict::Unknown => {
                self.corruption.add(Some(start_offset));
            }
        }
        Ok(Ok(()))
    }

    fn check_epoch(
        &self,
        header: &BatchHeader,
        scan: &mut IntegrityScanner,
        recovery: RecoveryOptions,
    ) -> Result<EpochVerdict, StorageError> {
        let epoch = header.partition_leader_epoch;
        let offset = header.base_offset.max(self.log_start_offset);
        let known = self.epoch_of(offset);
        if Some(epoch) == known || epoch == -1 {
            return Ok(EpochVerdict::Plausible);
        }
        if mutants::active(Mutant::TrustBatchEpoch) {
            return Ok(EpochVerdict::Plausible);
        }
        let next = scan.peek()?.map(|it| it.partition_leader_epoch).filter(|it| *it != -1);
        // Two batches are not corrupt in the same way.
        if next == Some(epoch) && Some(epoch) > self.last_epoch() {
            return Ok(EpochVerdict::Plausible);
        }
        let committed = recovery.committed.filter(|it| offset < it.offset).map(|it| it.epoch);
        let bounds = [next, committed.filter(|it| *it >= 0), recovery.leader_epoch];
        let is_plausible =
            epoch > known.unwrap_or(-1) && bounds.into_iter().flatten().all(|it| epoch <= it);
        // A checkpoint has every epoch below the recovery point. A stray has no checkpoint.
        let is_contradicted =
            offset < self.recovery_point() && (self.epochs.was_loaded() || !is_plausible);
        if known.is_some() && (is_contradicted || known == committed) {
            return Ok(EpochVerdict::Repairable);
        }
        Ok(if is_plausible { EpochVerdict::Plausible } else { EpochVerdict::Unknown })
    }

    /// The leader epoch of the corrupt `bytes` that recovery skips at the log end offset. `None` if
    /// a new epoch may start among those records, in which case the replica cannot tell where its
    /// log diverges from the leader's.
    fn epoch_of_skipped_corruption(
        &self,
        index: usize,
        scan: &mut IntegrityScanner,
        bytes: Range<u32>,
        committed: PreCrashHighWatermark,
    ) -> Result<Option<i32>, StorageError> {
        let (offset, known) = (self.log_end_offset, self.last_epoch());
        let mut following = scan.peek()?;
        if let (None, Some(next)) = (following, self.segments.get(index + 1)) {
            following = next.integrity_scanner_from(&self.location, offset, i64::MAX)?.peek()?;
        }
        let following = following.map_or(committed.epoch, |it| it.partition_leader_epoch);
        if known >= Some(following) {
            return Ok(self.epoch_of(offset));
        }
        // Trust the leader epoch in the corrupt batch's header only if an adjacent batch has it too.
        let own = scan.unverified_header_at(bytes.start)?;
        let Some(own) = own.filter(|it| it.base_offset == offset) else { return Ok(None) };
        let (epoch, is_one_batch) = (own.partition_leader_epoch, own.size_bytes() == bytes.len());
        Ok((epoch == following || is_one_batch && Some(epoch) == known).then_some(epoch))
    }

    /// Detects a segment whose unflushed last batches were lost in a power failure, from the offset
    /// gap before the next segment. A gap is ignored if compaction by Kafka or an older release may
    /// have left it, or if it exceeds the offset range of one segment.
    fn detect_lost_tail(&mut self, index: usize, irreplaceable: bool) -> Option<TornWrite> {
        let (end, next) = (self.log_end_offset, self.segments.get(index + 1)?.base_offset);
        let is_contiguous = self.must_end_at_next_segment(index)
            || !self.may_have_gaps() && next - end <= i64::from(i32::MAX);
        if end >= next || !is_contiguous {
            return None;
        }
        mutants::mark_reached(RecoveryPath::SegmentGap);
        if irreplaceable && end < self.recovery_point() {
            // The missing records were flushed, so record the gap as corruption and keep the later
            // segments.
            self.corruption.add(Some(end));
            return None;
        }
        let position = self.segments[index].size;
        let path = segment_path(&self.location.directory, self.segments[index].base_offset, "log");
        let error = missing_tail_error(next);
        Some(TornWrite {
            position,
            error: ScanError::Corrupt { path, position: position.into(), error },
        })
    }

    fn truncate_torn(&mut self, index: usize, torn: TornWrite) -> Result<(), LogError> {
        let file = self.segments[index].log_file(&self.location)?;
        if let Some(LegacySegment { path, magic }) =
            legacy::detect_legacy_message_at(&file, torn.position.into())?
        {
            let what =
                format!("message format v{magic} at byte {} is not supported", torn.position);
            return Err(LogError::Unreadable { path, what });
        }
        if self.log_end_offset < self.recovery_point() {
            // Fail instead of truncating: the invalid batch was flushed, so it is not a torn write,
            // and truncating would lose durable data.
            return Err(torn.error.into());
        }
        tracing::warn!(
            directory = %self.location.directory.display(),
            offset = self.log_end_offset,
            error = %torn.error,
            "truncating an incomplete batch after an unclean shutdown"
        );
        mutants::mark_reached(RecoveryPath::TornTail);
        self.flush.on_cut_by_recovery(self.log_end_offset);
        let cut = TruncationPoint {
            segment: index,
            position: torn.position,
            offset: self.log_end_offset,
        };
        let removal = RemovalPermit::log_and_issue(
            &self.location.directory,
            RemovalExtent::From(cut.offset),
            RemovalReason::TornTail,
        );
        Ok(self.truncate_files(cut, &removal)?)
    }
}

/// The position in a segment at which recovery found no valid batch, and the reason.
struct TornWrite {
    position: u32,
    error: ScanError,
}

impl TornWrite {
    fn new(scan: &IntegrityScanner, position: u32, error: BatchError) -> Self {
        let path = scan.path().to_owned();
        Self { position, error: ScanError::Corrupt { path, position: position.into(), error } }
    }
}
