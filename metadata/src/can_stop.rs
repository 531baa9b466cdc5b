//! Whether a server can stop without an outage. `janus can-stop` and the servers' `/can-stop` share
//! these rules.

use std::fmt;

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
