//! The report of `janus lab test`: what each topic of an application guarantees, over all trials.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use application_history::{Finding, FindingKind, Library, TopicSummary};
use history::VerdictKind;
use maud::html;
use serde::Serialize;
use util::words::{capitalize, duration, plain_count_with_noun};

use super::data::{Caveat, RepeatSummary, Report, combine_verdicts};
use super::page::{
    Cell, PageFrame, Row, caveats_section, copyable_command, format_start_and_duration,
    report_header, section, table,
};
use crate::experiment::Trial;
use crate::run::cycle::ApplicationResult;

/// A shorter wait is not mentioned in an answer, unless it exceeds the user's limit.
const STALL_MENTIONED_MS: f64 = 5000.0;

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
    pub not_run: Vec<&'static str>,
    /// Caveats: what the trials did not test or could not observe.
    pub not_shown: Vec<Caveat>,
    /// The command that reproduces the test.
    pub command: String,
    /// The path of the HTML report.
    pub report: PathBuf,
    #[serde(skip)]
    pub(super) reports: Vec<Report>,
}

#[derive(Debug, Clone, Serialize)]
pub struct TopicAnswer {
    pub topic: String,
    /// `writes` or `reads`.
    pub role: &'static str,
    /// The client library, if it was recognized.
    pub library: Option<Library>,
    /// For writes `exactly once`, `at least once`, `at most once` or `loses and duplicates records`.
    /// For reads `fetches every record` or `skips records`. For both, `unknown`.
    pub guarantee: &'static str,
    /// The longest wait in any trial.
    pub stall_ms: f64,
    /// The guarantee with all else that was found, such as `at least once; stalls for 30 s when a
    /// leader hangs`.
    pub answer: String,
    /// A sentence for each kind of finding, with its trial, cause and remedy.
    pub findings: Vec<String>,
}

#[derive(Debug, Clone, Serialize)]
pub struct TrialResult {
    pub name: &'static str,
    /// What failed, such as `a leader hangs`.
    pub event: &'static str,
    pub verdict: VerdictKind,
    /// The path of the trial's HTML report.
    pub report: PathBuf,
    /// The result on each system.
    pub runs: Vec<RepeatSummary>,
}

impl TrialResult {
    fn applications(&self) -> impl Iterator<Item = &ApplicationResult> {
        self.runs.iter().filter_map(|it| it.application.as_ref())
    }

    fn is_complete(&self) -> bool {
        !self.runs.is_empty() && self.applications().all(|it| it.incomplete.is_empty())
    }
}

impl GuaranteesReport {
    /// `reports` are those of the first of the `chosen` trials.
    pub fn new(chosen: &[Trial], reports: Vec<Report>, command: String, report: PathBuf) -> Self {
        let trials = Vec::from_iter(chosen.iter().zip(&reports).map(|(trial, it)| TrialResult {
            name: trial.name,
            event: trial.event,
            verdict: it.verdict,
            report: it.report.clone(),
            runs: it.runs.clone(),
        }));
        let not_run = Vec::from_iter(chosen.iter().skip(trials.len()).map(|it| it.name));
        // The run without faults shows nothing by itself.
        let is_tested = not_run.is_empty() && trials.len() > 1;
        let verdicts =
            trials.iter().map(|it| it.verdict).chain((!is_tested).then_some(VerdictKind::Unknown));
        let mut not_shown = Caveat::unique_from_reports(&reports);
        not_shown.extend((!not_run.is_empty()).then(|| Caveat {
            what: "Remaining trials".into(),
            why: format!("These were not run: {}", not_run.join(", ")),
        }));
        Self {
            verdict: combine_verdicts(verdicts),
            topics: answer_all(&trials, is_tested && trials.iter().all(TrialResult::is_complete)),
            trials,
            not_run,
            not_shown,
            command,
            report,
            reports,
        }
    }

