//! Runs one repeat of an experiment: applies a steady load, injects faults, waits for recovery,
//! then reads back and verifies all records.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use admin_client::Client;
use anyhow::{Context, Result};
use critical_path::{Outage, RecordedEvent};
use health::{Mode, Role, ServerId};
use history::{FinalReadCoverage, History, VerdictKind};
use recorder::PartitionId;
use util::locks::lock;

use super::admin::{AdminProbe, AdminProbeResult};
use super::conditions::TestConditions;
use super::cost::ResourceMeter;
use super::cycle::{
    Anomaly, CheckerSelfTest, ClusterEvent, ClusterResourceUsage, ConsumerGroupStats, FaultSummary,
    IncompleteMetrics, LongestStalls, LostRecord, RepeatResult, ViolationCounts,
};
use super::elections::{ElectionWatcher, QuorumElectionStats};
use super::explanation::CriticalPath;
use super::inject::{FaultInjector, InjectedFault, InjectorEvent, wait_until_healthy};
use super::latency::Latencies;
use super::metadata_watcher::{BrokerFault, MetadataWatcher, ReportedMetadata};
use super::recording::{EventCollector, ServerRecording};
use super::replay::{PlaybackInputs, PlaybackTimelines};
use super::setup::ReportedClusterSetup;
use super::targets::TargetResolver;
use super::topics::RunTopics;
use super::verdict::VerdictInputs;
use super::{latency, measures, proof, replicas, topics};
use crate::client::fast_failover_settings;
use crate::experiment::{ClientProfile, Experiment, Limits, MeasuredOperation};
use crate::gap::AckStall;
use crate::load::{LoadOptions, LoadReport, Retention, RunningWorkload, settings};
use crate::system::SystemUnderTest;

/// How long a cluster may take to be healthy before the first fault and after the last one.
pub(super) const HEALTH_TIMEOUT: Duration = Duration::from_secs(60);
/// The extra time that a cluster gets to become healthy for each of `cluster.idle_partitions`.
const HEALTH_TIMEOUT_PER_PARTITION: Duration = Duration::from_millis(2);
/// How long to wait for a healthy cluster after a fault command stopped a broker other than its
/// target. The wait is short, because the lab does not restart that broker.
const BYSTANDER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long clients may take to drain their backlog.
const FLOW_TIMEOUT: Duration = Duration::from_secs(30);
/// The producers count as caught up when their oldest unacknowledged record is younger than this
/// many milliseconds.
const FLOWING_MS: u64 = 100;
/// How long the workload keeps running after it recovers from the faults, so that reports also show
/// normal operation afterwards.
const AFTERWARDS: Duration = Duration::from_millis(500);
const PAUSE: Duration = Duration::from_millis(10);
/// The maximum number of examples kept for each kind of anomaly.
const EXAMPLES_MAX: usize = 5;

/// Runs one repeat on one system under test.
pub(super) struct RepeatRunner<'a> {
    pub system: &'a Arc<dyn SystemUnderTest>,
    pub experiment: &'a Experiment,
    pub number: u32,
    pub seed: u64,
    pub topics: &'a RunTopics,
    /// The upper bounds on stalls and latency that this system must meet.
    pub limits: Limits,
}

/// What the clients and checkers observed in one repeat.
struct RepeatObservations {
    /// The cluster's metadata mode (raft or ZooKeeper) before the first fault.
    mode: Option<Mode>,
    load: LoadReport,
    faults: Vec<InjectedFault>,
    /// The time until the cluster was healthy again, or why it did not recover.
    complete: Result<Duration>,
    admin: AdminProbeResult,
    reported: ReportedMetadata,
    recording: Option<ServerRecording>,
    /// When the measurement of client stalls ended, in microseconds since the run started.
    end_us: u64,
    cost: ClusterResourceUsage,
    /// Descriptions of where replicas diverge.
    replicas_differ: Vec<String>,
    setup: ReportedClusterSetup,
    conditions: TestConditions,
    /// For each partition, the stall that the faults caused in the measured client operations, such
    /// as writes. `None` if there was no stall.
    outages: Vec<Option<AckStall>>,
    unobserved: IncompleteMetrics,
    elections: QuorumElectionStats,
}

