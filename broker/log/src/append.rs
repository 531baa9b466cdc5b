//! Appends to the log, as the leader (which assigns offsets) or as a follower (which keeps them).

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use mutants::Mutant;
use records::{
    BatchError, BatchHeader, ControlRecord, NO_TIMESTAMP, TimestampType, batches, max_timestamp,
    set_base_offset, set_log_append_time, set_max_timestamp, set_partition_leader_epoch,
};

use crate::append_error::AppendError;
use crate::disk::StorageError;
use crate::epochs::EpochEntry;
use crate::log::{Log, LogError};
use crate::producers::ProducerError;
use crate::removal::RemovalReason;
use crate::segment::{AppendFailure, Segment};
use crate::validate::{Batches, ValidatedRecords};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendInfo {
    /// Offset of the first record. For a duplicate, this is the offset of the original batch.
    pub base_offset: i64,
    pub last_offset: i64,
    /// The append time if the topic uses `LogAppendTime`, otherwise -1.
    pub log_append_time_ms: i64,
    pub bytes: usize,
    pub records: u64,
    /// Whether the batch is an idempotent producer's retry of an earlier batch. If so, nothing was
    /// appended.
    pub duplicate: bool,
}

/// Whether a replica appends as the leader or as a follower.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AppendOrigin {
    Leader,
    Follower,
}

/// How long after its creation a log requires unknown idempotent producers to start at sequence 0.
/// This is the time allowed for a producer's first batch to arrive. Afterwards any first sequence
/// is accepted, because producers continue their sequences when a topic is deleted and recreated.
const FIRST_BATCH_MS: i64 = 2_000;
/// A follower copies record sets below this size out of the fetch response buffer.
const DETACHED_BYTES_MAX: usize = 16 * 1024;
/// The maximum range of offsets in one segment.
const SPAN_MAX: i64 = i32::MAX as i64;

impl Log {
    /// Validates and appends a record set in one step, for callers that hold no contended lock.
    ///
    /// All batches of the record set are appended, or none. A client's request may hold only one
    /// batch per partition (`INVALID_RECORD` otherwise), but the Produce handler enforces that.
    pub fn append_as_leader(
        &mut self,
        record_set: Bytes,
        leader_epoch: i32,
        now_ms: i64,
    ) -> Result<AppendInfo, AppendError> {
        let validated = ValidatedRecords::new(record_set, &self.config, now_ms)?;
        self.append_validated(validated, leader_epoch, now_ms)
    }

    /// Checks the producer's sequence and transaction, assigns offsets and the leader epoch, and
    /// appends.
    pub fn append_validated(
        &mut self,
        ValidatedRecords { record_set, mut batches, guard, has_sequences, first_sequence, .. }: ValidatedRecords,
        leader_epoch: i32,
        now_ms: i64,
    ) -> Result<AppendInfo, AppendError> {
        self.reload_producers_if_stale()?;
        let produced = batches.iter().map(|(_, header)| header).filter(|it| it.has_producer_id());
        let sequenced = produced.clone().filter(|_| has_sequences);
        if let Some(original) = sequenced.clone().find_map(|it| self.producers.find_duplicate(it)) {
            return Ok(AppendInfo {
                base_offset: original.base_offset(),
                last_offset: original.last_offset,
                log_append_time_ms: match self.config.timestamp_type {
                    TimestampType::CreateTime => NO_TIMESTAMP,
                    TimestampType::LogAppendTime => original.timestamp,
                },
                bytes: 0,
                records: 0,
                duplicate: true,
            });
        }
        for &BatchHeader { producer_id, producer_epoch, .. } in
            produced.filter(|it| it.is_transactional())
        {
            if !self.producers.is_in_transaction(producer_id, producer_epoch)?
                && !self.verifications.is_valid(producer_id, guard)
            {
                return Err(ProducerError::Unverified { producer_id }.into());
            }
        }
        // Require producers to start at sequence 0 in a newly created log. Their first batch may
        // have been rejected before this broker learned of the partition (KAFKA-15591). Apply the
        // rule only in leader epoch 0, because a new replica of an old partition may lack the state
        // of some producers.
        let is_new = || {
            let age_ms = self.times.age_ms(&self.location);
            leader_epoch == 0 && age_ms < FIRST_BATCH_MS
        };
        self.producers.validate_batches(sequenced, |header| {
            let rejected = first_sequence.filter(|it| header.base_sequence > *it);
            if is_new() {
                Some(0)
            } else {
                self.verifications.required_first_sequence(header).or(rejected)
            }
        })?;
        let appended = self.write_as_leader(record_set, &mut batches, leader_epoch, now_ms)?;
        for (_, header) in batches.iter().filter(|(_, it)| it.is_transactional()) {
            self.verifications.finish(header);
        }
        Ok(appended)
    }

