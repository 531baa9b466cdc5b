//! The anomalies that the consistency checker found, with a count and the first examples of each
//! kind.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{FinalReadCoverage, InternedPartitionId, Value};

/// How many examples of each anomaly are kept.
const EXAMPLES_MAX: usize = 5;

/// The count and the first examples of one kind of anomaly.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The number of occurrences of the anomaly.
    pub count: u64,
    /// Descriptions of the anomaly's first occurrences.
    pub examples: Vec<String>,
    /// The record of each occurrence, for the anomalies that concern a single one.
    #[serde(skip)]
    pub records: Vec<(InternedPartitionId, Value)>,
}

impl Finding {
    /// Counts an occurrence. Calls `example` only until `EXAMPLES_MAX` examples are kept.
    pub(crate) fn count_occurrence(&mut self, example: impl FnOnce() -> String) {
        self.count += 1;
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(example());
        }
    }

    pub(crate) fn count_record(
        &mut self,
        key: InternedPartitionId,
        value: Value,
        example: impl FnOnce() -> String,
    ) {
        self.records.push((key, value));
        self.count_occurrence(example);
    }
}

/// The maximum number of missing records that are listed individually.
pub const MISSING_MAX: usize = 1000;

/// A lost record: one that was acknowledged or committed but is missing from the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct MissingRecord {
    /// The partition name, such as `orders-0`.
    pub key: String,
    /// The acknowledged offset.
    pub offset: Option<i64>,
    pub value: Value,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum VerdictKind {
    /// All guarantees held, and the evidence is complete.
    Pass,
    /// A guarantee was violated.
    Fail,
    /// No violation was found, but the evidence is incomplete. This must never count as a pass.
    #[default]
    Unknown,
}

/// The consistency checker's result: the overall verdict, record counts and anomalies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Verdict {
    /// The overall result, derived from the anomalies found.
    pub verdict: VerdictKind,
    /// Values whose send was acknowledged.
    pub acknowledged: u64,
    /// Values whose send has an unknown outcome.
    pub unknown: u64,
    /// Values whose send certainly failed.
    pub failed: u64,
    /// The total number of records that consumers' polls returned. A record that was read several
    /// times counts each time.
    pub records_read: u64,
    /// The number of distinct values that successful `read_committed` polls returned.
    pub values_read: u64,

    /// Lost records: record values that were acknowledged or committed but are missing from the
    /// log.
    pub lost: Finding,
    /// The first `MISSING_MAX` lost records.
    #[serde(skip)]
    pub missing: Vec<MissingRecord>,
    /// Values that appear at more than one offset of a partition, unless they are `resent`.
    pub duplicated: Finding,
    /// Ordering violations: a producer's records out of send order, or a consumer that moved
    /// backwards.
    pub reordered: Finding,
    /// Phantom records: record values that a consumer read but no producer sent.
    pub phantom: Finding,
    /// Offsets that held different values at different times or for different clients.
    pub inconsistent: Finding,
    /// Aborted reads: record values that a consumer read although their send or transaction
    /// definitely failed.
    pub aborted_read: Finding,
    /// Skipped records: cases in which a consumer jumped over records of the log, or no member of
    /// the consumer group received a range of records.
    pub skipped: Finding,
    /// Record values that were read before their transaction's commit was requested, either by that
    /// transaction or by another consumer.
    pub precommitted_read: Finding,
    /// Cycles of transactions that read each other's writes.
    pub circular: Finding,
    /// Transactions that committed although a newer producer had taken over their transactional id.
    pub fenced_commit: Finding,
    /// Input records that more than one committed transaction of a group consumed.
    pub reprocessed: Finding,
    /// Input records that a consumer group skipped: its position moved past them, but no committed
    /// transaction consumed them.
    pub unprocessed: Finding,
    /// Cases in which a partition's last stable offset moved backwards between two lookups.
    pub stable_offset_regression: Finding,
    /// Partitions in which a transaction stayed open beyond its timeout.
    pub hanging_transaction: Finding,

    /// Acknowledged records that no consumer received. They also count as `lost` if the whole topic
    /// was read back at the end.
    pub unseen: Finding,
    /// Records that a consumer group member read again after a rebalance. This is not a violation.
    pub redelivered: Finding,
    /// Group members that skipped ahead to another member's committed offset. This is not a
    /// violation.
    pub group_skipped: Finding,
    /// Cycles of transactions whose writes are interleaved in conflicting orders. This is not a
    /// violation, because Kafka does not isolate the writes of concurrent transactions.
    pub write_cycle: Finding,
    /// Values of which each copy has another producer ID, epoch or sequence number. The producer has
    /// sent them as new records, so this is no violation by the cluster.
    pub resent: Finding,
}

impl Verdict {
    pub(crate) fn add_missing_record(&mut self, missing: impl FnOnce() -> MissingRecord) {
        if self.missing.len() < MISSING_MAX {
            self.missing.push(missing());
        }
    }

    /// The anomalies that violate a guarantee, by name.
    pub fn violations(&self) -> impl Iterator<Item = (&'static str, &Finding)> {
        [
            ("lost", &self.lost),
            ("duplicated", &self.duplicated),
            ("reordered", &self.reordered),
            ("phantom", &self.phantom),
            ("inconsistent", &self.inconsistent),
            ("aborted_read", &self.aborted_read),
            ("skipped", &self.skipped),
            ("precommitted_read", &self.precommitted_read),
            ("circular", &self.circular),
            ("fenced_commit", &self.fenced_commit),
            ("reprocessed", &self.reprocessed),
            ("unprocessed", &self.unprocessed),
            ("stable_offset_regression", &self.stable_offset_regression),
            ("hanging_transaction", &self.hanging_transaction),
        ]
        .into_iter()
        .filter(|(_, finding)| finding.count > 0)
    }

    pub(crate) fn decide_verdict(&mut self, final_read: FinalReadCoverage) {
        let broken = self.violations().next().is_some();
        self.verdict = if broken {
            VerdictKind::Fail
        } else if final_read == FinalReadCoverage::Partial || self.acknowledged == 0 {
            VerdictKind::Unknown
        } else {
            VerdictKind::Pass
        };
    }
}

impl fmt::Display for VerdictKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            VerdictKind::Pass => "pass",
            VerdictKind::Fail => "fail",
            VerdictKind::Unknown => "unknown",
        })
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{}: {} acknowledged, {} unknown, {} failed; {} read, {} distinct",
            self.verdict,
            self.acknowledged,
            self.unknown,
            self.failed,
            self.records_read,
            self.values_read
        )?;
        for (name, finding) in self.violations() {
            writeln!(f, "  {name}: {}", finding.count)?;
            for example in &finding.examples {
                writeln!(f, "    {example}")?;
            }
        }
        for (name, finding) in [
            ("unseen", &self.unseen),
            ("redelivered to a group", &self.redelivered),
            ("skipped within a group", &self.group_skipped),
            ("sent again by the producer, with a new sequence number", &self.resent),
        ] {
            if finding.count > 0 {
                writeln!(f, "  {name}: {}", finding.count)?;
            }
        }
        Ok(())
    }
}
