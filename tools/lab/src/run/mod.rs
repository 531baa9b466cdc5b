//! Runs an experiment: starts clusters, injects faults repeatedly, and verifies every repeat.
//!
//! ```text
//!  Experiment ──> run: for every repeat and system
//!                   inject ──> SystemUnderTest, Network          admin, metadata_watcher, cost watch
//!                   workload (built_in or application) ──> history ──> checker
//!                   recording ──> explanation (critical path), replay
//!                   measures ──> RepeatResult ──> RunDirectory ──> report
//! ```
//!
//! Read `results` (the result of a repeat), then `workload`, `repeat`, `inject`, `measures`. All repeats
//! with one system share a cluster. The next one gets a new cluster if a repeat does not pass, or if
//! it runs an application, which chooses its own topics and groups.

mod active_faults;
mod admin;
mod application;
mod bounds;
mod built_in;
mod conditions;
mod confirm;
mod cost;
mod describe;
mod elections;
mod explanation;
mod folder;
mod host;
mod inject;
mod invocation;
mod latency;
mod measures;
mod metadata_watcher;
mod network_faults;
mod operations;
mod proof;
mod recording;
mod repeat;
mod repeat_result;
mod replay;
mod replicas;
pub mod results;
mod schedule;
mod setup;
mod standby;
mod supervisor;
mod switch;
mod targets;
mod topics;
mod verdict;
mod workload;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::BufReader;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::experiment::{Experiment, Limits};
use crate::system::{SystemUnderTest, unsupported_reason};
use history::VerdictKind;

use folder::OutputFilePositions;
use repeat::CheckedRepeat;
use results::{ApplicationResult, RepeatResult};
use topics::RunTopics;
use workload::Repeat;

pub use application::STEADY;
pub use conditions::TestConditions;
pub(crate) use conditions::redact_secret;
pub use elections::QuorumElectionStats;
pub use explanation::CriticalPath;
pub use folder::{RunDirectory, RunOptions, read_application_history, read_history};
pub(crate) use folder::{read_experiment, read_json, write_json};
pub use host::HostInfo;
pub use invocation::{LabRunCommand, shell_quote};
pub use latency::{Latencies, RoundTrip};
pub use setup::{DURABILITY_KEYS, ReportedClusterSetup};

pub struct RunPlan {
    pub experiment: Experiment,
    /// The systems under test. Janus's raft and ZooKeeper modes alternate; any other system runs
    /// all its repeats in a row.
    pub systems: Vec<Arc<dyn SystemUnderTest>>,
    /// The numbers of the experiment's repeats to run, counted from 1.
    pub repeats: Vec<u32>,
    /// The output directory.
    pub folder: RunDirectory,
    /// Whether the limits apply only to Janus. Other systems are then measured for comparison.
    pub limits_only_janus: bool,
    /// Whether to run the experiment on the remaining systems if one system does not support it.
    /// With either setting, the run's overall result is then unknown.
    pub runs_partially: bool,
    /// The command that reproduces the run.
    pub invocation: LabRunCommand,
}

impl RunPlan {
    fn limits_of(&self, system: &dyn SystemUnderTest) -> Limits {
        match self.limits_only_janus && system.mode().is_none() {
            true => Limits::default(),
            false => self.experiment.limits.clone(),
        }
    }

    /// Saves each system's definition in the output directory. Fails if saved results with the same
    /// name came from a different system.
    pub fn check_and_save_systems(&self) -> Result<()> {
        let secure = self.experiment.cluster.security.is_some();
        let definitions = self.systems.iter().map(|system| {
            let definition = serde_json::json!({
                "description": system.external_description().map(|it| &it.identity),
                "secure": secure,
                "limits": self.limits_of(system.as_ref()),
            });
            (system.as_ref(), definition)
        });
        self.folder.check_and_save_systems(&definitions.collect::<Vec<_>>())
    }
}

