//! What the lab needs to know of a running application, in order to pace its input and to decide how
//! long to wait for it.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use crate::activity::Activities;
use crate::event::{Digest, Event, Expectations, TopicPartition};

/// The default session timeout of the group protocols in which the broker sets it.
pub(crate) const SESSION_TIMEOUT_MS: u32 = 45_000;
/// How long a member of the consumer protocol may wait for partitions that a dead member has.
const ASSIGNMENT_WAIT_US: u64 = (SESSION_TIMEOUT_MS as u64 + 5_000) * 1000;
/// The shortest time for which the lab waits for the retry of a failed record.
const RETRY_WAIT_MIN_US: u64 = 5_000_000;
/// The longest backoff of a client that repeats a commit at its former coordinator, as KafkaJS does.
const COMMIT_BACKOFF_US: u64 = 15_000_000;
/// How long fetched records may take to get from the client library to the application.
const POLL_US: u64 = 50_000;
/// After this time, a member that has fetched nothing is taken to have no partitions.
const IDLE_MEMBER_US: u64 = 12_000_000;

/// The application's produce, consume and transaction progress, as seen by the recording proxy.
#[derive(Debug, Default)]
pub struct ApplicationProgress {
    pub has_connected: bool,
    /// The first topic that the application produced to or consumed from.
    pub topic: Option<String>,
    pub groups: BTreeSet<String>,
    /// The first share group that has received records.
    pub share_group: Option<String>,
    pub transactional_id: Option<String>,
    pub first_fetch_us: Option<u64>,
    /// When the application first committed an offset or produced an output.
    first_answer_us: Option<u64>,
    /// When a committed offset last changed.
    pub last_commit_us: u64,
    /// For each topic, the time of the latest acknowledgement of a batch that the application
    /// produced.
    pub acknowledged_us: BTreeMap<String, u64>,
    acknowledged_records: BTreeMap<String, i64>,
    /// When each Produce request in flight was sent, by connection and correlation ID.
    pub(crate) in_flight: BTreeMap<(u64, i32), u64>,
    /// The number of JoinGroup requests in flight.
    pub(crate) joins: usize,
    /// When a consumer asked to join a group, if nothing has been fetched since.
    joined_us: Option<u64>,
    /// The records whose last attempt failed, and when the first and the last such attempt did.
    failed: HashSet<Digest>,
    failed_us: Option<(u64, u64)>,
    positions: BTreeMap<TopicPartition, PartitionOffsets>,
    activities: Activities,
    input: Option<String>,
    output: Option<String>,
    /// The topics to which the application has produced tokens.
    token_topics: BTreeSet<String>,
    /// The instance of each connection.
    connections: BTreeMap<u64, usize>,
    pub(crate) instances: BTreeMap<usize, InstanceProgress>,
    /// Until when a stopped instance's session or transaction, or a coordinator that has moved, may hold
    /// the application up.
    held_up_until_us: u64,
}

/// What the current process of an instance has done.
#[derive(Debug, Default)]
pub(crate) struct InstanceProgress {
    /// The time, the partition and the end offset of the last records that it has received.
    last_fetch: Option<(u64, TopicPartition, i64)>,
    has_produced: bool,
    member_since_us: Option<u64>,
    groups: BTreeSet<String>,
    pub transactional_ids: BTreeSet<String>,
    /// Its longest session or transaction timeout.
    pub timeout_ms: u32,
}

#[derive(Debug, Default)]
struct PartitionOffsets {
    input: i64,
    fetched: i64,
    committed: Option<i64>,
    /// The end of what the application has produced, if the topic gets tokens.
    passed_on: i64,
    /// The offset after the last input whose token the application has produced.
    answered: i64,
    /// The end of the input when the cluster recovered.
    input_at_recovery: i64,
}

impl PartitionOffsets {
    fn done(&self) -> i64 {
        self.answered.max(self.committed.unwrap_or(0))
    }
}

impl ApplicationProgress {
    pub(crate) fn new(expected: &Expectations) -> Self {
        let (input, output) = (expected.input.clone(), expected.output.clone());
        Self { activities: Activities::new(expected), input, output, ..Self::default() }
    }

