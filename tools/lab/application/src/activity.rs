//! Tracks what an application keeps doing, and whether each of those things resumes after the faults.
//!
//! A service that produces orders and mails them has three activities: it writes the topic, reads
//! it, and is a member of a group. Each is judged alone, so that a living part cannot hide a dead
//! one. The lab waits on [`Activities`], and the checker replays the history into another instance.
//!
//! A one-time burst at startup, such as restoring state, need not resume. So an activity counts as
//! repeating only if it has lasted longer than its present silence, and that silence is not
//! unusually long for it. A fixed period before the fault would make the result depend on when the
//! fault comes.

use std::collections::{BTreeMap, BTreeSet};

use util::text::escape;
use util::words::list;

use crate::event::{Event, Expectations, ProducedBatch, TopicPartition};

/// Writes or reads that span less time than this are one burst.
const BURST_US: u64 = 200_000;
/// How long writes or reads must have gone on before the faults begin. A load at startup is often
/// shorter.
const STEADY_US: u64 = 2_000_000;
/// How soon after a fault the last write must come for the fault to be the reason.
const AFTERMATH_US: u64 = 500_000;
/// An activity that is silent for this many of its longest gaps has ended.
const GAPS_MAX: u64 = 4;
/// A silence that a busy machine may cause in any activity.
const JITTER_US: u64 = 1_000_000;
/// What happens this shortly after the recovery may be the end of a request that a fault held up, and
/// so is no sign of life.
const SETTLE_US: u64 = 1_000_000;
/// How long to wait for a second occurrence before an activity counts as one-off.
const PERIOD_MAX_US: u64 = 6_000_000;
/// How often the writes to a topic must have come back to a partition for it to be in regular use. A
/// sticky partitioner may leave one for good.
const VISITS_MIN: u32 = 4;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Activity {
    /// The group sends heartbeats.
    Membership(String),
    /// The topic is fetched.
    Reading(String),
    /// The topic is produced to. A transactional write counts once it is committed.
    Writing(String),
    /// The client with the second name produces to the topic with the first.
    WritingAs(String, String),
    /// The partition is produced to, in turn with others.
    WritingPartition(TopicPartition),
    /// The group commits offsets.
    Committing(String),
}

impl Activity {
    pub(crate) fn is_write(&self) -> bool {
        matches!(self, Self::Writing(_) | Self::WritingAs(..) | Self::WritingPartition(_))
    }
}

/// When an activity occurred.
#[derive(Clone, Copy, Debug)]
struct Rhythm {
    first_us: u64,
    last_us: u64,
    longest_gap_us: u64,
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
    /// Whether it has subscribed, and so gets partitions assigned. Otherwise it only commits offsets.
    has_joined: bool,
    /// Whether it first appeared after a restart of the application.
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
    /// The position when the cluster recovered.
    recovered_at: i64,
    /// When the committed offset first advanced after the recovery.
    first_late_commit_us: Option<u64>,
    /// Whether commits have gone on since. A single one may only have caught up with a consumer that
    /// has died.
    keeps_committing: bool,
    /// The latest write of any client.
    writer: WriterState,
    /// How often a write to it followed one to another partition of its topic.
    visits: u32,
}

/// One client's writes to one topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct WriterState {
    last_us: u64,
    has_failed: bool,
    /// Whether it first appeared after the first fault.
    is_new: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Activities {
    input: Option<String>,
    /// The activities before the first fault.
    rhythms: BTreeMap<Activity, Rhythm>,
    /// The activities that must resume. The declared input and output always must.
    owed: BTreeSet<Activity>,
    faults_us: Vec<u64>,
    has_restarted: bool,
    /// Whether there are several instances. A client may then have lost its work to another.
    is_replicated: bool,
    /// The client ID and the instance of each connection.
    clients: BTreeMap<u64, (String, usize)>,
    /// By topic and client ID.
    writers: BTreeMap<String, BTreeMap<String, WriterState>>,
    /// The partition of each topic's latest write.
    visited: BTreeMap<String, i32>,
    recovered_us: Option<u64>,
    groups: BTreeMap<String, GroupState>,
    partitions: BTreeMap<TopicPartition, PartitionState>,
    /// When each topic last got a record that is not in an open transaction.
    written_us: BTreeMap<String, u64>,
    /// The producer ID, the topic and the instance of each write in an open transaction.
    open_transactions: BTreeSet<(i64, String, usize)>,
}

