//! Tracks the moves of one command, each with its own outcome. No I/O.
//!
//! ```text
//!  waiting --submitted--> running --no longer listed--> ended --has its replicas--> done
//!     |                      |                            |
//!     '----------------------'--- its topic is deleted ---'-----------------------> done
//! ```
//!
//! A move that cannot proceed takes no place in the window, so it blocks no other. A planned move is
//! dropped if someone else reassigns its partition while it waits, because the plan is then outdated.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::{Duration, Instant};

use util::words::plain_count_with_noun;
use uuid::Uuid;

use crate::PartitionName;
use crate::placement::Placement;
use crate::propagation::PROPAGATION_MAX;

/// The maximum number of concurrent partition reassignments. New replicas that copy whole logs slow
/// down the in-sync followers.
const MOVES_AT_ONCE: usize = 100;
/// How long a reassignment may have an obstacle before the command acts on it. It then gives up on a
/// partition that never had a leader, or replaces an adding replica that is down or offline. A
/// failover or a restart takes less time.
const GRACE: Duration = Duration::from_secs(10);
const PROBLEMS_SHOWN_MAX: usize = 20;

/// What the cluster says about one partition.
#[derive(Clone, Debug, Default)]
pub(crate) struct PartitionView {
    pub(crate) topic_id: Uuid,
    /// Its replicas, without those that a reassignment is removing.
    pub(crate) target: Vec<i32>,
    /// Its adding replicas, if a reassignment is in progress.
    pub(crate) adding: Option<Vec<i32>>,
    pub(crate) has_leader: bool,
    pub(crate) offline: Vec<i32>,
}

/// Why a move cannot proceed, or has ended without its replicas.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Problem {
    #[error("has no leader to copy from; start one of its brokers")]
    NoLeader,
    #[error("cannot be copied to broker {0}, which is not running")]
    TargetDown(i32),
    #[error(
        "cannot be copied to broker {0}, where its replica is offline; `janus status` shows why"
    )]
    TargetOffline(i32),
    #[error("is not in sync yet on {}", util::words::brokers(.0))]
    Lagging(Vec<i32>),
    #[error("was not started")]
    NotStarted,
    #[error("has other replicas, because its reassignment was cancelled or replaced")]
    Replaced,
    #[error("was rejected: {0}")]
    Rejected(String),
}

/// The error of a command whose other moves have completed.
#[derive(Debug, thiserror::Error)]
pub struct IncompleteMoves {
    total: usize,
    problems: Vec<(PartitionName, Problem)>,
    has_pending: bool,
}

impl fmt::Display for IncompleteMoves {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let total = plain_count_with_noun(self.total, "partition");
        write!(f, "{} of {total} did not move", self.problems.len())?;
        for ((topic, partition), problem) in self.problems.iter().take(PROBLEMS_SHOWN_MAX) {
            write!(f, "\n  {topic}-{partition} {problem}")?;
        }
        if let Some(more @ 1..) = self.problems.len().checked_sub(PROBLEMS_SHOWN_MAX) {
            write!(f, "\n  and {more} more")?;
        }
        if self.has_pending {
            f.write_str(
                "\na reassignment is still pending: run the command again to wait for it, or run \
                 `janus topics move --cancel`",
            )?;
        }
        Ok(())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Waiting,
    Running,
    /// The reassignment is over, but this client's broker may not show the result yet.
    Ended(Instant),
}

#[derive(Debug)]
struct Move {
    replicas: Vec<i32>,
    phase: Phase,
    adding: Vec<i32>,
    /// What keeps the reassignment from proceeding, and since when.
    obstacle: Option<(Problem, Instant)>,
    has_had_leader: bool,
    /// The topic ID and the target replicas that it was planned from, once they were seen.
    origin: Option<(Uuid, Vec<i32>)>,
}

#[derive(Debug)]
pub(crate) struct MoveWindow {
    moves: BTreeMap<PartitionName, Move>,
    failed: Vec<(PartitionName, Problem)>,
    total: usize,
    /// Whether the planner chose the replicas. Then the controller may choose others.
    is_planned: bool,
}

