//! Plans reassignments that balance a cluster. The goals, in order of priority, are an even spread
//! of: racks, each topic's replicas, bytes, all replicas, and preferred leaders. No step worsens a
//! higher-priority goal. Every step reduces the variance for its own goal, so each loop terminates.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use crate::layout::{Placement, ReplicaLayout};
use crate::leaders;
use crate::load::AssignmentPlan;

/// The tolerance for data balance, as a divisor of the mean bytes per broker. A broker is balanced
/// if it is within 1/25 (4 %) of the mean, so balanced brokers differ by less than 10 %.
const TOLERANCE_DIVISOR: u64 = 25;
const TOLERANCE_BYTES_MIN: u64 = 64 << 10;
/// The maximum number of searches for replicas to swap, each of which reads the whole assignment.
const SWAP_SEARCHES_MAX: usize = 500;

/// Plans the reassignments that balance a cluster. Replicas on unavailable brokers do not move.
pub fn balance(layout: &ReplicaLayout) -> Vec<Placement> {
    let (brokers, mut load) = (&layout.brokers, AssignmentPlan::of(layout));
    move_replicas(&mut load, target_to_spread_topic);
    let bytes: u64 = brokers.available().map(|id| load.broker_total(id).bytes).sum();
    let mean = bytes / brokers.available().count().max(1) as u64;
    let tolerance = (mean / TOLERANCE_DIVISOR).max(TOLERANCE_BYTES_MIN);
    let even = mean.saturating_sub(tolerance)..=mean + tolerance;
    let mut searches = SWAP_SEARCHES_MAX;
    loop {
        // First move only replicas that are at most half the size difference between the two
        // brokers. Such moves cannot reverse the imbalance, which keeps the amount of copied data
        // low.
        for divisor in [2, 1] {
            move_replicas(&mut load, |load, index, source| {
                target_to_balance_bytes(load, index, source, &even, divisor)
            });
        }
        if !swap_one_replica_pair(&mut load, &even, &mut searches) {
            break;
        }
    }
    move_replicas(&mut load, |load, index, source| {
        target_to_balance_counts(load, index, source, &even)
    });
    leaders::even_out(&mut load, &Vec::from_iter(0..layout.partitions.len()), usize::MAX);
    load.finish()
}

