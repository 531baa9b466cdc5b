//! The summary table of `janus lab run campaigns`: how often each fault was run, and the results.

use std::fmt::Write;

use history::VerdictKind;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use util::text;
use util::words::plain_count_with_noun;

use super::data::{RepeatSummary, Report, SystemReport, max_or_zero, median};

/// The maximum number of failed or inconclusive repeats that the summary lists individually.
const TOLD_MAX: usize = 50;

/// The accumulated results of running one fault experiment many times.
pub struct Campaign {
    /// The report on the repeats completed so far.
    pub report: Report,
    /// The planned number of repeats in each metadata mode (raft and ZooKeeper).
    pub planned: u32,
}

impl Report {
    /// The number of repeats that every system under test has completed.
    pub fn completed_repeats(&self) -> usize {
        let of = |system: &SystemReport| self.runs.iter().filter(|run| run.ran_on(system)).count();
        self.systems.iter().map(of).min().unwrap_or(0)
    }
}

/// Renders the summary as a Markdown table, followed by the repeats that did not pass.
pub fn campaigns_table(campaigns: &[Campaign]) -> String {
    let runs = || campaigns.iter().flat_map(|it| &it.report.runs);
    let passed = runs().filter(|run| run.verdict == VerdictKind::Pass).count();
    let acknowledged: u64 = runs().map(|run| run.acknowledged).sum();
    let mut text = format!(
        "# Campaigns\n\nA campaign runs consecutive fault injection cycles on one cluster. Each \
         cycle applies a workload, injects a fault, waits for recovery and verifies all records. \
         Continue a run with `janus lab run campaigns --resume`. See `docs/lab/experiments.md` \
         for details.\n\n{}, {passed} passed, {} acknowledged. ",
        plain_count_with_noun(runs().count(), "cycle"),
        plain_count_with_noun(acknowledged, "record")
    );
    if let Some(Campaign { report, .. }) = campaigns.iter().max_by_key(|it| it.report.ended_ms) {
        let ended = Timestamp::from_millisecond(report.ended_ms).unwrap_or_default();
        let ended = ended.to_zoned_datetime(TimeZone::system()).strftime("%-d %B %Y, %H:%M");
        let of_janus = |run: &&RepeatSummary| run.mode.is_some();
        let last = report.runs.iter().rfind(of_janus).map(|run| &run.build);
        let earlier = runs().filter(of_janus).filter(|run| Some(&run.build) != last).count();
        let _ = writeln!(
            text,
            "Last cycle: {ended}, on {}. Cycles run with earlier builds: {earlier}.",
            report.host
        );
    }
    text += "\n| experiment | system | cycles | passed | acknowledged | lost | duplicated | \
             reordered | divergent replicas | write gap, median | worst | admin gap, median | \
             worst |\n|---|---|---:|---:|---:|---:|---:|---:|---:|---:|---:|---:|---:|\n";
    for Campaign { report, planned } in campaigns {
        for system in &report.systems {
            let runs = || report.runs.iter().filter(|run| run.ran_on(system));
            let passed = runs().filter(|run| run.verdict == VerdictKind::Pass).count();
            let (checks, count) = (&system.checks, runs().count());
            let show = |field: &str, count| {
                system.unobserved.format_count(field, count, |it| it.to_string())
            };
            let _ = writeln!(
                text,
                "| {} | {} | {count} of {planned} | {passed} | {} | {} | {} | {} | {} | {} | {} |",
                report.about,
                system.id,
                show("acknowledged", system.acknowledged),
                show("lost", checks.lost),
                show("duplicated", checks.duplicated),
                show("reordered", checks.reordered),
                show("replicas_differ", checks.replicas_differ),
                median_and_max_cells(&system.write_gap_ms),
                median_and_max_cells(&system.admin_gap_ms),
            );
        }
    }
    let named = campaigns.iter().flat_map(|it| it.report.runs.iter().map(|run| (&it.report, run)));
    let open: Vec<(&Report, &RepeatSummary)> =
        named.filter(|(_, run)| run.verdict != VerdictKind::Pass).collect();
    if !open.is_empty() {
        text += "\n## Failed and inconclusive cycles\n\n";
    }
    for (report, run) in open.iter().take(TOLD_MAX) {
        let system = &run.system_id;
        let (name, repeat, verdict) = (&report.experiment, run.repeat, run.verdict);
        let reasons = text::escape(&run.reasons.join("; ")).replace('<', "&lt;");
        let _ = writeln!(text, "- {name}, {system}, repeat {repeat}: {verdict}: {reasons}");
    }
    if open.len() > TOLD_MAX {
        let _ = writeln!(text, "- and {} more", open.len() - TOLD_MAX);
    }
    text
}

/// Formats the median and the maximum as two Markdown table cells.
fn median_and_max_cells(values: &[f64]) -> String {
    match median(values) {
        Some(middle) => format!("{middle:.0} ms | {:.0} ms", max_or_zero(values)),
        None => "- | -".into(),
    }
}
