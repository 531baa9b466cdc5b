//! The deletion rule for retired records, which a truncation, a repair or a reassignment has
//! displaced: they are deleted once enough replicas have verified the same records, or when the
//! topic's retention has passed since their retirement.
//!
//! Records that the partition never committed are *spare*. No replica will ever verify them, and
//! only a loss beyond the failure model makes them valuable. So they also have limits of their own,
//! of time and of space.

use std::ops::Range;

use mutants::Mutant;

/// How long spare records are kept at most: Kafka's default retention time.
const SPARE_RETENTION_MS: i64 = 7 * 24 * 60 * 60 * 1000;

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

    /// Whether these records have been kept long enough, if they are spare.
    pub fn has_expired_as_spare(&self, now_ms: i64) -> bool {
        self.retired_ms.is_some_and(|it| now_ms.saturating_sub(it) > SPARE_RETENTION_MS)
            && !mutants::active(Mutant::KeepSpareLogs)
    }

    /// Whether a replica that has verified its own log may have the same last records. If it could
    /// not compare them, that holds only for a log that was a replica all along.
    pub fn is_same_log(&self, is_compared: bool) -> bool {
        is_compared || self.is_expected && self.is_whole_log && !self.missed_unclean_election
    }

    /// The offsets that a replica lacks whose log starts at `log_start`, without those below
    /// `ordered_start`, whose deletion a leader has ordered. It is a copy only if they have expired.
    pub fn lacked_by(&self, log_start: i64, ordered_start: i64) -> Range<i64> {
        self.offsets.start.max(ordered_start)..self.offsets.end.min(log_start)
    }

    /// Whether the records from `offset` on, which the leader lacks, may just be an uncommitted tail.
    pub fn may_be_uncommitted_from(&self, offset: i64) -> bool {
        offset >= self.high_watermark && !self.missed_unclean_election
    }
}

/// How many of a log directory's spare logs, which have these sizes, must go, oldest first. The rest
/// takes no more space than is free, so it shrinks to nothing before the disk is full.
pub fn spare_logs_to_delete(sizes: &[u64], mut free_bytes: u64) -> usize {
    let mut kept_bytes = sizes.iter().copied().fold(0, u64::saturating_add);
    let is_excess = |size: &&u64| {
        let is_excess = kept_bytes > free_bytes;
        (kept_bytes, free_bytes) =
            (kept_bytes.saturating_sub(**size), free_bytes.saturating_add(**size));
        is_excess
    };
    sizes.iter().take_while(is_excess).count()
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
    fn only_a_reassigned_log_needs_no_comparison() {
        assert!(LOG.is_same_log(false));
        for other in [
            RetiredRecords { is_expected: false, ..LOG },
            RetiredRecords { missed_unclean_election: true, ..LOG },
            RetiredRecords { is_whole_log: false, ..LOG },
        ] {
            assert!(other.is_same_log(true) && !other.is_same_log(false), "{other:?}");
        }
    }

    #[test]
    fn a_copy_is_compared_at_its_start_too() {
        assert!(LOG.lacked_by(10, 0).is_empty() && LOG.lacked_by(50, 50).is_empty());
        assert_eq!((LOG.lacked_by(50, 20), LOG.lacked_by(200, 0)), (20..50, 10..100));
    }

    #[test]
    fn spare_records_have_a_limit_of_time_and_of_space() {
        assert!(!LOG.has_expired_as_spare(1_000 + SPARE_RETENTION_MS));
        assert!(LOG.has_expired_as_spare(1_001 + SPARE_RETENTION_MS));
        let deleted = [100, 84, 40, 0].map(|free| spare_logs_to_delete(&[42, 42], free));
        assert_eq!(deleted, [0, 0, 1, 1]);
        assert_eq!(spare_logs_to_delete(&[1, 1, 50], 10), 3);
    }
}
