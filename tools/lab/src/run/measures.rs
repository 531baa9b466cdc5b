//! Derives the report's stall durations, throughput and latency from the producers'
//! acknowledgements.

use std::collections::{BTreeMap, BTreeSet};

use super::results::{AcksAroundFault, PartitionAcks, PartitionStall, ThroughputLatencySeries};
use crate::gap::{AckStall, PhaseStalls};
use crate::load::Acknowledgement;

/// The approximate number of time buckets in a timeline.
const STEPS: f64 = 120.0;
/// The maximum number of partitions in the chart of acknowledgements around the fault.
const PARTITIONS_SHOWN: usize = 20;
/// Stalls that differ by less than this count as equally long.
const SAME_LENGTH_US: u64 = 20_000;
/// The minimum time that the acknowledgement chart shows before the fault and after the stall.
const MARGIN_MS: f64 = 20.0;

/// Each partition's longest stall in the last measurement phase.
pub(super) fn stalls_in_last_phase(gaps: &[PhaseStalls]) -> &[Option<AckStall>] {
    gaps.last().map_or(&[], |it| &it.longest_stalls)
}

pub(super) fn longest_stall(stalls: &[Option<AckStall>]) -> Option<AckStall> {
    stalls.iter().flatten().copied().max_by_key(AckStall::length_us)
}

/// The longest stall of any partition, with the index of that partition. Of stalls that are about as
/// long, it returns the first of a partition in `led`, whose leader was affected.
pub(super) fn longest_outage(
    outages: &[Option<AckStall>],
    led: &BTreeSet<i32>,
) -> Option<(i32, AckStall)> {
    let mut stalls = (0..).zip(outages).filter_map(|(index, it)| Some((index, (*it)?)));
    let longest = stalls.clone().max_by_key(|(_, it)| it.length_us())?;
    let is_as_long = |it: &AckStall| it.length_us() + SAME_LENGTH_US >= longest.1.length_us();
    stalls.find(|(index, it)| led.contains(index) && is_as_long(it)).or(Some(longest))
}

pub(super) fn partition_stalls(
    stalls: &[Option<AckStall>],
    led: &BTreeSet<i32>,
) -> Vec<PartitionStall> {
    let partition = |(id, gap): (usize, &Option<AckStall>)| PartitionStall {
        id: id as i32,
        led: led.contains(&(id as i32)),
        gap_ms: gap.map_or(0.0, |gap| us_to_rounded_ms(gap.length_us())),
    };
    stalls.iter().enumerate().map(partition).collect()
}

/// Acknowledgements per second and the maximum latency, in steps of equal length around the fault.
pub(super) fn throughput_and_latency_series(
    acks: &[Acknowledgement],
    fault_us: u64,
) -> ThroughputLatencySeries {
    let first_us = acks.iter().map(|ack| ack.due_us).min().unwrap_or(fault_us);
    let last_us = acks.iter().map(|ack| ack.at_us).max().unwrap_or(fault_us);
    // Use a round length for the time buckets, so that the chart's axis ticks have round values.
    let length_us = (last_us.saturating_sub(first_us)).max(1) as f64;
    let fitting = [20_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 5_000_000, 60_000_000u64];
    let step_us = fitting.into_iter().find(|step| length_us / *step as f64 <= STEPS);
    let step_us = step_us.unwrap_or(600_000_000);
    // Choose the timeline's start so that the fault falls exactly on a boundary between two time
    // buckets.
    let before = fault_us.saturating_sub(first_us) / step_us;
    let from_us = fault_us - before * step_us;
    let steps = (last_us.saturating_sub(from_us) / step_us) as usize;
    let step_of = |at_us: u64| {
        let step = at_us.checked_sub(from_us)? / step_us;
        usize::try_from(step).ok().filter(|step| *step < steps)
    };
    let mut acked = vec![0u32; steps];
    let mut waited: Vec<Option<u64>> = vec![None; steps];
    for ack in acks {
        if let Some(step) = step_of(ack.at_us) {
            acked[step] += 1;
        }
        if let Some(step) = step_of(ack.due_us) {
            waited[step] = waited[step].max(Some(ack.at_us.saturating_sub(ack.due_us)));
        }
    }
    let step_s = step_us as f64 / 1e6;
    ThroughputLatencySeries {
        from_s: -(before as f64) * step_s,
        step_s,
        acked_per_s: acked
            .iter()
            .map(|count| (f64::from(*count) / step_s).round() as u32)
            .collect(),
        latency_max_ms: waited.iter().map(|us| us.map(us_to_rounded_ms)).collect(),
    }
}