/// An activity that has not resumed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Stopped {
    pub activity: Activity,
    /// The topics that it concerns.
    pub topics: Vec<String>,
    /// For example, `the group mailer stopped reading orders at the fault`.
    pub text: String,
    /// False if it may also have finished its work, or have handed it to another client.
    pub is_certain: bool,
}

impl Activities {
    pub(crate) fn new(expected: &Expectations) -> Self {
        let reads = expected.input.clone().map(Activity::Reading);
        let owed = reads.into_iter().chain(expected.output.clone().map(Activity::Writing));
        Self { input: expected.input.clone(), owed: owed.collect(), ..Self::default() }
    }

    pub(crate) fn apply(&mut self, at_us: u64, event: &Event) {
        if let Event::Produce(batch) = event {
            self.note_writer(at_us, batch);
        }
        match event {
            Event::Connect { connection, client_id, instance, .. } => {
                drop(self.clients.insert(*connection, (client_id.clone(), *instance)))
            }
            Event::Produce(batch) if batch.offset.is_some() || batch.acks == 0 => {
                let topic = &batch.partition.0;
                self.note(at_us, || Activity::Writing(topic.clone()));
                let instance = self.clients.get(&batch.connection).map_or(0, |it| it.1);
                match batch.producer.filter(|_| batch.transactional) {
                    Some((id, ..)) => {
                        _ = self.open_transactions.insert((id, topic.clone(), instance))
                    }
                    None => _ = self.written_us.insert(topic.clone(), at_us),
                }
                // A write with acks=0 has no offset, so it lies somewhere beyond any position.
                self.note_record(&batch.partition, batch.offset.unwrap_or(i64::MAX));
            }
            Event::Input { partition, offset, .. } => self.note_record(partition, *offset),
            Event::EndTransaction { producer_id, committed, aborted, .. }
                if *committed || *aborted =>
            {
                let ended = self.open_transactions.extract_if(.., |it| it.0 == *producer_id);
                self.written_us.extend(ended.filter(|_| *committed).map(|it| (it.1, at_us)));
            }
            _ if let Some((partition, to)) = event.received() => {
                self.note(at_us, || Activity::Reading(partition.0.clone()));
                let state = self.partitions.entry(partition.clone()).or_default();
                (state.position, state.consumed_us) = (Some(to), at_us);
            }
            Event::Commit { group, partition, offset, .. } => {
                self.note(at_us, || Activity::Committing(group.clone()));
                let group = self.group(group);
                group.commit_us = at_us;
                group.topics.insert(partition.0.clone());
                let is_late = self.is_late(at_us);
                let state = self.partitions.entry(partition.clone()).or_default();
                if state.committed.replace(*offset) < Some(*offset) {
                    state.consumed_us = at_us;
                    if is_late {
                        let first_us = *state.first_late_commit_us.get_or_insert(at_us);
                        state.keeps_committing |=
                            *offset > state.recovered_at || at_us >= first_us + SETTLE_US;
                    }
                }
            }
            Event::Join { group, topics, .. } => {
                let group = self.group(group);
                group.has_joined = true;
                group.topics.extend(topics.clone());
            }
            Event::Heartbeat { group, .. } => {
                self.note(at_us, || Activity::Membership(group.clone()));
                let group = self.group(group);
                (group.is_member, group.heartbeat_us) = (true, at_us);
            }
            Event::Leave { group, .. } => self.group(group).is_member = false,
            Event::Fault { .. } if self.has_fault() => self.faults_us.push(at_us),
            Event::Fault { .. } => {
                self.faults_us.push(at_us);
                let recurring = self.rhythms.iter().filter(|(activity, rhythm)| match activity {
                    Activity::Membership(group) => self.groups[group].is_member,
                    Activity::Committing(group) if self.groups[group].is_member => true,
                    Activity::WritingPartition(it) if self.partitions[it].visits < VISITS_MIN => {
                        false
                    }
                    Activity::WritingAs(..) if self.is_replicated => false,
                    _ => rhythm.recurs_at(at_us),
                });
                self.owed.extend(recurring.map(|it| it.0.clone()));
            }
            // A restarted application does not continue its transactions.
            Event::Start { instance } => {
                self.open_transactions.retain(|it| it.2 != *instance);
                self.is_replicated |= *instance > 0;
                self.owed
                    .retain(|it| !self.is_replicated || !matches!(it, Activity::WritingAs(..)));
            }
            Event::Stop { .. } => self.has_restarted = true,
            Event::Recovered => {
                self.recovered_us = Some(at_us);
                self.partitions
                    .values_mut()
                    .for_each(|it| it.recovered_at = it.position.unwrap_or(0));
            }
            _ => {}
        }
    }

