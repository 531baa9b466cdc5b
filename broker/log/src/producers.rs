//! The state of idempotent producers, which keeps retries from creating duplicates (KIP-98).
//!
//! The leader accepts a batch that continues its producer's sequence, detects duplicates of the
//! last five batches by their sequence numbers, and rejects everything else. A follower tracks the
//! same state without validating, so that it can become the leader. The state at the start of each
//! segment and at a clean shutdown is stored in a `.snapshot` file in Kafka's format; later batches
//! are replayed from the log.
//!
//! Kafka's snapshot has one entry per producer, with its last batch. Janus writes one entry per
//! cached batch, in order, so that a broker that becomes the leader right after a graceful restart
//! can detect a retry of any in-flight batch. Kafka can still load this snapshot, because it uses
//! the last entry of each producer.

use std::collections::{HashMap, VecDeque};
use std::path::Path;

use bytes::{Buf, BufMut};
use mutants::Mutant;
use records::{
    BatchHeader, ControlRecord, Marker, NO_PRODUCER_EPOCH, NO_SEQUENCE,
    PROMOTION_COORDINATOR_EPOCH, crc32c, increment_sequence,
};

use crate::abort_index::AbortedTransaction;
use crate::disk::{self, StorageError};
use crate::shared::segment_path;
use crate::unstable::UnstableTransactions;

/// The number of batches per producer that are cached for duplicate detection.
const BATCHES_MAX: usize = 5;
const SNAPSHOT_VERSION: i16 = 1;
const SNAPSHOT_HEADER_BYTES: usize = 6;
const SNAPSHOT_ENTRY_BYTES: usize = 46;

/// A batch that a producer wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducedBatch {
    pub last_sequence: i32,
    pub last_offset: i64,
    /// Last offset minus base offset.
    pub offset_delta: i32,
    pub timestamp: i64,
}

impl ProducedBatch {
    pub fn base_offset(&self) -> i64 {
        self.last_offset - i64::from(self.offset_delta)
    }

    pub fn first_sequence(&self) -> i32 {
        increment_sequence(self.last_sequence, -self.offset_delta)
    }
}

/// The state of one producer in this log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerState {
    pub producer_epoch: i16,
    /// The coordinator epoch of the last marker, or -1 if there is none.
    pub coordinator_epoch: i32,
    pub last_timestamp: i64,
    /// The first offset of the producer's open transaction.
    pub transaction_start: Option<i64>,
    /// The producer's most recent batches, oldest first. Empty if only transaction markers of the
    /// producer are known.
    pub batches: VecDeque<ProducedBatch>,
}

impl ProducerState {
    fn new() -> Self {
        Self {
            producer_epoch: NO_PRODUCER_EPOCH,
            coordinator_epoch: -1,
            last_timestamp: -1,
            transaction_start: None,
            batches: VecDeque::new(),
        }
    }

    /// The sequence number of the last record, or -1 if it is unknown.
    pub fn last_sequence(&self) -> i32 {
        self.batches.back().map_or(NO_SEQUENCE, |batch| batch.last_sequence)
    }

    /// Whether a promotion has aborted the producer's transaction, and the barrier is yet to come.
    pub(crate) fn is_aborted_by_promotion(&self) -> bool {
        self.coordinator_epoch == PROMOTION_COORDINATOR_EPOCH
    }

    fn find_duplicate(&self, header: &BatchHeader) -> Option<ProducedBatch> {
        let same = |batch: &&ProducedBatch| {
            batch.first_sequence() == header.base_sequence
                && batch.last_sequence == header.last_sequence()
        };
        let known = self.producer_epoch == header.producer_epoch;
        known.then(|| self.batches.iter().find(same).copied()).flatten()
    }

    fn validate_batch(&self, header: &BatchHeader) -> Result<(), ProducerError> {
        if self.producer_epoch == NO_PRODUCER_EPOCH {
            // Accept any sequence if the log has no state for the producer, because retention may
            // have removed that state.
            return Ok(());
        }
        self.check_epoch(header.producer_id, header.producer_epoch)?;
        let last_sequence = match header.producer_epoch == self.producer_epoch {
            true => self.last_sequence(),
            false => NO_SEQUENCE,
        };
        let expected = match last_sequence {
            NO_SEQUENCE => 0,
            last => increment_sequence(last, 1),
        };
        expect_sequence(header, expected)?;
        if self.transaction_start.is_some() && !header.is_transactional() {
            return Err(ProducerError::TransactionOpen { producer_id: header.producer_id });
        }
        Ok(())
    }

