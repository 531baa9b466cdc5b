//! The active controller's image, assembled from its metadata stream.

use metadata::codec::{self, DecodeError};
use metadata::{ClusterImage, Position, Record};

use grpc::MetadataBatch;

use crate::epoch;

/// An error after which the metadata stream from the active controller must be reopened.
#[derive(Debug, thiserror::Error)]
pub(super) enum StreamError {
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error("the received image does not match its fingerprint")]
    Fingerprint,
}

/// The active controller's metadata image, as of the last complete update on its stream.
#[derive(Default)]
pub(super) struct SourceImage {
    pub(super) image: ClusterImage,
    pub(super) position: Position,
    /// The records received so far of an incomplete update.
    records: Vec<Record>,
    full: bool,
}

impl SourceImage {
    /// Prepares for a new metadata stream by discarding any partly received update.
    pub(super) fn discard_partial_update(&mut self) {
        self.records.clear();
        self.full = false;
    }

    /// Adds a batch, and returns whether it completes an update.
    pub(super) fn add_batch(&mut self, batch: &MetadataBatch) -> Result<bool, StreamError> {
        self.full |= batch.full;
        self.records.extend(codec::decode_records(&batch.records)?);
        if !batch.last {
            return Ok(false);
        }
        if std::mem::take(&mut self.full) {
            self.image = ClusterImage::default();
        }
        std::mem::take(&mut self.records).iter().for_each(|record| self.image.apply(record));
        let epoch = epoch::from_wire(batch.epoch).unwrap_or_default();
        self.position = Position { epoch, offset: batch.offset };
        let found = self.image.fingerprint.value();
        if batch.fingerprint.is_some_and(|expected| expected != found) {
            *self = Self::default();
            return Err(StreamError::Fingerprint);
        }
        Ok(true)
    }
}
