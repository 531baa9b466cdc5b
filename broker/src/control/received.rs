//! Assembles the chunks of the metadata stream into updates, applies them, and verifies that the
//! resulting image matches the controller's.
//!
//! A delta that lost a record would silently leave this broker with a missing partition or a stale
//! leader. Every update therefore carries the fingerprint of the resulting image. If the broker
//! computes a different one, it requests a full snapshot.

use std::sync::Arc;

use bytes::Bytes;
use metadata::codec::{self, DecodeError};
use metadata::identity::{self, SeenMetadata, StoreConflict, StoreState};
use metadata::migration::MigrationRequired;
use metadata::{ClusterImage, ControllerEpoch, Offset, Position, Record};

use super::{PositionedImage, epoch};

/// One metadata update: the new image and the records that produce it. The image is published to
/// request handlers only after the broker has applied it to its replicas.
#[derive(Debug)]
pub struct MetadataUpdate {
    pub published: PositionedImage,
    pub records: Vec<Record>,
    /// Whether this update is a delta from the previous update on the same metadata stream. If so,
    /// `records` are exactly the changes that the controller made in between.
    pub incremental: bool,
    /// `None` for a full snapshot.
    pub encoded: Option<EncodedDelta>,
}

/// The records of a delta as they were received, and the images before and after them.
#[derive(Debug)]
pub struct EncodedDelta {
    pub from: ImageId,
    pub to: ImageId,
    pub batches: Vec<Bytes>,
}

/// An image's position and fingerprint.
pub type ImageId = ((ControllerEpoch, Offset), u64);

/// An error that ends the metadata stream.
#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    #[error("cannot decode the metadata update: {0}")]
    Malformed(#[from] DecodeError),
    #[error(
        "the metadata at offset {offset} differs from the controller's (fingerprint \
         {found:016x}, expected {expected:016x})"
    )]
    Diverged { offset: Offset, found: u64, expected: u64 },
    #[error(transparent)]
    Rejected(#[from] StoreConflict),
    #[error(transparent)]
    BelowFloor(#[from] MigrationRequired),
}

/// Tracks the metadata that this broker has received from the controllers, across failovers.
#[derive(Debug, Default)]
pub struct ReceivedMetadata {
    newest: PositionedImage,
    /// The metadata image that was read from disk at startup. Dropped when the first update arrives
    /// from a controller.
    stored: Option<PositionedImage>,
    /// A summary of the metadata that this broker has already seen. A stream's first update is
    /// checked against it, to detect a metadata store that lost data. `None` after that check.
    unchecked: Option<SeenMetadata>,
    fingerprint_check: FingerprintCheck,
    /// Whether the newest update came from the current stream.
    is_streaming: bool,
    chunks: PartialUpdate,
}

/// Whether this broker's metadata image had the same fingerprint as the controller's, when they
/// were last compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum FingerprintCheck {
    #[default]
    Same,
    /// This broker's metadata differs from the controller's, so it must request a full snapshot.
    Diverged,
    /// The metadata fingerprints (hashes) differed even after a full snapshot, which can happen
    /// between releases. The broker accepts the image, and stops comparing in this controller
    /// epoch.
    Incomparable(ControllerEpoch),
}

/// The chunks received so far of a metadata update that is split across several messages.
#[derive(Debug, Default)]
struct PartialUpdate {
    full: bool,
    records: Vec<Record>,
    batches: Vec<Bytes>,
}

impl ReceivedMetadata {
    /// Creates the initial state from the broker's metadata checkpoint `stored`. Without a
    /// checkpoint it uses `logs`, a summary of the directory ids and topic ids on the broker's
    /// disks.
    pub fn resume(stored: Option<PositionedImage>, logs: Option<SeenMetadata>) -> Self {
        Self {
            unchecked: stored.as_ref().map(PositionedImage::to_seen_metadata).or(logs),
            stored,
            ..Self::default()
        }
    }

    /// The newest metadata that this broker has, in memory or on disk.
    pub fn newest(&self) -> &PositionedImage {
        self.stored.as_ref().unwrap_or(&self.newest)
    }

    /// The newest image received since this process started.
    pub fn image(&self) -> &ClusterImage {
        &self.newest.image
    }

    /// Summarizes the metadata that this broker has seen, for detecting a metadata store that has
    /// lost some of it. `None` for a new broker.
    pub fn seen_metadata(&self) -> Option<SeenMetadata> {
        let has_image = self.newest.image.cluster_id.is_some();
        has_image.then(|| self.newest.to_seen_metadata()).or_else(|| self.unchecked.clone())
    }

