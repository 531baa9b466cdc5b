//! The result of checking an application's recorded Kafka traffic.

use std::collections::BTreeMap;
use std::fmt;

use history::VerdictKind;
use serde::{Deserialize, Serialize};
use util::words::plain_count_with_noun;

use super::TopicSummary;
use crate::Library;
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
    /// How the application used each topic.
    #[serde(default)]
    pub topics: BTreeMap<String, TopicSummary>,
    /// How often an instance has exited by itself, and was restarted.
    #[serde(default)]
    pub exits: usize,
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
    /// Set if it has happened before or after the faults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub occasion: Option<Occasion>,
    /// What to do about the cause.
    #[serde(default)]
    pub remedy: Option<String>,
    /// The requests behind the example.
    #[serde(default)]
    pub evidence: Vec<Evidence>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Occasion {
    /// While the instances started.
    Start,
    /// When the lab stopped them with SIGTERM.
    End,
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
        let occasion = match self.occasion {
            Some(Occasion::Start) => " before the faults",
            Some(Occasion::End) => " after the faults",
            None => "",
        };
        format!("{} {what}{occasion}", plain_count_with_noun(self.count, noun))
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
        self.cause.map_or(Ok(()), |it| write!(f, ": {}", it.description()))?;
        self.remedy.as_ref().map_or(Ok(()), |it| write!(f, "; {it}"))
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

    /// States what the requests must look like. The wire does not show a client's settings, so one
    /// is named only where a test applies it to a failing application, which then passes.
    pub(super) fn remedy(self, library: Option<Library>) -> String {
        let (rule, setting) = match self {
            Self::NoIdempotence => {
                ("retry only with an idempotent producer", Some("enable.idempotence=true"))
            }
            Self::WeakAcks => (
                "wait until all in-sync replicas have a record",
                Some("acks=all and enable.idempotence=true"),
            ),
            Self::ResetToLatest => (
                "without a committed offset, start at the beginning",
                Some("auto.offset.reset=earliest"),
            ),
            Self::LongRequestTimeout => {
                ("give up on a request sooner, and retry it", Some("socket.timeout.ms=2000"))
            }
            Self::CommitBeforeProcessing => {
                ("commit an offset only after its output is acknowledged", None)
            }
            Self::OffsetsOutsideTransaction | Self::NoTransaction => (
                "begin a transaction, send the output and then the offsets in it, and commit it",
                None,
            ),
            Self::ReadUncommitted => ("fetch only the records of committed transactions", None),
            Self::NoRetry => ("send a record again until it is acknowledged", None),
            Self::NewSequence => {
                ("leave retries to the library, and do not let records expire in it", None)
            }
        };
        match setting.filter(|_| library == Some(Library::Librdkafka)) {
            Some(setting) => format!("{rule}: set {setting}"),
            None => rule.into(),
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
