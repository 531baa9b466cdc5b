//! The share coordinator for one partition of `__share_group_state`.
//!
//! A request changes the state in memory, and is answered once a snapshot of its key is replicated.
//! That holds even if it changed nothing, so that a replaced coordinator confirms nothing. Each
//! snapshot supersedes the earlier ones, so a failed write needs no rollback: its keys are written
//! again with the next one. One round of writes is in flight, and later requests share the next.
//!
//! It appends only snapshots, and replays Kafka's updates with the same merge. From time to time it
//! rewrites every key and, once that is replicated and synced, deletes the older records. That
//! bounds the time to load the partition.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::mem::take;

use bytes::Bytes;
use coordinator_state::{
    BatchKind, BatchWrite, ClusterMetadataView, CoordinatorShard, EventContext, Rejection,
    ReplayedRecord, ReplyToken, Trim, WriteError, WriteId,
};
use kafka::ErrorCode;

use crate::operation::{Operation, Reply, Request, SharePartitionKey, StateReply};
use crate::records::{self, Change, RecordError, Snapshot};
use crate::stored::{RecordState, StoredState};
use crate::transitions;

/// A batch ends once it has this size. With the largest snapshot, it stays below 1 MB.
const BATCH_BYTES: usize = 256 << 10;
/// An estimate of the bytes that a record takes in the log besides its key and value.
const RECORD_OVERHEAD_BYTES: usize = 64;

type Effects = coordinator_state::Effects<Reply>;

#[derive(Clone, Copy, Debug)]
pub struct CoordinatorConfig {
    /// `share.coordinator.state.topic.prune.interval.ms`.
    pub trim_interval_ms: i64,
    /// The log is trimmed earlier once it has grown by this much, and by the size of the state.
    pub trim_bytes: usize,
    pub share_partitions_max: usize,
    /// The most requests that may wait for the next round of writes.
    pub waiting_max: usize,
}

impl Default for CoordinatorConfig {
    fn default() -> Self {
        Self {
            trim_interval_ms: 300_000,
            trim_bytes: 4 << 20,
            share_partitions_max: 200_000,
            waiting_max: 10_000,
        }
    }
}

/// The keys that one round of writes stores, and the replies that wait for it.
#[derive(Debug, Default)]
struct Round {
    keys: BTreeSet<SharePartitionKey>,
    replies: Vec<(ReplyToken, Reply)>,
}

#[derive(Debug)]
struct RoundInFlight {
    round: Round,
    last_write: WriteId,
    has_whole_state: bool,
    error: Option<WriteError>,
}

#[derive(Debug)]
pub struct Coordinator {
    config: CoordinatorConfig,
    snapshots: BTreeMap<SharePartitionKey, Snapshot>,
    next: Round,
    in_flight: Option<RoundInFlight>,
    writes: u64,
    /// The size of the whole state when it was last written, and of the records since then.
    state_bytes: usize,
    later_bytes: usize,
    trim_due_ms: i64,
}

impl Coordinator {
    /// For each share partition with a start offset, the offset that its lag is counted from.
    pub fn positions(&self) -> impl Iterator<Item = (&SharePartitionKey, i64)> {
        let started = self.snapshots.iter().filter(|(_, it)| it.state.start_offset >= 0);
        started.map(|(key, it)| {
            (key, it.state.start_offset.saturating_add(it.state.finished_count().into()))
        })
    }

    /// The share partitions that their leaders must load even without a consumer: a dead letter is
    /// due, or the offsets have not been compared with the log in the current leader epoch.
    pub fn needing_their_leader(
        &self,
        leader_epoch: impl Fn(&SharePartitionKey) -> Option<i32>,
    ) -> impl Iterator<Item = &SharePartitionKey> {
        let due = self.snapshots.iter().filter(move |(key, it)| {
            it.state.start_offset >= 0 && it.compared_epoch() < leader_epoch(key)
                || it.state.ranges.iter().any(|(_, it)| it.state == RecordState::Archiving)
        });
        due.map(|(key, _)| key)
    }

