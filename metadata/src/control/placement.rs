//! Places the replicas of new partitions, by passing the brokers' racks and availability to the
//! `planner` crate.

use std::sync::Arc;

use planner::{Availability, Brokers, FORMER_REPLICATION_FACTOR, PlacementError};
use uuid::Uuid;

use crate::{BrokerId, ClusterImage, ConfigResource, ControlError};

pub(super) const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";

/// Places the replicas of partitions `first..count` of a topic, continuing the pattern of the
/// earlier partitions.
pub(super) fn place(
    image: &ClusterImage,
    topic_id: Uuid,
    first: usize,
    count: usize,
    replication_factor: usize,
) -> Result<Vec<Vec<BrokerId>>, ControlError> {
    let (high, low) = topic_id.as_u64_pair();
    let placed = planner::stripe(
        &brokers_for_placement(image),
        high ^ low,
        first..count,
        replication_factor,
    );
    placed.map_err(|shortage| {
        let cordoned = image.brokers.keys().filter(|id| is_cordoned(image, **id)).count();
        let why = match shortage {
            PlacementError::TooFewBrokers { usable } if cordoned > 0 => format!(
                "The target replication factor of {replication_factor} cannot be reached because \
                 only {usable} broker(s) are available and {cordoned} are cordoned."
            ),
            PlacementError::TooFewBrokers { usable } => format!(
                "The target replication factor of {replication_factor} cannot be reached because \
                 only {usable} broker(s) are registered."
            ),
            PlacementError::AllFenced => {
                "All brokers are currently fenced or in controlled shutdown.".to_owned()
            }
        };
        ControlError::InvalidReplicationFactor(format!(
            "Unable to replicate the partition {replication_factor} time(s): {why}"
        ))
    })
}

pub(super) fn brokers_for_placement(image: &ClusterImage) -> Brokers {
    let mut brokers = Brokers::default();
    for broker in image.brokers.values() {
        let availability = match (broker.fenced, broker.in_controlled_shutdown) {
            _ if is_cordoned(image, broker.id) => Availability::Excluded,
            (true, _) => Availability::Fenced,
            (false, true) => Availability::Excluded,
            (false, false) => Availability::Available,
        };
        brokers.register(broker.id, broker.rack.as_deref(), availability);
    }
    brokers
}

/// The available brokers without a replica, in a cluster that has two replicas for each broker.
pub fn empty_brokers(image: &ClusterImage) -> Vec<BrokerId> {
    let replicas: usize = image.by_broker.values().map(|it| it.len()).sum();
    let is_empty =
        |id: &BrokerId| replicas >= 2 * image.brokers.len() && !image.by_broker.contains_key(id);
    brokers_for_placement(image).available().filter(is_empty).collect()
}

/// The available brokers without a rack, in a cluster whose other brokers have racks.
pub fn brokers_without_rack(image: &ClusterImage) -> Vec<BrokerId> {
    let brokers = brokers_for_placement(image);
    brokers.available().filter(|id| brokers.lacks_rack(*id)).collect()
}

/// The topics that have a partition with fewer replicas than they were given, each with that number.
///
/// The metadata has no replication factor of a topic. So it is the one that a restore has recorded,
/// or else the highest among the partitions whose brokers no user has named.
pub fn topics_lacking_replicas(image: &ClusterImage) -> impl Iterator<Item = (&Arc<str>, usize)> {
    image.topics.keys().filter_map(|topic| {
        let config = image.configs.get(&ConfigResource::Topic(topic.clone()));
        let former = config.and_then(|it| it.get(FORMER_REPLICATION_FACTOR)?.trim().parse().ok());
        let (mut fewest, mut most) = (usize::MAX, 0);
        for partition in image.partitions_of(topic) {
            if partition.is_reassigning() {
                return None;
            } else if former.is_some() || !partition.states.is_explicit {
                let count = partition.replicas.len();
                (fewest, most) = (fewest.min(count), most.max(count));
            }
        }
        let given = former.unwrap_or(most);
        (fewest < given).then_some((topic, given))
    })
}

/// Whether a broker must get no new replicas. Only `cordoned.log.dirs=*` counts, because the
/// controller does not know the paths of the broker's log directories.
fn is_cordoned(image: &ClusterImage, broker: BrokerId) -> bool {
    let config = image.configs.get(&ConfigResource::Broker(broker));
    config.and_then(|it| it.get(CORDONED_LOG_DIRS)).is_some_and(|it| it == "*")
}

/// Rejects new replicas on cordoned brokers.
pub(super) fn check_uncordoned(
    image: &ClusterImage,
    added: &[BrokerId],
) -> Result<(), ControlError> {
    match added.iter().find(|id| is_cordoned(image, **id)) {
        Some(id) => Err(ControlError::InvalidReplicaAssignment(format!(
            "The manual partition assignment includes broker {id}, but all its log directories \
             are cordoned."
        ))),
        None => Ok(()),
    }
}