impl MoveWindow {
    pub(crate) fn new(moves: &[Placement], is_planned: bool) -> Self {
        let moves = BTreeMap::from_iter(moves.iter().map(|it| {
            let (replicas, phase, adding) = (it.replicas.clone(), Phase::Waiting, Vec::new());
            (
                it.name(),
                Move {
                    replicas,
                    phase,
                    adding,
                    obstacle: None,
                    has_had_leader: false,
                    origin: None,
                },
            )
        }));
        Self { total: moves.len(), moves, failed: Vec::new(), is_planned }
    }

    pub(crate) fn partitions_left(&self) -> usize {
        self.moves.len()
    }

    pub(crate) fn topics(&self) -> Vec<String> {
        BTreeSet::from_iter(self.moves.keys().map(|it| &it.0)).into_iter().cloned().collect()
    }

    fn in_phase(&self, phase: Phase) -> impl Iterator<Item = (&PartitionName, &Move)> {
        self.moves.iter().filter(move |it| it.1.phase == phase)
    }

    /// The submitted moves, with their adding replicas.
    pub(crate) fn running(&self) -> BTreeMap<PartitionName, Vec<i32>> {
        self.in_phase(Phase::Running).map(|(name, it)| (name.clone(), it.adding.clone())).collect()
    }

    pub(crate) fn has_unconfirmed_results(&self) -> bool {
        self.moves.values().any(|it| matches!(it.phase, Phase::Ended(_)))
    }

    /// Updates every move, and returns the partitions whose reassignment has just ended. `view`
    /// returns `None` for a partition that no longer exists.
    pub(crate) fn observe(
        &mut self,
        view: impl Fn(&PartitionName) -> Option<PartitionView>,
        is_down: impl Fn(i32) -> bool,
        now: Instant,
    ) -> Vec<PartitionName> {
        let mut ended = Vec::new();
        self.moves.retain(|name, it| {
            let Some(seen) = view(name) else { return false };
            let (topic_id, replicas) =
                it.origin.get_or_insert_with(|| (seen.topic_id, seen.target.clone()));
            let is_outdated =
                self.is_planned && it.phase == Phase::Waiting && *replicas != seen.target;
            if *topic_id != seen.topic_id || is_outdated {
                return false;
            }
            if it.phase == Phase::Running && seen.adding.is_none() {
                it.phase = Phase::Ended(now);
                ended.push(name.clone());
            }
            let Phase::Ended(at) = it.phase else {
                // Metadata that lacks an adding replica is older than the list of reassignments.
                let is_current = seen.adding.iter().flatten().all(|id| seen.target.contains(id));
                if it.phase == Phase::Running && self.is_planned && is_current {
                    it.replicas.clone_from(&seen.target);
                }
                it.update_obstacle(&seen, &is_down, now);
                return true;
            };
            let is_replaced = seen.target != it.replicas && now - at > PROPAGATION_MAX;
            self.failed.extend(is_replaced.then(|| (name.clone(), Problem::Replaced)));
            seen.target != it.replicas && !is_replaced
        });
        ended
    }

    /// Returns the moves to submit now. It waits until half of the window is free, because each
    /// round changes the throttles.
    pub(crate) fn take_startable(&mut self) -> Vec<Placement> {
        let copying = self.in_phase(Phase::Running).filter(|it| it.1.obstacle.is_none()).count();
        let leaderless = |it: &Move| matches!(it.obstacle, Some((Problem::NoLeader, _)));
        let mut free = if copying <= MOVES_AT_ONCE / 2 { MOVES_AT_ONCE - copying } else { 0 };
        // A partition without a leader is submitted too, so that it moves when a replica returns.
        // These have a window of their own.
        let idle = self.in_phase(Phase::Running).filter(|it| leaderless(it.1)).count();
        let mut free_without_leader = MOVES_AT_ONCE.saturating_sub(idle);
        let mut started = Vec::new();
        for ((topic, partition), it) in &mut self.moves {
            let places = if leaderless(it) { &mut free_without_leader } else { &mut free };
            if it.phase == Phase::Waiting
                && *places > 0
                && (it.obstacle.is_none() || leaderless(it))
            {
                (*places, it.phase) = (*places - 1, Phase::Running);
                let (topic, replicas) = (topic.clone(), it.replicas.clone());
                started.push(Placement { topic, partition: *partition, replicas });
            }
        }
        started
    }

