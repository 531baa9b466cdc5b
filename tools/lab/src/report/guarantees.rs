//! The report of `janus lab test`: what each topic of an application guarantees, over all trials.

use std::path::PathBuf;

use history::VerdictKind;
use maud::html;
use serde::Serialize;
use util::words::{capitalize, plain_count_with_noun};

use super::anomaly;
use super::answers::{Evidence, TopicAnswer};
use super::data::{Caveat, RepeatSummary, Report, combine_verdicts};
use super::page::{
    Cell, PageFrame, Row, caveats_section, copyable_command, format_start_and_duration,
    report_header, section, table,
};
use crate::experiment::{Trial, TrialOptions};
use crate::run::results::ApplicationResult;

/// The field names are stable, because scripts read them.
#[derive(Debug, Clone, Serialize)]
pub struct GuaranteesReport {
    /// The combined verdict of all trials.
    pub verdict: VerdictKind,
    /// One answer for each topic that the application writes, and one for each that it reads.
    pub topics: Vec<TopicAnswer>,
    /// The trials that were run, in order.
    pub trials: Vec<TrialResult>,
    /// The names of the trials that were chosen but not run.
    pub not_run: Vec<String>,
    /// Caveats: what the trials did not test or could not observe.
    pub not_shown: Vec<Caveat>,
    /// The command that reproduces the test.
    pub command: String,
    /// The path of the HTML report.
    pub report: PathBuf,
    /// What could not be traced, with the option that would decide it. Any entry prevents a pass.
    pub untraced: Vec<String>,
    #[serde(skip)]
    pub(super) reports: Vec<Report>,
}

#[derive(Debug, Clone, Serialize)]
pub struct TrialResult {
    pub name: String,
    /// What failed, such as `a leader hangs`.
    pub event: String,
    pub verdict: VerdictKind,
    /// The path of the trial's HTML report.
    pub report: PathBuf,
    /// The result on each system.
    pub runs: Vec<RepeatSummary>,
}

impl TrialResult {
    pub(super) fn applications(&self) -> impl Iterator<Item = &ApplicationResult> {
        self.runs.iter().filter_map(|it| it.application.as_ref())
    }
}

impl GuaranteesReport {
    /// `chosen` has the report of each trial that was run. `restrictions` say why trials ran with
    /// one instance, or one after the other.
    pub fn new(
        chosen: Vec<(Trial, Option<Report>)>,
        options: &TrialOptions,
        restrictions: Vec<Caveat>,
        command: String,
        report: PathBuf,
    ) -> Self {
        let (mut trials, mut reports, mut not_run) = (Vec::new(), Vec::new(), Vec::new());
        for (Trial { name, event, .. }, report) in chosen {
            let Some(it) = report else {
                not_run.push(name);
                continue;
            };
            trials.push(TrialResult {
                name,
                event,
                verdict: it.verdict,
                report: it.report.clone(),
                runs: it.runs.clone(),
            });
            reports.push(it);
        }
        // The run without faults shows nothing by itself.
        let is_tested = not_run.is_empty() && trials.len() > 1;
        let is_complete = |it: &TrialResult| {
            !it.runs.is_empty() && it.applications().all(|it| it.incomplete.is_empty())
        };
        let evidence = Evidence {
            trials: &trials,
            options,
            is_complete: is_tested && trials.iter().all(is_complete),
        };
        let (topics, untraced) = (evidence.answers(), evidence.untraced());
        let is_open = !is_tested || !untraced.is_empty();
        let verdicts =
            trials.iter().map(|it| it.verdict).chain(is_open.then_some(VerdictKind::Unknown));
        let verdict = combine_verdicts(verdicts);
        let mut not_shown = [restrictions, Caveat::unique_from_reports(&reports)].concat();
        not_shown.extend((!not_run.is_empty()).then(|| Caveat {
            what: "Remaining trials".into(),
            why: format!("These were not run: {}", not_run.join(", ")),
        }));
        Self { verdict, topics, trials, not_run, not_shown, command, report, untraced, reports }
    }

    /// Why the test did not pass, from the trials that decide its verdict.
    pub fn reasons(&self) -> Vec<String> {
        let runs = self
            .trials
            .iter()
            .flat_map(|trial| trial.runs.iter().map(move |it| (&trial.event, it)));
        let deciding = runs.filter(|it| it.1.verdict == self.verdict);
        let mut reasons = Vec::from_iter(deciding.flat_map(|(event, run)| {
            run.reasons.iter().map(move |it| format!("when {event}, {it}"))
        }));
        reasons
            .extend(self.untraced.iter().filter(|_| self.verdict == VerdictKind::Unknown).cloned());
        if reasons.is_empty() && self.verdict != VerdictKind::Pass {
            reasons.push(match self.not_run.is_empty() && self.reports.iter().all(|it| !it.interrupted) {
                true => "the application wrote and read no topic repeatedly; it must keep working until it is stopped".into(),
                false => "the test was interrupted".into(),
            });
        }
        reasons
    }

    pub(super) fn render_page(&self) -> String {
        let answers = self.topics.iter().map(|it| -> Row {
            let answer = html! { b { (it.answer) } };
            (false, vec![Cell::text(&it.topic), Cell::text(it.role), Cell::text(answer)])
        });
        let trials = self.trials.iter().map(|it| -> Row {
            let link = html! { a href={ (it.name) "/report.html" } { (capitalize(&it.event)) } };
            let findings = Vec::from_iter(it.applications().flat_map(|it| &it.findings));
            let reasons = it.runs.iter().flat_map(|it| &it.reasons);
            let found = html! {
                @for it in &findings { (it.summary()) @if it.allowed { " (allowed)" } br; }
                @for it in reasons.filter(|reason| findings.iter().all(|it| it.to_string() != **reason)) { (it) br; }
            };
            (
                it.verdict == VerdictKind::Fail,
                vec![Cell::text(link), Cell::text(it.verdict.to_string()), Cell::text(found)],
            )
        });
        let count = |verdict| self.trials.iter().filter(|it| it.verdict == verdict).count();
        let all = plain_count_with_noun(self.trials.len(), "trial");
        let headline = match self.verdict {
            VerdictKind::Pass => format!("The application passed {all}."),
            VerdictKind::Fail => {
                format!("The application failed {} of {all}.", count(VerdictKind::Fail))
            }
            VerdictKind::Unknown => "The application could not be verified.".into(),
        };
        let answers =
            table(&["Topic", "Use", "Guarantee"].map(Cell::text), &Vec::from_iter(answers), None);
        let began = self.reports.first().map_or("", |it| &it.began);
        let ended_ms = self.reports.iter().map(|it| it.ended_ms).max().unwrap_or(0);
        let seconds =
            self.reports.first().map_or(0, |it| it.seconds + ended_ms.abs_diff(it.ended_ms) / 1000);
        let frame = PageFrame {
            title: format!("{}. Janus application test", capitalize(&self.verdict.to_string())),
            top: ["test".into(), format_start_and_duration(began, seconds)],
            data: None,
        };
        frame.wrap(html! {
            (report_header(self.verdict, "", &headline, html! {}))
            @if !self.topics.is_empty() { (section("topics", "Guarantees", answers)) }
            (anomaly::render_section(super::answers::distinct_findings(&self.trials).into_iter().map(|it| {
                (format!("when {}", it.event), it.finding, &*it.run.faults)
            }).collect()))
            (section("trials", "Trials", table(&["Fault", "Verdict", "Findings"].map(Cell::text), &Vec::from_iter(trials), None)))
            (caveats_section(&self.not_shown))
            (section("again", "Reproduce this run", copyable_command(&self.command)))
        })
    }
}
