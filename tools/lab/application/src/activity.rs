//! Tracks what an application keeps doing, and whether each of those things resumes after the faults.
//!
//! A service that produces orders and mails them has three activities: it writes the topic, reads
//! it, and is a member of a group. Each is judged alone, so that a living part cannot hide a dead
//! one. The lab waits on [`Activities`], and the checker replays the history into another instance.

use std::collections::{BTreeMap, BTreeSet};

use util::text::escape;
use util::words::list;

use crate::event::{Event, Expectations, TopicPartition};

/// Writes or reads that span less time than this are one burst.
const BURST_US: u64 = 200_000;
/// An activity that is silent for this many of its longest gaps has ended.
const GAPS_MAX: u64 = 4;
/// A silence that a busy machine may cause in any activity.
const JITTER_US: u64 = 1_000_000;
/// What happens this shortly after the recovery may be the end of a request that a fault held up, and
/// so is no sign of life.
const SETTLE_US: u64 = 1_000_000;
/// How long to wait for a second occurrence before an activity counts as one-off.
const PERIOD_MAX_US: u64 = 6_000_000;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Activity {
    /// The group sends heartbeats.
    Membership(String),
    /// The topic is fetched.
    Reading(String),
    /// The topic is produced to. A transactional write counts once it is committed.
    Writing(String),
    /// The group commits offsets.
    Committing(String),
}

/// When an activity occurred.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rhythm {
    pub first_us: u64,
    last_us: u64,
    pub longest_gap_us: u64,
}

impl Rhythm {
    /// Whether the activity is still going on: it has lasted longer than it has been silent, and
    /// the silence is not unusual for it.
    fn recurs_at(&self, now_us: u64) -> bool {
        let (span_us, silent_us) =
            (self.last_us - self.first_us, now_us.saturating_sub(self.last_us));
        span_us >= BURST_US.max(silent_us)
            && silent_us <= JITTER_US.max(self.longest_gap_us.saturating_mul(GAPS_MAX))
    }
}

#[derive(Debug, Default)]
struct GroupState {
    topics: BTreeSet<String>,
    is_member: bool,
    /// Whether it first appeared after the first fault.
    is_new: bool,
    heartbeat_us: u64,
    commit_us: u64,
}

#[derive(Debug, Default)]
struct PartitionState {
    /// The end of the records that were acknowledged since the first fault.
    written: i64,
    /// The offset that the application would fetch next. `None` if it has not used the partition.
    position: Option<i64>,
    committed: Option<i64>,
    /// When the application last fetched records or advanced its committed offset.
    consumed_us: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Activities {
    input: Option<String>,
    /// The activities before the first fault.
    rhythms: BTreeMap<Activity, Rhythm>,
    /// The activities that must resume. The declared input and output always must.
    owed: BTreeSet<Activity>,
    has_fault: bool,
    recovered_us: Option<u64>,
    groups: BTreeMap<String, GroupState>,
    partitions: BTreeMap<TopicPartition, PartitionState>,
    /// When each topic last got a record that is not in an open transaction.
    written_us: BTreeMap<String, u64>,
    /// The producer ID and the topic of each write in an open transaction.
    open_transactions: BTreeSet<(i64, String)>,
}

/// An activity that has not resumed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Stopped {
    pub activity: Activity,
    /// The topics that it concerns.
    pub topics: Vec<String>,
    /// For example, `the group mailer stopped reading orders at the fault`.
    pub text: String,
}

impl Activities {
    pub(crate) fn new(expected: &Expectations) -> Self {
        let reads = expected.input.clone().map(Activity::Reading);
        let owed = reads.into_iter().chain(expected.output.clone().map(Activity::Writing));
        Self { input: expected.input.clone(), owed: owed.collect(), ..Self::default() }
    }

