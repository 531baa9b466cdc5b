//! Checks that topics with the default replication factor gain replicas as brokers join, and says
//! which minimum ISR follows from them.

use metadata::{ClusterImage, ConfigResource, Partition};

use super::CheckerEvidence;
use crate::history::{ClientOperation, History};

/// The `min.insync.replicas` that the manual promises for a partition throughout the history.
pub fn min_isr(history: &History, image: &ClusterImage, partition: &Partition) -> usize {
    let configs = image.configs.get(&ConfigResource::Topic(partition.id.topic.clone()));
    let own = configs.and_then(|it| it.get("min.insync.replicas")?.parse().ok());
    let settled = partition.replicas.len() - partition.adding_replicas.len();
    let is_one = history.has_defaults && (settled < 3 || history.has_previous_level);
    own.unwrap_or(if is_one { 1 } else { 2 })
}

/// Describes a partition that has yet to get an in-sync replica on a late broker.
pub fn find_ungrown_partition(
    history: &History,
    image: &ClusterImage,
    evidence: &CheckerEvidence,
) -> Option<String> {
    if history.late_brokers.is_empty() || evidence.metadata_lost {
        return None;
    }
    let must_grow = |topic: &str| {
        let is_moved = |it: &ClientOperation| matches!(it, ClientOperation::Move { of, .. } if of.topic == topic);
        history.topic(topic).map_or(topic.starts_with("__"), |it| it.replicas.is_empty())
            && !history.operations().any(is_moved)
            && !evidence.beyond_the_model.contains(topic)
    };
    let factor = history.default_replication_factor();
    let is_grown = |it: &Partition| it.isr.len() >= factor && !it.is_reassigning();
    let partition =
        image.partitions.values().find(|it| !is_grown(it) && must_grow(&it.id.topic))?;
    let Partition { id, isr, adding_replicas, .. } = &**partition;
    Some(format!(
        "{id} has not grown to {factor} replicas: ISR {isr:?}, adding {adding_replicas:?}"
    ))
}
