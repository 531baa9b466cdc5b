//! The stored explanation of an outage: the chain of server events that determined its duration.

use std::collections::BTreeMap;

use critical_path::{CriticalPathSteps, Outage, OutagePhase, RecordedEvent};
use recorder::PartitionId;
use serde::{Deserialize, Serialize};

use super::conditions::TestConditions;
use super::cycle::FailoverPhaseDurations;
use super::measures::us_to_rounded_ms;
use crate::experiment::MeasuredOperation;

/// The chain of server events that determined an outage's duration.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CriticalPath {
    /// The partition whose outage this is. `null` for admin requests.
    pub partition: Option<i32>,
    /// The total time that the outage spent in each failover phase.
    pub phases_ms: BTreeMap<OutagePhase, f64>,
    /// The steps in chronological order.
    pub steps: CriticalPathSteps,
}

impl CriticalPath {
    pub(super) fn from_events(
        events: &[RecordedEvent],
        measure: MeasuredOperation,
        partition: &PartitionId,
        outage: Outage,
    ) -> Self {
        let (mut path, partition) = match measure {
            MeasuredOperation::Admin => (critical_path::explain_admin_outage(events, outage), None),
            _ => (
                critical_path::explain_write_outage(events, partition, outage),
                Some(partition.index),
            ),
        };
        // Choose which client settings the report lists as limiting the client's recovery time. If
        // the cluster detected the failure by a timeout, the failed broker's connections stayed
        // open, so the clients also had to wait for a timeout. Otherwise the clients' backoffs
        // apply.
        let settings = match path.steps_in(OutagePhase::Detect).any(|it| !it.settings.is_empty()) {
            true => ["socket.timeout.ms", "topic.metadata.refresh.interval.ms"],
            false => ["retry.backoff.max.ms", "reconnect.backoff.max.ms"],
        };
        for step in path
            .steps
            .iter_mut()
            .filter(|it| it.phase == OutagePhase::Client && partition.is_some())
        {
            step.settings = settings.map(str::to_owned).into();
        }
        Self {
            partition,
            phases_ms: OutagePhase::ALL.map(|it| (it, us_to_rounded_ms(path.phase_us(it)))).into(),
            steps: path,
        }
    }

    /// Adds `linger.ms` and `transaction_ms`, if they are nonzero, to the settings that the report
    /// lists for the outage's client-side steps. Both delay sends, and so can lengthen those steps.
    pub(super) fn with_batching_settings(mut self, conditions: &TestConditions) -> Self {
        let linger_ms = conditions.producer.get("linger.ms").and_then(|it| it.parse().ok());
        let transaction_ms = conditions.workload.get("transaction_ms").map(|it| f64::from(*it));
        let waits = [("linger.ms", linger_ms), ("transaction_ms", transaction_ms)];
        let waits = waits.iter().filter(|(_, ms)| *ms > Some(0.0) && self.partition.is_some());
        for step in self.steps.steps.iter_mut().filter(|it| it.phase == OutagePhase::Client) {
            step.settings.extend(waits.clone().map(|(name, _)| (*name).to_owned()));
        }
        self
    }

    /// Removes the settings from the client-side steps, for clients whose settings are not known.
    pub(super) fn without_client_settings(mut self) -> Self {
        let steps = self.steps.steps.iter_mut().filter(|it| it.phase == OutagePhase::Client);
        steps.for_each(|it| it.settings.clear());
        self
    }

    pub fn phase_ms(&self, phase: OutagePhase) -> f64 {
        us_to_rounded_ms(self.steps.phase_us(phase))
    }

    /// Whether the outage was ended by a failover: a committed leader or ISR change for writes, or
    /// a controller election for admin requests.
    pub fn is_failover(&self) -> bool {
        let required =
            if self.partition.is_some() { OutagePhase::Commit } else { OutagePhase::Elect };
        self.steps.steps_in(required).next().is_some()
    }

    /// Sums the durations of the outage's steps by failover phase. A phase without its own field in
    /// `FailoverPhaseDurations` is added to `FailoverPhaseDurations::first_ack`.
    pub(super) fn failover_phases(&self) -> FailoverPhaseDurations {
        if !self.is_failover() {
            return FailoverPhaseDurations::default();
        }
        let named = [
            OutagePhase::Detect,
            OutagePhase::Elect,
            OutagePhase::Load,
            OutagePhase::Decide,
            OutagePhase::Commit,
            OutagePhase::Publish,
        ];
        let rest_us =
            self.steps.total_us() - named.iter().map(|it| self.steps.phase_us(*it)).sum::<u64>();
        let [detect, elect, load, decide, commit, publish] =
            named.map(|it| Some(self.phase_ms(it)));
        FailoverPhaseDurations {
            detect,
            elect,
            load,
            decide,
            commit,
            publish,
            first_ack: Some(us_to_rounded_ms(rest_us)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn phases_are_unknown_without_a_recorded_failover() {
        let partition = PartitionId { topic: "orders".into(), index: 0 };
        let outage = Outage { fault_us: 0, from_us: 40_000, to_us: 90_000 };
        let path = CriticalPath::from_events(&[], MeasuredOperation::Writes, &partition, outage);
        assert_eq!(
            (path.failover_phases(), path.phase_ms(OutagePhase::Unexplained)),
            (FailoverPhaseDurations::default(), 50.0)
        );
    }
}
