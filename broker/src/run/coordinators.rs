//! Passes the leadership changes of each internal topic to its coordinator.

use std::sync::Arc;

use tokio::sync::mpsc;

use crate::broker::Broker;
use crate::groups::OFFSETS_TOPIC;
use crate::replica::LeadershipChange;

/// Runs until the broker stops.
pub(super) async fn run(
    broker: Arc<Broker>,
    mut changes: mpsc::UnboundedReceiver<LeadershipChange>,
) {
    while let Some(change) = changes.recv().await {
        if &*change.id.topic == OFFSETS_TOPIC {
            broker.groups.follow(change);
        }
    }
}