    pub(crate) fn has_fault(&self) -> bool {
        !self.faults_us.is_empty()
    }

    fn note_writer(&mut self, at_us: u64, batch: &ProducedBatch) {
        let (topic, has_failed) = (&batch.partition.0, batch.offset.is_none() && batch.acks != 0);
        let client = self.clients.get(&batch.connection).map(|it| it.0.clone()).unwrap_or_default();
        self.note(at_us, || Activity::WritingAs(topic.clone(), client.clone()));
        let new = WriterState { is_new: self.has_fault(), ..WriterState::default() };
        let writer = self.writers.entry(topic.clone()).or_default().entry(client).or_insert(new);
        (writer.last_us, writer.has_failed) = (at_us, has_failed);
        self.note(at_us, || Activity::WritingPartition(batch.partition.clone()));
        let previous = self.visited.insert(topic.clone(), batch.partition.1);
        let state = self.partitions.entry(batch.partition.clone()).or_default();
        state.visits = state.visits.saturating_add(u32::from(previous != Some(batch.partition.1)));
        state.writer = WriterState { last_us: at_us, has_failed, is_new: false };
    }

    fn note(&mut self, at_us: u64, activity: impl FnOnce() -> Activity) {
        if !self.has_fault() {
            let new = Rhythm { first_us: at_us, last_us: at_us, longest_gap_us: 0 };
            let rhythm = self.rhythms.entry(activity()).or_insert(new);
            rhythm.longest_gap_us = rhythm.longest_gap_us.max(at_us - rhythm.last_us);
            rhythm.last_us = at_us;
        }
    }

    fn note_record(&mut self, partition: &TopicPartition, offset: i64) {
        if self.has_fault() {
            let state = self.partitions.entry(partition.clone()).or_default();
            state.written = state.written.max(offset.saturating_add(1));
        }
    }

    fn group(&mut self, name: &str) -> &mut GroupState {
        let new = GroupState { is_new: self.has_restarted, ..GroupState::default() };
        self.groups.entry(name.to_owned()).or_insert(new)
    }

    /// Whether every group has formed, and it is known of every write and read whether it recurs.
    pub(crate) fn is_steady(&self, now_us: u64) -> bool {
        let is_known = |(activity, rhythm): (&Activity, &Rhythm)| {
            !matches!(activity, Activity::Reading(_) | Activity::Writing(_))
                || self.owed.contains(activity)
                || rhythm.recurs_at(now_us) && rhythm.last_us - rhythm.first_us >= STEADY_US
                || now_us.saturating_sub(rhythm.last_us) > PERIOD_MAX_US
        };
        self.groups.values().all(|it| it.heartbeat_us.max(it.commit_us) > 0)
            && self.rhythms.iter().all(is_known)
    }

    pub(crate) fn is_owed(&self, activity: &Activity) -> bool {
        self.owed.contains(activity)
    }

