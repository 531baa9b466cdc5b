//! The results of the standard suite of experiments. For each experiment, compares the client
//! stalls in raft mode and in ZooKeeper mode, with confidence intervals.

mod page;

use std::path::PathBuf;

use serde::Serialize;

use super::comparison;
use super::data::{NotShown, Report, Run, SystemReport, median, together};
use crate::experiment::Measure;
use history::Judgement;

/// The equivalence margin: if the stalls in raft mode and ZooKeeper mode differ by less than this
/// factor, they count as equal. The value was fixed in advance, not tuned to the results.
const BAND: f64 = 1.2;
/// The minimum number of repetitions needed to compare raft mode with ZooKeeper mode. With fewer,
/// the comparison is reported as inconclusive.
const REPEATS_MIN: usize = 4;

/// The final report of the standard suite.
#[derive(Debug, Clone, Serialize)]
pub struct Suite {
    /// The experiment name in the JSON report, which is always `suite`.
    pub experiment: &'static str,
    /// The combined verdict of all experiments.
    pub verdict: Judgement,
    /// The result of every repetition of every experiment.
    pub runs: Vec<Run>,
    /// The path of the HTML report.
    pub report: PathBuf,
    /// The comparison of raft and ZooKeeper mode for each experiment.
    pub experiments: Vec<Compared>,
    /// The comparisons of raft and ZooKeeper mode that ran with default failure detection timeouts.
    pub delivered: Vec<Compared>,
    /// Caveats: what this run did not test or could not observe.
    pub not_shown: Vec<NotShown>,
    /// The command that reproduces the run.
    pub command: String,
    #[serde(skip)]
    reports: Vec<Report>,
}

/// The comparison of raft and ZooKeeper mode in one experiment.
#[derive(Debug, Clone, Serialize)]
pub struct Compared {
    /// The experiment's name.
    pub experiment: String,
    /// A short description of the experiment.
    pub about: String,
    /// The kind of client operation whose stalls are compared between the two metadata modes:
    /// writes, reads, consumer group reads or admin requests.
    pub measure: Measure,
    /// The combined result (pass, fail or unknown) of all repetitions of the experiment.
    pub verdict: Judgement,
    /// The median stall in raft mode, taken over the longest stall of each repetition.
    pub raft_ms: f64,
    /// The median stall in ZooKeeper mode, taken over the longest stall of each repetition.
    pub zookeeper_ms: f64,
    /// `zookeeper_ms` divided by `raft_ms`.
    pub ratio: f64,
    /// The lower bound of the 95 % confidence interval of `zookeeper_ms / raft_ms`.
    pub low: f64,
    /// The upper bound of the 95 % confidence interval of `zookeeper_ms / raft_ms`.
    pub high: f64,
    /// Whether the stalls in raft mode and ZooKeeper mode differ significantly.
    pub answer: Answer,
    /// The number of conclusive (passed or failed) repetitions. If raft mode and ZooKeeper mode
    /// have different numbers, this is the smaller one.
    pub repeats: usize,
}

/// Whether the stalls in raft mode and ZooKeeper mode differ significantly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Answer {
    /// One mode stalls longer than the other by more than the factor `BAND`, with 95 % confidence.
    Differs,
    /// The comparison is inconclusive: the experiment needs more repetitions.
    Open,
    /// The stalls in raft and ZooKeeper mode differ by less than the factor `BAND`, with 95 %
    /// confidence.
    Same,
}

fn answer(low: f64, high: f64, repeats: usize) -> Answer {
    match (low, high) {
        _ if repeats < REPEATS_MIN => Answer::Open,
        _ if 1.0 / BAND < low && high < BAND => Answer::Same,
        _ if low > BAND || high < 1.0 / BAND => Answer::Differs,
        _ => Answer::Open,
    }
}

impl Compared {
    /// Compares raft with ZooKeeper mode. Returns `None` if either has no conclusive repeat.
    fn of(report: &Report) -> Option<Self> {
        let gaps = |id: &str| -> Option<&[f64]> {
            let system: &SystemReport = report.systems.iter().find(|system| system.id == id)?;
            Some(system.gaps(report.measure)).filter(|gaps| !gaps.is_empty())
        };
        let (raft, zookeeper) = (gaps("raft")?, gaps("zookeeper")?);
        let (raft_ms, zookeeper_ms) = (median(raft)?.max(0.1), median(zookeeper)?.max(0.1));
        let ratio = |raft: f64, zookeeper: f64| zookeeper.max(0.1) / raft.max(0.1);
        let (low, high) = comparison::interval(raft, zookeeper, ratio);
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
            answer: answer(low, high, repeats),
            repeats,
        })
    }
}

impl Suite {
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
            verdict: together(all().map(|report| report.verdict)),
            runs: all().flat_map(|report| report.runs.clone()).collect(),
            report,
            experiments: reports.iter().filter_map(Compared::of).collect(),
            delivered: delivered.iter().filter_map(Compared::of).collect(),
            not_shown: NotShown::of_all(all()),
            command,
            reports,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_needs_its_whole_range() {
        assert_eq!(answer(0.9, 1.1, 7), Answer::Same);
        assert_eq!(answer(1.3, 9.0, 7), Answer::Differs);
        assert_eq!(answer(0.1, 0.8, 7), Answer::Differs);
        assert_eq!(answer(1.1, 1.4, 7), Answer::Open);
        assert_eq!(answer(1.3, 1.3, 1), Answer::Open);
    }
}
