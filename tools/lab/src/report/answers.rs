//! Words what each topic of an application guarantees, from what the trials have traced.
//!
//! A guarantee for an application with input needs every input traced to its outputs, in every trial.
//! For one without input, it covers only the records that the proxy has seen.

use std::collections::BTreeSet;

use application_history::{Finding, FindingKind, Library, Occasion, TopicSummary};
use serde::Serialize;
use util::words::{duration, plain_count_with_noun};

use super::guarantees::TrialResult;
use crate::experiment::{Trial, TrialOptions};
use crate::run::results::ApplicationResult;

/// A shorter wait is not mentioned in an answer, unless it exceeds the user's limit.
const STALL_MENTIONED_MS: f64 = 5000.0;
const LOSSES: [FindingKind; 3] =
    [FindingKind::Lost, FindingKind::Abandoned, FindingKind::Unprocessed];
const DUPLICATES: [FindingKind; 2] = [FindingKind::Duplicated, FindingKind::Reprocessed];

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
    /// The guarantee with all else that was found, such as `at most once; loses 3 records per
    /// deployment`.
    pub answer: String,
    /// A sentence for each kind of finding, with its trial, cause and remedy.
    pub findings: Vec<String>,
}

/// A finding, with where it was made.
pub(super) struct Found<'a> {
    /// Completes the word "when".
    pub event: &'a str,
    pub finding: &'a Finding,
    pub run: &'a ApplicationResult,
    is_deployment: bool,
}

impl Found<'_> {
    /// For example, `3 records per deployment`.
    fn amount(&self) -> String {
        let is_alike = |it: &&Finding| {
            (it.kind, it.occasion, &it.topic)
                == (self.finding.kind, self.finding.occasion, &self.finding.topic)
        };
        let count: u64 = self.run.findings.iter().filter(is_alike).map(|it| it.count).sum();
        match (plain_count_with_noun(count, "record"), self.is_deployment) {
            (records, true) => format!("{records} per deployment"),
            (records, false) => format!("{records} when {}", self.event),
        }
    }
}

/// One finding of each topic, kind and cause. That of a deployment is preferred, which users meet
/// most, and then one that a trial's own fault has caused.
pub(super) fn distinct_findings(trials: &[TrialResult]) -> Vec<Found<'_>> {
    let runs = trials.iter().flat_map(|trial| trial.applications().map(move |it| (trial, it)));
    let mut all = Vec::from_iter(runs.flat_map(|(trial, run)| {
        run.findings.iter().map(move |finding| {
            let event = match finding.occasion {
                None => &trial.event,
                Some(Occasion::Start) => "it starts",
                Some(Occasion::End) => "it is stopped",
            };
            let is_deployment = trial.name == Trial::DEPLOYMENT && finding.occasion.is_none();
            Found { event, finding, run, is_deployment }
        })
    }));
    all.sort_by_key(|it| (!it.is_deployment, it.finding.occasion));
    let mut seen = BTreeSet::new();
    all.retain(|Found { finding: it, .. }| {
        seen.insert((&it.topic, it.is_read, it.kind, it.cause.map(|it| it.description())))
    });
    all
}

pub(super) struct Evidence<'a> {
    pub trials: &'a [TrialResult],
    pub options: &'a TrialOptions,
    /// Whether all trials were run and could be checked.
    pub is_complete: bool,
}

