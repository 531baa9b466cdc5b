//! Measures how long a fault stalled the clients. This duration is called the "gap".
//!
//! A partition's stall runs from the scheduled send time of its oldest unacknowledged record to its
//! first acknowledgement after the fault. The gap is the longest stall of any partition. Using
//! scheduled send times avoids coordinated omission.
//!
//! A partition may still acknowledge its in-flight records after the fault, and stall only
//! afterwards. Such a later stall (`AckStall`) also counts. It is measured from the oldest pending
//! record or from the last acknowledgement, whichever is later.
//!
//! Reads are measured in the same way, with delivery to the consumer in place of the
//! acknowledgement.

use std::collections::BTreeMap;

use serde::Serialize;

/// The longest stall in one phase of a run. A phase lasts from one `StallTracker::start_phase` call to the next.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PhaseStalls {
    /// The name passed to `StallTracker::start_phase`, or `warm-up` for the first phase.
    pub name: String,
    /// When the phase began, in milliseconds since the start of the run.
    pub at_ms: u64,
    /// The duration of the phase's longest stall.
    pub gap_ms: u64,
    /// The index of the partition with the longest stall.
    pub partition: Option<usize>,
    /// Whether every partition with pending records acknowledged one after this measurement phase
    /// began.
    pub recovered: bool,
    /// The longest stall of each partition, if any.
    #[serde(skip)]
    pub longest_stalls: Vec<Option<AckStall>>,
}

/// An interval in which none of a partition's pending records was acknowledged. Times are in
/// microseconds since the run started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AckStall {
    /// The start of the stall: the previous acknowledgement, or the scheduled send time of the
    /// oldest pending record.
    pub from_us: u64,
    /// The end of the stall: the next acknowledgement, or the end of the measurement.
    pub to_us: u64,
}

impl AckStall {
    pub fn length_us(&self) -> u64 {
        self.to_us - self.from_us
    }
}

/// A stage of fault injection. `StallTracker` uses it to decide which stalls count as the outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FaultProgress {
    /// The fault injector is about to inject a fault.
    Begun,
    /// The injector has sent the fault's signal (kill, stop or pause), or another fault has ended.
    Applied,
}

/// Measures how long each partition stalls. All times are microseconds on one monotonic clock.
#[derive(Debug)]
pub struct StallTracker {
    phases: Vec<MeasurementPhase>,
    partitions: Vec<PartitionAckState>,
    /// The number of injected faults that have reached `FaultProgress::Begun`, but not `Applied`.
    pending_faults: usize,
}

#[derive(Debug)]
struct MeasurementPhase {
    name: String,
    at_us: u64,
    /// The longest stall of each partition.
    longest_stalls: Vec<Option<AckStall>>,
    recovered: bool,
}

#[derive(Debug, Default)]
struct PartitionAckState {
    /// The number of pending records for each intended send time.
    outstanding: BTreeMap<u64, u32>,
    /// The intended send time of the oldest record that failed since the last acknowledgement.
    given_up_us: Option<u64>,
    last_acknowledged_us: u64,
    /// The number of measurement phases (see `StallTracker::start_phase`) that had started when this partition
    /// last acknowledged a record. Phases from this index on have had no acknowledgement from the
    /// partition.
    acked_phases: usize,
    /// While this is set, the partition's stalls are attributed to the injected fault. It is
    /// cleared when a record scheduled at or after this time is acknowledged.
    outage_until_us: Option<u64>,
    /// The longest stall attributed to a fault.
    outage: Option<AckStall>,
}

impl PartitionAckState {
    fn oldest_unacknowledged_us(&self) -> Option<u64> {
        let oldest = self.outstanding.keys().next().copied();
        oldest.into_iter().chain(self.given_up_us).min()
    }

    fn remove_pending(&mut self, intended_us: u64) {
        if let Some(count) = self.outstanding.get_mut(&intended_us) {
            *count -= 1;
            if *count == 0 {
                self.outstanding.remove(&intended_us);
            }
        }
    }
}

impl StallTracker {
    /// Starts measuring partitions `0..partitions`, in the `warm-up` phase.
    pub fn new(partitions: usize) -> StallTracker {
        let mut gaps =
            StallTracker { phases: Vec::new(), partitions: Vec::new(), pending_faults: 0 };
        gaps.partitions.resize_with(partitions, PartitionAckState::default);
        gaps.start_phase("warm-up", 0);
        gaps
    }

