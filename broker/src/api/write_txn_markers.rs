//! WriteTxnMarkers: from a transaction coordinator, or from a tool that aborts a hanging transaction.

use kafka::ErrorCode;
use kafka::messages::write_txn_markers::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use metadata::features::TRANSACTIONS;

use super::Context;
use crate::markers::{response, write_markers};

pub(super) async fn write_txn_markers(
    context: Context,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    let (broker, image) = (&context.broker, context.broker.image());
    // Followers of an earlier release would not index an abort. Another broker may have learned of the level first.
    if image.level() < TRANSACTIONS && context.caller.broker().is_none() {
        return response(&request, || ErrorCode::UnsupportedVersion);
    }
    write_markers(&broker.replicas, &broker.groups, &image, request).await
}
