//! Runs the trials of `janus lab test`: side by side and with two instances, as far as the
//! application allows it.
//!
//! The first run proves that the application starts alone. So if it does not reach the fault of a
//! trial, its copies are in each other's way, and the trials begin again in the next arrangement.

use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use application_history::{FindingKind, Occasion};
use futures::{StreamExt, stream};
use history::VerdictKind;
use lab::experiment::{Instances, Trial, TrialOptions, choose_trials};
use lab::report::{Caveat, Report};
use lab::run::cycle::ApplicationResult;
use lab::run::{HostInfo, RunPlan};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use util::words::plain_count_with_noun;

use super::show::run_and_write_report;
use super::{ExperimentSource, ModeSelection, Run};
use crate::commands::up::ShutdownSignals;
use crate::output::Output;

/// Trials mostly wait.
const JOBS_PER_CORE: usize = 10;
/// The memory of a trial with two instances on the JVM.
const JOB_MB: u64 = 700;
/// How many trials per core are starting at a time, which is when they need the CPU.
const STARTS_PER_CORE: f64 = 2.0;

/// A trial, with its report once it has run.
type Chosen = (Trial, Option<Report>);

pub(super) struct TrialRunner<'a> {
    pub run: &'a Run,
    pub mode: ModeSelection,
    pub options: &'a TrialOptions,
    pub directory: &'a Path,
    pub output: &'a Output,
}

#[derive(Clone, Copy)]
struct Arrangement {
    is_twice: bool,
    jobs: usize,
    /// The time between the starts of two trials.
    stagger: Duration,
}

impl TrialRunner<'_> {
    /// Also returns what the application has not allowed.
    pub(super) async fn run_all(
        &self,
        is_twice: bool,
        jobs: Option<usize>,
    ) -> Result<(Vec<Chosen>, Vec<Caveat>)> {
        let (mut first, mut interrupts) = (Trial::without_faults(), ShutdownSignals::new()?);
        let plan = self.prepare(&first, false)?;
        self.output.note("watching the application without faults");
        let mut report = run_and_write_report(&plan, &mut interrupts, self.output).await?;
        let longer = applications(&report).find_map(|it| Trial::longer_watch(&it.topics));
        if let Some(longer) = longer.filter(|_| !is_hopeless(&report)) {
            self.output.note("watching for longer, to learn which inputs get outputs");
            self.discard(&std::mem::replace(&mut first, longer))?;
            report =
                run_and_write_report(&self.prepare(&first, false)?, &mut interrupts, self.output)
                    .await?;
        }
        let Some((run, seen)) =
            report.runs.first().and_then(|it| Some((it, it.application.as_ref()?)))
        else {
            return Ok((vec![(first, Some(report))], Vec::new()));
        };
        let startup_s = (report.seconds / report.runs.len() as u64) as f64 - run.cost.seconds;
        let mut trials = Vec::from_iter(
            choose_trials(&first, &seen.topics, startup_s, self.options)
                .into_iter()
                .map(|it| (it, None)),
        );
        let (host, has_port) = (HostInfo::current(), plan.experiment.application.port != 0);
        let mut why_once = has_port.then(|| "it needs application.port".to_owned());
        why_once = why_once.or((!is_twice).then(|| "--instances is 1".into()));
        let mut why_in_turn = has_port.then(|| "it needs application.port".to_owned());
        if jobs.is_none() && self.options.has_verify && !has_own_files(&seen.logs) {
            why_in_turn = Some("application.verify checks something outside JANUS_LAB_DIR".into());
        }
        let jobs = jobs
            .unwrap_or((JOBS_PER_CORE * host.cores).min((host.memory_mb / JOB_MB) as usize).max(1));
        let jobs = if why_in_turn.is_some() { 1 } else { jobs };
        let stagger =
            Duration::from_secs_f64(startup_s.max(0.0) / STARTS_PER_CORE / host.cores as f64);
        let can_run_twice =
            why_once.is_none() && trials.iter().any(|it| it.0.instances != Instances::One);
        let mut arrangements = vec![(true, jobs), (false, jobs), (true, 1), (false, 1)];
        arrangements.truncate(if jobs == 1 { 2 } else { 4 });
        arrangements.retain(|it| (can_run_twice || !it.0) && !is_hopeless(&report));
        let mut restrictions = Vec::new();
        for (index, &(is_twice, own_jobs)) in arrangements.iter().enumerate() {
            let arrangement = Arrangement { is_twice, jobs: own_jobs, stagger };
            restrictions.clear();
            if !is_twice && trials.iter().any(|it| it.0.instances != Instances::One) {
                restrictions.push(self.restrict(
                    "A second instance",
                    "cannot run twice, so one instance runs",
                    &why_once,
                ));
            }
            if own_jobs == 1 && why_in_turn.is_some() {
                restrictions.push(self.restrict(
                    "Trials side by side",
                    "cannot run beside itself, so trials run in turn",
                    &why_in_turn,
                ));
            }
            let has_next = index + 1 < arrangements.len();
            let Some(clash) =
                self.run_pending(&mut trials, arrangement, has_next, &mut interrupts).await?
            else {
                trials.retain(|it| is_twice || it.1.is_some() || it.0.instances != Instances::Two);
                break;
            };
            *if is_twice { &mut why_once } else { &mut why_in_turn } = Some(clash);
        }
        trials.insert(0, (first, Some(report)));
        Ok((trials, restrictions))
    }

    fn restrict(&self, what: &str, consequence: &str, reason: &Option<String>) -> Caveat {
        let why = format!("application {consequence}: {}", reason.as_deref().unwrap_or_default());
        self.output.note(format!("the {why}"));
        Caveat { what: what.into(), why: format!("The {why}") }
    }

    fn prepare(&self, trial: &Trial, is_twice: bool) -> Result<RunPlan> {
        let (name, text) = (trial.name.clone(), trial.experiment_text(self.options, is_twice));
        let source = ExperimentSource { file: Some(name.clone()), name, text };
        let experiment = self.run.parse_experiment(&source, &self.run.set)?;
        self.run.confirm_and_prepare_run(
            experiment,
            &source,
            self.mode,
            &self.directory.join(&trial.name),
        )
    }

    fn discard(&self, trial: &Trial) -> Result<()> {
        let directory = self.directory.join(&trial.name);
        std::fs::remove_dir_all(&directory)
            .with_context(|| format!("cannot remove {}", directory.display()))
    }

    /// Runs the trials that have no report. If `has_next`, gives up as soon as the application does
    /// not reach a fault, and returns why.
    async fn run_pending(
        &self,
        trials: &mut [Chosen],
        Arrangement { is_twice, jobs, stagger }: Arrangement,
        has_next: bool,
        interrupts: &mut ShutdownSignals,
    ) -> Result<Option<String>> {
        let mut pending = Vec::from_iter(
            trials
                .iter_mut()
                .filter(|it| it.1.is_none() && (is_twice || it.0.instances != Instances::Two)),
        );
        // Side by side, the longest trials go first.
        if jobs > 1 {
            pending.reverse();
        }
        let (count, begin) = (pending.len(), Instant::now());
        self.output.note(format!(
            "running {}, {} at a time",
            plain_count_with_noun(count, "trial"),
            jobs.min(count)
        ));
        let (cancel, is_closed) = (&watch::Sender::new(false), &Cell::new(false));
        let cancelled = || async { drop(cancel.subscribe().wait_for(|it| *it).await) };
        let runs = stream::iter((0..).zip(pending)).map(|(index, chosen)| async move {
            tokio::select! { () = sleep_until(begin + stagger * index) => {}, () = cancelled() => {} }
            if is_closed.get() || *cancel.borrow() {
                return Ok(None);
            }
            let plan = self.prepare(&chosen.0, is_twice)?;
            let results = lab::run::run(&plan, &|_| {}, cancelled()).await?;
            anyhow::Ok(Some((chosen, lab::report::write(&plan, &results)?)))
        });
        let (mut runs, mut clash, mut error) = (runs.buffer_unordered(jobs), None, None);
        loop {
            let finished = tokio::select! {
                () = interrupts.next() => Ok(None),
                finished = runs.next() => match finished { Some(it) => it, None => break },
            };
            // Each trial must stop its servers before the command ends.
            if let Some(((trial, slot), report)) =
                finished.map_err(|it| error.get_or_insert(it)).ok().flatten()
            {
                let unstarted = applications(&report).find(|it| it.faults.is_empty() && has_next);
                if unstarted.is_some() || report.interrupted && clash.is_some() {
                    let reason =
                        unstarted.and_then(|it| it.incomplete.first()?.split("; see ").next());
                    clash.get_or_insert_with(|| reason.unwrap_or_default().to_owned());
                    error = error.or(self.discard(trial).err());
                } else {
                    self.output.note(describe(trial, &report));
                    is_closed.set(is_closed.get() || has_stopped(&report));
                    *slot = Some(report);
                }
            }
            cancel.send_replace(interrupts.has_arrived() || clash.is_some() || error.is_some());
        }
        error.map_or(Ok(clash.filter(|_| !interrupts.has_arrived())), Err)
    }
}

