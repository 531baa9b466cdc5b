//! `__transaction_state`: when it may be used, how it is created, and where a transactional id
//! belongs.

use std::collections::BTreeMap;

use config::{Setting, Settings, setting};
use metadata::features::TRANSACTIONS;
use metadata::{ClusterImage, Partition, TRANSACTION_STATE_TOPIC};

/// Whether the feature level allows transactions. Below it, a broker may be rolled back to a
/// release that shows aborted records to every consumer.
pub fn is_enabled(image: &ClusterImage) -> bool {
    image.level() >= TRANSACTIONS
}

/// The partition whose leader coordinates a transactional id; `None` before the topic exists.
pub fn state_partition<'a>(image: &'a ClusterImage, id: &str) -> Option<&'a Partition> {
    let topic = image.topics.get(TRANSACTION_STATE_TOPIC)?;
    image.partition(&topic.name, group_state::partition_for(id, topic.partitions)).map(|it| &**it)
}

/// The partition count, replication factor and configuration to create the topic with.
pub fn state_topic(settings: &Settings) -> (i32, i16, BTreeMap<String, String>) {
    // Cap the default replication factor at that of the offsets topic, and the default minimum ISR
    // at the result. A small cluster that was set up without transactions will have lowered only
    // the offsets topic's factor.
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
