//! Collects the anomalies that the checks find, each with the requests behind its first instance.

use super::index::IndexedHistory;
use super::{ClientSideCause, Evidence, Finding, Occasion, Verdict};
use crate::event::{Event, FindingKind, TimedEvent};
use crate::narration::describe_event;

/// The maximum number of events that illustrate one finding.
const EVIDENCE_MAX: usize = 12;

pub(super) struct Findings<'h, 'a> {
    history: &'h IndexedHistory<'a>,
    pub verdict: Verdict,
}

impl<'h, 'a> Findings<'h, 'a> {
    pub(super) fn new(history: &'h IndexedHistory<'a>) -> Self {
        Self {
            history,
            verdict: Verdict { incomplete: history.incomplete.clone(), ..Verdict::default() },
        }
    }

    pub(super) fn count(
        &mut self,
        kind: FindingKind,
        cause: Option<ClientSideCause>,
        topic: &str,
        describe: impl FnOnce() -> (String, Vec<&'a TimedEvent>),
    ) {
        self.count_on(None, kind, cause, topic, describe);
    }

    /// Counts one anomaly. `describe` is called for the first of its occasion, kind, cause and topic,
    /// and returns an example and the events behind it.
    pub(super) fn count_on(
        &mut self,
        occasion: Option<Occasion>,
        kind: FindingKind,
        cause: Option<ClientSideCause>,
        topic: &str,
        describe: impl FnOnce() -> (String, Vec<&'a TimedEvent>),
    ) {
        let is_same = |it: &&mut Finding| {
            (it.kind, it.cause, it.occasion) == (kind, cause, occasion) && it.topic == topic
        };
        match self.verdict.findings.iter_mut().find(is_same) {
            Some(finding) => finding.count += 1,
            None => {
                let (example, events) = describe();
                self.add(kind, cause, topic, example, events).occasion = occasion;
            }
        }
    }

    /// Adds an anomaly that is not counted with others of its kind.
    pub(super) fn add_alone(
        &mut self,
        kind: FindingKind,
        topic: &str,
        example: String,
        events: Vec<&'a TimedEvent>,
    ) -> &mut Finding {
        self.add(kind, None, topic, example, events)
    }

    fn add(
        &mut self,
        kind: FindingKind,
        cause: Option<ClientSideCause>,
        topic: &str,
        example: String,
        events: Vec<&'a TimedEvent>,
    ) -> &mut Finding {
        let library = events.iter().find_map(|it| self.history.clients.library(&it.event));
        let evidence = self.describe(events);
        let allowed = self.history.expected.allows(kind, topic);
        // A stall is allowed only because the user has named no limit.
        let needs_remedy = !allowed || kind == FindingKind::SlowWrite;
        self.verdict.findings.push_mut(Finding {
            kind,
            count: 1,
            cause,
            example,
            allowed,
            occasion: None,
            topic: topic.to_owned(),
            is_read: matches!(
                kind,
                FindingKind::Skipped
                    | FindingKind::AbortedRead
                    | FindingKind::SlowRead
                    | FindingKind::Misdelivered
            ),
            remedy: cause.filter(|_| needs_remedy).map(|it| it.remedy(library)),
            evidence,
        })
    }

    /// Describes events in the order of their start, with the stops of the application among them.
    fn describe(&self, mut events: Vec<&'a TimedEvent>) -> Vec<Evidence> {
        let times = || events.iter().map(|it| it.at_us);
        let span = times().min().unwrap_or(0)..times().max().unwrap_or(0);
        let stops = self.history.entries.iter().filter(|it| matches!(it.event, Event::Stop { .. }));
        events.extend(stops.filter(|it| span.contains(&it.at_us)));
        let start_us = |it: &TimedEvent| match &it.event {
            Event::Produce(batch) => batch.sent_us,
            _ => it.at_us,
        };
        events.sort_by_key(|it| (start_us(it), it.at_us));
        events.dedup_by(|one, other| std::ptr::eq(*one, *other));
        let since_fault_ms =
            |at_us: u64| (at_us as f64 - self.history.first_fault_us.unwrap_or(0) as f64) / 1000.0;
        let evidence = events.into_iter().take(EVIDENCE_MAX).map(|it| Evidence {
            who: self.history.clients.label(&it.event).unwrap_or("the lab".into()),
            what: describe_event(&it.event),
            from_ms: since_fault_ms(start_us(it)),
            to_ms: since_fault_ms(it.at_us),
            has_failed: matches!(&it.event, Event::Produce(it) if it.offset.is_none()),
        });
        evidence.collect()
    }

    pub(super) fn has(&self, kind: FindingKind, topic: &str) -> bool {
        self.verdict.findings.iter().any(|it| it.kind == kind && it.topic == topic)
    }

    /// Records why the history cannot pass, once.
    pub(super) fn mark_incomplete(&mut self, reason: String) {
        if !self.verdict.incomplete.contains(&reason) {
            self.verdict.incomplete.push(reason);
        }
    }

    pub(super) fn finish(mut self) -> Verdict {
        self.verdict
            .findings
            .sort_by_key(|it| (it.allowed, it.kind, it.occasion, it.cause.is_none()));
        self.verdict
    }
}
