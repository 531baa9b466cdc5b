//! Verification guards (KIP-890), which prevent hanging transactions.
//!
//! A batch appended after its transaction's marker would open a transaction that no coordinator
//! ends. So the leader creates a token (the guard), verifies the transaction with the coordinator,
//! and appends the transaction's first batch only if no marker has invalidated the guard meanwhile.

use std::collections::BTreeMap;

use mutants::Mutant;
use records::{BatchHeader, Marker};

/// The maximum number of producers per log with a verification that has not yet led to an append.
/// Beyond this the oldest is evicted.
const PENDING_MAX: usize = 10_000;
/// How long an unused transaction verification is kept. It must exceed both the duration of a
/// verification and a producer's retry backoff.
const PENDING_EXPIRATION_MS: i64 = 10 * 60 * 1000;

/// A token for one verification (KIP-890) that a partition is part of a producer's transaction. It
/// is unique within the broker process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerificationGuard(pub u64);

/// The producer fields of a transactional batch, used to verify its transaction before the append.
#[derive(Clone, Copy, Debug)]
pub struct TransactionalBatchInfo {
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The batch's first sequence number; -1 if a coordinator writes it on the producer's behalf.
    pub base_sequence: i32,
    /// Whether the producer gets a new epoch for each transaction (transaction version 2).
    pub bumps_epoch: bool,
}

#[derive(Debug)]
struct PendingVerification {
    guard: VerificationGuard,
    producer_epoch: i16,
    /// The sequence number at which the producer must start. It prevents a later batch from being
    /// appended before a batch whose verification must be retried.
    first_sequence: i32,
    used_ms: i64,
}

#[derive(Debug, Default)]
pub(crate) struct Verifications(BTreeMap<i64, PendingVerification>);

impl Verifications {
    /// Starts or continues the verification of a producer's transaction. Returns the producer's
    /// existing guard if it has one. Otherwise stores and returns the new guard `unused`.
    pub(crate) fn start(
        &mut self,
        write: &TransactionalBatchInfo,
        unused: VerificationGuard,
        now_ms: i64,
    ) -> VerificationGuard {
        if self.0.len() >= PENDING_MAX
            && let Some((&oldest, _)) = self.0.iter().min_by_key(|(_, it)| it.used_ms)
        {
            self.0.remove(&oldest);
        }
        let producer_epoch = write.producer_epoch;
        let first_sequence = if write.bumps_epoch { 0 } else { write.base_sequence };
        let new =
            PendingVerification { guard: unused, producer_epoch, first_sequence, used_ms: now_ms };
        let pending = self.0.entry(write.producer_id).or_insert(new);
        if producer_epoch > pending.producer_epoch {
            (pending.producer_epoch, pending.first_sequence) = (producer_epoch, first_sequence);
        } else if producer_epoch == pending.producer_epoch {
            pending.first_sequence = pending.first_sequence.min(first_sequence);
        }
        pending.used_ms = now_ms;
        pending.guard
    }

    pub(crate) fn is_valid(&self, producer_id: i64, guard: Option<VerificationGuard>) -> bool {
        self.0.get(&producer_id).is_some_and(|pending| Some(pending.guard) == guard)
            || mutants::active(Mutant::SkipGuardCheck)
    }

    /// The sequence at which a producer must start if the log has no state for it.
    pub(crate) fn required_first_sequence(&self, header: &BatchHeader) -> Option<i32> {
        let pending = self.0.get(&header.producer_id)?;
        (pending.producer_epoch == header.producer_epoch).then_some(pending.first_sequence)
    }

    /// Removes the verification state once the producer's transaction is open in the log.
    pub(crate) fn finish(&mut self, header: &BatchHeader) {
        if self
            .0
            .get(&header.producer_id)
            .is_some_and(|it| it.producer_epoch <= header.producer_epoch)
        {
            self.0.remove(&header.producer_id);
        }
    }

    /// Invalidates the producer's verification guard when a transaction marker is appended. If the
    /// marker bumps the epoch, a guard of the new epoch is kept: it belongs to the next
    /// transaction, which can start while markers are being written. The bump already fences the
    /// old batches.
    pub(crate) fn invalidate(&mut self, marker: &Marker) {
        let is_next = |it: &PendingVerification| {
            marker.bumps_epoch() && it.producer_epoch >= marker.producer_epoch
        };
        if !self.0.get(&marker.producer_id).is_some_and(is_next) {
            self.0.remove(&marker.producer_id);
        }
    }

    pub(crate) fn expire(&mut self, now_ms: i64) {
        self.0.retain(|_, it| now_ms.saturating_sub(it.used_ms) < PENDING_EXPIRATION_MS);
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}