    pub(crate) fn apply(&mut self, at_us: u64, event: &Event) {
        match event {
            Event::Produce(batch) if batch.offset.is_some() || batch.acks == 0 => {
                let topic = &batch.partition.0;
                self.note(at_us, || Activity::Writing(topic.clone()));
                match batch.producer.filter(|_| batch.transactional) {
                    Some((id, ..)) => drop(self.open_transactions.insert((id, topic.clone()))),
                    None => drop(self.written_us.insert(topic.clone(), at_us)),
                }
                // A write with acks=0 has no offset, so it lies somewhere beyond any position.
                self.note_record(&batch.partition, batch.offset.unwrap_or(i64::MAX));
            }
            Event::Input { partition, offset } => self.note_record(partition, *offset),
            Event::EndTransaction { producer_id, committed, aborted, .. }
                if *committed || *aborted =>
            {
                let ended = self.open_transactions.extract_if(.., |it| it.0 == *producer_id);
                self.written_us.extend(ended.filter(|_| *committed).map(|it| (it.1, at_us)));
            }
            Event::Fetch { partition, to, .. } => {
                self.note(at_us, || Activity::Reading(partition.0.clone()));
                let state = self.partitions.entry(partition.clone()).or_default();
                (state.position, state.consumed_us) = (Some(*to), at_us);
            }
            Event::Commit { group, partition, offset, .. } => {
                self.note(at_us, || Activity::Committing(group.clone()));
                let group = self.group(group);
                group.commit_us = at_us;
                group.topics.insert(partition.0.clone());
                let state = self.partitions.entry(partition.clone()).or_default();
                if state.committed.replace(*offset) < Some(*offset) {
                    state.consumed_us = at_us;
                }
            }
            Event::Join { group, topics, .. } => self.group(group).topics.extend(topics.clone()),
            Event::Heartbeat { group, .. } => {
                self.note(at_us, || Activity::Membership(group.clone()));
                let group = self.group(group);
                (group.is_member, group.heartbeat_us) = (true, at_us);
            }
            Event::Leave { group, .. } => self.group(group).is_member = false,
            Event::Fault { .. } if !self.has_fault => {
                self.has_fault = true;
                let recurring = self.rhythms.iter().filter(|(activity, rhythm)| match activity {
                    Activity::Membership(group) => self.groups[group].is_member,
                    _ => rhythm.recurs_at(at_us),
                });
                self.owed.extend(recurring.map(|it| it.0.clone()));
            }
            // A restarted application does not continue its transactions.
            Event::Stop => self.open_transactions.clear(),
            Event::Recovered => self.recovered_us = Some(at_us),
            _ => {}
        }
    }

    fn note(&mut self, at_us: u64, activity: impl FnOnce() -> Activity) {
        if !self.has_fault {
            let new = Rhythm { first_us: at_us, last_us: at_us, longest_gap_us: 0 };
            let rhythm = self.rhythms.entry(activity()).or_insert(new);
            rhythm.longest_gap_us = rhythm.longest_gap_us.max(at_us - rhythm.last_us);
            rhythm.last_us = at_us;
        }
    }

    fn note_record(&mut self, partition: &TopicPartition, offset: i64) {
        if self.has_fault {
            let state = self.partitions.entry(partition.clone()).or_default();
            state.written = state.written.max(offset.saturating_add(1));
        }
    }

    fn group(&mut self, name: &str) -> &mut GroupState {
        let new = GroupState { is_new: self.has_fault, ..GroupState::default() };
        self.groups.entry(name.to_owned()).or_insert(new)
    }

    /// Whether every group has formed, and it is known of every write and read whether it recurs.
    pub(crate) fn is_steady(&self, now_us: u64) -> bool {
        let is_known = |(activity, rhythm): (&Activity, &Rhythm)| {
            matches!(activity, Activity::Membership(_) | Activity::Committing(_))
                || self.owed.contains(activity)
                || rhythm.recurs_at(now_us)
                || now_us.saturating_sub(rhythm.last_us) > PERIOD_MAX_US
        };
        self.groups.values().all(|it| it.heartbeat_us.max(it.commit_us) > 0)
            && self.rhythms.iter().all(is_known)
    }

    pub(crate) fn is_owed(&self, activity: &Activity) -> bool {
        self.owed.contains(activity)
    }

    pub(crate) fn rhythm(&self, activity: &Activity) -> Option<&Rhythm> {
        self.rhythms.get(activity)
    }

    pub(crate) fn has_open_transaction(&self, topic: &str) -> bool {
        self.open_transactions.iter().any(|it| it.1 == topic)
    }

