//! Schedules a benchmark run: warms up Janus (A) and the comparison cluster (B), alternates between
//! them, and records the results. The stages run in this order:
//!
//! ```text
//!  measure the machine
//!  cold starts           A B  B A  A B  B A   a new cluster each time, with the other stopped
//!  pre-encoded requests  A B  B A  A B  B A   warm clusters with one broker, then with three
//!  warm-up               B, then A            the other cluster is paused (SIGSTOP)
//!  librdkafka loads      A B  B A  A B  B A   each time: resume, warm up briefly, run all loads
//!  wait for the file system to settle
//!  partition creation    A B  B A  A B  B A
//!  measure the machine again
//! ```
//!
//! A paused cluster keeps its memory and JIT-compiled code and uses no CPU. After resuming it, the
//! harness waits until it is stable again before measuring.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use util::words::plain_count_with_noun;

use crate::calibration::MachineCalibration;
use crate::cluster::Cluster;
use crate::load::{consumer, producer};
use crate::machine::Machine;
use crate::report::{ComparisonSide, FailedMeasurement, MetricRowsBuilder, Report, Verdict};
use crate::scenario::{Compression, PerformanceTargets, PreEncodedWorkload, Scenario};
use crate::workload::{WorkloadSizes, load_of};
use crate::{acls, hang, measure, probe, replay};

/// How many seconds to idle before the scenario that creates thousands of partitions. Ext4 without
/// a journal does not reuse a deleted inode for six minutes, and scans all such inodes whenever it
/// creates a file. The files of earlier scenarios' deleted topics would otherwise add seconds to
/// the result.
const REST_S: u64 = 365;

/// The report warns if other processes use more than this fraction of a core.
const OTHERS_CORES_MAX: f64 = 0.2;

/// The configuration of a run.
#[derive(Clone, Debug)]
pub struct Options {
    pub scenarios: Vec<Scenario>,
    /// How many times each scenario is measured on each cluster.
    pub turns: u32,
    /// The comparison cluster's warm-up time, in seconds.
    pub warm_up_s: u64,
    /// Janus's warm-up time, in seconds.
    pub janus_warm_up_s: u64,
    /// Whether to run only a smoke test of the benchmark, with short loads and no performance
    /// targets.
    pub quick: bool,
    /// Which performance targets apply when the two clusters' results are compared.
    pub marks: PerformanceTargets,
}

struct BenchmarkedCluster<'a> {
    side: ComparisonSide,
    cluster: &'a mut dyn Cluster,
    warm_up_s: u64,
}

struct BenchmarkRunner<'a> {
    options: &'a Options,
    sizes: WorkloadSizes,
    subjects: Vec<BenchmarkedCluster<'a>>,
    rows: MetricRowsBuilder,
    failures: Vec<FailedMeasurement>,
    settings: Vec<(String, Vec<String>)>,
    others: Option<(f64, String)>,
    on_progress: &'a (dyn Fn(&str) + Sync),
}