    fn check_epoch(&self, producer_id: i64, got: i16) -> Result<(), ProducerError> {
        if got < self.producer_epoch {
            return Err(ProducerError::InvalidEpoch {
                producer_id,
                got,
                current: self.producer_epoch,
            });
        }
        Ok(())
    }

    /// Whether the marker is a retry. Under KIP-890 a marker bumps the producer epoch, so one with
    /// the current epoch is a retry, unless the epoch has reached its maximum.
    fn is_marker_retry(&self, marker: &Marker) -> bool {
        let epoch = marker.producer_epoch;
        marker.bumps_epoch() && epoch == self.producer_epoch && epoch < i16::MAX
    }

    /// Whether a transaction marker is stale. It is stale if it has an older producer epoch, or if
    /// it is a retry that arrives after the producer's next transaction has opened (KAFKA-19446). A
    /// retry that arrives before then is harmless (KAFKA-19999).
    fn is_stale_marker(&self, marker: &Marker) -> bool {
        marker.producer_epoch < self.producer_epoch
            || self.is_marker_retry(marker) && self.transaction_start.is_some()
    }

    fn apply_batch(&mut self, header: &BatchHeader, marker: Option<ControlRecord>, now_ms: i64) {
        if self.producer_epoch != header.producer_epoch {
            self.batches.clear();
            self.producer_epoch = header.producer_epoch;
        }
        // Use at least the append time, so that a producer that sends old timestamps does not
        // expire early.
        self.last_timestamp = header.max_timestamp.max(now_ms);
        if header.is_control() {
            if let Some(
                ControlRecord::Abort { coordinator_epoch }
                | ControlRecord::Commit { coordinator_epoch },
            ) = marker
            {
                self.coordinator_epoch = self.coordinator_epoch.max(coordinator_epoch);
                self.transaction_start = None;
            }
            return;
        }
        self.cache_batch(ProducedBatch {
            last_sequence: header.last_sequence(),
            last_offset: header.last_offset(),
            offset_delta: header.last_offset_delta,
            timestamp: header.max_timestamp,
        });
        if header.is_transactional() {
            self.transaction_start.get_or_insert(header.base_offset);
        }
    }

    fn cache_batch(&mut self, batch: ProducedBatch) {
        if self.batches.len() == BATCHES_MAX {
            self.batches.pop_front();
        }
        self.batches.push_back(batch);
    }
}

fn expect_sequence(header: &BatchHeader, expected: i32) -> Result<(), ProducerError> {
    match header.base_sequence == expected {
        true => Ok(()),
        false => Err(ProducerError::OutOfOrderSequence {
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            got: header.base_sequence,
            expected,
        }),
    }
}

/// Why a leader rejects a producer's batch or marker.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProducerError {
    /// The producer is fenced by a newer epoch. `INVALID_PRODUCER_EPOCH`.
    #[error("producer {producer_id} has epoch {current}, the batch has {got}")]
    InvalidEpoch { producer_id: i64, got: i16, current: i16 },
    /// A batch before this one is missing. `OUT_OF_ORDER_SEQUENCE_NUMBER`.
    #[error(
        "producer {producer_id} (epoch {producer_epoch}) sent sequence {got}, expected {expected}"
    )]
    OutOfOrderSequence { producer_id: i64, producer_epoch: i16, got: i32, expected: i32 },
    /// The batch is not transactional, but its producer has an open transaction.
    /// `INVALID_TXN_STATE`.
    #[error("producer {producer_id} sent a non-transactional batch during its transaction")]
    TransactionOpen { producer_id: i64 },
    /// The coordinator has not verified the batch's transaction. `INVALID_TXN_STATE`.
    #[error("the batch of producer {producer_id} is not part of an ongoing transaction")]
    Unverified { producer_id: i64 },
    /// The marker has a stale coordinator epoch. `TRANSACTION_COORDINATOR_FENCED`.
    #[error("producer {producer_id} has coordinator epoch {current}, the marker has {got}")]
    CoordinatorFenced { producer_id: i64, got: i32, current: i32 },
}

/// The state of all producers of a log.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProducerStates {
    states: HashMap<i64, ProducerState>,
    pub(crate) unstable: UnstableTransactions,
}

impl ProducerStates {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (i64, &ProducerState)> {
        self.states.iter().map(|(id, state)| (*id, state))
    }

    pub(crate) fn get(&self, id: i64) -> Option<&ProducerState> {
        self.states.get(&id)
    }