/// Whether the application keeps its state in the directory of its trial.
fn has_own_files(directory: &Path) -> bool {
    let mut files = directory.read_dir().into_iter().flatten().flatten();
    files.any(|it| {
        ["application.log", "verify.log", "inputs"].iter().all(|name| it.file_name() != *name)
    })
}

fn applications(report: &Report) -> impl Iterator<Item = &ApplicationResult> {
    report.runs.iter().filter_map(|it| it.application.as_ref())
}

fn describe(trial: &Trial, report: &Report) -> String {
    let findings = applications(report).flat_map(|it| &it.findings).map(|it| it.summary());
    let verify = applications(report)
        .any(|it| it.verified == Some(false))
        .then(|| "the verify command failed".into());
    let exits: usize = applications(report).map(|it| it.exits).sum();
    let exits =
        (exits > 0).then(|| format!("restarted after {}", plain_count_with_noun(exits, "exit")));
    let details = findings
        .chain(verify)
        .chain(exits)
        .chain(applications(report).flat_map(|it| it.incomplete.clone()));
    format!(
        "when {}: {}{}",
        trial.event,
        report.verdict,
        String::from_iter(details.map(|it| format!("; {it}")))
    )
}

/// Whether the application stops at a fault, so that further trials could only wait for that again.
fn has_stopped(report: &Report) -> bool {
    applications(report)
        .flat_map(|it| &it.findings)
        .any(|it| it.kind == FindingKind::Stopped && !it.allowed)
        && applications(report).all(|it| it.incomplete.is_empty())
}

/// Whether the application cannot be checked even without a fault.
fn is_hopeless(report: &Report) -> bool {
    let mut findings = applications(report).flat_map(|it| &it.findings);
    report.interrupted
        || report.verdict == VerdictKind::Unknown
        || has_stopped(report)
        || applications(report).any(|it| !it.incomplete.is_empty())
        || findings.any(|it| {
            it.kind == FindingKind::Unprocessed && !it.allowed && it.occasion != Some(Occasion::End)
        })
}
