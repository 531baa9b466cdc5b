//! The results of a parameter sweep, which runs an experiment once for each value of one setting.
//! Includes a plot for each metric.

mod page;
mod plot;

use std::path::PathBuf;

use history::VerdictKind;
use serde::Serialize;
use util::words::with_thousands_separators;

use super::charts::{NO_BREAK, format_duration, format_megabytes, format_number};
use super::data::{Caveat, RepeatSummary, Report, combine_verdicts, median};
use crate::experiment::{Experiment, Metric, Sweep};

/// The final report of a sweep. The field names are stable, because scripts read them.
#[derive(Debug, Clone, Serialize)]
pub struct SweepReport {
    /// The experiment's name.
    pub experiment: String,
    /// A short description of the experiment.
    pub about: String,
    /// The combined verdict of the whole sweep.
    pub verdict: VerdictKind,
    /// The key of the experiment setting that the sweep varied, such as `load.acks`.
    pub setting: String,
    /// The path of the HTML report.
    pub report: PathBuf,
    /// The command that reproduces the run.
    pub command: String,
    /// Whether the sweep was stopped before it completed.
    pub interrupted: bool,
    /// The results for each value of the setting that was run.
    pub points: Vec<SweepPoint>,
    /// One plot per metric.
    pub plots: Vec<Plot>,
    /// Caveats: what this run did not test or could not observe.
    pub not_shown: Vec<Caveat>,
    /// The full report for each entry of `points`, in the same order.
    #[serde(skip)]
    pub(super) reports: Vec<Report>,
}

/// The results for one value of the varied setting.
#[derive(Debug, Clone, Serialize)]
pub struct SweepPoint {
    /// The value that the sweep's varied setting had in these runs.
    pub value: String,
    /// The combined verdict of the repeats that ran with this value of the varied setting.
    pub verdict: VerdictKind,
    /// The path of the HTML report for this value of the varied setting.
    pub report: PathBuf,
    /// The result of each repeat that ran with this value of the varied setting.
    pub runs: Vec<RepeatSummary>,
}

/// One metric as a function of the varied setting.
#[derive(Debug, Clone, Serialize)]
pub struct Plot {
    pub metric: Metric,
    /// The unit of the plotted metric: `ms`, `s`, `MB` or `count`.
    pub unit: &'static str,
    /// One series per system.
    pub series: Vec<Series>,
}

/// One metric of one system. The lists have an entry for each value of the varied setting.
#[derive(Debug, Clone, Serialize)]
pub struct Series {
    /// The ID of the system under test, such as `raft` or `kafka-4.3`.
    pub id: String,
    /// The system's display name.
    pub name: String,
    /// The metric's measurements for each value of the varied setting. Omits repeats that were
    /// inconclusive or did not measure it.
    pub samples: Vec<Vec<f64>>,
    /// The median for each value of the varied setting. `null` where there is no sample.
    pub medians: Vec<Option<f64>>,
    /// The ZooKeeper ensemble's median memory or CPU time. `null` for other metrics, or without
    /// ZooKeeper.
    pub zookeeper_medians: Vec<Option<f64>>,
}

struct MetricLabels {
    name: &'static str,
    title: &'static str,
    unit: &'static str,
    explanation: &'static str,
}

impl Metric {
    fn labels(self) -> MetricLabels {
        let [name, title, unit, explanation] = match self {
            Self::Outage => ["outage", "Outage", "ms", "the gap that the fault caused"],
            Self::WriteGap => {
                ["write_gap", "Write gap", "ms", "the longest wait for an acknowledgement"]
            }
            Self::ReadGap => ["read_gap", "Read gap", "ms", "the longest wait for a record"],
            Self::AdminGap => {
                ["admin_gap", "Admin gap", "ms", "the longest wait for a metadata change"]
            }
            Self::Recovery => [
                "recovery",
                "Recovery",
                "ms",
                "from the end of the fault until all replicas are in sync",
            ],
            Self::Lost => ["lost", "Lost records", "count", "acknowledged, but missing at the end"],
            Self::Duplicated => {
                ["duplicated", "Duplicated records", "count", "stored at two offsets"]
            }
            Self::FalseFailovers => {
                ["false_failovers", "False failovers", "count", "from a broker that had not failed"]
            }
            Self::Memory => ["memory", "Peak memory", "MB", "all servers, including ZooKeeper"],
            Self::WriteLatency => {
                ["write_latency", "Write latency", "ms", "the median during the faults"]
            }
            Self::CommitLatency => {
                ["commit_latency", "Commit latency", "ms", "the median time for a metadata change"]
            }
            Self::NeedlessElections => [
                "needless_elections",
                "Needless elections",
                "count",
                "of a controller or a ZooKeeper leader",
            ],
            Self::Cpu => ["cpu", "CPU time", "s", "all servers, including ZooKeeper"],
        };
        MetricLabels { name, title, unit, explanation }
    }