/// Runs the benchmark and stops both clusters. `on_progress` receives progress messages. A caller
/// that drops the future must stop the clusters itself.
pub async fn run(
    options: &Options,
    janus: &mut dyn Cluster,
    peer: Option<&mut dyn Cluster>,
    on_progress: &(dyn Fn(&str) + Sync),
) -> Result<Report> {
    let date = jiff::ZonedDateTime::now().strftime("%Y-%m-%dT%H:%M:%S%:z").to_string();
    // Read the git commit first, because the source tree may be edited during the run.
    let commit = git_commit();
    let temporary = std::env::temp_dir();
    let before = MachineCalibration::measure(&temporary)?;
    let settings = client_settings();
    let names = (janus.name(), peer.as_ref().map(|peer| peer.name()));

    // List Janus first. Clusters warm up in reverse order, so Janus warms up last and starts the
    // first round without being paused.
    let janus = BenchmarkedCluster {
        side: ComparisonSide::Janus,
        cluster: janus,
        warm_up_s: options.janus_warm_up_s,
    };
    let peer = peer.map(|cluster| BenchmarkedCluster {
        side: ComparisonSide::Peer,
        cluster,
        warm_up_s: options.warm_up_s,
    });
    let mut run = BenchmarkRunner {
        options,
        sizes: if options.quick { WorkloadSizes::QUICK } else { WorkloadSizes::FULL },
        subjects: [Some(janus), peer].into_iter().flatten().collect(),
        rows: MetricRowsBuilder::new(options.turns, options.marks),
        failures: Vec::new(),
        settings,
        others: None,
        on_progress,
    };
    let warm_up_s = run.subjects.iter().map(|subject| subject.warm_up_s).collect();
    let done = run.run_all().await;
    let mut bootstraps = run.subjects.iter().flat_map(|it| it.cluster.bootstrap());
    let is_secure = bootstraps.any(|it| it.credentials.is_secure());
    for subject in &mut run.subjects {
        subject.cluster.kill_and_delete_data().await?;
    }
    done?;

    run.settings.extend(run.subjects.iter().map(|it| (it.cluster.name(), it.cluster.settings())));
    let after = MachineCalibration::measure(&temporary)?;
    let mut remarks = Vec::new();
    if is_secure {
        remarks.push(format!("clients and replication used SASL_SSL, with {} ACLs", acls::COUNT));
    }
    let moved = before.describe_drift(&after);
    if !moved.is_empty() {
        remarks.push(format!("machine performance changed during the run: {}", moved.join(", ")));
    }
    if let Some((cores, place)) = run.others.filter(|(cores, _)| *cores > OTHERS_CORES_MAX) {
        remarks.push(format!("other processes used up to {cores:.2} cores ({place})"));
    }
    let rows = run.rows.into_rows_with_verdicts();
    Ok(Report {
        verdict: Verdict::of(&rows, &run.failures, options.quick),
        janus: names.0,
        peer: names.1,
        date,
        commit,
        machine: Machine::current(),
        quick: options.quick,
        turns: options.turns,
        warm_up_s,
        calibration: vec![before, after],
        rows,
        failures: run.failures,
        settings: run.settings,
        remarks,
    })
}

