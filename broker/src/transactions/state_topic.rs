//! The `__transaction_state` topic: whether transactions are enabled, the topic's creation
//! settings, and the mapping of transactional ids to its partitions.

use std::collections::BTreeMap;

use config::{Setting, Settings, setting};
use metadata::features::TRANSACTIONS;
use metadata::{ClusterImage, Partition, TRANSACTION_STATE_TOPIC};

/// Whether the cluster's feature level enables transactions. At a lower level, a broker may be
/// downgraded to a release that would expose aborted records to every consumer.
pub fn are_transactions_enabled(image: &ClusterImage) -> bool {
    image.janus_version() >= TRANSACTIONS
}

/// The partition whose leader coordinates a transactional id; `None` before the topic exists.
pub fn state_partition<'a>(image: &'a ClusterImage, id: &str) -> Option<&'a Partition> {
    let topic = image.topics.get(TRANSACTION_STATE_TOPIC)?;
    image.partition(&topic.name, group_state::partition_for(id, topic.partitions)).map(|it| &**it)
}

/// Returns the partition count, replication factor and configs for creating `__transaction_state`.
pub fn state_topic_spec(settings: &Settings) -> (i32, i16, BTreeMap<String, String>) {
    // Cap the default replication factor at `offsets.topic.replication.factor`, and the default
    // minimum ISR at the resulting factor. A small cluster that was set up without transactions
    // usually lowers only the offsets topic's setting.
    let capped = |key: Setting<i32>, cap: i32| {
        if settings.is_set(key) { settings.get(key) } else { settings.get(key).min(cap) }
    };
    let factor = capped(
        setting!("transaction.state.log.replication.factor"),
        settings.get(setting!("offsets.topic.replication.factor")),
    );
    let configs = [
        ("cleanup.policy", "compact".to_owned()),
        ("compression.type", "uncompressed".to_owned()),
        (
            "min.insync.replicas",
            capped(setting!("transaction.state.log.min.isr"), factor).to_string(),
        ),
        (
            "segment.bytes",
            settings.get(setting!("transaction.state.log.segment.bytes")).to_string(),
        ),
        ("unclean.leader.election.enable", "false".to_owned()),
    ];
    let configs = configs.map(|(key, value)| (key.to_owned(), value)).into();
    (settings.get(setting!("transaction.state.log.num.partitions")), factor as i16, configs)
}
