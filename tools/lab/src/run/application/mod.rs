//! Runs an experiment with the user's application in place of the lab's workload.
//!
//! Each repeat gets a new cluster, because the application chooses its own topics and groups.

mod clients;
mod repeat;

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Result;
use application::Verdict;
use history::Judgement;
use serde::Serialize;

use super::cycle::Broken;
use super::folder::Marks;
use super::{Moment, Plan, Told};
use crate::system::{System, Timeout};
use repeat::Repeat;

/// The result of one repetition of an experiment with a user's application. The field names are
/// stable, because scripts read them.
#[derive(Debug, Clone, Serialize)]
pub struct ApplicationRun {
    /// The system's id, such as `raft`.
    pub system_id: String,
    /// The system's display name.
    pub name: String,
    /// Which repetition of the experiment this is, starting at 1.
    pub repeat: u32,
    /// The overall result (pass, fail or unknown). It combines the record checks, whether the
    /// faults took effect, the application's exit status, and the result of the `verify` command.
    pub verdict: Judgement,
    /// The reasons why this repetition of the experiment did not pass.
    pub reasons: Vec<String>,
    /// The checker's findings on the produced and consumed records.
    #[serde(flatten)]
    pub records: Verdict,
    /// The injected faults.
    pub faults: Vec<Broken>,
    /// The cluster's failure detection timeouts.
    pub timeouts: Vec<Timeout>,
    /// One description per simulated region: its servers, and its one-way latency to each other
    /// region.
    pub regions: Vec<String>,
    /// The directory with the output of the application.
    pub logs: PathBuf,
}

/// Runs the experiment's repetitions with the user's application, and ends early if the future
/// `stopped` completes. Stops every process that it started.
pub async fn run(
    plan: &Plan,
    told: Told<'_>,
    stopped: impl Future<Output = ()>,
) -> Result<Vec<ApplicationRun>> {
    let mut runs = Vec::new();
    let all = async {
        for number in &plan.repeats {
            for system in &plan.systems {
                let run = one(plan, system, *number, told).await?;
                told(Moment::ApplicationEnds(&run));
                // Skip the remaining repeats if the application did not start, because they would
                // fail the same way.
                let has_started = !run.faults.is_empty();
                runs.push(run);
                system.down().await?;
                if !has_started {
                    return Ok(());
                }
            }
        }
        anyhow::Ok(())
    };
    let mut ended = tokio::select! {
        biased;
        () = stopped => Ok(()),
        ended = all => ended,
    };
    for system in &plan.systems {
        ended = ended.and(system.down().await);
    }
    ended.map(|()| runs)
}

async fn one(
    plan: &Plan,
    system: &Arc<dyn System>,
    number: u32,
    told: Told<'_>,
) -> Result<ApplicationRun> {
    let (id, experiment) = (system.id(), &plan.experiment);
    let logs = plan.folder.logs(&id, number)?;
    told(Moment::Starts { system: system.name() });
    let say = |what: &str| told(Moment::Told { system: &id, repeat: number, what });
    let observed = Repeat::new(system, experiment, number, &logs, &say).run().await;
    plan.folder.keep_application_history(&id, number, &observed.history)?;
    let records = application::check(&observed.history);
    let verdict = if observed.failures.is_empty() { records.judgement() } else { Judgement::Fail };
    if verdict != Judgement::Pass && system.servers().is_ok() {
        plan.folder.keep_logs(number, system.as_ref(), &Marks::default())?;
    }
    let first_us = observed.faults.first().map_or(0, |it| it.at_us);
    let seconds = |at_us: u64| at_us.saturating_sub(first_us) as f64 / 1e6;
    Ok(ApplicationRun {
        system_id: id,
        name: system.name(),
        repeat: number,
        verdict,
        reasons: [observed.failures, records.reasons()].concat(),
        records,
        faults: observed.faults.iter().map(|it| super::repeat::broken(it, &seconds)).collect(),
        timeouts: system.timeouts(),
        regions: experiment.topology.describe(&system.server_ids()),
        logs,
    })
}
