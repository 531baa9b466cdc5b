//! Chooses a replacement for each replica of a lost broker.

use std::collections::BTreeMap;

use planner::Brokers;

use super::{DiskUsage, Obstacle};
use crate::{BrokerId, ClusterImage, Command, Partition};

/// The maximum number of reassignments away from a lost broker that are started at once. More are
/// planned when these complete, using new disk usage reports.
const MOVES_MAX: usize = 1_000;

struct Candidate {
    id: BrokerId,
    replicas: usize,
    spare_bytes: Option<u64>,
}

/// Plans at least one reassignment away from the `lost` broker, or returns why none can start.
pub(super) fn plan(
    image: &ClusterImage,
    lost: BrokerId,
    usage: &BTreeMap<BrokerId, DiskUsage>,
) -> Result<Vec<Command>, Obstacle> {
    let (brokers, mut candidates) =
        (crate::control::placement::brokers_for_placement(image), Vec::new());
    for &id in image.brokers.keys().filter(|id| image.is_active(**id)) {
        let spare_bytes = usage.get(&id).ok_or(Obstacle::NoUsage(id))?.spare_bytes;
        // Do not plan any moves while another reassignment is copying data to this broker, because
        // the disk space that it still needs is unknown.
        if let Some(other) = image.partitions_on(id).find(|it| {
            it.adding_replicas.contains(&id) && !it.isr.contains(&id) && it.leader.is_some()
        }) {
            return Err(Obstacle::Reassigning(other.id.clone()));
        }
        if brokers.is_available(id) {
            let replicas = image.by_broker.get(&id).map_or(0, |it| it.len());
            candidates.push(Candidate { id, replicas, spare_bytes });
        }
    }
    let mut partitions: Vec<_> = image.partitions_on(lost).collect();
    // Move the partitions with the smallest ISR first, in case disk space runs out.
    partitions.sort_by_key(|it| it.isr.len());
    let mut first_obstacle = None;
    let commands = partitions.into_iter().filter_map(|partition| {
        let replicas = reported_partition_bytes(image, partition, usage).and_then(|bytes| {
            choose_replacement_and_reserve_space(&brokers, partition, lost, bytes, &mut candidates)
        });
        match replicas {
            Ok(it) => Some(Command::ReassignPartition {
                partition: partition.id.clone(),
                replicas: Some(it),
            }),
            Err(obstacle) => {
                first_obstacle.get_or_insert(obstacle);
                None
            }
        }
    });
    let commands: Vec<Command> = commands.take(MOVES_MAX).collect();
    first_obstacle.filter(|_| commands.is_empty()).map_or(Ok(commands), Err)
}

fn reported_partition_bytes(
    image: &ClusterImage,
    partition: &Partition,
    usage: &BTreeMap<BrokerId, DiskUsage>,
) -> Result<u64, Obstacle> {
    let leader = partition.leader.ok_or_else(|| Obstacle::NoLeader(partition.id.clone()))?;
    let key = image.topics.get(&partition.id.topic).map(|it| (it.id, partition.id.partition));
    key.and_then(|key| usage.get(&leader)?.sizes.get(&key).copied())
        .ok_or(Obstacle::NoUsage(leader))
}

/// Returns a partition's replicas with the lost broker replaced, and deducts its size from the
/// replacement's free space.
fn choose_replacement_and_reserve_space(
    brokers: &Brokers,
    partition: &Partition,
    lost: BrokerId,
    bytes: u64,
    candidates: &mut [Candidate],
) -> Result<Vec<BrokerId>, Obstacle> {
    if !partition.adding_replicas.is_empty() || !partition.removing_replicas.is_empty() {
        return Err(Obstacle::Reassigning(partition.id.clone()));
    }
    let with = |new| partition.replicas.iter().map(move |it| if *it == lost { new } else { *it });
    let racks_with = |new| brokers.rack_count(&Vec::from_iter(with(new)));
    let racks = racks_with(lost);
    let mut suitable = candidates
        .iter_mut()
        .filter(|it| !partition.replicas.contains(&it.id) && racks_with(it.id) >= racks)
        .peekable();
    if suitable.peek().is_none() {
        return Err(Obstacle::NoBroker(partition.id.clone()));
    }
    let chosen = suitable
        .filter(|it| it.spare_bytes >= Some(bytes))
        .min_by_key(|it| (std::cmp::Reverse(racks_with(it.id)), it.replicas))
        .ok_or_else(|| Obstacle::NoSpace(partition.id.clone()))?;
    chosen.replicas += 1;
    chosen.spare_bytes = chosen.spare_bytes.map(|it| it - bytes);
    Ok(with(chosen.id).collect())
}
