//! Who may write to a partition of a mirrored topic, and the writes of its copier and its promotion.
//!
//! A promoted partition accepts nothing until its leader has the epoch of the promotion, and the
//! log has the barrier. Every leader checks that again, because an unclean election can lose it.
//!
//! Until the promotion, a leader acknowledges and drops the markers of this cluster's transaction
//! coordinators, which could otherwise end a mirrored transaction with the same producer id.

use std::sync::Arc;

use bytes::Bytes;
use metadata::{MirrorState, Tier};
use mirror_protocol::{
    Access, Append, BatchIdentity, IN_TIER, Inspection, LAST_BATCH, LogPosition,
    OPEN_TRANSACTIONS_MAX,
};
use mutants::Mutant;
use partition_log::stray::SuffixBackupPlan;
use partition_log::{Log, RemovalReason};
use records::Marker;

use super::state::{State, handle_append_error, handle_log_error, offline_error};
use super::{AckCondition, Partition};
use crate::clock::now_ms;
use crate::replica::{Disks, ProduceCompletion, ReplicaError};

#[derive(Debug, Default)]
pub(super) enum Mirroring {
    /// The partition was never mirrored.
    #[default]
    Local,
    Following,
    Stopped(Option<Box<StagedTruncation>>),
    Promoted {
        epoch: i32,
        /// The leader epoch in which this replica has made sure that its log has the barrier.
        completed_in: i32,
    },
}

/// A truncation that the leader performs when it is elected again, so that a log never shrinks
/// within a leader epoch. The records are in a stray by then.
#[derive(Debug)]
pub(super) struct StagedTruncation {
    leader_epoch: i32,
    offset: i64,
    log_end_offset: i64,
}

/// A tier, and an offset of the batch.
pub type TieredBatch = (Arc<Tier>, i64);

/// The outcome of a copier's append.
pub enum Copied {
    /// The completion has the result once the log is replicated.
    Appended,
    /// The source has deleted the offsets up to this one, so the log must restart there.
    NeedsRestart(i64),
}

impl State {
    /// Fails unless clients may write. Completes a promotion first, if necessary.
    pub(super) fn check_clients_may_write(&mut self, disks: &Disks) -> Result<(), ReplicaError> {
        if self.tiering.is_some() {
            self.check_serves_as_leader(-1, disks)?;
        }
        match self.mirroring {
            Mirroring::Local => Ok(()),
            Mirroring::Following | Mirroring::Stopped(_) => {
                self.replica.leader_in_epoch(-1)?;
                Err(ReplicaError::ReadOnlyMirror)
            }
            Mirroring::Promoted { epoch, completed_in } => {
                let leader_epoch = self.replica.leader_in_epoch(-1)?.leader_epoch;
                if leader_epoch < epoch {
                    return Err(ReplicaError::NotLeader);
                }
                if completed_in < leader_epoch {
                    if self.log.as_ref().is_none_or(|it| it.lacks_barrier(epoch)) {
                        self.append_unchecked(disks, false, None, |log, leader_epoch| {
                            log.append_barrier(epoch, leader_epoch, now_ms())
                        })?;
                    }
                    self.mirroring = Mirroring::Promoted { epoch, completed_in: leader_epoch };
                }
                Ok(())
            }
        }
    }

    /// Whether `marker` commits a transaction that was open when the topic became a stopped mirror.
    /// A producer cannot commit after a rejected write, so the transaction is a local one.
    pub(super) fn commits_interrupted_transaction(&self, marker: &Marker) -> bool {
        let producer = self.log.as_ref().and_then(|it| it.producer(marker.producer_id));
        matches!(self.mirroring, Mirroring::Stopped(_))
            && marker.commit
            && producer.is_some_and(|it| {
                it.transaction_start.is_some() && it.producer_epoch <= marker.producer_epoch
            })
    }

    /// Appends the barrier of a promoted partition without waiting for a producer, so that its
    /// mirrored transactions end. After a failure, the next append or retention check tries again.
    pub(super) fn complete_promotion(&mut self, disks: &Disks) {
        if let Mirroring::Promoted { .. } = self.mirroring {
            self.check_clients_may_write(disks).ok();
        }
    }

