//! Derives the report's stall durations, throughput and latency from the producers'
//! acknowledgements.

use std::collections::{BTreeMap, BTreeSet};

use super::cycle::{Acks, CloseUp, Partition, Timeline};
use crate::gap::{PhaseGap, Silence};
use crate::load::Acknowledgement;

/// The approximate number of time buckets in a timeline.
const STEPS: f64 = 120.0;
/// The maximum number of partitions in the chart of acknowledgements around the fault.
const PARTITIONS_SHOWN: usize = 20;
/// The minimum time that the acknowledgement chart shows before the fault and after the stall.
const MARGIN_MS: f64 = 20.0;

/// The longest stall of any partition in the last measurement phase.
pub(super) fn longest(gaps: &[PhaseGap]) -> Option<Silence> {
    let silences = gaps.last()?.silences.iter().flatten();
    silences.copied().max_by_key(Silence::length_us)
}

/// Returns the longest outage, with its partition index, among the partitions in `led`, whose
/// leader was targeted by the fault. Falls back to all partitions if none of those stalled. The
/// partitions in `led` are preferred because, on a busy machine, others may stall for unrelated
/// reasons.
pub(super) fn longest_led(
    outages: &[Option<Silence>],
    led: &BTreeSet<i32>,
) -> Option<(i32, Silence)> {
    let longest = |all: bool| {
        let those = (0..).zip(outages).filter(|(partition, _)| all || led.contains(partition));
        those.filter_map(|(index, it)| Some((index, (*it)?))).max_by_key(|(_, it)| it.length_us())
    };
    longest(false).or_else(|| longest(true))
}

/// Each partition's longest stall in the last measurement phase.
pub(super) fn partitions(gaps: &[PhaseGap], led: &BTreeSet<i32>) -> Vec<Partition> {
    let silences = gaps.last().into_iter().flat_map(|phase| phase.silences.iter().enumerate());
    let partition = |(id, silence): (usize, &Option<Silence>)| Partition {
        id: id as i32,
        led: led.contains(&(id as i32)),
        gap_ms: silence.map_or(0.0, |silence| ms(silence.length_us())),
    };
    silences.map(partition).collect()
}

/// Acknowledgements per second and the maximum latency, in steps of equal length around the fault.
pub(super) fn timeline(acks: &[Acknowledgement], fault_us: u64) -> Timeline {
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
    Timeline {
        from_s: -(before as f64) * step_s,
        step_s,
        acked_per_s: acked
            .iter()
            .map(|count| (f64::from(*count) / step_s).round() as u32)
            .collect(),
        latency_max_ms: waited.iter().map(|us| us.map(ms)).collect(),
    }
}

/// Collects acknowledgement times for a chart, from shortly before the fault until shortly after
/// the write stall.
pub(super) fn close_up(
    acks: &[Acknowledgement],
    fault_us: u64,
    partitions: &[Partition],
    gap_end_us: u64,
) -> CloseUp {
    let gap_ms = ms(gap_end_us.saturating_sub(fault_us));
    let (from_ms, to_ms) = (-(gap_ms * 0.3).max(MARGIN_MS), gap_ms * 1.4 + MARGIN_MS);
    let mut shown: Vec<&Partition> = partitions.iter().collect();
    shown.sort_by(|one, other| other.gap_ms.total_cmp(&one.gap_ms));
    shown.truncate(PARTITIONS_SHOWN);
    let mut rows: BTreeMap<i32, Acks> = shown
        .into_iter()
        .map(|it| (it.id, Acks { id: it.id, led: it.led, acks_ms: Vec::new() }))
        .collect();
    for ack in acks {
        let at_ms = round((ack.at_us as f64 - fault_us as f64) / 1000.0);
        if (from_ms..=to_ms).contains(&at_ms)
            && let Some(row) = rows.get_mut(&ack.partition)
            // Draw a burst of acknowledgements as a single mark.
            && row.acks_ms.last().is_none_or(|last| at_ms - last >= (to_ms - from_ms) / 1000.0)
        {
            row.acks_ms.push(at_ms);
        }
    }
    let mut partitions: Vec<Acks> = rows.into_values().collect();
    partitions.sort_by_key(|row| (!row.led, row.id));
    CloseUp { from_ms: round(from_ms), to_ms: round(to_ms), partitions }
}

/// Converts microseconds to milliseconds with one decimal.
pub(super) fn ms(us: u64) -> f64 {
    round(us as f64 / 1000.0)
}

pub(super) fn round(value: f64) -> f64 {
    (value * 10.0).round() / 10.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gap_of_a_bystander_does_not_hide_that_of_the_fault() {
        let silence = |to_us| Some(Silence { from_us: 0, to_us });
        let outages = [silence(7000), silence(9000), None];
        let longest_of = |led: &[i32]| longest_led(&outages, &led.iter().copied().collect());
        assert_eq!(
            (longest_of(&[0, 2]), longest_of(&[])),
            (Some(0).zip(silence(7000)), Some(1).zip(silence(9000)))
        );
    }

    #[test]
    fn the_wait_counts_where_a_record_was_due() {
        let ack = |due_ms: u64, at_ms: u64| Acknowledgement {
            value: 0,
            partition: 0,
            due_us: due_ms * 1000,
            at_us: at_ms * 1000,
        };
        let timeline = timeline(&[ack(0, 2), ack(100, 102), ack(200, 502), ack(600, 601)], 150_000);
        assert_eq!((timeline.from_s, timeline.step_s), (-0.14, 0.02));
        let waits: Vec<f64> = timeline.latency_max_ms.iter().flatten().copied().collect();
        assert_eq!(waits, [2.0, 302.0]);
        assert_eq!(timeline.acked_per_s.iter().filter(|count| **count == 50).count(), 2);
    }
}
