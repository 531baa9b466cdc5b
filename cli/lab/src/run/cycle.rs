//! What one repeat leaves behind: plain data, kept as JSON, from which reports are made.

use std::collections::BTreeSet;

use cluster::ServerId;
use serde::{Deserialize, Serialize};

use super::setup::Setup;
use history::Judgement;

/// One repeat with one system. Times in `_us` or `_s` count from the first fault.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Cycle {
    /// `raft`, `zookeeper`, `kafka-4.3`.
    pub system: String,
    /// How reports name it.
    pub name: String,
    /// `null` for a system without modes.
    pub mode: Option<String>,
    /// Counted from 1.
    pub repeat: u32,
    /// Of this repeat.
    pub seed: u64,
    /// When it was over, in milliseconds since 1970.
    #[serde(default)]
    pub ended_ms: i64,
    /// Tells one build of the servers from another; empty where they are not Janus's.
    #[serde(default)]
    pub build: String,
    /// What follows from everything below.
    pub verdict: Judgement,
    /// Why it is not a pass.
    pub reasons: Vec<String>,
    /// Records that the cluster promised to keep.
    pub acknowledged: u64,
    /// Whether every partition was read to its end afterwards.
    pub read_back: bool,
    /// What the judges found.
    pub checks: Checks,
    /// What clients felt.
    pub gaps: Gaps,
    /// The gap that `phases_ms` divides began so long before the fault: with the last acknowledgement.
    pub before_ms: f64,
    /// Where the rest of it went.
    pub phases_ms: Phases,
    /// What was broken.
    pub faults: Vec<Broken>,
    /// Every partition's longest write gap.
    pub partitions: Vec<Partition>,
    /// Acknowledgements and waiting over time.
    pub timeline: Timeline,
    /// Single acknowledgements around the first fault.
    pub close_up: CloseUp,
    /// Whether the judge notices what is missing.
    pub judge: Judge,
    /// What the servers used.
    pub cost: Cost,
    /// Records that are not as they should be.
    pub offending: Vec<Offending>,
    /// What happened in the cluster, in order.
    pub events: Vec<Event>,
    /// The fields that were not observed, or only in part.
    #[serde(default)]
    pub unobserved: Unobserved,
    /// What the cluster reported about itself.
    #[serde(default)]
    pub setup: Setup,
    /// The gap that the fault caused, of the kind that the experiment measures.
    #[serde(default)]
    pub outage_ms: Option<f64>,
    /// How often a broker that had not failed lost its leadership.
    #[serde(default)]
    pub false_failovers: Option<u64>,
}

impl Cycle {
    /// Adds to `unobserved` what follows from the other fields. Earlier releases stored only those.
    pub(super) fn infer_unobserved(&mut self) {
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

/// Names of numeric fields without complete evidence. Such a field is only a lower bound, and a 0
/// in it does not mean that nothing happened.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Unobserved(pub BTreeSet<String>);

impl Unobserved {
    pub(super) fn add_if(&mut self, missing: bool, name: &str) {
        self.0.extend(missing.then(|| name.to_owned()));
    }

    /// The fields that any of several repeats did not observe.
    pub fn of_any<'a>(all: impl Iterator<Item = &'a Self>) -> Self {
        Self(all.flat_map(|it| it.0.iter().cloned()).collect())
    }

    /// The value of a field, if it was observed.
    pub fn known<T>(&self, name: &str, value: T) -> Option<T> {
        (!self.0.contains(name)).then_some(value)
    }

    /// A count for people: `12`, `at least 12` or `unknown`. `format` writes the number.
    pub fn show(&self, name: &str, count: u64, format: fn(u64) -> String) -> String {
        match (self.0.contains(name), count) {
            (false, _) => format(count),
            (true, 0) => "unknown".into(),
            (true, _) => format!("at least {}", format(count)),
        }
    }
}

/// How often each promise was broken.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checks {
    /// Sent, and nobody knows whether it is stored.
    pub unknown: u64,
    /// Acknowledged, never read.
    pub lost: u64,
    /// One record at two offsets.
    pub duplicated: u64,
    /// A later record before an earlier one.
    pub reordered: u64,
    /// Read, never sent.
    pub phantom: u64,
    /// One offset with two values.
    pub inconsistent: u64,
    /// Consumers that passed over records.
    pub skipped: u64,
    /// Groups whose committed offset went back.
    pub committed_back: u64,
    /// Epochs of a partition in which two brokers led.
    pub two_leaders: u64,
    /// Partitions whose replicas are not equal at the end.
    pub replicas_differ: u64,
    /// Changes of the metadata that were accepted, and that nobody knows of at the end.
    #[serde(default)]
    pub changes_lost: u64,
}

