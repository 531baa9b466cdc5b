//! Decides which records, batches and transaction markers log compaction retains.
//!
//! A tombstone is removed once `delete.retention.ms` has passed, and all other replicas have
//! compacted past it. A marker also needs that all batches of its transaction are gone for that
//! long, and that it is the last batch neither of an active producer nor of the segment.
//!
//! One case remains in which a replica misses a marker. A transaction's last batch may be a
//! tombstone or empty, which replicas remove at different times. A new replica can copy that batch
//! from one leader, and then follow another that has removed both the batch and its marker.

use bytes::Bytes;
use mutants::Mutant;
use records::{BatchBuilder, BatchError, BatchHeader, ControlRecord, Record, RecordIter};

use super::CleanerRun;

impl CleanerRun<'_> {
    /// Returns the data batch with only its retained records, or `None` to drop it.
    pub(super) fn filter_records(
        &mut self,
        header: &BatchHeader,
        batch: Bytes,
    ) -> Result<Option<Bytes>, BatchError> {
        let mut kept = Vec::with_capacity(header.records_count.min(4096) as usize);
        for record in RecordIter::new(&batch, self.plan.config.stored_decompressed_bytes_max())? {
            kept.extend(Some(record?).filter(|record| self.retain_or_purge_record(header, record)));
        }
        if kept.is_empty() {
            return self.empty_batch_if_header_needed(header);
        }
        let needs_horizon = header.delete_horizon_ms().is_none()
            && kept.iter().any(|record| record.value.is_none());
        if kept.len() == header.records_count as usize && !needs_horizon {
            return Ok(Some(batch));
        }
        let mut builder = BatchBuilder::from_header(header)?;
        if needs_horizon {
            builder.delete_horizon_ms = Some(self.new_delete_horizon_ms());
        }
        kept.iter().for_each(|record| builder.push(record));
        builder.build().map(Some)
    }

    /// Handles a batch whose records are all removed. Returns an empty batch if its header must be
    /// retained, or `None` to drop it.
    pub(super) fn empty_batch_if_header_needed(
        &self,
        header: &BatchHeader,
    ) -> Result<Option<Bytes>, BatchError> {
        if !self.must_retain_empty_batch(header) {
            return Ok(None);
        }
        let mut builder = BatchBuilder::from_header(header)?;
        (builder.delete_horizon_ms, builder.max_timestamp) = (None, Some(header.max_timestamp));
        builder.build().map(Some)
    }

    /// Returns a transaction marker's batch if compaction keeps it, or `None` to drop it. A marker
    /// is never reduced to an empty batch, so it and its transaction index entry are removed
    /// together.
    pub(super) fn filter_marker(
        &mut self,
        header: &BatchHeader,
        batch: Bytes,
    ) -> Result<Option<Bytes>, BatchError> {
        if header.records_count == 0 {
            return Ok(self.must_retain_empty_batch(header).then_some(batch));
        }
        let is_marker = matches!(
            ControlRecord::of_batch(&batch),
            Some(ControlRecord::Abort { .. } | ControlRecord::Commit { .. })
        );
        // A new replica needs the barrier for as long as any mirrored batch precedes it.
        if !is_marker
            || header.is_barrier() && !mutants::active(Mutant::CleanerDropsBarrier)
            || self.transactions.end_and_check_has_batches(header)
            || header.base_offset >= self.end_offset
        {
            return Ok(Some(batch));
        }
        if header.delete_horizon_ms().is_none() {
            let mut builder = BatchBuilder::from_header(header)?;
            builder.delete_horizon_ms = Some(self.new_delete_horizon_ms());
            for record in RecordIter::new(&batch, self.plan.config.stored_decompressed_bytes_max())?
            {
                builder.push(&record?);
            }
            return builder.build().map(Some);
        }
        // Keep the transaction marker until all replicas have compacted up to the first dirty
        // offset. A replica that has compacted less may still have the transaction's records. It
        // could pass them to a new replica, which would then need the marker.
        let required = header.next_offset().max(self.plan.cleanable.first_dirty_offset);
        let is_unused =
            self.plan.removal_bound >= required || mutants::active(Mutant::DropMarkerEarly);
        let is_removed = is_unused
            && self.is_past_delete_horizon(header)
            && !self.must_retain_empty_batch(header);
        if is_removed {
            self.raise_purged_offset(required);
        }
        Ok((!is_removed).then_some(batch))
    }

    /// Raises `purged_offset`, the upper bound on removed tombstones and markers, after one below
    /// `offset` was removed. The bound is rounded up to the offset that all replicas have
    /// compacted, so that most cleaner runs persist it only once.
    fn raise_purged_offset(&mut self, offset: i64) {
        let compacted = self.plan.cleanable.first_dirty_offset.min(self.plan.removal_bound);
        self.purged_offset = self.purged_offset.max(offset).max(compacted);
    }

    fn retain_or_purge_record(&mut self, header: &BatchHeader, record: &Record) -> bool {
        if record.offset >= self.end_offset {
            return true;
        }
        let Some(key) = &record.key else { return false };
        let is_latest = self.map.get(key).is_none_or(|latest| record.offset >= latest);
        let is_expired = record.value.is_none()
            && self.is_past_delete_horizon(header)
            && record.offset < self.plan.removal_bound;
        if is_latest && is_expired {
            self.raise_purged_offset(record.offset + 1);
        }
        is_latest && !is_expired
    }

    /// Whether the batch's header must be kept even without records: it holds the last offset of
    /// the cleaned segment, or the last sequence or epoch of an active producer.
    fn must_retain_empty_batch(&self, header: &BatchHeader) -> bool {
        let is_last_of_producer = self.plan.producers.get(&header.producer_id).is_some_and(|it| {
            match header.is_control() {
                true => {
                    header.producer_epoch == it.epoch && Some(header.last_offset()) > it.last_offset
                }
                false => Some(header.last_offset()) == it.last_offset,
            }
        });
        is_last_of_producer || header.next_offset() == self.segment_end_offset
    }

    fn is_past_delete_horizon(&self, header: &BatchHeader) -> bool {
        !self.plan.config.is_expiration_paused
            && header.delete_horizon_ms().is_some_and(|horizon_ms| horizon_ms <= self.now_ms)
    }

    fn new_delete_horizon_ms(&self) -> i64 {
        self.now_ms.saturating_add(self.plan.config.delete_retention_ms)
    }
}