    pub(crate) fn reject(&mut self, name: PartitionName, reason: String) {
        self.moves.remove(&name);
        self.failed.push((name, Problem::Rejected(reason)));
    }

    /// Returns the planned moves whose target has been unusable for too long, each with that
    /// broker. A move is returned again after the same time.
    pub(crate) fn take_lost_targets(&mut self, now: Instant) -> Vec<(Placement, i32)> {
        let mut lost = Vec::new();
        for ((topic, partition), it) in self.moves.iter_mut().filter(|_| self.is_planned) {
            if let Some((Problem::TargetDown(id) | Problem::TargetOffline(id), since)) =
                &mut it.obstacle
                && now - *since >= GRACE
            {
                let (topic, replicas) = (topic.clone(), it.replicas.clone());
                lost.push((Placement { topic, partition: *partition, replicas }, *id));
                *since = now;
            }
        }
        lost
    }

    /// The target replicas of the moves that have not been submitted.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = (&PartitionName, &[i32])> {
        self.in_phase(Phase::Waiting).map(|(name, it)| (name, &it.replicas[..]))
    }

    pub(crate) fn retarget(&mut self, planned: Placement) {
        if let Some(it) = self.moves.get_mut(&planned.name()) {
            (it.replicas, it.phase, it.obstacle) = (planned.replicas, Phase::Waiting, None);
            it.origin = None;
        }
    }

    /// Whether nothing is left that waiting could help.
    pub(crate) fn is_over(&self, now: Instant) -> bool {
        self.moves.values().all(|it| {
            !it.has_had_leader && it.obstacle.as_ref().is_some_and(|it| now - it.1 >= GRACE)
        })
    }

    /// Why the moves cannot proceed, if none can.
    pub(crate) fn obstacle_of_all(&self) -> Option<String> {
        let ((topic, partition), first) = self.moves.first_key_value()?;
        let (problem, _) = first.obstacle.as_ref()?;
        let are_all_blocked = self.moves.values().all(|it| it.obstacle.is_some());
        are_all_blocked.then(|| format!("{topic}-{partition} {problem}"))
    }

    pub(crate) fn finish(self) -> Result<(), IncompleteMoves> {
        let has_pending = self.in_phase(Phase::Running).next().is_some();
        let mut problems = self.failed;
        problems.extend(self.moves.into_iter().map(|(name, it)| match (it.obstacle, it.phase) {
            (Some((problem, _)), _) => (name, problem),
            (None, Phase::Waiting) => (name, Problem::NotStarted),
            (None, Phase::Running) if it.adding.is_empty() => (name, Problem::Lagging(it.replicas)),
            (None, Phase::Running) => (name, Problem::Lagging(it.adding)),
            (None, Phase::Ended(_)) => (name, Problem::Replaced),
        }));
        problems.sort_by_key(|it| it.1 == Problem::NotStarted);
        match problems.is_empty() {
            true => Ok(()),
            false => Err(IncompleteMoves { total: self.total, problems, has_pending }),
        }
    }
}

