//! Aggregates the results of all repeats into the report data, from which the HTML page, the
//! terminal table and the `-o json` output are rendered.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::differences::{self, ConditionDifference};
use super::not_shown::caveats;
use crate::experiment::{Limits, MeasuredOperation, TimeoutPreset};
use crate::run::results::{
    AcksAroundFault, Anomaly, ApplicationResult, CheckerSelfTest, ClusterEvent,
    ClusterResourceUsage, ConsumerGroupStats, FailoverPhaseDurations, IncompleteMetrics,
    LostRecord, RepeatResult, ResourceUsage, ThroughputLatencySeries, ViolationCounts,
};
use crate::run::{
    CriticalPath, HostInfo, Latencies, QuorumElectionStats, ReportedClusterSetup, RunPlan,
    RunResults, TestConditions, results::LongestStalls,
};
use critical_path::{PlaybackTimelines, SwitchReplay};
use history::VerdictKind;

/// The final report of a run. The field names are stable, because scripts read them.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Report {
    /// The experiment's name.
    pub experiment: String,
    /// A short description of the experiment.
    pub about: String,
    /// The combined result (pass, fail or unknown) of all repeats.
    pub verdict: VerdictKind,
    /// The result of each repeat, in execution order.
    pub runs: Vec<RepeatSummary>,
    /// The path of the HTML report.
    pub report: PathBuf,
    /// The seed of all random choices.
    pub seed: u64,
    /// The kind of client operation whose stalls are compared between the systems under test:
    /// writes, reads, consumer group reads or admin requests.
    pub measure: MeasuredOperation,
    /// The failure detection timeouts.
    pub timeouts: TimeoutPreset,
    /// The experiment's upper bounds on stalls and latency.
    pub limits: Limits,
    /// The aggregated results of each system under test. Janus in raft mode and in ZooKeeper mode
    /// come first.
    pub systems: Vec<SystemReport>,
    /// The acknowledged records that were lost.
    pub offending: Vec<LostRecordInRepeat>,
    /// The cluster events, such as faults and leader changes, from the repeat in which the most
    /// records violated a guarantee.
    pub events: Vec<ClusterEvent>,
    /// Caveats: skipped systems, and anything else that this run did not test.
    pub not_shown: Vec<Caveat>,
    /// Whether the run was interrupted.
    pub interrupted: bool,
    /// The start time, formatted for display.
    pub began: String,
    /// The duration of the run.
    pub seconds: u64,
    /// When the last repeat ended, in milliseconds since the Unix epoch.
    #[serde(default)]
    pub ended_ms: i64,
    /// The machine that the experiment ran on.
    pub host: HostInfo,
    /// For each system under test, its name and its non-default settings as (key, value) pairs.
    pub settings: Vec<(String, Vec<(String, String)>)>,
    /// Whether the stall and latency limits apply only to Janus, and not to the other systems under
    /// test. Defaults to true when reading a report that lacks this field.
    #[serde(default = "default_true")]
    pub limits_only_janus: bool,
    /// The systems under test that were skipped, each with the reason.
    #[serde(default)]
    pub left_out: Vec<Caveat>,
    /// The command lines that reproduce the results: one for a single run, or one per run if the
    /// report compares several runs.
    #[serde(default)]
    pub commands: Vec<String>,
    /// The test conditions, such as the replication factor, that differed between the compared
    /// systems.
    #[serde(default)]
    pub differences: Vec<ConditionDifference>,
    /// The command that reproduces a run with a user's application. Absent from other runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
}

fn default_true() -> bool {
    true
}

