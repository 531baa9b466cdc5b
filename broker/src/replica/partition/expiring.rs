//! A replica's part in agreeing on the log start offset: see [`crate::replica::retention`].

use std::time::Duration;

use metadata::{BrokerId, is_internal_topic};
use mutants::Mutant;
use partition_log::{Limits, RemovalReason, RetentionResult, StorageError};
use replica_state::Role;
use strays::{ExpiryProposal, ExpiryVote};
use tokio::time::{Instant, sleep};

use super::Partition;
use super::state::{State, perform_effect};
use crate::replica::Disks;
use crate::replica::duties::Duty;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// What has expired by a leader's own retention.
#[derive(Clone, Debug)]
pub(crate) struct Expired {
    pub(crate) proposal: ExpiryProposal,
    /// The offset that `retention.bytes` alone gives.
    pub(crate) by_size: i64,
    pub(crate) followers: Vec<Voter>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Voter {
    pub(crate) id: BrokerId,
    pub(crate) is_in_sync: bool,
    /// It has deleted the records below this offset, so it agrees to that without being asked.
    pub(crate) log_start_offset: i64,
}

impl State {
    /// Whether the log has no tier and cannot have one, so that ordinary retention applies.
    fn is_untiered(&self) -> bool {
        self.tier().is_none() && !self.has_unverified_tier()
    }

    fn expires_alone(&self) -> bool {
        !self.is_replicated || mutants::active(Mutant::ExpireAlone)
    }

    /// A log that is to get a tier expires only by the bucket's clock too, as the tier will.
    fn retention_clock_ms(&self, disks: &Disks, now_ms: i64) -> i64 {
        match self.tiering.as_ref().is_some_and(|it| it.settings.uploads) {
            true => disks.trusted_ms(now_ms),
            false => now_ms,
        }
    }

    /// The ordered log start offset, if this replica leads and the metadata lacks it.
    fn unrecorded_log_start(&self) -> Option<i64> {
        let ordered = self.log.as_ref()?.ordered_start_offset();
        let is_due = ordered > self.recorded_log_start && !self.expires_alone();
        let is_leader = matches!(self.replica.role(), Role::Leader(_));
        (is_due && is_leader && self.is_untiered()).then_some(ordered)
    }
}

impl Partition {
    /// What has expired in this leader's log at `now_ms`. `None` on a follower. Blocks.
    pub(crate) fn expired_at(&self, now_ms: i64) -> Option<Result<Expired, StorageError>> {
        let state = self.lock_keeping_idle();
        let (leader, log) = (state.replica.leader_in_epoch(-1).ok()?, state.log.as_ref()?);
        let expired = log.expired_offsets(now_ms, state.replica.high_watermark());
        let voter = |(id, log_start_offset)| Voter {
            id,
            is_in_sync: leader.is_in_isr(id),
            log_start_offset,
        };
        Some(expired.map(|(offset, by_size)| {
            let ((topic_id, partition), leader_epoch) = (self.key(), leader.leader_epoch);
            Expired {
                proposal: ExpiryProposal { topic_id, partition, leader_epoch, offset },
                by_size,
                followers: leader.follower_log_starts().map(voter).collect(),
            }
        }))
    }

    /// The deletion that this leader must propose to its followers, if any. Blocks.
    pub(crate) fn propose_expiry(&self, now_ms: i64) -> Option<Expired> {
        let (start_offset, now_ms) = {
            let state = self.lock_keeping_idle();
            if state.expires_alone() || !state.is_untiered() {
                return None;
            }
            (
                state.log.as_ref()?.local_start_offset(),
                state.retention_clock_ms(&self.disks, now_ms),
            )
        };
        let expired = self.expired_at(now_ms).filter(|_| self.has_current_config())?;
        let expired = expired.inspect_err(|error| self.disks.handle_write_error(error));
        expired.ok().filter(|it| it.proposal.offset > start_offset)
    }

    /// This follower's answer to its leader. `None` if it cannot tell. Blocks.
    pub(crate) fn vote_on_expiry(
        &self,
        proposal: &ExpiryProposal,
        now_ms: i64,
    ) -> Option<ExpiryVote> {
        let is_current = self.has_current_config();
        let state = self.lock_keeping_idle();
        state.checked_follower_log(proposal.leader_epoch).ok().filter(|_| is_current)?;
        let log = state.log.as_ref()?;
        let (limits, offset) =
            (log.config().retention(), proposal.offset.min(state.replica.high_watermark()));
        let offset = match log.is_expired_below(offset, now_ms) {
            Ok(true) => offset,
            Ok(false) | Err(_) => log.offset_beyond(limits, now_ms, offset).ok()?.min(offset),
        };
        let Limits { ms, bytes: retention_bytes } = limits;
        let oldest_kept_ms = (ms >= 0).then(|| now_ms.saturating_sub(ms));
        Some(ExpiryVote { offset, oldest_kept_ms, retention_bytes })
    }

