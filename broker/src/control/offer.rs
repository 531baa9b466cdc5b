//! Hands over a controller's request for this broker's copy of the cluster metadata to the task
//! that sends the copy (`run::reporter`). Controllers collect such copies to recover a lost
//! metadata store.

use std::sync::Arc;

use grpc::client::ControllerClient;
use tokio::sync::watch;

use super::PositionedImage;

/// A controller's request for this broker's copy of the cluster metadata, used to recover a lost
/// metadata store.
#[derive(Clone)]
pub struct MetadataCopyRequest {
    /// The id of the controller's attempt to collect the brokers' copies of the cluster metadata
    /// for a recovery.
    pub collection: u64,
    pub client: ControllerClient,
    /// The newest cluster metadata that this broker has: from a controller, or from its checkpoint.
    pub known: Arc<PositionedImage>,
}

/// The latest controller request for this broker's copy of the cluster metadata. Older requests are
/// dropped, because a controller repeats its request in every DescribeQuorum response.
#[derive(Clone, Default)]
pub struct MetadataCopyRequests(watch::Sender<Option<MetadataCopyRequest>>);

impl MetadataCopyRequests {
    pub fn subscribe(&self) -> watch::Receiver<Option<MetadataCopyRequest>> {
        self.0.subscribe()
    }

    pub(super) fn request(
        &self,
        collection: u64,
        client: &ControllerClient,
        known: &Arc<PositionedImage>,
    ) {
        self.0.send_replace(Some(MetadataCopyRequest {
            collection,
            client: client.clone(),
            known: known.clone(),
        }));
    }
}