    fn execute(&mut self, request: &Request, context: &EventContext<'_>) -> Reply {
        let Request { key, operation } = request;
        let is_initialize = matches!(operation, Operation::Initialize { .. });
        if !records::is_storable(key) {
            return Err(ErrorCode::InvalidRequest);
        } else if *operation != Operation::Delete && !partition_exists(context.cluster, key) {
            return Err(ErrorCode::UnknownTopicOrPartition);
        } else if self.next.replies.len() >= self.config.waiting_max {
            return Err(ErrorCode::CoordinatorNotAvailable);
        } else if is_initialize
            && self.snapshots.len() >= self.config.share_partitions_max
            && !self.snapshots.contains_key(key)
        {
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        let mut stored = self.snapshots.remove(key);
        let applied = transitions::apply(&mut stored, operation, context.wall_ms);
        let reply = stored.as_ref().map(|it| StateReply {
            state_epoch: it.state_epoch,
            leader_epoch: it.leader_epoch.max(0),
            state: match operation {
                Operation::Read { .. } => it.state.clone(),
                _ => StoredState::starting_at(it.state.start_offset),
            },
            finished_count: it.state.finished_count(),
        });
        self.snapshots.extend(stored.map(|it| (key.clone(), it)));
        applied.map(|()| reply.unwrap_or_default())
    }

    /// Starts the next round of writes if none is in flight, and a request or a trim needs one.
    fn write_if_due(&mut self, context: &EventContext<'_>, effects: &mut Effects) {
        let is_log_long = self.later_bytes > self.config.trim_bytes.max(self.state_bytes);
        let is_log_old = self.later_bytes > 0 && context.monotonic_ms >= self.trim_due_ms;
        let has_whole_state = is_log_long || is_log_old;
        if self.in_flight.is_some() || self.next.replies.is_empty() && !has_whole_state {
            return;
        }
        let mut round = take(&mut self.next);
        if has_whole_state {
            round.keys.extend(self.snapshots.keys().cloned());
            self.trim_due_ms = context.monotonic_ms + self.config.trim_interval_ms;
        }
        let bytes = self.write_snapshots(&round.keys, context.wall_ms, effects);
        if has_whole_state {
            (self.state_bytes, self.later_bytes) = (bytes, 0);
            effects.trim = Some(Trim::Prepare);
        } else {
            self.later_bytes += bytes;
        }
        let last_write = WriteId(self.writes);
        self.in_flight = (!round.keys.is_empty()).then_some(RoundInFlight {
            round,
            last_write,
            has_whole_state,
            error: None,
        });
    }

    /// Writes a snapshot or a tombstone for each key, and returns their size.
    fn write_snapshots(
        &mut self,
        keys: &BTreeSet<SharePartitionKey>,
        now_ms: i64,
        effects: &mut Effects,
    ) -> usize {
        let (mut batch, mut batch_bytes, mut all_bytes) = (Vec::new(), 0, 0);
        for (index, key) in keys.iter().enumerate() {
            let snapshot = self.snapshots.get_mut(key).map(|it| {
                it.snapshot_epoch = it.snapshot_epoch.checked_add(1).unwrap_or(0);
                &*it
            });
            let record = records::encode(key, snapshot, now_ms);
            batch_bytes += record_bytes(&record.key, record.value.as_ref());
            batch.push(record);
            if batch_bytes >= BATCH_BYTES || index + 1 == keys.len() {
                self.writes += 1;
                all_bytes += take(&mut batch_bytes);
                let (id, records) = (WriteId(self.writes), take(&mut batch));
                effects.writes.push(BatchWrite { id, batch: BatchKind::Plain, records });
            }
        }
        all_bytes
    }
}

impl CoordinatorShard for Coordinator {
    type Config = CoordinatorConfig;
    type Request = Request;
    type Reply = Reply;
    type Task = Infallible;
    type TaskResult = Infallible;
    type ReplayError = RecordError;

    /// Skipping a record would deliver finished records again, or lose a group's position.
    const STRICT_LOAD: bool = true;

    fn new(config: CoordinatorConfig) -> Self {
        Self {
            config,
            snapshots: BTreeMap::new(),
            next: Round::default(),
            in_flight: None,
            writes: 0,
            state_bytes: 0,
            later_bytes: 0,
            trim_due_ms: i64::MAX,
        }
    }

    fn replay(&mut self, record: ReplayedRecord<'_>) -> Result<(), RecordError> {
        self.later_bytes += record_bytes(record.key, record.value);
        match records::decode(record.key, record.value)? {
            (key, Change::Tombstone) => drop(self.snapshots.remove(&key)),
            (key, Change::Snapshot(snapshot)) => drop(self.snapshots.insert(key, snapshot)),
            (key, Change::Update { leader_epoch, state }) => {
                // Kafka's pruning can remove the snapshot of an update that a later one supersedes.
                let it = self.snapshots.entry(key).or_insert_with(|| Snapshot::new(0, -1, 0));
                it.leader_epoch = it.leader_epoch.max(leader_epoch);
                it.state.merge(&state);
            }
        }
        Ok(())
    }