    /// The metric's name in experiment files.
    pub fn name(self) -> &'static str {
        self.labels().name
    }

    /// A value with its unit, or `unknown`.
    pub fn format_value(self, value: Option<f64>) -> String {
        let Some(value) = value else { return "unknown".into() };
        match self.labels().unit {
            "ms" => format_duration(value),
            "MB" => format_megabytes(value),
            "s" => format!("{}{NO_BREAK}s", format_number(value, 1)),
            _ => with_thousands_separators(format_number(value, 1)),
        }
    }

    fn value_in(self, run: &RepeatSummary) -> Option<f64> {
        let known = |field: &str, value: f64| run.unobserved.if_complete(field, value);
        match self {
            Self::Outage => run.outage_ms,
            Self::WriteGap => known("write_gap_ms", run.write_gap_ms),
            Self::ReadGap => known("read_gap_ms", run.read_gap_ms?),
            Self::AdminGap => known("admin_gap_ms", run.admin_gap_ms),
            Self::Recovery => run.complete_ms,
            Self::Lost => known("lost", run.checks.lost as f64),
            Self::Duplicated => known("duplicated", run.checks.duplicated as f64),
            Self::FalseFailovers => run.false_failovers.map(|it| it as f64),
            Self::Memory => known("memory_mb", run.cost.memory_mb),
            Self::WriteLatency => run.latency.write.map(|it| it.p50_ms),
            Self::CommitLatency => run.latency.admin.map(|it| it.p50_ms),
            Self::NeedlessElections => run.elections.needless.map(|it| it as f64),
            Self::Cpu => known("cpu_s", run.cost.cpu_s),
        }
    }

    fn zookeeper_value_in(self, run: &RepeatSummary) -> Option<f64> {
        match self {
            Self::Memory => Some(run.cost.zookeeper?.memory_mb),
            Self::Cpu => Some(run.cost.zookeeper?.cpu_s),
            _ => None,
        }
    }
}

impl Plot {
    fn new(metric: Metric, reports: &[Report]) -> Self {
        let mut series: Vec<Series> = Vec::new();
        for system in reports.iter().flat_map(|report| &report.systems) {
            if series.iter().any(|known| known.id == system.id) {
                continue;
            }
            let samples = |of: fn(Metric, &RepeatSummary) -> Option<f64>| -> Vec<Vec<f64>> {
                let counts = |run: &&RepeatSummary| {
                    run.ran_on(system) && run.verdict != VerdictKind::Unknown
                };
                let of_report = |it: &Report| {
                    it.runs.iter().filter(counts).filter_map(|run| of(metric, run)).collect()
                };
                reports.iter().map(of_report).collect()
            };
            let medians = |all: &[Vec<f64>]| all.iter().map(|it| median(it)).collect();
            let values = samples(Metric::value_in);
            series.push(Series {
                id: system.id.clone(),
                name: system.name.clone(),
                medians: medians(&values),
                zookeeper_medians: medians(&samples(Metric::zookeeper_value_in)),
                samples: values,
            });
        }
        Self { metric, unit: metric.labels().unit, series }
    }
}

impl SweepReport {
    /// Builds a sweep's report from one report per value of the varied setting. If the sweep was
    /// interrupted, the last values have no report.
    pub fn new(
        experiment: &Experiment,
        sweep: &Sweep,
        reports: Vec<Report>,
        report: PathBuf,
        command: String,
    ) -> Self {
        let interrupted =
            reports.len() < sweep.values.len() || reports.iter().any(|it| it.interrupted);
        let verdicts = reports.iter().map(|it| it.verdict);
        let lost = reports.iter().flat_map(|it| &it.runs).any(|run| run.checks.lost > 0);
        let metrics = match sweep.plot.as_slice() {
            [] => [Metric::Outage].into_iter().chain(lost.then_some(Metric::Lost)).collect(),
            chosen => chosen.to_vec(),
        };
        let point = |(value, it): (&String, &Report)| SweepPoint {
            value: value.clone(),
            verdict: it.verdict,
            report: it.report.clone(),
            runs: it.runs.clone(),
        };
        Self {
            experiment: experiment.name.clone(),
            about: experiment.about.clone(),
            verdict: combine_verdicts(verdicts.chain(interrupted.then_some(VerdictKind::Unknown))),
            setting: sweep.setting.clone(),
            report,
            command,
            interrupted,
            points: sweep.values.iter().zip(&reports).map(point).collect(),
            plots: metrics.into_iter().map(|metric| Plot::new(metric, &reports)).collect(),
            not_shown: Caveat::unique_from_reports(&reports),
            reports,
        }
    }
}

impl SweepPoint {
    /// The output directory name for a sweep value. The index keeps sanitized names unique.
    pub fn directory_name(index: usize, value: &str) -> String {
        let legal = |it: char| if it.is_ascii_alphanumeric() || it == '.' { it } else { '-' };
        format!("{}-{}", index + 1, value.chars().map(legal).take(50).collect::<String>())
    }

    fn label(&self) -> String {
        self.value.parse::<u64>().map_or_else(|_| self.value.clone(), with_thousands_separators)
    }
}
