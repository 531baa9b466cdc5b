//! The follower side of a replica: appends fetched records, and truncates diverging ones. Each call
//! passes the leader epoch of its fetch, and fails if that epoch is no longer current.
//!
//! If the leader lacks records that may be committed, the follower halts (stops fetching) instead
//! of truncating ([`replica_state::TruncationGuard`]).

use std::sync::Arc;

use bytes::Bytes;
use mutants::{Mutant, RecoveryPath};
use partition_log::{Acknowledged, Log, RemovalReason};
use records::BatchHeader;
use replica_state::{FollowerHalt, FollowerLog, FollowerLogStart};
use strays::HaltedFollower;

use super::state::{
    State, handle_append_error, handle_log_error, offline_error, perform_effect, unwritable_error,
};
use super::{LeaderLogStart, Partition};
use crate::replica::ReplicaError;

/// The follower's position, as reported in its next Fetch request.
#[derive(Clone, Copy, Debug)]
pub struct FetchPosition {
    pub offset: i64,
    /// The last leader epoch of the log, or -1 if it has none.
    pub last_epoch: i32,
    pub log_start: FollowerLogStart,
    /// The offset up to which the log is durably compacted. `None` unless the topic is compacted.
    pub compacted_offset: Option<i64>,
    /// Whether the log needs an fsync before this fetch offset may be sent to the leader. If so,
    /// wait for [`Partition::wait_until_flushed`].
    pub awaits_flush: bool,
}

impl State {
    /// Returns the offsets of this follower's log. Fails if the replica is not a follower in
    /// `leader_epoch`, or is halted.
    pub(super) fn checked_follower_log(
        &self,
        leader_epoch: i32,
    ) -> Result<FollowerLog, ReplicaError> {
        self.replica.check_follower(leader_epoch)?;
        match self.halt {
            Some(_) => Err(ReplicaError::Halted),
            None => self.follower_log().ok_or_else(offline_error),
        }
    }

    pub(super) fn set_halt_and_fail_if_halted(
        &mut self,
        leader_epoch: i32,
        offset: Option<i64>,
    ) -> Result<(), ReplicaError> {
        self.halt = offset.map(|offset| FollowerHalt { leader_epoch, offset, resumes: false });
        self.halt.map_or(Ok(()), |_| Err(ReplicaError::Halted))
    }
}

impl Partition {
    /// Appends records fetched in `leader_epoch`, and adopts the leader's high watermark and log
    /// start offset. Returns the log start offset for the next Fetch request.
    pub fn append_fetched(
        self: &Arc<Self>,
        leader_epoch: i32,
        (batches, producer_snapshot): (Bytes, &[u8]),
        is_purge_reported: bool,
        leader_start: LeaderLogStart,
        now_ms: i64,
    ) -> Result<FollowerLogStart, ReplicaError> {
        let mut state = self.lock_and_clear_idle();
        self.reconcile_with_leader_log_start(&mut state, leader_epoch, leader_start, &batches)?;
        if (state.tiering.is_some() || !producer_snapshot.is_empty()) && !batches.is_empty() {
            self.prepare_for_fetched(&mut state, producer_snapshot)?;
        }
        let leader_high_watermark = leader_start.high_watermark;
        let State { log, replica, .. } = &mut *state;
        let log = log.as_mut().ok_or_else(offline_error)?;
        let appended = self.append_as_follower(log, batches, is_purge_reported, now_ms);
        // Follow the leader's offsets after an error too, because a full disk must delete records.
        let end_offset = log.log_end_offset();
        replica.update_follower_high_watermark(leader_high_watermark, end_offset, perform_effect);
        let followed = state.follow_log_start(leader_start);
        followed.map_err(|error| handle_log_error(&self.disks, error.into()))?;
        appended?;
        state.guard.was_compared = false;
        self.note_if_caught_up(&mut state, leader_epoch, leader_high_watermark);
        self.request_flush_if_due(&mut state);
        state.persist_and_propagate_high_watermark(&self.disks);
        Ok(state.follower_log_start())
    }

