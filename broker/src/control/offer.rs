//! Passes a controller's request for this broker's metadata to the task that responds to it
//! (`run::reporter`).

use std::sync::Arc;

use grpc::client::ControllerClient;
use tokio::sync::watch;

use super::{Published, epoch};

/// A controller is collecting copies for a recovery.
#[derive(Clone)]
pub struct OfferRequest {
    /// `None` from a controller of an earlier release.
    pub collection: Option<u64>,
    pub client: ControllerClient,
    /// The newest metadata of this broker, whether applied or only read from disk.
    pub known: Arc<Published>,
}

/// Holds only the latest request: controllers repeat theirs with every response.
#[derive(Clone, Default)]
pub struct Offers(watch::Sender<Option<OfferRequest>>);

impl Offers {
    pub fn subscribe(&self) -> watch::Receiver<Option<OfferRequest>> {
        self.0.subscribe()
    }

    pub(super) fn request(
        &self,
        collection: Option<u64>,
        client: &ControllerClient,
        known: &Arc<Published>,
    ) {
        self.0.send_replace(Some(OfferRequest {
            collection,
            client: client.clone(),
            known: known.clone(),
        }));
    }

    /// Passes on the request in a response, if there is one.
    pub(super) fn handle_reply(
        &self,
        reply: &grpc::DescribeQuorumReply,
        client: &ControllerClient,
        known: &Arc<Published>,
    ) {
        let beyond = reply.collects_beyond.map(|it| (epoch::from_wire(it.epoch), it.offset));
        if reply.collection.is_some() || beyond.is_some_and(|it| it < known.position()) {
            self.request(reply.collection, client, known);
        }
    }
}
