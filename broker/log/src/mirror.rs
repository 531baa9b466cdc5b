//! Appends the batches of another cluster, and ends their producers when the topic is promoted.
//!
//! Both clusters count producer ids from 0. Without the barrier, the batch of a new local producer
//! could pass for the retry of a mirrored one, and would be acknowledged but not stored.
//!
//! The barrier is an abort marker of the reserved producer id `i64::MAX`, because a new type of
//! control record would break some clients. The aborts before it have the reserved coordinator
//! epoch `i32::MAX`, which tells the next leader if this one was interrupted. The cleaner keeps the
//! barrier. A log that has never had a record needs none.

use bytes::Bytes;
use mutants::Mutant;
use records::{
    BARRIER_PRODUCER_ID, BatchHeader, Marker, PROMOTION_COORDINATOR_EPOCH, batches,
    set_partition_leader_epoch,
};

use crate::append::{AppendInfo, into_mutable};
use crate::append_error::AppendError;
use crate::log::Log;
use crate::validate::Batches;

impl Log {
    /// Appends whole batches at their own offsets, with the local leader epoch. All of them are
    /// checked first, so an invalid one appends nothing.
    pub fn append_mirrored(
        &mut self,
        record_set: Bytes,
        leader_epoch: i32,
        now_ms: i64,
    ) -> Result<AppendInfo, AppendError> {
        let mut next_offset = self.log_end_offset;
        let mut checked: Batches = Vec::new();
        for batch in batches(&record_set) {
            let (range, header) = batch?;
            header.codec()?;
            checked.push((range, header));
        }
        let mut bytes = into_mutable(record_set);
        for (range, mut header) in checked {
            let batch = &mut bytes[range];
            if mutants::active(Mutant::MirrorAppendsUnconditionally)
                && header.base_offset < next_offset
            {
                records::set_base_offset(batch, next_offset);
                header.base_offset = next_offset;
            }
            let offset = header.base_offset;
            if offset < next_offset {
                return Err(AppendError::InvalidRecord(format!(
                    "the batch at offset {offset} overlaps the one that ends at {next_offset}"
                )));
            }
            if header.is_transactional() && !header.has_producer_id() {
                return Err(AppendError::InvalidRecord(format!(
                    "the transactional batch at offset {offset} has no producer id"
                )));
            }
            set_partition_leader_epoch(batch, leader_epoch);
            next_offset = header.next_offset();
        }
        // This checks the CRCs, which do not cover the leader epoch.
        self.append_as_follower(bytes.freeze(), now_ms)
    }

    /// Whether the log may lack the barrier of a promotion in `promotion_epoch`: its last batch is
    /// not known to be local, or an earlier leader was interrupted after some of the aborts.
    pub fn lacks_barrier(&self, promotion_epoch: i32) -> bool {
        let ends_locally = self.log_start_offset < self.log_end_offset
            && self.epoch_of(self.log_end_offset - 1) >= Some(promotion_epoch);
        self.log_end_offset > 0 && !ends_locally
            || self.producers_are_stale
            || self.producers.iter().any(|(_, it)| it.is_aborted_by_promotion())
    }

    /// Aborts all open transactions, and then appends the barrier, which clears the producer state
    /// of every replica. Appends nothing unless the log [lacks it](Self::lacks_barrier).
    pub fn append_barrier(
        &mut self,
        promotion_epoch: i32,
        leader_epoch: i32,
        now_ms: i64,
    ) -> Result<AppendInfo, AppendError> {
        self.reload_producers_if_stale()?;
        let mut ended = Vec::new();
        if self.lacks_barrier(promotion_epoch) {
            let open = self.producers.iter().filter(|(_, it)| it.transaction_start.is_some());
            ended.extend(open.map(|(id, it)| (id, it.producer_epoch)));
            ended.retain(|_| !mutants::active(Mutant::PromoteWithoutAborts));
            ended.sort_unstable();
            ended.push((BARRIER_PRODUCER_ID, 0));
            self.verifications.clear();
        }
        let (mut bytes, mut headers) = (Vec::new(), Batches::new());
        for (producer_id, producer_epoch) in ended {
            let marker = Marker {
                producer_id,
                producer_epoch,
                coordinator_epoch: PROMOTION_COORDINATOR_EPOCH,
                commit: false,
                transaction_version: 0,
            };
            let batch = marker.to_batch(now_ms);
            headers.push((bytes.len()..bytes.len() + batch.len(), BatchHeader::parse(&batch)?));
            bytes.extend_from_slice(&batch);
        }
        self.write_as_leader(bytes.into(), &mut headers, leader_epoch, now_ms)
    }

    /// The offset at which the batches of `promotion_epoch` and later epochs begin, or the log
    /// start offset once that is higher.
    pub fn mirrored_end_offset(&self, promotion_epoch: i32) -> i64 {
        let local = self.leader_epochs().iter().find(|it| it.epoch >= promotion_epoch);
        local.map_or(self.log_end_offset, |it| it.start_offset)
    }
}