    /// Registers a pending record. Its waiting time counts from its intended send time.
    pub fn record_send(&mut self, partition: usize, intended_us: u64) {
        *self.partitions[partition].outstanding.entry(intended_us).or_default() += 1;
    }

    /// Records an acknowledgement, which ends the partition's current stall.
    pub fn record_ack(&mut self, partition: usize, intended_us: u64, now_us: u64) {
        let state = &mut self.partitions[partition];
        let oldest_us = state.oldest_unacknowledged_us().unwrap_or(intended_us);
        let stalled_since_us = oldest_us.max(state.last_acknowledged_us);
        let current = self.phases.len() - 1;
        let unacked_phases = state.acked_phases..self.phases.len();
        state.acked_phases = self.phases.len();
        state.last_acknowledged_us = now_us;
        state.given_up_us = None;
        state.remove_pending(intended_us);
        if let Some(until_us) = state.outage_until_us {
            keep_longer_stall(&mut state.outage, stalled_since_us, now_us);
            state.outage_until_us = Some(until_us).filter(|until_us| intended_us < *until_us);
        }
        self.phases[current].record_stall(partition, stalled_since_us, now_us);
        for phase in &mut self.phases[unacked_phases] {
            phase.record_stall(partition, oldest_us, now_us);
        }
    }

    /// Records a failed delivery. Its waiting time still counts towards the partition's stall.
    pub fn record_failure(&mut self, partition: usize, intended_us: u64) {
        let state = &mut self.partitions[partition];
        state.remove_pending(intended_us);
        let since_us = state.given_up_us.map_or(intended_us, |since| since.min(intended_us));
        state.given_up_us = Some(since_us);
    }

    /// Removes a pending record without counting its waiting time as a stall.
    pub fn discard_pending(&mut self, partition: usize, intended_us: u64) {
        self.partitions[partition].remove_pending(intended_us);
    }

    /// Discards all pending records, so that their waiting time does not count as a stall.
    pub(crate) fn discard_all_pending(&mut self) {
        self.partitions.iter_mut().for_each(|it| it.outstanding.clear());
    }

    /// Expects no acknowledgement for the pending records. Their stall lasts until the next one.
    pub(crate) fn give_up_all_pending(&mut self) {
        for partition in &mut self.partitions {
            partition.given_up_us = partition.oldest_unacknowledged_us();
            partition.outstanding.clear();
        }
    }

    /// Call this when a fault is injected, for example.
    pub fn start_phase(&mut self, name: &str, now_us: u64) {
        self.record_ongoing_stalls(now_us, false);
        self.phases.push(MeasurementPhase {
            name: name.to_owned(),
            at_us: now_us,
            longest_stalls: vec![None; self.partitions.len()],
            recovered: true,
        });
    }

    /// A partition's stalls are attributed to the faults from the time that one begins, until the
    /// partition acknowledges a record that was scheduled after all of them had taken effect.
    pub(crate) fn record_fault(&mut self, progress: FaultProgress, now_us: u64) {
        self.pending_faults = match progress {
            FaultProgress::Begun => self.pending_faults + 1,
            FaultProgress::Applied if self.pending_faults == 0 => return,
            FaultProgress::Applied => self.pending_faults - 1,
        };
        let until_us = if self.pending_faults == 0 { now_us } else { u64::MAX };
        self.partitions.iter_mut().for_each(|it| it.outage_until_us = Some(until_us));
    }

    /// Each partition's fault-induced stall. Unrelated later stalls are excluded, even if longer.
    pub(crate) fn fault_stalls(&self, now_us: u64) -> Vec<Option<AckStall>> {
        let outage = |state: &PartitionAckState| {
            let mut outage = state.outage;
            if let Some(oldest_us) = state.outage_until_us.and(state.oldest_unacknowledged_us()) {
                keep_longer_stall(&mut outage, oldest_us.max(state.last_acknowledged_us), now_us);
            }
            outage
        };
        self.partitions.iter().map(outage).collect()
    }

    /// Ends the measurement and returns all phases in order.
    pub fn finish(mut self, now_us: u64) -> Vec<PhaseStalls> {
        self.record_ongoing_stalls(now_us, true);
        self.phases
            .into_iter()
            .map(|phase| PhaseStalls {
                at_ms: phase.at_us / 1000,
                gap_ms: phase.longest_stall_us().div_ceil(1000),
                partition: phase.longest_stall().map(|(partition, _)| partition),
                name: phase.name,
                recovered: phase.recovered,
                longest_stalls: phase.longest_stalls,
            })
            .collect()
    }

