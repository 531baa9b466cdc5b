//! The results of a run: metrics, their ratios, and whether they meet their targets.

use lab::report::median;
use serde::Serialize;

use crate::calibration::MachineCalibration;
use crate::machine::Machine;
use crate::scenario::{BetterDirection, Metric, PerformanceTargets, Scenario};

/// The results of a benchmark run: every scenario's metrics for Janus and the comparison cluster.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// Whether Janus met all performance targets, judged by each metric's median over the rounds.
    pub verdict: Verdict,
    /// The display name of the Janus cluster under test.
    pub janus: String,
    /// The display name of the cluster that Janus is compared with, such as Apache Kafka.
    pub peer: Option<String>,
    /// When the run began, RFC 3339.
    pub date: String,
    /// The commit of the source tree, or `None` outside a git checkout.
    pub commit: Option<String>,
    pub machine: Machine,
    /// Whether this was a smoke test of the harness, too short for meaningful results.
    pub quick: bool,
    /// The number of times that each scenario was measured on each cluster.
    pub turns: u32,
    /// The warm-up time of each cluster, in seconds.
    pub warm_up_s: Vec<u64>,
    /// The machine's raw disk, network and memory speed, before and after the run.
    pub calibration: Vec<MachineCalibration>,
    /// One row for each metric of each scenario.
    pub rows: Vec<MetricRow>,
    /// Failed measurements, which are excluded from the results.
    pub failures: Vec<FailedMeasurement>,
    /// Settings that differ from the defaults, by component.
    pub settings: Vec<(String, Vec<String>)>,
    /// Warnings about background load or unstable machine performance.
    pub remarks: Vec<String>,
}

/// Whether Janus met the benchmark's performance targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// All targets are met.
    Pass,
    /// A target was missed, or a measurement failed.
    Fail,
    /// The run had no performance targets, so it neither passed nor failed.
    None,
}

/// One metric of one scenario.
#[derive(Clone, Debug, Serialize)]
pub struct MetricRow {
    /// The scenario's name.
    pub scenario: String,
    /// The metric's name.
    pub metric: &'static str,
    /// The metric's unit.
    pub unit: &'static str,
    /// Whether lower or higher values of this metric are better.
    pub better: BetterDirection,
    /// Janus's value in each round; `None` where the measurement failed.
    pub janus: Vec<Option<f64>>,
    /// The comparison cluster's value in each round.
    pub peer: Vec<Option<f64>>,
    /// The factor by which Janus beat the comparison cluster, as the median over all rounds.
    pub ratio: Option<f64>,
    /// The lowest and highest factor by which Janus beat the comparison cluster in a single round.
    pub spread: Option<(f64, f64)>,
    /// The factor by which Janus must beat the comparison cluster for this metric to pass.
    pub mark: Option<f64>,
    /// The worst value with which Janus passes, if the metric's target is absolute rather than
    /// relative to the comparison cluster.
    pub limit: Option<f64>,
    /// Whether the metric meets its target, if it has one.
    pub pass: Option<bool>,
}

#[derive(Clone, Debug, Serialize)]
pub struct FailedMeasurement {
    /// The cluster's name.
    pub cluster: String,
    /// The name of the failed scenario, or `resume` if the paused cluster could not be resumed, so
    /// that none of its scenarios ran in that round.
    pub scenario: String,
    /// The measurement round that failed, counted from 1.
    pub turn: u32,
    pub reason: String,
}

/// Whether a measured value is from Janus or from the comparison cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ComparisonSide {
    Janus,
    Peer,
}

/// Collects measured values into report rows, one per scenario and metric.
#[derive(Debug)]
pub(crate) struct MetricRowsBuilder {
    rows: Vec<MetricRow>,
    turns: usize,
    marks: PerformanceTargets,
}

impl MetricRowsBuilder {
    pub(crate) fn new(turns: u32, marks: PerformanceTargets) -> Self {
        Self { rows: Vec::new(), turns: turns as usize, marks }
    }

    /// Records one cluster's value of a metric in round `turn`, counted from 0.
    pub(crate) fn record_value(
        &mut self,
        scenario: Scenario,
        metric: &Metric,
        side: ComparisonSide,
        turn: u32,
        value: f64,
    ) {
        let scenario = scenario.to_string();
        let known =
            self.rows.iter().position(|row| row.scenario == scenario && row.metric == metric.name);
        let index = known.unwrap_or_else(|| {
            self.rows.push(MetricRow {
                scenario,
                metric: metric.name,
                unit: metric.unit,
                better: metric.better,
                janus: vec![None; self.turns],
                peer: vec![None; self.turns],
                ratio: None,
                spread: None,
                mark: metric.required_ratio(self.marks),
                limit: metric.limit(self.marks),
                pass: None,
            });
            self.rows.len() - 1
        });
        let row = &mut self.rows[index];
        let values = match side {
            ComparisonSide::Janus => &mut row.janus,
            ComparisonSide::Peer => &mut row.peer,
        };
        values[turn as usize] = Some(value);
    }

