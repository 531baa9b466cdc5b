//! Collects the events of an application's run in memory, up to a size limit.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use util::locks;

use crate::activity::Activities;
use crate::event::{Digest, Event, Expectations, History, TimedEvent, TopicPartition};

pub(crate) const HISTORY_BYTES_MAX: usize = 256 << 20;
const REASONS_MAX: usize = 10;
/// How long a member of the consumer protocol may wait for partitions that a dead member has. It
/// exceeds the default of `group.consumer.session.timeout.ms`.
const ASSIGNMENT_WAIT_US: u64 = 50_000_000;
/// The shortest time for which the lab waits for the retry of a failed record.
const RETRY_WAIT_MIN_US: u64 = 5_000_000;

/// A shared handle through which tasks record the application's events.
#[derive(Clone, Debug)]
pub struct Recording {
    start: Instant,
    expectations: Arc<Expectations>,
    state: Arc<Mutex<RecordingState>>,
}

#[derive(Debug, Default)]
struct RecordingState {
    entries: Vec<TimedEvent>,
    size_bytes: usize,
    incomplete: BTreeSet<String>,
    progress: ApplicationProgress,
}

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
    pub has_fetched: bool,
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
}

#[derive(Debug, Default)]
struct PartitionOffsets {
    input: i64,
    fetched: i64,
    committed: Option<i64>,
}

impl ApplicationProgress {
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

    /// Whether a consumer waits for the coordinator to complete a rebalance.
    pub fn is_rebalancing(&self, now_us: u64) -> bool {
        self.joins > 0 || self.joined_us.is_some_and(|it| now_us < it + ASSIGNMENT_WAIT_US)
    }

    /// The number of input records that the application has not got through, judged by its `output` if
    /// it has one, and otherwise by its commits or fetches.
    pub fn input_backlog(&self, output: Option<&str>) -> i64 {
        let inputs = || self.positions.values().filter(|it| it.input > 0);
        let done = match output {
            Some(topic) => self.acknowledged_records.get(topic).copied().unwrap_or(0),
            None => inputs().map(|it| it.committed.unwrap_or(it.fetched)).sum(),
        };
        inputs().map(|it| it.input).sum::<i64>() - done
    }

    pub fn has_fetched_input(&self) -> bool {
        self.positions.values().all(|it| it.fetched >= it.input)
    }

    /// Whether the application has committed all input. True if it commits no offsets of it.
    pub fn has_committed_input(&self) -> bool {
        let inputs = || self.positions.values().filter(|it| it.input > 0);
        inputs().all(|it| it.committed.is_none())
            || inputs().all(|it| it.committed >= Some(it.input))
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

    fn apply(&mut self, at_us: u64, event: &Event) {
        self.activities.apply(at_us, event);
        match event {
            Event::Connect { .. } => self.has_connected = true,
            Event::Produce(it) if it.offset.is_some() || it.acks == 0 => {
                self.topic.get_or_insert_with(|| it.partition.0.clone());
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
                (self.has_fetched, self.joined_us) = (true, None);
                self.topic.get_or_insert_with(|| partition.0.clone());
                self.offsets_mut(partition).fetched = *to;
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
                    (self.has_fetched, self.joined_us) = (true, None);
                    self.topic.get_or_insert_with(|| it.partition.0.clone());
                    self.share_group.get_or_insert_with(|| it.group.clone());
                }
            }
            Event::Join { .. } => self.joined_us = Some(at_us),
            // A new process does not retry what the last one sent.
            Event::Start => (self.failed, self.failed_us) = Default::default(),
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
    }

    fn offsets_mut(&mut self, partition: &TopicPartition) -> &mut PartitionOffsets {
        self.positions.entry(partition.clone()).or_default()
    }
}

impl Recording {
    pub fn start(expectations: Expectations) -> Self {
        let start_unix_ms = util::clock::unix_time().as_millis() as i64;
        let activities = Activities::new(&expectations);
        let progress = ApplicationProgress { activities, ..ApplicationProgress::default() };
        Self {
            start: Instant::now(),
            expectations: Arc::new(Expectations { start_unix_ms, ..expectations }),
            state: Arc::new(Mutex::new(RecordingState { progress, ..RecordingState::default() })),
        }
    }

    pub fn now_us(&self) -> u64 {
        self.start.elapsed().as_micros() as u64
    }

    pub fn record(&self, event: Event) {
        let mut state = self.lock();
        state.size_bytes = state.size_bytes.saturating_add(event.size_bytes());
        if state.size_bytes <= HISTORY_BYTES_MAX {
            let at_us = self.now_us();
            state.progress.apply(at_us, &event);
            state.entries.push(TimedEvent { at_us, event });
        }
    }

    /// Whether the recording has reached its size limit, so that new events are dropped.
    pub fn is_full(&self) -> bool {
        self.size_bytes() > HISTORY_BYTES_MAX
    }

    pub fn size_bytes(&self) -> usize {
        self.lock().size_bytes
    }

    /// Records why the application's run cannot be fully checked, which prevents a pass.
    pub fn mark_incomplete(&self, reason: impl Into<String>) {
        let mut state = self.lock();
        if state.incomplete.len() < REASONS_MAX {
            state.incomplete.insert(reason.into());
        }
    }

    pub fn with_progress<T>(&self, access: impl FnOnce(&mut ApplicationProgress) -> T) -> T {
        access(&mut self.lock().progress)
    }

    pub fn finish(&self) -> History {
        let full = self.is_full().then(|| {
            let limit = HISTORY_BYTES_MAX >> 20;
            format!("the history reached its limit of {limit} MiB; lower the application's rate")
        });
        let RecordingState { mut entries, incomplete, .. } = std::mem::take(&mut *self.lock());
        let reasons = full.into_iter().chain(incomplete).map(|reason| Event::Incomplete { reason });
        let at_us = self.now_us();
        entries.extend(reasons.chain([Event::End]).map(|event| TimedEvent { at_us, event }));
        History { expectations: Expectations::clone(&self.expectations), entries }
    }

    fn lock(&self) -> MutexGuard<'_, RecordingState> {
        locks::lock(&self.state)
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
    fn a_full_history_drops_events_and_is_marked_incomplete() {
        let recording = Recording::start(Expectations::default());
        recording.record(Event::Stop);
        recording.lock().size_bytes = HISTORY_BYTES_MAX;
        recording.record(Event::Stop);
        let history = recording.finish();
        assert_eq!(history.entries.iter().filter(|it| it.event == Event::Stop).count(), 1);
        assert!(crate::check(&history).incomplete[0].contains("limit of 256 MiB"));
    }
}