/// The part of a `RepeatResult` that `report.json` lists.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RepeatSummary {
    /// Janus's metadata mode, `raft` or `zookeeper`. `null` for other systems.
    pub mode: Option<String>,
    /// `janus`, or the ID of another system, such as `kafka-4.3`.
    pub system: String,
    /// The `id` of the `SystemReport` that this result belongs to. For Janus, it is the cluster's
    /// initial metadata mode, such as `raft`.
    #[serde(default)]
    pub system_id: String,
    /// Starts at 1.
    pub repeat: u32,
    /// A digest of the Janus server binaries that were tested.
    #[serde(default)]
    pub build: String,
    /// The random seed of the whole run.
    pub seed: u64,
    /// Whether this repeat passed, failed or was inconclusive.
    pub verdict: VerdictKind,
    /// The reasons why this repeat did not pass.
    #[serde(default)]
    pub reasons: Vec<String>,
    /// The number of acknowledged records.
    pub acknowledged: u64,
    /// The violation count of each guarantee.
    #[serde(flatten)]
    pub checks: ViolationCounts,
    /// The longest stall that producers saw.
    pub write_gap_ms: f64,
    /// The longest stall that consumers saw. `null` for an application that consumed nothing.
    pub read_gap_ms: Option<f64>,
    /// The longest time without a successful administrative request.
    pub admin_gap_ms: f64,
    /// The outage, broken down by failover phase.
    pub phases_ms: FailoverPhaseDurations,
    /// The names of the metrics that were not fully measured, and so are only lower bounds.
    #[serde(default)]
    pub unobserved: IncompleteMetrics,
    /// How long the fault stalled the operations that the experiment measures: writes, reads or
    /// admin requests.
    #[serde(default)]
    pub outage_ms: Option<f64>,
    /// The time from the end of the last fault until every replica was in sync.
    #[serde(default)]
    pub complete_ms: Option<f64>,
    /// How often a broker that had not failed lost its leadership.
    #[serde(default)]
    pub false_failovers: Option<u64>,
    /// The total resource usage of the servers.
    #[serde(default)]
    pub cost: ClusterResourceUsage,
    /// The command line that reruns only this repeat. Set only if the repeat did not pass.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// The consumer group's stall, rebalances and redeliveries. `null` if the workload has no
    /// group.
    #[serde(default)]
    pub group: Option<ConsumerGroupStats>,
    /// Each kind of anomaly that was found, with its evidence.
    #[serde(default)]
    pub anomalies: Vec<Anomaly>,
    /// The chain of server events that determined the outage's duration. `null` if the system's
    /// servers do not record such events.
    #[serde(default)]
    pub critical_path: Option<CriticalPath>,
    /// Latency percentiles during the faults.
    #[serde(default)]
    pub latency: Latencies,
    /// Elections in the metadata quorum.
    #[serde(default)]
    pub elections: QuorumElectionStats,
    /// What only a repeat with a user's application has.
    #[serde(flatten)]
    pub application: Option<ApplicationResult>,
}

/// All measurements of one system under test. Each list of measurements has one entry per repeat
/// that passed or failed; inconclusive repeats are omitted.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SystemReport {
    /// The system's ID in file names and flags, such as `raft`, `zookeeper` or `kafka-4.3`.
    pub id: String,
    /// The display name.
    pub name: String,
    /// The number of acknowledged records in all repeats.
    pub acknowledged: u64,
    /// The longest producer stall in each repeat.
    pub write_gap_ms: Vec<f64>,
    /// The longest consumer stall in each repeat.
    pub read_gap_ms: Vec<f64>,
    /// The longest stall of admin requests in each repeat.
    pub admin_gap_ms: Vec<f64>,
    /// For each repeat, the time from the end of the fault until every replica was in sync.
    pub complete_ms: Vec<f64>,
    /// Details of the repeat whose longest stall is the median across all repeats.
    pub median: Option<MedianRepeat>,
    /// The write stalls of each partition, aggregated over the repeats.
    pub partitions: Vec<PartitionReport>,
    /// The violation counts, summed over all repeats.
    pub checks: ViolationCounts,
    /// The consistency checker's self-test in the first repeat: whether the checker detected a
    /// deliberately removed record.
    pub judge: CheckerSelfTest,
    /// The checker's self-test results, as (passed, attempted). Each self-test removes a record and
    /// expects it to be reported as lost.
    pub noticed: (usize, usize),
    /// The servers' resource usage in the repeat with the median stall.
    pub cost: ClusterResourceUsage,
    /// The duration of the stall that the fault caused, for each repeat.
    #[serde(default)]
    pub outage_ms: Vec<f64>,
    /// The names of the metrics that were not fully measured in at least one repeat, and so are
    /// only lower bounds.
    #[serde(default)]
    pub unobserved: IncompleteMetrics,
    /// The cluster size and topic configuration, as reported by the cluster in the first repeat in
    /// which they could be queried.
    #[serde(default)]
    pub setup: ReportedClusterSetup,
    /// The broker session timeout, as set by the lab or declared in an external cluster's TOML
    /// file.
    #[serde(default)]
    pub session_ms: Option<u32>,
    /// The consumer group's longest stall in each repeat.
    #[serde(default)]
    pub group_gap_ms: Vec<f64>,
    /// The faults, timeouts and settings with which the system was tested. `None` in reports from
    /// releases that did not record them.
    #[serde(default)]
    pub conditions: Option<TestConditions>,
    /// The repeat that the report plays back as per-server timelines: the first one that did not
    /// pass, or else the one with the median stall.
    #[serde(default)]
    pub replayed: Option<ReplayedRepeat>,
}

