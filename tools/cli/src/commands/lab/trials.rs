//! Runs the trials of `janus lab test`: side by side and with two instances, as far as the
//! application allows it.
//!
//! The first run proves that the application starts alone. So if it does not reach the fault of a
//! trial, its copies are in each other's way, and the trials begin again in the next arrangement. The
//! first timeout is put down to a busy machine instead.

use std::cell::Cell;
use std::path::Path;
use std::sync::Mutex;

use anyhow::{Context, Result};
use application_history::{FindingKind, Occasion};
use futures::{StreamExt, stream};
use history::VerdictKind;
use lab::experiment::{Instances, Trial, TrialOptions, choose_trials};
use lab::report::{Caveat, Report};
use lab::run::results::ApplicationResult;
use lab::run::{HostInfo, ProgressEvent, RunPlan, STEADY};
use tokio::sync::{Semaphore, watch};
use util::UsageError;
use util::locks::lock;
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
const STARTS_PER_CORE: usize = 2;

/// A trial, with its report once it has run.
type Chosen = (Trial, Option<Report>);

pub(super) struct TrialRunner<'a> {
    pub run: &'a Run,
    pub mode: ModeSelection,
    pub options: TrialOptions,
    pub directory: &'a Path,
    pub output: &'a Output,
}

#[derive(Clone, Copy)]
struct Arrangement {
    is_twice: bool,
    jobs: usize,
    /// How many trials may be starting at a time.
    starts: usize,
}

