//! The report on the user's application, as JSON, HTML, CSV and JUnit XML.

use std::path::PathBuf;

use history::VerdictKind;
use maud::{Markup, html};
use serde::Serialize;
use util::text;
use util::words::{plain_count_with_noun, with_thousands_separators};

use super::charts::{format_duration, format_number};
use super::data::{Caveat, combine_verdicts};
use super::export::junit_document;
use super::page::{
    Cell, PageFrame, Row, caveats_section, copyable_command, definition_list, lead_paragraph,
    legend_entry, report_header, row_cells, section, table,
};
use crate::experiment::{Experiment, Limits};
use crate::run::RunPlan;
use crate::run::application::ApplicationResult;

/// The report of an experiment with a user application. The field names are stable, because scripts
/// read them.
#[derive(Debug, Clone, Serialize)]
pub struct ApplicationReport {
    /// The experiment's name.
    pub experiment: String,
    /// The experiment's description.
    pub about: String,
    /// The combined result (pass, fail or unknown) of all repeats.
    pub verdict: VerdictKind,
    /// The result of each repeat, in execution order.
    pub runs: Vec<ApplicationResult>,
    /// Whether the run was interrupted before all repeats had completed.
    pub interrupted: bool,
    /// The experiment's upper bounds on stalls and latency.
    pub limits: Limits,
    /// Caveats: what this run did not test or could not observe.
    pub not_shown: Vec<Caveat>,
    /// The command that reproduces the run.
    pub command: String,
    /// The path of the HTML report.
    pub report: PathBuf,
}

impl ApplicationReport {
    /// Builds the report from the completed repeats, which may be fewer than planned.
    pub fn new(plan: &RunPlan, runs: Vec<ApplicationResult>) -> Self {
        let interrupted = runs.len() < plan.repeats.len() * plan.systems.len();
        Self {
            experiment: plan.experiment.name.clone(),
            about: plan.experiment.about.clone(),
            verdict: combine_verdicts(
                runs.iter().map(|it| it.verdict).chain(interrupted.then_some(VerdictKind::Unknown)),
            ),
            not_shown: caveats(&plan.experiment, &runs),
            runs,
            interrupted,
            limits: plan.experiment.limits.clone(),
            command: plan.invocation.command_line(),
            report: plan.folder.path().join("report.html"),
        }
    }

    /// The reasons why the run did not pass, taken from the repeats whose result equals the overall
    /// result.
    pub fn reasons(&self) -> Vec<String> {
        self.results_with_verdict(self.verdict).flat_map(|it| it.reasons.clone()).collect()
    }

    fn results_with_verdict(
        &self,
        verdict: VerdictKind,
    ) -> impl Iterator<Item = &ApplicationResult> {
        self.runs.iter().filter(move |it| it.verdict == verdict)
    }

    pub(super) fn render_page(&self) -> String {
        let failure = self
            .results_with_verdict(VerdictKind::Fail)
            .flat_map(|it| &it.records.findings)
            .find(|it| !it.allowed);
        let headline = match (self.verdict, failure) {
            (_, Some(finding)) => format!("{}.", finding.summary()),
            (VerdictKind::Pass, _) => "The application's records passed the checks.".into(),
            (VerdictKind::Fail, _) => "The application did not pass.".into(),
            (VerdictKind::Unknown, _) => "The application could not be verified.".into(),
        };
        let detail = format!(
            ", {} of {}",
            self.results_with_verdict(self.verdict).count(),
            plain_count_with_noun(self.runs.len(), "repeat")
        );
        let reason = html! {
            (self.about) ". "
            @if let Some(cause) = failure.and_then(|it| it.cause) {
                "Cause: " (cause.description()) ". To fix it, " b { (cause.remedy()) } "."
            } @else if let Some(reason) = self.reasons().first() { "Reason: " (reason) "." }
            @if self.interrupted { " Not all repeats were run." }
        };
        let main = html! {
            (report_header(self.verdict, &detail, &headline, lead_paragraph(reason)))
            (section("repeats", "Repeats", self.render_repeats()))
            (section("evidence", "Evidence", html! { @for run in &self.runs { (self.render_repeat_details(run)) } }))
            (caveats_section(&self.not_shown))
            (section("again", "Reproduce", copyable_command(&self.command)))
        };
        let title = format!("{}: {}. Janus application report", self.experiment, self.verdict);
        let date = jiff::ZonedDateTime::now().strftime("%-d %B %Y, %H:%M").to_string();
        PageFrame { title, top: [self.experiment.clone(), date], data: None }.wrap(main)
    }

    fn render_repeats(&self) -> Markup {
        let head = [
            "Verdict",
            "Acknowledged",
            "Unacknowledged",
            "Consumed",
            "Write p50",
            "Write p99",
            "Write gap",
            "Read gap",
        ];
        let rows = self.runs.iter().map(|run| -> Row {
            let (counts, times) = counts_and_latencies(run);
            let values =
                [run.verdict.to_string()].into_iter().chain(counts.map(with_thousands_separators));
            let values = values.chain(times.map(|it| it.map_or("-".into(), format_duration)));
            (
                run.verdict == VerdictKind::Fail,
                row_cells(
                    legend_entry(&run.system_id, &repeat_title(run)),
                    values.map(Cell::number),
                ),
            )
        });
        table(&row_cells("", head.map(Cell::number)), &Vec::from_iter(rows), None)
    }