    /// The longest time between two occurrences before the first fault, if the activity must resume.
    pub(crate) fn usual_gap_us(&self, activity: &Activity) -> Option<u64> {
        self.rhythms.get(activity).filter(|_| self.is_owed(activity)).map(|it| it.longest_gap_us)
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

    /// Whether an activity that must resume has not.
    pub(crate) fn is_any_stopped(&self) -> bool {
        self.owed.iter().any(|it| !self.has_resumed(it))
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
                Activity::Writing(topic) | Activity::WritingAs(topic, _) => {
                    (None, "writing to", vec![topic.clone()])
                }
                Activity::WritingPartition(it) => (None, "writing to", vec![it.0.clone()]),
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
                | (Activity::Membership(_), Activity::Reading(_))
                | (Activity::Writing(_), Activity::WritingAs(..)) => true,
                (earlier, Activity::WritingPartition(_)) => earlier.is_write(),
                _ => false,
            };
            let shares_topic = |it: &&Stopped| topics.iter().any(|topic| it.topics.contains(topic));
            if !stopped.iter().filter(shares_topic).any(is_implied) {
                let who = match (activity, group) {
                    (Activity::WritingAs(_, client), _) => format!("the client {client}"),
                    (_, Some(group)) => format!("the group {group}"),
                    (_, None) => "the application".into(),
                };
                let what = match activity {
                    Activity::WritingPartition(it) => format!("{}-{}", it.0, it.1),
                    _ if topics.is_empty() => "its topics".into(),
                    _ => list(&topics),
                };
                let is_certain = self.is_stopped_by_fault(activity);
                let when =
                    if is_certain { " at the fault" } else { ", and may have finished or failed" };
                let text = escape(&format!("{who} stopped {verb} {what}{when}")).into_owned();
                stopped.push(Stopped { activity: activity.clone(), topics, text, is_certain });
            }
        }
        stopped
    }

    /// Whether an activity that has not resumed was ended by a fault. Writes may also end because the
    /// work is done, so their last attempt must have failed or lie next to a fault.
    fn is_stopped_by_fault(&self, activity: &Activity) -> bool {
        let Some(rhythm) = self.rhythms.get(activity) else { return true };
        let last = match activity {
            Activity::Writing(_) if self.input.is_some() => return true,
            Activity::Writing(topic) => {
                self.writers[topic].values().max().copied().unwrap_or_default()
            }
            Activity::WritingAs(topic, client) => self.writers[topic][client],
            Activity::WritingPartition(it) => self.partitions[it].writer,
            Activity::Committing(group) => {
                // One that still writes and commits, without advancing, may only be slow.
                let commit_us = self.groups[group].commit_us;
                let is_busy =
                    self.is_late(commit_us) && self.written_us.values().any(|it| self.is_late(*it));
                return commit_us >= rhythm.first_us + BURST_US && !is_busy;
            }
            Activity::Membership(_) | Activity::Reading(_) => return true,
        };
        let before_us = BURST_US.max(rhythm.longest_gap_us.saturating_mul(2));
        let is_next_to = |at_us: &u64| {
            (at_us.saturating_sub(before_us)..=at_us.saturating_add(AFTERMATH_US))
                .contains(&last.last_us)
        };
        last.has_failed || self.faults_us.iter().any(is_next_to)
    }

    fn has_resumed(&self, activity: &Activity) -> bool {
        match activity {
            Activity::Writing(topic) => {
                self.written_us.get(topic).is_some_and(|it| self.is_late(*it))
            }
            // A producer that is created again may get a new client ID.
            Activity::WritingAs(topic, client) => self.writers[topic]
                .iter()
                .any(|(name, it)| (name == client || it.is_new) && self.is_late(it.last_us)),
            Activity::WritingPartition(it) => self.is_late(self.partitions[it].writer.last_us),
            Activity::Reading(topic) => {
                let reads_all = self.input.as_ref() == Some(topic)
                    || self.groups_of(topic).any(|it| self.groups[it].has_joined);
                self.partitions_of(topic).all(|it| {
                    let position = it.position.or(reads_all.then_some(0));
                    self.is_late(it.consumed_us) || position.is_none_or(|at| at >= it.written)
                })
            }
            Activity::Membership(group) => {
                self.successors(group).any(|it| it.is_member && self.is_late(it.heartbeat_us))
            }
            Activity::Committing(group) => {
                let partitions =
                    || self.groups[group].topics.iter().flat_map(|it| self.partitions_of(it));
                self.successors(group).any(|it| self.is_late(it.commit_us))
                    && partitions().any(|it| it.keeps_committing)
                    || partitions().all(|it| it.position <= Some(it.recovered_at))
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
