//! Runs an experiment: starts clusters, injects faults repeatedly, and verifies every repeat.
//!
//! ```text
//!  Experiment ──> run: for every repeat and system
//!                   inject ──> System (processes, Network)       admin, metadata_watcher, cost watch
//!                   Load ──> History ──> checker ──> proof (self-test)
//!                   recording ──> explanation (critical path), replay
//!                   measures ──> Cycle ──> Folder ──> report
//! ```
//!
//! Read `cycle` (the result of a repeat), then `repeat`, `inject`, `measures`. All repeats with one
//! system share a cluster. If a repeat does not pass, the next one gets a new cluster.

mod active_faults;
mod admin;
pub mod application;
mod conditions;
mod confirm;
mod cost;
pub mod cycle;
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
mod proof;
mod recording;
mod repeat;
mod replay;
mod replicas;
mod setup;
mod supervisor;
mod switch;
mod targets;
mod topics;
mod verdict;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::experiment::{Experiment, Limits};
use crate::system::{System, cannot};
use history::Judgement;

use cycle::Cycle;
use folder::Marks;
use repeat::Repeat;
use topics::Topics;

pub use conditions::Conditions;
pub(crate) use conditions::shown_value;
pub use elections::Elections;
pub use explanation::CriticalPath;
pub use folder::{Folder, RunOptions, read_application_history, read_history};
pub(crate) use folder::{read_experiment, read_json, write_json};
pub use host::Host;
pub use invocation::Invocation;
pub use latency::{Latencies, RoundTrip};
pub use replay::Replay;
pub use setup::{DURABILITY_KEYS, Setup};

/// What to run: the experiment, the systems under test, the repetitions and the output directory.
pub struct Plan {
    pub experiment: Experiment,
    /// The systems under test. Janus's raft and ZooKeeper modes alternate; any other system runs
    /// all its repetitions in a row.
    pub systems: Vec<Arc<dyn System>>,
    /// The numbers of the experiment's repetitions to run, counted from 1.
    pub repeats: Vec<u32>,
    /// The output directory.
    pub folder: Folder,
    /// Whether the limits apply only to Janus. Other systems are then measured for comparison.
    pub limits_only_janus: bool,
    /// Whether to run the experiment on the remaining systems if one system does not support it.
    /// With either setting, the run's overall result is then unknown.
    pub runs_partially: bool,
    /// The command that reproduces the run.
    pub invocation: Invocation,
}

impl Plan {
    fn limits_of(&self, system: &dyn System) -> Limits {
        match self.limits_only_janus && system.mode().is_none() {
            true => Limits::default(),
            false => self.experiment.limits.clone(),
        }
    }

    /// Saves each system's definition in the output directory. Fails if saved results with the same
    /// name came from a different system.
    pub fn register_systems(&self) -> Result<()> {
        let secure = self.experiment.cluster.security.is_some();
        let definitions = self.systems.iter().map(|system| {
            let definition = serde_json::json!({
                "description": system.description().map(|it| &it.identity),
                "secure": secure,
                "limits": self.limits_of(system.as_ref()),
            });
            (system.as_ref(), definition)
        });
        self.folder.register(&definitions.collect::<Vec<_>>())
    }
}