    /// Rebuilds the producer state before an append, if a failed truncation left that state stale.
    pub(crate) fn reload_producers_if_stale(&mut self) -> Result<(), AppendError> {
        if self.producers_are_stale {
            self.reload_producers().map_err(to_append_error)
        } else {
            Ok(())
        }
    }

    pub(crate) fn write_as_leader(
        &mut self,
        record_set: Bytes,
        batches: &mut Batches,
        leader_epoch: i32,
        now_ms: i64,
    ) -> Result<AppendInfo, AppendError> {
        let bytes =
            self.assign_offsets_epoch_and_timestamps(record_set, batches, leader_epoch, now_ms);
        self.append_batches(bytes, batches, AppendOrigin::Leader, now_ms)
    }

    /// Appends batches fetched from the leader, unchanged. A partial batch at the end is ignored.
    pub fn append_as_follower(
        &mut self,
        record_set: Bytes,
        now_ms: i64,
    ) -> Result<AppendInfo, AppendError> {
        self.reload_producers_if_stale()?;
        // Drop the pending transaction verifications (KIP-890) from this replica's time as leader,
        // because the new leader may have ended those transactions.
        self.verifications.clear();
        let mut checked: Batches = Vec::new();
        let mut next_offset = self.log_end_offset;
        for batch in batches(&record_set) {
            let (range, header) = match batch {
                Ok(batch) => batch,
                Err(BatchError::Incomplete { .. }) => break,
                Err(error) => return Err(error.into()),
            };
            header.check_crc(&record_set[range.clone()])?;
            if header.base_offset < next_offset {
                if checked.is_empty() && self.straddles_start_of_empty_log(&header) {
                    // The leader's log start offset is inside this batch. The leader sends whole
                    // batches, so restart this log at the batch's base offset.
                    self.truncate_fully_and_start_at(
                        header.base_offset,
                        RemovalReason::LeaderLogStart,
                    )
                    .map_err(to_append_error)?;
                } else {
                    let log_end_offset = self.log_end_offset;
                    let first = header.base_offset;
                    return Err(AppendError::OffsetsOutOfOrder { first, log_end_offset });
                }
            }
            if header.base_offset > next_offset {
                self.compaction.mark_replicated_gap(&self.location.directory)?;
            }
            next_offset = header.next_offset();
            checked.push((range, header));
        }
        let whole = checked.last().map_or(0, |(range, _)| range.end);
        let span = checked.last().zip(checked.first());
        if span.is_some_and(|(last, first)| last.1.last_offset() - first.1.base_offset > SPAN_MAX) {
            return self.write_one_by_one(record_set, checked, now_ms);
        }
        self.append_batches(
            copy_if_small(record_set.slice(..whole)),
            &checked,
            AppendOrigin::Follower,
            now_ms,
        )
    }

    /// Writes each batch separately, because gaps left by compaction can make one append span more
    /// offsets than a segment can hold.
    fn write_one_by_one(
        &mut self,
        record_set: Bytes,
        batches: Batches,
        now_ms: i64,
    ) -> Result<AppendInfo, AppendError> {
        let mut total: Option<AppendInfo> = None;
        for (range, header) in batches {
            let batch = copy_if_small(record_set.slice(range.clone()));
            let appended = self.append_batches(
                batch,
                &[(0..range.len(), header)],
                AppendOrigin::Follower,
                now_ms,
            )?;
            total = Some(match total {
                None => appended,
                Some(total) => AppendInfo {
                    base_offset: total.base_offset,
                    bytes: total.bytes + appended.bytes,
                    records: total.records + appended.records,
                    ..appended
                },
            });
        }
        Ok(total.expect("batches that span offsets are not none"))
    }

    fn straddles_start_of_empty_log(&self, header: &BatchHeader) -> bool {
        self.log_start_offset == self.log_end_offset && header.next_offset() > self.log_end_offset
    }

