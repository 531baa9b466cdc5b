//! Turns an application's history into the result of a repeat.

use std::path::PathBuf;

use anyhow::Result;
use application_history::event::History;
use application_history::{FindingKind, Verdict, Waits, notable_client_events};
use history::VerdictKind;

use super::stalls::ApplicationStalls;
use crate::gap::FaultProgress;
use crate::load::Acknowledgement;
use crate::run::conditions::TestConditions;
use crate::run::repeat_result::{self, ClientMeasurements};
use crate::run::results::{
    Anomaly, ApplicationResult, LongestStalls, RepeatResult, ViolationCounts,
};
use crate::run::workload::{ClusterObservations, Repeat};

/// The maximum number of clients that get a lane in the replay.
const LANES_MAX: usize = 12;
/// The checks of the lab's own workload that do not apply to an application.
const NOT_CHECKED: [&str; 4] = ["admin_gap_ms", "changes_lost", "replicas_differ", "inconsistent"];

/// `cluster` is `None` if the application met no fault. `failures` are those that the history does
/// not show, such as a crash.
pub(super) fn check(
    repeat: Repeat<'_>,
    cluster: Option<&ClusterObservations>,
    faults: &[(u64, FaultProgress)],
    history: &History,
    mut failures: Vec<String>,
    logs: PathBuf,
) -> Result<RepeatResult> {
    let (records, waits) = application_history::check_and_measure(history);
    let conditions = TestConditions::of(repeat.system.as_ref(), repeat.experiment);
    let mut result = match cluster {
        Some(cluster) => {
            failures.extend(cluster.faults.iter().filter_map(|it| it.failed.clone()));
            failures.extend(
                cluster
                    .complete
                    .as_ref()
                    .err()
                    .map(|it| format!("the cluster did not recover: {it:#}")),
            );
            failures.extend(cluster.reported.first_conflict.clone());
            measure(repeat, cluster, faults, history, &waits, conditions.clone())?
        }
        None => repeat_result::inconclusive_result(repeat, Vec::new()),
    };
    NOT_CHECKED.iter().for_each(|it| result.unobserved.add_if(true, it));
    result.unobserved.add_if(records.write_latency.is_none(), "write_gap_ms");
    result.unobserved.add_if(records.read_gap_ms.is_none(), "read_gap_ms");
    result.latency.write = records.write_latency;
    let anomalies = records.findings.iter().map(|it| Anomaly {
        kind: it.kind.to_string(),
        count: it.count,
        examples: vec![it.example.clone()],
    });
    Ok(RepeatResult {
        verdict: if failures.is_empty() { records.kind() } else { VerdictKind::Fail },
        reasons: [failures, records.reasons()].concat(),
        acknowledged: records.acknowledged,
        checks: count_violations(&records, result.checks),
        gaps: LongestStalls {
            write_ms: records.write_latency.map_or(0.0, |it| it.max_ms),
            read_ms: records.read_gap_ms.unwrap_or(0.0),
            ..result.gaps
        },
        anomalies: anomalies.collect(),
        application: Some(ApplicationResult {
            name: result.name.clone(),
            unacknowledged: records.unacknowledged,
            consumed: records.consumed,
            write_latency: records.write_latency,
            findings: records.findings,
            incomplete: records.incomplete,
            topics: records.topics,
            faults: result.faults.clone(),
            timeouts: conditions.timeouts,
            regions: conditions.regions,
            logs,
            exits: records.exits,
            verified: None,
        }),
        ..result
    })
}

fn count_violations(records: &Verdict, of_cluster: ViolationCounts) -> ViolationCounts {
    let count = |kinds: &[FindingKind]| {
        records.findings.iter().filter(|it| kinds.contains(&it.kind)).map(|it| it.count).sum()
    };
    ViolationCounts {
        unknown: records.unacknowledged,
        lost: count(&[FindingKind::Lost]),
        duplicated: count(&[FindingKind::Duplicated, FindingKind::Reprocessed]),
        reordered: count(&[FindingKind::Reordered]),
        phantom: count(&[FindingKind::AbortedRead]),
        skipped: count(&[FindingKind::Skipped]),
        ..of_cluster
    }
}

/// Measures the writes to the measured topic, or its reads if the application only consumes.
fn measure(
    repeat: Repeat<'_>,
    cluster: &ClusterObservations,
    faults: &[(u64, FaultProgress)],
    history: &History,
    waits: &Waits,
    conditions: TestConditions,
) -> Result<RepeatResult> {
    let topic = &cluster.subject.measured_topic;
    let writes = waits.writes.get(topic);
    let mut waits = writes.or(waits.reads.get(topic)).cloned().unwrap_or_default();
    waits.sort_by_key(|it| (it.to_us, it.from_us));
    let fault_us = cluster.faults.first().map_or(0, |it| it.at_us);
    let partitions = cluster.subject.setup.partitions.unwrap_or(0);
    let stalls = ApplicationStalls::measure(&waits, partitions, fault_us, faults);
    // Consumers keep fetching for a while after their group coordinator or share coordinator has
    // failed, and stall later. So for reads, the outage is the longest stall after the first fault.
    let outages = if writes.is_some() { &stalls.outages } else { &stalls.longest };
    let acknowledgements = Vec::from_iter(waits.iter().map(|it| Acknowledgement {
        value: 0,
        partition: it.partition,
        due_us: it.from_us,
        at_us: it.to_us,
    }));
    let measurements = ClientMeasurements {
        acknowledgements: &acknowledgements,
        write_stalls: &stalls.longest,
        outages,
        admin_spans_us: &[],
        lanes: notable_client_events(history).into_iter().take(LANES_MAX).collect(),
        conditions,
    };
    repeat_result::measure(repeat, cluster, measurements)
}
