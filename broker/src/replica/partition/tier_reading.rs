//! Serves the readers that need what precedes the local start: a consumer gets the tiered records, and
//! a follower their producer state.

use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use mutants::{Mutant, RecoveryPath};
use partition_log::{AbortLookup, AbortedTransaction, PlannedRead};
use tier_state::Abort;
use tier_store::Wanted;

use super::state::{State, perform_effect};
use super::{FetchResult, Partition, PartitionFetch};
use crate::replica::ReplicaError;

impl Partition {
    /// Completes `fetched` with cached records, or marks it as waiting for their download. A failure
    /// never resets the consumer, and says nothing about this replica.
    #[cold]
    pub(super) fn fetch_from_tier(
        self: &Arc<Self>,
        state: &State,
        fetch: &PartitionFetch,
        mut fetched: FetchResult,
    ) -> Result<FetchResult, ReplicaError> {
        let tier = state.tier().ok_or(ReplicaError::OffsetOutOfRange)?;
        let wanted = Wanted {
            offset: fetch.offset,
            max_bytes: fetch.max_bytes,
            at_least_one_batch: fetch.at_least_one_batch,
            local_start_offset: fetched.log_start.offset,
        };
        let partition = Arc::downgrade(self);
        let wake = move || {
            if let Some(partition) = partition.upgrade() {
                partition.lock_keeping_idle().replica.wake_readers(perform_effect);
            }
        };
        fetched.has_more = true;
        let records = match self.disks.required_tier_store()?.poll_read(tier, wanted, wake) {
            Poll::Pending => return Ok(FetchResult { awaits_download: true, ..fetched }),
            Poll::Ready(Err(_)) if mutants::active(Mutant::BucketErrorIsOutOfRange) => {
                return Err(ReplicaError::OffsetOutOfRange);
            }
            Poll::Ready(records) => records?,
        };
        mutants::mark_reached(RecoveryPath::ReadFromTier);
        if fetch.reader.reads_committed() {
            let entry = |Abort { producer_id, first_offset, last_offset }| AbortedTransaction {
                producer_id,
                first_offset,
                last_offset,
                last_stable_offset: -1,
            };
            fetched.aborts = AbortLookup::of(records.aborts.into_iter().map(entry).collect());
        }
        Ok(FetchResult { data: Some(PlannedRead::Tail(records.chunks)), ..fetched })
    }

    /// See [`FetchResult::producer_snapshot`].
    #[cold]
    pub(super) fn producer_snapshot_if_tiered(
        &self,
        state: &State,
        offset: i64,
    ) -> Result<Option<Bytes>, ReplicaError> {
        let Some(log) = state.log.as_ref().filter(|_| state.tier().is_some()) else {
            return Ok(None);
        };
        let snapshot = self.disks.run_offloading_if_slow(|| log.producer_snapshot_at(offset));
        snapshot.map(Some).map_err(|error| ReplicaError::Storage(error.to_string()))
    }

    /// Waits until a fetch at `offset` no longer has to wait for a download.
    pub async fn download_if_tiered(&self, offset: i64) {
        let tier = {
            let state = self.lock_keeping_idle();
            let is_local = state.log.as_ref().is_none_or(|it| it.local_start_offset() <= offset);
            state.tier().filter(|it| it.start_offset <= offset && !is_local).cloned()
        };
        if let Some((tier, store)) = tier.zip(self.disks.tier_store()) {
            store.download(&tier, offset).await;
        }
    }
}
