//! Reads a partition's log for a share session, and acquires what it has read.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use kafka::{Chunks, Piece};
use mutants::Mutant;
use records::{AbortFilter, RecordIter};
use share_state::{AcquiredRange, Claim, DeliveryConfig, LogBatch, LogRead, SharePartition};

use super::leader::{Attachment, LedPartition};
use super::services::ShareError;
use crate::clock::monotonic_ms;
use crate::limits::DECOMPRESSED_BYTES;
use crate::log_read::{self, FetchedRecords};
use crate::replica::{PartitionFetch, Reader, ReplicaError};

/// The most reads of one partition before the session's other partitions get their turn.
const READS_PER_VISIT: usize = 16;
/// The size of the read after one without a deliverable record, such as an aborted transaction.
const SKIPPING_READ_BYTES: usize = 256 << 10;

/// The records that one ShareFetch request has acquired in one partition.
#[derive(Debug)]
pub struct Delivery {
    pub records: Chunks,
    pub acquired: Vec<AcquiredRange>,
    claim: Claim,
    /// The offset after the last batch in `records`. A response lists its batches in order.
    next_offset: i64,
}

/// What a ShareFetch request can still take, over all its partitions.
#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    pub(super) records: i64,
    pub(super) bytes: usize,
    /// Whether the response has no batch yet, so that the first may exceed `bytes`.
    pub(super) is_untouched: bool,
}

impl Budget {
    pub(super) fn is_spent(&self) -> bool {
        self.records <= 0 || self.bytes == 0 && !self.is_untouched
    }
}

impl Delivery {
    pub(super) fn new(claim: Claim) -> Self {
        Self { records: Chunks::default(), acquired: Vec::new(), claim, next_offset: 0 }
    }

    /// Acquires more records. Returns false if there are none, and the session will be woken for the
    /// next ones.
    pub(super) async fn extend(
        &mut self,
        attachment: &Attachment,
        budget: &mut Budget,
        config: &DeliveryConfig,
    ) -> Result<bool, ShareError> {
        let led = &attachment.partition;
        let mut record_bytes = led.reading.lock().await;
        let mut bytes_min = 0;
        for _ in 0..READS_PER_VISIT {
            led.replica.rearm_subscription(attachment.subscription);
            let leader_epoch = led.check_usable()?;
            led.check_not_replaced()?;
            led.check_not_refused()?;
            if leader_epoch != led.read_epoch() {
                led.work.notify_one();
                return Ok(false);
            }
            self.claim.extend(budget.records, 0);
            if self.claim.is_complete() || budget.is_spent() {
                // End the request: this partition has records that it may not take now.
                budget.records = 0;
                break;
            }
            let Some(from) = self.next_offset_or_wait(attachment, config)? else {
                return Ok(false);
            };
            // Clients allow far more bytes than their records need, and a read costs its size.
            let wanted = self.claim.wanted().min(config.locks_max).unsigned_abs() as usize;
            let max_bytes = record_bytes.saturating_mul(wanted + wanted / 8).max(bytes_min);
            let (max_bytes, is_limited) = (max_bytes.min(budget.bytes), budget.bytes <= max_bytes);
            let must_fit = is_limited && !budget.is_untouched;
            let read = read_log(led, leader_epoch, from, max_bytes, !must_fit, config).await;
            let (read, batches) = match read {
                Err(ReplicaError::OffsetOutOfRange | ReplicaError::FencedLeaderEpoch) => continue,
                read => read?,
            };
            let bytes: usize = batches.iter().map(Bytes::len).sum();
            let Some((first, last)) = read.batches.first().zip(read.batches.last()) else {
                // Either the next batch does not fit, or the log will wake the session for it.
                budget.bytes = if must_fit { 0 } else { budget.bytes };
                return Ok(must_fit);
            };
            if !budget.is_untouched && bytes > budget.bytes {
                budget.bytes = 0;
                break;
            }
            let offsets = (last.offsets.end - first.offsets.start).max(1).unsigned_abs() as usize;
            *record_bytes = bytes.div_ceil(offsets);
            if !self.acquire(led, &read, batches, budget, config) {
                bytes_min = SKIPPING_READ_BYTES;
            }
        }
        Ok(true)
    }

    fn next_offset_or_wait(
        &self,
        attachment: &Attachment,
        config: &DeliveryConfig,
    ) -> Result<Option<i64>, ShareError> {
        let led = &attachment.partition;
        let (offsets, _) = led.replica.leader_offsets(-1)?;
        let inspect = |it: &SharePartition| {
            (it.start_offset(), !config.has_dead_letters && it.has_given_up_records())
        };
        let (start_offset, drops_letters) = led.lock().partition.as_ref().map(inspect).unzip();
        if drops_letters == Some(true) {
            led.update(config, SharePartition::drop_dead_letters);
        }
        let log_start_offset = match mutants::active(Mutant::ShareFollowsLocalStart) {
            true => offsets.local_start_offset,
            false => offsets.log_start_offset,
        };
        if start_offset.is_some_and(|it| it < log_start_offset) {
            led.update(config, |it| it.follow_log_start(log_start_offset));
        }
        let end_offset =
            if config.read_committed { offsets.last_stable_offset } else { offsets.high_watermark };
        Ok(attachment.next_or_wait(self.next_offset, end_offset, config))
    }

