//! The results of the standard suite of experiments. For each experiment, compares the client
//! stalls in raft mode and in ZooKeeper mode, with confidence intervals.

mod page;

use std::path::PathBuf;

use serde::Serialize;

use super::comparison;
use super::data::{Caveat, RepeatSummary, Report, SystemReport, combine_verdicts, median};
use crate::experiment::MeasuredOperation;
use history::VerdictKind;

/// The equivalence margin: if the stalls in raft mode and ZooKeeper mode differ by less than this
/// factor, they count as equal. The value was fixed in advance, not tuned to the results.
const BAND: f64 = 1.2;
/// The minimum number of repeats needed to compare raft mode with ZooKeeper mode. With fewer, the
/// comparison is reported as inconclusive.
const REPEATS_MIN: usize = 4;

/// The final report of the standard suite.
#[derive(Debug, Clone, Serialize)]
pub struct SuiteReport {
    /// The experiment name in the JSON report, which is always `suite`.
    pub experiment: &'static str,
    /// The combined verdict of all experiments.
    pub verdict: VerdictKind,
    /// The result of every repeat of every experiment.
    pub runs: Vec<RepeatSummary>,
    /// The path of the HTML report.
    pub report: PathBuf,
    /// The comparison of raft and ZooKeeper mode for each experiment.
    pub experiments: Vec<ModeComparison>,
    /// The comparisons of raft and ZooKeeper mode that ran with default failure detection timeouts.
    pub delivered: Vec<ModeComparison>,
    /// Caveats: what this run did not test or could not observe.
    pub not_shown: Vec<Caveat>,
    /// The command that reproduces the run.
    pub command: String,
    #[serde(skip)]
    reports: Vec<Report>,
}

/// The comparison of raft and ZooKeeper mode in one experiment.
#[derive(Debug, Clone, Serialize)]
pub struct ModeComparison {
    /// The experiment's name.
    pub experiment: String,
    /// A short description of the experiment.
    pub about: String,
    /// The kind of client operation whose stalls are compared between the two metadata modes:
    /// writes, reads, consumer group reads or admin requests.
    pub measure: MeasuredOperation,
    /// The combined result (pass, fail or unknown) of all repeats.
    pub verdict: VerdictKind,
    /// The median stall in raft mode, taken over the longest stall of each repeat.
    pub raft_ms: f64,
    /// The median stall in ZooKeeper mode, taken over the longest stall of each repeat.
    pub zookeeper_ms: f64,
    /// `zookeeper_ms` divided by `raft_ms`.
    pub ratio: f64,
    /// The lower bound of the 95 % confidence interval of `zookeeper_ms / raft_ms`.
    pub low: f64,
    /// The upper bound of the 95 % confidence interval of `zookeeper_ms / raft_ms`.
    pub high: f64,
    /// Whether the stalls in raft mode and ZooKeeper mode differ significantly.
    pub answer: Significance,
    /// The number of conclusive (passed or failed) repeats. If raft mode and ZooKeeper mode have
    /// different numbers, this is the smaller one.
    pub repeats: usize,
}

/// Whether the stalls in raft mode and ZooKeeper mode differ significantly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Significance {
    /// One mode stalls longer than the other by more than the factor `BAND`, with 95 % confidence.
    Differs,
    /// The comparison is inconclusive: the experiment needs more repeats.
    Open,
    /// The stalls in raft and ZooKeeper mode differ by less than the factor `BAND`, with 95 %
    /// confidence.
    Same,
}

fn significance(low: f64, high: f64, repeats: usize) -> Significance {
    match (low, high) {
        _ if repeats < REPEATS_MIN => Significance::Open,
        _ if 1.0 / BAND < low && high < BAND => Significance::Same,
        _ if low > BAND || high < 1.0 / BAND => Significance::Differs,
        _ => Significance::Open,
    }
}

impl ModeComparison {
    /// Compares raft with ZooKeeper mode. Returns `None` if either has no conclusive repeat.
    fn of(report: &Report) -> Option<Self> {
        let gaps = |id: &str| -> Option<&[f64]> {
            let system: &SystemReport = report.systems.iter().find(|system| system.id == id)?;
            Some(system.longest_stalls_ms(report.measure)).filter(|gaps| !gaps.is_empty())
        };
        let (raft, zookeeper) = (gaps("raft")?, gaps("zookeeper")?);
        let (raft_ms, zookeeper_ms) = (median(raft)?.max(0.1), median(zookeeper)?.max(0.1));
        let ratio = |raft: f64, zookeeper: f64| zookeeper.max(0.1) / raft.max(0.1);
        let (low, high) = comparison::bootstrap_confidence_interval(raft, zookeeper, ratio);
        let repeats = raft.len().min(zookeeper.len());
        Some(Self {
            experiment: report.experiment.clone(),
            about: report.about.clone(),
            measure: report.measure,
            verdict: report.verdict,
            raft_ms,
            zookeeper_ms,
            ratio: zookeeper_ms / raft_ms,
            low,
            high,
            answer: significance(low, high, repeats),
            repeats,
        })
    }
}

impl SuiteReport {
    /// Combines the reports of all experiments in the suite. `delivered` holds the reports of the
    /// experiments that ran with the default failure detection timeouts.
    pub fn new(
        reports: Vec<Report>,
        delivered: &[Report],
        report: PathBuf,
        command: String,
    ) -> Self {
        let all = || reports.iter().chain(delivered);
        Self {
            experiment: "suite",
            verdict: combine_verdicts(all().map(|report| report.verdict)),
            runs: all().flat_map(|report| report.runs.clone()).collect(),
            report,
            experiments: reports.iter().filter_map(ModeComparison::of).collect(),
            delivered: delivered.iter().filter_map(ModeComparison::of).collect(),
            not_shown: Caveat::unique_from_reports(all()),
            command,
            reports,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comparison_is_conclusive_only_if_its_whole_interval_agrees() {
        assert_eq!(significance(0.9, 1.1, 7), Significance::Same);
        assert_eq!(significance(1.3, 9.0, 7), Significance::Differs);
        assert_eq!(significance(0.1, 0.8, 7), Significance::Differs);
        assert_eq!(significance(1.1, 1.4, 7), Significance::Open);
        assert_eq!(significance(1.3, 1.3, 1), Significance::Open);
    }
}