    /// Orders the deletion below the `agreed` offset, unless the leader or its retention has changed
    /// since it made the proposal. Blocks.
    pub(crate) fn expire_below(&self, agreed: i64, proposed: &ExpiryProposal, now_ms: i64) {
        let Some(Expired { proposal, by_size, .. }) = self.propose_expiry(now_ms) else { return };
        let (mut state, offset) = (self.lock_and_clear_idle(), agreed.min(proposal.offset));
        let reason = match offset <= by_size {
            true => RemovalReason::RetentionSize,
            false => RemovalReason::RetentionTime,
        };
        if state.replica.leader_in_epoch(proposed.leader_epoch).is_ok()
            && state.is_untiered()
            && offset > state.log_start_offset()
            && let Err(error) = state.delete_below(&self.disks, offset, reason)
        {
            tracing::warn!("{}: cannot apply retention: {error}", self.id);
        }
    }

    /// Deletes the segments below the log start offset, and those that this replica may delete
    /// without an agreement. Also expires idle producers. `None` once the replica is deleted, or
    /// while its configuration may be outdated.
    pub fn enforce_retention(
        &self,
        now_ms: i64,
        is_disk_full: bool,
    ) -> Option<Result<RetentionResult, StorageError>> {
        if !self.has_current_config() {
            return None;
        }
        let mut guard = self.lock_and_clear_idle();
        let log_start_offset = guard.log.as_ref()?.local_start_offset();
        guard.complete_promotion(&self.disks);
        let followed = guard.delete_hidden_if_expired(now_ms);
        let tiered = guard.enforce_local_retention(&self.disks, now_ms);
        let clocks = self.disks.other_clocks();
        let confirmed_ms =
            if mutants::active(Mutant::ExpireAlone) { now_ms } else { clocks.confirm(now_ms) };
        let alone_at_ms = (is_disk_full || guard.expires_alone())
            .then(|| guard.retention_clock_ms(&self.disks, confirmed_ms));
        // Clients will see what a leader deletes for space, so it must not return either.
        let orders = is_disk_full
            && clocks.are_known()
            && !guard.expires_alone()
            && guard.is_untiered()
            && guard.replica.leader_in_epoch(-1).is_ok();
        let State { log, replica, .. } = &mut *guard;
        let log = log.as_mut()?;
        let removed = tiered.unwrap_or_else(|| {
            followed.and_then(|()| match alone_at_ms {
                Some(now_ms) => log.delete_old_segments(now_ms, replica.high_watermark()),
                None => log.delete_segments_below_start(now_ms),
            })
        });
        log.expire_producers(confirmed_ms);
        let start_offset = log.local_start_offset();
        if start_offset != log_start_offset {
            replica.wake_readers(perform_effect);
            if orders {
                // An error has been reported to the disk's health.
                guard.delete_below(&self.disks, start_offset, RemovalReason::BelowLogStart).ok();
            }
        }
        self.queue_unrecorded_log_start(&guard);
        Some(removed)
    }

    /// The leader epoch and the log start offset that the controller has yet to store.
    pub(crate) fn take_unrecorded_log_start(&self) -> Option<(i32, i64)> {
        let state = self.lock_keeping_idle();
        self.set_duty(Duty::RecordLogStart, false);
        state.unrecorded_log_start().map(|offset| (state.replica.leader_epoch(), offset))
    }

    /// Returns the unrecorded offset. A coordinator's deletions are not recorded: a replica that
    /// lacks the rewritten state must keep the older one.
    fn queue_unrecorded_log_start(&self, state: &State) -> Option<i64> {
        let offset = state.unrecorded_log_start().filter(|_| !is_internal_topic(&self.id.topic))?;
        self.set_duty(Duty::RecordLogStart, true);
        self.disks.log_start_unrecorded().notify_one();
        Some(offset)
    }

    /// Whether a client may learn this leader's log start offset, because no later leader can have
    /// a lower one.
    pub(super) fn is_log_start_final(&self, state: &State) -> bool {
        self.queue_unrecorded_log_start(state).is_none_or(|offset| {
            let leader = state.replica.leader_in_epoch(-1);
            leader.is_ok_and(|it| it.have_electable_followers_deleted_below(offset))
        })
    }

    /// Waits for [`Self::is_log_start_final`]. Returns false if it does not hold by the `deadline`.
    pub async fn await_final_log_start(&self, deadline: Instant) -> bool {
        while !self.is_log_start_final(&self.lock_keeping_idle()) {
            if Instant::now() >= deadline {
                return false;
            }
            sleep(POLL_INTERVAL).await;
        }
        true
    }
}
