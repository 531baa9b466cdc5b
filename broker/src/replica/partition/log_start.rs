//! How a follower treats the records that its leader has deleted.
//!
//! It applies the deletions that the leader has ordered. A leader can lack more records than that,
//! for example after its disk was full. A follower stops serving those at once, but deletes them
//! only when its own retention agrees. If it becomes the leader first, it serves them again.

use metadata::BrokerId;
use mutants::RecoveryPath;
use partition_log::{Log, RemovalReason, StorageError};
use replica_state::{FollowerLogStart, Role};

use super::Partition;
use super::state::{State, handle_log_error, offline_error, perform_effect};
use crate::clock::now_ms;
use crate::replica::{Disks, ReplicaError};

/// The log start offset of a leader.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeaderLogStart {
    pub offset: i64,
    /// The part of `offset` that was ordered.
    pub ordered: i64,
    /// The leader's high watermark.
    pub high_watermark: i64,
}

impl LeaderLogStart {
    /// The log start offset that a follower must reach: only the ordered one, if it hides the rest.
    pub fn required_of(self, follower: FollowerLogStart) -> i64 {
        if follower.hides_records { self.ordered } else { self.offset }
    }

    pub(super) fn of(log: &Log, high_watermark: i64) -> Self {
        Self {
            offset: log.local_start_offset(),
            ordered: log.ordered_start_offset(),
            high_watermark,
        }
    }
}

impl State {
    /// The first offset that this replica serves in its current role.
    pub(super) fn visible_start_offset(&self) -> i64 {
        self.log.as_ref().map_or(0, Log::local_start_offset).max(self.leader_log_start_offset)
    }

    pub(super) fn follower_log_start(&self) -> FollowerLogStart {
        let offset = self.log.as_ref().map_or(0, Log::local_start_offset);
        FollowerLogStart { offset, hides_records: offset < self.leader_log_start_offset }
    }

    /// A replica whose log starts after this one, and its log start offset. A leader knows those of
    /// the ISR, and a follower that of its leader, which is `None` here.
    pub(super) fn later_log_start(&self) -> Option<(Option<BrokerId>, i64)> {
        let (broker, offset) = match self.replica.role() {
            Role::Leader(leader) => leader.latest_log_start().map(|(id, it)| (Some(id), it))?,
            _ => (None, self.leader_log_start_offset),
        };
        (self.log.as_ref()?.local_start_offset().max(self.tiered_end()) < offset)
            .then_some((broker, offset))
    }

    /// Another replica that lacks the records below this offset has lost nothing.
    fn tiered_end(&self) -> i64 {
        self.tier().map_or(0, |it| it.end_offset)
    }

    /// Orders the deletion of the records below `offset` as the leader. Returns the log start offset.
    pub(super) fn delete_below(
        &mut self,
        disks: &Disks,
        offset: i64,
        reason: RemovalReason,
    ) -> Result<i64, ReplicaError> {
        let log = self.log.as_mut().ok_or_else(offline_error)?;
        if offset > log.ordered_start_offset() {
            let advanced = log.advance_log_start_offset(offset, reason);
            advanced.map_err(|error| handle_log_error(disks, error.into()))?;
            self.replica.wake_readers(perform_effect);
        }
        Ok(log.local_start_offset())
    }

    /// Applies the leader's ordered deletions to the committed records.
    pub(super) fn apply_ordered_deletion(&mut self, ordered: i64) -> Result<(), StorageError> {
        let to = ordered.min(self.replica.high_watermark());
        if let Some(log) = &mut self.log
            && log.advance_log_start_offset(to, RemovalReason::LeaderLogStart)?
        {
            self.replica.wake_readers(perform_effect);
        }
        Ok(())
    }

    /// Adopts the log start offset of a leader whose log is known to match this one.
    pub(super) fn follow_log_start(&mut self, leader: LeaderLogStart) -> Result<(), StorageError> {
        self.apply_ordered_deletion(leader.ordered)?;
        let offset = leader.offset.min(self.replica.high_watermark());
        if offset != self.leader_log_start_offset {
            self.leader_log_start_offset = offset;
            self.replica.wake_readers(perform_effect);
            self.delete_hidden_if_expired(now_ms())?;
        }
        Ok(())
    }

