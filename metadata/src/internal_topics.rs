//! The internal topics, in which the coordinators store their state.

use std::collections::BTreeMap;

/// The internal topic of the group coordinator.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The internal topic of the transaction coordinator.
pub const TRANSACTION_STATE_TOPIC: &str = "__transaction_state";
/// The internal topic of the share coordinator.
pub const SHARE_GROUP_STATE_TOPIC: &str = "__share_group_state";

#[derive(Clone, Copy, Debug)]
pub struct InternalTopic {
    pub name: &'static str,
    /// The feature that enables the topic's coordinator, and the lowest level that does. Below that
    /// level, a topic with this name may be inherited from Apache Kafka.
    pub enabled_from: Option<(&'static str, i16)>,
    pub cleanup_policy: &'static str,
    /// Why the topic cannot get more partitions, if it cannot.
    pub fixed_partitions_reason: Option<&'static str>,
}

pub const INTERNAL_TOPICS: [InternalTopic; 3] = [
    InternalTopic {
        name: OFFSETS_TOPIC,
        enabled_from: None,
        cleanup_policy: "compact",
        fixed_partitions_reason: None,
    },
    InternalTopic {
        name: TRANSACTION_STATE_TOPIC,
        enabled_from: None,
        cleanup_policy: "compact",
        fixed_partitions_reason: Some("transactional IDs would lose their open transactions"),
    },
    // Compaction would lose the updates that Apache Kafka has written, because they share a key.
    InternalTopic {
        name: SHARE_GROUP_STATE_TOPIC,
        enabled_from: Some((crate::features::SHARE_VERSION, 1)),
        cleanup_policy: "delete",
        fixed_partitions_reason: Some("share groups would lose their positions"),
    },
];

pub fn internal_topic(name: &str) -> Option<&'static InternalTopic> {
    INTERNAL_TOPICS.iter().find(|it| it.name == name)
}

pub fn is_internal_topic(name: &str) -> bool {
    internal_topic(name).is_some()
}

/// The configuration of a topic that is restored without its own. Retention is unlimited, because
/// the cluster's defaults might delete records that the lost configuration kept.
pub fn restored_topic_configs(name: &str) -> BTreeMap<String, String> {
    let policy = internal_topic(name).map_or("delete", |it| it.cleanup_policy);
    let configs = [("cleanup.policy", policy), ("retention.ms", "-1"), ("retention.bytes", "-1")];
    configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}
