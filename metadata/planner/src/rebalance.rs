//! Chooses the next few moves of continuous balancing.
//!
//! Unlike [`crate::balance()`], this runs unattended on sizes that keep changing. So it tolerates
//! wide differences, and each move is an improvement by itself. A move serves the first goal that
//! has one: more racks, relief for a filling disk, even bytes, even replica counts.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::layout::{Placement, ReplicaLayout};
use crate::load::AssignmentPlan;

/// Replicas leave a disk that is fuller than this.
const FILLING_PERCENT: f64 = 80.0;
/// A move fills its target up to here. The distance to [`FILLING_PERCENT`] keeps it from returning.
const TARGET_PERCENT_MAX: f64 = 75.0;
/// Two brokers are even if one has at most this much less than the other.
const TOLERANCE_PERCENT: u64 = 15;
const TOLERANCE_BYTES_MIN: u64 = 64 << 10;

/// The goals that compare two brokers.
#[derive(Clone, Copy)]
enum Goal {
    RelieveDisk,
    EvenBytes,
    EvenCounts,
}

struct Move {
    index: usize,
    source: i32,
    target: i32,
}

struct Rebalancer<'a> {
    plan: AssignmentPlan<'a>,
    /// For each available broker, the positions of its partitions that have no planned move yet.
    movable: BTreeMap<i32, Vec<usize>>,
}

/// Plans at most `moves_max` moves. `movable` has the positions of the partitions that may move.
pub fn rebalance(layout: &ReplicaLayout, movable: &[usize], moves_max: usize) -> Vec<Placement> {
    let mut by_broker = BTreeMap::from_iter(layout.brokers.available().map(|id| (id, Vec::new())));
    for &index in movable {
        for id in &layout.partitions[index].replicas {
            by_broker.entry(*id).and_modify(|it: &mut Vec<usize>| it.push(index));
        }
    }
    let mut rebalancer = Rebalancer { plan: AssignmentPlan::of(layout), movable: by_broker };
    for _ in 0..moves_max {
        let Some(Move { index, source, target }) = rebalancer.next_move() else { break };
        rebalancer.plan.move_replica(index, source, target);
        rebalancer.plan.even_out_preferred_leader(index);
        for id in &layout.partitions[index].replicas {
            rebalancer.movable.entry(*id).and_modify(|it| it.retain(|it| *it != index));
        }
    }
    rebalancer.plan.finish()
}

