//! The lab's own workload in a repeat: producers on a fixed schedule, consumers, and admin requests.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use admin_client::Client;
use anyhow::{Context, Result};
use health::Role;
use history::{FinalReadCoverage, MISSING_MAX};
use util::locks::lock;
use util::wait_limit;

use super::admin::{AdminProbe, AdminProbeResult};
use super::conditions::TestConditions;
use super::folder::SavedHistory;
use super::inject::InjectorEvent;
use super::metadata_watcher::ReportedMetadata;
use super::repeat_result::{self, ClientMeasurements};
use super::replay::CLIENT_LANE;
use super::results::{
    Anomaly, ClusterEvent, ConsumerGroupStats, LongestStalls, LostRecord, RepeatResult,
    ViolationCounts,
};
use super::standby::Standby;
use super::supervisor::ApplicationSupervisor;
use super::verdict::VerdictInputs;
use super::workload::{ClusterObservations, Repeat, Subject, Workload};
use super::{measures, proof, replicas, topics};
use crate::client::fast_failover_settings;
use crate::experiment::{ClientProfile, MeasuredOperation};
use crate::gap::{AckStall, PhaseStalls, StallTracker};
use crate::load::{LoadOptions, LoadReport, Retention, RunningWorkload, settings};
use crate::publisher::RunClock;
use crate::system::SystemUnderTest;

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

pub(super) struct BuiltInWorkload<'a> {
    repeat: Repeat<'a>,
    subject: Subject,
    load: RunningWorkload,
    admin: AdminProbe,
    /// The stalls of the operations that the experiment measures.
    measured: Arc<Mutex<StallTracker>>,
    conditions: TestConditions,
    has_fault: AtomicBool,
    /// Whether the faults have destroyed the test topic.
    is_gone: bool,
    standby: Option<Standby>,
    /// When the clients moved to the standby, or why they could not.
    failover_us: Option<Result<u64>>,
}

/// What the clients observed, once they have stopped.
struct ClientObservations {
    load: LoadReport,
    admin: AdminProbeResult,
    /// Descriptions of where replicas diverge. `None` if they could not be compared.
    replicas_differ: Option<Vec<String>>,
    outages: Vec<Option<AckStall>>,
    conditions: TestConditions,
    failover_us: Option<u64>,
}

impl<'a> BuiltInWorkload<'a> {
    /// Returns once the consumers are steady.
    pub(super) async fn start(repeat: Repeat<'a>, topic: &str) -> Result<Self> {
        let Repeat { system, experiment, .. } = repeat;
        let options = load_options(repeat, topic)?;
        let conditions =
            TestConditions::of(system.as_ref(), experiment).with_clients(experiment, &options);
        let mut standby = None;
        if experiment.standby {
            standby = Some(Standby::start(repeat).await?);
        }
        let mut load = RunningWorkload::start(options).await?;
        (repeat.on_progress)("waiting for the consumers");
        load.wait_for_steady_consumers().await?;
        if let Some(standby) = &mut standby {
            standby.follow(repeat, topic, &load).await?;
        }
        let subject = Subject {
            topic: topic.to_owned(),
            measured_topic: topic.to_owned(),
            group: Some(settings::group_id(topic)),
            transactional_id: Some(settings::transactional_id(topic, 0)),
            setup: repeat.read_setup(topic).await,
        };
        load.set_expected_retention(Retention::from_topic_config(&subject.setup.topic_config));
        let admin = AdminProbe::begin(
            system.bootstrap()?,
            topic.to_owned(),
            load.clock(),
            &experiment.topology,
        );
        let (writes, reads, group_reads) = load.stall_trackers();
        let measured = match experiment.measure {
            MeasuredOperation::Writes => writes,
            MeasuredOperation::Reads => reads,
            MeasuredOperation::Group => {
                group_reads.context("the workload has no consumer group")?
            }
            MeasuredOperation::Admin => admin.gap_tracker(),
        };
        Ok(Self {
            repeat,
            subject,
            load,
            admin,
            measured,
            conditions,
            has_fault: AtomicBool::new(false),
            is_gone: false,
            standby,
            failover_us: None,
        })
    }