    /// Includes an ongoing stall.
    pub fn longest_stall_in_phase_ms(&self, now_us: u64) -> u64 {
        let known = self.phases.last().map_or(0, MeasurementPhase::longest_stall_us);
        known.div_ceil(1000).max(self.ongoing_stall_ms(now_us))
    }

    /// The longest ongoing stall, in milliseconds.
    pub fn ongoing_stall_ms(&self, now_us: u64) -> u64 {
        let waiting = self.partitions.iter().filter_map(|state| {
            let since_us = state.oldest_unacknowledged_us()?.max(state.last_acknowledged_us);
            Some(now_us.saturating_sub(since_us))
        });
        waiting.max().unwrap_or(0).div_ceil(1000)
    }

    /// The time since the oldest unacknowledged record was scheduled, in milliseconds.
    pub fn oldest_unacked_age_ms(&self, now_us: u64) -> u64 {
        let oldest_us =
            self.partitions.iter().filter_map(PartitionAckState::oldest_unacknowledged_us).min();
        oldest_us.map_or(0, |oldest_us| now_us.saturating_sub(oldest_us).div_ceil(1000))
    }

    /// The number of a partition's records that are neither acknowledged nor given up.
    pub fn in_flight(&self, partition: usize) -> usize {
        self.partitions[partition].outstanding.values().sum::<u32>() as usize
    }

    pub fn all_partitions_acked_in_phase(&self) -> bool {
        self.partitions.iter().all(|state| state.acked_phases == self.phases.len())
    }

    /// Counts each partition's ongoing stall towards the current measurement phase. `last` is true
    /// at the end of the measurement: a phase in which a stalled partition has acknowledged nothing
    /// is then marked as not recovered.
    fn record_ongoing_stalls(&mut self, now_us: u64, last: bool) {
        let Some(current) = self.phases.len().checked_sub(1) else { return };
        for (partition, state) in self.partitions.iter().enumerate() {
            let Some(oldest_us) = state.oldest_unacknowledged_us() else { continue };
            let stalled_since_us = oldest_us.max(state.last_acknowledged_us);
            self.phases[current].record_stall(partition, stalled_since_us, now_us);
            if last {
                for phase in &mut self.phases[state.acked_phases.min(current)..] {
                    phase.record_stall(partition, oldest_us, now_us);
                    phase.recovered = false;
                }
            }
        }
    }
}

/// Replaces `known` with the stall `from_us..to_us` if that stall is longer.
fn keep_longer_stall(known: &mut Option<AckStall>, from_us: u64, to_us: u64) {
    let gap = AckStall { from_us: from_us.min(to_us), to_us };
    if known.is_none_or(|known| known.length_us() < gap.length_us()) {
        *known = Some(gap);
    }
}

impl MeasurementPhase {
    fn record_stall(&mut self, partition: usize, from_us: u64, to_us: u64) {
        keep_longer_stall(&mut self.longest_stalls[partition], from_us, to_us);
    }

    /// The longest stall and its partition.
    fn longest_stall(&self) -> Option<(usize, AckStall)> {
        let longest_stalls = self.longest_stalls.iter().enumerate();
        let longest_stalls =
            longest_stalls.filter_map(|(partition, gap)| Some((partition, (*gap)?)));
        longest_stalls.max_by_key(|(_, gap)| gap.length_us())
    }