impl Move {
    fn update_obstacle(
        &mut self,
        seen: &PartitionView,
        is_down: impl Fn(i32) -> bool,
        now: Instant,
    ) {
        let is_new = |id: &i32| {
            !seen.target.contains(id) || seen.adding.as_ref().is_some_and(|it| it.contains(id))
        };
        self.adding = self.replicas.iter().copied().filter(is_new).collect();
        self.has_had_leader |= seen.has_leader;
        let down = self.adding.iter().find(|id| is_down(**id)).map(|id| Problem::TargetDown(*id));
        let offline = self.adding.iter().find(|id| seen.offline.contains(id));
        let problem = (!seen.has_leader)
            .then_some(Problem::NoLeader)
            .or(down)
            .or(offline.map(|id| Problem::TargetOffline(*id)));
        let known = self.obstacle.take().filter(|it| Some(&it.0) == problem.as_ref());
        self.obstacle = known.or(problem.map(|it| (it, now)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn moves(count: i32) -> Vec<Placement> {
        let to_broker_2 = |partition| Placement { topic: "t".into(), partition, replicas: vec![2] };
        (0..count).map(to_broker_2).collect()
    }

    fn on(broker: i32) -> PartitionView {
        PartitionView { target: vec![broker], has_leader: true, ..PartitionView::default() }
    }

    fn copying() -> PartitionView {
        PartitionView { adding: Some(vec![2]), ..on(2) }
    }

    #[test]
    fn a_partition_without_a_leader_blocks_no_other_and_is_named() {
        let (mut window, now) = (MoveWindow::new(&moves(151), true), Instant::now());
        let mut submitted = BTreeSet::new();
        for _ in 0..3 {
            let view = |name: &PartitionName| match (name.1, submitted.contains(&name.1)) {
                (0, false) => Some(PartitionView { has_leader: false, ..on(1) }),
                (0, true) => Some(PartitionView { has_leader: false, ..copying() }),
                (_, is_submitted) => Some(on(if is_submitted { 2 } else { 1 })),
            };
            window.observe(view, |_| false, now);
            let started = window.take_startable();
            assert!(started.iter().filter(|it| it.partition > 0).count() <= MOVES_AT_ONCE);
            submitted.extend(started.iter().map(|it| it.partition));
        }
        assert_eq!((window.is_over(now), window.is_over(now + GRACE)), (false, true));
        let error = window.finish().unwrap_err().to_string();
        assert!(
            error.starts_with("1 of 151 partitions did not move\n  t-0 has no leader"),
            "{error}"
        );
    }

    #[test]
    fn a_deleted_topic_counts_as_done_and_a_cancelled_move_does_not() {
        let (mut window, now) = (MoveWindow::new(&moves(2), false), Instant::now());
        window.observe(|_| Some(on(1)), |_| false, now);
        assert_eq!(window.take_startable().len(), 2);
        for at in [now, now + 2 * PROPAGATION_MAX] {
            window.observe(|name| (name.1 == 1).then(|| on(1)), |_| false, at);
        }
        assert_eq!(window.finish().unwrap_err().problems, [(("t".into(), 1), Problem::Replaced)]);
    }

    #[test]
    fn a_waiting_move_is_dropped_if_its_partition_was_reassigned_or_created_again() {
        let (mut window, now) = (MoveWindow::new(&moves(3), true), Instant::now());
        window.observe(|_| Some(on(1)), |_| false, now);
        let views = [on(1), on(3), PartitionView { topic_id: Uuid::from_u128(1), ..on(1) }];
        window.observe(|name| Some(views[name.1 as usize].clone()), |_| false, now);
        assert_eq!(window.take_startable(), moves(1));
    }

    #[test]
    fn only_a_planned_move_gets_another_target() {
        for is_planned in [false, true] {
            let (mut window, now) = (MoveWindow::new(&moves(1), is_planned), Instant::now());
            window.observe(|_| Some(on(1)), |_| false, now);
            window.take_startable();
            window.observe(|_| Some(copying()), |id| id == 2, now);
            assert_eq!(window.take_lost_targets(now), []);
            assert_eq!(window.take_lost_targets(now + GRACE).len(), usize::from(is_planned));
            assert!(!window.is_over(now + GRACE), "the broker may return");
            assert!(window.obstacle_of_all().unwrap().contains("broker 2, which is not running"));
        }
    }
}
