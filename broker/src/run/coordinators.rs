//! Passes the leadership changes of each internal topic to its coordinator.

use std::collections::BTreeMap;
use std::sync::Arc;

use metadata::{OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC};
use tokio::sync::mpsc;

use crate::broker::Broker;
use crate::replica::LeadershipChange;
use crate::transactions::are_transactions_enabled;

/// Passes leadership changes to the group and transaction coordinators until the broker stops.
pub(super) async fn forward_leadership_changes(
    broker: Arc<Broker>,
    mut changes: mpsc::UnboundedReceiver<LeadershipChange>,
) {
    let mut images = broker.membership.images.changes();
    // Defer loading `__transaction_state` partitions until the feature level enables transactions.
    // The topic may have been inherited from Apache Kafka, and a loaded coordinator would start
    // writing transaction markers.
    let mut deferred = BTreeMap::new();
    loop {
        tokio::select! {
            change = changes.recv() => {
                let Some(change) = change else { return };
                match &*change.id.topic {
                    OFFSETS_TOPIC => broker.groups.on_leadership_change(change),
                    TRANSACTION_STATE_TOPIC => drop(deferred.insert(change.id.partition, change)),
                    _ => {}
                }
            }
            Ok(()) = images.changed(), if !deferred.is_empty() => {}
        }
        while are_transactions_enabled(&broker.image())
            && let Some((_, change)) = deferred.pop_first()
        {
            broker.transactions.shards.on_leadership_change(change);
        }
    }
}