/// The report plays this repeat back as per-server timelines.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ReplayedRepeat {
    /// Starts at 1.
    pub repeat: u32,
    /// Each server's timeline of events, which the HTML report plays back.
    pub replay: PlaybackTimelines,
    /// The steps of the mode switch, if one was completed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub switch: Option<SwitchReplay>,
    /// The chain of server events that determined the outage's duration. `null` if the system's
    /// servers do not record such events.
    #[serde(default)]
    pub critical_path: Option<CriticalPath>,
}

/// The repeat whose outage is the median across all repeats. The report charts it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MedianRepeat {
    /// Starts at 1.
    pub repeat: u32,
    /// A description of the first fault that was injected in this repeat.
    pub what: String,
    /// When the last fault was healed, in seconds since the first fault.
    pub until_s: Option<f64>,
    /// The longest client stall in this repeat, for the kind of operation that the experiment
    /// measures.
    pub gap_ms: f64,
    /// How long the client had already been stalled when the fault was injected.
    pub before_ms: f64,
    /// The duration of the outage after the fault, by failover phase.
    pub phases_ms: FailoverPhaseDurations,
    /// Throughput and latency over time, for the whole of this repeat.
    pub timeline: ThroughputLatencySeries,
    /// The acknowledgements around the fault.
    pub close_up: AcksAroundFault,
    /// The chain of server events that determined the outage's duration. `null` if the system's
    /// servers do not record such events.
    #[serde(default)]
    pub critical_path: Option<CriticalPath>,
}

/// The write stalls of one partition across repeats.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PartitionReport {
    /// The partition index.
    pub id: i32,
    /// Whether an injected fault targeted the partition's leader in most repeats.
    pub led: bool,
    /// The median and maximum, across repeats, of the partition's longest write stall.
    pub gap_ms: MedianAndWorst,
}

/// The median and the maximum of a series.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct MedianAndWorst {
    pub median: f64,
    pub worst: f64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LostRecordInRepeat {
    /// The ID of the system under test, such as `raft` or `kafka-4.3`.
    pub system: String,
    pub repeat: u32,
    #[serde(flatten)]
    pub record: LostRecord,
}

/// A scenario or system that the run did not test, and why.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Caveat {
    /// The scenario or system that is not covered.
    pub what: String,
    /// Why the run did not test this scenario or system.
    pub why: String,
}

/// The median. `None` for an empty slice.
pub fn median(values: &[f64]) -> Option<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let (low, high) = (sorted.get((sorted.len().max(1) - 1) / 2)?, sorted[sorted.len() / 2]);
    Some((low + high) / 2.0)
}

pub fn max_or_zero(values: &[f64]) -> f64 {
    values.iter().copied().fold(0.0, f64::max)
}

/// Fail if any failed, otherwise unknown if any is unknown or there are none.
pub fn combine_verdicts(verdicts: impl Iterator<Item = VerdictKind>) -> VerdictKind {
    let verdicts: Vec<VerdictKind> = verdicts.collect();
    match verdicts.as_slice() {
        all if all.contains(&VerdictKind::Fail) => VerdictKind::Fail,
        all if all.is_empty() || all.contains(&VerdictKind::Unknown) => VerdictKind::Unknown,
        _ => VerdictKind::Pass,
    }
}

impl Report {
    pub fn has_application(&self) -> bool {
        self.command.is_some()
    }

    pub(super) fn count_with_verdict(&self, verdict: VerdictKind) -> usize {
        self.runs.iter().filter(|run| run.verdict == verdict).count()
    }

