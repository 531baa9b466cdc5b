//! Builds the part of a repeat's result that all workloads share: the faults, the outage with its
//! phases, the charts and the replay.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use critical_path::{Outage, PlaybackTimelines, SwitchReplay};
use health::{Role, ServerId};
use history::VerdictKind;
use recorder::PartitionId;

use super::conditions::TestConditions;
use super::elections::QuorumElectionStats;
use super::explanation::CriticalPath;
use super::inject::InjectedFault;
use super::latency::{self, Latencies};
use super::measures;
use super::metadata_watcher::{BrokerFault, ReportedMetadata};
use super::replay::{CLIENT_LANE, PlaybackInputs};
use super::results::{
    CheckerSelfTest, ClusterEvent, ClusterResourceUsage, FaultSummary, IncompleteMetrics,
    LongestStalls, RepeatResult, ViolationCounts,
};
use super::setup::ReportedClusterSetup;
use super::workload::{ClusterObservations, Repeat};
use crate::experiment::MeasuredOperation;
use crate::gap::AckStall;
use crate::load::Acknowledgement;

/// What a workload measured. Lists of stalls have an entry per partition of the measured topic.
pub(super) struct ClientMeasurements<'a> {
    pub acknowledgements: &'a [Acknowledgement],
    /// The longest write stall since the first fault.
    pub write_stalls: &'a [Option<AckStall>],
    /// The stall that the faults caused in the measured operations.
    pub outages: &'a [Option<AckStall>],
    /// The start and end of each admin request.
    pub admin_spans_us: &'a [(u64, u64)],
    /// The clients' events, by the name of their lane in the replay.
    pub lanes: BTreeMap<String, Vec<(u64, String)>>,
    pub conditions: TestConditions,
}

/// Leaves the verdict, the checks and the longest gaps to the workload.
pub(super) fn measure(
    repeat: Repeat<'_>,
    cluster: &ClusterObservations,
    clients: ClientMeasurements<'_>,
) -> Result<RepeatResult> {
    let ClusterObservations { faults, reported, .. } = cluster;
    let fault_us = faults.first().context("no fault was injected")?.at_us;
    let lasting = faults.iter().filter(|fault| !fault.transient);
    let led: BTreeSet<i32> = lasting.flat_map(|fault| fault.led.clone()).collect();
    let window_us = fault_us..faults.iter().filter_map(|it| it.until_us).max().unwrap_or(u64::MAX);
    let acks = clients.acknowledgements;
    let latency = Latencies {
        write: latency::percentiles_in_window(
            &window_us,
            acks.iter().map(|it| (it.due_us, it.at_us)),
        ),
        admin: latency::percentiles_in_window(&window_us, clients.admin_spans_us.iter().copied()),
        links: latency::round_trips(repeat.system.as_ref(), &repeat.experiment.topology),
    };
    let partitions = measures::partition_stalls(clients.write_stalls, &led);
    let outage = measures::longest_outage(clients.outages, &led);
    let writes = Vec::from_iter(
        acks.iter()
            .map(|it| (it.due_us, it.at_us))
            .filter(|_| repeat.experiment.switches_the_mode()),
    );
    let requests = [("metadata change", clients.admin_spans_us), ("produce request", &writes[..])];
    let (critical_path, replay, switch) =
        explain(repeat, cluster, outage, clients.lanes, &clients.conditions, &requests);
    let outage = outage.map(|(_, it)| it);
    let before_us = outage.map_or(0, |it| {
        causing_fault_us(faults, it).unwrap_or(0).min(it.to_us).saturating_sub(it.from_us)
    });
    // The chart of acknowledgements ends shortly after the write stall that the fault caused, even if
    // a later stall was longer.
    let writes_resumed = outage.filter(|_| repeat.experiment.measure == MeasuredOperation::Writes);
    let writes_resumed = writes_resumed.or(measures::longest_stall(clients.write_stalls));
    let seconds = |at_us: u64| (at_us as f64 - fault_us as f64) / 1e6;
    let complete_ms =
        cluster.complete.as_ref().ok().map(|it| measures::us_to_rounded_ms(it.as_micros() as u64));
    Ok(RepeatResult {
        mode: cluster.mode.map(|mode| mode.to_string()),
        checks: ViolationCounts {
            committed_back: reported.committed_back,
            two_leaders: reported.two_leaders.len() as u64,
            ..ViolationCounts::default()
        },
        gaps: LongestStalls { complete_ms, ..LongestStalls::default() },
        before_ms: measures::us_to_rounded_ms(before_us),
        phases_ms: critical_path.as_ref().map(CriticalPath::failover_phases).unwrap_or_default(),
        close_up: measures::acks_around_fault(
            acks,
            fault_us,
            &partitions,
            writes_resumed.map_or(fault_us, |it| it.to_us),
        ),
        partitions,
        timeline: measures::throughput_and_latency_series(acks, fault_us),
        faults: faults.iter().map(|fault| summarize_fault(fault, &seconds)).collect(),
        cost: cluster.cost,
        events: cluster_events(faults, reported, &seconds),
        unobserved: cluster.unobserved.clone(),
        setup: cluster.subject.setup.clone(),
        outage_ms: outage.map(|it| measures::us_to_rounded_ms(it.length_us())),
        false_failovers: reported.count_false_failovers(&broker_faults(faults)),
        conditions: Some(clients.conditions),
        critical_path,
        replay: Some(replay),
        switch,
        latency,
        elections: cluster.elections.clone(),
        ..inconclusive_result(repeat, Vec::new())
    })
}