    async fn stop(self, cluster: &ClusterObservations) -> Result<ClientObservations> {
        let (topic, clock) = (&self.subject.topic, self.clock());
        let failover_us = self.failover_us.transpose().context("cannot fail over")?;
        let outages = lock(&self.measured).fault_stalls(clock.now_us());
        let admin = self.admin.stop_and_verify().await;
        (self.repeat.on_progress)("reading back all records");
        let mut load = self.load.stop_and_check().await?;
        let retention = Retention::from_topic_config(&self.subject.setup.topic_config);
        let range = match retention.may_delete(clock.now_us()) {
            true => replicas::ComparedRange::Retained,
            false => replicas::ComparedRange::Whole,
        };
        let replicas_differ = match self.is_gone {
            true => None,
            false => describe_diverged_replicas(self.repeat.system.as_ref(), topic, range).await,
        };
        load.stopped.extend(self.is_gone.then(|| format!("the topic {topic} no longer exists")));
        if replicas_differ.is_none() && cluster.mode.is_some() {
            load.remarks.push("the replicas could not be compared".into());
        }
        Ok(ClientObservations {
            load,
            admin,
            replicas_differ,
            outages,
            conditions: self.conditions,
            failover_us,
        })
    }
}

impl Workload for BuiltInWorkload<'_> {
    fn clock(&self) -> RunClock {
        self.load.clock()
    }

    async fn wait_until_steady(&mut self) -> Result<Subject> {
        Ok(self.subject.clone())
    }

    fn application(&self) -> Option<&Arc<ApplicationSupervisor>> {
        None
    }

    fn on_fault(&self, event: &InjectorEvent<'_>) {
        if matches!(event, InjectorEvent::Begins { .. })
            && !self.has_fault.swap(true, Ordering::Relaxed)
        {
            self.load.start_phase("fault");
            self.admin.start_fault_phase();
        }
        if let Some(progress) = event.fault_progress() {
            lock(&self.measured).record_fault(progress, self.clock().now_us());
        }
        if let (InjectorEvent::Applied, Some(standby)) = (event, &self.standby) {
            standby.begin_failover();
        }
    }

    async fn wait_until_resumed(&mut self, is_cluster_healthy: bool) {
        if let Some(standby) = &mut self.standby {
            let moved = async {
                let failover = standby.wait_for_failover().await?;
                self.load.finish_move(failover.clients).await.map(|()| failover.at_us)
            };
            if self.failover_us.insert(moved.await).is_err() {
                return;
            }
        }
        // An unhealthy cluster may still recover the topic.
        self.is_gone = is_cluster_healthy
            && topics::is_unknown_to_all_brokers(self.repeat.system.as_ref(), &self.subject.topic)
                .await;
        let deadline = Instant::now() + wait_limit(FLOW_TIMEOUT);
        let flows = || {
            self.load.all_partitions_acked_in_phase()
                && self.load.oldest_unacked_age_ms() < FLOWING_MS
                && self.admin.has_succeeded_in_phase()
                && lock(&self.measured).all_partitions_acked_in_phase()
        };
        while !self.is_gone && !flows() && Instant::now() < deadline {
            tokio::time::sleep(PAUSE).await;
        }
        tokio::time::sleep(AFTERWARDS).await;
        if self.is_gone {
            self.load.mark_topic_deleted();
        }
    }

    async fn stop_and_check(
        self,
        cluster: Result<&ClusterObservations>,
    ) -> Result<(RepeatResult, SavedHistory)> {
        let (repeat, cluster) = (self.repeat, cluster?);
        let clients = self.stop(cluster).await?;
        (repeat.on_progress)("checking the history");
        let result = check(repeat, cluster, &clients)
            .with_context(|| format!("cannot verify the results of {}", repeat.system.name()))?;
        Ok((result, SavedHistory::Workload(clients.load.history)))
    }
}

