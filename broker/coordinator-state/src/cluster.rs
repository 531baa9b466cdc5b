//! The cluster metadata that a coordinator shard can read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

/// A consistent, read-only view of the cluster metadata.
pub trait ClusterMetadataView {
    fn topic(&self, name: &str) -> Option<Topic>;

    fn topic_by_id(&self, id: Uuid) -> Option<Topic>;

    fn topics(&self) -> Box<dyn Iterator<Item = Topic> + '_>;

    /// Whether a topic that is missing from the metadata may have been lost in a metadata recovery
    /// instead of deleted. Such a topic can be restored with its id.
    fn may_be_lost_in_recovery(&self, id: Uuid) -> bool;

    /// The group's override of a configuration key, or else the broker's dynamic default for it.
    fn group_config(&self, group_id: &str, key: &str) -> Option<&str>;

    /// The finalized level of one of Kafka's features, such as `transaction.version`.
    fn finalized_feature_level(&self, name: &str) -> i16;

    /// The cluster's value of a broker setting that limits how long state is kept. `None` if the
    /// broker's own value applies.
    fn retention_limit(&self, _key: &'static str) -> Option<i64> {
        None
    }

    /// The time by which state expires, if this broker's clock shows `wall_ms`. It is earlier if no
    /// other broker's clock has got that far.
    fn confirm_time_ms(&self, wall_ms: i64) -> i64 {
        wall_ms
    }

    /// Whether committed offsets stay beyond their retention.
    fn is_expiration_paused(&self) -> bool {
        false
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    pub name: Arc<str>,
    pub id: Uuid,
    pub partitions: i32,
}

/// Cluster metadata given as plain values, so that a coordinator can run without a broker.
#[derive(Clone, Debug, Default)]
pub struct StaticClusterMetadata {
    pub topics: Vec<Topic>,
    /// The ids of topics that a metadata recovery may have lost ([`ClusterMetadataView::may_be_lost_in_recovery`]).
    pub lost_topics: BTreeSet<Uuid>,
    /// Configuration values, keyed by group id and configuration key.
    pub group_configs: BTreeMap<(String, String), String>,
    pub features: BTreeMap<String, i16>,
}

impl ClusterMetadataView for StaticClusterMetadata {
    fn topic(&self, name: &str) -> Option<Topic> {
        self.topics().find(|topic| &*topic.name == name)
    }

    fn topic_by_id(&self, id: Uuid) -> Option<Topic> {
        self.topics().find(|topic| topic.id == id)
    }

    fn topics(&self) -> Box<dyn Iterator<Item = Topic> + '_> {
        Box::new(self.topics.iter().cloned())
    }

    fn may_be_lost_in_recovery(&self, id: Uuid) -> bool {
        self.lost_topics.contains(&id)
    }

    fn group_config(&self, group_id: &str, key: &str) -> Option<&str> {
        self.group_configs.get(&(group_id.to_owned(), key.to_owned())).map(String::as_str)
    }

    fn finalized_feature_level(&self, name: &str) -> i16 {
        self.features.get(name).copied().unwrap_or(0)
    }
}