/// Collects acknowledgement times for a chart, from shortly before the fault until shortly after
/// the write stall.
pub(super) fn acks_around_fault(
    acks: &[Acknowledgement],
    fault_us: u64,
    partitions: &[PartitionStall],
    gap_end_us: u64,
) -> AcksAroundFault {
    let gap_ms = us_to_rounded_ms(gap_end_us.saturating_sub(fault_us));
    let (from_ms, to_ms) = (-(gap_ms * 0.3).max(MARGIN_MS), gap_ms * 1.4 + MARGIN_MS);
    let mut shown: Vec<&PartitionStall> = partitions.iter().collect();
    shown.sort_by(|one, other| other.gap_ms.total_cmp(&one.gap_ms));
    shown.truncate(PARTITIONS_SHOWN);
    let mut rows: BTreeMap<i32, PartitionAcks> = shown
        .into_iter()
        .map(|it| (it.id, PartitionAcks { id: it.id, led: it.led, acks_ms: Vec::new() }))
        .collect();
    for ack in acks {
        let at_ms = round_to_tenths((ack.at_us as f64 - fault_us as f64) / 1000.0);
        if (from_ms..=to_ms).contains(&at_ms)
            && let Some(row) = rows.get_mut(&ack.partition)
            // Draw a burst of acknowledgements as a single mark.
            && row.acks_ms.last().is_none_or(|last| at_ms - last >= (to_ms - from_ms) / 1000.0)
        {
            row.acks_ms.push(at_ms);
        }
    }
    let mut partitions: Vec<PartitionAcks> = rows.into_values().collect();
    partitions.sort_by_key(|row| (!row.led, row.id));
    AcksAroundFault { from_ms: round_to_tenths(from_ms), to_ms: round_to_tenths(to_ms), partitions }
}

/// Rounds to one decimal.
pub(super) fn us_to_rounded_ms(us: u64) -> f64 {
    round_to_tenths(us as f64 / 1000.0)
}

pub(super) fn round_to_tenths(value: f64) -> f64 {
    (value * 10.0).round() / 10.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_whose_leader_was_affected_is_preferred_only_among_the_longest_stalls() {
        let outages = [900, 995, 1000].map(|ms| Some(AckStall { from_us: 0, to_us: ms * 1000 }));
        let chosen =
            |led: &[i32]| longest_outage(&outages, &led.iter().copied().collect()).unwrap().0;
        assert_eq!([chosen(&[0]), chosen(&[0, 1]), chosen(&[])], [2, 1, 2]);
    }

    #[test]
    fn latency_is_bucketed_by_scheduled_send_time() {
        let ack = |due_ms: u64, at_ms: u64| Acknowledgement {
            value: 0,
            partition: 0,
            due_us: due_ms * 1000,
            at_us: at_ms * 1000,
        };
        let timeline = throughput_and_latency_series(
            &[ack(0, 2), ack(100, 102), ack(200, 502), ack(600, 601)],
            150_000,
        );
        assert_eq!((timeline.from_s, timeline.step_s), (-0.14, 0.02));
        let waits: Vec<f64> = timeline.latency_max_ms.iter().flatten().copied().collect();
        assert_eq!(waits, [2.0, 302.0]);
        assert_eq!(timeline.acked_per_s.iter().filter(|count| **count == 50).count(), 2);
    }
}