    /// The display name of the system that `run` tested.
    pub(super) fn system_name_of<'a>(&'a self, run: &'a RepeatSummary) -> &'a str {
        self.systems.iter().find(|system| run.ran_on(system)).map_or(&run.system, |it| &it.name)
    }

    pub(super) fn format_start_and_duration(&self) -> String {
        super::page::format_start_and_duration(&self.began, self.seconds)
    }

    /// Aggregates the results of all repeats.
    pub fn new(plan: &RunPlan, results: &RunResults) -> Self {
        let experiment = &plan.experiment;
        let cycles = &results.cycles;
        let mut ids: Vec<&str> = Vec::new();
        for cycle in cycles {
            if !ids.contains(&cycle.system.as_str()) {
                ids.push(&cycle.system);
            }
        }
        ids.sort_by_key(|id| ["raft", "zookeeper"].iter().position(|it| it == id).unwrap_or(2));
        let of = |id: &str| cycles.iter().filter(|it| it.system == id).collect::<Vec<_>>();
        let telling = cycles.iter().max_by_key(|it| (it.offending.len(), !it.reasons.is_empty()));
        let offending = cycles.iter().flat_map(|cycle| {
            cycle.offending.iter().map(|record| LostRecordInRepeat {
                system: cycle.system.clone(),
                repeat: cycle.repeat,
                record: record.clone(),
            })
        });
        let mut verdict = combine_verdicts(cycles.iter().map(|cycle| cycle.verdict));
        let has_application = experiment.application.is_used();
        let only_reads = has_application && cycles.iter().all(|it| it.acknowledged == 0);
        let measure = if only_reads { MeasuredOperation::Reads } else { experiment.measure };
        let systems: Vec<_> =
            ids.into_iter().map(|id| SystemReport::of(&of(id), plan, measure)).collect();
        let is_cut_short = has_application
            && results.left_out.is_empty()
            && cycles.len() < plan.repeats.len() * plan.systems.len();
        if (results.interrupted || !results.left_out.is_empty()) && verdict == VerdictKind::Pass {
            verdict = VerdictKind::Unknown;
        }
        Self {
            experiment: experiment.name.clone(),
            about: experiment.about.clone(),
            verdict,
            runs: cycles.iter().map(|cycle| RepeatSummary::of(cycle, plan)).collect(),
            report: plan.folder.path().join("report.html"),
            seed: experiment.seed,
            measure,
            timeouts: experiment.timeouts,
            limits: experiment.limits.clone(),
            differences: differences::find_differences(&systems),
            systems,
            offending: offending.collect(),
            events: telling.map(|cycle| cycle.events.clone()).unwrap_or_default(),
            not_shown: caveats(experiment, results),
            interrupted: results.interrupted || is_cut_short,
            began: results.began.strftime("%-d %B %Y, %H:%M").to_string(),
            seconds: results.took.as_secs(),
            ended_ms: cycles.iter().map(|cycle| cycle.ended_ms).max().unwrap_or(0),
            host: results.host.clone(),
            settings: plan.systems.iter().map(|it| (it.name(), it.settings())).collect(),
            limits_only_janus: plan.limits_only_janus,
            left_out: results
                .left_out
                .iter()
                .cloned()
                .map(|(what, why)| Caveat { what, why })
                .collect(),
            commands: vec![plan.invocation.command_line()],
            command: has_application.then(|| plan.invocation.command_line()),
        }
    }
}

impl RepeatSummary {
    pub fn ran_on(&self, system: &SystemReport) -> bool {
        match self.system_id.as_str() {
            // A report from an older release has no `system_id`, so match by metadata mode or
            // system name instead.
            "" => *self.mode.as_ref().unwrap_or(&self.system) == system.id,
            id => id == system.id,
        }
    }