impl TrialRunner<'_> {
    /// Also returns what the application has not allowed.
    pub(super) async fn run_all(
        &mut self,
        is_twice: bool,
        jobs: Option<usize>,
    ) -> Result<(Vec<Chosen>, Vec<Caveat>)> {
        let mut interrupts = ShutdownSignals::new()?;
        let (first, report) = self.watch(&mut interrupts).await?;
        let Some((run, seen)) =
            report.runs.first().and_then(|it| Some((it, it.application.as_ref()?)))
        else {
            return Ok((vec![(first, Some(report))], Vec::new()));
        };
        let startup_s = (report.seconds / report.runs.len() as u64) as f64 - run.cost.seconds;
        let mut trials = Vec::from_iter(
            choose_trials(&first, &seen.topics, startup_s, &self.options)
                .into_iter()
                .map(|it| (it, None)),
        );
        let has_port = self.run.set.iter().any(|it| it.0 == "application.port" && it.1 != "0");
        let host = HostInfo::current();
        let mut why_once = has_port.then(|| "it needs application.port".to_owned());
        let mut why_in_turn = why_once.clone();
        if jobs.is_none() && self.options.verify.is_some() && !has_own_files(&seen.logs) {
            why_in_turn = Some("application.verify checks something outside JANUS_LAB_DIR".into());
        }
        let jobs = jobs
            .unwrap_or((JOBS_PER_CORE * host.cores).min((host.memory_mb / JOB_MB) as usize).max(1));
        let jobs = if why_in_turn.is_some() { 1 } else { jobs };
        let wants_two =
            |trials: &[Chosen]| trials.iter().any(|it| it.0.instances != Instances::One);
        let can_run_twice = is_twice && why_once.is_none() && wants_two(&trials);
        let mut arrangements = vec![(true, jobs), (false, jobs), (true, 1), (false, 1)];
        arrangements.truncate(if jobs == 1 { 2 } else { 4 });
        arrangements.retain(|it| (can_run_twice || !it.0) && !is_hopeless(&report));
        let (mut restrictions, mut starts) = (Vec::new(), STARTS_PER_CORE * host.cores);
        while let Some(&(is_twice, jobs)) = arrangements.first() {
            let once = why_once.as_ref().filter(|_| !is_twice && wants_two(&trials));
            let once = once.map(|it| {
                self.restrict("A second instance", "cannot run twice, so one instance runs", it)
            });
            let in_turn = why_in_turn.as_ref().filter(|_| jobs == 1);
            let in_turn = in_turn.map(|it| {
                self.restrict(
                    "Trials side by side",
                    "cannot run beside itself, so trials run in turn",
                    it,
                )
            });
            restrictions = Vec::from_iter(once.into_iter().chain(in_turn));
            let (arrangement, has_next) =
                (Arrangement { is_twice, jobs, starts }, arrangements.len() > 1);
            match self.run_pending(&mut trials, arrangement, has_next, &mut interrupts).await? {
                None => {
                    trials.retain(|it| {
                        is_twice || it.1.is_some() || it.0.instances != Instances::Two
                    });
                    break;
                }
                Some(clash) if clash.ends_with("timeout_s)") && starts.min(jobs) > 1 => {
                    self.output.note(format!("{clash}; starting one trial at a time"));
                    starts = 1;
                }
                Some(clash) => {
                    let has_run_twice = is_twice
                        && trials
                            .iter()
                            .any(|it| it.1.is_some() && it.0.instances != Instances::One);
                    *if is_twice && !has_run_twice { &mut why_once } else { &mut why_in_turn } =
                        Some(clash);
                    arrangements.remove(0);
                    if has_run_twice {
                        arrangements = vec![(true, 1)];
                    }
                }
            }
        }
        trials.insert(0, (first, Some(report)));
        Ok((trials, restrictions))
    }

    /// The run without faults. It is repeated if it cannot serve as the trials' reference.
    async fn watch(&mut self, interrupts: &mut ShutdownSignals) -> Result<(Trial, Report)> {
        let (mut trial, mut note) =
            (Trial::without_faults(), "watching the application without faults");
        loop {
            self.output.note(note);
            let report =
                run_and_write_report(&self.prepare(&trial, false)?, interrupts, self.output)
                    .await?;
            let is_first = trial == Trial::without_faults() && !report.interrupted;
            let longer = applications(&report).find_map(|it| Trial::longer_watch(&it.topics));
            let has_choked =
                applications(&report).any(|it| it.consumed > 0 && it.faults.is_empty());
            if is_first && has_choked && self.options.tokens && self.options.input.is_some() {
                self.options.tokens = false;
                note = "it may reject the tokens; watching again, with the inputs as written and numbered from 0";
            } else if let Some(longer) = longer.filter(|_| is_first && !is_hopeless(&report)) {
                (trial, note) = (longer, "watching for longer, to learn which inputs get outputs");
            } else {
                return Ok((trial, report));
            }
            self.discard(&trial)?;
        }
    }

    fn restrict(&self, what: &str, consequence: &str, reason: &str) -> Caveat {
        let why = format!("application {consequence}: {reason}");
        self.output.note(format!("the {why}"));
        Caveat { what: what.into(), why: format!("The {why}") }
    }

    fn prepare(&self, trial: &Trial, is_twice: bool) -> Result<RunPlan> {
        let (name, text) = (trial.name.clone(), trial.experiment_text(&self.options, is_twice));
        // The directory may be discarded, so it must have nothing of the user's.
        let directory = self.directory.join(&name);
        if directory.read_dir().is_ok_and(|mut it| it.next().is_some()) {
            let reason =
                format!("{} already exists; choose a different --out", directory.display());
            return Err(UsageError::new(reason).into());
        }
        let source = ExperimentSource { file: Some(name.clone()), name, text };
        let experiment = self.run.parse_experiment(&source, &self.run.set)?;
        self.run.confirm_and_prepare_run(experiment, &source, self.mode, &directory)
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
        Arrangement { is_twice, jobs, starts }: Arrangement,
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
        let (count, starts) = (pending.len(), &Semaphore::new(starts));
        self.output.note(format!(
            "running {}, {} at a time",
            plain_count_with_noun(count, "trial"),
            jobs.min(count)
        ));
        let (cancel, is_closed) = (&watch::Sender::new(false), &Cell::new(false));
        let cancelled = || async { drop(cancel.subscribe().wait_for(|it| *it).await) };
        let runs = stream::iter(pending).map(|chosen| async move {
            let start = Mutex::new(Some(starts.acquire().await?));
            let on_progress = |event: ProgressEvent<'_>| {
                lock(&start)
                    .take_if(|_| matches!(event, ProgressEvent::Message { what: STEADY, .. }));
            };
            if is_closed.get() || *cancel.borrow() {
                return Ok(None);
            }
            let plan = self.prepare(&chosen.0, is_twice)?;
            let results = lab::run::run(&plan, &on_progress, cancelled()).await?;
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
    let findings = applications(report)
        .flat_map(|it| &it.findings)
        .map(|it| format!("{} ({})", it.summary(), it.topic));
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
