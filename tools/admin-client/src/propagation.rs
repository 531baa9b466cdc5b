//! Waits for a metadata change to reach all brokers, because the next command may use any of them.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka::messages::{MetadataRequest, MetadataResponse};

use crate::snapshot::{MetadataSnapshot, metadata_request};
use crate::{Client, Connection, Credentials, PartitionName};

/// Maximum wait for a committed metadata change to propagate to a broker.
pub(crate) const PROPAGATION_MAX: Duration = Duration::from_secs(5);
/// Request timeout, after which a broker is treated as down.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Replica assignment: the broker IDs of each partition.
type Assignment = BTreeMap<PartitionName, Vec<i32>>;

impl Client {
    /// Waits until every broker that responds has the same replica assignment for `topics` as this
    /// client's broker. The change is already committed, so a broker that is down or lags for too
    /// long is not an error.
    pub async fn wait_for_propagation(&mut self, topics: &[String]) {
        let Ok(metadata) = self.metadata(Some(topics)).await else { return };
        let (expected, request) = (assignment(&metadata), metadata_request(Some(topics)));
        let brokers = self.pool.brokers();
        let waits = brokers.values().map(|address| {
            wait_for_assignment_on_broker(address, &self.pool.credentials, &request, &expected)
        });
        let _ = tokio::time::timeout(PROPAGATION_MAX, futures::future::join_all(waits)).await;
    }
}

async fn wait_for_assignment_on_broker(
    address: &str,
    credentials: &Credentials,
    request: &MetadataRequest,
    expected: &Assignment,
) {
    let Ok(mut connection) = Connection::open(address, credentials, RESPONSE_TIMEOUT).await else {
        return;
    };
    while connection.call(request).await.is_ok_and(|it| assignment(&it) != *expected) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn assignment(metadata: &MetadataResponse) -> Assignment {
    let metadata = MetadataSnapshot::of(metadata);
    metadata
        .partitions()
        .map(|(name, it)| ((name.to_string(), it.index), it.replicas.clone()))
        .collect()
}
