//! WriteTxnMarkers: from a transaction coordinator, or from a tool that aborts a hanging
//! transaction.

use kafka::ErrorCode;
use kafka::messages::write_txn_markers::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use metadata::ClusterImage;
use transaction_state::TransactionProtocol;

use super::RequestContext;
use crate::clock::monotonic_ms;
use crate::markers::{Requester, build_response, write_markers};
use crate::replica::ReplicaManager;

pub(super) async fn write_txn_markers(
    context: RequestContext,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    let (broker, image) = (&context.broker, context.broker.image());
    if let Some(sender) = context.caller.authenticated_broker_id() {
        let led_since_ms = latest_leader_since_ms(&broker.replicas, &image, &request);
        if !broker.transactions.marker_fence.record_and_check_not_delayed(
            sender,
            context.caller.address,
            led_since_ms,
            monotonic_ms(),
        ) {
            return build_response(&request, || ErrorCode::NotLeaderOrFollower);
        }
    }
    let requester = context
        .caller
        .authenticated_broker_id()
        .map_or(Requester::Client, |_| Requester::Coordinator);
    let (replicas, controller) = (&broker.replicas, &broker.membership.controller);
    write_markers(replicas, &broker.groups, controller, &image, request, requester).await
}

/// Among the partitions that get a classic-protocol (pre-KIP-890) transaction marker, returns the
/// most recent time at which this broker became a leader.
fn latest_leader_since_ms(
    replicas: &ReplicaManager,
    image: &ClusterImage,
    request: &WriteTxnMarkersRequest,
) -> Option<i64> {
    let led_since_ms = |topic: &str, index: i32| {
        replicas.find(image.topics.get(topic)?.id, index).ok()?.leads_since_ms()
    };
    let classic = request
        .markers
        .iter()
        .filter(|it| it.transaction_version < TransactionProtocol::EpochBump as i8);
    classic
        .flat_map(|marker| &marker.topics)
        .flat_map(|topic| {
            topic
                .partition_indexes
                .iter()
                .filter_map(move |index| led_since_ms(&topic.name, *index))
        })
        .max()
}
