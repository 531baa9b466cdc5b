//! Finds the last batch that two logs have in common, by a binary search over their offsets.

use std::ops::Range;

use mirror_protocol::BatchIdentity;

#[derive(Debug)]
pub(super) struct Bisection {
    /// The offsets that are yet to be compared.
    unknown: Range<i64>,
    /// The end of the last batch that was found in both logs.
    pub(super) common_end: Option<i64>,
    is_first: bool,
}

impl Bisection {
    /// `offsets` are those that both logs have.
    pub(super) fn new(offsets: Range<i64>) -> Self {
        Self { unknown: offsets, common_end: None, is_first: true }
    }

    /// The next offset to compare. The first is the last one, which is usually equal.
    pub(super) fn next_offset(&self) -> Option<i64> {
        let Range { start, end } = self.unknown;
        (start < end).then(|| if self.is_first { end - 1 } else { start + (end - start) / 2 })
    }

    /// Takes the batches that contain or follow [`Self::next_offset`].
    pub(super) fn record(&mut self, own: Option<BatchIdentity>, theirs: BatchIdentity) {
        let Some(offset) = self.next_offset() else { return };
        self.is_first = false;
        match own.filter(|it| it.matches(&theirs) && it.next_offset > offset) {
            Some(equal) => {
                (self.unknown.start, self.common_end) = (equal.next_offset, Some(equal.next_offset))
            }
            None => self.unknown.end = own.map_or(offset, |it| it.base_offset.min(offset)),
        }
    }
}

#[cfg(test)]
mod tests {
    use records::{BatchBuilder, BatchHeader};

    use super::*;

    /// Batches of `size` records up to offset 60, after the first `common` batches of three.
    fn log(common: i64, size: i64, value: &[u8]) -> Vec<BatchIdentity> {
        let (mut batches, mut offset) = (Vec::new(), 0);
        while offset < 60 {
            let (size, value) =
                if offset < common * 3 { (3, &b"common"[..]) } else { (size, value) };
            let mut builder = BatchBuilder::new(offset);
            (0..size).for_each(|_| builder.push_next(0, None, Some(value)));
            batches
                .push(BatchIdentity::of(&BatchHeader::parse(&builder.build().unwrap()).unwrap()));
            offset += size;
        }
        batches
    }

    #[test]
    fn the_search_ends_after_the_last_common_batch_that_both_logs_still_have() {
        for (common, size, start) in
            (0..=20).flat_map(|common| [(common, 1, 0), (common, 3, 0), (common, 7, 10)])
        {
            let (own, theirs) = (log(common, 3, b"own"), log(common, size, b"theirs"));
            let at = |log: &[BatchIdentity], offset| {
                log.iter().copied().find(|it| it.next_offset > offset)
            };
            let (mut search, mut steps) = (Bisection::new(start..60), 0);
            while let Some(offset) = search.next_offset() {
                search.record(at(&own, offset), at(&theirs, offset).unwrap());
                steps += 1;
            }
            assert_eq!(
                search.common_end,
                Some(common * 3).filter(|it| *it > start),
                "{common} {size}"
            );
            assert!(steps <= 7);
        }
    }
}
