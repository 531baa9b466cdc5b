//! One shard of the transaction coordinator: the transactional ids of one partition of
//! `__transaction_state`.
//!
//! An id is *busy* while it waits for a log write, for markers or for a new producer id. Its
//! operations are queued meanwhile, so a producer's next transaction starts as soon as the previous
//! one completes, without a client backoff.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;

use bytes::Bytes;
use coordinator_state::{
    BatchKind, BatchWrite, CoordinatorShard, EventContext, Marker, Record, Rejection,
    ReplayedRecord, ReplyToken, Timers, WriteError, WriteId,
};
use kafka::ErrorCode;
use mutants::Mutant;

use crate::config::Config;
use crate::messages::{BrokerTask, Operation, Reply, Request, Response, TaskResult, WriteMarkers};
use crate::metadata::{Name, State, TransactionMetadata, TransactionProtocol};
use crate::records::{self, RecordError};
use crate::timers::Timer;
use crate::transitions::{self, Decision, TransitionInputs};

const TRANSACTION_VERSION: &str = "transaction.version";
/// How long a request waits for the log write, transaction markers or producer id allocation that
/// it started. The write can still take effect after the timeout.
const REQUEST_TIMEOUT_MS: i64 = 5_000;
/// The pause before the abort of a timed-out transaction is retried.
const ABORT_RETRY_MS: i64 = 1_000;
/// The maximum number of queued operations per transactional id. It must allow for one request from
/// each broker that the transaction writes to.
const QUEUE_MAX: usize = 256;
/// The size limit of a `__transaction_state` record in the Ongoing state. It is well below the
/// default `max.message.bytes`, so that the slightly larger PrepareCommit or PrepareAbort record
/// also fits.
const ONGOING_RECORD_BYTES_MAX: usize = 512 << 10;
/// The maximum number of transactional ids that are expired in one batch. The next batch follows
/// after `EXPIRATION_PAUSE_MS`.
const EXPIRATIONS_MAX: usize = 1_000;
const EXPIRATION_PAUSE_MS: i64 = 1_000;

type Effects = coordinator_state::Effects<Reply, BrokerTask>;

#[derive(Debug)]
pub struct Coordinator {
    config: Config,
    ids: BTreeMap<Name, TransactionMetadata>,
    busy: BTreeMap<Name, OperationQueue>,
    /// The transactional ids whose ongoing transaction was loaded from the log.
    inherited: BTreeSet<Name>,
    writes: BTreeMap<WriteId, MetadataUpdate>,
    last_write: u64,
    /// The estimated memory used by transaction metadata, both current (`ids`) and being written
    /// (`writes`).
    state_bytes: usize,
    /// The last warning that was logged, so that client retries do not log it again.
    warned: Option<String>,
    timers: Timers<Timer>,
    effects: Effects,
}

#[derive(Debug, Default)]
struct OperationQueue {
    /// The request that gets its reply when the current write is replicated.
    writer: Option<ReplyToken>,
    queue: VecDeque<(Option<ReplyToken>, Operation)>,
}

/// An update of a transactional id's metadata, which takes effect once its record is replicated.
#[derive(Debug)]
struct MetadataUpdate {
    id: Name,
    /// The transactional id's metadata after the write; `None` if the write expires the id.
    next: Option<TransactionMetadata>,
    timed_out: bool,
}

/// The gauge metrics of one transaction coordinator shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Gauges {
    pub ids: BTreeMap<State, usize>,
    pub state_bytes: usize,
}

impl CoordinatorShard for Coordinator {
    type Config = Config;
    type Request = Request;
    type Reply = Reply;
    type Task = BrokerTask;
    type TaskResult = TaskResult;
    type ReplayError = RecordError;

    /// Serve requests only after the whole log is decoded and replicated. Skipping an unreadable
    /// record, or writing markers for a Prepare record that is truncated later, would break a
    /// transaction's atomicity.
    const STRICT_LOAD: bool = true;

    fn new(config: Config) -> Self {
        Self {
            config,
            ids: BTreeMap::new(),
            busy: BTreeMap::new(),
            inherited: BTreeSet::new(),
            writes: BTreeMap::new(),
            last_write: 0,
            state_bytes: 0,
            warned: None,
            timers: Timers::default(),
            effects: Effects::default(),
        }
    }

    fn replay(&mut self, record: ReplayedRecord<'_>) -> Result<(), RecordError> {
        let id = records::decode_key(record.key)?;
        let metadata = record.value.map(|value| records::decode_value(&id, value)).transpose()?;
        self.set_cached_metadata(&id, metadata);
        Ok(())
    }

