//! Computes a demo run's report and its pass, fail or unknown result. Does no IO.

use std::collections::{BTreeMap, HashMap, HashSet};

use history::VerdictKind;
use lab::gap::PhaseStalls;
use util::words::plain_count_with_noun;

use crate::analytics::AnalyticsReport;
use crate::fault::FaultOutcome;
use crate::fraud::FraudSignal;
use crate::group::GroupReport;
use crate::ledger::DeliveryTotals;
use crate::recommendations::RecommendationsReport;
use crate::report::{FaultReport, FraudReport, Report};
use crate::shoppers::FraudPattern;

/// The purchases that the fraud detector flagged, and its statistics.
pub(crate) struct FlaggedPurchases {
    pub sequences: Vec<u64>,
    pub judged: u64,
    pub traces: BTreeMap<FraudSignal, u64>,
}

pub(crate) struct VerdictInputs<'a> {
    pub balance: DeliveryTotals,
    pub seconds: f64,
    /// The error message, if the producer task stopped early because of an error.
    pub stopped: Option<String>,
    /// Whether the user ended the run early, which skips the remaining faults.
    pub cancelled: bool,
    /// Messages naming the partitions that could not be read back after the run.
    pub unread: Vec<String>,
    pub faults: Vec<FaultOutcome>,
    /// The longest write stall after each fault that was started, in order.
    pub gaps: Vec<PhaseStalls>,
    pub partition_name: &'a dyn Fn(usize) -> String,
    pub groups: Vec<GroupReport>,
    pub analytics: AnalyticsReport,
    pub recommendations: RecommendationsReport,
    pub flagged: FlaggedPurchases,
    /// The fraud labels by sequence number. `None` for unlabelled input.
    pub labels: Option<&'a HashMap<u64, FraudPattern>>,
    pub is_acknowledged: &'a dyn Fn(u64) -> bool,
    pub client: BTreeMap<String, String>,
    pub remarks: Vec<String>,
}

