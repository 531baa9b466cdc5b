//! The state that all groups of one `__consumer_offsets` partition share: the clocks, the
//! configuration, the timers, and the queued replies and writes.

use std::collections::BTreeMap;

use bytes::Bytes;
use coordinator_state::{BatchKind, Timers};

use crate::config::Config;
use crate::job::{Job, JobId, JobInput, Task};
use crate::member::Member;
use crate::offsets::OffsetKey;
use crate::reply::{GroupError, Reply};
use crate::request::{FetchOffsets, Request};
use crate::timers::Timer;
use crate::{BatchWrite, Effects, EventContext, Name, Record, ReplyToken, WriteId};

/// While this many background jobs run, the evaluation of a regular expression is postponed to a
/// later heartbeat.
const JOBS_MAX: usize = 256;

/// A write to `__consumer_offsets` that awaits replication, with the responses and state changes
/// that depend on it.
#[derive(Debug, Default)]
pub(crate) struct InFlightWrite {
    /// Responses to send once the write is replicated.
    pub(crate) replies: Vec<(ReplyToken, Reply)>,
    /// The OffsetFetch requests with `require_stable` that wait for this write. Their offsets are
    /// read only when the write completes, because an earlier write that is still in flight can
    /// fail even if this one succeeds.
    pub(crate) fetches: Vec<(ReplyToken, FetchOffsets)>,
    /// The offsets that the write sets or deletes.
    pub(crate) offsets: Vec<OffsetKey>,
    /// The kind of batch, if the write is a transactional offset commit or a transaction marker.
    pub(crate) transaction: Option<BatchKind>,
    /// The group transition that depends on the result of the write.
    pub(crate) outcome: Option<DeferredTransition>,
}

/// A group transition that is deferred until a write completes.
#[derive(Debug)]
pub(crate) enum DeferredTransition {
    /// The write stores the leader's assignment. Once it is replicated, the group becomes Stable,
    /// provided that the group is still in CompletingRebalance for this generation.
    Assigned { group_id: Name, generation_id: i32, assignments: BTreeMap<Name, Bytes> },
    /// The write stores the new member id of a static member that rejoined without a rebalance. On
    /// success the member gets its JoinGroup response; on failure the old member is restored.
    Replaced(StaticMemberReplacement),
    /// The write stores changes to the named consumer or share group. They are undone if it fails.
    ModernGroup(Name),
}

/// A restarted static member that took over from its old member id without a rebalance.
#[derive(Debug)]
pub(crate) struct StaticMemberReplacement {
    pub(crate) group_id: Name,
    pub(crate) generation_id: i32,
    pub(crate) predecessor: Member,
    pub(crate) member_id: Name,
    pub(crate) token: ReplyToken,
    /// The group leader's member id before the static member was replaced. It is returned to
    /// clients that do not support `skip_assignment`, so that they do not act as the leader without
    /// the member list.
    pub(crate) previous_leader: Name,
    pub(crate) can_skip_assignment: bool,
}

/// The clocks, configuration, timers and queued output that all groups of one `__consumer_offsets`
/// partition share.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) config: Config,
    /// Monotonic time, used for timers.
    pub(crate) monotonic_ms: i64,
    /// Wall-clock time, used for timestamps that are stored in records or compared with them.
    pub(crate) wall_ms: i64,
    pub(crate) timers: Timers<Timer>,
    /// A counter that is incremented whenever topics, configurations or ACLs may have changed.
    pub(crate) metadata_version: u64,
    pub(crate) jobs_running: usize,
    last_job_id: JobId,
    effects: Effects,
    writes: BTreeMap<WriteId, InFlightWrite>,
    last_write_id: WriteId,
}

impl Context {
    pub(crate) fn new(config: Config) -> Self {
        Self {
            config,
            monotonic_ms: i64::MIN,
            wall_ms: 0,
            timers: Timers::default(),
            metadata_version: 0,
            jobs_running: 0,
            last_job_id: 0,
            effects: Effects::default(),
            writes: BTreeMap::new(),
            last_write_id: WriteId(0),
        }
    }

    /// Updates the clocks before the coordinator handles an event.
    pub(crate) fn update_clocks(&mut self, event_context: &EventContext<'_>) {
        self.monotonic_ms = self.monotonic_ms.max(event_context.monotonic_ms);
        self.wall_ms = event_context.wall_ms;
    }

    /// Queues the response to a request.
    pub(crate) fn reply(&mut self, token: ReplyToken, reply: Reply) {
        self.effects.replies.push((token, reply));
    }

