//! The `__transaction_state` topic: whether transactions are enabled, and the mapping of
//! transactional ids to its partitions.

use metadata::{ClusterImage, Partition, TRANSACTION_STATE_TOPIC};

use crate::internal_topics;

/// Whether the cluster's feature level enables transactions. At a lower level, a broker may be
/// downgraded to a release that would expose aborted records to every consumer.
pub fn are_transactions_enabled(image: &ClusterImage) -> bool {
    internal_topics::is_enabled(image, TRANSACTION_STATE_TOPIC)
}

/// The partition whose leader coordinates a transactional id; `None` before the topic exists.
pub fn state_partition<'a>(image: &'a ClusterImage, id: &str) -> Option<&'a Partition> {
    internal_topics::coordinator_partition(image, TRANSACTION_STATE_TOPIC, id)
}
