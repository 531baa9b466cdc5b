//! The report on the user's application, as JSON, HTML, CSV and JUnit XML.

use std::path::PathBuf;

use client::words::{plural, thousands};
use history::Judgement;
use maud::{Markup, html};
use serde::Serialize;

use super::charts::{ms, number};
use super::data::{NotShown, together};
use super::export::junit_document;
use super::page::{
    Cell, Frame, Row, cells, command, facts, hero, lead, not_covered, section, table, who,
};
use crate::experiment::{Experiment, Limits};
use crate::run::Plan;
use crate::run::application::ApplicationRun;

/// The report of an experiment with a user application. The field names are stable, because scripts
/// read them.
#[derive(Debug, Clone, Serialize)]
pub struct ApplicationReport {
    /// The experiment's name.
    pub experiment: String,
    /// The experiment's description.
    pub about: String,
    /// The combined result (pass, fail or unknown) of all repetitions of the experiment.
    pub verdict: Judgement,
    /// The result of each repetition of the experiment, in execution order.
    pub runs: Vec<ApplicationRun>,
    /// Whether the run was interrupted before all repetitions of the experiment had completed.
    pub interrupted: bool,
    /// The experiment's upper bounds on stalls and latency.
    pub limits: Limits,
    /// Caveats: what this run did not test or could not observe.
    pub not_shown: Vec<NotShown>,
    /// The command that reproduces the run.
    pub command: String,
    /// The path of the HTML report.
    pub report: PathBuf,
}

impl ApplicationReport {
    /// Builds the report from the completed repeats, which may be fewer than planned.
    pub fn new(plan: &Plan, runs: Vec<ApplicationRun>) -> Self {
        let interrupted = runs.len() < plan.repeats.len() * plan.systems.len();
        Self {
            experiment: plan.experiment.name.clone(),
            about: plan.experiment.about.clone(),
            verdict: together(
                runs.iter().map(|it| it.verdict).chain(interrupted.then_some(Judgement::Unknown)),
            ),
            not_shown: not_shown(&plan.experiment, &runs),
            runs,
            interrupted,
            limits: plan.experiment.limits.clone(),
            command: plan.invocation.line(),
            report: plan.folder.path().join("report.html"),
        }
    }

    /// The reasons why the run did not pass, taken from the repetitions whose result equals the
    /// overall result.
    pub fn reasons(&self) -> Vec<String> {
        self.with(self.verdict).flat_map(|it| it.reasons.clone()).collect()
    }

    fn with(&self, verdict: Judgement) -> impl Iterator<Item = &ApplicationRun> {
        self.runs.iter().filter(move |it| it.verdict == verdict)
    }

    pub(super) fn page(&self) -> String {
        let failure =
            self.with(Judgement::Fail).flat_map(|it| &it.records.findings).find(|it| !it.allowed);
        let headline = match (self.verdict, failure) {
            (_, Some(finding)) => format!("{}.", finding.summary()),
            (Judgement::Pass, _) => "The application's records passed the checks.".into(),
            (Judgement::Fail, _) => "The application did not pass.".into(),
            (Judgement::Unknown, _) => "The application could not be verified.".into(),
        };
        let detail = format!(
            ", {} of {}",
            self.with(self.verdict).count(),
            plural(self.runs.len(), "repeat")
        );
        let reason = html! {
            (self.about) ". "
            @if let Some(cause) = failure.and_then(|it| it.cause) {
                "Cause: " (cause.observation()) ". To fix it, " b { (cause.remedy()) } "."
            } @else if let Some(reason) = self.reasons().first() { "Reason: " (reason) "." }
            @if self.interrupted { " Not all repeats were run." }
        };
        let main = html! {
            (hero(self.verdict, &detail, &headline, lead(reason)))
            (section("repeats", "Repeats", self.repeats()))
            (section("evidence", "Evidence", html! { @for run in &self.runs { (self.evidence(run)) } }))
            (not_covered(&self.not_shown))
            (section("again", "Reproduce", command(&self.command)))
        };
        let title = format!("{}: {}. Janus application report", self.experiment, self.verdict);
        let date = jiff::ZonedDateTime::now().strftime("%-d %B %Y, %H:%M").to_string();
        Frame { title, top: [self.experiment.clone(), date], data: None }.around(main)
    }

