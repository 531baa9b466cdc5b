//! The result of one repeat. It is stored as JSON, and reports are generated from it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use application_history::{Finding, LatencyPercentiles, TopicSummary};
use critical_path::{PlaybackTimelines, SwitchReplay};
use health::ServerId;
use history::VerdictKind;
use serde::{Deserialize, Serialize};

use super::conditions::TestConditions;
use super::elections::QuorumElectionStats;
use super::explanation::CriticalPath;
use super::latency::Latencies;
use super::setup::ReportedClusterSetup;
use crate::system::DetectionTimeout;

/// The result of one repeat on one system under test. Points in time, in fields that end in `_us`
/// or `_s`, are relative to the first fault.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RepeatResult {
    /// The system's id, such as `raft`, `zookeeper` or `kafka-4.3`.
    pub system: String,
    /// The system's display name.
    pub name: String,
    /// Janus's metadata mode, `raft` or `zookeeper`. `null` for other systems.
    pub mode: Option<String>,
    /// Starts at 1.
    pub repeat: u32,
    /// The random seed of this repeat.
    pub seed: u64,
    /// The end time, in milliseconds since the Unix epoch.
    #[serde(default)]
    pub ended_ms: i64,
    /// A digest of the Janus server binaries that were tested. Empty for other systems.
    #[serde(default)]
    pub build: String,
    /// Whether this repeat passed, failed or was inconclusive.
    pub verdict: VerdictKind,
    /// The reasons why this repeat did not pass.
    pub reasons: Vec<String>,
    /// The number of acknowledged records.
    pub acknowledged: u64,
    /// Whether every partition was read back to its end after the workload stopped.
    pub read_back: bool,
    /// The violations that the checkers found.
    pub checks: ViolationCounts,
    /// The stalls that clients observed.
    pub gaps: LongestStalls,
    /// How long the client had already been stalled when the fault was injected.
    pub before_ms: f64,
    /// The duration of the outage after the fault, by failover phase.
    pub phases_ms: FailoverPhaseDurations,
    /// The injected faults.
    pub faults: Vec<FaultSummary>,
    /// Each partition's longest write stall.
    pub partitions: Vec<PartitionStall>,
    /// Throughput and latency over time.
    pub timeline: ThroughputLatencySeries,
    /// Individual acknowledgements around the first fault.
    pub close_up: AcksAroundFault,
    /// The checker's self-test: whether it detected a deliberately removed record.
    pub judge: CheckerSelfTest,
    /// The resource usage of the servers.
    pub cost: ClusterResourceUsage,
    /// The acknowledged records that were lost.
    pub offending: Vec<LostRecord>,
    /// The cluster events, such as faults and leader changes, in chronological order.
    pub events: Vec<ClusterEvent>,
    /// The names of the metrics that were not fully measured, and so are only lower bounds.
    #[serde(default)]
    pub unobserved: IncompleteMetrics,
    /// The server counts and topic configuration that the cluster reported.
    #[serde(default)]
    pub setup: ReportedClusterSetup,
    /// How long the fault stalled the operations that the experiment measures: writes, reads or
    /// admin requests.
    #[serde(default)]
    pub outage_ms: Option<f64>,
    /// How often a broker that had not failed lost its leadership.
    #[serde(default)]
    pub false_failovers: Option<u64>,
    /// The consumer group's stall, rebalances and redeliveries. `null` if the workload has no
    /// group.
    #[serde(default)]
    pub group: Option<ConsumerGroupStats>,
    /// Each kind of anomaly that was found, with its evidence.
    #[serde(default)]
    pub anomalies: Vec<Anomaly>,
    /// The faults, timeouts and settings with which the system was tested. `None` in result files
    /// from releases that did not record them.
    #[serde(default)]
    pub conditions: Option<TestConditions>,
    /// The chain of server events that determined the outage's duration. `null` if the system's
    /// servers do not record such events.
    #[serde(default)]
    pub critical_path: Option<CriticalPath>,
    /// Each server's timeline of events, which the HTML report plays back.
    #[serde(default)]
    pub replay: Option<PlaybackTimelines>,
    /// The steps of the mode switch, if one was completed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub switch: Option<SwitchReplay>,
    /// Latency percentiles during the faults.
    #[serde(default)]
    pub latency: Latencies,
    /// Elections in the metadata quorum.
    #[serde(default)]
    pub elections: QuorumElectionStats,
    /// What only a repeat with a user's application has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub application: Option<ApplicationResult>,
}