impl RepeatRunner<'_> {
    /// Reports progress to `on_progress`. An error means that there is nothing to verify: the
    /// cluster was unhealthy beforehand, or the fault could not be injected.
    pub(super) async fn run(
        &self,
        on_progress: &(dyn Fn(&str) + Sync),
    ) -> Result<(RepeatResult, History, Vec<RecordedEvent>)> {
        let system = self.system.as_ref();
        let unhealthy = "the cluster was not healthy before the first fault";
        wait_until_healthy(system, self.health_timeout()).await.context(unhealthy)?;
        if self.experiment.cluster.idle_partitions > 0 {
            on_progress("preparing the idle partitions");
            self.topics.create_or_rebalance_idle_topics(system).await?;
            wait_until_healthy(system, self.health_timeout()).await.context(unhealthy)?;
        }
        let topic = self.topics.test_topic_name(self.number);
        let evidence = self.run_workload_with_faults(&topic, on_progress).await;
        let judged = evidence.and_then(|evidence| {
            on_progress("checking the history");
            let system = self.system.name();
            let cycle = self
                .build_repeat_result(&evidence)
                .with_context(|| format!("cannot verify the results of {system}"))?;
            Ok((cycle, evidence.load.history, evidence.recording.unwrap_or_default().events))
        });
        topics::delete_best_effort(system, vec![topic]).await;
        judged
    }

    fn health_timeout(&self) -> Duration {
        HEALTH_TIMEOUT + HEALTH_TIMEOUT_PER_PARTITION * self.experiment.cluster.idle_partitions
    }

    /// The cluster's current metadata mode (raft or ZooKeeper). An earlier repeat may have switched
    /// it.
    fn mode(&self) -> Option<Mode> {
        let mode =
            if self.system.stores_metadata_in_zookeeper() { Mode::ZooKeeper } else { Mode::Raft };
        self.system.mode().map(|_| mode)
    }

    async fn run_workload_with_faults(
        &self,
        topic: &str,
        on_progress: &(dyn Fn(&str) + Sync),
    ) -> Result<RepeatObservations> {
        let system = self.system.as_ref();
        let mode = self.mode();
        let options = self.load_options(topic)?;
        let conditions = TestConditions::of(system, self.experiment, &options);
        let mut load = RunningWorkload::start(options).await?;
        on_progress("waiting for the consumers");
        load.wait_for_steady_consumers().await?;
        let clock = load.clock();
        let keys: Vec<&str> = self
            .experiment
            .load
            .topic
            .0
            .keys()
            .map(String::as_str)
            .chain(Retention::KEYS)
            .collect();
        let setup = ReportedClusterSetup::read(system, topic, &keys).await;
        let retention = Retention::from_topic_config(&setup.topic_config);
        load.set_expected_retention(retention);
        let elections = ElectionWatcher::begin(self.system, self.experiment).await;
        let bootstrap = system.bootstrap()?;
        let group = settings::group_id(topic);
        let admin = AdminProbe::begin(
            bootstrap.clone(),
            topic.to_owned(),
            clock,
            &self.experiment.topology,
        );
        let metadata_watcher = MetadataWatcher::begin(&bootstrap, topic, &group, clock);
        let collector = EventCollector::begin(self.system, topic, clock);
        let meter = ResourceMeter::begin(self.system);
        let transactional_id = settings::transactional_id(topic, 0);
        let targets = TargetResolver {
            system: self.system,
            topology: &self.experiment.topology,
            topic,
            group: Some(&group),
            transactional_id: Some(&transactional_id),
        };
        let injector =
            FaultInjector::new(self.experiment, self.number, targets, None, clock).await?;
        let (writes, reads, group_reads) = load.stall_trackers();
        let measured = match self.experiment.measure {
            MeasuredOperation::Writes => writes,
            MeasuredOperation::Reads => reads,
            MeasuredOperation::Group => {
                group_reads.context("the workload has no consumer group")?
            }
            MeasuredOperation::Admin => admin.gap_tracker(),
        };
        let (mut marked, mut pending) = (false, 0);
        let faults = injector.run(|notice| match notice {
            InjectorEvent::Begins { what, transient } => {
                if !std::mem::replace(&mut marked, true) {
                    load.start_phase("fault");
                    admin.start_fault_phase();
                }
                if !transient {
                    pending += 1;
                    lock(&measured).begin_fault_attribution();
                }
                on_progress(what);
            }
            InjectorEvent::Applied => {
                pending -= 1;
                if pending == 0 {
                    lock(&measured).set_fault_applied_at(clock.now_us());
                }
            }
            InjectorEvent::Ended(what) => on_progress(what),
        });
        let faults = faults.await?;
        let restored = Instant::now();
        let misdirected = faults.iter().any(|fault| fault.bystander.is_some());
        let limit = if misdirected { BYSTANDER_TIMEOUT } else { self.health_timeout() };
        let complete = wait_until_healthy(system, limit).await.map(|()| restored.elapsed());
        // Check whether the faults destroyed the test topic. Do so only on a healthy cluster,
        // because an unhealthy one may still recover the topic.
        let is_gone = complete.is_ok() && topics::is_unknown_to_all_brokers(system, topic).await;
        let deadline = Instant::now() + FLOW_TIMEOUT;
        let flows = || {
            load.all_partitions_acked_in_phase()
                && load.oldest_unacked_age_ms() < FLOWING_MS
                && admin.has_succeeded_in_phase()
                && lock(&measured).all_partitions_acked_in_phase()
        };
        while !is_gone && !flows() && Instant::now() < deadline {
            tokio::time::sleep(PAUSE).await;
        }
        tokio::time::sleep(AFTERWARDS).await;
        if is_gone {
            load.mark_topic_deleted();
        }
        let end_us = clock.now_us();
        let outages = lock(&measured).fault_stalls(end_us);
        let mut unobserved = IncompleteMetrics::default();
        let (admin, reported, cost) =
            (admin.stop_and_verify().await, metadata_watcher.end(), meter.end(&mut unobserved));
        unobserved.add_if(admin.changes_lost.is_none(), "changes_lost");
        unobserved.add_if(!reported.has_committed_offsets(), "committed_back");
        unobserved.add_if(reported.leaders.is_empty(), "two_leaders");
        let recording = collector.end().await.map(|it| it.with_resume_events(&faults));
        unobserved.add_if(recording.as_ref().is_some_and(|it| it.overflowed), "events");
        let elections = elections.end(&faults).await;
        on_progress("reading back all records");
        let mut load = load.stop_and_check().await?;
        if is_gone {
            load.stopped.push(format!("the topic {topic} no longer exists"));
        }
        let range = match retention.may_delete(clock.now_us()) {
            true => replicas::ComparedRange::Retained,
            false => replicas::ComparedRange::Whole,
        };
        let replicas_differ =
            if is_gone { None } else { self.describe_diverged_replicas(topic, range).await };
        if replicas_differ.is_none() && mode.is_some() {
            load.remarks.push("the replicas could not be compared".into());
        }
        unobserved.add_if(replicas_differ.is_none(), "replicas_differ");
        let replicas_differ = replicas_differ.unwrap_or_default();
        Ok(RepeatObservations {
            mode,
            load,
            faults,
            complete,
            admin,
            reported,
            recording,
            end_us,
            cost,
            replicas_differ,
            setup,
            conditions,
            outages,
            elections,
            unobserved,
        })
    }

    fn load_options(&self, topic: &str) -> Result<LoadOptions> {
        let load = &self.experiment.load;
        let setting = |key: &str, value: &str| vec![(key.to_owned(), value.to_owned())];
        let (client, producer, consumer) = match load.profile {
            ClientProfile::Tuned => (
                fast_failover_settings(self.system.broker_session_timeout_ms()),
                Vec::new(),
                Vec::new(),
            ),
            ClientProfile::Default => {
                (Vec::new(), setting("linger.ms", "5"), setting("auto.commit.interval.ms", "5000"))
            }
        };
        Ok(LoadOptions {
            partitions: load.partitions as i32,
            rate: load.rate * load.partitions,
            value_bytes: load.bytes as usize,
            readers: load.readers as usize,
            group_members: load.members as usize,
            transaction_interval: (load.transaction_ms > 0)
                .then(|| Duration::from_millis(load.transaction_ms.into())),
            replication_factor: load.replication_factor.map(|it| it as i32),
            topic_config: load.topic.pairs(),
            producer: [producer, load.producer_properties()].concat(),
            consumer: [consumer, load.consumer_properties()].concat(),
            client,
            ..LoadOptions::new(&self.system.bootstrap()?, topic)
        })
    }

    /// The partitions whose replicas differ. `None` if they could not be compared.
    async fn describe_diverged_replicas(
        &self,
        topic: &str,
        range: replicas::ComparedRange,
    ) -> Option<Vec<String>> {
        let mut client = Client::connect(&self.system.bootstrap().ok()?).await.ok()?;
        let metadata = client.metadata(Some(&[topic.to_owned()])).await.ok()?;
        let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        let holders: BTreeMap<i32, Vec<i32>> =
            partitions.map(|it| (it.partition_index, it.replica_nodes.clone())).collect();
        let brokers = self
            .system
            .servers_with_pids()
            .ok()?
            .into_iter()
            .filter(|(id, _)| id.role == Role::Broker);
        let directories: BTreeMap<i32, PathBuf> = brokers
            .filter_map(|(id, _)| Some((id.id, self.system.log_directory(id.id)?)))
            .collect();
        if directories.is_empty() || holders.is_empty() {
            return None;
        }
        let topic = topic.to_owned();
        tokio::task::spawn_blocking(move || {
            replicas::find_diverged_replicas(&directories, &topic, &holders, range)
        })
        .await
        .ok()
    }

    fn build_repeat_result(&self, evidence: &RepeatObservations) -> Result<RepeatResult> {
        let RepeatObservations {
            load,
            faults,
            complete,
            admin,
            reported,
            cost,
            replicas_differ,
            ..
        } = evidence;
        let first = faults.first().context("no fault was injected")?;
        let fault_us = first.at_us;
        let lasting = faults.iter().filter(|fault| !fault.transient);
        let led: BTreeSet<i32> = lasting.flat_map(|fault| fault.led.clone()).collect();
        let write = measures::longest_stall_in_last_phase(&load.write_gaps);
        let read = measures::longest_stall_in_last_phase(&load.read_gaps);
        let length = |gap: Option<AckStall>| {
            gap.map_or(0.0, |gap| measures::us_to_rounded_ms(gap.length_us()))
        };
        let gaps = LongestStalls {
            write_ms: length(write),
            read_ms: length(read),
            admin_ms: length(admin.gap),
            complete_ms: complete
                .as_ref()
                .ok()
                .map(|it| measures::us_to_rounded_ms(it.as_micros() as u64)),
        };
        let verdict = &load.verdict;
        let checks = ViolationCounts {
            unknown: verdict.unknown,
            lost: verdict.lost.count,
            duplicated: verdict.duplicated.count,
            reordered: verdict.reordered.count,
            phantom: verdict.phantom.count + verdict.aborted_read.count,
            inconsistent: verdict.inconsistent.count,
            skipped: verdict.skipped.count,
            committed_back: reported.committed_back,
            two_leaders: reported.two_leaders.len() as u64,
            replicas_differ: replicas_differ.len() as u64,
            changes_lost: admin.changes_lost.unwrap_or(0),
        };
        let final_read = match load.final_read_complete {
            true => FinalReadCoverage::Complete,
            false => FinalReadCoverage::Partial,
        };
        let judge = proof::run_checker_self_test(&load.history, verdict, final_read, self.seed);
        let anomalies = anomalies(evidence, &checks);
        let group = (!load.group_gaps.is_empty()).then(|| ConsumerGroupStats {
            gap_ms: length(measures::longest_stall_in_last_phase(&load.group_gaps)),
            rebalances: load.rebalances,
            redelivered: load.redelivered,
        });
        let window_us =
            fault_us..faults.iter().filter_map(|it| it.until_us).max().unwrap_or(u64::MAX);
        let latency = Latencies {
            write: latency::percentiles_in_window(
                &window_us,
                load.acknowledgements.iter().map(|it| (it.due_us, it.at_us)),
            ),
            admin: latency::percentiles_in_window(&window_us, admin.spans_us.iter().copied()),
            links: latency::round_trips(self.system.as_ref(), &self.experiment.topology),
        };
        let (verdict_kind, reasons) = VerdictInputs {
            latency: &latency,
            verdict,
            anomalies: &anomalies,
            guarantee: self.experiment.load.guarantee,
            group,
            gaps: &gaps,
            limits: &self.limits,
            faults,
            judge: &judge,
            unhealthy: complete.as_ref().err(),
            stopped: &load.stopped,
            remarks: &load.remarks,
            cut_off: load.cut_off,
        }
        .decide_verdict();
        let partitions = measures::partition_stalls(&load.write_gaps, &led);
        let outage = measures::longest_stall_of_targeted_leaders(&evidence.outages, &led);
        let (critical_path, replay) =
            self.build_critical_path_and_replay(evidence, outage, fault_us);
        let outage = outage.map(|(_, it)| it);
        let before_us = outage
            .map_or(0, |it| failover_start_us(faults, it).min(it.to_us).saturating_sub(it.from_us));
        // Find when the write stall that the fault caused ended. The report's acknowledgement chart
        // ends shortly after that time, even if a later stall was longer.
        let writes_resumed =
            outage.filter(|_| self.experiment.measure == MeasuredOperation::Writes);
        let writes_resumed_us = writes_resumed.or(write).map_or(fault_us, |it| it.to_us);
        let acks = &load.acknowledgements;
        let seconds = |at_us: u64| (at_us as f64 - fault_us as f64) / 1e6;
        Ok(RepeatResult {
            system: self.system.id(),
            name: self.system.name(),
            mode: evidence.mode.map(|mode| mode.to_string()),
            repeat: self.number,
            seed: self.seed,
            ended_ms: 0,
            build: String::new(),
            verdict: verdict_kind,
            reasons,
            acknowledged: verdict.acknowledged,
            read_back: load.final_read_complete,
            offending: lost_records(load, reported, fault_us),
            checks,
            before_ms: measures::us_to_rounded_ms(before_us),
            phases_ms: critical_path
                .as_ref()
                .map(CriticalPath::failover_phases)
                .unwrap_or_default(),
            close_up: measures::acks_around_fault(acks, fault_us, &partitions, writes_resumed_us),
            partitions,
            timeline: measures::throughput_and_latency_series(acks, fault_us),
            gaps,
            faults: faults.iter().map(|fault| summarize_fault(fault, &seconds)).collect(),
            judge,
            cost: *cost,
            events: cluster_events(faults, reported, &seconds),
            unobserved: evidence.unobserved.clone(),
            setup: evidence.setup.clone(),
            outage_ms: outage.map(|it| measures::us_to_rounded_ms(it.length_us())),
            false_failovers: reported.count_false_failovers(&broker_faults(faults)),
            group,
            anomalies,
            conditions: Some(evidence.conditions.clone()),
            critical_path,
            replay: Some(replay),
            latency,
            elections: evidence.elections.clone(),
        })
    }

    fn build_critical_path_and_replay(
        &self,
        evidence: &RepeatObservations,
        outage: Option<(i32, AckStall)>,
        first_fault_us: u64,
    ) -> (Option<CriticalPath>, PlaybackTimelines) {
        let RepeatObservations { recording, faults, load, reported, end_us, .. } = evidence;
        let (index, stall) =
            outage.unwrap_or((0, AckStall { from_us: first_fault_us, to_us: first_fault_us }));
        let (fault_us, AckStall { from_us, to_us }) = (failover_start_us(faults, stall), stall);
        let partition =
            PartitionId { topic: self.topics.test_topic_name(self.number).into(), index };
        let path = outage.and(recording.as_ref()).map(|it| {
            CriticalPath::from_events(
                &it.events,
                self.experiment.measure,
                &partition,
                Outage { fault_us, from_us, to_us },
            )
            .with_batching_settings(&evidence.conditions)
        });
        let leaders = reported.leaders.iter().filter(|((it, _), _)| *it == index);
        let leaders = leaders.map(|((_, epoch), (leader, at_us))| {
            (*at_us, format!("saw broker {leader} as the leader in epoch {epoch} when the lab polled the metadata"))
        });
        let sources = PlaybackInputs {
            recording: recording.as_ref(),
            faults,
            client_events: leaders.chain(load.producer_errors.clone()).collect(),
            partition: index,
            fault_us,
            resumed_us: to_us,
            end_us: *end_us,
        };
        (path, sources.build_timelines())
    }
}