#[derive(Debug)]
pub enum ProgressEvent<'a> {
    ClusterStarting {
        /// The name of the system under test.
        system: String,
    },
    Message {
        /// The ID of the system under test, such as `raft` or `kafka-4.3`.
        system: &'a str,
        /// Which repeat is running, starting at 1.
        repeat: u32,
        /// The progress message to show to the user.
        what: &'a str,
    },
    RepeatFinished(&'a RepeatResult),
}

#[derive(Debug)]
pub struct RunResults {
    /// The start time.
    pub began: jiff::ZonedDateTime,
    /// The duration of the run.
    pub took: Duration,
    /// The machine that the experiment ran on.
    pub host: HostInfo,
    /// The result of each repeat, in execution order.
    pub cycles: Vec<RepeatResult>,
    /// The name of each skipped system, with the reason.
    pub left_out: Vec<(String, String)>,
    /// Whether the run was interrupted.
    pub interrupted: bool,
}

type ProgressCallback<'a> = &'a (dyn Fn(ProgressEvent<'_>) + Send + Sync);

/// Runs the repeats that have no saved result, and ends early if the future `stopped` completes.
/// Stops every process that it started.
pub async fn run(
    plan: &RunPlan,
    on_progress: ProgressCallback<'_>,
    stopped: impl Future<Output = ()>,
) -> Result<RunResults> {
    let begin = Instant::now();
    let topics = RunTopics::new(&plan.experiment);
    let mut results = RunResults {
        began: jiff::ZonedDateTime::now(),
        took: Duration::ZERO,
        host: HostInfo::current(),
        cycles: Vec::new(),
        left_out: Vec::new(),
        interrupted: false,
    };
    let mut ended = tokio::select! {
        biased;
        () = stopped => {
            results.interrupted = true;
            Ok(())
        }
        ended = run_all_repeats(plan, on_progress, &topics, &mut results) => ended,
    };
    for system in &plan.systems {
        // Stop every cluster, even if stopping another one failed.
        ended = ended.and(system.tear_down().await);
        // An existing cluster outlives the run, so delete this run's topics from it.
        let unfinished = plan.repeats.iter().filter(|_| results.interrupted);
        let names = unfinished
            .map(|repeat| topics.test_topic_name(*repeat))
            .chain(topics.idle_topic_names());
        topics::delete_best_effort(system.as_ref(), names.collect()).await;
    }
    results.took = begin.elapsed();
    ended.map(|()| results)
}

async fn run_all_repeats(
    plan: &RunPlan,
    on_progress: ProgressCallback<'_>,
    topics: &RunTopics,
    results: &mut RunResults,
) -> Result<()> {
    let (mut supported, has_application) = (Vec::new(), plan.experiment.application.is_used());
    for system in &plan.systems {
        match unsupported_reason(system.as_ref(), &plan.experiment) {
            Some(reason) => results.left_out.push((system.name(), reason)),
            None => supported.push(system.clone()),
        }
    }
    let is_rejected = !results.left_out.is_empty() && !plan.runs_partially;
    let (modes, others): (Vec<_>, Vec<_>) =
        supported.into_iter().partition(|system| system.mode().is_some());
    let groups = [modes].into_iter().chain(others.into_iter().map(|system| vec![system]));
    for mut systems in groups {
        let (mut running, mut failed_to_start) = (BTreeSet::new(), BTreeSet::new());
        for (turn, repeat) in plan.repeats.iter().enumerate() {
            if turn > 0 {
                // Reverse the order of the systems on each repeat (A B, B A, ...), so that a
                // gradual slowdown of the host affects them equally.
                systems.reverse();
            }
            for system in &systems {
                if let Some(done) = plan.folder.load_result(&system.id(), *repeat)? {
                    results.cycles.push(done);
                    continue;
                }
                if is_rejected || failed_to_start.contains(&system.id()) {
                    continue;
                }
                if running.insert(system.id()) {
                    on_progress(ProgressEvent::ClusterStarting { system: system.name() });
                    match system.start_empty_cluster().await {
                        Ok(()) => {}
                        Err(error) if results.cycles.is_empty() && !has_application => {
                            return Err(error);
                        }
                        // Record the error and continue, so that earlier results are still
                        // reported. `--resume` retries this repeat.
                        Err(error) => {
                            let (limits, number) = (&Limits::default(), *repeat);
                            let repeat = Repeat {
                                system,
                                experiment: &plan.experiment,
                                number,
                                limits,
                                on_progress: &|_| {},
                            };
                            let mut result = result_of_error(repeat, &error);
                            result.infer_incomplete_metrics();
                            on_progress(ProgressEvent::RepeatFinished(&result));
                            results.cycles.push(result);
                            failed_to_start.insert(system.id());
                            continue;
                        }
                    }
                }
                let result =
                    run_and_save_repeat(plan, system, *repeat, topics, on_progress).await?;
                if has_application && result.faults.is_empty() {
                    // The application did not start, and would fail the other repeats in the same way.
                    results.cycles.push(result);
                    return Ok(());
                }
                if result.verdict != VerdictKind::Pass || has_application {
                    // Stop the cluster, so that its state cannot affect the next repeat.
                    system.tear_down().await?;
                    running.remove(&system.id());
                }
                results.cycles.push(result);
            }
        }
        for system in &systems {
            system.tear_down().await?;
        }
    }
    Ok(())
}

fn result_of_error(repeat: Repeat<'_>, error: &anyhow::Error) -> RepeatResult {
    let reasons = vec![format!("{error:#}")];
    let application = repeat.experiment.application.is_used().then(|| ApplicationResult {
        name: repeat.system.name(),
        incomplete: reasons.clone(),
        ..ApplicationResult::default()
    });
    RepeatResult { application, ..repeat_result::inconclusive_result(repeat, reasons) }
}

/// The first panic of each server since the cluster started. Faults cause errors, so all are expected.
fn find_panics(system: &dyn SystemUnderTest) -> Result<Vec<String>> {
    let mut panics = Vec::new();
    for server in system.server_ids() {
        let Some(path) = system.output_file(server).filter(|it| it.exists()) else { continue };
        let found = File::open(&path)
            .and_then(|it| telemetry::check_log(BufReader::new(it), &[""]))
            .with_context(|| format!("cannot read {}", path.display()))?;
        panics.extend(found.first().map(|it| format!("{server} has panicked: {it}")));
    }
    Ok(panics)
}

async fn run_and_save_repeat(
    plan: &RunPlan,
    system: &Arc<dyn SystemUnderTest>,
    number: u32,
    topics: &RunTopics,
    on_progress: ProgressCallback<'_>,
) -> Result<RepeatResult> {
    let log_positions = OutputFilePositions::of(system.as_ref());
    let build =
        system.mode().map(|_| host::server_binaries_digest()).transpose()?.unwrap_or_default();
    let (id, limits) = (system.id(), &plan.limits_of(system.as_ref()));
    let say =
        |what: &str| on_progress(ProgressEvent::Message { system: &id, repeat: number, what });
    let repeat = Repeat { system, experiment: &plan.experiment, number, limits, on_progress: &say };
    let (mut result, history) = match repeat::run(repeat, topics, &plan.folder).await {
        Ok(CheckedRepeat { result, history, events }) => {
            plan.folder.save_events(&result, &events)?;
            (result, Some(history))
        }
        Err(error) => (result_of_error(repeat, &error), None),
    };
    let panics = find_panics(system.as_ref())?;
    if !panics.is_empty() {
        result.verdict = VerdictKind::Fail;
        result.reasons.splice(..0, panics);
    }
    result.ended_ms = util::clock::now_ms();
    result.build = build;
    result.infer_incomplete_metrics();
    plan.folder.save_result(&result, history.as_ref())?;
    if result.verdict != VerdictKind::Pass {
        plan.folder.save_server_logs(number, system.as_ref(), &log_positions)?;
    }
    on_progress(ProgressEvent::RepeatFinished(&result));
    Ok(result)
}
