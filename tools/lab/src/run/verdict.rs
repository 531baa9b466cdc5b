//! Decides whether one repetition of an experiment passed, failed, or has an unknown result.

use client::words::plural;

use super::cycle::{Anomaly, Gaps, Group, Judge};
use super::inject::Injected;
use super::latency::Latencies;
use crate::experiment::{Guarantee, Limits};
use history::{Judgement, Verdict};

/// The check results, measurements and limits that decide whether one repetition of an experiment
/// passes.
pub(super) struct Weighing<'a> {
    pub verdict: &'a Verdict,
    pub anomalies: &'a [Anomaly],
    pub guarantee: Guarantee,
    pub group: Option<Group>,
    pub gaps: &'a Gaps,
    pub latency: &'a Latencies,
    pub limits: &'a Limits,
    pub faults: &'a [Injected],
    pub judge: &'a Judge,
    pub unhealthy: Option<&'a anyhow::Error>,
    pub stopped: &'a [String],
    pub remarks: &'a [String],
    pub cut_off: bool,
}

impl Weighing<'_> {
    /// Returns the result of one repetition of an experiment, with the reasons. A violated
    /// guarantee is a failure. If observations are missing, the result is unknown, never a pass.
    pub(super) fn judge(&self) -> (Judgement, Vec<String>) {
        let is_permitted =
            |it: &Anomaly| it.kind == "duplicated" && self.guarantee == Guarantee::AtLeastOnce;
        let mut broken: Vec<String> =
            self.anomalies.iter().filter(|it| !is_permitted(it)).map(reason).collect();
        let group_limit_ms = self.limits.effective_group_gap_ms();
        for (what, gap_ms, limit_ms) in [
            ("writes", self.gaps.write_ms, self.limits.write_gap_ms),
            ("reads", self.gaps.read_ms, self.limits.read_gap_ms),
            ("the consumer group", self.group.map_or(0.0, |it| it.gap_ms), group_limit_ms),
            ("admin requests", self.gaps.admin_ms, self.limits.admin_gap_ms),
        ] {
            if let Some(limit_ms) = limit_ms.filter(|limit_ms| gap_ms > f64::from(*limit_ms)) {
                broken.push(format!(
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
                (Some(p99_ms), Some(limit_ms)) if p99_ms > f64::from(limit_ms) => broken.push(format!(
                    "the p99 latency of {what} was {p99_ms:.0} ms, exceeding the limit of {limit_ms} ms"
                )),
                (None, Some(_)) => unmeasured = Some(format!("no {what} were measured during the faults")),
                _ => {}
            }
        }
        broken.extend(self.stopped.iter().cloned());
        broken.extend(self.faults.iter().filter_map(|fault| fault.failed.clone()));
        let bystander = self.faults.iter().find_map(|fault| Some((fault, fault.bystander?)));
        // A cluster that did not recover fails the experiment, unless a fault command stopped the
        // wrong broker. The lab cannot restart such a broker.
        if let Some(error) = self.unhealthy.filter(|_| bystander.is_none()) {
            broken.push(format!("the cluster did not recover: {error:#}"));
        }
        if !broken.is_empty() {
            return (Judgement::Fail, broken);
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
        if !self.judge.noticed {
            open.push("the checker self-test failed to detect a removed record".into());
        }
        if self.verdict.verdict == Judgement::Unknown {
            open.push("some records could not be read back".into());
        }
        if self.cut_off {
            open.push("the workload reached its record limit before the repeat ended".into());
        }
        // Warnings from the workload also make the result unknown. An example is a consumer that
        // stalled although a new consumer can read all records.
        open.extend(self.remarks.iter().cloned());
        match open.is_empty() {
            true => (Judgement::Pass, open),
            false => (Judgement::Unknown, open),
        }
    }
}

fn reason(anomaly: &Anomaly) -> String {
    let Anomaly { kind, count, examples } = anomaly;
    let what = match kind.as_str() {
        "replicas_differ" => format!("replicas diverged in {}", plural(*count, "partition")),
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
    use history::{FinalRead, History};

    #[test]
    fn what_was_not_seen_to_its_end_is_no_pass() {
        let verdict = history::check(&History::new(), FinalRead::Complete);
        let verdict = Verdict { verdict: Judgement::Pass, ..verdict };
        let weigh = |remarks: &[String], cut_off| {
            let judge = Judge { noticed: true, ..Judge::default() };
            let weighing = Weighing {
                verdict: &verdict,
                anomalies: &[],
                guarantee: Guarantee::ExactlyOnce,
                group: None,
                gaps: &Gaps::default(),
                latency: &Latencies::default(),
                limits: &Limits::default(),
                faults: &[],
                judge: &judge,
                unhealthy: None,
                stopped: &[],
                remarks,
                cut_off,
            };
            weighing.judge().0
        };
        assert_eq!(weigh(&[], false), Judgement::Pass);
        assert_eq!(weigh(&["reader 1000 did not reach the end".into()], false), Judgement::Unknown);
        assert_eq!(weigh(&[], true), Judgement::Unknown);
    }
}
