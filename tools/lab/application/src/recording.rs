//! Collects the events of an application's run in memory, up to a size limit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use util::locks;

use crate::event::{Event, Expectations, History, TimedEvent, TopicPartition};

pub(crate) const HISTORY_BYTES_MAX: usize = 256 << 20;
const REASONS_MAX: usize = 10;

/// A shared handle through which tasks record the application's events.
#[derive(Clone, Debug)]
pub struct Recording {
    start: Instant,
    start_unix_ms: i64,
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
    pub transactional_id: Option<String>,
    pub last_acknowledged_us: Option<u64>,
    pub last_fetched_us: Option<u64>,
    /// For each topic, the time of the latest acknowledgement of a batch that the application
    /// produced.
    pub acknowledged_us: BTreeMap<String, u64>,
    /// The time of the application's latest transaction commit. `Some(0)` if a transaction has
    /// begun but none has committed yet.
    pub last_committed_us: Option<u64>,
    /// A (producer ID, topic) pair for each topic that an open transaction has written to.
    open_transactions: BTreeSet<(i64, String)>,
    /// When each Produce request in flight was sent, by connection and correlation ID.
    pub(crate) in_flight: BTreeMap<(u64, i32), u64>,
    /// Partitions whose last batch was not acknowledged.
    retrying: BTreeSet<TopicPartition>,
    positions: BTreeMap<TopicPartition, PartitionOffsets>,
}

#[derive(Debug, Default)]
struct PartitionOffsets {
    input: i64,
    fetched: i64,
    fetched_us: u64,
    /// The base offset of the last batch that the application produced to this partition.
    produced: Option<i64>,
    committed: Option<i64>,
}

impl ApplicationProgress {
    /// Whether the application has received all input, and committed it if it commits offsets.
    pub fn has_consumed_input(&self) -> bool {
        let commits = self.positions.values().any(|it| it.input > 0 && it.committed.is_some());
        let position =
            |it: &PartitionOffsets| if commits { it.committed.unwrap_or(0) } else { it.fetched };
        self.positions.values().all(|it| position(it) >= it.input)
    }

    /// Whether a failed batch still awaits a successful retry, or a Produce request sent before
    /// `at_us` is still in flight.
    pub fn has_pending_writes(&self, at_us: u64) -> bool {
        !self.retrying.is_empty() || self.in_flight.values().any(|sent_us| *sent_us < at_us)
    }

    pub fn has_open_transaction(&self, topic: &str) -> bool {
        self.open_transactions.iter().any(|it| it.1 == topic)
    }

    /// Whether the application's consumer is stalled on some partition: the partition has unread
    /// records that the application itself produced, and has not been fetched since `at_us`. Only
    /// partitions with committed offsets are considered.
    pub fn has_stalled_consumer(&self, at_us: u64) -> bool {
        let mut consumed = self.positions.values().filter(|it| it.committed.is_some());
        consumed.any(|it| it.produced >= Some(it.fetched) && it.fetched_us <= at_us)
    }

    fn apply(&mut self, at_us: u64, event: &Event) {
        match event {
            Event::Connect { .. } => self.has_connected = true,
            Event::Produce(it) if it.offset.is_some() || it.acks == 0 => {
                self.last_acknowledged_us = Some(at_us);
                self.topic.get_or_insert_with(|| it.partition.0.clone());
                self.retrying.remove(&it.partition);
                self.acknowledged_us.insert(it.partition.0.clone(), at_us);
                self.offsets_mut(&it.partition).produced = it.offset;
                if let Some((producer_id, ..)) = it.producer.filter(|_| it.transactional) {
                    self.last_committed_us.get_or_insert(0);
                    self.open_transactions.insert((producer_id, it.partition.0.clone()));
                }
            }
            Event::EndTransaction { producer_id, committed, .. } => {
                self.last_committed_us = committed.then_some(at_us).or(self.last_committed_us);
                self.open_transactions.retain(|it| it.0 != *producer_id);
            }
            Event::Produce(it) => drop(self.retrying.insert(it.partition.clone())),
            Event::Fetch { partition, to, .. } => {
                self.last_fetched_us = Some(at_us);
                self.topic.get_or_insert_with(|| partition.0.clone());
                let position = self.offsets_mut(partition);
                (position.fetched, position.fetched_us) = (*to, at_us);
            }
            // Forget pending retries and open transactions, because a restarted application does
            // not continue them.
            Event::Stop => (self.retrying, self.open_transactions) = Default::default(),
            Event::Commit { partition, offset, .. } => {
                self.offsets_mut(partition).committed = Some(*offset);
            }
            Event::Input { partition, offset } => {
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
    pub fn start() -> Self {
        let unix = util::clock::unix_time();
        Self {
            start: Instant::now(),
            start_unix_ms: unix.as_millis() as i64,
            state: Arc::default(),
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

    pub fn finish(&self, expectations: Expectations) -> History {
        let full = self.is_full().then(|| {
            let limit = HISTORY_BYTES_MAX >> 20;
            format!("the history reached its limit of {limit} MiB; lower the application's rate")
        });
        let RecordingState { mut entries, incomplete, .. } = std::mem::take(&mut *self.lock());
        let reasons = full.into_iter().chain(incomplete).map(|reason| Event::Incomplete { reason });
        let at_us = self.now_us();
        entries.extend(reasons.chain([Event::End]).map(|event| TimedEvent { at_us, event }));
        let expectations = Expectations { start_unix_ms: self.start_unix_ms, ..expectations };
        History { expectations, entries }
    }

    fn lock(&self) -> MutexGuard<'_, RecordingState> {
        locks::lock(&self.state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_tracks_records_until_they_are_committed_and_consumed() {
        let (mut progress, partition) =
            (ApplicationProgress::default(), TopicPartition("out".into(), 0));
        let batch = crate::event::ProducedBatch {
            partition: partition.clone(),
            producer: Some((7, 0, 0)),
            transactional: true,
            offset: Some(0),
            ..Default::default()
        };
        progress.apply(1, &Event::Produce(batch));
        assert!(progress.has_open_transaction("out") && progress.last_committed_us == Some(0));
        progress.apply(
            2,
            &Event::EndTransaction { producer_id: 7, producer_epoch: 0, committed: true },
        );
        assert!(!progress.has_open_transaction("out") && progress.last_committed_us == Some(2));

        assert!(!progress.has_stalled_consumer(2));
        progress.apply(
            3,
            &Event::Commit {
                group: "g".into(),
                partition: partition.clone(),
                offset: 0,
                transactional: false,
            },
        );
        assert!(progress.has_stalled_consumer(2));
        progress.apply(4, &Event::Fetch { partition, from: 0, to: 1, read_committed: true });
        assert!(!progress.has_stalled_consumer(5));
    }

    #[test]
    fn a_full_history_drops_events_and_is_marked_incomplete() {
        let recording = Recording::start();
        recording.record(Event::Stop);
        recording.lock().size_bytes = HISTORY_BYTES_MAX;
        recording.record(Event::Stop);
        let history = recording.finish(Expectations::default());
        assert_eq!(history.entries.iter().filter(|it| it.event == Event::Stop).count(), 1);
        assert!(crate::check(&history).incomplete[0].contains("limit of 256 MiB"));
    }
}