impl VerdictInputs<'_> {
    /// Computes the verdict and builds the report.
    pub(crate) fn into_report(mut self) -> Report {
        let faults = self.fault_reports();
        let broken = self.violations(&faults);
        let unsure = self.inconclusive_reasons(&faults);
        let verdict = match (broken.is_empty(), unsure.is_empty()) {
            (false, _) => VerdictKind::Fail,
            (true, false) => VerdictKind::Unknown,
            (true, true) => VerdictKind::Pass,
        };
        if self.balance.unknown > 0 {
            self.remarks.push(format!(
                "{} timed out without an acknowledgement; {} found in the log",
                plain_count_with_noun(self.balance.unknown, "event"),
                self.balance.unknown_found
            ));
        }
        let fraud = self.fraud_report();
        Report {
            verdict,
            reasons: broken.into_iter().chain(unsure).collect(),
            acknowledged: self.balance.acknowledged,
            consumed: self.balance.consumed,
            lost: self.balance.lost,
            duplicated: self.balance.duplicated,
            unknown: self.balance.unknown,
            seconds: (self.seconds * 10.0).round() / 10.0,
            cancelled: self.cancelled,
            faults,
            groups: self.groups,
            analytics: self.analytics,
            recommendations: self.recommendations,
            fraud,
            client: self.client,
            remarks: self.remarks,
        }
    }

    /// Builds a report for each fault, with the write stall that followed if it was started.
    fn fault_reports(&self) -> Vec<FaultReport> {
        let mut gaps = self.gaps.iter();
        self.faults
            .iter()
            .map(|fault| {
                let gap = if fault.begun { gaps.next() } else { None };
                FaultReport {
                    fault: fault.name.clone(),
                    at_second: (fault.at_second * 10.0).round() / 10.0,
                    write_gap_ms: gap.map_or(0, |gap| gap.gap_ms),
                    partition: gap
                        .and_then(|gap| gap.partition)
                        .map(|slot| (self.partition_name)(slot)),
                    recovered: gap.is_none_or(|gap| gap.recovered),
                    outcome: match &fault.result {
                        Ok(words) => words.clone(),
                        Err(problem) => format!("failed: {problem}"),
                    },
                    done: fault.result.is_ok(),
                }
            })
            .collect()
    }

    /// Describes each guarantee that the run violated, such as lost or duplicated events.
    fn violations(&self, faults: &[FaultReport]) -> Vec<String> {
        let balance = &self.balance;
        let mut broken = Vec::new();
        for (count, words) in [
            (balance.lost, "lost after acknowledgement"),
            (balance.duplicated, "duplicated in the log"),
            (balance.misplaced, "not found at the acknowledged offset"),
            (balance.foreign, "found in the log but never produced"),
        ] {
            if count > 0 {
                broken.push(format!("{} {words}", plain_count_with_noun(count, "event")));
            }
        }
        broken.extend(balance.examples.iter().cloned());
        for fault in faults.iter().filter(|fault| !fault.recovered) {
            broken.push(format!(
                "writes to at least one partition did not resume after '{}'",
                fault.fault
            ));
        }
        // Count group lag as a failure only if all partitions were readable, because otherwise the
        // groups could not catch up.
        if self.unread.is_empty() {
            broken.extend(self.describe_lagging_groups());
        }
        broken.extend(self.stopped.iter().map(|why| format!("the producer stopped early: {why}")));
        broken
    }

    fn describe_lagging_groups(&self) -> impl Iterator<Item = String> {
        self.groups.iter().filter(|group| group.behind > 0).map(|group| {
            let error = group.last_error.as_ref().map(|error| format!(": {error}"));
            format!(
                "group {} did not consume {}{}",
                group.group,
                plain_count_with_noun(group.behind, "acknowledged event"),
                error.unwrap_or_default()
            )
        })
    }

    /// Lists the reasons why the run is inconclusive, such as unreadable partitions or faults that
    /// could not be injected.
    fn inconclusive_reasons(&self, faults: &[FaultReport]) -> Vec<String> {
        let mut unsure = self.unread.clone();
        if !self.unread.is_empty() {
            unsure.extend(self.describe_lagging_groups());
        }
        if self.balance.acknowledged == 0 {
            unsure.push("no events were acknowledged".to_owned());
        }
        for (fault, report) in self.faults.iter().zip(faults) {
            let excused = self.cancelled && !fault.begun;
            if !report.done && !excused {
                unsure.push(format!("fault '{}' {}", report.fault, report.outcome));
            }
        }
        unsure
    }

    fn fraud_report(&self) -> FraudReport {
        let flagged = self.flagged.sequences.len() as u64;
        let mut report = FraudReport {
            flagged,
            precision: None,
            recall: None,
            judged: self.flagged.judged,
            frauds: None,
            recall_by_pattern: None,
            traces: self.flagged.traces.clone(),
        };
        let Some(labels) = self.labels else { return report };
        let flagged_set: HashSet<u64> = self.flagged.sequences.iter().copied().collect();
        let hits = flagged_set.iter().filter(|sequence| labels.contains_key(sequence)).count();
        // Compute the fraud detector's recall over acknowledged events only, because unacknowledged
        // events may never have reached the detector.
        let mut by_pattern: BTreeMap<FraudPattern, (u64, u64)> = BTreeMap::new();
        for (sequence, pattern) in labels {
            if (self.is_acknowledged)(*sequence) {
                let (frauds, found) = by_pattern.entry(*pattern).or_default();
                *frauds += 1;
                *found += u64::from(flagged_set.contains(sequence));
            }
        }
        let frauds: u64 = by_pattern.values().map(|(frauds, _)| frauds).sum();
        let found: u64 = by_pattern.values().map(|(_, found)| found).sum();
        report.precision = ratio(hits as u64, flagged_set.len() as u64);
        report.recall = ratio(found, frauds);
        report.frauds = Some(frauds);
        report.recall_by_pattern = Some(
            by_pattern
                .into_iter()
                .filter_map(|(pattern, (frauds, found))| Some((pattern, ratio(found, frauds)?)))
                .collect(),
        );
        report
    }
}