    /// Sets the base offset, the leader epoch and, if necessary, the timestamp in each header.
    fn assign_offsets_epoch_and_timestamps(
        &self,
        record_set: Bytes,
        batches: &mut Batches,
        leader_epoch: i32,
        now_ms: i64,
    ) -> Bytes {
        let mut bytes = into_mutable(record_set);
        let mut offset = self.log_end_offset;
        for (range, header) in batches.iter_mut() {
            let batch = &mut bytes[range.clone()];
            set_base_offset(batch, offset);
            set_partition_leader_epoch(batch, leader_epoch);
            match self.config.timestamp_type {
                TimestampType::LogAppendTime => set_log_append_time(batch, now_ms),
                TimestampType::CreateTime if header.max_timestamp != max_timestamp(batch) => {
                    set_max_timestamp(batch, header.max_timestamp);
                }
                TimestampType::CreateTime => {}
            }
            *header = BatchHeader::parse(batch).expect("a patched header stays well formed");
            offset = header.next_offset();
        }
        bytes.into()
    }

    fn append_batches(
        &mut self,
        bytes: Bytes,
        batches: &[(Range<usize>, BatchHeader)],
        origin: AppendOrigin,
        now_ms: i64,
    ) -> Result<AppendInfo, AppendError> {
        if self.has_failed() {
            return Err(AppendError::Offline);
        }
        let (Some((_, first)), Some((_, last))) = (batches.first(), batches.last()) else {
            return Ok(AppendInfo {
                base_offset: self.log_end_offset,
                last_offset: self.log_end_offset - 1,
                log_append_time_ms: NO_TIMESTAMP,
                bytes: 0,
                records: 0,
                duplicate: false,
            });
        };
        let (base_offset, last_offset) = (first.base_offset, last.last_offset());
        self.maybe_roll(bytes.len(), batches, now_ms)?;
        let active = self.segments.last_mut().expect("a log has an active segment");
        match active.append(&self.location, &self.config, &bytes, batches) {
            Ok(()) => (),
            Err(AppendFailure::Unchanged(error)) => return Err(error.into()),
            Err(AppendFailure::PartialWrite(error)) => {
                self.mark_failed();
                return Err(error.into());
            }
        }
        let appended = AppendInfo {
            base_offset,
            last_offset,
            log_append_time_ms: match last.timestamp_type() {
                TimestampType::CreateTime => NO_TIMESTAMP,
                TimestampType::LogAppendTime => last.max_timestamp,
            },
            bytes: bytes.len(),
            records: batches.iter().map(|(_, header)| header.records_count as u64).sum(),
            duplicate: false,
        };
        for (range, header) in batches {
            let entry = EpochEntry {
                epoch: header.partition_leader_epoch,
                start_offset: header.base_offset,
            };
            self.epochs.update(|it| it.insert_if_newer(entry));
            let marker =
                header.is_control().then(|| ControlRecord::of_batch(&bytes.slice(range.clone())));
            if let Some(aborted) = self.producers.apply_batch(header, marker.flatten(), now_ms)
                && !(origin == AppendOrigin::Follower
                    && mutants::active(Mutant::NoAbortIndexOnFollowers))
                && let Err(error) = active.append_to_txn_index(&self.location, aborted)
            {
                tracing::warn!(%error, "cannot write the transaction index; will retry");
            }
        }
        self.log_end_offset = last_offset + 1;
        self.tail.push(&self.location.shared.tails, base_offset, last_offset, bytes);
        let monotonic_ms = self.location.monotonic_ms();
        self.times.on_append(now_ms, monotonic_ms);
        self.flush.on_append(monotonic_ms);
        self.segments.last_mut().expect("a log has an active segment").appended_ms = now_ms;
        Ok(appended)
    }

