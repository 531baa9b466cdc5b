//! The deletion rule for retired records, which a truncation, a repair or a reassignment has
//! displaced: they are deleted once enough replicas have verified the same records, or when the
//! topic's retention has passed since their retirement.

use std::ops::Range;

/// What the rule needs to know about retired records.
#[derive(Clone, Debug)]
pub struct RetiredRecords {
    pub offsets: Range<i64>,
    /// The records below this offset are known to be committed.
    pub high_watermark: i64,
    /// `None` if an earlier release has stored them. They then never expire.
    pub retired_ms: Option<i64>,
    /// False for a stray: records that the partition may have lost, so that an operator must look.
    pub is_expected: bool,
    /// Whether there was an unclean election after the last record.
    pub missed_unclean_election: bool,
    pub is_whole_log: bool,
}

impl RetiredRecords {
    /// Whether the topic's retention has passed. A topic that only compacts keeps committed records
    /// forever, but `retention.ms` still limits the others.
    pub fn has_expired(&self, retention_ms: i64, deletes: bool, now_ms: i64) -> bool {
        let applies = retention_ms >= 0 && (deletes || self.high_watermark <= self.offsets.start);
        applies && self.retired_ms.is_some_and(|it| now_ms.saturating_sub(it) > retention_ms)
    }

    /// Whether a replica that has verified its own log counts as a copy of these records. Its log
    /// starts at `log_start`, of which DeleteRecords has ordered `ordered_start`.
    pub fn is_copy(&self, is_compared: bool, log_start: i64, ordered_start: i64) -> bool {
        match (self.is_expected, is_compared) {
            (true, true) => true,
            (true, false) => {
                !self.missed_unclean_election
                    && (self.is_whole_log || self.offsets.end <= log_start)
            }
            (false, true) => log_start <= self.offsets.start.max(ordered_start),
            (false, false) => false,
        }
    }

    /// Whether the records from `offset` on, which the leader lacks, may just be an uncommitted tail.
    pub fn may_be_uncommitted_from(&self, offset: i64) -> bool {
        offset >= self.high_watermark && !self.missed_unclean_election
    }
}

/// How many replicas must have verified the records.
pub fn copies_required(min_isr: usize, replicas: usize) -> usize {
    min_isr.clamp(1, replicas.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: RetiredRecords = RetiredRecords {
        offsets: 10..100,
        high_watermark: 90,
        retired_ms: Some(1_000),
        is_expected: true,
        missed_unclean_election: false,
        is_whole_log: true,
    };

    #[test]
    fn retention_counts_from_the_retirement() {
        assert!(!LOG.has_expired(500, true, 1_500) && LOG.has_expired(500, true, 1_501));
        assert!(!LOG.has_expired(-1, true, i64::MAX));
        assert!(!RetiredRecords { retired_ms: None, ..LOG }.has_expired(500, true, i64::MAX));
        assert!(!LOG.has_expired(500, false, 9_000), "a compacted topic keeps its records");
        assert!(RetiredRecords { high_watermark: 0, ..LOG }.has_expired(500, false, 9_000));
    }

    #[test]
    fn a_stray_is_deleted_only_for_the_very_same_records() {
        let stray = RetiredRecords { is_expected: false, ..LOG };
        assert!(stray.is_copy(true, 10, 0) && stray.is_copy(true, 50, 50));
        assert!(!stray.is_copy(true, 50, 0) && !stray.is_copy(false, 200, 200));
        assert!(LOG.is_copy(true, 50, 0) && LOG.is_copy(false, 200, 0));
        assert!(!RetiredRecords { missed_unclean_election: true, ..LOG }.is_copy(false, 200, 0));
        assert!(!RetiredRecords { is_whole_log: false, ..LOG }.is_copy(false, 0, 0));
    }
}