/// The fields that a repeat with a user's application adds to its entry in `report.json`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ApplicationResult {
    /// The system's display name.
    pub name: String,
    /// Records that were sent but never acknowledged.
    pub unacknowledged: u64,
    /// Records that reached the application at least once.
    pub consumed: u64,
    /// The latency from a record's creation to its acknowledgement, after the first fault.
    pub write_latency: Option<LatencyPercentiles>,
    /// The anomalies, with their causes.
    pub findings: Vec<Finding>,
    /// The reasons why the application's traffic could not be fully checked.
    pub incomplete: Vec<String>,
    /// How the application used each topic.
    pub topics: BTreeMap<String, TopicSummary>,
    /// The injected faults.
    pub faults: Vec<FaultSummary>,
    /// The cluster's failure detection timeouts.
    pub timeouts: Vec<DetectionTimeout>,
    /// One description per simulated region.
    pub regions: Vec<String>,
    /// The directory with the output of the application.
    pub logs: PathBuf,
    /// How often an instance has exited by itself, and was restarted.
    #[serde(default)]
    pub exits: usize,
    /// Whether the `verify` command has passed, if one has run.
    #[serde(default)]
    pub verified: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct ConsumerGroupStats {
    /// The longest time in which the consumer group received no new record from a partition.
    pub gap_ms: f64,
    /// Rebalances after the warm-up.
    pub rebalances: u64,
    /// Records that the group received more than once.
    pub redelivered: u64,
}

/// One kind of anomaly, such as duplicates, that was found in a repeat.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Anomaly {
    /// The name of the check, such as `duplicated`.
    pub kind: String,
    /// The number of occurrences of the anomaly.
    pub count: u64,
    /// Descriptions of the anomaly's first occurrences.
    pub examples: Vec<String>,
}

impl RepeatResult {
    /// Infers which metrics were not fully measured, and adds their names to `unobserved`. Needed
    /// for result files from older releases, which do not list them.
    pub(super) fn infer_incomplete_metrics(&mut self) {
        let has_no_result = self.faults.is_empty();
        let mut add = |missing: bool, names: &[&str]| {
            names.iter().for_each(|name| self.unobserved.add_if(missing, name));
        };
        add(
            !self.read_back,
            &["lost", "duplicated", "reordered", "phantom", "inconsistent", "skipped"],
        );
        add(
            has_no_result,
            &["acknowledged", "unknown", "write_gap_ms", "read_gap_ms", "admin_gap_ms"],
        );
        add(has_no_result, &["committed_back", "two_leaders", "changes_lost"]);
        add(has_no_result || self.mode.is_none(), &["replicas_differ"]);
        add(self.cost.memory_mb == 0.0, &["cpu_s", "memory_mb", "written_mb"]);
    }
}

/// The names of the result fields that could not be fully measured. Such a field is only a lower
/// bound, even if it is 0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct IncompleteMetrics(pub BTreeSet<String>);

impl IncompleteMetrics {
    pub(super) fn add_if(&mut self, missing: bool, name: &str) {
        self.0.extend(missing.then(|| name.to_owned()));
    }

    pub fn union<'a>(all: impl Iterator<Item = &'a Self>) -> Self {
        Self(all.flat_map(|it| it.0.iter().cloned()).collect())
    }

    /// Returns `value` if the result field `name` was fully measured, and `None` otherwise.
    pub fn if_complete<T>(&self, name: &str, value: T) -> Option<T> {
        (!self.0.contains(name)).then_some(value)
    }

    /// Formats a count for display: `12`, `at least 12` or `unknown`. `format` formats the number.
    pub fn format_count(&self, name: &str, count: u64, format: fn(u64) -> String) -> String {
        match (self.0.contains(name), count) {
            (false, _) => format(count),
            (true, 0) => "unknown".into(),
            (true, _) => format!("at least {}", format(count)),
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViolationCounts {
    /// The number of records that were sent with an unknown outcome.
    pub unknown: u64,
    /// The number of acknowledged records that are missing from the log.
    pub lost: u64,
    /// The number of records that appear at more than one offset.
    pub duplicated: u64,
    /// The number of times that records were stored or consumed out of order.
    pub reordered: u64,
    /// The number of records that were consumed but never produced.
    pub phantom: u64,
    /// The number of offsets at which different records were observed.
    pub inconsistent: u64,
    /// The number of times that consumers skipped records.
    pub skipped: u64,
    /// The number of times that a committed offset of the consumer group decreased.
    pub committed_back: u64,
    /// The number of leader epochs for which brokers reported two different leaders of the same
    /// partition.
    pub two_leaders: u64,
    /// The number of partitions whose replicas differ at the end of the run.
    pub replicas_differ: u64,
    /// The number of acknowledged metadata changes that are missing at the end of the run.
    #[serde(default)]
    pub changes_lost: u64,
}

/// The longest client stalls and the cluster's recovery time, in milliseconds.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct LongestStalls {
    /// The longest time between two acknowledgements of a partition.
    pub write_ms: f64,
    /// The longest time between two consumed records of a partition.
    pub read_ms: f64,
    /// The longest time between two successful admin requests.
    pub admin_ms: f64,
    /// The time from the end of the last fault until every replica was in sync. `null` if that
    /// never happened.
    pub complete_ms: Option<f64>,
}

/// The duration of each failover phase, from the fault to the end of the outage, in milliseconds. A
/// phase that did not occur is 0. All fields are `null` if the servers reported no failover during
/// the outage.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct FailoverPhaseDurations {
    /// The time taken to detect the failure.
    pub detect: Option<f64>,
    /// The time taken to elect a controller.
    pub elect: Option<f64>,
    /// The time that the new controller took to load the metadata.
    pub load: Option<f64>,
    /// The time that the controller took to elect new partition leaders.
    pub decide: Option<f64>,
    /// The time taken to commit the leader changes to the metadata store.
    pub commit: Option<f64>,
    /// The time that the leader change took to reach the new leader.
    pub publish: Option<f64>,
    /// The part of the outage, up to the first acknowledged write, that the other phases do not
    /// cover. `RepeatResult::critical_path` has its individual steps.
    pub first_ack: Option<f64>,
}

