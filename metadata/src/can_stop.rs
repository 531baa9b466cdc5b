//! Whether a server can stop without an outage. `janus can-stop` and the servers' `/can-stop` share
//! these rules.

use std::fmt;

/// How long a voter may lack committed entries and still count as in sync.
const VOTER_LAG_MAX_MS: i64 = 2_000;

/// A voter counts as unresponsive after this long without contact with the active controller. A
/// healthy voter responds several times per election timeout.
const VOTER_SILENCE_MAX_MS: i64 = 5_000;

/// Whether a raft voter can help to commit, as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoterSync {
    InSync,
    /// The voter responds to the raft leader's heartbeats, but has not replicated the committed log.
    Lagging,
    /// The voter has not responded to the raft leader recently.
    Silent,
}

impl VoterSync {
    /// Classifies the voters by their last fetch and last caught-up timestamps in a DescribeQuorum
    /// response, where -1 means not since the election. If no voter has fetched, as in ZooKeeper
    /// mode, all are in sync.
    pub fn of_voters(timestamps_ms: impl Iterator<Item = (i64, i64)> + Clone) -> Vec<Self> {
        let now_ms = timestamps_ms.clone().map(|it| it.0).max().unwrap_or(-1);
        let classify = |(fetched_ms, caught_up_ms): (i64, i64)| match now_ms {
            ..0 => Self::InSync,
            _ if now_ms.saturating_sub(fetched_ms) > VOTER_SILENCE_MAX_MS => Self::Silent,
            _ if fetched_ms.saturating_sub(caught_up_ms) > VOTER_LAG_MAX_MS => Self::Lagging,
            _ => Self::InSync,
        };
        timestamps_ms.map(classify).collect()
    }
}

/// The redundancy that a partition or the controller quorum has without one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redundancy {
    /// The replicas or voters, including the server that is to stop.
    pub members: usize,
    /// The other members that are running and in sync.
    pub remaining: usize,
    /// `min.insync.replicas` for a partition, or the majority for a quorum.
    pub required: usize,
}

/// Why a server must not stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StopBlocker {
    /// The affected partition or quorum, such as `partition orders-0`.
    pub subject: String,
    pub redundancy: Redundancy,
}

impl Redundancy {
    pub fn of_raft(voters: usize, remaining: usize) -> Self {
        Self { members: voters, remaining, required: voters / 2 + 1 }
    }

    /// The redundancy of the controllers in ZooKeeper mode, where one running controller is enough.
    pub fn of_standbys(controllers: usize, remaining: usize) -> Self {
        Self { members: controllers, remaining, required: 1 }
    }

    /// Whether the partition or quorum is too small to spare a member, even with all members in
    /// sync. Waiting for replicas to catch up then does not help.
    pub fn can_never_spare_a_member(&self) -> bool {
        self.members <= self.required
    }

    /// Returns the reason not to stop the server, if too few in-sync replicas or voters would
    /// remain. With `allow_downtime`, a partition or quorum that is too small to spare a member
    /// only needs all its other members in sync.
    pub fn stop_blocker(
        self,
        allow_downtime: bool,
        subject: impl fmt::Display,
    ) -> Option<StopBlocker> {
        let required = match allow_downtime {
            true => self.required.min(self.members.saturating_sub(1)),
            false => self.required,
        };
        (self.remaining < required)
            .then(|| StopBlocker { subject: subject.to_string(), redundancy: self })
    }
}

impl fmt::Display for StopBlocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Redundancy { members, remaining, required } = self.redundancy;
        // As for writes, min.insync.replicas is capped at the replication factor.
        let required = required.min(members);
        write!(
            f,
            "{} would have {remaining} of {members} in sync, and needs {required}",
            self.subject
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_is_in_sync_only_if_it_responds_and_keeps_up() {
        use VoterSync::{InSync, Lagging, Silent};
        let of = |timestamps: &[(i64, i64)]| VoterSync::of_voters(timestamps.iter().copied());
        assert_eq!(
            of(&[(50_000, 50_000), (49_000, 48_000), (20_000, 20_000), (-1, -1)]),
            [InSync, InSync, Silent, Silent]
        );
        assert_eq!(of(&[(50_000, 40_000), (50_000, -1)]), [Lagging; 2]);
        assert_eq!(of(&[(-1, -1); 3]), [InSync; 3]);
    }

    #[test]
    fn downtime_is_allowed_only_where_it_cannot_be_avoided() {
        for (members, remaining, required, strict, lenient) in [
            (3, 2, 2, true, true),
            (3, 1, 2, false, false),
            (1, 0, 1, false, true),
            (2, 1, 2, false, true),
            (2, 0, 2, false, false),
        ] {
            let redundancy = Redundancy { members, remaining, required };
            let can_stop = |allow| redundancy.clone().stop_blocker(allow, "it").is_none();
            assert_eq!((can_stop(false), can_stop(true)), (strict, lenient), "{redundancy:?}");
        }
    }
}
