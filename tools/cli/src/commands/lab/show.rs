//! Prints the progress and the result of an experiment, and sets the exit status from the result
//! (pass, fail or unknown).

use anyhow::{Result, anyhow};
use history::VerdictKind;
use indicatif::ProgressBar;
use lab::report::{RepeatSummary, Report, SystemReport, max_or_zero, median};
use lab::run::{ProgressEvent, RunPlan};
use util::text;
use util::words::plain_count_with_noun;

use super::application;
use crate::Inconclusive;
use crate::commands::up::ShutdownSignals;
use crate::output::{Output, Table};

/// Runs an experiment and prints its progress. Ctrl-C stops it gracefully. Consecutive runs share
/// `interrupts`, so that a signal between two runs is not lost.
pub(super) async fn run_and_write_report(
    plan: &RunPlan,
    interrupts: &mut ShutdownSignals,
    output: &Output,
) -> Result<Report> {
    let title = format!("{}: {}", plan.experiment.name, plan.experiment.about);
    let bar = output.start_spinner(text::escape(&title));
    let count = plan.repeats.len();
    let on_progress = |moment: ProgressEvent<'_>| show_progress(&bar, output, count, &moment);
    let results = lab::run::run(plan, &on_progress, interrupts.next()).await;
    bar.finish_and_clear();
    let results = results?;
    for (system, reason) in &results.left_out {
        output.note(format!("{system} cannot run this experiment: {reason}"));
    }
    if results.interrupted {
        output
            .note("interrupted; the servers that the lab started were stopped, and the report contains partial results");
    }
    lab::report::write(plan, &results)
}

/// Shows progress in one line, and prints each finished step above it.
fn show_progress(bar: &ProgressBar, output: &Output, count: usize, moment: &ProgressEvent<'_>) {
    let set_message = |line: String| bar.set_message(text::escape(&line).into_owned());
    match moment {
        ProgressEvent::ClusterStarting { system } => set_message(format!("starting {system}")),
        ProgressEvent::Message { system, repeat, what } => {
            set_message(format!("{system} {repeat}/{count}: {what}"))
        }
        ProgressEvent::RepeatFinished(cycle) => {
            let what = match cycle.reasons.as_slice() {
                [] if cycle.acknowledged == 0
                    && let Some(it) = &cycle.application =>
                {
                    format!(
                        "read gap {:.0} ms, {} consumed",
                        cycle.gaps.read_ms,
                        plain_count_with_noun(it.consumed, "record")
                    )
                }
                [] => format!(
                    "write gap {:.0} ms, {} acknowledged",
                    cycle.gaps.write_ms,
                    plain_count_with_noun(cycle.acknowledged, "record")
                ),
                reasons => reasons.join("; "),
            };
            let line =
                format!("{} {}/{count} {}: {what}", cycle.system, cycle.repeat, cycle.verdict);
            bar.suspend(|| output.note(line));
        }
    }
}

/// Prints an experiment's report. Returns an error, and so a nonzero exit status, unless the
/// experiment passed.
pub(super) fn print_report_and_require_pass(report: &Report, output: &Output) -> Result<()> {
    let table = if report.runs.iter().all(|it| it.application.is_some()) && report.has_application()
    {
        application::table
    } else {
        table
    };
    output.print_json_or_table(report, || table(report))?;
    output.note(format!("report written to {}", report.report.display()));
    if let (VerdictKind::Unknown, [system, ..]) = (report.verdict, report.left_out.as_slice()) {
        return Err(Inconclusive(format!("{} was not tested: {}", system.what, system.why)).into());
    }
    verdict_to_result(report.verdict, &report.runs)
}

/// Converts an experiment's overall result (pass, fail or unknown) into the command's result. An
/// error gives the reasons from the runs that had this result.
pub(super) fn verdict_to_result<'a>(
    verdict: VerdictKind,
    runs: impl IntoIterator<Item = &'a RepeatSummary>,
) -> Result<()> {
    let deciding = runs.into_iter().filter(|run| run.verdict == verdict);
    verdict_to_result_with_reasons(
        verdict,
        &deciding.flat_map(|run| run.reasons.clone()).collect::<Vec<_>>(),
    )
}

pub(super) fn verdict_to_result_with_reasons(
    verdict: VerdictKind,
    reasons: &[String],
) -> Result<()> {
    let why = match reasons {
        [] => "not all repeats were run".to_owned(),
        [first] => first.clone(),
        [first, rest @ ..] => format!("{first}; and {} more", rest.len()),
    };
    match verdict {
        VerdictKind::Pass => Ok(()),
        VerdictKind::Fail => Err(anyhow!("verification failed: {why}")),
        VerdictKind::Unknown => {
            Err(Inconclusive(format!("verification was inconclusive: {why}")).into())
        }
    }
}

fn table(report: &Report) -> Table {
    let mut table = Table::new([
        "system",
        "repeats",
        "acknowledged",
        "lost",
        "duplicated",
        "reordered",
        "write gap",
        "read gap",
        "admin gap",
        "group gap",
    ]);
    table.set_title(format!("{}: {}", report.about, report.verdict));
    for system in &report.systems {
        let SystemReport { checks, unobserved, .. } = system;
        let count = |field: &str, count| unobserved.format_count(field, count, |it| it.to_string());
        let gap = |values: &[f64]| match median(values) {
            Some(middle) => format!("{middle:.0} ms (worst {:.0})", max_or_zero(values)),
            None => "-".into(),
        };
        table.add_row([
            system.name.clone(),
            report.runs.iter().filter(|run| run.ran_on(system)).count().to_string(),
            count("acknowledged", system.acknowledged),
            count("lost", checks.lost),
            count("duplicated", checks.duplicated),
            count("reordered", checks.reordered),
            gap(&system.write_gap_ms),
            gap(&system.read_gap_ms),
            gap(&system.admin_gap_ms),
            gap(&system.group_gap_ms),
        ]);
    }
    let phases = report.systems.iter().filter_map(|system| {
        let median = system.median.as_ref()?;
        let known = median.critical_path.as_ref()?.phases_ms.iter().filter(|(_, ms)| **ms >= 0.5);
        let known =
            known.map(|(phase, ms)| format!("{} {ms:.0} ms", phase.name_and_explanation().0));
        let known = known.collect::<Vec<_>>().join(", ").to_lowercase();
        let repeat = median.repeat;
        (!known.is_empty()).then(|| format!("{}, repeat {repeat}: {known}", system.name))
    });
    let left_out = report.not_shown.iter().map(|it| format!("{}: {}", it.what, it.why));
    let unequal: Vec<&str> = report.differences.iter().map(|it| it.condition.as_str()).collect();
    let unequal =
        (!unequal.is_empty()).then(|| format!("Conditions that differ: {}", unequal.join(", ")));
    table.set_footer(phases.chain(unequal).chain(left_out).collect::<Vec<_>>().join("\n"));
    table
}
