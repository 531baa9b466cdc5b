//! Runs an experiment: clusters are made, broken again and again, and every repeat is judged.
//!
//! ```text
//!  Experiment ──> run: for every repeat and system
//!                   inject ──> System (processes, Network)       admin, witness, cost watch
//!                   Load ──> History ──> checker ──> proof (does it notice?)
//!                   measures ──> Cycle ──> Folder ──> report
//! ```
//!
//! Read `cycle` (what comes of a repeat), then `repeat`, `inject`, `measures`. All repeats with one
//! system share a cluster's life. A repeat that fails to be one gets a new cluster after it.

mod admin;
mod confirm;
mod cost;
pub mod cycle;
mod describe;
mod folder;
mod host;
mod inject;
mod invocation;
mod measures;
mod metadata_watcher;
mod proof;
mod repeat;
mod replicas;
mod setup;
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

pub use folder::{Folder, RunOptions, read_history};
pub(crate) use folder::{read_experiment, read_json, write_json};
pub use host::Host;
pub use invocation::Invocation;
pub use setup::{DURABILITY_KEYS, Setup};

/// What is to be run.
pub struct Plan {
    /// The experiment.
    pub experiment: Experiment,
    /// With what; those with modes take turns, every other one has its time alone.
    pub systems: Vec<Arc<dyn System>>,
    /// Which repeats, counted from 1.
    pub repeats: Vec<u32>,
    /// Where results are kept.
    pub folder: Folder,
    /// Whether other systems are only measured, for comparison with Janus.
    pub limits_only_janus: bool,
    /// The command that reproduces it.
    pub invocation: Invocation,
}

impl Plan {
    fn limits_of(&self, system: &dyn System) -> Limits {
        match self.limits_only_janus && system.mode().is_none() {
            true => Limits::default(),
            false => self.experiment.limits.clone(),
        }
    }

    /// Records in the folder what each system is. Fails if saved results of the same name are from
    /// something else.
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

/// What happens during a run.
#[derive(Debug)]
pub enum Moment<'a> {
    /// A cluster is started.
    Starts {
        /// The system's name.
        system: String,
    },
    /// Something happened in a repeat.
    Told {
        /// The system's id.
        system: &'a str,
        /// The repeat.
        repeat: u32,
        /// What.
        what: &'a str,
    },
    /// A repeat is over.
    Ends(&'a Cycle),
}

/// What came of a run.
#[derive(Debug)]
pub struct Results {
    /// When it began.
    pub began: jiff::ZonedDateTime,
    /// How long it took.
    pub took: Duration,
    /// On what.
    pub host: Host,
    /// In the order in which they were run.
    pub cycles: Vec<Cycle>,
    /// Systems that could not take part, by name, and why.
    pub left_out: Vec<(String, String)>,
    /// Somebody stopped it.
    pub interrupted: bool,
}

type Told<'a> = &'a (dyn Fn(Moment<'_>) + Send + Sync);

/// Runs all repeats that are not done yet, until `stopped` completes. No process stays behind.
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
        // Every cluster is stopped, whatever went wrong with another one.
        ended = ended.and(system.down().await);
        // An existing cluster goes on, and keeps no topic of this run.
        let unfinished = plan.repeats.iter().filter(|_| results.interrupted);
        let names = unfinished.map(|repeat| topics.of_repeat(*repeat)).chain(topics.idle());
        topics::delete(system.as_ref(), names.collect()).await;
    }
    results.took = begin.elapsed();
    ended.map(|()| results)
}

async fn all(plan: &Plan, told: Told<'_>, topics: &Topics, results: &mut Results) -> Result<()> {
    let (modes, others): (Vec<_>, Vec<_>) =
        plan.systems.iter().cloned().partition(|system| system.mode().is_some());
    let groups = [modes].into_iter().chain(others.into_iter().map(|system| vec![system]));
    for mut systems in groups {
        let (mut running, mut failed_to_start) = (BTreeSet::new(), BTreeSet::new());
        for (turn, repeat) in plan.repeats.iter().enumerate() {
            if turn > 0 {
                // A B B A: whatever gets slower with time does so for all.
                systems.reverse();
            }
            for system in &systems {
                if let Some(done) = plan.folder.done(&system.id(), *repeat)? {
                    results.cycles.push(done);
                    continue;
                }
                if failed_to_start.contains(&system.id()) {
                    continue;
                }
                if running.insert(system.id()) {
                    told(Moment::Starts { system: system.name() });
                    match system.up().await {
                        Ok(()) => {}
                        Err(error) if results.cycles.is_empty() => return Err(error),
                        // The results so far still get their report. `--resume` tries this repeat again.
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
                if let Some(reason) = cannot(system.as_ref(), &plan.experiment) {
                    if !results.left_out.iter().any(|(name, _)| *name == system.name()) {
                        results.left_out.push((system.name(), reason));
                    }
                    continue;
                }
                let cycle = one(plan, system, *repeat, topics, told).await?;
                if cycle.verdict != Judgement::Pass {
                    // Whatever is wrong with it shall not disturb the next repeat.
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
    let seed = plan.experiment.seed.wrapping_mul(1_000_003).wrapping_add(number.into());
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
        Ok((cycle, history)) => (cycle, Some(history)),
        Err(error) => (repeat::without_result(&repeat, &error), None),
    };
    cycle.ended_ms = jiff::Timestamp::now().as_millisecond();
    cycle.build = build;
    cycle.infer_unobserved();
    plan.folder.keep(&cycle, history.as_ref(), cycle.read_back)?;
    if cycle.verdict != Judgement::Pass {
        plan.folder.keep_logs(&cycle, system.as_ref(), &marks)?;
    }
    told(Moment::Ends(&cycle));
    Ok(cycle)
}