fn check(
    repeat: Repeat<'_>,
    cluster: &ClusterObservations,
    clients: &ClientObservations,
) -> Result<RepeatResult> {
    let ClientObservations { load, admin, replicas_differ, .. } = clients;
    let measurements = ClientMeasurements {
        acknowledgements: &load.acknowledgements,
        write_stalls: measures::stalls_in_last_phase(&load.write_gaps),
        outages: &clients.outages,
        admin_spans_us: &admin.spans_us,
        lanes: [(CLIENT_LANE.into(), load.producer_errors.clone())].into(),
        conditions: clients.conditions.clone(),
    };
    let mut result = repeat_result::measure(repeat, cluster, measurements)?;
    if let Some(at_us) = clients.failover_us {
        note_failover(&mut result, (at_us as f64 - cluster.faults[0].at_us as f64) / 1e6);
    }
    result.unobserved.add_if(admin.changes_lost.is_none(), "changes_lost");
    result.unobserved.add_if(replicas_differ.is_none(), "replicas_differ");
    let length =
        |gap: Option<AckStall>| gap.map_or(0.0, |gap| measures::us_to_rounded_ms(gap.length_us()));
    let longest = |gaps: &[PhaseStalls]| {
        length(measures::longest_stall(measures::stalls_in_last_phase(gaps)))
    };
    let gaps = LongestStalls {
        write_ms: longest(&load.write_gaps),
        read_ms: longest(&load.read_gaps),
        admin_ms: length(admin.gap),
        ..result.gaps
    };
    let verdict = &load.verdict;
    let checks = ViolationCounts {
        unknown: verdict.unknown.saturating_sub(load.at_risk),
        lost: verdict.lost.count + load.not_copied.len() as u64,
        duplicated: verdict.duplicated.count,
        reordered: verdict.reordered.count,
        phantom: verdict.phantom.count + verdict.aborted_read.count,
        inconsistent: verdict.inconsistent.count,
        skipped: verdict.skipped.count,
        replicas_differ: replicas_differ.as_ref().map_or(0, Vec::len) as u64,
        changes_lost: admin.changes_lost.unwrap_or(0),
        ..result.checks
    };
    let final_read = match load.final_read_complete {
        true => FinalReadCoverage::Complete,
        false => FinalReadCoverage::Partial,
    };
    let judge = proof::run_checker_self_test(&load.history, verdict, final_read, repeat.seed());
    let anomalies = anomalies(clients, &cluster.reported, &checks);
    let group = (!load.group_gaps.is_empty()).then(|| ConsumerGroupStats {
        gap_ms: longest(&load.group_gaps),
        rebalances: load.rebalances,
        redelivered: load.redelivered,
    });
    let (verdict_kind, reasons) = VerdictInputs {
        latency: &result.latency,
        verdict,
        anomalies: &anomalies,
        guarantee: repeat.experiment.load.guarantee,
        group,
        gaps: &gaps,
        limits: repeat.limits,
        faults: &cluster.faults,
        judge: &judge,
        unhealthy: cluster.complete.as_ref().err(),
        stopped: &load.stopped,
        remarks: &load.remarks,
        delivery_error: load.delivery_error.as_deref(),
        cut_off: load.cut_off,
    }
    .decide_verdict();
    Ok(RepeatResult {
        verdict: verdict_kind,
        reasons,
        acknowledged: verdict.acknowledged + load.at_risk,
        read_back: load.final_read_complete,
        offending: lost_records(load, &cluster.reported, cluster.faults[0].at_us),
        checks,
        gaps,
        judge,
        group,
        anomalies,
        ..result
    })
}

/// The outage ended on the standby, so what the source's servers recorded does not explain it.
fn note_failover(result: &mut RepeatResult, at_s: f64) {
    (result.critical_path, result.phases_ms) = (None, Default::default());
    let text = "failed over to the standby, and restarted the clients".into();
    let index = result.events.partition_point(|it| it.at_s < at_s);
    result.events.insert(index, ClusterEvent { at_s, text, bad: false });
}

fn load_options(repeat: Repeat<'_>, topic: &str) -> Result<LoadOptions> {
    let load = &repeat.experiment.load;
    let setting = |key: &str, value: &str| vec![(key.to_owned(), value.to_owned())];
    let (client, producer, consumer) = match load.profile {
        ClientProfile::Tuned => (
            fast_failover_settings(repeat.system.broker_session_timeout_ms()),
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
        ..LoadOptions::new(&repeat.system.bootstrap()?, topic)
    })
}

/// The partitions whose replicas differ. `None` if they could not be compared.
async fn describe_diverged_replicas(
    system: &dyn SystemUnderTest,
    topic: &str,
    range: replicas::ComparedRange,
) -> Option<Vec<String>> {
    let mut client = Client::connect(&system.bootstrap().ok()?).await.ok()?;
    let metadata = client.metadata(Some(&[topic.to_owned()])).await.ok()?;
    let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
    let holders: BTreeMap<i32, Vec<i32>> =
        partitions.map(|it| (it.partition_index, it.replica_nodes.clone())).collect();
    let brokers =
        system.servers_with_pids().ok()?.into_iter().filter(|(id, _)| id.role == Role::Broker);
    let directories: BTreeMap<i32, PathBuf> =
        brokers.filter_map(|(id, _)| Some((id.id, system.log_directory(id.id)?))).collect();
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

/// Lists each kind of violation found in records, replicas, committed offsets or metadata, with its
/// count and examples.
fn anomalies(
    clients: &ClientObservations,
    reported: &ReportedMetadata,
    checks: &ViolationCounts,
) -> Vec<Anomaly> {
    let ClientObservations { load, admin, replicas_differ, .. } = clients;
    let of_records =
        load.verdict.violations().map(|(kind, it)| (kind, it.count, it.examples.as_slice()));
    let others = [
        ("replicas_differ", checks.replicas_differ, replicas_differ.as_deref().unwrap_or_default()),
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

fn lost_records(load: &LoadReport, reported: &ReportedMetadata, fault_us: u64) -> Vec<LostRecord> {
    let not_copied = load.not_copied.iter().take(MISSING_MAX);
    let missing = Vec::from_iter(load.verdict.missing.iter().chain(not_copied));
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