    /// Rolls a new segment if the append would make the active one too large or too old.
    fn maybe_roll(
        &mut self,
        len: usize,
        batches: &[(Range<usize>, BatchHeader)],
        now_ms: i64,
    ) -> Result<(), StorageError> {
        let (Some((_, first)), Some((_, last))) = (batches.first(), batches.last()) else {
            return Ok(());
        };
        let max_timestamp =
            batches.iter().map(|(_, header)| header.max_timestamp).max().unwrap_or(NO_TIMESTAMP);
        let active = self.active_segment();
        let due = active.is_full(&self.config, len, last.last_offset())
            || active.size > 0
                && active.age_ms(max_timestamp, now_ms)
                    > self.jittered_segment_ms(active.base_offset);
        // Start the new segment at the log end offset, even if the first batch starts at a higher
        // offset. With no gaps between segments, recovery can detect a segment that has lost its
        // last batches.
        let base_offset = match last.last_offset() - self.log_end_offset <= i64::from(i32::MAX) {
            true => self.log_end_offset,
            false => first.base_offset,
        };
        // The broker's periodic check skips resting logs, and covers only the active segment.
        if due || self.is_fully_flushed() {
            self.check_active_file_not_replaced()?;
        }
        match due {
            true => self.roll(base_offset, now_ms),
            false => Ok(()),
        }
    }

    /// `segment.ms` minus the segment's jitter, which is derived from its base offset and
    /// directory.
    fn jittered_segment_ms(&self, base_offset: i64) -> i64 {
        let segment_ms = match self.config.compact {
            true => self.config.segment_ms.min(self.config.max_compaction_lag_ms),
            false => self.config.segment_ms,
        };
        let jitter_ms = self.config.segment_jitter_ms.min(segment_ms);
        if jitter_ms <= 0 {
            return segment_ms;
        }
        let name = self.location.directory.as_os_str().as_encoded_bytes();
        let spread = records::crc32c(&[name, &base_offset.to_be_bytes()].concat());
        segment_ms - i64::from(spread) % jitter_ms
    }

    /// Seals the active segment and creates a new one at `base_offset`.
    pub(crate) fn roll(&mut self, base_offset: i64, now_ms: i64) -> Result<(), StorageError> {
        let active = self.segments.last_mut().expect("a log has an active segment");
        if active.base_offset == base_offset {
            // Do not roll an empty segment, even if its age or a zero index size calls for it.
            return Ok(());
        }
        active.seal(&self.location)?;
        active.evict_txn_index_entries();
        active.modified_ms = now_ms;
        match base_offset == self.log_end_offset {
            true => self
                .compaction
                .mark_contiguous_from(&self.location.directory, active.base_offset)?,
            false => self.compaction.allow_gaps_below(&self.location.directory, base_offset)?,
        }
        self.write_producer_snapshot(base_offset)?;
        let segment = Segment::create(&self.location, base_offset, now_ms)?;
        self.segments.push(segment);
        self.flush.on_directory_changed();
        Ok(())
    }
}

/// Returns the record set as a mutable buffer, copying it only if it is shared.
///
/// The buffer is kept in the cache of recently appended batches (the tail cache), which counts only
/// the buffer's length. The buffer must therefore not retain a much larger allocation, such as a 1
/// MiB request that contains one small batch.
pub(crate) fn into_mutable(record_set: Bytes) -> BytesMut {
    let mut bytes = BytesMut::from(record_set);
    // Copy the batch if much of its allocation is unused, which is when `try_reclaim` succeeds.
    match bytes.try_reclaim(bytes.len() / 8) {
        true => BytesMut::from(&bytes[..]),
        false => bytes,
    }
}

/// Copies a small fetched record set, so that it does not keep the whole fetch response buffer in
/// memory. A large record set is not copied: it makes up most of that buffer, and followers do not
/// modify batches.
fn copy_if_small(record_set: Bytes) -> Bytes {
    match record_set.len() < DETACHED_BYTES_MAX {
        true => Bytes::copy_from_slice(&record_set),
        false => record_set,
    }
}

fn to_append_error(error: LogError) -> AppendError {
    match error {
        LogError::Storage(error) => AppendError::Io(error),
        other => AppendError::CorruptMessage(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_batch_does_not_keep_the_request_alive() {
        for start in [0, 1000, (1 << 20) - 200] {
            let batch = Bytes::from(vec![7; 1 << 20]).slice(start..start + 200);
            let owned = Vec::from(into_mutable(batch));
            assert_eq!(owned, [7; 200]);
            assert!(owned.capacity() <= 400, "{}", owned.capacity());
        }
    }

    #[test]
    fn a_batch_that_is_most_of_its_request_is_not_copied() {
        let batch = Bytes::from(vec![7; 1 << 20]).slice(60..(1 << 20) - 10);
        let start = batch.as_ptr();
        let owned = into_mutable(batch);
        assert_eq!(owned.as_ptr(), start);
    }
}
