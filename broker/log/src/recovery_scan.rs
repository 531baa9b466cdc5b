//! Scans the unflushed part of a log after an unclean shutdown. It truncates a torn write, and
//! skips a corrupt batch if the records after it must be kept.

use bytes::Bytes;
use mutants::RecoveryPath;
use records::{BatchError, BatchHeader, ControlRecord};

use crate::disk::StorageError;
use crate::epochs::{EpochEntry, LeaderEpochCache};
use crate::high_watermarks::PreCrashHighWatermark;
use crate::legacy::{self, LegacySegment};
use crate::log::{Log, LogError, TruncationPoint};
use crate::producers::ProducerStates;
use crate::removal::{RemovalExtent, RemovalPermit, RemovalReason};
use crate::replay::earliest;
use crate::segment::{ScanError, Scanner, missing_tail_error};
use crate::shared::segment_path;

impl Log {
    /// Scans the log from the recovery point, and truncates it at the first torn batch.
    pub(crate) fn recover(
        &mut self,
        irreplaceable: bool,
        committed: Option<PreCrashHighWatermark>,
        snapshots: Vec<i64>,
    ) -> Result<(), LogError> {
        let (first, mut position) = self.prepare_scan_start(&snapshots)?;
        match self.load_producers(&snapshots) {
            Err(error) if irreplaceable => tracing::error!("{error}"),
            loaded => loaded?,
        }
        for index in first..self.segments.len() {
            if let Some(torn) = self.recover_segment(index, position, irreplaceable, committed)? {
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
        let synced = self.recovery_point;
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
        irreplaceable: bool,
        committed: Option<PreCrashHighWatermark>,
    ) -> Result<Option<TornWrite>, LogError> {
        let interval_bytes = self.config.index_interval_bytes;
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
        let mut scan = segment.scan(&self.location, position)?;
        let (mut after_corruption, mut ends_corrupt) = (false, false);
        let mut corrupt_tail = None;
        let torn = loop {
            let position = scan.position();
            let end_offset = self.log_end_offset;
            let fits = |header: &BatchHeader| {
                header.base_offset >= end_offset
                    && header.next_offset() <= limit
                    && segment.can_index_offset(header.last_offset())
            };
            let (header, batch) = match next_non_overlapping_batch(&mut scan, end_offset, fits) {
                Ok(Some(found)) => found,
                Ok(None) => break None,
                Err(ScanError::Storage(error)) => return Err(error.into()),
                Err(error) => {
                    corrupt_tail.get_or_insert(position);
                    let is_flushed = end_offset < self.recovery_point;
                    let committed = committed.filter(|it| !is_flushed && end_offset < it.offset);
                    // Normally an invalid batch is a torn write, so truncate the log here. There
                    // are two exceptions: the batch is committed, or it is flushed and no other
                    // replica has it. In those cases the batch cannot be torn, so skip it and keep
                    // the later records.
                    if !(irreplaceable && is_flushed || committed.is_some()) {
                        break Some(TornWrite { position, error });
                    }
                    after_corruption = scan.skip_corrupt(position, fits)?;
                    if let Some(committed) = committed {
                        let has_more = after_corruption || limit < committed.offset;
                        let epoch = epoch_of_skipped_corruption(
                            &mut scan,
                            position,
                            end_offset,
                            &self.epochs,
                            committed,
                        )?;
                        let Some(epoch) = epoch.filter(|_| has_more) else {
                            break Some(TornWrite { position, error });
                        };
                        self.epochs_unwritten |= self
                            .epochs
                            .insert_if_newer(EpochEntry { epoch, start_offset: end_offset });
                        ends_corrupt = !after_corruption;
                    }
                    tracing::error!("{error}: skipping corrupt records from offset {end_offset}");
                    self.first_corrupt_offset =
                        earliest(self.first_corrupt_offset, Some(end_offset));
                    continue;
                }
            };
            corrupt_tail = None;
            if std::mem::take(&mut after_corruption) {
                segment.index_after_corruption(&header, position);
            }
            self.log_end_offset = header.next_offset();
            segment.index_batch(&header, position, interval_bytes);
            let epoch = EpochEntry {
                epoch: header.partition_leader_epoch,
                start_offset: header.base_offset,
            };
            self.epochs_unwritten |= self.epochs.insert_if_newer(epoch);
            let marker = header.is_control().then(|| ControlRecord::of_batch(&batch)).flatten();
            if let Some(aborted) = self.producers.apply_batch(&header, marker, self.appended_ms) {
                segment.append_to_txn_index(&self.location, aborted)?;
            }
        };
        if let Some(position) = corrupt_tail.filter(|_| torn.is_some() || limit == i64::MAX) {
            // The log must not end before an unreadable block, which may hold valid batches.
            scan.check_was_readable_from(position)?;
        }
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
        if irreplaceable && end < self.recovery_point {
            // The missing records were flushed, so record the gap as corruption and keep the later
            // segments.
            self.first_corrupt_offset = earliest(self.first_corrupt_offset, Some(end));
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
        if self.log_end_offset < self.recovery_point {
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

/// The leader epoch of the corrupt records that recovery has skipped, from `position` (at `offset`)
/// to the position of `scan`. `None` if a new epoch may start among those records, in which case
/// the replica cannot tell where its log diverges from the leader's.
fn epoch_of_skipped_corruption(
    scan: &mut Scanner,
    position: u32,
    offset: i64,
    epochs: &LeaderEpochCache,
    committed: PreCrashHighWatermark,
) -> Result<Option<i32>, StorageError> {
    let end = scan.position();
    let mut header_at = |at| {
        scan.seek(at);
        match scan.next_header() {
            Ok(found) => Ok(found.map(|(_, header)| header)),
            Err(ScanError::Corrupt { .. }) => Ok(None),
            Err(ScanError::Storage(error)) => Err(error),
        }
    };
    let (own, next) = (header_at(position)?, header_at(end)?);
    scan.seek(end);
    let known = epochs.last().map(|it| it.epoch);
    let following = next.map_or(committed.epoch, |it| it.partition_leader_epoch);
    if known >= Some(following) {
        return Ok(epochs.epoch_of(offset));
    }
    // Trust the leader epoch in the corrupt batch's header only if an adjacent batch has it too.
    let Some(own) = own.filter(|it| it.base_offset == offset) else { return Ok(None) };
    let is_one_batch = own.size_bytes() == (end - position) as usize;
    let epoch = own.partition_leader_epoch;
    Ok((epoch == following || is_one_batch && Some(epoch) == known).then_some(epoch))
}

/// Like [`next_valid_batch`], but rejects a batch that follows an offset gap and overlaps the next
/// batch. Its base offset is corrupt, and would make all later batches look like a torn write.
fn next_non_overlapping_batch(
    scan: &mut Scanner,
    expected_offset: i64,
    fits: impl Fn(&BatchHeader) -> bool + Copy,
) -> Result<Option<(BatchHeader, Bytes)>, ScanError> {
    let position = scan.position().into();
    let Some((header, batch)) = next_valid_batch(scan, fits)? else { return Ok(None) };
    if header.base_offset > expected_offset {
        let after = scan.position();
        let next = next_valid_batch(scan, fits);
        scan.seek(after);
        if matches!(next, Ok(Some((next, _))) if next.base_offset < header.next_offset()) {
            let error = BatchError::Corrupt(format!("base offset {}", header.base_offset));
            return Err(ScanError::Corrupt { path: scan.path().to_owned(), position, error });
        }
    }
    Ok(Some((header, batch)))
}

/// Returns the next batch, or an error if it is corrupt or `fits` rejects its offsets.
fn next_valid_batch(
    scan: &mut Scanner,
    fits: impl Fn(&BatchHeader) -> bool,
) -> Result<Option<(BatchHeader, Bytes)>, ScanError> {
    let position = scan.position();
    let Some((_, header, batch)) = scan.next_batch()? else { return Ok(None) };
    let checked = match fits(&header) {
        true => header.check_crc(&batch),
        false => Err(BatchError::Corrupt(format!("base offset {}", header.base_offset))),
    };
    match checked {
        Ok(()) => Ok(Some((header, batch))),
        Err(error) => {
            let path = scan.path().to_owned();
            Err(ScanError::Corrupt { path, position: position.into(), error })
        }
    }
}

/// The position in a segment at which recovery found no valid batch, and the reason.
struct TornWrite {
    position: u32,
    error: ScanError,
}