    /// Records that the log, which ends at `end_offset`, is that of the leader of `leader_epoch`.
    pub fn confirm_epoch(&self, leader_epoch: i32, end_offset: i64) -> Result<(), ReplicaError> {
        let mut state = self.lock_and_clear_idle();
        if state.checked_follower_log(leader_epoch)?.end_offset == end_offset {
            mutants::mark_reached(RecoveryPath::EpochConfirmed);
            state.record_in_sync_epoch(&self.disks, leader_epoch);
            self.note_if_caught_up(&mut state, leader_epoch, end_offset);
        }
        Ok(())
    }

    fn note_if_caught_up(&self, state: &mut State, leader_epoch: i32, leader_high_watermark: i64) {
        if state.in_sync_record().acknowledged == Acknowledged::Unknown
            && state.log_end_offset() >= leader_high_watermark
            && state.last_fetched_epoch(leader_epoch) == leader_epoch
        {
            state.review_acknowledged(&self.disks, true);
        }
    }

    fn append_as_follower(
        &self,
        log: &mut Log,
        batches: Bytes,
        is_purge_reported: bool,
        now_ms: i64,
    ) -> Result<(), ReplicaError> {
        if batches.is_empty() {
            return Ok(());
        }
        // Do not append on a full disk. Any free space there comes from releasing the reserved
        // space, which is meant only for deletions.
        if !self.disks.is_writable(log.directory()) {
            return Err(unwritable_error());
        }
        self.traffic.replication_bytes_in.add(batches.len() as u64);
        let appended = self.disks.run_offloading_if_slow(|| {
            if !is_purge_reported {
                log.raise_purged_offset_past_gaps(&batches)?;
            }
            log.append_as_follower(batches, now_ms)
        });
        appended.map(drop).map_err(|error| handle_append_error(&self.disks, log, error))
    }

    /// Handles a diverging epoch in a Fetch response: truncates to the last common offset, or stops
    /// fetching if that could remove committed records.
    pub fn truncate_diverging_or_halt(
        &self,
        leader_epoch: i32,
        common_epoch: i32,
        end_offset: i64,
        leader_start: LeaderLogStart,
    ) -> Result<(), ReplicaError> {
        let mut state = self.lock_and_clear_idle();
        let log = state.checked_follower_log(leader_epoch)?;
        let local =
            state.log.as_mut().ok_or_else(offline_error)?.end_offset_for_epoch(common_epoch);
        let local = local.map_err(|error| ReplicaError::Storage(error.to_string()))?;
        let to =
            replica_state::common_end_offset(common_epoch, end_offset, local, log.start_offset);
        if let Some(halt) = state.guard.halt_on_diverging_epoch(&log, leader_epoch, to, end_offset)
        {
            // A comparison of the logs would elect a leader that has committed other records.
            let is_decided = leader_start.high_watermark > to;
            state.halt = Some(FollowerHalt { resumes: halt.resumes || is_decided, ..halt });
            return Err(ReplicaError::Halted);
        }
        let reason = match mutants::active(Mutant::TruncateCommitted) {
            true => RemovalReason::KeptAsStray,
            false => RemovalReason::Diverged,
        };
        mutants::mark_reached(RecoveryPath::Divergence);
        // Apply ordered deletions first. On a full disk, the backup of the truncated records needs
        // the space that they free. Deleted records need no backup. If the operator has deleted all
        // common records, a full disk gives up the backup of the rest, which would pin their segment.
        let is_full = state.log.as_ref().is_some_and(|it| !self.disks.is_writable(it.directory()));
        let kept_end = if is_full { to.max(log.high_watermark) } else { log.end_offset };
        if kept_end <= leader_start.ordered {
            let reason = RemovalReason::LeaderLogStart;
            return self.reset_log_to_leader_start(&mut state, leader_start, reason);
        }
        let deleted = state.apply_ordered_deletion(leader_start.ordered.min(to));
        deleted.map_err(|error| handle_log_error(&self.disks, error.into()))?;
        let to = self.without_corrupt_tail(&mut state, to)?;
        self.truncate(&mut state, to, reason)?;
        // Records of an older epoch will take these offsets. If a power failure brought back the
        // truncated ones, this log would look more recent than the logs that have the others.
        if to < end_offset.min(log.end_offset) && Some(common_epoch) < log.last_epoch {
            let log = state.log.as_mut().ok_or_else(offline_error)?;
            let synced = self.disks.run_offloading_if_slow(|| log.sync_truncation());
            synced.map_err(|error| handle_append_error(&self.disks, log, error.into()))?;
        }
        // The leader cannot detect divergence below its log start offset, so drop uncommitted
        // records in that range now. Waiting for the next Fetch response is unsafe, because this
        // replica may still be in the ISR and be elected first.
        if to == leader_start.offset {
            self.reconcile_with_leader_log_start(&mut state, leader_epoch, leader_start, &[])?;
        }
        Ok(())
    }