impl BenchmarkRunner<'_> {
    async fn run_all(&mut self) -> Result<()> {
        let chosen = &self.options.scenarios;
        let of = |phase: &dyn Fn(&Scenario) -> bool| -> Vec<Scenario> {
            Scenario::ALL.into_iter().filter(|it| chosen.contains(it) && phase(it)).collect()
        };
        let cold = of(&|it| it.needs_new_cluster());
        let partitions = of(&|it| *it == Scenario::Partitions);
        let loads = of(&|it| {
            !it.needs_new_cluster() && !matches!(it, Scenario::Partitions | Scenario::Replay(_))
        });

        for (turn, index) in self.measurement_order(!cold.is_empty()) {
            for scenario in &cold {
                self.measure_and_record(*scenario, turn, index).await;
            }
        }
        for brokers in [1, 3] {
            let kinds = of(&|_| true).into_iter().filter_map(|it| match it {
                Scenario::Replay(kind) if kind.broker_count() == brokers => Some(kind),
                _ => None,
            });
            self.run_replays(&Vec::from_iter(kinds)).await?;
        }
        if loads.is_empty() && partitions.is_empty() {
            return Ok(());
        }
        for index in (0..self.subjects.len()).rev() {
            self.start_warm_up_and_pause(index).await?;
        }
        for scenarios in [loads, partitions] {
            if scenarios.contains(&Scenario::Partitions) && !self.options.quick {
                (self.on_progress)(&format!("waiting {REST_S} s for the file system to settle"));
                tokio::time::sleep(Duration::from_secs(REST_S)).await;
            }
            for (turn, index) in self.measurement_order(!scenarios.is_empty()) {
                let subject = &mut self.subjects[index];
                let name = subject.cluster.name();
                if let Err(error) = resume_and_warm_up(subject).await {
                    self.record_failure(name, "resume", turn, &error);
                    self.subjects[index].cluster.pause().await?;
                    continue;
                }
                for scenario in &scenarios {
                    self.measure_and_record(*scenario, turn, index).await;
                }
                self.subjects[index].cluster.pause().await?;
            }
        }
        Ok(())
    }

    /// Runs the scenarios that resend pre-encoded requests, on one new cluster per system. All of
    /// `kinds` must need the same number of brokers.
    async fn run_replays(&mut self, kinds: &[PreEncodedWorkload]) -> Result<()> {
        let Some(brokers) = kinds.first().map(|it| it.broker_count()) else { return Ok(()) };
        let alternates = self.subjects.len() > 1;
        for BenchmarkedCluster { cluster, warm_up_s, .. } in self.subjects.iter_mut().rev() {
            let name = format!(
                "{}, replay with {}",
                cluster.name(),
                plain_count_with_noun(brokers as usize, "broker")
            );
            (self.on_progress)(&format!("{name}: starting and warming up"));
            let started = replay::start_warm_up_and_pin(*cluster, brokers, kinds, *warm_up_s).await;
            let settings = started.with_context(|| format!("warm-up of {name} failed"))?;
            self.settings.push((name, settings));
            if alternates {
                cluster.pause().await?;
            }
        }
        for (turn, index) in self.measurement_order(true) {
            if alternates
                && let Err(error) =
                    replay::resume_and_warm_up(self.subjects[index].cluster, kinds[0]).await
            {
                self.record_failure(self.subjects[index].cluster.name(), "resume", turn, &error);
                self.subjects[index].cluster.pause().await?;
                continue;
            }
            for kind in kinds {
                self.measure_and_record(Scenario::Replay(*kind), turn, index).await;
            }
            if alternates {
                self.subjects[index].cluster.pause().await?;
            }
        }
        for subject in &mut self.subjects {
            subject.cluster.kill_and_delete_data().await?;
        }
        Ok(())
    }

    /// The order of measurements, as (round, cluster index). The two clusters take turns going
    /// first: A B, B A, A B, and so on.
    fn measurement_order(&self, any: bool) -> Vec<(u32, usize)> {
        let turns = if any { self.options.turns } else { 0 };
        let subjects = self.subjects.len();
        let order = |turn: u32| -> Vec<usize> {
            match turn % 2 {
                0 => (0..subjects).collect(),
                _ => (0..subjects).rev().collect(),
            }
        };
        (0..turns).flat_map(|turn| order(turn).into_iter().map(move |it| (turn, it))).collect()
    }

    async fn start_warm_up_and_pause(&mut self, index: usize) -> Result<()> {
        let subject = &mut self.subjects[index];
        let (name, seconds) = (subject.cluster.name(), subject.warm_up_s);
        (self.on_progress)(&format!("{name}: starting, then warming up for {seconds} s"));
        let warmed = async {
            subject.cluster.create_empty().await?;
            subject.cluster.launch().await?;
            let bootstrap = subject.cluster.bootstrap()?;
            probe::wait_until_serving(&bootstrap).await?;
            if bootstrap.credentials.is_secure() {
                acls::create_benchmark_acls(&bootstrap).await?;
            }
            measure::warm_up(subject.cluster, seconds, &self.options.scenarios).await
        };
        warmed.await.with_context(|| format!("warm-up of {name} failed"))?;
        subject.cluster.pause().await
    }

    async fn measure_and_record(&mut self, scenario: Scenario, turn: u32, index: usize) {
        let subject = &mut self.subjects[index];
        if scenario.is_janus_only() && subject.cluster.as_adjustable().is_none() {
            return;
        }
        let (side, name) = (subject.side, subject.cluster.name());
        let place = format!("{scenario}, {name}, round {} of {}", turn + 1, self.options.turns);
        match measure::measure(scenario, subject.cluster, self.sizes).await {
            Ok(measured) => {
                let figures = measured.values.iter().map(|(metric, value)| {
                    format!(
                        "{} {} {}",
                        metric.name,
                        crate::markdown::format_number(*value),
                        metric.unit
                    )
                });
                (self.on_progress)(&format!("{place}: {}", figures.collect::<Vec<_>>().join(", ")));
                for (metric, value) in &measured.values {
                    self.rows.record_value(scenario, metric, side, turn, *value);
                }
                if self.others.as_ref().is_none_or(|(most, _)| measured.others_cores > *most) {
                    self.others = Some((measured.others_cores, place));
                }
            }
            Err(error) => {
                // If a server has exited, report that as the cause of the failure. Skip this check
                // for scenarios that stop their own cluster.
                let ended = match scenario.needs_new_cluster() {
                    true => None,
                    false => subject.cluster.servers().err(),
                };
                self.record_failure(name, &scenario.to_string(), turn, &ended.unwrap_or(error));
            }
        }
    }

    fn record_failure(
        &mut self,
        cluster: String,
        scenario: &str,
        turn: u32,
        error: &anyhow::Error,
    ) {
        let reason = format!("{error:#}");
        (self.on_progress)(&format!("{scenario}, {cluster}, round {}: FAILED: {reason}", turn + 1));
        let scenario = scenario.to_owned();
        self.failures.push(FailedMeasurement { cluster, scenario, turn: turn + 1, reason });
    }
}