impl Evidence<'_> {
    fn runs(&self) -> impl Iterator<Item = (&str, &ApplicationResult)> {
        self.trials.iter().flat_map(|trial| trial.applications().map(|it| (&*trial.event, it)))
    }

    fn topics(&self) -> BTreeSet<&str> {
        self.runs().flat_map(|it| it.1.topics.keys().map(String::as_str)).collect()
    }

    fn summaries(&self, topic: &str) -> Vec<(&str, &TopicSummary)> {
        self.runs().filter_map(|(event, it)| Some((event, it.topics.get(topic)?))).collect()
    }

    /// Whether each of the trials that could be checked has traced its inputs to `topic`.
    fn is_traced(&self, topic: &str) -> bool {
        let is_traced = |it: &ApplicationResult| {
            it.topics
                .get(topic)
                .and_then(|it| it.written.as_ref())
                .is_some_and(|it| it.has_tokens())
        };
        self.runs().any(|it| is_traced(it.1))
            && self.runs().all(|it| is_traced(it.1) || !it.1.incomplete.is_empty())
    }

    /// Whether the application keeps reading a topic, which is then no final result.
    fn is_consumed(&self, topic: &str) -> bool {
        self.options.output.as_deref() != Some(topic)
            && self
                .summaries(topic)
                .iter()
                .any(|it| it.1.read.as_ref().is_some_and(|it| it.recurring))
    }

    /// The numbers of outputs in the first run, for each final result that is traced.
    fn results(&self) -> Vec<&[i32]> {
        let topics =
            self.topics().into_iter().filter(|it| self.is_traced(it) && !self.is_consumed(it));
        topics
            .filter_map(|it| Some(&*self.summaries(it).first()?.1.written.as_ref()?.outputs))
            .collect()
    }

    /// What a pass would need to be traced, with the option that would decide it. The user's `verify`
    /// command, or else the output that the user has named, stands for all results.
    pub(super) fn untraced(&self) -> Vec<String> {
        let TrialOptions { input: Some(input), output: None, verify: None, .. } = self.options
        else {
            return Vec::new();
        };
        let is_result = |topic: &&str| {
            let is_written =
                |it: &(&str, &TopicSummary)| it.1.written.as_ref().is_some_and(|it| it.recurring);
            !self.is_consumed(topic) && self.summaries(topic).iter().any(is_written)
        };
        let mut reasons = Vec::from_iter(self.topics().into_iter().filter(is_result).filter(|it| !self.is_traced(it)).map(|topic| {
            format!(
                "the records in {topic} cannot be traced to one input each; write {{token}} where the \
                 application copies it, in a sample of --input-file or --set application.input_value=TEXT; \
                 or name another result with --output-topic, or check it with --set application.verify=COMMAND"
            )
        }));
        if reasons.is_empty() && self.results().is_empty() && self.trials.len() > 1 {
            reasons.push(format!(
                "no final topic shows whether the records of {input} are processed; name one with --output-topic, or check that with --set application.verify=COMMAND"
            ));
        }
        reasons
    }

    pub(super) fn answers(&self) -> Vec<TopicAnswer> {
        let found = distinct_findings(self.trials);
        let answers = self
            .topics()
            .into_iter()
            .flat_map(|topic| [true, false].map(|it| self.answer(topic, it, &found)));
        answers.flatten().collect()
    }

    /// `None` if the application does not use the topic in this way.
    fn answer(&self, topic: &str, is_write: bool, all: &[Found<'_>]) -> Option<TopicAnswer> {
        let (summaries, input) = (self.summaries(topic), self.options.input.as_deref());
        let uses = Vec::from_iter(summaries.iter().filter_map(|(event, it)| match is_write {
            true => it.written.as_ref().map(|it| (*event, it.recurring, it.stall_ms)),
            false => it.read.as_ref().map(|it| (*event, it.recurring, it.stall_ms)),
        }));
        let &(stall_event, _, stall_ms) =
            uses.iter().max_by(|one, other| one.2.total_cmp(&other.2))?;
        let own = Vec::from_iter(
            all.iter().filter(|it| it.finding.topic == topic && it.finding.is_read != is_write),
        );
        let first =
            |kinds: &[FindingKind]| own.iter().copied().find(|it| kinds.contains(&it.finding.kind));
        let is_traced = is_write && self.is_traced(topic);
        let is_skip = |it: &&Found<'_>| {
            is_traced && it.finding.kind == FindingKind::Skipped && input == Some(&it.finding.topic)
        };
        let (loss, duplicate) = (first(&LOSSES).or(all.iter().find(is_skip)), first(&DUPLICATES));
        let may_duplicate = is_write
            && summaries.iter().any(|it| it.1.written.as_ref().is_some_and(|it| it.may_duplicate));
        let is_tested = is_traced || uses.iter().any(|it| it.1);
        let is_untraced = is_write && !is_traced && input.is_some();
        let guarantee = match (is_write, loss.is_some(), duplicate.is_some() || may_duplicate) {
            (false, ..) if first(&[FindingKind::Skipped]).is_some() => "skips records",
            (true, true, true) if duplicate.is_some() => "loses and duplicates records",
            _ if !self.is_complete
                || !is_tested
                || is_untraced
                || first(&[FindingKind::Stopped]).is_some() =>
            {
                "unknown"
            }
            (false, ..) => "fetches every record",
            (true, false, false) => "exactly once",
            (true, false, true) => "at least once",
            (true, true, false) => "at most once",
            (true, true, true) => "unknown",
        };
        let is_slow = stall_ms >= STALL_MENTIONED_MS
            || first(&[FindingKind::SlowWrite, FindingKind::SlowRead]).is_some();
        let is_result = input.map_or(is_write, |it| is_untraced || it == topic && !is_write);
        let clauses = [
            Some(guarantee.to_owned()),
            loss.map(|it| format!("loses {}", it.amount())),
            duplicate.map(|it| format!("duplicates {}", it.amount())),
            summaries.first().filter(|_| is_traced).and_then(|it| describe_outputs(it.1)),
            self.runs()
                .find(|it| guarantee == "unknown" && !it.1.incomplete.is_empty())
                .map(|it| format!("could not be checked when {}", it.0)),
            (!is_tested).then(|| "used too rarely to be tested".into()),
            self.describe_verification(is_write).filter(|_| is_result),
            first(&[FindingKind::Stopped]).map(|it| format!("stops when {}", it.event)),
            first(&[FindingKind::Reordered]).map(|it| format!("reorders when {}", it.event)),
            first(&[FindingKind::AbortedRead]).map(|_| "reads aborted records".into()),
            is_slow.then(|| format!("stalls for {} when {stall_event}", duration(stall_ms as u64))),
        ];
        Some(TopicAnswer {
            topic: topic.to_owned(),
            role: if is_write { "writes" } else { "reads" },
            library: summaries.iter().find_map(|it| it.1.library),
            guarantee,
            stall_ms,
            answer: Vec::from_iter(clauses.into_iter().flatten()).join("; "),
            findings: own.iter().map(|it| format!("When {}, {}", it.event, it.finding)).collect(),
        })
    }

    /// What the `verify` command has found, or what stays unknown without one.
    fn describe_verification(&self, is_write: bool) -> Option<String> {
        let has_input = self.options.input.is_some();
        Some(match self.runs().find(|it| it.1.verified == Some(false)) {
            Some((event, _)) => format!("the verify command fails when {event}"),
            None if self.options.verify.is_some() => {
                self.is_complete.then_some("the verify command passes")?.into()
            }
            None if !has_input => {
                "unknown for records that it never sent, without application.verify".into()
            }
            None if is_write => "not traced to the inputs, and no application.verify".into(),
            None if self.results().is_empty() => {
                "their processing is unknown without application.verify".into()
            }
            None => {
                let results = self.results();
                let is_dropped =
                    |index: &usize| results.iter().all(|it| it.get(*index) == Some(&0));
                let dropped = (0..results[0].len()).filter(is_dropped).count();
                let inputs = plain_count_with_noun(dropped, "input");
                (dropped > 0).then(|| format!("{inputs} of the first run led to no output, and only application.verify could show their processing"))?
            }
        })
    }
}

/// What a guarantee is relative to, if the run without faults had other than one record per input.
fn describe_outputs(first: &TopicSummary) -> Option<String> {
    let counts = || first.written.iter().flat_map(|it| &it.outputs).filter(|it| **it >= 0);
    let (least, most) = counts().min().zip(counts().max())?;
    match (least, most) {
        (1, 1) => None,
        (0, 1) => {
            let filtered = counts().filter(|it| **it == 0).count();
            Some(format!("filters {filtered} of {} inputs", counts().count()))
        }
        _ if least == most => Some(format!("writes {most} records per input")),
        _ => Some(format!("writes {least} to {most} records per input")),
    }
}