    /// Locks records of `read`, and keeps the batches that have one. Returns whether there are any.
    fn acquire(
        &mut self,
        led: &Arc<LedPartition>,
        read: &LogRead,
        batches: Vec<Bytes>,
        budget: &mut Budget,
        config: &DeliveryConfig,
    ) -> bool {
        let (taken_before, claim) = (self.claim.taken(), &mut self.claim);
        claim.extend(budget.records, monotonic_ms() + i64::from(config.lock_duration_ms));
        let acquired = led.update(config, |it| it.acquire(read, claim, config)).unwrap_or_default();
        budget.records -= claim.taken() - taken_before;
        for (LogBatch { offsets, .. }, batch) in read.batches.iter().zip(batches) {
            let later = &acquired[acquired.partition_point(|it| it.offsets.end <= offsets.start)..];
            if later.first().is_some_and(|it| it.offsets.start < offsets.end) {
                led.replica.traffic.bytes_out.add(batch.len() as u64);
                (budget.bytes, budget.is_untouched) =
                    (budget.bytes.saturating_sub(batch.len()), false);
                self.records.0.push(Piece::Memory(batch));
                self.next_offset = offsets.end;
            }
        }
        let counters = &led.services.counters;
        for AcquiredRange { offsets, delivery_count } in &acquired {
            let counter =
                if *delivery_count > 1 { &counters.redelivered } else { &counters.delivered };
            counter.add((offsets.end - offsets.start).unsigned_abs());
        }
        let has_acquired = !acquired.is_empty();
        self.acquired.extend(acquired);
        has_acquired
    }
}

/// Reads batches from the one that has `from`. Returns what they hold, and each one's bytes.
pub(super) async fn read_log(
    led: &LedPartition,
    leader_epoch: i32,
    from: i64,
    max_bytes: usize,
    at_least_one_batch: bool,
    config: &DeliveryConfig,
) -> Result<(LogRead, Vec<Bytes>), ReplicaError> {
    let fetch = PartitionFetch {
        offset: from,
        max_bytes,
        current_leader_epoch: leader_epoch,
        last_fetched_epoch: -1,
        log_start: Default::default(),
        reader: Reader::Client { read_committed: config.read_committed, accepts_follower: false },
        at_least_one_batch,
    };
    let (mut read, mut batches) = (LogRead { from, batches: Vec::new() }, Vec::new());
    let fetched = led.replica.fetch(&fetch, None, monotonic_ms())?;
    let Some(planned) = fetched.data else { return Ok((read, batches)) };
    let FetchedRecords { records, aborted } =
        log_read::LogRead { read: planned, aborts: fetched.aborts, from, is_zero_copy: false }
            .execute()
            .await
            .ok_or_else(|| ReplicaError::Storage("the read has failed".into()))?
            .map_err(|error| led.replica.handle_read_error(from, &error))?;
    // A ShareFetch response has no list of aborted transactions, so the broker hides them.
    let aborted = aborted.iter().filter(|_| !mutants::active(Mutant::DeliverAborted));
    let mut filter = AbortFilter::new(aborted.map(|it| (it.producer_id, it.first_offset)));
    for chunk in records.0.iter().filter_map(Piece::in_memory) {
        for (bytes, header) in records::batches(chunk).map_while(Result::ok) {
            let batch = chunk.slice(bytes);
            let is_hidden = filter.is_aborted(&header, &batch) || header.is_control();
            let offsets = header.base_offset..header.next_offset();
            let deliverable = match i64::from(header.records_count) {
                _ if is_hidden => Vec::new(),
                count if count >= offsets.end - offsets.start => vec![offsets.clone()],
                // If the records cannot be decoded, the consumer must see that.
                _ => remaining_offsets(batch.clone(), offsets.clone())
                    .await
                    .unwrap_or(vec![offsets.clone()]),
            };
            read.batches.push(LogBatch { offsets, deliverable });
            batches.push(batch);
        }
    }
    Ok((read, batches))
}

/// The offsets of the records that compaction has left in a batch.
async fn remaining_offsets(batch: Bytes, offsets: Range<i64>) -> Option<Vec<Range<i64>>> {
    let decode = move || {
        let mut runs = Vec::<Range<i64>>::new();
        for record in RecordIter::new(&batch, DECOMPRESSED_BYTES).ok()? {
            let offset = record.ok()?.offset;
            match runs.last_mut() {
                Some(last) if offset < last.end => return None,
                _ if !offsets.contains(&offset) => return None,
                Some(last) if offset == last.end => last.end += 1,
                _ => runs.push(offset..offset + 1),
            }
        }
        Some(runs)
    };
    crate::blocking::run(decode).await.ok()?
}