    fn longest_stall_us(&self) -> u64 {
        self.longest_stall().map_or(0, |(_, gap)| gap.length_us())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(milliseconds: u64) -> u64 {
        milliseconds * 1000
    }

    fn phase_stalls_ms(gaps: StallTracker, now_ms: u64) -> Vec<(String, u64, bool)> {
        let phases = gaps.finish(ms(now_ms));
        phases.into_iter().map(|phase| (phase.name, phase.gap_ms, phase.recovered)).collect()
    }

    /// Simulates a record every 10 ms, each acknowledged after 2 ms except during the outage.
    fn simulate_outage(outage_ms: std::ops::Range<u64>, mark_ms: u64) -> StallTracker {
        let mut gaps = StallTracker::new(2);
        let mut waiting = Vec::new();
        for now_ms in 0..1000 {
            if now_ms == mark_ms {
                gaps.start_phase("kill", ms(now_ms));
            }
            if now_ms % 10 == 0 {
                gaps.record_send(0, ms(now_ms));
                waiting.push(now_ms);
            }
            if !outage_ms.contains(&now_ms) {
                waiting.retain(|sent_ms| {
                    let due = now_ms >= sent_ms + 2;
                    if due {
                        gaps.record_ack(0, ms(*sent_ms), ms(now_ms));
                    }
                    !due
                });
            }
        }
        gaps
    }

    #[test]
    fn a_gap_runs_from_the_oldest_unacknowledged_record_to_the_first_acknowledgement() {
        // The outage delays the acknowledgement of the record sent at 300 ms until 500 ms, so the
        // expected stall is 200 ms.
        let found = phase_stalls_ms(simulate_outage(301..500, 301), 1000);
        assert_eq!(found, [("warm-up".into(), 2, true), ("kill".into(), 200, true)]);
    }

    #[test]
    fn a_stall_that_starts_after_an_in_flight_record_is_acked_counts_as_the_gap() {
        // The fault starts at 301 ms, but the record sent at 300 ms is still acknowledged at 302
        // ms.
        let found = phase_stalls_ms(simulate_outage(305..600, 301), 1000);
        assert_eq!(found[1], ("kill".into(), 290, true));
    }

    #[test]
    fn a_stall_that_outlives_the_next_fault_counts_for_both() {
        let mut gaps = StallTracker::new(1);
        gaps.start_phase("first", ms(100));
        gaps.record_send(0, ms(110));
        gaps.start_phase("second", ms(200));
        gaps.record_ack(0, ms(110), ms(250));
        let found = phase_stalls_ms(gaps, 300);
        assert_eq!(found[1..], [("first".into(), 140, true), ("second".into(), 140, true)]);
    }

    #[test]
    fn a_longer_stall_after_the_failover_is_not_the_outage() {
        let mut gaps = StallTracker::new(1);
        let record = |gaps: &mut StallTracker, due_ms, acknowledged_ms| {
            gaps.record_send(0, ms(due_ms));
            gaps.record_ack(0, ms(due_ms), ms(acknowledged_ms));
        };
        record(&mut gaps, 0, 90);
        gaps.start_phase("kill", ms(100));
        gaps.record_fault(FaultProgress::Begun, ms(100));
        record(&mut gaps, 100, 101);
        gaps.record_fault(FaultProgress::Applied, ms(105));
        record(&mut gaps, 103, 106);
        record(&mut gaps, 110, 160);
        record(&mut gaps, 500, 900);
        assert_eq!(
            gaps.fault_stalls(ms(1000)),
            [Some(AckStall { from_us: ms(110), to_us: ms(160) })]
        );
        assert_eq!(phase_stalls_ms(gaps, 1000)[1].1, 400);
    }

    #[test]
    fn draining_a_backlog_does_not_count_as_a_second_gap() {
        let mut gaps = StallTracker::new(1);
        gaps.start_phase("kill", 0);
        for sent_ms in 0..100 {
            gaps.record_send(0, ms(sent_ms));
        }
        for sent_ms in 0..100 {
            gaps.record_ack(0, ms(sent_ms), ms(500 + 3 * sent_ms));
        }
        assert_eq!((gaps.oldest_unacked_age_ms(ms(600)), gaps.ongoing_stall_ms(ms(600))), (0, 0));
        assert_eq!(phase_stalls_ms(gaps, 900)[1], ("kill".into(), 500, true));
    }

    #[test]
    fn a_gap_starts_at_the_send_time_of_a_failed_record() {
        let mut gaps = StallTracker::new(1);
        gaps.start_phase("kill", 0);
        gaps.record_send(0, ms(10));
        gaps.record_failure(0, ms(10));
        gaps.record_send(0, ms(400));
        gaps.record_ack(0, ms(400), ms(402));
        assert_eq!(phase_stalls_ms(gaps, 900)[1], ("kill".into(), 392, true));
    }

    #[test]
    fn a_partition_without_an_ack_after_the_fault_is_not_recovered() {
        let mut gaps = StallTracker::new(3);
        gaps.record_send(1, ms(5));
        gaps.record_ack(1, ms(5), ms(6));
        gaps.start_phase("kill", ms(100));
        gaps.record_send(1, ms(110));
        gaps.record_send(2, ms(120));
        gaps.record_ack(2, ms(120), ms(125));
        assert_eq!(gaps.longest_stall_in_phase_ms(ms(130)), 20);
        let phases = gaps.finish(ms(1110));
        assert_eq!((phases[1].gap_ms, phases[1].partition), (1000, Some(1)));
        assert_eq!((phases[0].recovered, phases[1].recovered), (true, false));
    }
}
