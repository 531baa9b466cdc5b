//! Initializes a new cluster's metadata, and completes changes that a controller failover
//! interrupted.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::election::{ElectionRules, edit_partition_and_elect};
use super::state::CommandContext;
use super::{CommandResult, mirror};
use crate::{Cluster, Config, ConfigResource, ControlError, Record, Topic, TopicPartition};

/// Records the cluster id.
pub(super) fn form_cluster(state: CommandContext<'_>, cluster_id: &str) -> CommandResult {
    match state.image.cluster_id.as_deref() {
        Some(id) if id == cluster_id => return Ok(Vec::new()),
        Some(id) => {
            let reason = format!("this is cluster {id}, not {cluster_id}");
            return Err(ControlError::InvalidRequest(reason));
        }
        None => {}
    }
    config::directory::ClusterId::parse(cluster_id).map_err(ControlError::InvalidRequest)?;
    Ok(vec![Record::Cluster(Cluster { id: cluster_id.to_string() })])
}

/// Completes the interrupted changes of the previous controller. Removes partitions and
/// configurations whose topic does not exist, updates the partition count of topics with new
/// partitions, completes promotions, and elects leaders for leaderless partitions where possible.
pub(super) fn complete_interrupted_changes(state: CommandContext<'_>) -> Vec<Record> {
    let mirrors = state.image.mirrored_topics();
    let mut records =
        Vec::from_iter(mirrors.flat_map(|it| mirror::raised_leader_epochs(state.image, it)));
    // The elections must start from the raised epochs.
    let mut image = state.image.clone();
    records.iter().for_each(|it| image.apply(it));
    records.extend(complete_topic_changes(CommandContext { image: &image, ..state }));
    records
}

fn complete_topic_changes(state: CommandContext<'_>) -> Vec<Record> {
    let mut records: Vec<Record> =
        topics_with_orphaned_partitions(state).map(Record::TopicRemoved).collect();
    for resource in state.image.configs.keys() {
        if let ConfigResource::Topic(name) = resource
            && !state.image.topics.contains_key(name)
            && !records.contains(&Record::TopicRemoved(name.clone()))
        {
            let (resource, values) = (resource.clone(), BTreeMap::new());
            records.push(Record::Config(Config { resource, values }));
        }
    }
    for topic in state.image.topics.values() {
        let next = state.image.partition(&topic.name, topic.partitions);
        if next.is_some() {
            let partitions = contiguous_partition_count(state, topic);
            records.push(Record::Topic(Topic { partitions, ..Topic::clone(topic) }));
        }
    }
    // Metadata that was just imported from Kafka has no registered brokers, so its leaders and ISRs
    // refer to stopped brokers. Remove those brokers from the ISR, but keep them eligible to lead.
    if state.image.brokers.is_empty() {
        let adopted = state.image.partitions.values();
        let adopted = adopted.filter(|it| state.image.topics.contains_key(&it.id.topic));
        let stopped = adopted.filter(|it| it.leader.is_some() || it.isr.len() > 1);
        let stopped = stopped.filter_map(|it| {
            edit_partition_and_elect(it, ElectionRules::new(state), |after| after.isr.clear())
        });
        records.extend(stopped.map(Record::from));
        return records;
    }
    let leaderless = state.image.leaderless.iter().filter_map(|id| state.image.partitions.get(id));
    let led = leaderless
        .filter(|it| state.image.topics.contains_key(&it.id.topic))
        .filter_map(|it| edit_partition_and_elect(it, ElectionRules::new(state), |_| {}));
    records.extend(led.map(Record::from));
    records
}

/// The names of topics that have partitions but no topic record. It visits one partition per topic,
/// not all partitions.
fn topics_with_orphaned_partitions<'a>(
    state: CommandContext<'a>,
) -> impl Iterator<Item = Arc<str>> + use<'a> {
    let mut next = TopicPartition { topic: "".into(), partition: 0 };
    std::iter::from_fn(move || {
        loop {
            let (id, _) = state.image.partitions.range(next.clone()..).next()?;
            next = TopicPartition { topic: id.topic.clone(), partition: i32::MAX };
            if !state.image.topics.contains_key(&id.topic) {
                return Some(id.topic.clone());
            }
        }
    })
}

fn contiguous_partition_count(state: CommandContext<'_>, topic: &Topic) -> i32 {
    let mut count = topic.partitions;
    while state.image.partition(&topic.name, count).is_some() {
        count += 1;
    }
    count
}
