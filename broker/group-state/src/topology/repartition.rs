//! Derives the partition counts of repartition topics from the subtopologies that write them.
//!
//! Kafka visits the subtopologies in repeated passes. The first writer of a topic that has an input
//! with a known count decides: the topic gets the largest count that is known by then. So the result
//! can depend on the order of the visits. This module gets the same result, because the topics that
//! Kafka created for an application must still fit after an adoption. It visits each subtopology
//! only once, so that a long chain does not take quadratic time.

use std::collections::{BTreeMap, BTreeSet};

use super::{Subtopology, Topology};
use crate::{Name, java_hash_code};

/// The counts before copartitioning. A topic that no known count leads to is left out.
pub(super) fn partition_counts(
    topology: &Topology,
    source_partitions: impl Fn(&Name) -> i32,
) -> BTreeMap<&Name, i32> {
    let fixed = topology.repartition_topics().filter(|it| it.partitions > 0);
    let mut counts: BTreeMap<&Name, i32> = fixed.map(|it| (&it.name, it.partitions)).collect();
    let subtopologies = in_hash_map_order(topology);
    let mut readers: BTreeMap<&Name, Vec<usize>> = BTreeMap::new();
    // Pairs of a pass and a position, at which the subtopology has an input with a known count.
    let mut visits = BTreeSet::new();
    for (position, subtopology) in subtopologies.iter().enumerate() {
        let repartitioned = &subtopology.repartition_sources;
        for topic in repartitioned {
            readers.entry(&topic.name).or_default().push(position);
        }
        if !subtopology.source_topics.is_empty() || repartitioned.iter().any(|it| it.partitions > 0)
        {
            visits.insert((0_usize, position));
        }
    }
    let mut is_visited = vec![false; subtopologies.len()];
    while let Some((pass, position)) = visits.pop_first() {
        if std::mem::replace(&mut is_visited[position], true) {
            continue;
        }
        let subtopology = subtopologies[position];
        let known = subtopology.repartition_sources.iter().filter_map(|it| counts.get(&it.name));
        let sources = subtopology.source_topics.iter().map(&source_partitions);
        let count = sources.chain(known.copied()).max().expect("a visit needs a known input");
        for sink in &subtopology.repartition_sinks {
            counts.entry(sink).or_insert(count);
            for reader in readers.remove(sink).unwrap_or_default() {
                visits.insert((pass + usize::from(reader <= position), reader));
            }
        }
    }
    counts
}

/// The order in which a Java `HashMap`, keyed by their ids, returns the subtopologies.
fn in_hash_map_order(topology: &Topology) -> Vec<&Subtopology> {
    let mut subtopologies = Vec::from_iter(&topology.subtopologies);
    let buckets = (subtopologies.len() * 4).div_ceil(3).next_power_of_two().max(16);
    subtopologies.sort_by_cached_key(|it| {
        let hash = java_hash_code(&it.id).cast_unsigned();
        (hash ^ (hash >> 16)) as usize % buckets
    });
    subtopologies
}
