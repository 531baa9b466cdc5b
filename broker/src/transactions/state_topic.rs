//! The `__transaction_state` topic: the mapping of transactional ids to its partitions.

use metadata::{ClusterImage, Partition, TRANSACTION_STATE_TOPIC};

use crate::internal_topics;

/// The partition whose leader coordinates a transactional id; `None` before the topic exists.
pub fn state_partition<'a>(image: &'a ClusterImage, id: &str) -> Option<&'a Partition> {
    internal_topics::coordinator_partition(image, TRANSACTION_STATE_TOPIC, id)
}