    fn on_loaded(&mut self, context: &EventContext<'_>) -> Effects {
        self.trim_due_ms = context.monotonic_ms + self.config.trim_interval_ms;
        self.topics_deleted(context)
    }

    fn handle(
        &mut self,
        token: ReplyToken,
        request: Request,
        context: &EventContext<'_>,
    ) -> Effects {
        let mut effects = Effects::default();
        let reply = self.execute(&request, context);
        if reply.is_err() || request.operation == Operation::Summary {
            effects.replies.push((token, reply));
        } else {
            self.next.keys.insert(request.key);
            self.next.replies.push((token, reply));
            self.write_if_due(context, &mut effects);
        }
        effects
    }

    fn on_write_completed(
        &mut self,
        id: WriteId,
        result: Result<(), WriteError>,
        context: &EventContext<'_>,
    ) -> Effects {
        let mut effects = Effects::default();
        let is_last = |it: &mut RoundInFlight| {
            it.error = it.error.or(result.err());
            it.last_write == id
        };
        let Some(RoundInFlight { round, has_whole_state, error, .. }) =
            self.in_flight.take_if(is_last)
        else {
            return effects;
        };
        match error {
            None => {
                effects.replies = round.replies;
                effects.trim = has_whole_state.then_some(Trim::Commit);
            }
            Some(error) => {
                let code = match error {
                    WriteError::NotLeader => ErrorCode::NotCoordinator,
                    _ => ErrorCode::CoordinatorNotAvailable,
                };
                effects.replies.extend(round.replies.into_iter().map(|it| (it.0, Err(code))));
                self.next.keys.extend(round.keys);
            }
        }
        self.write_if_due(context, &mut effects);
        effects
    }

    fn on_task_completed(&mut self, outcome: Infallible, _: &EventContext<'_>) -> Effects {
        match outcome {}
    }

    fn tick(&mut self, context: &EventContext<'_>) -> Effects {
        let mut effects = Effects::default();
        self.write_if_due(context, &mut effects);
        effects
    }

    fn next_timer_ms(&self) -> Option<i64> {
        (self.later_bytes > 0 && self.in_flight.is_none()).then_some(self.trim_due_ms)
    }

    /// Forgets the state of deleted topics. Their tombstones join the next round of writes.
    fn topics_deleted(&mut self, context: &EventContext<'_>) -> Effects {
        let cluster = context.cluster;
        let mut is_deleted = BTreeMap::new();
        let deleted = self.snapshots.extract_if(.., |key, _| {
            *is_deleted.entry(key.topic_id).or_insert_with_key(|id| {
                cluster.topic_by_id(*id).is_none() && !cluster.may_be_lost_in_recovery(*id)
            })
        });
        self.next.keys.extend(deleted.map(|(key, _)| key));
        self.tick(context)
    }

    fn unload(self) -> Vec<(ReplyToken, Reply)> {
        let rounds = self.in_flight.map(|it| it.round).into_iter().chain([self.next]);
        let tokens = rounds.flat_map(|it| it.replies).map(|(token, _)| token);
        tokens.map(|token| (token, Err(ErrorCode::NotCoordinator))).collect()
    }

    fn describe_key(key: &Bytes) -> Option<String> {
        Some(format!("share group {:?}", records::decode(key, None).ok()?.0.group_id))
    }

    fn rejection_reply(_: &Request, rejection: Rejection) -> Reply {
        Err(match rejection {
            Rejection::Loading => ErrorCode::CoordinatorLoadInProgress,
            Rejection::NotAvailable => ErrorCode::CoordinatorNotAvailable,
            Rejection::NotCoordinator => ErrorCode::NotCoordinator,
        })
    }
}

fn partition_exists(cluster: &dyn ClusterMetadataView, key: &SharePartitionKey) -> bool {
    cluster.topic_by_id(key.topic_id).is_some_and(|it| key.partition < it.partitions)
}

fn record_bytes(key: &Bytes, value: Option<&Bytes>) -> usize {
    RECORD_OVERHEAD_BYTES + key.len() + value.map_or(0, Bytes::len)
}
