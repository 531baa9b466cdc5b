//! The name and the entries of the file in which a broker keeps its newest metadata.

use super::frame;
use crate::{ClusterImage, ControllerEpoch, Offset, Position, Record};

pub const FILE: &str = "janus-metadata-checkpoint";

/// The controller epoch, offset and fingerprint of a metadata image, and the records changed since
/// the previous entry.
pub type Entry = (ControllerEpoch, Offset, u64, Vec<Record>);

pub fn encode_entry(position: Position, image: &ClusterImage, records: Vec<Record>) -> Vec<u8> {
    let entry: Entry = (position.epoch, position.offset, image.fingerprint.value(), records);
    frame::encode(&entry)
}