    fn of(cycle: &RepeatResult, plan: &RunPlan) -> Self {
        let LongestStalls { write_ms, read_ms, admin_ms, complete_ms } = cycle.gaps;
        let command =
            || plan.invocation.for_repeat(cycle.repeat, cycle.mode.as_deref()).command_line();
        Self {
            mode: cycle.mode.clone(),
            system: if cycle.mode.is_some() { "janus".into() } else { cycle.system.clone() },
            system_id: cycle.system.clone(),
            build: cycle.build.clone(),
            repeat: cycle.repeat,
            seed: plan.experiment.seed,
            verdict: cycle.verdict,
            reasons: cycle.reasons.clone(),
            acknowledged: cycle.acknowledged,
            checks: cycle.checks.clone(),
            write_gap_ms: write_ms,
            read_gap_ms: cycle
                .application
                .as_ref()
                .map_or(Some(read_ms), |_| cycle.unobserved.if_complete("read_gap_ms", read_ms)),
            admin_gap_ms: admin_ms,
            phases_ms: cycle.phases_ms.clone(),
            unobserved: cycle.unobserved.clone(),
            outage_ms: cycle.outage_ms,
            complete_ms,
            false_failovers: cycle.false_failovers,
            cost: cycle.cost,
            latency: cycle.latency.clone(),
            elections: cycle.elections.clone(),
            command: (cycle.verdict != VerdictKind::Pass).then(command),
            group: cycle.group,
            anomalies: cycle.anomalies.clone(),
            critical_path: cycle.critical_path.clone(),
            application: cycle.application.clone(),
        }
    }
}

impl SystemReport {
    /// The longest stall of each repeat, for the operations that `measure` selects.
    pub(super) fn longest_stalls_ms(&self, measure: MeasuredOperation) -> &[f64] {
        match measure {
            MeasuredOperation::Writes => &self.write_gap_ms,
            MeasuredOperation::Reads => &self.read_gap_ms,
            MeasuredOperation::Group => &self.group_gap_ms,
            MeasuredOperation::Admin => &self.admin_gap_ms,
        }
    }

    /// Aggregates the results of all repeats on one system under test. The stall statistics exclude
    /// inconclusive repeats.
    fn of(cycles: &[&RepeatResult], plan: &RunPlan, measure: MeasuredOperation) -> Self {
        let counted = cycles.iter().copied().filter(|cycle| cycle.verdict != VerdictKind::Unknown);
        let counted: Vec<&RepeatResult> = counted.collect();
        let gaps = |name: &str, of: fn(&LongestStalls) -> f64| {
            counted.iter().filter_map(|it| it.unobserved.if_complete(name, of(&it.gaps))).collect()
        };
        let mut by_gap = counted.clone();
        by_gap.sort_by(|one, other| {
            let outage_ms =
                |it: &RepeatResult| it.outage_ms.unwrap_or(it.longest_stall_ms(measure));
            outage_ms(one).total_cmp(&outage_ms(other))
        });
        let median_repeat = by_gap.get((by_gap.len().max(1) - 1) / 2).copied();
        let first = cycles.first();
        let not_passed = cycles.iter().copied().filter(|it| it.verdict != VerdictKind::Pass);
        let system =
            plan.systems.iter().find(|system| first.is_some_and(|it| it.system == system.id()));
        let setup = cycles.iter().map(|cycle| &cycle.setup).find(|it| it.brokers.is_some());
        Self {
            id: first.map(|it| it.system.clone()).unwrap_or_default(),
            name: first.map(|it| it.name.clone()).unwrap_or_default(),
            acknowledged: cycles.iter().map(|cycle| cycle.acknowledged).sum(),
            write_gap_ms: gaps("write_gap_ms", |it| it.write_ms),
            read_gap_ms: gaps("read_gap_ms", |it| it.read_ms),
            admin_gap_ms: gaps("admin_gap_ms", |it| it.admin_ms),
            complete_ms: counted.iter().filter_map(|cycle| cycle.gaps.complete_ms).collect(),
            median: median_repeat.map(|cycle| MedianRepeat::of(cycle, measure)),
            partitions: partition_reports(&counted),
            checks: cycles
                .iter()
                .fold(ViolationCounts::default(), |sum, cycle| sum.plus(&cycle.checks)),
            judge: first.map(|it| it.judge.clone()).unwrap_or_default(),
            noticed: (cycles.iter().filter(|it| it.judge.noticed).count(), cycles.len()),
            cost: median_repeat.map(|cycle| cycle.cost).unwrap_or_default(),
            outage_ms: counted.iter().filter_map(|cycle| cycle.outage_ms).collect(),
            unobserved: IncompleteMetrics::union(cycles.iter().map(|cycle| &cycle.unobserved)),
            setup: setup.cloned().unwrap_or_default(),
            session_ms: system.map(|system| system.broker_session_timeout_ms()),
            group_gap_ms: counted.iter().filter_map(|cycle| Some(cycle.group?.gap_ms)).collect(),
            conditions: cycles.iter().find_map(|cycle| cycle.conditions.clone()),
            replayed: not_passed.chain(median_repeat).find_map(|it| {
                Some(ReplayedRepeat {
                    repeat: it.repeat,
                    replay: it.replay.clone()?,
                    switch: it.switch.clone(),
                    critical_path: it.critical_path.clone(),
                })
            }),
        }
    }
}

