//! The reassignments that the controller starts by itself: healing, which replaces lost replicas,
//! continuous balancing, and the growth of partitions that follow the cluster, which is always on.
//!
//! ```text
//!  image --> losses --> any work? --> survey --> moves --> planner --> commands
//!              ^                        |
//!           fencing <-- the brokers' reports
//! ```
//!
//! The moves are ordinary reassignments, so they survive a controller failover, and remove a
//! replica only once its replacement is in sync. Nothing else is persisted. Each round plans from
//! the current metadata, so it also revisits the moves in progress.

mod expiry;
mod fencing;
mod losses;
mod moves;
mod options;
mod status;
mod survey;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub use planner::{
    Disk, FORMER_REPLICATION_FACTOR, PLANNER_CLIENT_ID, RELEASE_CLIENT_ID, free_space_margin,
    throttles,
};

pub use self::expiry::{ConfigExpiry, leftover_throttles};
pub use self::fencing::FencingTimes;
use self::losses::{LossTracker, LostReplica};
pub use self::moves::MovePlan;
pub use self::options::{BALANCING, ENABLE, MAINTENANCE, Options, PAUSE};
pub use self::status::{BrokerProgress, Obstacle, Status};
pub use self::survey::{DiskUsage, UsageReports, UsageSurvey};
use crate::{BrokerId, ClusterImage, Partition, TopicPartition};

/// How long to wait before planning again if the metadata has not changed, because disks have.
const HEALING_INTERVAL: Duration = Duration::from_secs(10);
const BALANCING_INTERVAL: Duration = Duration::from_secs(30);

/// What the controller knows at one moment.
#[derive(Debug)]
pub struct Observation {
    /// The options with their dynamic values.
    pub options: Options,
    pub image: ClusterImage,
    /// Every state of a partition that was committed since the previous observation.
    pub committed: Vec<Arc<Partition>>,
    /// The brokers that send heartbeats.
    pub live: BTreeSet<BrokerId>,
    /// For how long each broker has been fenced or unregistered.
    pub fenced_for: BTreeMap<BrokerId, Duration>,
    /// The result of the survey that an earlier step asked for, once it is complete.
    pub usage: Option<UsageReports>,
    /// A monotonic time.
    pub now: Duration,
}

#[derive(Debug, Default)]
pub struct Step {
    pub plan: MovePlan,
    pub status: Status,
    /// Whether the next plan needs a survey of the brokers' disks.
    pub wants_usage: bool,
    /// Whether a partition that follows the cluster must wait for another replica.
    pub is_growth_blocked: bool,
}

/// What a round was planned from. A change is a reason to plan again at once.
#[derive(Debug)]
struct Round {
    image: ClusterImage,
    due: usize,
    moving: usize,
    at: Duration,
}

/// Decides about healing and balancing during one controller epoch.
#[derive(Debug, Default)]
pub struct Healer {
    losses: LossTracker,
    /// The last round, unless it started a move.
    idle_round: Option<Round>,
    /// Whether the brokers have told this controller for how long others have been fenced.
    has_surveyed: bool,
    /// Whether the last round was paused or could add no replica, although a partition needed one.
    is_growth_blocked: bool,
    /// The replicas that the last round could not replace.
    blocked: BTreeMap<(TopicPartition, BrokerId), Obstacle>,
}

impl Healer {
    /// Takes time in proportion to the number of partitions, so keep it off the event loop.
    pub fn step(&mut self, seen: &Observation) -> Step {
        let lost = self.losses.update(seen);
        self.has_surveyed |= seen.usage.is_some();
        let step = self.plan(seen, &lost);
        self.is_growth_blocked &= self.losses.partitions_growable() > 0;
        Step { is_growth_blocked: self.is_growth_blocked, ..step }
    }

    fn plan(&mut self, seen: &Observation, lost: &[LostReplica]) -> Step {
        let Observation { options, image, now, .. } = seen;
        if let Some(status) = find_pause(seen, lost) {
            self.is_growth_blocked = true;
            return Step { status, ..Step::default() };
        }
        let due = Vec::from_iter(lost.iter().filter(|it| it.is_due()));
        let balances =
            options.is_balancing_enabled && !lost.iter().any(LostReplica::is_being_replaced);
        let moving = self.losses.partitions_moving();
        let growable = self.losses.partitions_growable();
        let round = Round { image: image.clone(), due: due.len() + growable, moving, at: *now };
        let mut step = Step::default();
        match &seen.usage {
            Some(usage) => {
                (step.plan, self.blocked) = moves::heal(image, usage, lost);
                if growable > 0 && step.plan.is_empty() {
                    step.plan = moves::grow(image, usage, moving);
                    self.is_growth_blocked = step.plan.is_empty() && moving == 0;
                }
                if balances && step.plan.is_empty() {
                    let moves_max = options.balancing_moves_max.saturating_sub(moving);
                    step.plan = moves::balance(image, usage, moves_max);
                }
                self.idle_round = step.plan.is_empty().then_some(round);
            }
            None if round.due > 0 => step.wants_usage = self.is_due(&round, HEALING_INTERVAL),
            None => {
                step.wants_usage = !self.has_surveyed && !lost.is_empty()
                    || balances
                        && moving < options.balancing_moves_max
                        && self.is_due(&round, BALANCING_INTERVAL)
            }
        }
        if options.is_enabled {
            step.status = Status::of(lost, &self.blocked);
        }
        step
    }

    fn is_due(&self, next: &Round, interval: Duration) -> bool {
        self.idle_round.as_ref().is_none_or(|last| {
            next.at - last.at >= interval
                || (last.due, last.moving) != (next.due, next.moving)
                || !last.image.brokers.ptr_eq(&next.image.brokers)
                || !last.image.configs.ptr_eq(&next.image.configs)
        })
    }
}

/// Returns the status if no move may start: during a pause, or while so many brokers are absent
/// that an outage is more likely than a loss.
fn find_pause(seen: &Observation, lost: &[LostReplica]) -> Option<Status> {
    let options = &seen.options;
    if options.is_in_maintenance || options.is_paused {
        return Some(match (options.is_enabled, options.is_in_maintenance) {
            (false, _) => Status::Off,
            (true, true) => Status::Maintenance,
            (true, false) => Status::Paused,
        });
    }
    // A broker that has only partitions without a leader adds nothing to copy, so it is not counted.
    let repairable = lost.iter().filter(|it| it.is_absent && it.partition.leader.is_some());
    let absent = BTreeSet::from_iter(repairable.map(|it| it.broker));
    let present = seen.image.brokers.values().filter(|it| !it.fenced || seen.live.contains(&it.id));
    let allowed = ((present.count() + absent.len()) * options.absent_percent_max / 100).max(1);
    (absent.len() > allowed && lost.iter().any(LostReplica::is_due))
        .then(|| Status::TooManyAbsent(Vec::from_iter(absent)))
}
