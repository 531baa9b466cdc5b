//! Distinguishes records that retention deleted from lost records.

use std::collections::BTreeMap;

/// How long a topic keeps records. The default is forever.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Retention {
    ms: Option<u64>,
    bytes: Option<u64>,
}

/// The maximum log overhead per record, assuming that each has its own batch and transaction
/// marker.
const RECORD_OVERHEAD_BYTES: u64 = 160;

impl Retention {
    pub(crate) const KEYS: [&str; 2] = ["retention.ms", "retention.bytes"];

    /// Parses `retention.ms` and `retention.bytes` from the topic's reported configuration.
    pub(crate) fn from_topic_config(config: &BTreeMap<String, String>) -> Self {
        let [ms, bytes] = Self::KEYS.map(|key| config.get(key)?.parse().ok());
        Self { ms, bytes }
    }

    /// Whether `retention.ms` or `retention.bytes` may have deleted a record of this age.
    pub(crate) fn may_delete(self, age_us: u64) -> bool {
        self.bytes.is_some() || self.has_expired(age_us)
    }

    fn has_expired(self, age_us: u64) -> bool {
        self.ms.is_some_and(|ms| ms <= age_us / 1000)
    }

    /// Whether retention must keep a record, given its age and the number and size of later
    /// records.
    pub(super) fn must_keep(self, age_us: u64, later_records: u64, value_bytes: usize) -> bool {
        let later_bytes = later_records * (value_bytes as u64 + RECORD_OVERHEAD_BYTES);
        !self.has_expired(age_us) && self.bytes.is_none_or(|bytes| later_bytes < bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_or_excess_records_may_be_deleted() {
        let of = |key: &str, value: &str| {
            Retention::from_topic_config(&[(key.into(), value.into())].into())
        };
        assert!(!of("retention.ms", "-1").may_delete(u64::MAX));
        let by_time = of("retention.ms", "2000");
        assert!(by_time.must_keep(1_999_000, 500, 40) && !by_time.must_keep(2_000_000, 0, 40));
        let by_size = of("retention.bytes", "2000");
        assert!(by_size.must_keep(u64::MAX, 9, 40) && !by_size.must_keep(0, 10, 40));
    }
}
