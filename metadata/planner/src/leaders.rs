//! Evens out the preferred leaders of each topic, by reordering replicas. That copies nothing.

use std::collections::{BTreeMap, VecDeque};

use crate::layout::{Placement, ReplicaLayout};
use crate::load::AssignmentPlan;

/// The maximum number of chains of one topic in a plan. Each search reads all its partitions.
const CHAINS_MAX: usize = 100;

/// Plans at most `changes_max` new replica orders. `movable` has the ascending positions of the
/// partitions that may change.
pub fn even_out_leaders(
    layout: &ReplicaLayout,
    movable: &[usize],
    changes_max: usize,
) -> Vec<Placement> {
    let mut plan = AssignmentPlan::of(layout);
    even_out(&mut plan, movable, changes_max);
    plan.finish()
}

pub(super) fn even_out(plan: &mut AssignmentPlan<'_>, movable: &[usize], mut changes_left: usize) {
    let topics = Vec::from_iter(movable.chunk_by(|a, b| plan.topic(*a) == plan.topic(*b)));
    let mut chains_left = vec![CHAINS_MAX; topics.len()];
    let mut has_changed = true;
    while std::mem::take(&mut has_changed) {
        for &index in movable {
            if changes_left > 0 && plan.even_out_preferred_leader(index) {
                (changes_left, has_changed) = (changes_left - 1, true);
            }
        }
        if has_changed {
            continue;
        }
        for (partitions, left) in topics.iter().zip(&mut chains_left).filter(|it| *it.1 > 0) {
            let chain = find_chain(plan, partitions).filter(|it| it.len() <= changes_left);
            *left = if chain.is_some() { *left - 1 } else { 0 };
            for (index, position) in chain.unwrap_or_default() {
                plan.prefer_leader(index, position);
                (changes_left, has_changed) = (changes_left - 1, true);
            }
        }
    }
}

/// Finds partitions of one topic that pass a leadership on from broker to broker, until it reaches
/// one that has at least two fewer than the first. Returns each with its new leader's position.
fn find_chain(plan: &AssignmentPlan<'_>, partitions: &[usize]) -> Option<Vec<(usize, usize)>> {
    let mut led: BTreeMap<i32, Vec<usize>> = BTreeMap::new();
    for &index in partitions {
        if let Some(leader) = plan.replicas(index).first() {
            led.entry(*leader).or_default().push(index);
        }
    }
    let leaders = |id: i32| plan.topic_load(partitions[0], id).leaders;
    let mut sources = Vec::from_iter(led.keys().copied());
    sources.sort_by_key(|id| std::cmp::Reverse(leaders(*id)));
    // A broker that a fuller source has reached without success cannot help an emptier one.
    let mut reached_by: BTreeMap<i32, Option<(usize, usize)>> = BTreeMap::new();
    for source in sources {
        if reached_by.contains_key(&source) {
            continue;
        }
        reached_by.insert(source, None);
        let mut queue = VecDeque::from([source]);
        while let Some(broker) = queue.pop_front() {
            if leaders(source) > leaders(broker) + 1 {
                let previous = |step: &(usize, usize)| reached_by[&plan.replicas(step.0)[0]];
                return Some(std::iter::successors(reached_by[&broker], previous).collect());
            }
            for &index in led.get(&broker).into_iter().flatten() {
                for (position, &id) in plan.replicas(index).iter().enumerate() {
                    if plan.brokers.is_available(id) && !reached_by.contains_key(&id) {
                        reached_by.insert(id, Some((index, position)));
                        queue.push_back(id);
                    }
                }
            }
        }
    }
    None
}