    fn on_loaded(&mut self, event_context: &EventContext<'_>) -> Effects {
        for (id, metadata) in &self.ids {
            if metadata.state == State::Ongoing {
                self.inherited.insert(id.clone());
                self.timers
                    .schedule(Timer::Transaction(id.clone()), deadline_ms(metadata, event_context));
            } else if metadata.state.is_prepared() {
                self.busy.insert(id.clone(), OperationQueue::default());
                if !mutants::active(Mutant::ForgetPrepareOnLoad) {
                    self.effects.calls.push(BrokerTask::Markers(WriteMarkers {
                        inherited: true,
                        ..write_markers_request(id, metadata, false, event_context)
                    }));
                }
            }
        }
        self.timers.schedule(
            Timer::Expiration,
            event_context.monotonic_ms + self.config.expiration_interval_ms,
        );
        take(&mut self.effects)
    }

    fn handle(
        &mut self,
        token: ReplyToken,
        request: Request,
        event_context: &EventContext<'_>,
    ) -> Effects {
        if let Err(code) = request.validate(&self.config) {
            return Effects { replies: vec![(token, Err(code))], ..Effects::default() };
        }
        match request {
            Request::Run(id, operation) => {
                self.run_or_enqueue(&id, token, operation, event_context)
            }
            Request::Describe(id) => {
                let found = self.ids.get(&id).cloned().ok_or(ErrorCode::TransactionalIdNotFound);
                self.effects.replies.push((token, found.map(Response::Described)));
            }
            Request::List(filter) => {
                let listed = self.ids.iter().filter_map(|(id, it)| {
                    filter.listing_if_matches(id, it, event_context.wall_ms)
                });
                self.effects.replies.push((token, Ok(Response::Listed(listed.collect()))));
            }
        }
        take(&mut self.effects)
    }

    fn on_write_completed(
        &mut self,
        write: WriteId,
        result: Result<(), WriteError>,
        event_context: &EventContext<'_>,
    ) -> Effects {
        let Some(change) = self.writes.remove(&write) else { return Effects::default() };
        self.state_bytes -= change.next.as_ref().map_or(0, |it| it.size_bytes(&change.id));
        match result {
            Ok(()) => self.apply_replicated_update(change, event_context),
            Err(WriteError::NotLeader) => self.reject_all(&change.id, ErrorCode::NotCoordinator),
            Err(error) => {
                self.warn_unless_repeated(format!("cannot write to __transaction_state: {error}"));
                let code = match error {
                    WriteError::NotEnoughReplicas => ErrorCode::CoordinatorNotAvailable,
                    _ => ErrorCode::UnknownServerError,
                };
                self.reject_all(&change.id, code);
            }
        }
        take(&mut self.effects)
    }

    fn on_task_completed(
        &mut self,
        outcome: TaskResult,
        event_context: &EventContext<'_>,
    ) -> Effects {
        match outcome {
            TaskResult::ProducerId(id, Ok(producer_id)) => {
                self.resume_queued_operations(&id, Some(producer_id), event_context)
            }
            TaskResult::ProducerId(id, Err(code)) => self.reject_all(&id, code),
            TaskResult::Markers(id) => self.complete_transaction(&id, event_context),
        }
        take(&mut self.effects)
    }

    fn tick(&mut self, event_context: &EventContext<'_>) -> Effects {
        while let Some(timer) = self.timers.pop_due(event_context.monotonic_ms) {
            match timer {
                Timer::Request(token, id) => self.time_out_request(&id, token),
                Timer::Transaction(id) => self.time_out_transaction(&id, event_context),
                Timer::Expiration => self.expire_ids(event_context),
            }
        }
        take(&mut self.effects)
    }

    fn next_timer_ms(&self) -> Option<i64> {
        self.timers.next_ms()
    }

    fn unload(self) -> Vec<(ReplyToken, Reply)> {
        let waiting = self.busy.into_values().flat_map(OperationQueue::into_tokens);
        waiting.map(|token| (token, Err(ErrorCode::NotCoordinator))).collect()
    }

    fn describe_key(key: &Bytes) -> Option<String> {
        records::decode_key(key).ok().map(|id| format!("transactional id {id:?}"))
    }