/// A ratio rounded to three decimals. `None` if `whole` is zero.
fn ratio(part: u64, whole: u64) -> Option<f64> {
    (whole > 0).then(|| (part as f64 / whole as f64 * 1000.0).round() / 1000.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::analytics::Analytics;
    use crate::recommendations::Recommender;

    fn fault(name: &str, result: Result<&str, &str>) -> FaultOutcome {
        let result = result.map(str::to_owned).map_err(str::to_owned);
        FaultOutcome { name: name.to_owned(), at_second: 3.04, begun: true, result }
    }

    fn gap(name: &str, gap_ms: u64, recovered: bool) -> PhaseStalls {
        let longest_stalls = Vec::new();
        PhaseStalls {
            name: name.to_owned(),
            at_ms: 0,
            gap_ms,
            partition: Some(2),
            recovered,
            longest_stalls,
        }
    }

    fn report_with(change: impl FnOnce(&mut VerdictInputs<'_>)) -> Report {
        let labels = HashMap::from([
            (1, FraudPattern::Night),
            (2, FraudPattern::Velocity),
            (3, FraudPattern::Velocity),
            (9, FraudPattern::Night),
        ]);
        let mut evidence = VerdictInputs {
            balance: DeliveryTotals { acknowledged: 5, consumed: 5, ..DeliveryTotals::default() },
            seconds: 10.04,
            stopped: None,
            cancelled: false,
            unread: Vec::new(),
            faults: vec![fault("kill", Ok("killed broker 1"))],
            gaps: vec![gap("kill", 143, true)],
            partition_name: &|slot| format!("topic-{slot}"),
            groups: Vec::new(),
            analytics: Analytics::new().report(10.0),
            recommendations: Recommender::new().report(),
            flagged: FlaggedPurchases {
                sequences: vec![2, 3, 4],
                judged: 5,
                traces: BTreeMap::new(),
            },
            labels: Some(&labels),
            // Leave event 9 unacknowledged: it never reached the log, so it must not count as a
            // missed fraud.
            is_acknowledged: &|sequence| sequence < 5,
            client: BTreeMap::new(),
            remarks: Vec::new(),
        };
        change(&mut evidence);
        evidence.into_report()
    }

    #[test]
    fn a_clean_run_passes_and_reports_its_gap_precision_and_recall() {
        let report = report_with(|_| {});
        assert_eq!((report.verdict, report.reasons.len()), (VerdictKind::Pass, 0));
        let fault = &report.faults[0];
        assert_eq!((fault.write_gap_ms, fault.partition.as_deref()), (143, Some("topic-2")));
        assert_eq!(report.fraud.precision, Some(0.667));
        assert_eq!(report.fraud.recall, Some(0.667));
        assert_eq!(report.fraud.frauds, Some(3));
        let json = serde_json::to_value(&report).unwrap();
        for key in ["verdict", "acknowledged", "consumed", "lost", "duplicated", "faults"] {
            assert!(json.get(key).is_some(), "{key}");
        }
        assert_eq!(json["verdict"], "pass");
        assert_eq!(json["faults"][0]["fault"], "kill");
        assert!(report.to_string().contains("PASS: 5 events acknowledged"));
    }

    #[test]
    fn precision_and_recall_are_null_without_fraud_labels() {
        let json = serde_json::to_value(report_with(|evidence| evidence.labels = None)).unwrap();
        assert_eq!(json["fraud"]["flagged"], 3);
        assert!(json["fraud"]["precision"].is_null() && json["fraud"]["recall"].is_null());
    }

    #[test]
    fn every_violated_guarantee_fails_the_run() {
        let breaks: [fn(&mut VerdictInputs<'_>); 7] = [
            |evidence| evidence.balance.lost = 1,
            |evidence| evidence.balance.duplicated = 1,
            |evidence| evidence.balance.misplaced = 1,
            |evidence| evidence.balance.foreign = 1,
            |evidence| evidence.gaps[0].recovered = false,
            |evidence| evidence.stopped = Some("fatal".to_owned()),
            |evidence| {
                evidence.groups = vec![GroupReport {
                    group: "g",
                    consumed: 0,
                    redelivered: 0,
                    behind: 1,
                    last_error: None,
                }];
            },
        ];
        for change in breaks {
            let report = report_with(change);
            assert_eq!((report.verdict, report.reasons.len()), (VerdictKind::Fail, 1), "{report}");
        }
    }

    #[test]
    fn faults_skipped_by_cancellation_do_not_prevent_a_pass() {
        let report = report_with(|evidence| {
            let mut later = fault("second kill", Err("the demo ended before the fault was due"));
            later.begun = false;
            evidence.faults.push(later);
            evidence.cancelled = true;
        });
        assert_eq!((report.verdict, report.faults.len()), (VerdictKind::Pass, 2));
        assert_eq!((report.faults[1].done, report.faults[1].write_gap_ms), (false, 0));
    }

    #[test]
    fn an_unverifiable_run_is_unknown_unless_a_guarantee_was_violated() {
        let unsure: [fn(&mut VerdictInputs<'_>); 3] = [
            |evidence| evidence.unread.push("partition 3".to_owned()),
            |evidence| evidence.balance = DeliveryTotals::default(),
            |evidence| {
                evidence.faults = vec![fault("kill", Err("no such broker"))];
                evidence.faults[0].begun = false;
                evidence.gaps = Vec::new();
            },
        ];
        for change in unsure {
            let report = report_with(change);
            assert_eq!(
                (report.verdict, report.reasons.len()),
                (VerdictKind::Unknown, 1),
                "{report}"
            );
        }
        let both = report_with(|evidence| {
            evidence.unread.push("partition 3".to_owned());
            evidence.balance.lost = 1;
        });
        assert_eq!(both.verdict, VerdictKind::Fail);
    }
}