    /// Why the test did not pass, from the trials that decide its verdict.
    pub fn reasons(&self) -> Vec<String> {
        let runs =
            self.trials.iter().flat_map(|trial| trial.runs.iter().map(move |it| (trial.event, it)));
        let deciding = runs.filter(|it| it.1.verdict == self.verdict);
        let mut reasons = Vec::from_iter(deciding.flat_map(|(event, run)| {
            run.reasons.iter().map(move |it| format!("when {event}, {it}"))
        }));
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
            let answer = html! { b { (it.answer) } @for it in &it.findings { small { (it) "." } } };
            (false, vec![Cell::text(&it.topic), Cell::text(it.role), Cell::text(answer)])
        });
        let trials = self.trials.iter().map(|it| -> Row {
            let link = html! { a href={ (it.name) "/report.html" } { (capitalize(it.event)) } };
            let allowed = it.applications().flat_map(|it| &it.findings).filter(|it| it.allowed);
            let found = html! {
                @for it in it.runs.iter().flat_map(|it| &it.reasons) { (it) br; }
                @for it in allowed { (it.summary()) " (allowed)" br; }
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
        let frame = PageFrame {
            title: format!("{}. Janus application test", capitalize(&self.verdict.to_string())),
            top: [
                "test".into(),
                format_start_and_duration(began, self.reports.iter().map(|it| it.seconds).sum()),
            ],
            data: None,
        };
        frame.wrap(html! {
            (report_header(self.verdict, "", &headline, html! {}))
            @if !self.topics.is_empty() { (section("topics", "Guarantees", answers)) }
            (section("trials", "Trials", table(&["Fault", "Verdict", "Findings"].map(Cell::text), &Vec::from_iter(trials), None)))
            (caveats_section(&self.not_shown))
            (section("again", "Reproduce this run", copyable_command(&self.command)))
        })
    }
}

/// Everything that the trials saw of one topic, each with the event of its trial.
#[derive(Default)]
struct TopicEvidence<'a> {
    summaries: Vec<(&'static str, &'a TopicSummary)>,
    findings: Vec<(&'static str, &'a Finding)>,
}

fn answer_all(trials: &[TrialResult], is_complete: bool) -> Vec<TopicAnswer> {
    let mut topics = BTreeMap::<&str, TopicEvidence<'_>>::new();
    for (event, application) in
        trials.iter().flat_map(|trial| trial.applications().map(|it| (trial.event, it)))
    {
        for (name, summary) in &application.topics {
            topics.entry(name).or_default().summaries.push((event, summary));
        }
        for finding in &application.findings {
            topics.entry(&finding.topic).or_default().findings.push((event, finding));
        }
    }
    let answers = topics.iter().flat_map(|(name, it)| {
        [true, false].map(|is_write| it.answer(name, is_write, is_complete))
    });
    answers.flatten().collect()
}

impl TopicEvidence<'_> {
    /// `None` if the application does not use the topic in this way.
    fn answer(&self, topic: &str, is_write: bool, is_complete: bool) -> Option<TopicAnswer> {
        let uses = Vec::from_iter(self.summaries.iter().filter_map(|(event, it)| match is_write {
            true => it.written.as_ref().map(|it| (*event, it.recurring, it.stall_ms)),
            false => it.read.as_ref().map(|it| (*event, it.recurring, it.stall_ms)),
        }));
        let &(stall_event, _, stall_ms) =
            uses.iter().max_by(|one, other| one.2.total_cmp(&other.2))?;
        let mut seen = BTreeSet::new();
        let findings = self.findings.iter().filter(|(_, it)| it.is_read != is_write);
        let findings =
            Vec::from_iter(findings.filter(|(_, it)| seen.insert((it.kind, it.remedy.as_deref()))));
        let first = |kinds: &[FindingKind]| {
            findings.iter().find(|it| kinds.contains(&it.1.kind)).map(|it| it.0)
        };
        let loses =
            first(&[FindingKind::Lost, FindingKind::Abandoned, FindingKind::Unprocessed]).is_some();
        let duplicates = first(&[FindingKind::Duplicated, FindingKind::Reprocessed]).is_some();
        let is_known = is_complete && uses.iter().any(|it| it.1);
        let guarantee = match (is_write, loses, duplicates) {
            (false, ..) if first(&[FindingKind::Skipped]).is_some() => "skips records",
            (true, true, true) => "loses and duplicates records",
            _ if !is_known || first(&[FindingKind::Stopped]).is_some() => "unknown",
            (false, ..) => "fetches every record",
            (true, false, false) => "exactly once",
            (true, false, true) => "at least once",
            (true, true, false) => "at most once",
        };
        let is_slow = stall_ms >= STALL_MENTIONED_MS
            || first(&[FindingKind::SlowWrite, FindingKind::SlowRead]).is_some();
        let clauses = [
            Some(guarantee.to_owned()),
            (guarantee == "unknown" && loses).then(|| "loses records".into()),
            (guarantee == "unknown" && duplicates).then(|| "duplicates records".into()),
            uses.iter().all(|it| !it.1).then(|| "used too rarely to be tested".into()),
            first(&[FindingKind::Stopped]).map(|it| format!("stops when {it}")),
            first(&[FindingKind::Reordered]).map(|it| format!("reorders when {it}")),
            first(&[FindingKind::AbortedRead]).map(|_| "reads aborted records".into()),
            is_slow.then(|| format!("stalls for {} when {stall_event}", duration(stall_ms as u64))),
        ];
        Some(TopicAnswer {
            topic: topic.to_owned(),
            role: if is_write { "writes" } else { "reads" },
            library: self.summaries.iter().find_map(|it| it.1.library),
            guarantee,
            stall_ms,
            answer: Vec::from_iter(clauses.into_iter().flatten()).join("; "),
            findings: findings.iter().map(|(event, it)| format!("When {event}, {it}")).collect(),
        })
    }
}
