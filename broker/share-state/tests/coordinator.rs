//! The share coordinator: fencing, failed writes, trimming and loading.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use coordinator_state::{
    BatchWrite, CoordinatorShard, Effects, EventContext, Record, ReplayedRecord, ReplyToken,
    StaticClusterMetadata, Topic, Trim, WriteError,
};
use kafka::ErrorCode;
use share_state::{
    Coordinator, CoordinatorConfig, Delivery, EpochStart, Operation, RecordState, Reply, Request,
    SharePartitionKey, StoredState,
};
use uuid::Uuid;

const TOPIC_ID: Uuid = Uuid::from_u128(1);

struct Harness {
    shard: Coordinator,
    cluster: StaticClusterMetadata,
    log: Vec<Record>,
    /// The length of the log before the writes that have the whole state.
    prepared: usize,
    in_flight: VecDeque<BatchWrite>,
    replies: BTreeMap<ReplyToken, Reply>,
    requests: u64,
}

fn config() -> CoordinatorConfig {
    CoordinatorConfig { trim_bytes: 2_000, ..CoordinatorConfig::default() }
}

impl Harness {
    /// A coordinator that has initialized partition 0 in state epoch 1, which leader 1 has read.
    fn new() -> Self {
        let topics = vec![Topic { name: "jobs".into(), id: TOPIC_ID, partitions: 2 }];
        let mut harness = Self {
            shard: Coordinator::new(config()),
            cluster: StaticClusterMetadata { topics, ..StaticClusterMetadata::default() },
            log: Vec::new(),
            prepared: 0,
            in_flight: VecDeque::new(),
            replies: BTreeMap::new(),
            requests: 0,
        };
        harness.fail_over();
        harness.call(0, initialize(1, -1)).unwrap();
        harness.call(0, read(1)).unwrap();
        harness
    }

