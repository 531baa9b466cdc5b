//! Decides whether one repeat passed, failed, or has an unknown result.

use history::{Verdict, VerdictKind};
use util::words::plain_count_with_noun;

use super::inject::InjectedFault;
use super::latency::Latencies;
use super::results::{Anomaly, CheckerSelfTest, ConsumerGroupStats, LongestStalls};
use crate::experiment::{DeliveryGuarantee, Limits};

pub(super) struct VerdictInputs<'a> {
    pub verdict: &'a Verdict,
    pub anomalies: &'a [Anomaly],
    pub guarantee: DeliveryGuarantee,
    pub group: Option<ConsumerGroupStats>,
    pub gaps: &'a LongestStalls,
    pub latency: &'a Latencies,
    pub limits: &'a Limits,
    pub faults: &'a [InjectedFault],
    pub judge: &'a CheckerSelfTest,
    pub unhealthy: Option<&'a anyhow::Error>,
    pub stopped: &'a [String],
    pub remarks: &'a [String],
    pub delivery_error: Option<&'a str>,
    pub cut_off: bool,
}

impl VerdictInputs<'_> {
    /// Also returns the reasons. A violated guarantee is a failure. If observations are missing,
    /// the result is unknown, never a pass.
    pub(super) fn decide_verdict(&self) -> (VerdictKind, Vec<String>) {
        let is_permitted = |it: &Anomaly| {
            it.kind == "duplicated" && self.guarantee == DeliveryGuarantee::AtLeastOnce
        };
        let mut failures: Vec<String> =
            self.anomalies.iter().filter(|it| !is_permitted(it)).map(describe_anomaly).collect();
        let group_limit_ms = self.limits.effective_group_gap_ms();
        for (what, gap_ms, limit_ms) in [
            ("writes", self.gaps.write_ms, self.limits.write_gap_ms),
            ("reads", self.gaps.read_ms, self.limits.read_gap_ms),
            ("the consumer group", self.group.map_or(0.0, |it| it.gap_ms), group_limit_ms),
            ("admin requests", self.gaps.admin_ms, self.limits.admin_gap_ms),
        ] {
            if let Some(limit_ms) = limit_ms.filter(|limit_ms| gap_ms > f64::from(*limit_ms)) {
                failures.push(format!(
                    "{what} stalled for {gap_ms:.0} ms, exceeding the limit of {limit_ms} ms"
                ));
            }
        }
        let mut unmeasured = None;
        for (what, latency, limit_ms) in [
            ("writes", self.latency.write, self.limits.write_p99_ms),
            ("admin requests", self.latency.admin, self.limits.admin_p99_ms),
        ] {
            match (latency.map(|it| it.p99_ms), limit_ms) {
                (Some(p99_ms), Some(limit_ms)) if p99_ms > f64::from(limit_ms) => failures.push(format!(
                    "the p99 latency of {what} was {p99_ms:.0} ms, exceeding the limit of {limit_ms} ms"
                )),
                (None, Some(_)) => unmeasured = Some(format!("no {what} were measured during the faults")),
                _ => {}
            }
        }
        failures.extend(self.stopped.iter().cloned());
        failures.extend(self.faults.iter().filter_map(|fault| fault.failed.clone()));
        let bystander = self.faults.iter().find_map(|fault| Some((fault, fault.bystander?)));
        // A cluster that did not recover fails the experiment, unless a fault command stopped the
        // wrong broker. The lab cannot restart such a broker.
        if let Some(error) = self.unhealthy.filter(|_| bystander.is_none()) {
            failures.push(format!("the cluster did not recover: {error:#}"));
        }
        if !failures.is_empty() {
            return (VerdictKind::Fail, failures);
        }
        let faults = self.faults.iter();
        let mut open: Vec<String> = faults
            .filter_map(|fault| {
                let why = fault.without_effect.as_ref()?;
                Some(format!("a fault had no effect: {why}"))
            })
            .collect();
        open.extend(bystander.map(|(fault, server)| {
            format!(
                "{server} stopped responding although it was not a target ({}); check the commands \
                 of the cluster description, and whether {server} must be restarted",
                fault.what
            )
        }));
        open.extend(unmeasured);
        if self.verdict.resent.count > 0 && self.guarantee != DeliveryGuarantee::AtLeastOnce {
            open.push(format!(
                "the lab's producer sent {} again with a new epoch or sequence number{}, and no \
                 broker can recognize such a duplicate",
                plain_count_with_noun(self.verdict.resent.count, "record"),
                self.delivery_error
                    .map(|it| format!(" after the error \"{it}\""))
                    .unwrap_or_default()
            ));
        }
        if !self.judge.noticed {
            open.push("the checker self-test failed to detect a removed record".into());
        }
        if self.verdict.verdict == VerdictKind::Unknown {
            open.push("some records could not be read back".into());
        }
        if self.cut_off {
            open.push("the workload reached its record limit before the repeat ended".into());
        }
        // Warnings from the workload also make the result unknown. An example is a consumer that
        // stalled although a new consumer can read all records.
        open.extend(self.remarks.iter().cloned());
        match open.is_empty() {
            true => (VerdictKind::Pass, open),
            false => (VerdictKind::Unknown, open),
        }
    }
}

fn describe_anomaly(anomaly: &Anomaly) -> String {
    let Anomaly { kind, count, examples } = anomaly;
    let what = match kind.as_str() {
        "replicas_differ" => {
            format!("replicas diverged in {}", plain_count_with_noun(*count, "partition"))
        }
        "committed_back" => format!("committed offset regressions: {count}"),
        "two_leaders" => format!("epochs with two leaders: {count}"),
        "changes_lost" => format!("acknowledged metadata changes lost: {count}"),
        _ => format!("{count} {}", kind.replace('_', " ")),
    };
    what + &examples.first().map(|it| format!(" ({it})")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use history::{FinalReadCoverage, History};

    #[test]
    fn a_workload_warning_or_record_limit_makes_the_verdict_unknown() {
        let verdict = history::check(&History::new(), FinalReadCoverage::Complete);
        let verdict = Verdict { verdict: VerdictKind::Pass, ..verdict };
        let decide_with = |remarks: &[String], cut_off| {
            let judge = CheckerSelfTest { noticed: true, ..CheckerSelfTest::default() };
            let inputs = VerdictInputs {
                verdict: &verdict,
                anomalies: &[],
                guarantee: DeliveryGuarantee::ExactlyOnce,
                group: None,
                gaps: &LongestStalls::default(),
                latency: &Latencies::default(),
                limits: &Limits::default(),
                faults: &[],
                judge: &judge,
                unhealthy: None,
                stopped: &[],
                remarks,
                delivery_error: None,
                cut_off,
            };
            inputs.decide_verdict().0
        };
        assert_eq!(decide_with(&[], false), VerdictKind::Pass);
        assert_eq!(
            decide_with(&["reader 1000 did not reach the end".into()], false),
            VerdictKind::Unknown
        );
        assert_eq!(decide_with(&[], true), VerdictKind::Unknown);
    }
}