fn explain(
    repeat: Repeat<'_>,
    cluster: &ClusterObservations,
    outage: Option<(i32, AckStall)>,
    mut client_lanes: BTreeMap<String, Vec<(u64, String)>>,
    conditions: &TestConditions,
    requests: &[(&str, &[(u64, u64)])],
) -> (Option<CriticalPath>, PlaybackTimelines, Option<SwitchReplay>) {
    let ClusterObservations { recording, faults, reported, end_us, subject, .. } = cluster;
    let first_us = faults.first().map_or(0, |it| it.at_us);
    let (index, stall) = outage.unwrap_or((0, AckStall { from_us: first_us, to_us: first_us }));
    let AckStall { from_us, to_us } = stall;
    let fault_us = causing_fault_us(faults, stall).map_or(from_us, |it| it.min(from_us));
    let partition = PartitionId { topic: subject.measured_topic.as_str().into(), index };
    let mut path = outage.and(recording.as_ref()).map(|it| {
        let outage = Outage { fault_us, from_us, to_us };
        let errors =
            client_lanes.get(CLIENT_LANE).filter(|_| !repeat.experiment.application.is_used());
        let measure = repeat.experiment.measure;
        CriticalPath::from_events(
            &it.events,
            measure,
            &partition,
            outage,
            conditions,
            errors.map(Vec::as_slice),
        )
    });
    let leaders = reported.leaders.iter().filter(|((it, _), _)| *it == index);
    let leaders = leaders.map(|((_, epoch), (leader, at_us))| {
            (*at_us, format!("saw broker {leader} as the leader in epoch {epoch} when the lab polled the metadata"))
        });
    client_lanes.entry(CLIENT_LANE.into()).or_default().extend(leaders);
    let sources = PlaybackInputs {
        recording: recording.as_ref(),
        faults,
        client_lanes,
        partition: index,
        fault_us,
        resumed_us: to_us,
        end_us: *end_us,
    };
    let mut timelines = sources.build_timelines();
    if !repeat.experiment.application.is_used() {
        // The name of the lab's own topic is long, and says nothing.
        let steps =
            path.iter_mut().flat_map(|it| it.lead_in.steps.iter_mut().chain(&mut it.steps.steps));
        let events = timelines.lanes.values_mut().flat_map(|it| &mut it.events);
        for text in steps.map(|it| &mut it.event).chain(events.map(|it| &mut it.1)) {
            *text = text.replace(&partition.to_string(), &format!("partition {index}"));
        }
    }
    (path, timelines, sources.build_switch(requests))
}