    fn check_copier_may_write(&self, leader_epoch: i32, disks: &Disks) -> Result<(), ReplicaError> {
        self.replica.leader_in_epoch(leader_epoch.max(0))?;
        self.check_tier_allows_clients(disks)?;
        match self.mirroring {
            Mirroring::Following => Ok(()),
            _ => Err(ReplicaError::MirrorChanged),
        }
    }

    fn position(&self) -> Result<LogPosition, ReplicaError> {
        let leader_epoch = self.replica.leader_in_epoch(-1)?.leader_epoch;
        let (log, offsets) = self.log.as_ref().zip(self.offsets()).ok_or_else(offline_error)?;
        let (access, mirrored_end_offset) = match self.mirroring {
            Mirroring::Local => (Access::Clients, 0),
            Mirroring::Following => (Access::Copier, offsets.log_end_offset),
            Mirroring::Stopped(_) => (Access::Nobody, offsets.log_end_offset),
            Mirroring::Promoted { epoch, completed_in } => (
                if completed_in == leader_epoch { Access::Clients } else { Access::Nobody },
                match log.mirrored_end_offset(epoch) {
                    it if (offsets.log_start_offset + 1..=log.local_start_offset())
                        .contains(&it) =>
                    {
                        IN_TIER
                    }
                    it => it,
                },
            ),
        };
        Ok(LogPosition {
            leader_epoch,
            access,
            log_start_offset: offsets.log_start_offset,
            last_stable_offset: offsets.last_stable_offset,
            high_watermark: offsets.high_watermark,
            log_end_offset: offsets.log_end_offset,
            mirrored_end_offset,
        })
    }
}

impl Partition {
    /// Applies the state of the topic's mirror. Call it before the leader epochs of the same update.
    pub fn set_mirror_state(&self, mirror: Option<MirrorState>) {
        let mut state = self.lock_keeping_idle();
        let promotion = mirror.and_then(|it| it.promotion_epoch(self.id.partition));
        state.mirroring = match (mirror, promotion, std::mem::take(&mut state.mirroring)) {
            (Some(MirrorState::Following), ..) => Mirroring::Following,
            (Some(MirrorState::Stopped(_)), _, kept @ Mirroring::Stopped(_)) => kept,
            (Some(MirrorState::Stopped(_)), ..) => Mirroring::Stopped(None),
            (_, Some(new), kept @ Mirroring::Promoted { epoch, .. }) if new == epoch => kept,
            (_, Some(epoch), _) => Mirroring::Promoted { epoch, completed_in: -1 },
            (_, None, _) => Mirroring::Local,
        };
    }

    pub fn is_read_only_mirror(&self) -> bool {
        matches!(self.lock_keeping_idle().mirroring, Mirroring::Following | Mirroring::Stopped(_))
    }

    /// Describes the leader's log. Blocks if `batch_at` asks for a batch. If only the tier has that
    /// batch, the caller must read it.
    pub fn inspect(
        self: &Arc<Self>,
        batch_at: Option<i64>,
    ) -> Result<(Inspection, Option<TieredBatch>), ReplicaError> {
        let mut state = self.lock_and_clear_idle();
        state.complete_promotion(&self.disks);
        self.request_flush_if_due(&mut state);
        let position = state.position()?;
        state.check_tier_allows_clients(&self.disks)?;
        state.check_transaction_state_complete(&self.disks)?;
        let mut open_transactions = Vec::new();
        if position.last_stable_offset < position.log_end_offset {
            let producers = state.log.iter().flat_map(Log::producers);
            open_transactions
                .extend(producers.filter_map(|(id, it)| Some((it.transaction_start?, id))));
            open_transactions.sort_unstable();
            open_transactions.truncate(OPEN_TRANSACTIONS_MAX);
        }
        let is_end_final = state.replica.leader_in_epoch(-1)?.have_electable_followers_fetched();
        let local_start_offset = state.log.as_ref().map_or(0, Log::local_start_offset);
        let tier = state.tier().cloned();
        drop(state);
        let offsets = position.log_start_offset..position.log_end_offset;
        let offset = batch_at.map(|it| match it {
            LAST_BATCH => offsets.end - 1,
            offset => offset.max(offsets.start),
        });
        let offset = offset.filter(|it| offsets.contains(it));
        let tiered = tier.zip(offset.filter(|it| *it < local_start_offset));
        let batch = offset.filter(|_| tiered.is_none()).map(|offset| {
            let header = self.batch_at(offset).ok_or_else(|| {
                self.schedule_scan(offset);
                ReplicaError::Storage(format!("cannot read the batch at offset {offset}"))
            });
            header.map(|it| BatchIdentity::of(&it))
        });
        Ok((
            Inspection { position, batch: batch.transpose()?, open_transactions, is_end_final },
            tiered,
        ))
    }