impl MedianRepeat {
    fn of(cycle: &RepeatResult, measure: MeasuredOperation) -> Self {
        Self {
            repeat: cycle.repeat,
            what: cycle.faults.first().map(|fault| fault.what.clone()).unwrap_or_default(),
            until_s: cycle.faults.iter().filter_map(|fault| fault.until_s).reduce(f64::max),
            gap_ms: cycle.longest_stall_ms(measure),
            before_ms: cycle.before_ms,
            phases_ms: cycle.phases_ms.clone(),
            timeline: cycle.timeline.clone(),
            close_up: cycle.close_up.clone(),
            critical_path: cycle.critical_path.clone(),
        }
    }
}

fn partition_reports(cycles: &[&RepeatResult]) -> Vec<PartitionReport> {
    let ids = cycles.first().into_iter().flat_map(|cycle| &cycle.partitions).map(|it| it.id);
    let report = |id: i32| {
        let all = cycles.iter().flat_map(|cycle| &cycle.partitions).filter(|it| it.id == id);
        let (led, gaps): (Vec<bool>, Vec<f64>) = all.map(|it| (it.led, it.gap_ms)).unzip();
        PartitionReport {
            id,
            led: led.iter().filter(|led| **led).count() * 2 > led.len(),
            gap_ms: MedianAndWorst {
                median: median(&gaps).unwrap_or(0.0),
                worst: max_or_zero(&gaps),
            },
        }
    };
    ids.map(report).collect()
}

impl RepeatResult {
    fn longest_stall_ms(&self, measure: MeasuredOperation) -> f64 {
        match measure {
            MeasuredOperation::Writes => self.gaps.write_ms,
            MeasuredOperation::Reads => self.gaps.read_ms,
            MeasuredOperation::Group => self.group.map_or(0.0, |it| it.gap_ms),
            MeasuredOperation::Admin => self.gaps.admin_ms,
        }
    }
}

impl ClusterResourceUsage {
    /// The total resource usage of the servers.
    pub(super) fn total(&self) -> ResourceUsage {
        ResourceUsage { cpu_s: self.cpu_s, memory_mb: self.memory_mb, written_mb: self.written_mb }
    }
}

impl ViolationCounts {
    fn plus(&self, other: &Self) -> Self {
        Self {
            unknown: self.unknown + other.unknown,
            lost: self.lost + other.lost,
            duplicated: self.duplicated + other.duplicated,
            reordered: self.reordered + other.reordered,
            phantom: self.phantom + other.phantom,
            inconsistent: self.inconsistent + other.inconsistent,
            skipped: self.skipped + other.skipped,
            committed_back: self.committed_back + other.committed_back,
            two_leaders: self.two_leaders + other.two_leaders,
            replicas_differ: self.replicas_differ + other.replicas_differ,
            changes_lost: self.changes_lost + other.changes_lost,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_is_never_a_pass() {
        use VerdictKind::{Fail, Pass, Unknown};
        assert_eq!(combine_verdicts([Pass, Pass].into_iter()), Pass);
        assert_eq!(combine_verdicts([Pass, Unknown].into_iter()), Unknown);
        assert_eq!(combine_verdicts([Unknown, Fail].into_iter()), Fail);
        assert_eq!(combine_verdicts([].into_iter()), Unknown);
    }

    #[test]
    fn the_median_handles_empty_odd_and_even_inputs() {
        assert_eq!(median(&[]), None);
        assert_eq!(median(&[3.0]), Some(3.0));
        assert_eq!(median(&[9.0, 1.0, 3.0]), Some(3.0));
        assert_eq!(median(&[9.0, 1.0, 3.0, 5.0]), Some(4.0));
    }
}