    /// Returns the already appended batch that `header` duplicates, if the producer is retrying.
    pub(crate) fn find_duplicate(&self, header: &BatchHeader) -> Option<ProducedBatch> {
        self.states.get(&header.producer_id)?.find_duplicate(header)
    }

    /// Whether the producer has an open transaction in this epoch. Fails if the epoch is stale.
    pub(crate) fn is_in_transaction(
        &self,
        producer_id: i64,
        epoch: i16,
    ) -> Result<bool, ProducerError> {
        let Some(state) = self.states.get(&producer_id) else { return Ok(false) };
        state.check_epoch(producer_id, epoch)?;
        Ok(state.transaction_start.is_some() && state.producer_epoch == epoch)
    }

    pub(crate) fn is_stale_marker(&self, marker: &Marker) -> bool {
        self.states.get(&marker.producer_id).is_some_and(|state| state.is_stale_marker(marker))
    }

    pub(crate) fn check_marker(&self, marker: &Marker) -> Result<(), ProducerError> {
        let Marker { producer_id, producer_epoch: epoch, .. } = *marker;
        let state = self.states.get(&producer_id);
        let Some(state) = state.filter(|_| !mutants::active(Mutant::AcceptLateMarker)) else {
            return Ok(());
        };
        if state.is_stale_marker(marker)
            || mutants::active(Mutant::RejectRepeatedMarker) && state.is_marker_retry(marker)
        {
            let current = state.producer_epoch;
            return Err(ProducerError::InvalidEpoch { producer_id, got: epoch, current });
        }
        let (got, current) = (marker.coordinator_epoch, state.coordinator_epoch);
        if got < current {
            return Err(ProducerError::CoordinatorFenced { producer_id, got, current });
        }
        Ok(())
    }

