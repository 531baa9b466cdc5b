//! Finds how far the application has committed a partition, and so which records it will not get again.

use std::collections::{BTreeMap, HashMap};

use super::index::IndexedHistory;
use super::reads::Consumption;
use crate::event::{Event, TimedEvent, TopicPartition};

/// The tokens that the application has passed on to itself through a topic, and not committed there,
/// each with that topic.
pub(super) fn tokens_under_way<'a>(
    history: &IndexedHistory<'a>,
    consumptions: &[Consumption<'a>],
) -> HashMap<u32, &'a str> {
    let mut tokens = HashMap::new();
    for consumption in consumptions.iter().filter(|it| it.is_followed && !it.log.tokens.is_empty())
    {
        let log = consumption.log;
        let has_group = history.activities.groups_of(&log.partition.0).next().is_some();
        let position =
            Commits::of(history, &log.partition).position.or(has_group.then_some(log.start));
        let records = log.records.iter().enumerate();
        let waiting = records.filter(|(index, it)| {
            position.is_some_and(|at| at <= it.offset) && consumption.is_own(*index)
        });
        tokens.extend(
            waiting.flat_map(|it| log.tokens_at(it.1.offset)).map(|it| (it, &*log.partition.0)),
        );
    }
    tokens
}

/// What the application has committed or accepted of one partition.
#[derive(Default)]
pub(super) struct Commits<'a> {
    /// The requests that advanced its position, by the new position.
    advancing: BTreeMap<i64, &'a TimedEvent>,
    /// The offset from which a new process would go on.
    pub position: Option<i64>,
    pub has_transactional: bool,
}

impl<'a> Commits<'a> {
    pub(super) fn of(history: &IndexedHistory<'a>, partition: &TopicPartition) -> Self {
        let (mut commits, mut pending, mut start_offset) = (Self::default(), HashMap::new(), None);
        for entry in history.entries {
            let process = || history.process_of(entry, entry.at_us);
            let committed = match &entry.event {
                Event::EndTransaction { committed, .. } => {
                    pending.remove(&process()).filter(|_| *committed)
                }
                Event::ShareGroup(it) => {
                    start_offset = start_offset.or(it
                        .positions
                        .iter()
                        .find(|it| it.0 == *partition)
                        .map(|it| it.1));
                    None
                }
                it if it.partition() != Some(partition) => None,
                Event::Commit { offset, transactional: true, .. } => {
                    commits.has_transactional = true;
                    pending.insert(process(), (*offset, entry));
                    None
                }
                Event::Commit { offset, .. } => Some((*offset, entry)),
                Event::Share(it) => {
                    it.acknowledged.iter().map(|it| (it.1, entry)).max_by_key(|it| it.0)
                }
                _ => None,
            };
            commits
                .advancing
                .extend(committed.filter(|it| commits.advancing.range(it.0..).next().is_none()));
        }
        let last = commits.advancing.last_key_value().map(|it| *it.0);
        Self { position: start_offset.or(last), ..commits }
    }

    pub(super) fn first_beyond(&self, offset: i64) -> Option<&'a TimedEvent> {
        self.advancing.range(offset.saturating_add(1)..).next().map(|it| *it.1)
    }
}