    pub fn has_fault(&self) -> bool {
        self.activities.has_fault()
    }

    /// Whether the current process of an instance has taken up its work.
    pub fn is_ready(&self, instance: usize, now_us: u64) -> bool {
        self.instances.get(&instance).is_some_and(|it| {
            it.last_fetch.is_some()
                || it.has_produced && self.first_fetch_us.is_none()
                || it.member_since_us.is_some_and(|it| now_us > it + IDLE_MEMBER_US)
        })
    }

    /// Whether an instance has had time to take its last records from the client library, and has
    /// neither answered nor committed them.
    pub fn holds_records(&self, instance: usize, now_us: u64) -> bool {
        let last_fetch = self.instances.get(&instance).and_then(|it| it.last_fetch.as_ref());
        last_fetch.is_some_and(|(at_us, partition, to)| {
            now_us >= at_us + POLL_US
                && self.positions.get(partition).is_some_and(|it| it.done() < *to)
        })
    }

    /// Why the instances do not share their work, if they are seen not to.
    pub fn conflict(&self) -> Option<&'static str> {
        let (one, other) = (self.instances.get(&0)?, self.instances.get(&1)?);
        if one.transactional_ids.len() == 1 && one.transactional_ids == other.transactional_ids {
            return Some("two instances use the same transactional.id, and fence each other");
        }
        let is_apart = one.last_fetch.is_some()
            && other.last_fetch.is_some()
            && one.groups.is_disjoint(&other.groups);
        is_apart.then_some("two instances read their input without a common group")
    }

    /// Whether it is known what the application keeps doing.
    pub fn is_steady(&self, now_us: u64) -> bool {
        self.activities.is_steady(now_us)
    }

    /// Whether the application has done anything since the cluster recovered.
    pub fn is_alive(&self) -> bool {
        self.activities.is_alive()
    }

    /// Whether a recurring activity has not resumed since the cluster recovered.
    pub fn has_stopped_activity(&self) -> bool {
        self.activities.is_any_stopped()
    }

    /// Notes that a commit was answered with NOT_COORDINATOR, which shows that the consumer still tries.
    pub(crate) fn note_misdirected_commit(&mut self, at_us: u64) {
        self.held_up_until_us = self.held_up_until_us.max(at_us + COMMIT_BACKOFF_US);
    }

    /// Whether the application waits for a coordinator: to find it, to complete a rebalance, or to
    /// give up on a stopped instance.
    pub fn is_held_up(&self, now_us: u64) -> bool {
        self.joins > 0
            || now_us < self.held_up_until_us
            || self.joined_us.is_some_and(|it| now_us < it + ASSIGNMENT_WAIT_US)
    }

    pub fn input_count(&self) -> i64 {
        self.inputs().map(|it| it.input).sum()
    }

    /// The number of inputs that the application has got through, judged by its outputs and commits.
    pub fn inputs_done(&self) -> i64 {
        let outputs = self.output.as_ref().and_then(|it| self.acknowledged_records.get(it));
        self.inputs().map(PartitionOffsets::done).sum::<i64>().max(outputs.copied().unwrap_or(0))
    }

    /// Whether the input should slow down. An application that works in batches answers only once it
    /// has enough records. So the limit grows by `backlog` for each second that the first answer
    /// takes, and then doubles, for another instance's batch.
    pub fn is_behind(&self, backlog: u32, now_us: u64) -> bool {
        let until_us = self.first_answer_us.unwrap_or(now_us);
        let waited_s = self.first_fetch_us.map_or(0, |it| until_us.saturating_sub(it)) as f64 / 1e6;
        let batches = if self.first_answer_us.is_some() { 2.0 } else { 1.0 };
        let waiting = self.input_count() - self.inputs_done();
        waiting as f64 >= f64::from(backlog) * (1.0 + waited_s) * batches
    }

    /// Whether the application has got through the inputs that met the faults. True if it shows
    /// neither outputs nor commits.
    pub fn has_passed_faults(&self) -> bool {
        self.inputs().all(|it| it.done() == 0 || it.done() >= it.input_at_recovery)
    }

    pub fn has_fetched_input(&self) -> bool {
        self.positions.values().all(|it| it.fetched >= it.input)
    }

    /// Whether the application has committed all input. True if it commits no offsets of it.
    pub fn has_committed_input(&self) -> bool {
        self.inputs().all(|it| it.committed.is_none())
            || self.inputs().all(|it| it.committed >= Some(it.input))
    }

    /// Whether the later stages of the application have committed what the earlier ones passed on.
    pub fn has_committed_stages(&self) -> bool {
        let mut stages =
            self.positions.iter().filter(|it| self.activities.groups_of(&it.0.0).next().is_some());
        stages.all(|(_, it)| it.committed.unwrap_or(0) >= it.passed_on)
    }

    /// Whether a Produce request that was sent before `at_us` is still in flight.
    pub fn has_write_in_flight(&self, at_us: u64) -> bool {
        self.in_flight.values().any(|sent_us| *sent_us < at_us)
    }

    /// How long to wait for the retries of failed records, on a cluster that recovered at
    /// `recovered_us`. A backoff that doubles is at most twice the time that has passed.
    pub fn retry_deadline_us(&self, recovered_us: u64) -> Option<u64> {
        let (first_us, last_us) = self.failed_us?;
        let backoff_us = 2 * recovered_us.saturating_sub(first_us);
        Some(last_us.max(recovered_us) + backoff_us.max(RETRY_WAIT_MIN_US))
    }

    pub fn has_open_transaction(&self, topic: &str) -> bool {
        self.activities.has_open_transaction(topic)
    }

    /// Notes that the application is producing a record to `output` with the token of input `index`.
    pub(crate) fn note_output(&mut self, output: &str, index: u32, at_us: u64) {
        self.token_topics.insert(output.to_owned());
        let (count, index) = (self.inputs().count() as i64, i64::from(index));
        let Some(topic) = self.input.clone().filter(|_| count > 0) else { return };
        let position = self.offsets_mut(&TopicPartition(topic, (index % count) as i32));
        if index / count <= position.input {
            position.answered = position.answered.max(index / count + 1);
            self.first_answer_us.get_or_insert(at_us);
        }
    }

    fn apply_to_instance(&mut self, at_us: u64, event: &Event) {
        let Some(number) = event.connection().and_then(|it| self.connections.get(&it)) else {
            return;
        };
        let instance = self.instances.entry(*number).or_default();
        match event {
            Event::Produce(it) => instance.has_produced |= it.offset.is_some() || it.acks == 0,
            Event::Join { group, session_timeout_ms, .. } => {
                instance.groups.insert(group.clone());
                let timeout_ms = session_timeout_ms.unwrap_or(SESSION_TIMEOUT_MS);
                instance.timeout_ms = instance.timeout_ms.max(timeout_ms);
            }
            Event::Heartbeat { .. } => _ = instance.member_since_us.get_or_insert(at_us),
            _ if let Some((partition, to)) = event.received() => {
                instance.last_fetch = Some((at_us, partition.clone(), to))
            }
            _ => {}
        }
    }

    pub(crate) fn apply(&mut self, at_us: u64, event: &Event) {
        self.activities.apply(at_us, event);
        self.apply_to_instance(at_us, event);
        if let Some((partition, _)) = event.received() {
            (self.first_fetch_us, self.joined_us) = (self.first_fetch_us.or(Some(at_us)), None);
            self.topic.get_or_insert_with(|| partition.0.clone());
        }
        match event {
            Event::Connect { connection, instance, .. } => {
                self.has_connected = true;
                self.connections.insert(*connection, *instance);
            }
            Event::Produce(it) if it.offset.is_some() || it.acks == 0 => {
                self.topic.get_or_insert_with(|| it.partition.0.clone());
                if let Some(offset) =
                    it.offset.filter(|_| self.token_topics.contains(&it.partition.0))
                {
                    self.offsets_mut(&it.partition).passed_on = offset + it.records.len() as i64;
                }
                self.acknowledged_us.insert(it.partition.0.clone(), at_us);
                *self.acknowledged_records.entry(it.partition.0.clone()).or_default() +=
                    it.records.len() as i64;
                if !self.failed.is_empty() {
                    for (digest, _) in &it.records {
                        self.failed.remove(digest);
                    }
                    self.failed_us.take_if(|_| self.failed.is_empty());
                }
            }
            Event::Produce(it) => {
                self.failed.extend(it.records.iter().map(|it| it.0));
                self.failed_us = Some((self.failed_us.map_or(at_us, |it| it.0), at_us));
            }
            Event::Fetch { partition, to, .. } => {
                let position = self.offsets_mut(partition);
                position.fetched = position.committed.unwrap_or(0).max(*to);
            }
            Event::Share(it) => {
                let confirmed = it
                    .acknowledged
                    .iter()
                    .filter(|_| it.error_code == Some(0))
                    .map(|it| it.1)
                    .max();
                let position = self.offsets_mut(&it.partition);
                position.fetched = position.fetched.max(it.delivered_to().unwrap_or(0));
                position.committed = position.committed.max(confirmed);
                if confirmed.is_some() {
                    self.last_commit_us = at_us;
                }
                if !it.delivered.is_empty() {
                    self.share_group.get_or_insert_with(|| it.group.clone());
                }
            }
            Event::Join { .. } => self.joined_us = Some(at_us),
            Event::Start { instance } => {
                // A new process does not retry what the last one sent.
                (self.failed, self.failed_us) = Default::default();
                self.instances.remove(instance);
            }
            Event::Stop { instance, .. } => {
                let timeout_ms = self.instances.get(instance).map_or(0, |it| it.timeout_ms);
                let until_us = at_us + u64::from(timeout_ms) * 1000;
                self.held_up_until_us = self.held_up_until_us.max(until_us);
            }
            Event::Recovered => {
                self.positions.values_mut().for_each(|it| it.input_at_recovery = it.input)
            }
            Event::Commit { partition, offset, .. } => {
                // A consumer that jumped to the end of its input commits offsets that it never fetched.
                let position = self.offsets_mut(partition);
                position.fetched = position.fetched.max(*offset);
                if self.offsets_mut(partition).committed.replace(*offset) != Some(*offset) {
                    self.last_commit_us = at_us;
                }
            }
            Event::Input { partition, offset, .. } => {
                let position = self.offsets_mut(partition);
                position.input = position.input.max(offset + 1);
            }
            _ => {}
        }
        if self.first_answer_us.is_none() && self.inputs_done() > 0 {
            self.first_answer_us = Some(at_us);
        }
    }

    fn inputs(&self) -> impl Iterator<Item = &PartitionOffsets> + Clone {
        self.positions.values().filter(|it| it.input > 0)
    }

    fn offsets_mut(&mut self, partition: &TopicPartition) -> &mut PartitionOffsets {
        self.positions.entry(partition.clone()).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_record_is_awaited_until_it_is_itself_acknowledged() {
        let mut progress = ApplicationProgress::default();
        let mut send = |at_us, digest, offset| {
            let records = vec![(digest, 0)];
            let batch =
                crate::event::ProducedBatch { acks: -1, records, offset, ..Default::default() };
            progress.apply(at_us, &Event::Produce(batch));
            progress.retry_deadline_us(10_000_000)
        };
        assert_eq!(send(1_000_000, 7, None), Some(28_000_000));
        assert_eq!(send(2_000_000, 8, Some(0)), Some(28_000_000));
        assert_eq!(send(3_000_000, 7, Some(1)), None);
    }

    #[test]
    fn the_backlog_grows_until_a_batching_application_first_answers() {
        let expected = Expectations { input: Some("in".into()), ..Expectations::default() };
        let (mut progress, partition) =
            (ApplicationProgress::new(&expected), TopicPartition("in".into(), 0));
        progress
            .apply(0, &Event::Input { partition: partition.clone(), offset: 49, sent_us: None });
        assert!(progress.is_behind(6, 60_000_000), "it has fetched nothing");
        let fetch =
            Event::Fetch { connection: 0, partition, from: 0, to: 50, read_committed: true };
        progress.apply(0, &fetch);
        assert!(progress.is_behind(6, 1_000_000) && !progress.is_behind(6, 9_000_000));
        progress.note_output("out", 0, 1_000_000);
        assert!(progress.is_behind(6, 9_000_000));
        progress.note_output("out", 30, 9_000_000);
        assert!(!progress.is_behind(6, 9_000_000));
    }
}
