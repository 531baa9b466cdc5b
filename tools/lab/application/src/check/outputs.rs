//! Translates the traced outputs in a topic into the inputs that the application has processed, and
//! explains the anomalies that the checker finds in them.
//!
//! An input without output is lost only once the application has committed a later offset, also in
//! the topics between its stages. Until then, the next process would fetch it again.

use std::collections::HashMap;

use super::ClientSideCause;
use super::commits::Commits;
use super::findings::Findings;
use super::index::{Attempt, IndexedHistory};
use super::trace::{Expected, Input};
use super::translation::{Translation, indexes};
use super::verdict::Occasion;
use super::writes::StoredCopy;
use crate::event::{Event, FindingKind, TimedEvent};

pub(super) struct OutputChecker<'c, 'h, 'a> {
    pub history: &'h IndexedHistory<'a>,
    pub topic: &'c str,
    pub copies: &'c [StoredCopy<'h, 'a>],
    pub under_way: &'c HashMap<u32, &'a str>,
    /// Whether the recording is complete, so that missing output is missing for good.
    pub has_finished: bool,
}

impl<'h, 'a> OutputChecker<'_, 'h, 'a> {
    /// `observed` are the numbers of outputs in this run. Returns whether all inputs were judged.
    pub(super) fn check(
        &self,
        inputs: &[Input<'_, 'a>],
        observed: &[i32],
        findings: &mut Findings<'_, 'a>,
    ) -> bool {
        let (history, topic) = (self.history, self.topic);
        let expected = Expected::of(history, topic, observed);
        let is_compared = history.expected.expected_outputs.contains_key(topic);
        if inputs.iter().any(|it| expected.count(it) == Some(0) && !it.outputs.is_empty()) {
            findings.mark_incomplete(format!(
                "which inputs get a record in {topic} differs from run to run; check it with application.verify"
            ));
            return false;
        }
        let partitions = inputs.chunk_by(|one, other| std::ptr::eq(one.source, other.source));
        let undecided: usize =
            partitions.map(|it| self.check_partition(it, &expected, findings)).sum();
        if undecided > 0 && (is_compared || history.has_restarts()) {
            findings.mark_incomplete(match is_compared {
                true => format!("the run without faults had too few inputs to tell what {topic} must get; check it with application.verify"),
                false => format!(
                    "the inputs have different numbers of records in {topic}; name it in application.output if each \
                     must have one, or run `janus lab test`, which compares with a run without faults"
                ),
            });
        }
        // A failed write did no harm if its input got another output.
        if self.has_finished && undecided == 0 && !findings.has(FindingKind::Unprocessed, topic) {
            findings
                .verdict
                .findings
                .retain(|it| it.kind != FindingKind::Abandoned || it.topic != topic);
        }
        undecided == 0
    }

    /// Returns the number of inputs of which it is unknown how many outputs they must have.
    fn check_partition(
        &self,
        inputs: &[Input<'_, 'a>],
        expected: &Expected<'_>,
        findings: &mut Findings<'_, 'a>,
    ) -> usize {
        let (history, topic, log) = (self.history, self.topic, inputs[0].source.log);
        let commits = Commits::of(history, &log.partition);
        // An application that commits nothing owes all inputs.
        let end = commits.position.unwrap_or(i64::MAX);
        let (mut processed, mut undecided) = (Vec::new(), 0);
        for (value, input) in (0..).zip(inputs) {
            let (has, is_passed) = (input.outputs.len(), input.offset < end && !input.is_under_way);
            let times = match expected.count(input) {
                None => {
                    undecided +=
                        usize::from(!input.is_skipped() && (input.is_overtaken || has > 0));
                    1
                }
                Some(count) if has >= count => 1 + usize::from(has > count),
                Some(_) if input.is_skipped() || !self.has_finished => 1,
                Some(_) if input.has_open_output && is_passed => {
                    findings.mark_incomplete(format!("{topic} has records of an open transaction"));
                    1
                }
                Some(_) if !is_passed && !self.is_after_recovery(input) => {
                    findings.mark_incomplete(format!(
                        "the application did not finish {}",
                        log.partition
                    ));
                    1
                }
                Some(_) => usize::from(input.is_under_way),
            };
            processed.extend(std::iter::repeat_n(value, times));
        }
        let mut translation = Translation::new();
        translation.consumed(log.start..end, processed);
        let verdict =
            translation.check((0..).zip(inputs).map(|(value, it)| (it.offset, value)).collect());
        let is_early = self.commits_early(inputs, &commits);
        indexes(&verdict.unprocessed)
            .for_each(|it| self.report_missing(&inputs[it..], &commits, is_early, findings));
        indexes(&verdict.reprocessed)
            .for_each(|it| self.report_repeated(&inputs[it], &commits, findings));
        undecided
    }

    fn is_after_recovery(&self, input: &Input<'_, '_>) -> bool {
        input.source.deliveries[input.index].acknowledged.map(|it| it.at_us)
            > self.history.recovered_us
    }

    fn attempts_of(&self, input: &Input<'_, '_>) -> Vec<&'h Attempt<'a>> {
        let find = |place| {
            self.copies.binary_search_by_key(place, |it| (it.log.partition.1, it.record.offset))
        };
        input.outputs.iter().filter_map(|it| self.copies[find(it).ok()?].attempt).collect()
    }

    /// Whether it is known that the application does not simply drop some inputs: from the run
    /// without faults, or because a commit has preceded an output.
    fn commits_early(&self, inputs: &[Input<'_, 'a>], commits: &Commits<'a>) -> bool {
        self.history.expected.expected_outputs.contains_key(self.topic)
            || inputs.iter().any(|input| {
                let sent_us = self.attempts_of(input).iter().map(|it| it.batch.sent_us).min();
                commits.first_beyond(input.offset).is_some_and(|it| Some(it.at_us) < sent_us)
            })
    }

    /// `inputs` begins with the one that lacks output.
    fn report_missing(
        &self,
        inputs: &[Input<'_, 'a>],
        commits: &Commits<'a>,
        is_early: bool,
        findings: &mut Findings<'_, 'a>,
    ) {
        let (history, topic, input) = (self.history, self.topic, &inputs[0]);
        let commit = commits.first_beyond(input.offset);
        let process = commit.map(|it| history.process_of(it, it.at_us));
        let unwritten = history.attempts.get(topic).into_iter().flatten().rfind(|it| {
            Some(it.process) == process
                && history.has_successor(it.process)
                && it.batch.offset.is_none()
        });
        // What the producer has lost also shows as missing output, and has its own cause.
        let has_losses =
            findings.has(FindingKind::Lost, topic) || findings.has(FindingKind::Abandoned, topic);
        let is_early = commit.is_some() && !has_losses && (is_early || unwritten.is_some());
        let next_us =
            inputs[1..].iter().find_map(|it| Some(self.attempts_of(it).first()?.entry.at_us));
        let occasion = match next_us {
            Some(_)
                if self.fetches_of(input).any(|it| it.at_us < history.ready_us)
                    && next_us < history.first_fault_us =>
            {
                Some(Occasion::Start)
            }
            None if self.is_after_recovery(input) => Some(Occasion::End),
            _ => None,
        };
        let cause = is_early.then_some(ClientSideCause::CommitBeforeProcessing);
        findings.count_on(occasion, FindingKind::Unprocessed, cause, topic, || {
            let (partition, offset) = (&input.source.log.partition, input.offset);
            let stop = commit.filter(|_| is_early).and_then(|commit| {
                let instance = history.clients.instance(&commit.event);
                let mut stops = history.entries.iter().filter(|it| it.at_us > commit.at_us);
                let stop = stops.find(
                    |it| matches!(it.event, Event::Stop { instance: its, .. } if its == instance),
                );
                stop.filter(|it| next_us.is_none_or(|next_us| it.at_us < next_us))
            });
            let events = self
                .fetches_of(input)
                .chain(commit)
                .chain(unwritten.map(|it| it.entry))
                .chain(stop);
            (format!("{partition}: {topic} lacks the output of offset {offset}"), events.collect())
        });
    }

    fn report_repeated(
        &self,
        input: &Input<'_, 'a>,
        commits: &Commits<'a>,
        findings: &mut Findings<'_, 'a>,
    ) {
        let (topic, delivery) = (self.topic, input.source.deliveries[input.index]);
        // What the producer has duplicated has its own cause.
        if delivery.count < 2 && findings.has(FindingKind::Duplicated, topic) {
            return;
        }
        let attempts = self.attempts_of(input);
        // A share group has no offsets that a transaction could commit.
        let is_refetched = delivery.count > 1
            && delivery.first.is_some_and(|it| matches!(it.event, Event::Fetch { .. }));
        let cause =
            match (attempts.iter().any(|it| it.batch.transactional), commits.has_transactional) {
                (false, _) => Some(ClientSideCause::NoTransaction),
                (true, false) => Some(ClientSideCause::OffsetsOutsideTransaction),
                (true, true) => None,
            };
        let last_us = attempts.iter().map(|it| it.entry.at_us).max();
        let occasion = match last_us {
            Some(_) if last_us < self.history.first_fault_us => Some(Occasion::Start),
            Some(it) if it > self.history.end_us() => Some(Occasion::End),
            _ => None,
        };
        findings.count_on(
            occasion,
            FindingKind::Reprocessed,
            cause.filter(|_| is_refetched),
            topic,
            || {
                let (partition, offset, count) =
                    (&input.source.log.partition, input.offset, input.outputs.len());
                let events = attempts.iter().map(|it| it.entry).chain(self.fetches_of(input));
                (
                    format!("{partition}: {topic} has {count} records for offset {offset}"),
                    events.collect(),
                )
            },
        );
    }

    fn fetches_of(&self, input: &Input<'_, 'a>) -> impl Iterator<Item = &'a TimedEvent> {
        let has_it = |it: &&TimedEvent| match &it.event {
            Event::Fetch { from, to, .. } => (*from..*to).contains(&input.offset),
            Event::Share(it) => it.delivered.iter().any(|it| (it.0..it.1).contains(&input.offset)),
            _ => false,
        };
        self.history.partitions[&input.source.log.partition]
            .entries
            .iter()
            .copied()
            .filter(has_it)
            .take(2)
    }
}
