//! Decides whether a follower may truncate the records that its leader lacks.
//!
//! If it may not, the follower halts: it fetches nothing more in this leader epoch. After an
//! unclean election, or with an operator's consent, the broker then copies the records to a
//! separate log that is not served (a "stray"), truncates, and resumes.

use mutants::Mutant;

/// The state of a follower's log that the truncation decision depends on.
#[derive(Clone, Copy, Debug)]
pub struct FollowerLog {
    pub start_offset: i64,
    pub end_offset: i64,
    pub high_watermark: i64,
    /// The leader epoch of the last record.
    pub last_epoch: Option<i32>,
    pub is_compacted: bool,
}

impl FollowerLog {
    /// Whether compaction may explain a reported divergence. If compaction removed all records of
    /// an epoch before the leader replicated them, the leader does not know that epoch, although it
    /// lacks no data. `leader_end_offset` is where the last common epoch ends in the leader's log.
    fn may_differ_by_compaction(&self, leader_end_offset: i64) -> bool {
        self.is_compacted && leader_end_offset >= self.high_watermark
    }
}

/// Describes why a follower has stopped fetching: the follower has records from `offset` on that
/// may be committed, but the leader of `leader_epoch` lacks them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerHalt {
    pub leader_epoch: i32,
    pub offset: i64,
    /// Whether the follower recovers without an operator: it copies the diverging records to a
    /// stray, truncates, and resumes fetching. True if there is no evidence that the leader lacks a
    /// committed record.
    pub resumes: bool,
}

/// Checks whether acting on a Fetch response could make a follower delete committed records. Each
/// check returns the offset at which the follower must halt, or `None` to proceed.
#[derive(Debug, Default)]
pub struct TruncationGuard {
    unclean_epoch: Option<i32>,
    /// Whether an election has compared this log with the others since the follower halted.
    pub was_compared: bool,
}

impl TruncationGuard {
    pub fn note_unclean_election(&mut self, leader_epoch: i32) {
        self.unclean_epoch = self.unclean_epoch.max(Some(leader_epoch));
    }

    pub fn unclean_epoch(&self) -> Option<i32> {
        self.unclean_epoch
    }

    /// Whether there was an unclean election since the last record of the log was written.
    pub fn missed_unclean_election(&self, log: &FollowerLog) -> bool {
        self.unclean_epoch > log.last_epoch
    }

    /// Returns the offset at which the follower must halt, or `None` if it may truncate at
    /// `offset`.
    fn halt_offset_on_divergence(&self, log: &FollowerLog, offset: i64) -> Option<i64> {
        let may_be_committed = offset < log.high_watermark || self.missed_unclean_election(log);
        halt_offset_if_below_log_end(log, offset).filter(|_| may_be_committed)
    }

    /// Decides whether the follower halts instead of truncating when a Fetch response has a
    /// diverging epoch. The logs diverge at `offset`, and the last common epoch ends at
    /// `leader_end_offset` on the leader.
    pub fn halt_on_diverging_epoch(
        &self,
        log: &FollowerLog,
        leader_epoch: i32,
        offset: i64,
        leader_end_offset: i64,
    ) -> Option<FollowerHalt> {
        let halt = self.halt_on_conflicting_records(log, leader_epoch, offset)?;
        let resumes = halt.resumes || log.may_differ_by_compaction(leader_end_offset);
        Some(FollowerHalt { resumes, ..halt })
    }

    /// Decides whether the follower halts instead of truncating, when the leader lacks the
    /// follower's records from `offset` on.
    pub fn halt_on_conflicting_records(
        &self,
        log: &FollowerLog,
        leader_epoch: i32,
        offset: i64,
    ) -> Option<FollowerHalt> {
        let offset = self.halt_offset_on_divergence(log, offset)?;
        Some(FollowerHalt { leader_epoch, offset, resumes: false })
    }

    /// Handles OFFSET_OUT_OF_RANGE. Returns the offset at which the follower must halt, or `None`
    /// if it may discard its log and restart at `leader_start_offset`.
    pub fn halt_offset_on_out_of_range(
        &self,
        log: &FollowerLog,
        leader_start_offset: i64,
    ) -> Option<i64> {
        // Discard the log only if it ends below the leader's log start offset. OFFSET_OUT_OF_RANGE
        // can also mean that the leader was elected from outdated metadata and lacks this log's
        // last epoch.
        let is_behind = log.end_offset < leader_start_offset;
        let has_expired = is_behind && !self.missed_unclean_election(log);
        halt_offset_if_below_log_end(log, log.start_offset).filter(|_| !has_expired)
    }
}

fn halt_offset_if_below_log_end(log: &FollowerLog, offset: i64) -> Option<i64> {
    (offset < log.end_offset && !mutants::active(Mutant::TruncateCommitted)).then_some(offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: FollowerLog = FollowerLog {
        start_offset: 5,
        end_offset: 110,
        high_watermark: 100,
        last_epoch: Some(3),
        is_compacted: false,
    };

    #[test]
    fn a_follower_halts_below_its_high_watermark() {
        let guard = TruncationGuard::default();
        assert_eq!(guard.halt_offset_on_divergence(&LOG, 100), None);
        assert_eq!(guard.halt_offset_on_divergence(&LOG, 99), Some(99));
        assert!(!LOG.may_differ_by_compaction(120));
        let compacted = FollowerLog { is_compacted: true, ..LOG };
        assert!(compacted.may_differ_by_compaction(120) && !compacted.may_differ_by_compaction(10));
        assert_eq!(guard.halt_offset_on_divergence(&compacted, 10), Some(10));
    }

    #[test]
    fn after_an_unclean_election_the_whole_suffix_may_be_committed() {
        let mut guard = TruncationGuard::default();
        guard.note_unclean_election(3);
        assert_eq!(guard.halt_offset_on_divergence(&LOG, 105), None);
        guard.note_unclean_election(4);
        assert_eq!(guard.halt_offset_on_divergence(&LOG, 105), Some(105));
        assert_eq!(guard.halt_offset_on_divergence(&LOG, 110), None);
    }

    #[test]
    fn a_follower_starts_over_only_if_its_records_have_expired() {
        let guard = TruncationGuard::default();
        assert_eq!(guard.halt_offset_on_out_of_range(&LOG, 111), None);
        assert_eq!(guard.halt_offset_on_out_of_range(&LOG, 0), Some(5));
    }
}