    /// Validates the producer epochs and sequence numbers of one append's batches, which all have a
    /// producer id. `first_sequence` returns the highest sequence at which an unknown producer may
    /// start. Usually there is no limit, because retention may have removed the producer's batches.
    pub(crate) fn validate_batches<'a>(
        &self,
        produced: impl Iterator<Item = &'a BatchHeader>,
        first_sequence: impl Fn(&BatchHeader) -> Option<i32>,
    ) -> Result<(), ProducerError> {
        let mut changed: HashMap<i64, ProducerState> = HashMap::new();
        let mut produced = produced.peekable();
        while let Some(header) = produced.next() {
            let unchanged = self.states.get(&header.producer_id);
            match changed.get(&header.producer_id).or(unchanged) {
                Some(state) => state.validate_batch(header)?,
                None => first_sequence(header).map_or(Ok(()), |it| expect_sequence(header, it))?,
            }
            if produced.peek().is_some() {
                let state = changed
                    .entry(header.producer_id)
                    .or_insert_with(|| unchanged.cloned().unwrap_or_else(ProducerState::new));
                // Pass 0 as the time, because this copy of the producer state is only used for
                // validation.
                state.apply_batch(header, None, 0);
            }
        }
        Ok(())
    }

    /// Updates the producer state with a batch of the log. `marker` is the record of a control
    /// batch. Returns the transaction that the batch aborts, if any.
    pub(crate) fn apply_batch(
        &mut self,
        header: &BatchHeader,
        marker: Option<ControlRecord>,
        now_ms: i64,
    ) -> Option<AbortedTransaction> {
        if !header.has_producer_id() {
            return None;
        }
        if header.is_barrier() {
            self.states.clear();
            while let Some(first_offset) = self.unstable.first_open_offset() {
                self.unstable.end(first_offset, header.last_offset());
            }
            return None;
        }
        let state = self.states.entry(header.producer_id).or_insert_with(ProducerState::new);
        let before = state.transaction_start;
        state.apply_batch(header, marker, now_ms);
        match (before, state.transaction_start) {
            (None, Some(first_offset)) => self.unstable.begin(first_offset, now_ms),
            (Some(first_offset), None) => self.unstable.end(first_offset, header.last_offset()),
            _ => {}
        }
        Some(AbortedTransaction {
            producer_id: header.producer_id,
            first_offset: before.filter(|_| matches!(marker, Some(ControlRecord::Abort { .. })))?,
            last_offset: header.last_offset(),
            last_stable_offset: self.unstable.first_open_offset().unwrap_or(header.next_offset()),
        })
    }

    /// Expires producers that have not written for `expiration_ms` and have no open transaction.
    pub(crate) fn expire(&mut self, now_ms: i64, expiration_ms: i64) {
        self.states.retain(|_, state| {
            state.transaction_start.is_some()
                || state.is_aborted_by_promotion()
                || now_ms.saturating_sub(state.last_timestamp) < expiration_ms
        });
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// A snapshot has an entry for each batch that a producer's state remembers.
    fn snapshot_entries(&self) -> usize {
        self.states.values().map(|state| state.batches.len().max(1)).sum()
    }

    pub(crate) fn snapshot_bytes_max(&self) -> usize {
        SNAPSHOT_HEADER_BYTES + 4 + self.snapshot_entries() * SNAPSHOT_ENTRY_BYTES
    }

    /// Writes a snapshot of the state at `offset`.
    pub(crate) fn write_snapshot(&self, directory: &Path, offset: i64) -> Result<(), StorageError> {
        disk::write_atomically_unsynced(
            &segment_path(directory, offset, "snapshot"),
            &self.encode(),
        )
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut producers: Vec<_> = self.iter().collect();
        producers.sort_by_key(|(id, _)| *id);
        let count = self.snapshot_entries();
        let mut body = Vec::with_capacity(4 + count * SNAPSHOT_ENTRY_BYTES);
        body.put_i32(count as i32);
        for (id, state) in producers {
            let entries = state.batches.len().max(1);
            for index in 0..entries {
                let batch = state.batches.get(index);
                // Write each batch's own timestamp, except in the producer's last snapshot entry.
                // That one gets the time of the last write, which may be a transaction marker.
                let earlier = batch.filter(|_| index + 1 < entries);
                body.put_i64(id);
                body.put_i16(state.producer_epoch);
                body.put_i32(batch.map_or(NO_SEQUENCE, |batch| batch.last_sequence));
                body.put_i64(batch.map_or(-1, |batch| batch.last_offset));
                body.put_i32(batch.map_or(0, |batch| batch.offset_delta));
                body.put_i64(earlier.map_or(state.last_timestamp, |batch| batch.timestamp));
                body.put_i32(state.coordinator_epoch);
                body.put_i64(state.transaction_start.unwrap_or(-1));
            }
        }
        let mut file = Vec::with_capacity(SNAPSHOT_HEADER_BYTES + body.len());
        file.put_i16(SNAPSHOT_VERSION);
        file.put_u32(crc32c(&body));
        file.put_slice(&body);
        file
    }

    /// Reads the snapshot at `offset`. Returns `None` if it is missing or corrupt.
    pub(crate) fn read_snapshot(
        directory: &Path,
        offset: i64,
    ) -> Result<Option<Self>, StorageError> {
        let path = segment_path(directory, offset, "snapshot");
        let Some(bytes) = disk::read_small_masked(&path)? else { return Ok(None) };
        let producers = Self::decode(&bytes);
        if producers.is_none() {
            tracing::warn!(path = %path.display(), "ignoring a corrupt producer snapshot");
            // The state is replayed from an earlier snapshot instead.
            disk::remove(&path)?;
        }
        Ok(producers)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut header, mut body) = bytes.split_at_checked(SNAPSHOT_HEADER_BYTES)?;
        if header.get_i16() != SNAPSHOT_VERSION || header.get_u32() != crc32c(body) {
            return None;
        }
        let count = usize::try_from(body.try_get_i32().ok()?).ok()?;
        if body.len() != count.checked_mul(SNAPSHOT_ENTRY_BYTES)? {
            return None;
        }
        let mut states: HashMap<i64, ProducerState> = HashMap::new();
        for _ in 0..count {
            let id = body.get_i64();
            let producer_epoch = body.get_i16();
            let last_sequence = body.get_i32();
            let last_offset = body.get_i64();
            let offset_delta = body.get_i32();
            let last_timestamp = body.get_i64();
            let coordinator_epoch = body.get_i32();
            let transaction_start = body.get_i64();
            let last = (last_offset >= 0 && offset_delta >= 0).then_some(ProducedBatch {
                last_sequence,
                last_offset,
                offset_delta,
                timestamp: last_timestamp,
            });
            let state = states.entry(id).or_insert_with(ProducerState::new);
            state.producer_epoch = producer_epoch;
            state.coordinator_epoch = coordinator_epoch;
            state.last_timestamp = last_timestamp;
            state.transaction_start = (transaction_start >= 0).then_some(transaction_start);
            last.into_iter().for_each(|batch| state.cache_batch(batch));
        }
        let mut unstable = UnstableTransactions::default();
        for state in states.values() {
            if let Some(first_offset) = state.transaction_start {
                unstable.begin(first_offset, state.last_timestamp);
            }
        }
        Some(Self { states, unstable })
    }
}