/// When the first of the faults that overlap an outage was injected. `None` if there is only an
/// operation such as a rolling restart, whose start says nothing about the outage.
fn causing_fault_us(faults: &[InjectedFault], outage: AckStall) -> Option<u64> {
    let overlaps = |it: &&InjectedFault| {
        it.at_us <= outage.to_us && it.until_us.is_none_or(|it| outage.from_us <= it)
    };
    faults.iter().filter(|it| !it.transient && !it.gradual).find(overlaps).map(|it| it.at_us)
}

fn broker_faults(faults: &[InjectedFault]) -> Vec<BrokerFault> {
    let of = |fault: &InjectedFault| -> Vec<BrokerFault> {
        let brokers = fault.affected.iter().filter(|it| it.role == Role::Broker);
        let (at_us, transient) = (fault.at_us, fault.transient);
        let until_us = fault.until_us.unwrap_or(u64::MAX);
        brokers.map(|it| BrokerFault { broker: it.id, at_us, until_us, transient }).collect()
    };
    faults.iter().flat_map(of).collect()
}

fn summarize_fault(fault: &InjectedFault, seconds: &impl Fn(u64) -> f64) -> FaultSummary {
    FaultSummary {
        what: fault.what.clone(),
        servers: fault.servers.clone(),
        at_s: seconds(fault.at_us),
        until_s: fault.until_us.map(seconds),
        without_effect: fault.without_effect.clone(),
    }
}

/// Faults and leader changes, in chronological order.
fn cluster_events(
    faults: &[InjectedFault],
    reported: &ReportedMetadata,
    seconds: &impl Fn(u64) -> f64,
) -> Vec<ClusterEvent> {
    let event = |at_us: u64, text: String| ClusterEvent { at_s: seconds(at_us), text, bad: false };
    let mut events: Vec<ClusterEvent> = Vec::new();
    for fault in faults {
        events.push(event(fault.at_us, fault.what.clone()));
        let names: Vec<String> = fault.restored.iter().map(ServerId::to_string).collect();
        let back_us = fault.until_us.filter(|_| !names.is_empty());
        events.extend(back_us.map(|at_us| event(at_us, format!("{} restored", names.join(", ")))));
    }
    let since_us = faults.first().map_or(0, |fault| fault.at_us);
    let mut changes: BTreeMap<(u64, i32), Vec<i32>> = BTreeMap::new();
    for ((partition, _), (leader, at_us)) in &reported.leaders {
        if *at_us >= since_us {
            changes.entry((*at_us, *leader)).or_default().push(*partition);
        }
    }
    for ((at_us, leader), partitions) in changes {
        let count = partitions.len();
        let partitions: Vec<String> = partitions.iter().map(i32::to_string).collect();
        let which = if count == 1 { "partition" } else { "partitions" };
        events.push(event(
            at_us,
            format!("broker {leader} became the leader of {which} {}", partitions.join(", ")),
        ));
    }
    events.sort_by(|one, other| one.at_s.total_cmp(&other.at_s));
    events
}

pub(super) fn inconclusive_result(repeat: Repeat<'_>, reasons: Vec<String>) -> RepeatResult {
    RepeatResult {
        system: repeat.system.id(),
        name: repeat.system.name(),
        mode: repeat.system.mode().map(|mode| mode.to_string()),
        repeat: repeat.number,
        seed: repeat.seed(),
        ended_ms: 0,
        build: String::new(),
        verdict: VerdictKind::Unknown,
        reasons,
        acknowledged: 0,
        read_back: false,
        checks: ViolationCounts::default(),
        gaps: LongestStalls::default(),
        before_ms: 0.0,
        phases_ms: Default::default(),
        faults: Vec::new(),
        partitions: Vec::new(),
        timeline: Default::default(),
        close_up: Default::default(),
        judge: CheckerSelfTest::default(),
        cost: ClusterResourceUsage::default(),
        offending: Vec::new(),
        events: Vec::new(),
        unobserved: IncompleteMetrics::default(),
        setup: ReportedClusterSetup::default(),
        outage_ms: None,
        false_failovers: None,
        group: None,
        anomalies: Vec::new(),
        conditions: None,
        critical_path: None,
        replay: None,
        switch: None,
        latency: Latencies::default(),
        elections: QuorumElectionStats::default(),
        application: None,
    }
}
