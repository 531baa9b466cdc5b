//! Finds an application's stalls with the tracker that measures those of the lab's own workload.

use application_history::RecordWait;

use crate::gap::{AckStall, FaultProgress, StallTracker};
use crate::run::measures::stalls_in_last_phase;

/// The intervals in which an application's records waited to be acknowledged or fetched. Each list
/// has an entry per partition.
#[derive(Debug, PartialEq)]
pub(super) struct ApplicationStalls {
    /// The partition's longest stall from the first injected fault to the end of the run.
    pub longest: Vec<Option<AckStall>>,
    /// The partition's longest stall that `StallTracker::record_fault` attributes to a fault.
    pub outages: Vec<Option<AckStall>>,
}

enum Step {
    FirstFault,
    Fault(FaultProgress),
    Sent { partition: usize },
    Acknowledged { partition: usize, sent_us: u64 },
}

impl ApplicationStalls {
    pub(super) fn measure(
        waits: &[RecordWait],
        partitions: usize,
        first_fault_us: u64,
        faults: &[(u64, FaultProgress)],
    ) -> Self {
        let mut steps = Vec::from_iter(faults.iter().map(|it| (it.0, Step::Fault(it.1))));
        steps.push((first_fault_us, Step::FirstFault));
        for &RecordWait { partition, from_us, to_us } in waits {
            if let Some(partition) = usize::try_from(partition).ok().filter(|it| *it < partitions) {
                let sent_us = from_us.min(to_us);
                steps.push((sent_us, Step::Sent { partition }));
                steps.push((to_us, Step::Acknowledged { partition, sent_us }));
            }
        }
        steps.sort_by_key(|it| it.0);
        let end_us = steps.last().map_or(0, |it| it.0);
        let mut tracker = StallTracker::new(partitions);
        for (at_us, step) in steps {
            match step {
                Step::FirstFault => tracker.start_phase("fault", at_us),
                Step::Fault(progress) => tracker.record_fault(progress, at_us),
                Step::Sent { partition } => tracker.record_send(partition, at_us),
                Step::Acknowledged { partition, sent_us } => {
                    tracker.record_ack(partition, sent_us, at_us);
                }
            }
        }
        let outages = tracker.fault_stalls(end_us);
        Self { longest: stalls_in_last_phase(&tracker.finish(end_us)).to_vec(), outages }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gap::FaultProgress::{Applied, Begun};

    /// Returns the longest stall and the outage of one partition. The first fault is at time 100.
    fn measure(waits: &[(u64, u64)], faults: &[(u64, FaultProgress)]) -> [Option<(u64, u64)>; 2] {
        let waits = waits.iter().map(|it| RecordWait { partition: 0, from_us: it.0, to_us: it.1 });
        let stalls = ApplicationStalls::measure(&Vec::from_iter(waits), 1, 100, faults);
        [stalls.longest[0], stalls.outages[0]].map(|it| it.map(|it| (it.from_us, it.to_us)))
    }

    const WAITS: [(u64, u64); 5] = [(0, 90), (110, 130), (120, 130), (500, 537), (800, 830)];

    #[test]
    fn a_longer_stall_after_the_failover_is_not_the_outage() {
        let found = measure(&WAITS, &[(100, Begun), (101, Applied)]);
        assert_eq!(found, [Some((500, 537)), Some((110, 130))]);
    }

    #[test]
    fn a_second_fault_has_an_outage_too() {
        let faults = [(100, Begun), (101, Applied), (790, Begun), (791, Applied)];
        assert_eq!(measure(&WAITS, &faults)[1], Some((800, 830)));
    }

    #[test]
    fn a_lasting_fault_is_measured_to_its_end_although_a_second_one_takes_effect_earlier() {
        let faults = [(100, Begun), (105, Begun), (106, Applied), (600, Applied)];
        assert_eq!(measure(&WAITS, &faults)[1], Some((500, 537)));
    }

    #[test]
    fn a_record_of_an_unknown_partition_is_ignored() {
        let waits = [-1, 1].map(|partition| RecordWait { partition, from_us: 110, to_us: 130 });
        let stalls = ApplicationStalls::measure(&waits, 1, 100, &[(100, Begun)]);
        assert_eq!(stalls, ApplicationStalls { longest: vec![None], outages: vec![None] });
    }
}