async fn resume_and_warm_up(subject: &mut BenchmarkedCluster<'_>) -> Result<()> {
    subject.cluster.resume().await?;
    probe::wait_until_serving(&subject.cluster.bootstrap()?).await?;
    measure::warm_up_after_pause(subject.cluster).await
}

/// The settings of the topics, the clients and single scenarios.
fn client_settings() -> Vec<(String, Vec<String>)> {
    let pairs = |settings: lab::client::Settings| -> Vec<String> {
        settings.iter().map(|(key, value)| format!("{key}={value}")).collect()
    };
    let of = |scenario| {
        let load = load_of(scenario, WorkloadSizes::FULL).expect("these scenarios are loads");
        pairs(producer::settings(&load))
    };
    let mut topics = vec!["16 partitions".to_owned(), "3 replicas".to_owned()];
    topics.extend(probe::TOPIC_SETTINGS.map(|(key, value)| format!("{key}={value}")));
    let throughput = Scenario::Throughput(Compression::Plain);
    vec![
        ("topics".to_owned(), topics),
        ("producer, throughput and records".to_owned(), of(throughput)),
        ("producer, requests".to_owned(), of(Scenario::Requests)),
        ("producer, latency and partitions".to_owned(), of(Scenario::Latency(500))),
        ("producer, transactions-throughput".to_owned(), of(Scenario::TransactionThroughput)),
        ("producer, transactions-rate".to_owned(), of(Scenario::TransactionRate)),
        (
            "brokers and controllers, hang".to_owned(),
            hang::SETTINGS.map(|(key, value)| format!("{key}={value}")).into(),
        ),
        ("consumer".to_owned(), pairs(consumer::settings())),
    ]
}

/// The commit of the source tree in the current directory, noting uncommitted changes.
fn git_commit() -> Option<String> {
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).output().ok()?;
        let text = String::from_utf8(output.stdout).ok()?;
        output.status.success().then(|| text.trim().to_owned())
    };
    let commit = git(&["rev-parse", "--short=12", "HEAD"])?;
    let changes = git(&["status", "--porcelain", "--untracked-files=no"])?;
    Some(if changes.is_empty() { commit } else { format!("{commit} and uncommitted changes") })
}