    /// The controller epoch and metadata offset from which to resume the metadata stream. Zero if
    /// the broker needs a full snapshot.
    pub fn resume_position(&self) -> (ControllerEpoch, Offset) {
        match self.fingerprint_check {
            FingerprintCheck::Diverged => Default::default(),
            FingerprintCheck::Same | FingerprintCheck::Incomparable(_) => self.newest.position(),
        }
    }

    /// The epoch of the controller that sent the newest update.
    pub fn controller_epoch(&self) -> ControllerEpoch {
        self.newest.epoch
    }

    /// Starts a new stream, and discards the incomplete update of the previous one.
    pub fn begin_stream(&mut self) {
        self.chunks = PartialUpdate::default();
        self.is_streaming = false;
        self.unchecked = self.seen_metadata();
    }

    /// Buffers one chunk of the metadata stream. Returns the assembled update after its last chunk.
    pub fn push_chunk(
        &mut self,
        batch: grpc::MetadataBatch,
    ) -> Result<Option<MetadataUpdate>, StreamError> {
        self.chunks.full |= batch.full;
        self.chunks.records.extend(codec::decode_records(&batch.records)?);
        self.chunks.batches.extend((!self.chunks.full).then_some(batch.records));
        if !batch.last {
            return Ok(None);
        }
        let PartialUpdate { full, records, batches } = std::mem::take(&mut self.chunks);
        let incremental = std::mem::take(&mut self.is_streaming) && !full;
        let (epoch, offset) = (epoch::from_wire(batch.epoch), batch.offset);
        if (epoch, offset) < self.newest.position() && self.unchecked.is_none() {
            // Ignore a stale update from a controller that has since been replaced.
            return Ok(None);
        }
        let known = Arc::clone(&self.newest.image);
        let mut image = if full { ClusterImage::default() } else { ClusterImage::clone(&known) };
        records.iter().for_each(|record| image.apply(record));
        let found = image.fingerprint.value();
        let expected = batch.fingerprint.unwrap_or_default();
        if found == expected {
            self.fingerprint_check = FingerprintCheck::Same;
        } else {
            let error = StreamError::Diverged { offset, found, expected };
            self.handle_fingerprint_mismatch(full, epoch, error)?;
        }
        if image.needs_migration() {
            return Err(MigrationRequired(image.janus_version()).into());
        }
        // Verify that the metadata store has not lost anything that this broker has already seen.
        // The controller has checked that too, but may have loaded the store again since.
        if let Some(mark) = &self.unchecked {
            identity::check_store_has_seen_changes(
                mark,
                StoreState::new(Position { epoch, offset }, &image),
            )?;
        }
        (self.stored, self.unchecked) = (None, None);
        let records = if full { known.delta(&image) } else { records };
        let from = self.newest.id();
        self.newest = PositionedImage { image: Arc::new(image), epoch, offset };
        self.is_streaming = true;
        Ok(Some(MetadataUpdate {
            published: self.newest.clone(),
            records,
            incremental,
            encoded: (!full).then(|| EncodedDelta { from, to: self.newest.id(), batches }),
        }))
    }

