//! Runs an experiment with the user's application in place of the lab's workload.
//!
//! Each repeat gets a new cluster, because the application chooses its own topics and groups.

mod clients;
mod repeat;

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Result;
use application_history::Verdict;
use history::VerdictKind;
use repeat::ApplicationRunner;
use serde::Serialize;

use super::cycle::FaultSummary;
use super::folder::OutputFilePositions;
use super::{ProgressCallback, ProgressEvent, RunPlan};
use crate::system::{DetectionTimeout, SystemUnderTest};

/// The result of one repeat with a user's application. The field names are stable, because scripts
/// read them.
#[derive(Debug, Clone, Serialize)]
pub struct ApplicationResult {
    /// The system's id, such as `raft`.
    pub system_id: String,
    /// The system's display name.
    pub name: String,
    /// Starts at 1.
    pub repeat: u32,
    /// The overall result (pass, fail or unknown). It combines the record checks, whether the
    /// faults took effect, the application's exit status, and the result of the `verify` command.
    pub verdict: VerdictKind,
    /// The reasons why this repeat did not pass.
    pub reasons: Vec<String>,
    /// The checker's findings on the produced and consumed records.
    #[serde(flatten)]
    pub records: Verdict,
    /// The injected faults.
    pub faults: Vec<FaultSummary>,
    /// The cluster's failure detection timeouts.
    pub timeouts: Vec<DetectionTimeout>,
    /// One description per simulated region: its servers, and its one-way latency to each other
    /// region.
    pub regions: Vec<String>,
    /// The directory with the output of the application.
    pub logs: PathBuf,
}

/// Runs the experiment's repeats with the user's application, and ends early if the future
/// `stopped` completes. Stops every process that it started.
pub async fn run(
    plan: &RunPlan,
    on_progress: ProgressCallback<'_>,
    stopped: impl Future<Output = ()>,
) -> Result<Vec<ApplicationResult>> {
    let mut runs = Vec::new();
    let all = async {
        for number in &plan.repeats {
            for system in &plan.systems {
                let run = run_repeat(plan, system, *number, on_progress).await?;
                on_progress(ProgressEvent::ApplicationRepeatFinished(&run));
                // Skip the remaining repeats if the application did not start, because they would
                // fail the same way.
                let has_started = !run.faults.is_empty();
                runs.push(run);
                system.tear_down().await?;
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
        ended = ended.and(system.tear_down().await);
    }
    ended.map(|()| runs)
}

async fn run_repeat(
    plan: &RunPlan,
    system: &Arc<dyn SystemUnderTest>,
    number: u32,
    on_progress: ProgressCallback<'_>,
) -> Result<ApplicationResult> {
    let (id, experiment) = (system.id(), &plan.experiment);
    let logs = plan.folder.create_log_directory(&id, number)?;
    on_progress(ProgressEvent::ClusterStarting { system: system.name() });
    let say =
        |what: &str| on_progress(ProgressEvent::Message { system: &id, repeat: number, what });
    let observed = ApplicationRunner::new(system, experiment, number, &logs, &say).run().await;
    plan.folder.save_application_history(&id, number, &observed.history)?;
    let records = application_history::check(&observed.history);
    let verdict = if observed.failures.is_empty() { records.kind() } else { VerdictKind::Fail };
    if verdict != VerdictKind::Pass && system.servers_with_pids().is_ok() {
        plan.folder.save_server_logs(number, system.as_ref(), &OutputFilePositions::default())?;
    }
    let first_us = observed.faults.first().map_or(0, |it| it.at_us);
    let seconds = |at_us: u64| at_us.saturating_sub(first_us) as f64 / 1e6;
    Ok(ApplicationResult {
        system_id: id,
        name: system.name(),
        repeat: number,
        verdict,
        reasons: [observed.failures, records.reasons()].concat(),
        records,
        faults: observed
            .faults
            .iter()
            .map(|it| super::repeat::summarize_fault(it, &seconds))
            .collect(),
        timeouts: system.timeouts(),
        regions: experiment.topology.describe(&system.server_ids()),
        logs,
    })
}
