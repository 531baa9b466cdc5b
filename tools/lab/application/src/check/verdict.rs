//! The result of checking an application's recorded Kafka traffic.

use std::fmt;

use history::VerdictKind;
use serde::{Deserialize, Serialize};
use util::words::plain_count_with_noun;

use crate::event::FindingKind;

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
}

/// A group of anomalies that have the same kind, such as duplicates, and the same cause.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Finding {
    pub kind: FindingKind,
    pub count: u64,
    pub cause: Option<ClientSideCause>,
    pub example: String,
    /// Whether the experiment's `application.allow` setting lists this kind of anomaly. If so, the
    /// anomaly does not fail the run.
    pub allowed: bool,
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

    pub(super) fn count_finding(
        &mut self,
        kind: FindingKind,
        cause: Option<ClientSideCause>,
        example: impl FnOnce() -> String,
    ) {
        match self.findings.iter_mut().find(|it| it.kind == kind && it.cause == cause) {
            Some(finding) => finding.count += 1,
            None => self.findings.push(Finding {
                kind,
                count: 1,
                cause,
                example: example(),
                allowed: false,
            }),
        }
    }
}

impl Finding {
    /// A short description, such as `3 records duplicated`.
    pub fn summary(&self) -> String {
        let (noun, what) = match self.kind {
            FindingKind::Lost => ("acknowledged record", "lost"),
            FindingKind::Unprocessed => ("input record", "without output"),
            FindingKind::Skipped => ("record", "skipped"),
            FindingKind::Duplicated => ("record", "duplicated"),
            FindingKind::Reprocessed => ("input record", "with duplicate output"),
            FindingKind::Reordered => ("record", "reordered"),
            FindingKind::AbortedRead => ("aborted record", "consumed"),
            FindingKind::SlowWrite => ("record", "acknowledged too late"),
            FindingKind::SlowRead => ("record", "consumed too late"),
            FindingKind::HighLatency => return "write latency above the limit".into(),
        };
        format!("{} {what}", plain_count_with_noun(self.count, noun))
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.cause {
            Some(cause) => {
                write!(f, "{}: {}; {}", self.summary(), cause.description(), cause.remedy())
            }
            None => write!(f, "{} ({})", self.summary(), self.example),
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
        }
    }

    pub fn remedy(self) -> &'static str {
        match self {
            Self::NoIdempotence => "set enable.idempotence=true",
            Self::WeakAcks => "set acks=all",
            Self::CommitBeforeProcessing => {
                "set enable.auto.commit=false, and commit after processing"
            }
            Self::ResetToLatest => "set auto.offset.reset=earliest",
            Self::LongRequestTimeout => {
                "lower request.timeout.ms (socket.timeout.ms in librdkafka)"
            }
            Self::OffsetsOutsideTransaction => {
                "set enable.auto.commit=false, and call sendOffsetsToTransaction"
            }
            Self::NoTransaction => {
                "set transactional.id, or add \"reprocessed\" to application.allow"
            }
            Self::ReadUncommitted => "set isolation.level=read_committed",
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