    /// Handles a metadata image whose fingerprint differs from the one that the controller sent.
    fn handle_fingerprint_mismatch(
        &mut self,
        full: bool,
        epoch: ControllerEpoch,
        error: StreamError,
    ) -> Result<(), StreamError> {
        let incomparable = FingerprintCheck::Incomparable(epoch);
        if self.fingerprint_check == incomparable {
            return Ok(());
        }
        if !full {
            self.fingerprint_check = FingerprintCheck::Diverged;
            return Err(error);
        }
        self.fingerprint_check = incomparable;
        tracing::warn!(
            "{error}; this was a full snapshot, so fingerprint checks are disabled for this \
             controller; check whether the servers run different versions"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metadata::contract::partition;

    const EPOCH: ControllerEpoch = ControllerEpoch { generation: 1, term: 7 };

    fn topic_record(topic: &str) -> Record {
        Record::from(partition(topic, 0, &[1, 2, 3]))
    }

    /// Builds a one-chunk metadata update that contains the records `sends`. Its fingerprint is
    /// that of an image built from the records `holds`.
    fn batch(
        offset: Offset,
        full: bool,
        sends: &[Record],
        holds: &[Record],
    ) -> grpc::MetadataBatch {
        grpc::MetadataBatch {
            epoch: Some(epoch::to_wire(EPOCH)),
            offset,
            full,
            last: true,
            records: codec::encode_records(sends).into(),
            fingerprint: Some(ClusterImage::from_records(holds).fingerprint.value()),
            ..Default::default()
        }
    }

    #[test]
    fn an_incomplete_delta_is_detected_and_a_full_snapshot_is_requested() {
        let [a, b, c] = ["a", "b", "c"].map(topic_record);
        let mut received = ReceivedMetadata::default();
        let all = [a.clone()];
        let update = received.push_chunk(batch(1, true, &all, &all)).unwrap().unwrap();
        assert_eq!(update.records, all);
        assert_eq!(received.resume_position(), (EPOCH, 1));

        // Send a delta that lacks topic c, although the controller has created both b and c.
        let all = [a, b.clone(), c.clone()];
        let error = received.push_chunk(batch(2, false, &all[1..2], &all)).unwrap_err();
        assert!(matches!(error, StreamError::Diverged { offset: 2, .. }), "{error}");
        assert_eq!(received.resume_position(), (ControllerEpoch::default(), 0), "all is asked for");
        assert_eq!(received.controller_epoch(), EPOCH, "an older controller is still an older one");

        let update = received.push_chunk(batch(2, true, &all, &all)).unwrap().unwrap();
        assert_eq!(update.records, [b, c], "what this broker did not have");
        assert_eq!(update.published.image.partitions.len(), 3);
        assert_eq!(received.resume_position(), (EPOCH, 2));
    }

    #[test]
    fn a_mismatching_full_snapshot_is_accepted_and_disables_fingerprint_checks() {
        let [a, b] = ["a", "b"].map(topic_record);
        let mut received = ReceivedMetadata::default();
        let other = |batch| grpc::MetadataBatch { fingerprint: Some(1), ..batch };
        let all = [a, b.clone()];
        assert!(received.push_chunk(other(batch(1, true, &all[..1], &[]))).unwrap().is_some());
        let update = received.push_chunk(other(batch(2, false, &[b], &[]))).unwrap().unwrap();
        assert_eq!(update.published.image.partitions.len(), 2);
        assert_eq!(received.resume_position(), (EPOCH, 2));

        // In a new controller epoch, a fingerprint mismatch triggers a full snapshot again.
        let next = |batch| grpc::MetadataBatch {
            epoch: Some(grpc::Epoch { generation: 1, term: 8 }),
            ..batch
        };
        assert!(received.push_chunk(next(other(batch(3, false, &[], &[])))).is_err());
        assert_eq!(received.resume_position().1, 0);
        assert!(received.push_chunk(next(batch(3, true, &all, &all))).unwrap().is_some());
        assert!(
            received.push_chunk(next(other(batch(4, false, &[], &[])))).is_err(),
            "compared again"
        );
    }

    #[test]
    fn the_first_update_of_a_stream_is_not_incremental() {
        let mut received = ReceivedMetadata::default();
        for (offset, begins) in [(1, true), (2, false), (3, true), (4, false)] {
            if begins {
                received.begin_stream();
            }
            let update =
                received.push_chunk(batch(offset, offset == 1, &[], &[])).unwrap().unwrap();
            assert_eq!(update.incremental, !begins);
        }
    }

    #[test]
    fn metadata_below_the_floor_is_never_applied() {
        let all = [topic_record("a"), Record::Cluster(metadata::Cluster { id: "old".into() })];
        let mut received = ReceivedMetadata::default();
        let error = received.push_chunk(batch(1, true, &all, &all)).unwrap_err();
        assert!(matches!(error, StreamError::BelowFloor(MigrationRequired(1))), "{error}");
        assert!(received.image().partitions.is_empty());
    }

    #[test]
    fn chunks_form_one_update_and_stale_updates_are_ignored() {
        let [a, b, c] = ["a", "b", "c"].map(topic_record);
        let mut received = ReceivedMetadata::default();
        let chunk = |record| grpc::MetadataBatch { last: false, ..batch(5, true, &[record], &[]) };
        assert!(received.push_chunk(chunk(c)).unwrap().is_none());
        // Simulate a reconnect, which must discard the chunk received so far.
        received.begin_stream();
        let all = [a.clone(), b];
        assert!(received.push_chunk(chunk(a)).unwrap().is_none());
        let update = received.push_chunk(batch(5, false, &all[1..], &all)).unwrap().unwrap();
        assert_eq!(update.records, all);
        assert!(received.push_chunk(batch(4, true, &[], &[])).unwrap().is_none());
        assert_eq!(received.resume_position(), (EPOCH, 5));
    }
}