/// Lists each kind of violation found in records, replicas, committed offsets or metadata, with its
/// count and examples.
fn anomalies(evidence: &RepeatObservations, checks: &ViolationCounts) -> Vec<Anomaly> {
    let RepeatObservations { load, reported, admin, replicas_differ, .. } = evidence;
    let of_records =
        load.verdict.violations().map(|(kind, it)| (kind, it.count, it.examples.as_slice()));
    let others = [
        ("replicas_differ", checks.replicas_differ, replicas_differ.as_slice()),
        ("committed_back", checks.committed_back, reported.first_regression.as_slice()),
        ("two_leaders", checks.two_leaders, reported.first_conflict.as_slice()),
        ("changes_lost", checks.changes_lost, std::slice::from_ref(&admin.evidence)),
    ];
    let found = of_records.chain(others).filter(|(_, count, _)| *count > 0);
    found
        .map(|(kind, count, examples)| Anomaly {
            kind: kind.into(),
            count,
            examples: examples.iter().take(EXAMPLES_MAX).cloned().collect(),
        })
        .collect()
}

/// The time from which the failover phases of an outage are measured: the injection time of the
/// fault nearest to the outage's start. If several faults were scheduled for the same time, the
/// earliest injection is used.
fn failover_start_us(faults: &[InjectedFault], outage: AckStall) -> u64 {
    let before = faults.iter().filter(|it| !it.transient && it.at_us <= outage.to_us);
    match before.clone().min_by_key(|it| it.at_us.abs_diff(outage.from_us)) {
        Some(fault) if !fault.gradual => {
            let together = before.filter(|it| !it.gradual && it.due_us == fault.due_us);
            together.fold(fault.at_us, |first_us, it| first_us.min(it.at_us))
        }
        _ => outage.from_us,
    }
}

