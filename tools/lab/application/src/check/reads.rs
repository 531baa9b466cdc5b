//! Translates what the application fetched from a partition into the consumption of a group, and
//! explains the anomalies that the checker finds in it. A record's value is its index in the log.
//!
//! A fetch is no promise to read the whole partition: an application may look at the last record of
//! its output when it starts. It owes all of its input, and of any other topic only the records from
//! a position that it had reached or committed.

use std::collections::HashMap;
use std::ops::Range;

use history::OperationOutcome;

use super::ClientSideCause;
use super::findings::Findings;
use super::index::IndexedHistory;
use super::translation::{Translation, indexes};
use crate::event::{Event, FindingKind, ReadBackLog, TimedEvent, TransactionState};

/// Whether, when and how often the application received one record of the log.
#[derive(Clone, Copy, Default)]
pub(super) struct Delivery<'a> {
    pub count: u32,
    pub first: Option<&'a TimedEvent>,
    /// The event with which its producer learned that it is stored.
    pub acknowledged: Option<&'a TimedEvent>,
    is_uncommitted: bool,
}

/// How the application has read one partition.
pub(super) struct Consumption<'a> {
    pub log: &'a ReadBackLog,
    /// One for each record of the log.
    pub deliveries: Vec<Delivery<'a>>,
    /// Whether the application keeps reading the topic. Only then does a position outlast a process.
    pub is_followed: bool,
    /// The highest position that it has reached.
    pub position: Option<i64>,
    /// The offsets over which a fetch or a commit has moved the position.
    jumps: Vec<(Range<i64>, &'a TimedEvent)>,
}

impl<'a> Consumption<'a> {
    pub(super) fn of(
        history: &IndexedHistory<'a>,
        entries: &[&'a TimedEvent],
        log: &'a ReadBackLog,
    ) -> Self {
        let topic = &log.partition.0;
        let is_followed = history.is_followed(topic);
        let mut deliveries = vec![Delivery::default(); log.records.len()];
        let (mut positions, mut jumps) = (HashMap::new(), Vec::new());
        positions.extend(history.is_input(topic).then_some((0, log.start)));
        for &entry in entries {
            let (acknowledged, received, is_uncommitted) = match &entry.event {
                Event::Input { offset, .. } => (Some((*offset, 1)), Vec::new(), false),
                Event::Produce(it) => (it.offset.zip(Some(it.records.len())), Vec::new(), false),
                Event::Commit { offset: at @ 0.., .. } => (None, vec![(*at, *at)], false),
                Event::Fetch { from, to, read_committed, .. } => {
                    (None, vec![(*from, *to)], !read_committed)
                }
                Event::Share(it) => {
                    (None, it.delivered.iter().map(|it| (it.0, it.1)).collect(), false)
                }
                _ => continue,
            };
            if let Some((offset, count)) = acknowledged {
                let range = index_range(log, offset, offset.saturating_add(count as i64));
                deliveries[range].iter_mut().for_each(|it| it.acknowledged = Some(entry));
            }
            for (from, to) in received {
                for delivery in &mut deliveries[index_range(log, from, to)] {
                    delivery.count += 1;
                    delivery.first.get_or_insert(entry);
                    delivery.is_uncommitted |= is_uncommitted;
                }
                let reader = if is_followed { 0 } else { history.process_of(entry, entry.at_us) };
                let position = positions.entry(reader).or_insert(from);
                // The checker of queues judges what a share group has passed.
                if *position < from && !matches!(entry.event, Event::Share(_)) {
                    jumps.push((*position..from, entry));
                }
                *position = to.max(*position);
            }
        }
        Self { log, deliveries, is_followed, position: positions.into_values().max(), jumps }
    }

    /// Whether the application itself has produced a record of the log.
    pub(super) fn is_own(&self, index: usize) -> bool {
        self.deliveries[index].acknowledged.is_some_and(|it| matches!(it.event, Event::Produce(_)))
    }

    /// The committed records, with their values.
    fn stored(&self) -> Vec<(i64, u64)> {
        let records = (0..).zip(&self.log.records);
        records
            .filter(|it| it.1.state == TransactionState::Committed)
            .map(|(index, it)| (it.offset, index))
            .collect()
    }

    pub(super) fn check(&self, entries: &[&'a TimedEvent], findings: &mut Findings<'_, 'a>) {
        let (log, partition) = (self.log, &self.log.partition);
        if entries
            .iter()
            .any(|it| matches!(it.event, Event::Input { offset, .. } if offset >= log.end))
        {
            findings.mark_incomplete(format!("{partition} has lost some of the lab's input"));
        }
        let (mut translation, mut fetched, mut aborted) =
            (Translation::new(), Vec::new(), Vec::new());
        for (value, (record, delivery)) in (0..).zip(log.records.iter().zip(&self.deliveries)) {
            if record.state == TransactionState::Aborted && delivery.is_uncommitted {
                translation.send(0, OperationOutcome::Fail, value);
                aborted.push((record.offset, value));
            }
            fetched.extend((delivery.count > 0).then_some(value));
            findings.verdict.consumed +=
                u64::from(delivery.count > 0 && record.state == TransactionState::Committed);
        }
        translation.poll(aborted);
        translation.consumed(0..0, fetched);
        self.jumps.iter().for_each(|it| translation.consumed(it.0.clone(), Vec::new()));
        let verdict = translation.check(self.stored());

        for index in indexes(&verdict.aborted_read) {
            let (offset, delivery) = (log.records[index].offset, self.deliveries[index]);
            findings.count(
                FindingKind::AbortedRead,
                Some(ClientSideCause::ReadUncommitted),
                &partition.0,
                || {
                    let example =
                        format!("{partition}: offset {offset} belongs to an aborted transaction");
                    (example, delivery.first.into_iter().chain(delivery.acknowledged).collect())
                },
            );
        }
        let lookups: HashMap<_, _> =
            HashMap::from_iter(entries.iter().filter_map(|it| match it.event {
                Event::LatestOffset { offset, .. } => Some((offset, *it)),
                _ => None,
            }));
        for offset in indexes(&verdict.unprocessed).map(|it| log.records[it].offset) {
            let Some((passed, jump)) = self.jumps.iter().find(|it| it.0.contains(&offset)) else {
                continue;
            };
            let lookup = lookups.get(&passed.end).copied();
            findings.count(
                FindingKind::Skipped,
                lookup.map(|_| ClientSideCause::ResetToLatest),
                &partition.0,
                || {
                    let example = format!(
                        "{partition}: offsets {offset} to {} were never fetched",
                        passed.end - 1
                    );
                    (example, [*jump].into_iter().chain(lookup).collect())
                },
            );
        }
    }
}

/// The index range in `log.records` of the offsets `from..to`.
fn index_range(log: &ReadBackLog, from: i64, to: i64) -> Range<usize> {
    let index = |offset| log.records.partition_point(|it| it.offset < offset);
    index(from)..index(to.max(from))
}
