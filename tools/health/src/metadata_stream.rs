//! Streams metadata from the active controller: a full image, then deltas.

use grpc::client::ControllerClient;
use grpc::{MetadataBatch, WatchRequest};
use metadata::{ClusterImage, Record, codec};
use tonic::{Status, Streaming};

/// The metadata received so far, and its position in the metadata log.
#[derive(Clone, Debug, Default)]
pub struct ReceivedMetadata {
    /// The epoch of the controller that sent this metadata.
    pub epoch: Option<grpc::Epoch>,
    pub offset: u64,
    pub image: ClusterImage,
}

/// A metadata stream, which ends when the controller is no longer active.
pub struct MetadataStream {
    batches: Streaming<MetadataBatch>,
    known: ReceivedMetadata,
}

impl MetadataStream {
    /// Opens a stream of metadata updates, starting after the epoch and offset in `known`.
    pub async fn open(
        client: &mut ControllerClient,
        cluster_id: &str,
        known: ReceivedMetadata,
    ) -> Result<Self, Status> {
        let request = WatchRequest {
            cluster_id: cluster_id.to_owned(),
            // Send -1 as the broker ID, so that the controller does not treat this stream as a sign
            // that a broker is alive.
            broker_id: -1,
            broker_epoch: -1,
            image_epoch: known.epoch,
            image_offset: known.offset,
            image_fingerprint: None,
        };
        let batches = client.watch(request).await?.into_inner();
        Ok(Self { batches, known })
    }

    /// Waits for the next update and returns its records. `None` if the controller is not active.
    pub async fn next(&mut self) -> Result<Option<Vec<Record>>, Status> {
        let (mut next, mut records) = (self.known.image.clone(), Vec::new());
        while let Some(batch) = self.batches.message().await? {
            if batch.not_active.is_some() {
                return Ok(None);
            }
            let changes = codec::decode_records(&batch.records)
                .map_err(|error| Status::data_loss(error.to_string()))?;
            if batch.full && records.is_empty() {
                next = ClusterImage::default();
            }
            changes.iter().for_each(|record| next.apply(record));
            records.extend(changes);
            if batch.last {
                if batch.full {
                    records = self.known.image.delta(&next);
                }
                self.known =
                    ReceivedMetadata { epoch: batch.epoch, offset: batch.offset, image: next };
                return Ok(Some(records));
            }
        }
        Ok(None)
    }

    pub fn received(&self) -> &ReceivedMetadata {
        &self.known
    }
}
