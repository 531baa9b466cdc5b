//! Applies a partition's metadata to its replica: the role, the ISR, and the facts about the log.

use std::sync::Arc;

use metadata::BrokerId;
use mutants::Mutant;
use partition_log::{LogError, RemovalReason};
use replica_state::RoleChange;

use super::Partition;
use super::state::{State, handle_log_error, perform_effect};

impl Partition {
    pub fn apply_leader_and_isr(
        self: &Arc<Self>,
        partition: &metadata::Partition,
        me: BrokerId,
        now_ms: i64,
    ) -> RoleChange {
        let mut state = self.lock_and_clear_idle();
        self.note_partition_states(&mut state, partition);
        if partition.leader_epoch > state.replica.leader_epoch() && partition.leader == Some(me) {
            self.prepare_to_lead(&mut state, partition);
        }
        // Limit acknowledgements before the role changes, and lift a limit only afterwards. A
        // leader must neither commit with a smaller ISR too early, nor after it was replaced.
        let isr = partition.isr.contains(&me).then(|| IsrSize::of(partition));
        state.is_new |= partition.is_new();
        if isr.is_some_and(|it| it.is_at_risk(state.replica.min_isr())) {
            state.set_isr_size(isr);
        }
        state.update_flush_limit();
        let applied = self.change_role(&mut state, partition, me, now_ms);
        state.is_new = partition.is_new();
        state.set_isr_size(isr);
        state.review_acknowledged(&self.disks, isr.is_some());
        state.update_flush_limit();
        state.complete_promotion(&self.disks);
        if state.tiering.is_some() {
            self.update_tier_duties(&state);
        }
        self.request_flush_if_due(&mut state);
        self.flushed.notify_waiters();
        state.persist_and_propagate_high_watermark(&self.disks);
        applied
    }

    fn note_partition_states(&self, state: &mut State, partition: &metadata::Partition) {
        if partition.recovering && partition.leader.is_some() {
            state.guard.note_unclean_election(partition.leader_epoch);
        }
        if let Some(leader_epoch) = partition.unclean_epoch() {
            state.guard.note_unclean_election(leader_epoch);
        }
        if state.corruption.needs_repair() {
            self.disks.corruption_found().notify_one();
        }
        state.guard.was_compared |= state.halt.is_some() && partition.needs_log_reports();
        state.awaits_log_ends = partition.awaits_log_ends();
        state.recorded_log_start = partition.states.log.deleted_below;
        state.is_replicated = partition.replicas.len() > 1;
    }

    fn prepare_to_lead(&self, state: &mut State, partition: &metadata::Partition) {
        if let Err(error) = self.truncate_if_staged(state, partition) {
            tracing::error!("{}: cannot truncate the mirrored log: {error}", self.id);
        }
        if let Err(error) =
            state.repeat_deletion(partition.states.log.deleted_below, RemovalReason::DeleteRecords)
        {
            handle_log_error(&self.disks, error);
        }
        let has_restarted = self.continue_tier(state, partition.leader_epoch);
        let commits_older_records = state.replica.high_watermark() < state.log_end_offset();
        if commits_older_records || has_restarted || partition.recovering {
            state.record_in_sync_epoch(&self.disks, partition.leader_epoch);
        }
    }

    fn change_role(
        &self,
        state: &mut State,
        partition: &metadata::Partition,
        me: BrokerId,
        now_ms: i64,
    ) -> RoleChange {
        let State { log, replica, halt, trace, guard, .. } = state;
        let Some(log) = log else { return RoleChange::Unchanged };
        let end_offset = log.log_end_offset();
        let applied =
            replica.apply_leader_and_isr(partition, me, end_offset, now_ms, perform_effect);
        match applied {
            RoleChange::Unchanged => return applied,
            RoleChange::Leading => {
                log.assign_leader_epoch(partition.leader_epoch, end_offset);
                (*halt, guard.was_compared) = (None, false);
                // Lower the purged offset (below which compaction has removed tombstones) to at
                // most the log end offset. It can be higher if an unclean election made a partly
                // replicated log the leader's.
                let purged = log.compaction_offsets().purged.min(end_offset);
                if let Err(error) = log.set_tombstone_purge_offset(purged) {
                    self.disks.handle_write_error(&error);
                }
            }
            RoleChange::Following { .. } => {
                *trace = None;
                // If this follower stopped fetching to avoid a truncation, let it resume once there
                // is a new leader, which may have the records that the old leader lacked.
                *halt = halt.filter(|_| partition.leader.is_none());
                if mutants::active(Mutant::TruncateToHighWatermark) {
                    log.truncate_to(replica.high_watermark(), RemovalReason::DivergedUnproven).ok();
                }
            }
        }
        if state.leader_log_start_offset > 0 {
            self.forget_leader_log_start(state);
        }
        applied
    }
}

impl State {
    /// Deletes the records below `offset`, if this log has missed that order.
    pub(super) fn repeat_deletion(
        &mut self,
        offset: i64,
        reason: RemovalReason,
    ) -> Result<(), LogError> {
        let Some(log) = self.log.as_mut().filter(|it| it.ordered_start_offset() < offset) else {
            return Ok(());
        };
        if mutants::active(Mutant::ForgetDeleteRecords) {
            return Ok(());
        }
        if log.log_end_offset() < offset {
            log.truncate_fully_and_start_at(offset, reason)?;
        }
        self.replica.on_log_reset(self.replica.high_watermark().max(offset));
        log.advance_log_start_offset(offset, reason)?;
        Ok(())
    }
}

/// The size of an ISR that this replica is in.
#[derive(Clone, Copy)]
pub(super) struct IsrSize {
    members: u16,
    /// Whether it has every replica, except those that a reassignment is adding.
    is_complete: bool,
}

impl IsrSize {
    fn of(partition: &metadata::Partition) -> Self {
        let is_missing =
            |id| !partition.isr.contains(id) && !partition.adding_replicas.contains(id);
        Self {
            members: u16::try_from(partition.isr.len()).unwrap_or(u16::MAX),
            is_complete: !partition.replicas.iter().any(is_missing),
        }
    }

    /// Whether a replica has failed, and the ISR cannot lose another.
    pub(super) fn is_at_risk(self, min_isr: usize) -> bool {
        !self.is_complete && usize::from(self.members) <= min_isr
    }
}