    /// Arms a timer `delay_ms` from now.
    pub(crate) fn schedule(&mut self, timer: Timer, delay_ms: i64) {
        self.timers.schedule(timer, self.monotonic_ms.saturating_add(delay_ms));
    }

    /// The id that the next write will get.
    pub(crate) fn next_write_id(&self) -> WriteId {
        WriteId(self.last_write_id.0 + 1)
    }

    /// Queues a batch for appending to the log. `in_flight` holds what depends on the write, and is
    /// returned by [`Context::take_write`] when the write completes.
    pub(crate) fn write(&mut self, records: Vec<Record>, in_flight: InFlightWrite) -> WriteId {
        let id = self.next_write_id();
        self.last_write_id = id;
        self.schedule(Timer::Write(id), self.config.offsets_commit_timeout_ms);
        let batch = in_flight.transaction.unwrap_or(BatchKind::Plain);
        self.writes.insert(id, in_flight);
        self.effects.writes.push(BatchWrite { id, batch, records });
        id
    }

    pub(crate) fn start_job(&mut self, group_id: &Name, input: JobInput) -> JobId {
        let id = self.next_job_id();
        self.jobs_running += 1;
        self.start_task(Task::Compute(Job { id, group_id: group_id.clone(), input }));
        id
    }

    pub(crate) fn next_job_id(&mut self) -> JobId {
        self.last_job_id += 1;
        self.last_job_id
    }

    pub(crate) fn start_task(&mut self, task: Task) {
        self.effects.calls.push(task);
    }

    pub(crate) fn can_start_job(&self) -> bool {
        self.jobs_running < JOBS_MAX
    }

    /// Defers an OffsetFetch until the write is replicated. Rejects it immediately if the write has
    /// already timed out.
    pub(crate) fn defer_fetch(&mut self, write: WriteId, token: ReplyToken, fetch: FetchOffsets) {
        // Reject the fetch if the write has already timed out, because no timer would end the wait.
        if !self.timers.is_armed(&Timer::Write(write)) {
            let request = Request::FetchOffsets(fetch);
            return self.reply(token, request.error_reply(GroupError::CoordinatorNotAvailable));
        }
        if let Some(in_flight) = self.writes.get_mut(&write) {
            in_flight.fetches.push((token, fetch));
        }
    }

    /// Removes and returns the entry of a write that was replicated or has failed.
    pub(crate) fn take_write(&mut self, id: WriteId) -> Option<InFlightWrite> {
        self.timers.cancel(&Timer::Write(id));
        self.writes.remove(&id)
    }

    /// Takes the requests and the group transition that wait for a timed-out write. The write's
    /// offset commits remain pending until it succeeds or fails.
    pub(crate) fn take_timed_out_waiters(&mut self, id: WriteId) -> InFlightWrite {
        let Some(write) = self.writes.get_mut(&id) else { return InFlightWrite::default() };
        let outcome = match &write.outcome {
            // Clone the outcome instead of taking it, because a consumer group is notified twice:
            // of this timeout, and later of the write's final result.
            Some(DeferredTransition::ModernGroup(id)) => {
                Some(DeferredTransition::ModernGroup(id.clone()))
            }
            _ => write.outcome.take(),
        };
        InFlightWrite {
            replies: std::mem::take(&mut write.replies),
            fetches: std::mem::take(&mut write.fetches),
            outcome,
            ..InFlightWrite::default()
        }
    }

    /// Removes and returns all writes in flight. Called when the coordinator is unloaded.
    pub(crate) fn take_writes(&mut self) -> Vec<InFlightWrite> {
        std::mem::take(&mut self.writes).into_values().collect()
    }

    /// How many writes wait for replication.
    pub(crate) fn writes_in_flight(&self) -> usize {
        self.writes.len()
    }

    /// Takes the replies, writes and background jobs that were queued since the last call.
    pub(crate) fn take_effects(&mut self) -> Effects {
        std::mem::take(&mut self.effects)
    }
}

#[cfg(test)]
impl Context {
    /// Whether the group's assignment for this generation is written but not yet replicated.
    pub(crate) fn is_assignment_in_flight(&self, id: &Name, generation: i32) -> bool {
        self.writes.values().any(|write| match &write.outcome {
            Some(DeferredTransition::Assigned { group_id, generation_id, .. }) => {
                group_id == id && *generation_id == generation
            }
            _ => false,
        })
    }
}
