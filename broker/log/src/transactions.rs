//! Transaction support in the log: verification (KIP-890), markers and the last stable offset.
//!
//! | The marker, compared with the producer's state | Result on the leader |
//! |---|---|
//! | Lower producer epoch | `INVALID_PRODUCER_EPOCH` |
//! | Lower coordinator epoch | `TRANSACTION_COORDINATOR_FENCED` |
//! | KIP-890: same epoch, and a transaction is open | `INVALID_PRODUCER_EPOCH` |
//! | KIP-890: same epoch, and none is open | Appended, as a retry |
//!
//! Followers do not check markers, but keep the same producer state and transaction index.

use mutants::Mutant;
use records::{BARRIER_PRODUCER_ID, BatchHeader, Marker, PROMOTION_COORDINATOR_EPOCH};

use crate::append::AppendInfo;
use crate::append_error::AppendError;
use crate::log::Log;
use crate::verification::{TransactionalBatchInfo, VerificationGuard};

impl Log {
    /// The last stable offset, below which `read_committed` consumers may read. Every transaction
    /// that starts below it has a replicated marker.
    pub fn last_stable_offset(&self, high_watermark: i64) -> i64 {
        let unstable = match self.producers_are_stale {
            true => Some(self.log_start_offset),
            false => self.producers.unstable.first_unstable_offset(high_watermark),
        };
        let Some(unstable) = unstable else { return high_watermark };
        let unstable = unstable.saturating_add(mutants::active(Mutant::LsoOffByOne).into());
        unstable.max(self.log_start_offset).min(high_watermark)
    }

    /// Frees the state of the transactions whose markers are below the high watermark.
    pub fn forget_replicated_transactions(&mut self, high_watermark: i64) {
        self.producers.unstable.forget_replicated(high_watermark);
    }

    /// When the oldest open transaction first wrote to this replica. After a broker restart, the
    /// result may be later than the true time.
    pub fn oldest_transaction_start_ms(&self) -> Option<i64> {
        self.producers.unstable.oldest_start_ms()
    }

    /// Starts verifying a transactional write (KIP-890). Returns the guard that the append must
    /// present after the transaction coordinator has confirmed the transaction. Returns `None` if
    /// the transaction is already open in this log.
    pub fn start_verification(
        &mut self,
        write: &TransactionalBatchInfo,
        now_ms: i64,
    ) -> Result<Option<VerificationGuard>, AppendError> {
        self.reload_producers_if_stale()?;
        if self.producers.is_in_transaction(write.producer_id, write.producer_epoch)? {
            return Ok(None);
        }
        let unused = VerificationGuard(self.location.shared.next_verification_guard_id());
        Ok(Some(self.verifications.start(write, unused, now_ms)))
    }

    /// Whether the marker is stale: its producer has a higher epoch in this log, or has opened its
    /// next transaction.
    pub fn is_stale_marker(&self, marker: &Marker) -> bool {
        self.producers.is_stale_marker(marker)
    }

    /// Appends a marker as the leader, unless its producer epoch or coordinator epoch is stale.
    pub fn append_marker(
        &mut self,
        marker: &Marker,
        leader_epoch: i32,
        now_ms: i64,
    ) -> Result<AppendInfo, AppendError> {
        if marker.producer_id < 0 || marker.producer_epoch < 0 {
            return Err(AppendError::InvalidRecord(
                "a marker needs a producer id and epoch".into(),
            ));
        }
        if marker.producer_id == BARRIER_PRODUCER_ID
            || marker.coordinator_epoch == PROMOTION_COORDINATOR_EPOCH
        {
            return Err(AppendError::InvalidRecord(
                "the highest producer id and coordinator epoch are reserved for promotions".into(),
            ));
        }
        self.reload_producers_if_stale()?;
        self.producers.check_marker(marker)?;
        self.verifications.invalidate(marker);
        let batch = marker.to_batch(now_ms);
        let mut batches = vec![(0..batch.len(), BatchHeader::parse(&batch)?)];
        self.write_as_leader(batch, &mut batches, leader_epoch, now_ms)
    }
}
