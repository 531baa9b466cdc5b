//! Tracks when each member of the quorum last had the committed log, as Kafka's
//! `lastCaughtUpTimestamp` does. A member that responds may still be unable to store entries.

use std::collections::BTreeMap;

use tokio::time::Instant;

use crate::types::NodeKey;

#[derive(Debug, Default)]
pub(crate) struct CatchUpTimes(BTreeMap<NodeKey, Progress>);

#[derive(Clone, Copy, Debug)]
struct Progress {
    matched: Option<u64>,
    caught_up_at: Option<Instant>,
    /// The raft commit index that the member must replicate next, and when the leader recorded it.
    /// `None` while the member is caught up.
    goal: Option<(Option<u64>, Instant)>,
}

impl CatchUpTimes {
    /// Records the last index that each member has stored. Forgets all other members. Returns
    /// those whose log has become shorter.
    pub(crate) fn update(
        &mut self,
        members: impl Iterator<Item = (NodeKey, Option<u64>)>,
        committed: Option<u64>,
        now: Instant,
    ) -> Vec<NodeKey> {
        let mut reverted = Vec::new();
        let progress = |(key, matched): (NodeKey, Option<u64>)| {
            reverted.extend(self.0.get(&key).filter(|it| it.matched > matched).map(|_| key));
            let before =
                self.0.get(&key).filter(|it| it.matched.is_some() && it.matched <= matched);
            let behind = Some((committed, now));
            let (caught_up_at, goal) = match before.map(|it| (it.caught_up_at, it.goal)) {
                _ if committed.is_some() && matched >= committed => (Some(now), None),
                None => (None, behind),
                Some((_, None)) => (Some(now), behind),
                Some((Some(_), Some((index, since)))) if matched >= index => (Some(since), behind),
                Some(unchanged) => unchanged,
            };
            (key, Progress { matched, caught_up_at, goal })
        };
        self.0 = members.map(progress).collect();
        reverted
    }

    /// `None` if the member has not caught up under this leader, or has lost entries since.
    pub(crate) fn caught_up_at(&self, member: NodeKey, now: Instant) -> Option<Instant> {
        let progress = self.0.get(&member)?;
        progress.goal.map_or(Some(now), |_| progress.caught_up_at)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Applies one (matched, committed) pair a second. Returns the lag in seconds after each.
    fn lags(steps: &[(u64, u64)]) -> Vec<Option<u64>> {
        let (member, start) = (NodeKey { id: 2, directory_id: uuid::Uuid::nil() }, Instant::now());
        let mut times = CatchUpTimes::default();
        let lag = |((matched, committed), second): (&(u64, u64), u64)| {
            let now = start + Duration::from_secs(second);
            times.update([(member, Some(*matched))].into_iter(), Some(*committed), now);
            times.caught_up_at(member, now).map(|at| (now - at).as_secs())
        };
        steps.iter().zip(0..).map(lag).collect()
    }

    #[test]
    fn a_member_that_is_always_one_entry_behind_keeps_up() {
        assert_eq!(lags(&[(5, 5), (5, 6), (6, 7), (7, 8)]), [0, 0, 1, 1].map(Some));
    }

    #[test]
    fn a_member_that_stores_nothing_falls_behind() {
        assert_eq!(lags(&[(5, 5), (5, 6), (5, 6), (5, 7), (7, 7)]), [0, 0, 1, 2, 0].map(Some));
    }

    #[test]
    fn a_member_that_has_lost_entries_must_catch_up_again() {
        assert_eq!(lags(&[(9, 9), (2, 9), (8, 9), (9, 9)]), [Some(0), None, None, Some(0)]);
    }
}