    fn repeats(&self) -> Markup {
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
            let (counts, times) = figures(run);
            let values = [run.verdict.to_string()].into_iter().chain(counts.map(thousands));
            let values = values.chain(times.map(|it| it.map_or("-".into(), ms)));
            (
                run.verdict == Judgement::Fail,
                cells(who(&run.system_id, &title(run)), values.map(Cell::number)),
            )
        });
        table(&cells("", head.map(Cell::number)), &Vec::from_iter(rows), None)
    }

    fn evidence(&self, run: &ApplicationRun) -> Markup {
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
                html! { @for it in &run.faults { (number(it.at_s, 1)) " s: " (it.what) br; } },
            ),
            ("Regions", html! { @for it in &run.regions { (it) br; } }),
            (
                "Timeouts",
                html! { @for it in &run.timeouts { code { (it.setting) "=" (it.ms) } br; } },
            ),
            (
                "Limits",
                html! { @for (what, it) in limits { @if let Some(it) = it { (what) " " (ms(it.into())) br; } } },
            ),
            ("Output", html! { code { (run.logs.display()) } }),
        ];
        rows.retain(|(_, content)| !content.0.is_empty());
        html! { details open[run.verdict != Judgement::Pass] { summary { (title(run)) } (facts(&rows)) } }
    }

    pub(super) fn csv(&self) -> String {
        let head = "experiment system repeat verdict acknowledged unacknowledged consumed \
                    write_p50_ms write_p99_ms write_gap_ms read_gap_ms reasons";
        let rows = self.runs.iter().map(|run| {
            let (counts, times) = figures(run);
            let words = [
                self.experiment.clone(),
                run.name.clone(),
                run.repeat.to_string(),
                run.verdict.to_string(),
            ];
            let times = times.map(|it| it.map(|it| number(it, 2)).unwrap_or_default());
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

    pub(super) fn junit(&self) -> String {
        let (name, missing) = (&self.experiment, usize::from(self.interrupted));
        junit_document(html! {
            testsuite name=(name) tests=(self.runs.len() + missing) failures=(self.with(Judgement::Fail).count())
                errors=(self.with(Judgement::Unknown).count() + missing) {
                @for run in &self.runs { testcase classname=(name) name=(title(run)) {
                    @match run.verdict {
                        Judgement::Pass => {}
                        Judgement::Fail => { failure type="fail" message=(run.reasons.join("; ")) {} }
                        Judgement::Unknown => { error type="unknown" message=(run.reasons.join("; ")) {} }
                    }
                } }
                @if self.interrupted { testcase classname=(name) name="remaining repeats" {
                    error type="unknown" message="the run is incomplete" {}
                } }
            }
        })
    }
}

fn title(run: &ApplicationRun) -> String {
    format!("{}, repeat {}", run.name, run.repeat)
}

/// One repeat's record counts and latencies, in table column order.
fn figures(run: &ApplicationRun) -> ([u64; 3], [Option<f64>; 4]) {
    let (it, write) = (&run.records, run.records.write_latency);
    let times = [
        write.map(|it| it.p50_ms),
        write.map(|it| it.p99_ms),
        write.map(|it| it.max_ms),
        it.read_gap_ms,
    ];
    ([it.acknowledged, it.unacknowledged, it.consumed], times)
}

fn not_shown(experiment: &Experiment, runs: &[ApplicationRun]) -> Vec<NotShown> {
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
        .map(|(_, what, why)| NotShown { what: what.into(), why: why.into() })
        .collect()
}
