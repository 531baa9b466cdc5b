//! The table of campaigns: many faults of every kind, how many cycles ran, and what came of them.

use std::fmt::Write;

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::data::{Report, Run, SystemReport, median, worst};
use crate::history::Judgement;

/// Repeats that did not pass are named, up to so many.
const TOLD_MAX: usize = 50;

/// One kind of fault, as often as it has happened so far.
pub struct Campaign {
    /// What came of it.
    pub report: Report,
    /// How often it is to happen in each mode.
    pub planned: u32,
}

impl Report {
    /// How many repeats every system has done at least.
    pub fn repeats(&self) -> usize {
        let of = |system: &SystemReport| self.runs.iter().filter(|run| run.is_of(system)).count();
        self.systems.iter().map(of).min().unwrap_or(0)
    }
}

/// The table as Markdown, with what did not pass below it.
pub fn campaigns_table(campaigns: &[Campaign]) -> String {
    let runs = || campaigns.iter().flat_map(|it| &it.report.runs);
    let passed = runs().filter(|run| run.verdict == Judgement::Pass).count();
    let acknowledged: u64 = runs().map(|run| run.acknowledged).sum();
    let mut text = format!(
        "# Campaigns\n\n\
         Faults on purpose, one cycle after the other in one life of a cluster: load, fault, health, everything read \
         back, judged. `janus lab run campaigns --resume` goes on; `docs/lab/experiments.md` explains.\n\n\
         {} cycles, {passed} passed, {acknowledged} records acknowledged. ",
        runs().count()
    );
    if let Some(Campaign { report, .. }) = campaigns.iter().max_by_key(|it| it.report.ended_ms) {
        let ended = Timestamp::from_millisecond(report.ended_ms).unwrap_or_default();
        let ended = ended.to_zoned(TimeZone::system()).strftime("%-d %B %Y, %H:%M");
        let of_janus = |run: &&Run| run.mode.is_some();
        let last = report.runs.iter().rfind(of_janus).map(|run| &run.build);
        let earlier = runs().filter(of_janus).filter(|run| Some(&run.build) != last).count();
        let _ = writeln!(
            text,
            "Last cycle: {ended}, on {}; {earlier} were run with earlier builds.",
            report.host
        );
    }
    text += "\n| what happens | system | cycles | passed | acknowledged | lost | duplicated | reordered | replicas \
             differ | write gap, median | worst | admin gap, median | worst |\n\
             |---|---|---:|---:|---:|---:|---:|---:|---:|---:|---:|---:|---:|\n";
    for Campaign { report, planned } in campaigns {
        for system in &report.systems {
            let runs = || report.runs.iter().filter(|run| run.is_of(system));
            let passed = runs().filter(|run| run.verdict == Judgement::Pass).count();
            let (checks, count) = (&system.checks, runs().count());
            let _ = writeln!(
                text,
                "| {} | {} | {count} of {planned} | {passed} | {} | {} | {} | {} | {} | {} | {} |",
                report.about,
                system.id,
                system.acknowledged,
                checks.lost,
                checks.duplicated,
                checks.reordered,
                checks.replicas_differ,
                gap(&system.write_gap_ms),
                gap(&system.admin_gap_ms),
            );
        }
    }
    let named = campaigns.iter().flat_map(|it| it.report.runs.iter().map(|run| (&it.report, run)));
    let open: Vec<(&Report, &Run)> =
        named.filter(|(_, run)| run.verdict != Judgement::Pass).collect();
    if !open.is_empty() {
        text += "\n## What did not pass\n\n";
    }
    for (report, run) in open.iter().take(TOLD_MAX) {
        let system = &run.system_id;
        let (name, repeat, verdict) = (&report.experiment, run.repeat, run.verdict);
        let reasons = run.reasons.join("; ");
        let _ = writeln!(text, "- {name}, {system}, repeat {repeat}: {verdict}: {reasons}");
    }
    if open.len() > TOLD_MAX {
        let _ = writeln!(text, "- and {} more", open.len() - TOLD_MAX);
    }
    text
}

/// Two cells: the median and the worst.
fn gap(values: &[f64]) -> String {
    match median(values) {
        Some(middle) => format!("{middle:.0} ms | {:.0} ms", worst(values)),
        None => "- | -".into(),
    }
}
