//! The result of checking an application's recorded Kafka traffic.

use std::collections::BTreeMap;
use std::fmt;

use history::VerdictKind;
use serde::{Deserialize, Serialize};
use util::words::plain_count_with_noun;

use super::TopicSummary;
use crate::event::FindingKind;
use crate::library::{Library, remedies};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Verdict {
    /// The number of acknowledged records. With `acks=0`, every sent record counts.
    pub acknowledged: u64,
    /// Records that were sent but never acknowledged.
    pub unacknowledged: u64,
    /// Records that reached the application at least once.
    pub consumed: u64,
    /// The latency from a record's creation to its acknowledgement.
    pub write_latency: Option<LatencyPercentiles>,
    /// The longest time from the acknowledgement of a record until the application received it.
    pub read_gap_ms: Option<f64>,
    pub findings: Vec<Finding>,
    /// The reasons why the application's traffic could not be fully checked. Any entry prevents a
    /// pass.
    pub incomplete: Vec<String>,
    /// How the application used each topic.
    #[serde(default)]
    pub topics: BTreeMap<String, TopicSummary>,
}

/// A group of anomalies that have the same kind, such as duplicates, cause and topic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Finding {
    pub kind: FindingKind,
    pub count: u64,
    pub cause: Option<ClientSideCause>,
    pub example: String,
    /// Whether the experiment's `application.allow` setting lists this kind of anomaly. If so, the
    /// anomaly does not fail the run.
    pub allowed: bool,
    /// The topic whose records are affected. Empty if the finding has none.
    #[serde(default)]
    pub topic: String,
    /// Whether it concerns the application's reads of the topic, and not its writes.
    #[serde(default)]
    pub is_read: bool,
    /// What to do about the cause, in the terms of the application's client library.
    #[serde(default)]
    pub remedy: Option<String>,
    /// The requests behind the example.
    #[serde(default)]
    pub evidence: Vec<Evidence>,
}

/// A request of the application or an action of the lab. Times are relative to the first fault.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Evidence {
    /// For example, `client producer-1` or `the lab`.
    pub who: String,
    pub what: String,
    pub from_ms: f64,
    pub to_ms: f64,
    /// Whether it is a write that was not acknowledged.
    pub has_failed: bool,
}

/// The client bug or misconfiguration that explains an anomaly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientSideCause {
    NoIdempotence,
    WeakAcks,
    CommitBeforeProcessing,
    ResetToLatest,
    LongRequestTimeout,
    OffsetsOutsideTransaction,
    NoTransaction,
    ReadUncommitted,
    NoRetry,
    NewSequence,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct LatencyPercentiles {
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub max_ms: f64,
}

impl Verdict {
    pub fn kind(&self) -> VerdictKind {
        match (self.findings.iter().any(|it| !it.allowed), self.incomplete.is_empty()) {
            (true, _) => VerdictKind::Fail,
            (false, false) => VerdictKind::Unknown,
            (false, true) => VerdictKind::Pass,
        }
    }

    /// The reasons why the application did not pass the checks.
    pub fn reasons(&self) -> Vec<String> {
        let failures = self.findings.iter().filter(|it| !it.allowed).map(Finding::to_string);
        failures.chain(self.incomplete.iter().cloned()).collect()
    }
}

impl Finding {
    /// A short description, such as `3 records duplicated`.
    pub fn summary(&self) -> String {
        let (noun, what) = match self.kind {
            FindingKind::Lost => ("acknowledged record", "lost"),
            FindingKind::Stopped => return self.example.clone(),
            FindingKind::Abandoned => ("record", "abandoned"),
            FindingKind::Unprocessed => ("input record", "without output"),
            FindingKind::Skipped => ("record", "skipped"),
            FindingKind::Duplicated => ("record", "duplicated"),
            FindingKind::Reprocessed => ("input record", "with duplicate output"),
            FindingKind::Reordered => ("record", "reordered"),
            FindingKind::AbortedRead => ("aborted record", "consumed"),
            FindingKind::SlowWrite => ("record", "acknowledged too late"),
            FindingKind::SlowRead => ("record", "consumed too late"),
            FindingKind::Misdelivered => {
                ("record", "delivered against the guarantees of share groups")
            }
            FindingKind::HighLatency => return "write latency above the limit".into(),
        };
        format!("{} {what}", plain_count_with_noun(self.count, noun))
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.summary())?;
        if self.kind == FindingKind::Abandoned
            || self.cause.is_none() && self.kind != FindingKind::Stopped
        {
            write!(f, " ({})", self.example)?;
        }
        match (self.cause, &self.remedy) {
            (Some(cause), Some(remedy)) => write!(f, ": {}; {remedy}", cause.description()),
            _ => Ok(()),
        }
    }
}

impl ClientSideCause {
    pub fn description(self) -> &'static str {
        match self {
            Self::NoIdempotence => "the producer retried without idempotence",
            Self::WeakAcks => "the producer did not wait for the followers",
            Self::CommitBeforeProcessing => {
                "the offsets were committed before the output was written"
            }
            Self::ResetToLatest => "the consumer jumped to the end of the partition",
            Self::LongRequestTimeout => {
                "the producer kept waiting for a broker that was no longer the leader"
            }
            Self::OffsetsOutsideTransaction => {
                "the offsets are not committed in the output's transaction"
            }
            Self::NoTransaction => "the input was redelivered, and the output is not transactional",
            Self::ReadUncommitted => "the consumer reads uncommitted records",
            Self::NoRetry => "the producer gave up on records that were not stored",
            Self::NewSequence => "the records were sent again with new sequence numbers",
        }
    }

    pub(super) fn remedy(self, library: Option<Library>) -> String {
        let to = remedies(library);
        match self {
            Self::NoIdempotence => to.idempotence.into(),
            Self::WeakAcks => to.acks.into(),
            Self::CommitBeforeProcessing => to.commit_after_processing.into(),
            Self::ResetToLatest => to.earliest.into(),
            Self::LongRequestTimeout => to.request_timeout.into(),
            Self::OffsetsOutsideTransaction => to.offsets_in_transaction.into(),
            Self::NoTransaction => {
                format!("{}, or add \"reprocessed\" to application.allow", to.transactions)
            }
            Self::ReadUncommitted => to.read_committed.into(),
            Self::NoRetry => format!(
                "{}, or add \"abandoned\" to application.allow if the application reports the error",
                to.retries
            ),
            Self::NewSequence => format!("leave retries to the library, and {}", to.retries),
        }
    }
}

impl LatencyPercentiles {
    /// Nearest-rank percentiles. `None` without samples.
    pub fn of(mut samples_us: Vec<u64>) -> Option<Self> {
        samples_us.sort_unstable();
        let percentile = |percent: usize| {
            let index = (samples_us.len() * percent).div_ceil(100).checked_sub(1)?;
            Some(samples_us[index] as f64 / 1000.0)
        };
        Some(Self { p50_ms: percentile(50)?, p99_ms: percentile(99)?, max_ms: percentile(100)? })
    }
}