    fn rejection_reply(_: &Request, rejection: Rejection) -> Reply {
        Err(match rejection {
            Rejection::Loading => ErrorCode::CoordinatorLoadInProgress,
            Rejection::NotAvailable => ErrorCode::CoordinatorNotAvailable,
            Rejection::NotCoordinator => ErrorCode::NotCoordinator,
        })
    }
}

impl Coordinator {
    pub fn gauges(&self) -> Gauges {
        let mut gauges = Gauges { state_bytes: self.state_bytes, ..Gauges::default() };
        for metadata in self.ids.values() {
            *gauges.ids.entry(metadata.state).or_default() += 1;
        }
        gauges
    }

    fn run_or_enqueue(
        &mut self,
        id: &Name,
        token: ReplyToken,
        operation: Operation,
        event_context: &EventContext<'_>,
    ) {
        match self.busy.get_mut(id) {
            None => self.run_operations(id, [(Some(token), operation)].into(), None, event_context),
            Some(busy) if busy.queue.len() >= QUEUE_MAX => {
                self.reply(id, Some(token), Err(ErrorCode::ConcurrentTransactions));
            }
            Some(busy) => {
                busy.queue.push_back((Some(token), operation));
                let deadline_ms = event_context.monotonic_ms + self.config.queue_timeout_ms;
                self.timers.schedule(Timer::Request(token, id.clone()), deadline_ms);
            }
        }
    }

    /// Runs a transactional id's queued operations, once the log write, markers or producer id
    /// allocation that blocked them has finished.
    fn resume_queued_operations(
        &mut self,
        id: &Name,
        unused_producer_id: Option<i64>,
        event_context: &EventContext<'_>,
    ) {
        let queue = self.busy.remove(id).unwrap_or_default().queue;
        self.run_operations(id, queue, unused_producer_id, event_context);
    }

    /// Runs a transactional id's operations in order, until one must wait for a log write, markers
    /// or a new producer id.
    fn run_operations(
        &mut self,
        id: &Name,
        mut queue: VecDeque<(Option<ReplyToken>, Operation)>,
        unused_producer_id: Option<i64>,
        event_context: &EventContext<'_>,
    ) {
        let protocol = TransactionProtocol::from_transaction_version(
            event_context.cluster.finalized_feature_level(TRANSACTION_VERSION),
        );
        let inputs =
            TransitionInputs { wall_ms: event_context.wall_ms, protocol, unused_producer_id };
        while let Some((token, operation)) = queue.pop_front() {
            let decided = transitions::decide(self.ids.get(id), &operation, &inputs);
            let is_final = matches!(decided, Ok(Decision::Write(_)));
            let reply = match decided {
                Err(code) => Some(Err(code)),
                Ok(Decision::Respond(response)) => Some(Ok(response)),
                Ok(Decision::Write(next) | Decision::AbortFirst(next)) => self
                    .write_metadata(id, next, operation == Operation::TimeOut, event_context)
                    .err()
                    .map(Err),
                Ok(Decision::NeedsProducerId) => {
                    self.effects.calls.push(BrokerTask::ProducerId(id.clone()));
                    None
                }
            };
            if let Some(reply) = reply {
                self.reply(id, token, reply);
                continue;
            }
            if let Some(token) = token {
                let deadline_ms = event_context.monotonic_ms + REQUEST_TIMEOUT_MS;
                self.timers.schedule(Timer::Request(token, id.clone()), deadline_ms);
            }
            if !is_final {
                queue.push_front((token, operation));
            }
            self.busy
                .insert(id.clone(), OperationQueue { writer: token.filter(|_| is_final), queue });
            return;
        }
    }

    fn write_metadata(
        &mut self,
        id: &Name,
        next: TransactionMetadata,
        timed_out: bool,
        event_context: &EventContext<'_>,
    ) -> Result<(), ErrorCode> {
        let record = records::encode(
            id,
            &next,
            event_context.cluster.finalized_feature_level(TRANSACTION_VERSION),
        );
        let record = record.map_err(|_| ErrorCode::InvalidRequest)?;
        self.check_limits(id, &next, &record)?;
        if next.state.is_prepared() && mutants::active(Mutant::MarkersBeforePrepare) {
            self.effects.calls.push(BrokerTask::Markers(write_markers_request(
                &Name::from(""),
                &next,
                timed_out,
                event_context,
            )));
        }
        self.state_bytes += next.size_bytes(id);
        let write = self.append(record);
        self.writes.insert(write, MetadataUpdate { id: id.clone(), next: Some(next), timed_out });
        Ok(())
    }