impl FailoverPhaseDurations {
    /// In chronological order.
    pub fn with_display_names(&self) -> [(&'static str, Option<f64>); 7] {
        let Self { detect, elect, load, decide, commit, publish, first_ack } = *self;
        [
            ("Detect", detect),
            ("Elect", elect),
            ("Load", load),
            ("Decide", decide),
            ("Commit", commit),
            ("Publish", publish),
            ("First ack", first_ack),
        ]
    }
}

/// An injected fault, whether or not it took effect.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FaultSummary {
    /// A description, such as `killed broker 2, the leader of partition 0`.
    pub what: String,
    /// The targeted servers.
    pub servers: Vec<ServerId>,
    /// When the fault was injected.
    pub at_s: f64,
    /// When the fault was healed.
    pub until_s: Option<f64>,
    /// Why the fault had no effect. `None` if it took effect.
    pub without_effect: Option<String>,
}

/// One partition's longest write stall, and whether a fault hit its leader.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PartitionStall {
    /// The partition index.
    pub id: i32,
    /// Whether a fault targeted the partition's leader.
    pub led: bool,
    /// The partition's longest write stall.
    pub gap_ms: f64,
}

/// Throughput and latency in time buckets of equal length.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ThroughputLatencySeries {
    /// The start of the first time bucket.
    pub from_s: f64,
    /// The length of a time bucket.
    pub step_s: f64,
    /// Acknowledged records per second, by acknowledgement time.
    pub acked_per_s: Vec<u32>,
    /// The maximum latency per bucket, by scheduled send time. `null` if no record was scheduled in
    /// it.
    pub latency_max_ms: Vec<Option<f64>>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct AcksAroundFault {
    /// The start of the acknowledgement chart, relative to the fault. Negative means before the
    /// fault.
    pub from_ms: f64,
    /// The end of the acknowledgement chart, relative to the fault.
    pub to_ms: f64,
    /// The acknowledgement times of the partitions with the longest write stalls.
    pub partitions: Vec<PartitionAcks>,
}

/// One partition's acknowledgements around the fault.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PartitionAcks {
    /// The partition index.
    pub id: i32,
    /// Whether a fault targeted the partition's leader.
    pub led: bool,
    /// When the partition acknowledged records, in milliseconds relative to the fault.
    pub acks_ms: Vec<f64>,
}

/// The self-test removes one acknowledged record from a copy of the history, and the checker must
/// report that record as lost.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckerSelfTest {
    /// The record that the checker's self-test removed to simulate a loss. `None` if there was none
    /// to remove.
    pub removed: Option<RecordPosition>,
    /// The records that the checker newly reported as lost after its self-test removed one.
    pub reported: Vec<RecordPosition>,
    /// Whether the checker passed its self-test, by reporting exactly the deliberately removed
    /// record as lost.
    pub noticed: bool,
}

/// The position of a record in a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordPosition {
    pub partition: i32,
    /// The record's offset, if known.
    pub offset: Option<i64>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterResourceUsage {
    /// The CPU time that all servers used.
    pub cpu_s: f64,
    /// Peak resident memory.
    pub memory_mb: f64,
    /// The data that all servers wrote to disk.
    pub written_mb: f64,
    /// How long the servers' resource usage was measured.
    pub seconds: f64,
    /// The ZooKeeper servers' share of the totals, if any ran.
    #[serde(default)]
    pub zookeeper: Option<ResourceUsage>,
}

/// The resource usage of a subset of the servers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct ResourceUsage {
    /// The CPU time that this subset of the servers used.
    pub cpu_s: f64,
    /// The resident memory of these servers when the whole cluster's memory usage peaked.
    pub memory_mb: f64,
    /// The data that this subset of the servers wrote to disk.
    pub written_mb: f64,
}

/// An acknowledged record that is missing from the log.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LostRecord {
    /// The kind of violation, which is always `lost`.
    pub kind: String,
    pub partition: i32,
    /// The offset that the broker acknowledged for the lost record.
    pub offset: Option<i64>,
    pub value: u64,
    /// When the lost record was acknowledged, in seconds since the first fault.
    pub acked_s: Option<f64>,
    /// The partition's leader when the record was acknowledged.
    pub broker: Option<i32>,
    /// The leader epoch when the record was acknowledged.
    pub epoch: Option<i32>,
    /// The value of the different record that consumers read at the lost record's offset, if any.
    pub now: Option<u64>,
}

/// An entry in the report's event list, such as a fault or a leader change.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ClusterEvent {
    /// The time of the event.
    pub at_s: f64,
    /// The event's description for the report, without a final period.
    pub text: String,
    /// Whether the event violates a guarantee that the experiment checks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub bad: bool,
}