    /// Deletes the records below the leader's log start offset if this log's retention agrees.
    pub(super) fn delete_hidden_if_expired(&mut self, now_ms: i64) -> Result<(), StorageError> {
        // A tiered log has its local retention, and the tier's start.
        if self.tier().is_some() {
            return Ok(());
        }
        let Some(log) = &mut self.log else { return Ok(()) };
        match log.follow_leader_retention(self.leader_log_start_offset, now_ms) {
            // The scrubber finds such a file. The log's own retention does not need it.
            Err(error) if error.is_unreadable_file() => {}
            followed => followed?,
        }
        if log.local_start_offset() < self.leader_log_start_offset {
            mutants::mark_reached(RecoveryPath::DeletionNotFollowed);
        }
        Ok(())
    }
}

impl Partition {
    /// Forgets the previous leader's log start offset after a role change.
    pub(super) fn forget_leader_log_start(&self, state: &mut State) {
        if let Err(error) = state.delete_hidden_if_expired(now_ms()) {
            self.disks.handle_write_error(&error);
        }
        let end = std::mem::take(&mut state.leader_log_start_offset);
        let start = state.visible_start_offset().max(state.tiered_end());
        if start < end && state.replica.leader_in_epoch(-1).is_ok() {
            tracing::warn!(
                "{}: serving offsets [{start}, {end}) again: the previous leader has deleted them, \
                 but they have not expired on this broker",
                self.id
            );
        }
    }

    /// Describes the records that another replica lacks, although this one's retention keeps them.
    /// Blocks.
    pub(crate) fn describe_records_missing_elsewhere(&self) -> Option<String> {
        let state = self.lock_keeping_idle();
        let ((broker, end), log) = (state.later_log_start()?, state.log.as_ref()?);
        let (id, start) = (&self.id, log.local_start_offset());
        let other = broker.map_or("the leader".into(), |it| format!("broker {it}"));
        (!log.is_expired_below(end, now_ms()).ok()?).then(|| {
            format!("{other} lacks offsets [{start}, {end}) of {id}, which have not expired here")
        })
    }

    /// Empties the log. It adopts the leader's order at once, because it may lead before its next
    /// fetch.
    pub(super) fn reset_log_to_leader_start(
        &self,
        state: &mut State,
        leader: LeaderLogStart,
        reason: RemovalReason,
    ) -> Result<(), ReplicaError> {
        self.reset_log(state, leader.offset, reason)?;
        let applied = state.apply_ordered_deletion(leader.ordered);
        applied.map_err(|error| handle_log_error(&self.disks, error.into()))
    }

    /// Empties a log that cannot continue, because the leader has deleted all of its offsets. If
    /// this log's retention keeps some of them, its segments are retired, which needs no space.
    pub(super) fn restart_at_leader_log_start(
        &self,
        state: &mut State,
        leader: LeaderLogStart,
    ) -> Result<(), ReplicaError> {
        if state.verified_tier().is_some_and(|it| state.is_covered_by(it, &self.disks)) {
            return self.reset_log_to_leader_start(state, leader, RemovalReason::Tiered);
        }
        let log = state.log.as_mut().ok_or_else(offline_error)?;
        let failed = |error: StorageError| handle_log_error(&self.disks, error.into());
        let end_offset = log.log_end_offset();
        let is_agreed = end_offset <= leader.ordered
            || log.is_expired_below(end_offset, now_ms()).map_err(failed)?;
        if is_agreed {
            return self.reset_log_to_leader_start(state, leader, RemovalReason::LeaderLogStart);
        }
        tracing::warn!(
            "{}: the leader has deleted the offsets below {end_offset}, which have not all expired on \
             this broker; keeping them as a retired log",
            self.id
        );
        mutants::mark_reached(RecoveryPath::DeletionNotFollowed);
        log.advance_log_start_offset(leader.ordered, RemovalReason::LeaderLogStart)
            .map_err(failed)?;
        self.disks.run_offloading_if_slow(|| log.flush()).map_err(failed)?;
        self.reset_log_to_leader_start(state, leader, RemovalReason::DeletedOnlyByLeader)
    }
}