    /// Lowers a truncation point to the start of the corrupt bytes before it. This log may never have
    /// had their offsets, so it must not claim them. A member of the ISR has acknowledged them.
    fn without_corrupt_tail(&self, state: &mut State, offset: i64) -> Result<i64, ReplicaError> {
        let Some(log) = state.log.as_ref().filter(|_| state.isr.is_none()) else {
            return Ok(offset);
        };
        let intact = log.intact_end_before(offset);
        let intact = intact.map_err(|error| ReplicaError::Storage(error.to_string()))?;
        let lowered = offset.min(intact.max(state.replica.high_watermark()));
        if lowered < offset {
            state.forget_being_in_sync(&self.disks);
        }
        Ok(lowered)
    }

    /// Empties a log that ends at or below the leader's log start offset and may have other records
    /// than the leader had. The leader keeps no epochs below that offset, so it cannot detect
    /// divergence there.
    fn reconcile_with_leader_log_start(
        &self,
        state: &mut State,
        leader_epoch: i32,
        leader_start: LeaderLogStart,
        fetched: &[u8],
    ) -> Result<(), ReplicaError> {
        let own = state.checked_follower_log(leader_epoch)?;
        if own.end_offset > leader_start.offset || own.start_offset == own.end_offset {
            return Ok(());
        }
        // After an unclean election, the first fetched batch may overlap this log's last batch.
        let overlaps = BatchHeader::parse(fetched).is_ok_and(|it| it.base_offset < own.end_offset);
        let is_unconfirmed =
            own.high_watermark < own.end_offset || state.guard.missed_unclean_election(&own);
        match overlaps || is_unconfirmed && own.last_epoch < Some(leader_epoch) {
            true => self.restart_at_leader_log_start(state, leader_start),
            false => Ok(()),
        }
    }

    pub(super) fn truncate(
        &self,
        state: &mut State,
        offset: i64,
        reason: RemovalReason,
    ) -> Result<(), ReplicaError> {
        let may_have_lost = state.in_sync_record().acknowledged == Acknowledged::Unknown;
        let removal = match reason {
            RemovalReason::Diverged if may_have_lost => RemovalReason::DivergedUnproven,
            _ => reason,
        };
        match reason {
            RemovalReason::Diverged => state.keep_epoch_through_truncation(&self.disks, offset),
            _ => state.forget_being_in_sync(&self.disks),
        }
        let log = state.log.as_mut().ok_or_else(offline_error)?;
        let end_offset = log.log_end_offset();
        let truncated = self.disks.run_offloading_if_slow(|| log.truncate_to(offset, removal));
        self.record_truncation(end_offset, log.log_end_offset(), reason);
        if log.first_corrupt_offset().is_some() {
            state.corruption.suspect_skipped_batches(log);
            self.disks.corruption_found().notify_one();
        }
        // Update the log end offset even after an error, because records may be gone already.
        state.replica.on_truncation(log.log_end_offset());
        state.persist_and_propagate_high_watermark(&self.disks);
        truncated.map(drop).map_err(|error| handle_log_error(&self.disks, error))
    }

