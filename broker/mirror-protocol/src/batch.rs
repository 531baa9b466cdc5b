//! Compares batches of two clusters by their content, because leader epochs are local.

use records::BatchHeader;
use serde::{Deserialize, Serialize};

/// The parts of a batch header that compaction keeps, and the CRC if it has changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchIdentity {
    pub base_offset: i64,
    pub next_offset: i64,
    producer_id: i64,
    producer_epoch: i16,
    base_sequence: i32,
    is_control: bool,
    crc: Option<u32>,
}

impl BatchIdentity {
    pub fn of(header: &BatchHeader) -> Self {
        let is_rewritten = !header.has_all_records() || header.delete_horizon_ms().is_some();
        Self {
            base_offset: header.base_offset,
            next_offset: header.next_offset(),
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            base_sequence: header.base_sequence,
            is_control: header.is_control(),
            crc: (!is_rewritten).then_some(header.crc),
        }
    }

    /// Whether both are the same batch, apart from what compaction may have removed from either.
    pub fn matches(&self, other: &Self) -> bool {
        Self { crc: other.crc, ..*self } == *other
            && self.crc.zip(other.crc).is_none_or(|(own, other)| own == other)
    }
}

#[cfg(test)]
mod tests {
    use records::BatchBuilder;

    use super::*;

    fn header(value: &[u8]) -> BatchHeader {
        let mut builder = BatchBuilder::new(10);
        builder.push_next(0, Some(b"a"), Some(value));
        builder.push_next(0, Some(b"b"), Some(value));
        BatchHeader::parse(&builder.build().unwrap()).unwrap()
    }

    #[test]
    fn only_compaction_and_the_leader_epoch_may_differ() {
        let own = header(b"one");
        let matches = |other| BatchIdentity::of(&own).matches(&BatchIdentity::of(&other));
        assert!(matches(BatchHeader { partition_leader_epoch: 7, ..own }));
        assert!(matches(BatchHeader { records_count: 1, crc: 0, ..own }));
        assert!(!matches(header(b"two")));
        assert!(!matches(BatchHeader { records_count: 1, producer_id: 4, ..own }));
        assert!(!matches(BatchHeader { base_offset: 11, ..own }));
    }
}
