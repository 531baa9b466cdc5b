//! Sorts a history's events by partition and topic, and derives what all checks share.

use std::collections::{BTreeMap, HashMap, HashSet};

use crate::activity::{Activities, Activity, Stopped};
use crate::event::{
    Digest, Event, Expectations, History, ProducedBatch, ReadBackLog, TimedEvent, TopicPartition,
};
use crate::narration::Clients;

pub(super) struct IndexedHistory<'a> {
    pub expected: &'a Expectations,
    pub entries: &'a [TimedEvent],
    pub clients: Clients<'a>,
    pub partitions: BTreeMap<&'a TopicPartition, PartitionEvents<'a>>,
    /// The attempts to produce to each topic, in the order in which they were sent.
    pub attempts: BTreeMap<&'a str, Vec<Attempt<'a>>>,
    pub activities: Activities,
    /// The activities that had not resumed when the lab stopped waiting.
    pub stopped: Vec<Stopped>,
    pub incomplete: Vec<String>,
    /// The time of the first injected fault. Only waiting after this time is measured, so that the
    /// application's startup does not count as an outage.
    pub first_fault_us: Option<u64>,
    /// When the last of the first instances began to receive records.
    pub ready_us: u64,
    pub recovered_us: Option<u64>,
    pub last_stop_us: Option<u64>,
    /// The instance and the start time of each process of the application, in that time's order.
    processes: Vec<(usize, u64)>,
    /// Whether the history marks starts and the recovery. Those of other programs may not.
    pub has_starts: bool,
}

#[derive(Default)]
pub(super) struct PartitionEvents<'a> {
    pub entries: Vec<&'a TimedEvent>,
    pub log: Option<&'a ReadBackLog>,
}

/// One attempt to produce a batch.
pub(super) struct Attempt<'a> {
    /// Its time is that at which the outcome became known.
    pub entry: &'a TimedEvent,
    pub batch: &'a ProducedBatch,
    /// The process of the application that sent the batch.
    pub process: usize,
    /// Equal for the batches of one transaction.
    pub transaction: Option<usize>,
    /// Whether the coordinator acknowledged the commit of its transaction.
    pub is_committed: bool,
    /// Whether any batch of the same request failed. Some libraries then send all of them again.
    pub has_request_failed: bool,
}

/// Gives each producer transaction an index, and records whether the transaction coordinator
/// acknowledged its commit (EndTxn).
#[derive(Default)]
struct Transactions {
    /// By producer ID and epoch: the number, and whether an unconfirmed commit may have ended it.
    open: HashMap<(i64, i16), (usize, bool)>,
    committed: Vec<bool>,
}

impl Transactions {
    fn number_of(&mut self, producer: (i64, i16)) -> usize {
        if self.open.get(&producer).is_none_or(|it| it.1) {
            self.open.insert(producer, (self.committed.len(), false));
            self.committed.push(false);
        }
        self.open[&producer].0
    }

    fn end(&mut self, producer: (i64, i16), committed: bool, aborted: bool) {
        if let Some((number, _)) = self.open.remove(&producer) {
            self.committed[number] = committed;
            self.open.extend((!committed && !aborted).then_some((producer, (number, true))));
        }
    }
}

impl<'a> IndexedHistory<'a> {
    pub(super) fn of(history: &'a History) -> Self {
        let (mut starts, mut stops) = (Vec::new(), Vec::new());
        for entry in &history.entries {
            match entry.event {
                Event::Start { instance } => starts.push((instance, entry.at_us)),
                Event::Stop { .. } => stops.push(entry.at_us),
                _ => {}
            }
        }
        let mut index = Self {
            expected: &history.expectations,
            entries: &history.entries,
            clients: Clients::of(history),
            partitions: BTreeMap::new(),
            attempts: BTreeMap::new(),
            activities: Activities::new(&history.expectations),
            stopped: Vec::new(),
            incomplete: Vec::new(),
            first_fault_us: None,
            ready_us: 0,
            recovered_us: history
                .entries
                .iter()
                .rfind(|it| it.event == Event::Recovered)
                .map(|it| it.at_us),
            last_stop_us: stops.last().copied(),
            has_starts: !starts.is_empty(),
            processes: match starts.split_first() {
                Some((first, later)) => [&[(first.0, 0)], later].concat(),
                None => [0]
                    .iter()
                    .chain(&stops[..stops.len().saturating_sub(1)])
                    .map(|it| (0, *it))
                    .collect(),
            },
        };
        let mut transactions = Transactions::default();
        history.entries.iter().for_each(|entry| index.add(entry, &mut transactions));
        let calm = history.entries.iter().take_while(|it| index.is_calm(0, it.at_us));
        let mut instances = HashSet::new();
        let firsts = calm.filter(|it| {
            it.event.received().is_some() && instances.insert(index.clients.instance(&it.event))
        });
        index.ready_us = firsts.map(|it| it.at_us).max().unwrap_or(0);
        if history.entries.last().is_none_or(|it| it.event != Event::End) {
            index.incomplete.push("the history is truncated".into());
        }
        let request = |it: &Attempt<'_>| (it.batch.connection, it.batch.sent_us);
        let failed = index.attempts.values().flatten().filter(|it| it.batch.offset.is_none());
        let failed: HashSet<_> = failed.map(request).collect();
        for attempts in index.attempts.values_mut() {
            attempts.sort_by_key(|it| it.batch.sent_us);
            for it in attempts {
                it.is_committed = it.transaction.is_some_and(|it| transactions.committed[it]);
                it.has_request_failed = failed.contains(&request(it));
            }
        }
        index
    }