/// A progress event of a run.
#[derive(Debug)]
pub enum Moment<'a> {
    /// A cluster under test is starting.
    Starts {
        /// The name of the system under test.
        system: String,
    },
    /// A progress message from the running repetition of the experiment.
    Told {
        /// The ID of the system under test, such as `raft` or `kafka-4.3`.
        system: &'a str,
        /// Which repetition of the experiment is running, starting at 1.
        repeat: u32,
        /// The progress message to show to the user.
        what: &'a str,
    },
    /// One repetition of the experiment has finished.
    Ends(&'a Cycle),
    /// One repetition of an experiment with the user's application has finished.
    ApplicationEnds(&'a application::ApplicationRun),
}

/// The results of a run.
#[derive(Debug)]
pub struct Results {
    /// The start time.
    pub began: jiff::ZonedDateTime,
    /// The duration of the run.
    pub took: Duration,
    /// The machine that the experiment ran on.
    pub host: Host,
    /// The result of each repetition of the experiment, in execution order.
    pub cycles: Vec<Cycle>,
    /// The name of each skipped system, with the reason.
    pub left_out: Vec<(String, String)>,
    /// Whether the run was interrupted.
    pub interrupted: bool,
}

type Told<'a> = &'a (dyn Fn(Moment<'_>) + Send + Sync);

/// Runs the repetitions of the experiment that have no saved result, and ends early if the future
/// `stopped` completes. Stops every process that it started.
pub async fn run(
    plan: &Plan,
    told: Told<'_>,
    stopped: impl Future<Output = ()>,
) -> Result<Results> {
    let begin = Instant::now();
    let topics = Topics::new(&plan.experiment);
    let mut results = Results {
        began: jiff::ZonedDateTime::now(),
        took: Duration::ZERO,
        host: Host::now(),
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
        ended = all(plan, told, &topics, &mut results) => ended,
    };
    for system in &plan.systems {
        // Stop every cluster, even if stopping another one failed.
        ended = ended.and(system.down().await);
        // An existing cluster outlives the run, so delete this run's topics from it.
        let unfinished = plan.repeats.iter().filter(|_| results.interrupted);
        let names = unfinished.map(|repeat| topics.of_repeat(*repeat)).chain(topics.idle());
        topics::delete(system.as_ref(), names.collect()).await;
    }
    results.took = begin.elapsed();
    ended.map(|()| results)
}

async fn all(plan: &Plan, told: Told<'_>, topics: &Topics, results: &mut Results) -> Result<()> {
    let mut supported = Vec::new();
    for system in &plan.systems {
        match cannot(system.as_ref(), &plan.experiment) {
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
                // Reverse the order of the systems on each repetition (A B, B A, ...), so that a
                // gradual slowdown of the host affects them equally.
                systems.reverse();
            }
            for system in &systems {
                if let Some(done) = plan.folder.done(&system.id(), *repeat)? {
                    results.cycles.push(done);
                    continue;
                }
                if is_rejected || failed_to_start.contains(&system.id()) {
                    continue;
                }
                if running.insert(system.id()) {
                    told(Moment::Starts { system: system.name() });
                    match system.up().await {
                        Ok(()) => {}
                        Err(error) if results.cycles.is_empty() => return Err(error),
                        // Record the error and continue, so that earlier results are still
                        // reported. `--resume` retries this repeat.
                        Err(error) => {
                            let repeat = repeat_of(plan, system, *repeat, topics);
                            let mut cycle = repeat::without_result(&repeat, &error);
                            cycle.infer_unobserved();
                            told(Moment::Ends(&cycle));
                            results.cycles.push(cycle);
                            failed_to_start.insert(system.id());
                            continue;
                        }
                    }
                }
                let cycle = one(plan, system, *repeat, topics, told).await?;
                if cycle.verdict != Judgement::Pass {
                    // Stop the cluster, so that its state cannot affect the next repetition of the
                    // experiment.
                    system.down().await?;
                    running.remove(&system.id());
                }
                results.cycles.push(cycle);
            }
        }
        for system in &systems {
            system.down().await?;
        }
    }
    Ok(())
}

fn repeat_of<'a>(
    plan: &'a Plan,
    system: &'a Arc<dyn System>,
    number: u32,
    topics: &'a Topics,
) -> Repeat<'a> {
    let seed = plan.experiment.seed_of(number);
    let limits = plan.limits_of(system.as_ref());
    Repeat { system, experiment: &plan.experiment, number, seed, topics, limits }
}

async fn one(
    plan: &Plan,
    system: &Arc<dyn System>,
    number: u32,
    topics: &Topics,
    told: Told<'_>,
) -> Result<Cycle> {
    let marks = Marks::of(system.as_ref());
    let build = system.mode().map(|_| host::build_of_servers()).transpose()?.unwrap_or_default();
    let repeat = repeat_of(plan, system, number, topics);
    let id = system.id();
    let say = |what: &str| told(Moment::Told { system: &id, repeat: number, what });
    let (mut cycle, history) = match repeat.run(&say).await {
        Ok((cycle, history, events)) => {
            plan.folder.keep_events(&cycle, &events)?;
            (cycle, Some(history))
        }
        Err(error) => (repeat::without_result(&repeat, &error), None),
    };
    cycle.ended_ms = jiff::Timestamp::now().as_millisecond();
    cycle.build = build;
    cycle.infer_unobserved();
    plan.folder.keep(&cycle, history.as_ref(), cycle.read_back)?;
    if cycle.verdict != Judgement::Pass {
        plan.folder.keep_logs(number, system.as_ref(), &marks)?;
    }
    told(Moment::Ends(&cycle));
    Ok(cycle)
}