/// Moves each replica to the broker that `choose(load, partition, current_broker)` returns, and
/// repeats until no replica moves.
fn move_replicas(
    load: &mut AssignmentPlan<'_>,
    choose: impl Fn(&AssignmentPlan<'_>, usize, i32) -> Option<i32>,
) {
    let (indexes, mut moved) = (load.partitions_largest_first(), true);
    while std::mem::take(&mut moved) {
        for &index in &indexes {
            let mut sources = load.replicas(index).to_vec();
            sources.retain(|id| load.brokers.is_available(*id));
            sources.sort_by_key(|id| std::cmp::Reverse(load.broker_total(*id).bytes));
            for source in sources {
                if let Some(target) = choose(load, index, source) {
                    load.move_replica(index, source, target);
                    moved = true;
                }
            }
        }
    }
}

fn target_to_spread_topic(load: &AssignmentPlan<'_>, index: usize, source: i32) -> Option<i32> {
    let replicas = |id| load.topic_load(index, id).replicas;
    load.best_target(index, source).filter(|target| {
        let gains_rack = load.shares_rack_with_other_replica(index, source, source)
            && !load.shares_rack_with_other_replica(index, source, *target);
        gains_rack || replicas(source) > replicas(*target) + 1
    })
}

/// Returns the brokers that can take over `source`'s replica of partition `index`. Only brokers
/// with fewer replicas of that topic than `source` qualify, so the move cannot unbalance the topic.
fn targets_with_fewer_topic_replicas(
    load: &AssignmentPlan<'_>,
    index: usize,
    source: i32,
) -> impl Iterator<Item = i32> {
    let replicas = move |id| load.topic_load(index, id).replicas;
    load.eligible_target_brokers(index, source).filter(move |id| replicas(*id) < replicas(source))
}

/// Returns how many more bytes broker `source` holds than broker `target`. Returns `None` unless
/// `source` is above the balanced range `even`, or `target` is below it.
fn bytes_gap_if_unbalanced(
    load: &AssignmentPlan<'_>,
    source: i32,
    target: i32,
    even: &RangeInclusive<u64>,
) -> Option<u64> {
    let (more, fewer) = (load.broker_total(source).bytes, load.broker_total(target).bytes);
    more.checked_sub(fewer).filter(|_| more > *even.end() || fewer < *even.start())
}

fn target_to_balance_bytes(
    load: &AssignmentPlan<'_>,
    index: usize,
    source: i32,
    even: &RangeInclusive<u64>,
    divisor: u64,
) -> Option<i32> {
    let target = targets_with_fewer_topic_replicas(load, index, source)
        .min_by_key(|id| load.broker_total(*id).bytes)?;
    (1..bytes_gap_if_unbalanced(load, source, target, even)? / divisor)
        .contains(&load.size(index))
        .then_some(target)
}

fn target_to_balance_counts(
    load: &AssignmentPlan<'_>,
    index: usize,
    source: i32,
    even: &RangeInclusive<u64>,
) -> Option<i32> {
    let (size, from) = (load.size(index), load.broker_total(source));
    let targets = targets_with_fewer_topic_replicas(load, index, source).filter(|id| {
        let to = load.broker_total(*id);
        let stays_even = [from.bytes - size, to.bytes + size].iter().all(|it| even.contains(it));
        from.replicas > to.replicas + 1 && (size == 0 || stays_even)
    });
    targets.min_by_key(|id| load.broker_total(*id).replicas)
}

/// Swaps a large and a small replica of one topic between two brokers, trying the brokers with the
/// largest difference in bytes first. Returns whether it found a swap.
fn swap_one_replica_pair(
    load: &mut AssignmentPlan<'_>,
    even: &RangeInclusive<u64>,
    searches: &mut usize,
) -> bool {
    let brokers = load.brokers;
    let ids = move || brokers.available();
    let pairs = ids().flat_map(|source| ids().map(move |target| (source, target)));
    let pairs: BTreeSet<(u64, i32, i32)> = pairs
        .filter_map(|(source, target)| {
            Some((bytes_gap_if_unbalanced(load, source, target, even)?, source, target))
        })
        .collect();
    for (excess, source, target) in pairs.into_iter().rev().take(*searches) {
        *searches -= 1;
        if let Some((larger, smaller)) = find_swap(load, source, target, excess) {
            load.move_replica(larger, source, target);
            load.move_replica(smaller, target, source);
            return true;
        }
    }
    false
}

/// Picks a partition on `source` and a smaller one of the same topic on `target` to swap. `source`
/// has `excess` more bytes than `target`, so the best pair differs in size by half of that.
fn find_swap(
    load: &AssignmentPlan<'_>,
    source: i32,
    target: i32,
    excess: u64,
) -> Option<(usize, usize)> {
    let indexes = load.partitions_largest_first();
    let movable = |from: i32, to: i32| {
        let held = indexes.iter().copied().filter(move |it| load.replicas(*it).contains(&from));
        held.filter(move |it| load.can_move(*it, from, to))
    };
    let offered: BTreeMap<(&str, u64), usize> =
        movable(target, source).map(|it| ((load.topic(it), load.size(it)), it)).collect();
    let swaps = movable(source, target).flat_map(|larger| {
        let ideal = (load.topic(larger), load.size(larger).saturating_sub(excess / 2));
        let nearest = [offered.range(..ideal).next_back(), offered.range(ideal..).next()];
        nearest.into_iter().flatten().filter_map(move |((topic, size), smaller)| {
            let difference = load.size(larger).checked_sub(*size)?;
            let helps = *topic == load.topic(larger) && (1..excess).contains(&difference);
            helps.then_some((difference.abs_diff(excess / 2), larger, *smaller))
        })
    });
    swaps.min().map(|(_, larger, smaller)| (larger, smaller))
}