    /// Appends a copier's batches with acks=all.
    pub fn append_copied(
        self: &Arc<Self>,
        append: &Append,
        records: Bytes,
        (completion, slot): (&Arc<ProduceCompletion>, usize),
    ) -> Result<Copied, ReplicaError> {
        let mut state = self.lock_and_clear_idle();
        state.check_copier_may_write(append.leader_epoch, &self.disks)?;
        if state.log_end_offset() != append.log_end_offset
            && !mutants::active(Mutant::MirrorAppendsUnconditionally)
        {
            return Err(ReplicaError::MirrorChanged);
        }
        // The source's log start offset may be inside its first batch.
        let first = records::BatchHeader::parse(&records).map_or(i64::MAX, |it| it.base_offset);
        let continues_at = first.min(append.source_start_offset);
        if continues_at > state.log_end_offset() {
            return Ok(Copied::NeedsRestart(continues_at));
        }
        let wait = Some((completion, slot, AckCondition::WhenReplicated));
        let write = |log: &mut Log, epoch| log.append_mirrored(records, epoch, now_ms());
        let appended = self
            .disks
            .run_offloading_if_slow(|| state.append_unchecked(&self.disks, true, wait, write))?;
        self.request_flush_if_due(&mut state);
        drop(state);
        self.traffic.messages_in.add(appended.appended.records);
        self.traffic.bytes_in.add(appended.appended.bytes as u64);
        Ok(Copied::Appended)
    }

    /// Deletes the committed records that the source has deleted, and returns the new position.
    pub fn follow_source_start(&self, append: &Append) -> Result<LogPosition, ReplicaError> {
        let mut state = self.lock_and_clear_idle();
        state.check_copier_may_write(append.leader_epoch, &self.disks)?;
        let offset = append.source_start_offset.min(state.replica.high_watermark());
        state.delete_below(&self.disks, offset, RemovalReason::SourceLogStart)?;
        state.position()
    }

    /// Plans the copy of the records from `offset` on. Also returns the high watermark.
    pub fn plan_mirror_truncation(
        &self,
        leader_epoch: i32,
        offset: i64,
    ) -> Result<(SuffixBackupPlan, i64), ReplicaError> {
        let mut state = self.lock_and_clear_idle();
        state.replica.leader_in_epoch(leader_epoch.max(0))?;
        let State { log: Some(log), mirroring: Mirroring::Stopped(_), replica, .. } = &mut *state
        else {
            return Err(ReplicaError::MirrorChanged);
        };
        let plan =
            log.plan_suffix_backup(offset).map_err(|it| handle_log_error(&self.disks, it))?;
        Ok((plan, replica.high_watermark()))
    }

    /// Makes the next leader epoch begin with a truncation, once `saved` has been executed.
    pub fn stage_mirror_truncation(
        &self,
        leader_epoch: i32,
        offset: i64,
        saved: &SuffixBackupPlan,
    ) {
        if let Mirroring::Stopped(staged) = &mut self.lock_keeping_idle().mirroring {
            let log_end_offset = saved.summary.end_offset;
            *staged = Some(Box::new(StagedTruncation { leader_epoch, offset, log_end_offset }));
        }
    }

    /// Performs the staged truncation, if `partition` is the election that was requested for it.
    pub(super) fn truncate_if_staged(
        &self,
        state: &mut State,
        partition: &metadata::Partition,
    ) -> Result<(), ReplicaError> {
        let Mirroring::Stopped(staged) = &mut state.mirroring else { return Ok(()) };
        let Some(staged) = staged.take() else { return Ok(()) };
        if partition.unclean_epoch() != Some(partition.leader_epoch)
            || partition.leader_epoch - 1 != staged.leader_epoch
            || state.log_end_offset() != staged.log_end_offset
        {
            return Ok(());
        }
        self.truncate(state, staged.offset, RemovalReason::KeptAsStray)?;
        let log = state.log.as_mut().ok_or_else(offline_error)?;
        log.sync_truncation().map_err(|error| handle_append_error(&self.disks, log, error.into()))
    }
}
