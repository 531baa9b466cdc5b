//! The stored explanation of an outage: the chain of server events that determined its duration.

use std::collections::BTreeMap;

use critical_path::{CriticalPathSteps, Outage, OutagePhase, RecordedEvent};
use recorder::PartitionId;
use serde::{Deserialize, Serialize};

use super::bounds;
use super::conditions::TestConditions;
use super::measures::us_to_rounded_ms;
use super::results::FailoverPhaseDurations;
use crate::experiment::MeasuredOperation;

/// The chain of server events that determined an outage's duration.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CriticalPath {
    /// The partition whose outage this is. `null` for admin requests.
    pub partition: Option<i32>,
    /// The total time that the outage spent in each failover phase.
    pub phases_ms: BTreeMap<OutagePhase, f64>,
    /// The steps in chronological order. They add up to the outage.
    pub steps: CriticalPathSteps,
    /// The steps between the fault and the start of the outage, in which the client was still served.
    #[serde(default)]
    pub lead_in: CriticalPathSteps,
}

impl CriticalPath {
    /// `producer_errors` is `None` if the clients are an application's, whose settings are not known.
    pub(super) fn from_events(
        events: &[RecordedEvent],
        measure: MeasuredOperation,
        partition: &PartitionId,
        outage: Outage,
        conditions: &TestConditions,
        producer_errors: Option<&[(u64, String)]>,
    ) -> Self {
        let (mut steps, partition) = match measure {
            MeasuredOperation::Admin => (critical_path::explain_admin_outage(events, outage), None),
            MeasuredOperation::Reads
                if let Some(steps) =
                    critical_path::explain_delivery_outage(events, partition, outage) =>
            {
                (steps, Some(partition.index))
            }
            _ => (
                critical_path::explain_write_outage(events, partition, outage),
                Some(partition.index),
            ),
        };
        let stalled_us = outage.from_us - outage.fault_us;
        bounds::confirm_server_timeouts(&mut steps, conditions);
        if let (Some(errors), Some(_)) = (producer_errors, partition) {
            let errors = errors.iter().filter(|it| outage.from_us <= it.0);
            let mut errors =
                Vec::from_iter(errors.map(|it| (it.0 - outage.fault_us, it.1.as_str())));
            errors.sort_unstable();
            bounds::attribute_producer_waits(&mut steps, stalled_us, &errors, conditions);
        }
        let lead_in = steps.split_off_lead_in(stalled_us);
        Self {
            partition,
            phases_ms: OutagePhase::ALL.map(|it| (it, us_to_rounded_ms(steps.phase_us(it)))).into(),
            steps,
            lead_in,
        }
    }

    pub fn phase_ms(&self, phase: OutagePhase) -> f64 {
        us_to_rounded_ms(self.steps.phase_us(phase))
    }

    /// Whether the outage was ended by a failover: a committed leader or ISR change for writes, or
    /// an election of the controller or in its store for admin requests.
    pub fn is_failover(&self) -> bool {
        self.lead_in.steps.iter().chain(&self.steps.steps).any(|it| match self.partition {
            Some(_) => it.phase == OutagePhase::Commit,
            None => matches!(it.phase, OutagePhase::Elect | OutagePhase::Store),
        })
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
        let path = CriticalPath::from_events(
            &[],
            MeasuredOperation::Writes,
            &partition,
            outage,
            &TestConditions::default(),
            None,
        );
        assert_eq!(
            (path.failover_phases(), path.phase_ms(OutagePhase::Unexplained)),
            (FailoverPhaseDurations::default(), 50.0)
        );
    }
}