    /// Rejects a write that exceeds the limit on state memory or record size. Ending a transaction
    /// is never rejected. Existing transactional ids may use twice the memory limit, so that they
    /// keep working while new ids are rejected.
    fn check_limits(
        &mut self,
        id: &Name,
        next: &TransactionMetadata,
        record: &Record,
    ) -> Result<(), ErrorCode> {
        let limit = match next.state {
            State::Ongoing => self.config.state_bytes_max.saturating_mul(2),
            _ if self.ids.contains_key(id) => return Ok(()),
            _ => self.config.state_bytes_max,
        };
        let problem = if self.state_bytes + next.size_bytes(id) > limit {
            "the transaction state exceeds janus.transaction.state.max.bytes; raise it, or lower \
             transactional.id.expiration.ms"
        } else if record.value.as_ref().is_some_and(|it| it.len() > ONGOING_RECORD_BYTES_MAX) {
            "a transaction has too many partitions; commit more often"
        } else {
            return Ok(());
        };
        self.warn_unless_repeated(format!(
            "rejecting transactional requests with POLICY_VIOLATION: {problem}"
        ));
        Err(ErrorCode::PolicyViolation)
    }

    fn append(&mut self, record: Record) -> WriteId {
        self.last_write += 1;
        let id = WriteId(self.last_write);
        self.effects.writes.push(BatchWrite { id, batch: BatchKind::Plain, records: vec![record] });
        id
    }

    fn apply_replicated_update(
        &mut self,
        MetadataUpdate { id, next, timed_out }: MetadataUpdate,
        event_context: &EventContext<'_>,
    ) {
        let is_prepared = next.as_ref().is_some_and(|it| it.state.is_prepared());
        if let Some(next) = &next {
            let writer = self.busy.get_mut(&id).and_then(|busy| busy.writer.take());
            self.reply(&id, writer, Ok(Response::Producer(next.next_producer())));
            let was_ongoing = self.ids.get(&id).is_some_and(|it| it.state == State::Ongoing);
            if is_prepared {
                self.timers.cancel(&Timer::Transaction(id.clone()));
                let inherited = self.inherited.remove(&id);
                let markers = WriteMarkers {
                    inherited,
                    ..write_markers_request(&id, next, timed_out, event_context)
                };
                self.effects.calls.push(BrokerTask::Markers(markers));
            } else if next.state == State::Ongoing && !was_ongoing {
                let deadline_ms = event_context.monotonic_ms + i64::from(next.timeout_ms);
                self.timers.schedule(Timer::Transaction(id.clone()), deadline_ms);
            }
            if timed_out {
                tracing::info!(
                    "aborting the transaction of {id:?} after its timeout of {} ms",
                    next.timeout_ms
                );
            }
        }
        self.set_cached_metadata(&id, next);
        if !is_prepared {
            self.resume_queued_operations(&id, None, event_context);
        }
    }

    /// Completes a prepared transaction without waiting for its CompleteCommit or CompleteAbort
    /// record to be replicated. This is safe because the producer's next transaction starts only
    /// after a later record is replicated. If a failover loses the record, the new coordinator only
    /// resends the markers.
    fn complete_transaction(&mut self, id: &Name, event_context: &EventContext<'_>) {
        let Some(prepared) = self.ids.get(id) else { return };
        let next = transitions::complete(prepared, event_context.wall_ms);
        if let Ok(record) = records::encode(
            id,
            &next,
            event_context.cluster.finalized_feature_level(TRANSACTION_VERSION),
        ) {
            self.append(record);
        }
        self.set_cached_metadata(id, Some(next));
        self.resume_queued_operations(id, None, event_context);
    }

    fn set_cached_metadata(&mut self, id: &Name, metadata: Option<TransactionMetadata>) {
        let replaced = match metadata {
            Some(metadata) => {
                self.state_bytes += metadata.size_bytes(id);
                self.ids.insert(id.clone(), metadata)
            }
            None => self.ids.remove(id),
        };
        self.state_bytes -= replaced.map_or(0, |it| it.size_bytes(id));
    }

    fn time_out_request(&mut self, id: &Name, token: ReplyToken) {
        let Some(busy) = self.busy.get_mut(id) else { return };
        busy.queue.retain(|(queued, _)| *queued != Some(token));
        let code = match busy.writer.take_if(|writer| *writer == token) {
            Some(_) => ErrorCode::CoordinatorNotAvailable,
            None => ErrorCode::ConcurrentTransactions,
        };
        self.reply(id, Some(token), Err(code));
    }