    fn render_repeat_details(&self, run: &ApplicationResult) -> Markup {
        let limits = [
            ("write gap", self.limits.write_gap_ms),
            ("read gap", self.limits.read_gap_ms),
            ("write p99", self.limits.write_p99_ms),
        ];
        let mut rows = vec![
            ("Reasons", html! { @for it in &run.reasons { (it) br; } }),
            (
                "Examples",
                html! { @for it in &run.records.findings {
                    (it.summary()) @if it.allowed { " (allowed)" } ". " (it.example) br;
                } },
            ),
            (
                "Faults",
                html! { @for it in &run.faults { (format_number(it.at_s, 1)) " s: " (it.what) br; } },
            ),
            ("Regions", html! { @for it in &run.regions { (it) br; } }),
            (
                "Timeouts",
                html! { @for it in &run.timeouts { code { (it.setting) "=" (it.ms) } br; } },
            ),
            (
                "Limits",
                html! { @for (what, it) in limits { @if let Some(it) = it { (what) " " (format_duration(it.into())) br; } } },
            ),
            ("Output", html! { code { (run.logs.display()) } }),
        ];
        rows.retain(|(_, content)| !content.0.is_empty());
        html! { details open[run.verdict != VerdictKind::Pass] { summary { (repeat_title(run)) } (definition_list(&rows)) } }
    }

    pub(super) fn to_csv(&self) -> String {
        let head = "experiment system repeat verdict acknowledged unacknowledged consumed \
                    write_p50_ms write_p99_ms write_gap_ms read_gap_ms reasons";
        let rows = self.runs.iter().map(|run| {
            let (counts, times) = counts_and_latencies(run);
            let words = [
                self.experiment.clone(),
                run.name.clone(),
                run.repeat.to_string(),
                run.verdict.to_string(),
            ];
            let times = times.map(|it| it.map(|it| format_number(it, 2)).unwrap_or_default());
            text::csv_row(
                words
                    .into_iter()
                    .chain(counts.map(|it| it.to_string()))
                    .chain(times)
                    .chain([run.reasons.join("; ")]),
            )
        });
        [text::csv_row(head.split(' '))].into_iter().chain(rows).collect()
    }

    pub(super) fn to_junit(&self) -> String {
        let (name, missing) = (&self.experiment, usize::from(self.interrupted));
        junit_document(html! {
            testsuite name=(name) tests=(self.runs.len() + missing) failures=(self.results_with_verdict(VerdictKind::Fail).count())
                errors=(self.results_with_verdict(VerdictKind::Unknown).count() + missing) {
                @for run in &self.runs { testcase classname=(name) name=(repeat_title(run)) {
                    @match run.verdict {
                        VerdictKind::Pass => {}
                        VerdictKind::Fail => { failure type="fail" message=(run.reasons.join("; ")) {} }
                        VerdictKind::Unknown => { error type="unknown" message=(run.reasons.join("; ")) {} }
                    }
                } }
                @if self.interrupted { testcase classname=(name) name="remaining repeats" {
                    error type="unknown" message="the run is incomplete" {}
                } }
            }
        })
    }
}

fn repeat_title(run: &ApplicationResult) -> String {
    format!("{}, repeat {}", run.name, run.repeat)
}

/// One repeat's record counts and latencies, in table column order.
fn counts_and_latencies(run: &ApplicationResult) -> ([u64; 3], [Option<f64>; 4]) {
    let (it, write) = (&run.records, run.records.write_latency);
    let times = [
        write.map(|it| it.p50_ms),
        write.map(|it| it.p99_ms),
        write.map(|it| it.max_ms),
        it.read_gap_ms,
    ];
    ([it.acknowledged, it.unacknowledged, it.consumed], times)
}

fn caveats(experiment: &Experiment, runs: &[ApplicationResult]) -> Vec<Caveat> {
    let Experiment { application, limits, .. } = experiment;
    let all = [
        (
            application.output.is_none(),
            "Records that were never sent",
            "The proxy cannot see what the application or its client dropped",
        ),
        (
            runs.iter().any(|it| it.records.unacknowledged > 0),
            "Failed writes",
            "Some records were never acknowledged. The proxy cannot see how the application handled that",
        ),
        (
            application.output.is_none() && runs.iter().any(|it| it.records.consumed > 0),
            "Processing",
            "A fetched record may not have been processed. Set application.output to check that",
        ),
        (
            application.verify.is_none(),
            "Effects outside Kafka",
            "Set application.verify to a command that checks them",
        ),
        (
            *limits == Limits::default(),
            "Long waits",
            "No limit applied. Set limits.write_gap_ms or limits.read_gap_ms",
        ),
    ];
    all.into_iter()
        .filter(|it| it.0)
        .map(|(_, what, why)| Caveat { what: what.into(), why: why.into() })
        .collect()
}