    fn step(&mut self, step: impl FnOnce(&mut Coordinator, &EventContext<'_>) -> Effects<Reply>) {
        let context =
            EventContext { monotonic_ms: 0, wall_ms: 0, leader_epoch: 0, cluster: &self.cluster };
        let effects = step(&mut self.shard, &context);
        match effects.trim {
            Some(Trim::Prepare) => self.prepared = self.log.len(),
            Some(Trim::Commit) => drop(self.log.drain(..self.prepared)),
            None => {}
        }
        self.replies.extend(effects.replies);
        self.in_flight.extend(effects.writes);
    }

    fn send(&mut self, partition: i32, operation: Operation) -> ReplyToken {
        self.requests += 1;
        let key = SharePartitionKey { group_id: "workers".into(), topic_id: TOPIC_ID, partition };
        let token = ReplyToken(self.requests);
        self.step(|shard, context| shard.handle(token, Request { key, operation }, context));
        token
    }

    fn finish_write(&mut self, result: Result<(), WriteError>) {
        let write = self.in_flight.pop_front().unwrap();
        self.log.extend(write.records.into_iter().filter(|_| result.is_ok()));
        self.step(|shard, context| shard.on_write_completed(write.id, result, context));
    }

    fn call(&mut self, partition: i32, operation: Operation) -> Result<StoredState, ErrorCode> {
        let token = self.send(partition, operation);
        while !self.in_flight.is_empty() {
            self.finish_write(Ok(()));
        }
        self.replies.remove(&token).unwrap().map(|it| it.state)
    }

    fn fail_over(&mut self) {
        self.shard = Coordinator::new(config());
        self.in_flight.clear();
        for Record { key, value } in &self.log {
            self.shard.replay(ReplayedRecord::non_transactional(0, key, value.as_ref())).unwrap();
        }
        self.step(CoordinatorShard::on_loaded);
    }
}

fn initialize(state_epoch: i32, start_offset: i64) -> Operation {
    Operation::Initialize { state_epoch, start_offset, keeps_state: false }
}

fn read(leader_epoch: i32) -> Operation {
    read_with_log(leader_epoch, -1, &[])
}

/// `starts` are the epochs of the reader's log with their first offsets, and then its end.
fn read_with_log(leader_epoch: i32, unclean_epoch: i32, starts: &[(i32, i64)]) -> Operation {
    let starts = starts.iter().map(|it| EpochStart { leader_epoch: it.0, start_offset: it.1 });
    let epoch_starts = starts.collect();
    Operation::Read { leader_epoch, epoch_starts, unclean_epoch }
}

/// A state in which the offset after the start offset is acknowledged.
fn state(start_offset: i64) -> StoredState {
    let done = Delivery { count: 1, state: RecordState::Acknowledged };
    StoredState {
        start_offset,
        ranges: [(start_offset + 1..start_offset + 2, done)].into_iter().collect(),
    }
}

fn write(state_epoch: i32, leader_epoch: i32, start_offset: i64) -> Operation {
    Operation::Write { state_epoch, leader_epoch, state: state(start_offset) }
}

#[test]
fn a_read_fences_earlier_leaders_and_a_reset_earlier_state_epochs() {
    let mut it = Harness::new();
    it.call(0, write(1, 1, 5)).unwrap();
    assert_eq!(it.call(0, read(2)), Ok(state(5)));
    it.fail_over();
    for stale in [read(1), write(1, 1, 9), write(1, 3, 9)] {
        assert_eq!(it.call(0, stale), Err(ErrorCode::FencedLeaderEpoch));
    }
    it.call(0, initialize(2, 3)).unwrap();
    for stale in [write(1, 2, 9), initialize(1, 0)] {
        assert_eq!(it.call(0, stale), Err(ErrorCode::FencedStateEpoch));
    }
    assert_eq!(it.call(0, read(2)), Ok(StoredState::starting_at(3)));
    assert_eq!(it.call(1, read(1)), Err(ErrorCode::InvalidRequest));
    assert_eq!(it.call(2, initialize(1, 0)), Err(ErrorCode::UnknownTopicOrPartition));
}

#[test]
fn a_repeated_initialization_keeps_the_progress() {
    let mut it = Harness::new();
    it.call(0, write(1, 1, 5)).unwrap();
    it.call(0, initialize(1, -1)).unwrap();
    it.call(0, Operation::Initialize { state_epoch: 7, start_offset: -1, keeps_state: true })
        .unwrap();
    assert_eq!(it.call(0, read(1)), Ok(state(5)));
}

#[test]
fn a_new_leader_with_a_shorter_log_delivers_the_records_that_replace_the_lost_ones() {
    let mut it = Harness::new();
    it.call(0, write(1, 1, 50)).unwrap();
    // Leader 2 began at offset 20, and has appended up to 80 before the first consumer arrives.
    let read = read_with_log(2, 2, &[(1, 0), (2, 20), (i32::MAX, 80)]);
    assert_eq!(it.call(0, read.clone()), Ok(StoredState::starting_at(20)));
    it.call(0, write(1, 2, 60)).unwrap();
    assert_eq!(it.call(0, read), Ok(state(60)));
}

#[test]
fn a_leader_that_returns_uncleanly_delivers_the_records_that_only_it_has() {
    for (unclean_epoch, log, start_offset) in [
        (4, &[(1, 0), (4, 15)][..], 10),
        (4, &[(1, 0), (2, 7), (4, 15)], 7),
        (4, &[(1, 0), (3, 10), (4, 12)], 12),
        (4, &[(0, 0), (4, 15)], 0),
        // After a clean election, only compaction can have removed epoch 3.
        (3, &[(1, 0), (4, 15)], 15),
    ] {
        let mut it = Harness::new();
        it.call(0, read_with_log(3, 3, &[(1, 0), (3, 10), (i32::MAX, 10)])).unwrap();
        it.call(0, write(1, 3, 15)).unwrap();
        it.fail_over();
        let read = read_with_log(4, unclean_epoch, &[log, &[(i32::MAX, 15)]].concat());
        assert_eq!(it.call(0, read), Ok(StoredState::starting_at(start_offset)), "{log:?}");
    }
}

#[test]
fn many_leader_epochs_do_not_hide_that_a_returning_leader_has_other_records() {
    for (records_per_epoch, start_offset) in [(0, 10), (1, 4)] {
        let mut it = Harness::new();
        let later = (4..14).map(|epoch| (epoch, 15 + i64::from(epoch - 4) * records_per_epoch));
        let log = [(0, 0), (1, 4), (3, 10)].into_iter().chain(later).chain([(i32::MAX, 25)]);
        it.call(0, read_with_log(13, 3, &Vec::from_iter(log))).unwrap();
        it.call(0, write(1, 13, 15)).unwrap();
        let read = read_with_log(14, 14, &[(0, 0), (1, 4), (14, 15), (i32::MAX, 15)]);
        assert_eq!(it.call(0, read), Ok(StoredState::starting_at(start_offset)));
    }
}

#[test]
fn a_state_needs_its_leader_once_in_each_leader_epoch_and_after_a_reset() {
    let mut it = Harness::new();
    let due = |it: &Harness, epoch| it.shard.needing_their_leader(|_| Some(epoch)).count();
    it.call(0, write(1, 1, 5)).unwrap();
    assert_eq!([due(&it, 1), due(&it, 2)], [0, 1]);
    it.call(0, read(2)).unwrap();
    assert_eq!(due(&it, 2), 0);
    it.call(0, initialize(2, 3)).unwrap();
    assert_eq!(due(&it, 2), 1);
}

#[test]
fn nothing_is_confirmed_before_it_is_replicated_even_after_a_failed_write() {
    let mut it = Harness::new();
    let (failed, waiting) = (it.send(0, write(1, 1, 5)), it.send(0, write(1, 1, 5)));
    assert!(it.replies.is_empty());
    it.finish_write(Err(WriteError::NotEnoughReplicas));
    assert_eq!(it.replies, [(failed, Err(ErrorCode::CoordinatorNotAvailable))].into());
    it.finish_write(Ok(()));
    assert!(it.replies[&waiting].is_ok());
    it.fail_over();
    assert_eq!(it.call(0, read(1)), Ok(state(5)));
}

#[test]
fn trimming_bounds_the_log_and_keeps_idle_partitions() {
    let mut it = Harness::new();
    it.call(1, initialize(1, 7)).unwrap();
    for start_offset in 0..1_000 {
        it.call(0, write(1, 1, start_offset * 2)).unwrap();
        assert!(it.log.len() < 20, "{}", it.log.len());
    }
    it.fail_over();
    assert_eq!(it.call(0, read(1)), Ok(state(1_998)));
    assert_eq!(it.call(1, read(1)), Ok(StoredState::starting_at(7)));
}

#[test]
fn the_state_of_a_deleted_topic_is_dropped_unless_a_recovery_may_restore_the_topic() {
    let mut it = Harness::new();
    it.call(0, write(1, 1, 5)).unwrap();
    it.cluster.topics.clear();
    it.cluster.lost_topics.insert(TOPIC_ID);
    it.step(CoordinatorShard::topics_deleted);
    assert_eq!(Vec::from_iter(it.shard.positions().map(|it| it.1)), [6]);
    it.cluster.lost_topics.clear();
    it.fail_over();
    assert_eq!(it.shard.positions().count(), 0);
}

#[test]
fn a_truncated_record_or_an_unknown_type_fails_the_load() {
    let Record { key, value } = Harness::new().log.remove(0);
    let value = value.unwrap();
    let replay = |key: &Bytes, value: &Bytes| {
        Coordinator::new(config()).replay(ReplayedRecord::non_transactional(0, key, Some(value)))
    };
    assert!((0..value.len()).all(|length| replay(&key, &value.slice(..length)).is_err()));
    assert!((0..key.len()).all(|length| replay(&key.slice(..length), &value).is_err()));
    assert!(replay(&[&[0, 2], &key[2..]].concat().into(), &value).is_err());
}
