//! Decides which batches of a segment are intact, for every reader: scans, copying reads and
//! zero-copy reads.
//!
//! A batch is intact if its CRC is valid and its offsets lie between those of the previous batch and
//! the end of the segment. The CRC does not cover the base offset. So a batch that follows an offset
//! gap is in doubt until the next header has confirmed it.

use std::ops::Range;

use records::{BatchError, BatchHeader};

/// Follows the batches of one segment in their order.
#[derive(Clone, Debug)]
pub(crate) struct BatchVerifier {
    /// The segment's offsets after the last batch. The next batch must be within them.
    pub(crate) offsets: Range<i64>,
    /// Whether compaction may have removed offsets between the batches.
    pub(crate) may_have_gaps: bool,
}

impl BatchVerifier {
    pub(crate) fn check_offsets(&self, header: &BatchHeader) -> Result<(), BatchError> {
        let (own, left) = (header.base_offset..header.next_offset(), &self.offsets);
        match self.fits(header) {
            true => Ok(()),
            false => Err(BatchError::Corrupt(format!("offsets {own:?} are outside {left:?}"))),
        }
    }

    pub(crate) fn fits(&self, header: &BatchHeader) -> bool {
        header.base_offset >= self.offsets.start && header.next_offset() <= self.offsets.end
    }

    pub(crate) fn check(&self, header: &BatchHeader, batch: &[u8]) -> Result<(), BatchError> {
        self.check_offsets(header)?;
        header.check_crc(batch)
    }

    pub(crate) fn follows_gap(&self, header: &BatchHeader) -> bool {
        header.base_offset > self.offsets.start
    }

    /// Whether the base offset of a batch that follows a gap may be corrupt. `next` is the header
    /// after it, if one can be parsed, and `is_next_corrupt` says that no intact batch starts there.
    pub(crate) fn doubts(
        &self,
        header: &BatchHeader,
        next: Option<&BatchHeader>,
        is_next_corrupt: bool,
    ) -> bool {
        let gap_and_batch = self.offsets.start..header.next_offset();
        is_next_corrupt && !self.may_have_gaps
            || next.is_some_and(|it| gap_and_batch.contains(&it.base_offset))
    }

    pub(crate) fn advance_past(&mut self, header: &BatchHeader) {
        self.offsets.start = header.next_offset();
    }
}