    fn time_out_transaction(&mut self, id: &Name, event_context: &EventContext<'_>) {
        // Re-arm the timer, so that the abort is retried until a Prepare record is replicated.
        self.timers
            .schedule(Timer::Transaction(id.clone()), event_context.monotonic_ms + ABORT_RETRY_MS);
        let abort = (None, Operation::TimeOut);
        match self.busy.get_mut(id) {
            None => self.run_operations(id, [abort].into(), None, event_context),
            Some(busy) if busy.queue.contains(&abort) => {}
            // Put the abort at the front of the queue. At the back, it could abort the producer's
            // next transaction instead.
            Some(busy) => busy.queue.push_front(abort),
        }
    }

    fn expire_ids(&mut self, event_context: &EventContext<'_>) {
        let expiration_ms = event_context.cluster.retention_limit("transactional.id.expiration.ms");
        let idle_since_ms = event_context.cluster.confirm_time_ms(event_context.wall_ms)
            - expiration_ms.unwrap_or(self.config.id_expiration_ms);
        let expired = self.ids.iter().filter(|(id, it)| {
            !it.state.is_ongoing_or_prepared()
                && it.updated_ms <= idle_since_ms
                && !self.busy.contains_key(*id)
        });
        let expired: Vec<Name> = expired.map(|(id, _)| id.clone()).take(EXPIRATIONS_MAX).collect();
        let pause_ms = match expired.len() {
            EXPIRATIONS_MAX => EXPIRATION_PAUSE_MS,
            _ => self.config.expiration_interval_ms,
        };
        self.timers.schedule(Timer::Expiration, event_context.monotonic_ms + pause_ms);
        // Forget the last warning, so that a problem that persists is logged again in each
        // interval.
        self.warned = None;
        for id in expired {
            let Ok(record) = records::tombstone(&id) else { continue };
            let write = self.append(record);
            self.busy.insert(id.clone(), OperationQueue::default());
            self.writes.insert(write, MetadataUpdate { id, next: None, timed_out: false });
        }
    }

    /// Fails all queued requests of a transactional id with `code`, after the operation that
    /// blocked them has failed.
    fn reject_all(&mut self, id: &Name, code: ErrorCode) {
        for token in self.busy.remove(id).unwrap_or_default().into_tokens() {
            self.reply(id, Some(token), Err(code));
        }
    }

    fn reply(&mut self, id: &Name, token: Option<ReplyToken>, reply: Reply) {
        if let Some(token) = token {
            self.timers.cancel(&Timer::Request(token, id.clone()));
            self.effects.replies.push((token, reply));
        }
    }

    fn warn_unless_repeated(&mut self, message: String) {
        if self.warned.as_ref() != Some(&message) {
            tracing::warn!("{message}");
            self.warned = Some(message);
        }
    }
}

impl OperationQueue {
    fn into_tokens(self) -> impl Iterator<Item = ReplyToken> {
        self.writer.into_iter().chain(self.queue.into_iter().filter_map(|(token, _)| token))
    }
}

/// The monotonic time at which a transaction loaded from the log times out. It is at most one
/// timeout from now, however wrong the wall clock is.
fn deadline_ms(ongoing: &TransactionMetadata, event_context: &EventContext<'_>) -> i64 {
    let timeout_ms = i64::from(ongoing.timeout_ms.max(0));
    let elapsed_ms = event_context.wall_ms.saturating_sub(ongoing.start_ms).clamp(0, timeout_ms);
    event_context.monotonic_ms + timeout_ms - elapsed_ms
}

fn write_markers_request(
    id: &Name,
    prepared: &TransactionMetadata,
    timed_out: bool,
    event_context: &EventContext<'_>,
) -> WriteMarkers {
    // With the injected test bug `SkipEpochBump`, send pre-KIP-890 markers. Partition leaders would
    // reject a KIP-890 marker that does not bump the producer epoch.
    let protocol = if mutants::active(Mutant::SkipEpochBump) {
        TransactionProtocol::Classic
    } else {
        prepared.protocol
    };
    let marker = Marker {
        producer_id: prepared.producer.id,
        producer_epoch: prepared.producer.epoch,
        coordinator_epoch: event_context.leader_epoch,
        commit: prepared.state == State::PrepareCommit,
        transaction_version: protocol as i16,
    };
    let (transactional_id, partitions) = (id.clone(), prepared.partitions.clone());
    WriteMarkers { transactional_id, marker, partitions, timed_out, inherited: false }
}