fn broker_faults(faults: &[InjectedFault]) -> Vec<BrokerFault> {
    let of = |fault: &InjectedFault| -> Vec<BrokerFault> {
        let brokers = fault.servers.iter().filter(|it| it.role == Role::Broker);
        let (at_us, transient) = (fault.at_us, fault.transient);
        let until_us = fault.until_us.unwrap_or(u64::MAX);
        brokers.map(|it| BrokerFault { broker: it.id, at_us, until_us, transient }).collect()
    };
    faults.iter().flat_map(of).collect()
}

pub(super) fn summarize_fault(
    fault: &InjectedFault,
    seconds: &impl Fn(u64) -> f64,
) -> FaultSummary {
    FaultSummary {
        what: fault.what.clone(),
        servers: fault.servers.clone(),
        at_s: seconds(fault.at_us),
        until_s: fault.until_us.map(seconds),
        without_effect: fault.without_effect.clone(),
    }
}

fn lost_records(load: &LoadReport, reported: &ReportedMetadata, fault_us: u64) -> Vec<LostRecord> {
    let missing = &load.verdict.missing;
    if missing.is_empty() {
        return Vec::new();
    }
    let polls =
        load.history.operations().iter().flat_map(|operation| operation.read_committed_polls());
    let there: BTreeMap<(&str, i64), u64> = polls
        .flat_map(|poll| {
            let key = load.history.partition_name(poll.key);
            poll.records.iter().map(move |(offset, value)| ((key, *offset), *value))
        })
        .collect();
    let acked: BTreeMap<u64, u64> =
        load.acknowledgements.iter().map(|ack| (ack.value, ack.at_us)).collect();
    let offending = missing.iter().map(|record| {
        let partition = proof::parse_partition_index(&record.key);
        let at_us = acked.get(&record.value).copied();
        let leader = at_us.and_then(|at_us| reported.leader_at(partition, at_us));
        LostRecord {
            kind: "lost".into(),
            partition,
            offset: record.offset,
            value: record.value,
            acked_s: at_us.map(|at_us| (at_us as f64 - fault_us as f64) / 1e6),
            broker: leader.map(|(broker, _)| broker),
            epoch: leader.map(|(_, epoch)| epoch),
            now: record.offset.and_then(|it| there.get(&(record.key.as_str(), it)).copied()),
        }
    });
    offending.collect()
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

pub(super) fn inconclusive_result(
    repeat: &RepeatRunner<'_>,
    error: &anyhow::Error,
) -> RepeatResult {
    RepeatResult {
        system: repeat.system.id(),
        name: repeat.system.name(),
        mode: repeat.system.mode().map(|mode| mode.to_string()),
        repeat: repeat.number,
        seed: repeat.seed,
        ended_ms: 0,
        build: String::new(),
        verdict: VerdictKind::Unknown,
        reasons: vec![format!("{error:#}")],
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
        latency: Latencies::default(),
        elections: QuorumElectionStats::default(),
    }
}