/// The longest waits, in milliseconds.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Gaps {
    /// Between two acknowledgements of a partition.
    pub write_ms: f64,
    /// Between two records of a partition that a consumer got.
    pub read_ms: f64,
    /// Between two administrative requests that succeeded.
    pub admin_ms: f64,
    /// From the end of the last fault until every replica was in sync. `null` if it never was.
    pub complete_ms: Option<f64>,
}

/// The time from the fault to the end of the outage, divided into milliseconds. A step that was not
/// needed is 0. All are `null` if the servers reported no failover in that time.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Phases {
    /// Until the cluster noticed.
    pub detect: Option<f64>,
    /// Until it had an active controller.
    pub elect: Option<f64>,
    /// Until that knew the metadata.
    pub load: Option<f64>,
    /// Until it had chosen new leaders.
    pub decide: Option<f64>,
    /// Until that was certain to last.
    pub commit: Option<f64>,
    /// Until the new leader knew.
    pub publish: Option<f64>,
    /// Until it acknowledged the first record.
    pub first_ack: Option<f64>,
}

impl Phases {
    /// All of them in order, with what people call them.
    pub fn named(&self) -> [(&'static str, Option<f64>); 7] {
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

/// A fault that happened, or should have.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Broken {
    /// In words: `killed broker 2, the leader of partition 0`.
    pub what: String,
    /// Who was hit.
    pub servers: Vec<ServerId>,
    /// When.
    pub at_s: f64,
    /// When it was undone.
    pub until_s: Option<f64>,
    /// Why it had no effect, if it had none.
    pub without_effect: Option<String>,
}

/// One partition during a repeat.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Partition {
    /// Its number.
    pub id: i32,
    /// Whether a server that was hit led it.
    pub led: bool,
    /// Its longest write gap.
    pub gap_ms: f64,
}

/// Values of equal steps of time.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Timeline {
    /// Where the first step begins.
    pub from_s: f64,
    /// How long a step is.
    pub step_s: f64,
    /// By the time of the acknowledgement.
    pub acked_per_s: Vec<u32>,
    /// The longest wait, by the time at which a record was due. `null` where none was.
    pub latency_max_ms: Vec<Option<f64>>,
}

/// The moment of the fault.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct CloseUp {
    /// Where it begins; negative: before the fault.
    pub from_ms: f64,
    /// Where it ends.
    pub to_ms: f64,
    /// Some partitions, those with the longest gaps for sure.
    pub partitions: Vec<Acks>,
}

/// Acknowledgements of a partition in a close-up.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Acks {
    /// The partition.
    pub id: i32,
    /// Whether a server that was hit led it.
    pub led: bool,
    /// When they came.
    pub acks_ms: Vec<f64>,
}

/// One acknowledged record was taken out of a copy of the history. Did the judge see it?
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Judge {
    /// The record, if there was any.
    pub removed: Option<RecordPosition>,
    /// What was reported beyond what is really missing.
    pub reported: Vec<RecordPosition>,
    /// Exactly that record was.
    pub noticed: bool,
}

/// A place in a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordPosition {
    /// The partition.
    pub partition: i32,
    /// Its offset there.
    pub offset: Option<i64>,
}

/// What all servers together used in a repeat.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Cost {
    /// Processor time.
    pub cpu_s: f64,
    /// Resident memory at its highest.
    pub memory_mb: f64,
    /// Bytes that were handed to disks.
    pub written_mb: f64,
    /// How long it was measured.
    pub seconds: f64,
    /// The part of the above that ZooKeeper servers used, if any ran.
    #[serde(default)]
    pub zookeeper: Option<Share>,
}

/// What some of the servers used.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Share {
    /// Processor time.
    pub cpu_s: f64,
    /// Resident memory when that of the whole cluster was at its highest.
    pub memory_mb: f64,
    /// Bytes that were handed to disks.
    pub written_mb: f64,
}

/// A record that was acknowledged and is not there.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Offending {
    /// What became of it: `lost`.
    pub kind: String,
    /// Its partition.
    pub partition: i32,
    /// The offset that was promised.
    pub offset: Option<i64>,
    /// What it said.
    pub value: u64,
    /// When it was acknowledged.
    pub acked_s: Option<f64>,
    /// Who led the partition then.
    pub broker: Option<i32>,
    /// In which epoch.
    pub epoch: Option<i32>,
    /// What stands at its offset.
    pub now: Option<u64>,
}

/// Something that happened in the cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Event {
    /// When.
    pub at_s: f64,
    /// What, as a sentence without its end.
    pub text: String,
    /// It should not have happened.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub bad: bool,
}
