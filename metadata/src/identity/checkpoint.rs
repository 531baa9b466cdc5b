//! The name and the entries of the file in which a broker keeps its newest metadata.

use super::frame;
use crate::{ClusterImage, ControllerEpoch, Offset, Position, Record, codec};

pub const FILE: &str = "janus-metadata-checkpoint";

/// The controller epoch, offset and fingerprint of a metadata image, and the records changed since
/// the previous entry.
pub type Entry = (ControllerEpoch, Offset, u64, Vec<Record>);

pub fn encode_entry(position: Position, image: &ClusterImage, records: Vec<Record>) -> Vec<u8> {
    let entry: Entry = (position.epoch, position.offset, image.fingerprint.value(), records);
    frame::encode(&entry)
}

/// Like [`encode_entry`], for the records of batches that [`codec::decode_records`] has accepted.
pub fn encode_entry_of_batches(
    position: Position,
    image: &ClusterImage,
    batches: &[&[u8]],
) -> Vec<u8> {
    let batches = Vec::from_iter(batches.iter().map(|it| codec::split_record_count(it)));
    let count: usize = batches.iter().map(|it| it.0).sum();
    let head = (position.epoch, position.offset, image.fingerprint.value(), count);
    let mut body = postcard::to_vec(&head).expect("writing to memory cannot fail");
    batches.iter().for_each(|it| body.extend_from_slice(it.1));
    frame::add_header(&body)
}
