//! Places the replicas of new partitions, by passing the brokers' racks and availability to the
//! `planner` crate.

use std::sync::Arc;

use planner::{Availability, Brokers, FORMER_REPLICATION_FACTOR, PlacementError};
use uuid::Uuid;

use crate::{
    BrokerId, ClusterImage, ConfigResource, ControlError, FULL_REPLICATION_FACTOR, FactorSource,
    Partition,
};

pub(super) const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";

/// The replication factor of a new topic for which nobody has chosen one. Brokers that are down count.
pub fn default_replication_factor(image: &ClusterImage) -> usize {
    let usable = image.brokers.keys().filter(|id| !is_cordoned(image, **id));
    usable.take(FULL_REPLICATION_FACTOR).count().max(1)
}

/// Whether a partition follows the cluster, and a running broker lacks a replica of it.
pub fn can_grow(image: &ClusterImage, partition: &Partition) -> bool {
    let is_candidate = |id: &BrokerId| {
        image.is_active(*id) && !partition.replicas.contains(id) && !is_cordoned(image, *id)
    };
    partition.follows_cluster()
        && partition.leader.is_some()
        && !partition.is_reassigning()
        && image.brokers.keys().any(is_candidate)
}

/// Places the replicas of partitions `first..count` of a topic, continuing the pattern of the
/// earlier partitions.
pub(super) fn place(
    image: &ClusterImage,
    topic_id: Uuid,
    first: usize,
    count: usize,
    (replication_factor, source): (usize, FactorSource),
) -> Result<Vec<Vec<BrokerId>>, ControlError> {
    let (high, low) = topic_id.as_u64_pair();
    let stripe = |stopping| {
        planner::stripe(&brokers(image, stopping), high ^ low, first..count, replication_factor)
    };
    // The default replication factor counts a broker that is stopping, so it may get replicas.
    let placed = stripe(Availability::Excluded).or_else(|error| match source {
        FactorSource::Cluster => stripe(Availability::Fenced),
        FactorSource::User | FactorSource::Unrecorded => Err(error),
    });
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
    brokers(image, Availability::Excluded)
}

/// `stopping` is the availability of a broker in controlled shutdown.
fn brokers(image: &ClusterImage, stopping: Availability) -> Brokers {
    let mut brokers = Brokers::default();
    for broker in image.brokers.values() {
        let availability = match (broker.fenced, broker.in_controlled_shutdown) {
            _ if is_cordoned(image, broker.id) => Availability::Excluded,
            (true, _) => Availability::Fenced,
            (false, true) => stopping,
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

/// The topics that have a partition with fewer replicas than they should, each with that number.
///
/// The metadata has no replication factor of a topic. So it is the one that a restore has recorded,
/// or else the highest among the partitions whose brokers no user has named. Unless a user has chosen
/// it, it is at least the default. A topic that is gaining replicas, or is about to, is not listed.
pub fn topics_lacking_replicas(
    image: &ClusterImage,
    is_growth_blocked: bool,
) -> impl Iterator<Item = (&Arc<str>, usize)> {
    let default = default_replication_factor(image);
    image.topics.keys().filter_map(move |topic| {
        let config = image.configs.get(&ConfigResource::Topic(topic.clone()));
        let former = config.and_then(|it| it.get(FORMER_REPLICATION_FACTOR)?.trim().parse().ok());
        let (mut fewest, mut most) = (usize::MAX, 0);
        for partition in image.partitions_of(topic) {
            if partition.is_reassigning() || !is_growth_blocked && can_grow(image, partition) {
                return None;
            } else if former.is_some() || !partition.states.is_explicit {
                let count = partition.replicas.len();
                (fewest, most) = (fewest.min(count), most.max(count));
                if partition.states.factor_source != FactorSource::User {
                    most = most.max(default);
                }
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