    /// Compares the two clusters in each row and checks the row's performance target. Returns the
    /// rows in the order of [`Scenario::ALL`].
    pub(crate) fn into_rows_with_verdicts(mut self) -> Vec<MetricRow> {
        for row in &mut self.rows {
            let pairs = row.janus.iter().zip(&row.peer);
            let pairs = pairs.filter_map(|(janus, peer)| Some(((*janus)?, (*peer)?)));
            let ratios: Vec<f64> = pairs
                .map(|(janus, peer)| match row.better {
                    BetterDirection::Lower => peer / janus,
                    BetterDirection::Higher => janus / peer,
                })
                .collect();
            row.ratio = median(&ratios);
            row.spread = min_and_max(&ratios);
            row.pass = row.ratio.zip(row.mark).map(|(ratio, mark)| ratio >= mark);
            if let Some((figure, limit)) = MetricRow::median_of_rounds(&row.janus).zip(row.limit) {
                row.pass = Some(match row.better {
                    BetterDirection::Lower => figure <= limit,
                    BetterDirection::Higher => figure >= limit,
                });
            }
        }
        let place =
            |row: &MetricRow| Scenario::ALL.iter().position(|it| it.to_string() == row.scenario);
        self.rows.sort_by_key(place);
        self.rows
    }
}

impl MetricRow {
    pub fn median_of_rounds(values: &[Option<f64>]) -> Option<f64> {
        median(&values.iter().flatten().copied().collect::<Vec<_>>())
    }
}

impl Verdict {
    pub(crate) fn of(rows: &[MetricRow], failures: &[FailedMeasurement], quick: bool) -> Self {
        let marked = rows.iter().filter(|row| row.mark.or(row.limit).is_some());
        let missed = marked.clone().any(|row| row.pass == Some(false));
        match (failures.is_empty(), missed) {
            (false, _) => Self::Fail,
            _ if quick => Self::None,
            (true, true) => Self::Fail,
            (true, false) if marked.clone().any(|row| row.pass.is_some()) => Self::Pass,
            (true, false) => Self::None,
        }
    }
}

fn min_and_max(values: &[f64]) -> Option<(f64, f64)> {
    let least = values.iter().copied().min_by(f64::total_cmp)?;
    let greatest = values.iter().copied().max_by(f64::total_cmp)?;
    Some((least, greatest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(metric: Metric, janus: &[f64], peer: &[f64]) -> Vec<MetricRow> {
        let mut rows = MetricRowsBuilder::new(janus.len() as u32, PerformanceTargets::Kafka);
        for (side, values) in [(ComparisonSide::Janus, janus), (ComparisonSide::Peer, peer)] {
            for (turn, value) in values.iter().enumerate() {
                rows.record_value(Scenario::Idle, &metric, side, turn as u32, *value);
            }
        }
        rows.into_rows_with_verdicts()
    }

    #[test]
    fn the_target_applies_to_the_median_ratio_in_either_direction() {
        let memory = Metric::lower_is_better("memory", "MB").with_required_ratio(10.0);
        let judged = rows(memory, &[10.0, 10.0, 20.0], &[110.0, 90.0, 300.0]);
        assert_eq!((judged[0].ratio, judged[0].spread), (Some(11.0), Some((9.0, 15.0))));
        assert_eq!(Verdict::of(&judged, &[], false), Verdict::Pass);

        let speed = Metric::higher_is_better("requests", "/s").with_required_ratio(10.0);
        let judged = rows(speed, &[90.0, 120.0], &[10.0, 20.0]);
        assert_eq!(judged[0].ratio, Some(7.5));
        assert_eq!(Verdict::of(&judged, &[], false), Verdict::Fail);
        assert_eq!(Verdict::of(&judged, &[], true), Verdict::None);
    }

    #[test]
    fn a_limit_applies_to_the_value_and_not_to_the_ratio() {
        let verdict =
            |metric, janus, peer| Verdict::of(&rows(metric, &[janus], &[peer]), &[], false);
        let memory = Metric::lower_is_better("memory", "MB").with_absolute_limit(100.0);
        assert_eq!(verdict(memory, 99.0, 1.0), Verdict::Pass);
        assert_eq!(verdict(memory, 101.0, 900.0), Verdict::Fail);
        assert_eq!(
            verdict(Metric::higher_is_better("share", "%").with_absolute_limit(95.0), 94.0, 1.0),
            Verdict::Fail
        );
    }

    #[test]
    fn a_round_without_both_values_has_no_ratio() {
        let memory = Metric::lower_is_better("memory", "MB").with_required_ratio(10.0);
        let judged = rows(memory, &[10.0, 10.0], &[200.0]);
        assert_eq!(judged[0].spread, Some((20.0, 20.0)));
        let alone = rows(memory, &[10.0], &[]);
        assert_eq!((alone[0].ratio, alone[0].pass), (None, None));
        assert_eq!(Verdict::of(&alone, &[], false), Verdict::None);
    }

    #[test]
    fn a_failure_fails_the_run() {
        let failure = FailedMeasurement {
            cluster: "Janus".into(),
            scenario: "idle".into(),
            turn: 1,
            reason: "void".into(),
        };
        assert_eq!(Verdict::of(&[], &[failure], true), Verdict::Fail);
    }
}