    /// The groups that subscribe to a topic or commit offsets of it.
    pub(crate) fn groups_of(&self, topic: &str) -> impl Iterator<Item = &String> {
        self.groups.iter().filter(move |it| it.1.topics.contains(topic)).map(|it| it.0)
    }

    /// Whether the application has done anything at all since the cluster recovered.
    pub(crate) fn is_alive(&self) -> bool {
        let heartbeats = self.groups.values().map(|it| it.heartbeat_us);
        let reads = self.partitions.values().map(|it| it.consumed_us);
        heartbeats.chain(reads).chain(self.written_us.values().copied()).any(|it| self.is_late(it))
    }

    /// The activities that must resume and have not. A group that has stopped also stands for its
    /// reads and commits.
    pub(crate) fn stopped(&self) -> Vec<Stopped> {
        let mut stopped: Vec<Stopped> = Vec::new();
        for activity in self.owed.iter().filter(|it| !self.has_resumed(it)) {
            let names = |group: &str| Vec::from_iter(self.groups[group].topics.iter().cloned());
            let (group, verb, topics) = match activity {
                Activity::Membership(group) => (Some(group), "reading", names(group)),
                Activity::Committing(group) => (Some(group), "committing offsets of", names(group)),
                Activity::Writing(topic) => (None, "writing to", vec![topic.clone()]),
                Activity::Reading(topic) => {
                    let groups = Vec::from_iter(self.groups_of(topic));
                    (
                        groups.first().copied().filter(|_| groups.len() == 1),
                        "reading",
                        vec![topic.clone()],
                    )
                }
            };
            let is_implied = |it: &Stopped| match (&it.activity, activity) {
                (Activity::Membership(_) | Activity::Reading(_), Activity::Committing(_))
                | (Activity::Membership(_), Activity::Reading(_)) => {
                    topics.iter().any(|topic| it.topics.contains(topic))
                }
                _ => false,
            };
            if !stopped.iter().any(is_implied) {
                let who = group.map_or("the application".into(), |it| format!("the group {it}"));
                let what = if topics.is_empty() { "its topics".into() } else { list(&topics) };
                let text =
                    escape(&format!("{who} stopped {verb} {what} at the fault")).into_owned();
                stopped.push(Stopped { activity: activity.clone(), topics, text });
            }
        }
        stopped
    }

    fn has_resumed(&self, activity: &Activity) -> bool {
        match activity {
            Activity::Writing(topic) => {
                self.written_us.get(topic).is_some_and(|it| self.is_late(*it))
            }
            Activity::Reading(topic) => {
                let reads_all =
                    self.input.as_ref() == Some(topic) || self.groups_of(topic).next().is_some();
                self.partitions_of(topic).all(|it| {
                    let position = it.position.or(reads_all.then_some(0));
                    self.is_late(it.consumed_us) || position.is_none_or(|at| at >= it.written)
                })
            }
            Activity::Membership(group) => {
                self.successors(group).any(|it| it.is_member && self.is_late(it.heartbeat_us))
            }
            Activity::Committing(group) => {
                let mut partitions =
                    self.groups[group].topics.iter().flat_map(|it| self.partitions_of(it));
                self.successors(group).any(|it| self.is_late(it.commit_us))
                    || !partitions.any(|it| self.is_late(it.consumed_us))
            }
        }
    }

    /// A group, and the new groups with the same topics: some applications draw a group ID at each
    /// start.
    fn successors(&self, name: &str) -> impl Iterator<Item = &GroupState> {
        let group = &self.groups[name];
        let new = self.groups.values().filter(|it| it.is_new && it.topics == group.topics);
        new.chain([group])
    }

    fn partitions_of(&self, topic: &str) -> impl Iterator<Item = &PartitionState> + use<'_> {
        let [from, to] = [i32::MIN, i32::MAX].map(|it| TopicPartition(topic.to_owned(), it));
        self.partitions.range(from..=to).map(|it| it.1)
    }

    fn is_late(&self, at_us: u64) -> bool {
        self.recovered_us.is_some_and(|it| at_us >= it.saturating_add(SETTLE_US))
    }
}