    /// Handles OFFSET_OUT_OF_RANGE: empties the log and restarts it at the leader's log start
    /// offset. Stops fetching instead if that could remove committed records.
    pub fn reset_log_or_halt(
        &self,
        leader_epoch: i32,
        leader_start: LeaderLogStart,
    ) -> Result<(), ReplicaError> {
        let mut state = self.lock_and_clear_idle();
        let own = state.checked_follower_log(leader_epoch)?;
        // A log that the leader's retention has left behind is no divergence.
        if own.end_offset >= leader_start.offset {
            let halt = state.guard.halt_offset_on_out_of_range(&own, leader_start.offset);
            state.set_halt_and_fail_if_halted(leader_epoch, halt)?;
        }
        mutants::mark_reached(RecoveryPath::OutOfRange);
        self.restart_at_leader_log_start(&mut state, leader_start)
    }

    pub(super) fn reset_log(
        &self,
        state: &mut State,
        offset: i64,
        reason: RemovalReason,
    ) -> Result<(), ReplicaError> {
        state.forget_being_in_sync(&self.disks);
        let State { log, replica, .. } = state;
        let log = log.as_mut().ok_or_else(offline_error)?;
        let end_offset = log.log_end_offset();
        let restarted = log.truncate_fully_and_start_at(offset, reason);
        self.record_truncation(end_offset, log.log_end_offset(), reason);
        // Update the log end offset even after an error, because records may be gone already.
        replica.on_truncation(log.log_end_offset());
        restarted.map_err(|error| handle_log_error(&self.disks, error))?;
        replica.on_log_reset(offset);
        Ok(())
    }

    /// The position for the next fetch. Fails unless this replica still follows in `leader_epoch`.
    pub fn request_flush_and_get_fetch_position(
        self: &Arc<Self>,
        leader_epoch: i32,
    ) -> Result<FetchPosition, ReplicaError> {
        let mut state = self.lock_and_clear_idle();
        state.checked_follower_log(leader_epoch)?;
        self.request_flush_if_due(&mut state);
        state.persist_and_propagate_high_watermark(&self.disks);
        let log: &Log = state.log.as_ref().ok_or_else(offline_error)?;
        Ok(FetchPosition {
            offset: log.log_end_offset(),
            last_epoch: state.last_fetched_epoch(leader_epoch),
            log_start: state.follower_log_start(),
            compacted_offset: state.compacted_offset(),
            awaits_flush: state.needs_flush() && !mutants::active(Mutant::ReportBeforeFlush),
        })
    }

    pub fn halt_state(&self) -> Option<FollowerHalt> {
        self.lock_keeping_idle().halt
    }

    pub fn has_lost_comparison(&self) -> bool {
        let state = self.lock_keeping_idle();
        let is_in_later_epoch = |it: FollowerHalt| it.leader_epoch == state.replica.leader_epoch();
        state.guard.was_compared && state.halt.is_some_and(is_in_later_epoch)
    }

    pub fn describe_halt(&self) -> Option<HaltedFollower> {
        let state = self.lock_keeping_idle();
        let FollowerLog { end_offset, last_epoch, high_watermark, .. } = state.follower_log()?;
        Some(HaltedFollower {
            topic: self.id.topic.to_string(),
            partition: self.id.partition,
            topic_id: self.topic_id,
            start_offset: state.halt?.offset,
            end_offset,
            last_epoch,
            high_watermark,
        })
    }

    pub fn note_unclean_election(&self, leader_epoch: i32) {
        self.lock_keeping_idle().guard.note_unclean_election(leader_epoch);
    }

    pub fn missed_unclean_election(&self) -> bool {
        self.lock_keeping_idle().missed_unclean_election()
    }

    /// Truncates a halted follower, and lets it fetch again. The caller must first back up the
    /// records to be removed. Returns false if `halt` is outdated.
    pub fn truncate_and_clear_halt(&self, halt: FollowerHalt) -> Result<bool, ReplicaError> {
        let mut state = self.lock_and_clear_idle();
        if state.halt != Some(halt) {
            return Ok(false);
        }
        self.truncate(&mut state, halt.offset, RemovalReason::KeptAsStray)?;
        state.halt = None;
        Ok(true)
    }
}