impl Rebalancer<'_> {
    fn next_move(&self) -> Option<Move> {
        let goals = [Goal::RelieveDisk, Goal::EvenBytes, Goal::EvenCounts];
        self.move_to_gain_a_rack().or_else(|| goals.into_iter().find_map(|it| self.move_for(it)))
    }

    fn move_to_gain_a_rack(&self) -> Option<Move> {
        let plan = &self.plan;
        if plan.brokers.rack_count(&Vec::from_iter(self.movable.keys().copied())) < 2 {
            return None;
        }
        self.by_bytes_descending().into_iter().find_map(|source| {
            self.movable[&source].iter().find_map(|&index| {
                if !plan.shares_rack_with_other_replica(index, source, source) {
                    return None;
                }
                let targets = plan.eligible_target_brokers(index, source).filter(|id| {
                    !plan.shares_rack_with_other_replica(index, source, *id)
                        && self.has_room(source, *id, plan.size(index))
                });
                let target = plan.best_target_among(index, source, targets)?;
                Some(Move { index, source, target })
            })
        })
    }

    fn by_bytes_descending(&self) -> Vec<i32> {
        let mut ids = Vec::from_iter(self.movable.keys().copied());
        ids.sort_by_key(|id| Reverse(self.plan.broker_total(*id).bytes));
        ids
    }

    /// Tries the most loaded source first, and for it the least loaded target.
    fn move_for(&self, goal: Goal) -> Option<Move> {
        let mut ids = self.by_bytes_descending();
        match goal {
            Goal::RelieveDisk => {
                let fill = |id: &i32| self.plan.fill_percent(*id, 0).unwrap_or(0.0);
                ids.sort_by(|a, b| fill(b).total_cmp(&fill(a)));
            }
            Goal::EvenBytes => {}
            Goal::EvenCounts => ids.sort_by_key(|id| Reverse(self.plan.broker_total(*id).replicas)),
        }
        let pairs = ids.iter().flat_map(|a| ids.iter().rev().map(move |b| (*a, *b)));
        let mut uneven = pairs.filter(|(source, target)| self.is_uneven(goal, *source, *target));
        uneven.find_map(|(source, target)| {
            let index = self.best_partition(goal, source, target)?;
            Some(Move { index, source, target })
        })
    }

    fn is_uneven(&self, goal: Goal, source: i32, target: i32) -> bool {
        let (from, to) = (self.plan.broker_total(source), self.plan.broker_total(target));
        match goal {
            Goal::RelieveDisk => {
                self.plan.fill_percent(source, 0).is_some_and(|it| it > FILLING_PERCENT)
                    && self.stays_roomy(target, 0)
            }
            Goal::EvenBytes => exceeds(from.bytes, to.bytes, TOLERANCE_BYTES_MIN),
            Goal::EvenCounts => exceeds(from.replicas as u64, to.replicas as u64, 1),
        }
    }

    /// Prefers a topic of which `source` has more replicas, and then the most useful size. To even
    /// out brokers, the topic of which `target` has the smallest share is first, so that each has one.
    fn best_partition(&self, goal: Goal, source: i32, target: i32) -> Option<usize> {
        let plan = &self.plan;
        let (from, to) = (plan.broker_total(source).bytes, plan.broker_total(target).bytes);
        let gap = from.saturating_sub(to);
        let others = self.movable.keys().filter(|id| ![source, target].contains(id));
        let others = others.map(|id| plan.broker_total(*id).bytes);
        let (least, most) = (others.clone().min(), others.max());
        let is_even_after = |size: u64| {
            let after = [from - size, to + size].into_iter().chain(least).chain(most);
            let (least, most) = (after.clone().min().unwrap_or(0), after.max().unwrap_or(0));
            !exceeds(most, least, TOLERANCE_BYTES_MIN)
        };
        let helps = |size: u64| match goal {
            Goal::RelieveDisk => size > 0 && self.stays_roomy(target, size),
            Goal::EvenBytes => (1..=gap / 4 * 3).contains(&size),
            Goal::EvenCounts => size <= gap || is_even_after(size),
        };
        let ideal_bytes = match goal {
            Goal::RelieveDisk => plan.bytes_above(source, TARGET_PERCENT_MAX),
            Goal::EvenBytes => gap / 2,
            Goal::EvenCounts => 0,
        };
        let candidates = self.movable[&source].iter().copied().filter(|index| {
            let size = plan.size(*index);
            helps(size)
                && self.has_room(source, target, size)
                && plan.can_move(*index, source, target)
        });
        candidates.min_by_key(|index| {
            let in_topic = |id| plan.topic_load(*index, id).replicas;
            let surplus = in_topic(source).saturating_sub(in_topic(target)).min(2);
            let share_percent = match goal {
                Goal::EvenBytes | Goal::EvenCounts if surplus == 2 => {
                    in_topic(target) * 100 / in_topic(source)
                }
                _ => 0,
            };
            (Reverse(surplus), share_percent, plan.size(*index).abs_diff(ideal_bytes))
        })
    }

    fn stays_roomy(&self, broker: i32, bytes: u64) -> bool {
        self.plan.fill_percent(broker, bytes).is_none_or(|it| it <= TARGET_PERCENT_MAX)
    }

    /// Whether `target` may take `bytes` from `source`. A full disk may if it ends up no fuller than
    /// the source's, as when both brokers use the same file system.
    fn has_room(&self, source: i32, target: i32, bytes: u64) -> bool {
        let fills = self.plan.fill_percent(source, 0).zip(self.plan.fill_percent(target, bytes));
        self.stays_roomy(target, bytes) || fills.is_some_and(|(from, to)| to <= from + 1.0)
    }
}

fn exceeds(more: u64, less: u64, tolerance_min: u64) -> bool {
    more.saturating_sub(less) > (more.saturating_mul(TOLERANCE_PERCENT) / 100).max(tolerance_min)
}
