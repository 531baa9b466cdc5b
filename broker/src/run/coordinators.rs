//! Passes the leadership changes of each internal topic to its coordinator.

use std::collections::BTreeMap;
use std::sync::Arc;

use metadata::{OFFSETS_TOPIC, SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC};
use tokio::sync::mpsc;

use crate::broker::Broker;
use crate::internal_topics;
use crate::replica::LeadershipChange;

/// Passes leadership changes to the coordinators until the broker stops.
pub(super) async fn forward_leadership_changes(
    broker: Arc<Broker>,
    mut changes: mpsc::UnboundedReceiver<LeadershipChange>,
) {
    let mut images = broker.membership.images.changes();
    // Defer loading a partition until the feature levels enable its coordinator. The topic may have
    // been inherited from Apache Kafka, and a loaded coordinator would start writing to it.
    let mut deferred = BTreeMap::new();
    loop {
        tokio::select! {
            change = changes.recv() => {
                let Some(change) = change else { return };
                deferred.insert(change.id.clone(), change);
            }
            Ok(()) = images.changed(), if !deferred.is_empty() => {}
        }
        let image = broker.image();
        // The previous leadership always ends, also if the feature was disabled meanwhile.
        let is_due = |change: &LeadershipChange| {
            change.leading.is_none() || internal_topics::is_enabled(&image, &change.id.topic)
        };
        for (id, change) in deferred.extract_if(.., |_, change| is_due(change)) {
            match &*id.topic {
                OFFSETS_TOPIC => broker.groups.on_leadership_change(change),
                TRANSACTION_STATE_TOPIC => broker.transactions.shards.on_leadership_change(change),
                SHARE_GROUP_STATE_TOPIC => broker.share.coordinator().on_leadership_change(change),
                _ => {}
            }
        }
    }
}