    fn add(&mut self, entry: &'a TimedEvent, transactions: &mut Transactions) {
        self.activities.apply(entry.at_us, &entry.event);
        if let Some(partition) = entry.event.partition() {
            self.partitions.entry(partition).or_default().entries.push(entry);
        }
        match &entry.event {
            Event::Produce(batch) => {
                let attempt = Attempt {
                    entry,
                    batch,
                    process: self.process_of(entry, batch.sent_us),
                    transaction: batch.producer.map(|it| transactions.number_of((it.0, it.1))),
                    is_committed: false,
                    has_request_failed: false,
                };
                self.attempts.entry(&batch.partition.0).or_default().push(attempt);
            }
            Event::EndTransaction { producer_id, producer_epoch, committed, aborted, .. } => {
                transactions.end((*producer_id, *producer_epoch), *committed, *aborted)
            }
            Event::Log(log) => self.partitions.entry(&log.partition).or_default().log = Some(log),
            Event::Fault { .. } => self.first_fault_us = self.first_fault_us.or(Some(entry.at_us)),
            Event::Deadline => self.stopped = self.activities.stopped(),
            Event::Incomplete { reason } => self.incomplete.push(reason.clone()),
            _ => {}
        }
    }

    pub(super) fn log(&self, partition: &TopicPartition) -> Option<&'a ReadBackLog> {
        self.partitions.get(partition)?.log
    }

    pub(super) fn partitions_of(
        &self,
        topic: &str,
    ) -> impl Iterator<Item = &PartitionEvents<'a>> + use<'_, 'a> {
        let [from, to] = [i32::MIN, i32::MAX].map(|it| TopicPartition(topic.to_owned(), it));
        self.partitions.range::<TopicPartition, _>(from..=to).map(|it| it.1)
    }

    pub(super) fn logs_of(
        &self,
        topic: &str,
    ) -> impl Iterator<Item = &'a ReadBackLog> + use<'_, 'a> {
        self.partitions_of(topic).filter_map(|it| it.log)
    }

    /// How many committed records of a topic have each content.
    pub(super) fn committed_copies(&self, topic: &str) -> HashMap<Digest, usize> {
        let mut copies = HashMap::new();
        for stored in self.logs_of(topic).flat_map(|it| it.committed()) {
            *copies.entry(stored.digest).or_default() += 1;
        }
        copies
    }

    /// The process that was running at `at_us` on the instance behind an event.
    pub(super) fn process_of(&self, entry: &TimedEvent, at_us: u64) -> usize {
        let instance = self.clients.instance(&entry.event);
        let started = &self.processes[..self.processes.partition_point(|it| it.1 <= at_us)];
        started.iter().rposition(|it| it.0 == instance).unwrap_or(0)
    }

    /// 0 for the first process.
    pub(super) fn started_us(&self, process: usize) -> u64 {
        self.processes[process].1
    }

    pub(super) fn has_successor(&self, process: usize) -> bool {
        self.processes[process + 1..].iter().any(|it| it.0 == self.processes[process].0)
    }

    pub(super) fn has_restarts(&self) -> bool {
        self.processes.len() > 1
    }

    /// When the lab stopped the application for good.
    pub(super) fn end_us(&self) -> u64 {
        self.last_stop_us.or(self.entries.last().map(|it| it.at_us)).unwrap_or(0)
    }

    /// Whether the application keeps reading a topic, and does not only look at it.
    pub(super) fn is_followed(&self, topic: &str) -> bool {
        self.activities.is_owed(&Activity::Reading(topic.to_owned()))
            || self.activities.groups_of(topic).next().is_some()
            || !self.has_starts && self.expected.input.is_none()
    }

    /// Whether the time between two moments lies before the first fault or after the recovery.
    pub(super) fn is_calm(&self, from_us: u64, to_us: u64) -> bool {
        self.first_fault_us.is_none_or(|it| to_us < it)
            || self.recovered_us.is_some_and(|it| from_us > it)
    }

    pub(super) fn duration_after_first_fault_us(&self, from_us: u64, to_us: u64) -> Option<u64> {
        to_us.checked_sub(from_us.max(self.first_fault_us?))
    }

    pub(super) fn is_input(&self, topic: &str) -> bool {
        self.expected.input.as_deref() == Some(topic)
    }

    pub(super) fn is_output(&self, topic: &str) -> bool {
        self.expected.output.as_deref() == Some(topic)
    }

    /// The first time at which the lab saw another broker lead the partition of an attempt.
    pub(super) fn leader_change_after(&self, batch: &ProducedBatch) -> Option<&'a TimedEvent> {
        let leaders = &self.partitions.get(&batch.partition)?.entries;
        let later = &leaders[leaders.partition_point(|it| it.at_us < batch.sent_us)..];
        later
            .iter()
            .copied()
            .find(|it| matches!(it.event, Event::Leader { broker, .. } if broker != batch.broker))
    }
}
