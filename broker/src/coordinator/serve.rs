//! The event loop of a loaded coordinator shard (the state machine of one internal topic
//! partition). It feeds the shard one event at a time, and performs the resulting writes, replies
//! and calls.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use coordinator_state::{
    BatchWrite, CoordinatorShard, EffectsOf, EventContext, ReplyToken, Trim, WriteError, WriteId,
};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{FuturesOrdered, FuturesUnordered};
use mutants::Mutant;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::append::{Appender, to_write_error};
use super::cluster::ImageView;
use super::{Message, TaskLauncher};
use crate::clock::{monotonic_ms, now_ms};
use crate::control::ImagePublisher;
use crate::replica::{Partition, ProduceCompletion, ReplicaError};

/// The longest time that the coordinator's event loop sleeps, even if no timer is pending.
const SLEEP_MAX_MS: i64 = 3_600_000;

type WriteFuture = BoxFuture<'static, (WriteId, Result<(), WriteError>)>;

/// An input to the event loop of one partition's coordinator.
enum Event<S: CoordinatorShard> {
    /// A message for the coordinator, or `None` if this broker has lost the partition's leadership.
    Message(Option<Message<S>>),
    Written(WriteId, Result<(), WriteError>),
    Called(S::TaskResult),
    MetadataChanged,
    Due,
}

pub(super) struct ShardEventLoop<S: CoordinatorShard> {
    shard: S,
    images: ImagePublisher,
    partition: Arc<Partition>,
    leader_epoch: i32,
    appender: Appender,
    waiting: HashMap<ReplyToken, oneshot::Sender<S::Reply>>,
    next_token: u64,
    /// The coordinator's appends that await replication, in log order.
    writes: FuturesOrdered<WriteFuture>,
    start_call: TaskLauncher<S>,
    calls: FuturesUnordered<BoxFuture<'static, S::TaskResult>>,
    /// The offset at which the shard last began to write its whole state.
    trim_offset: i64,
    /// The trim that waits for a sync, if there is one.
    trims: FuturesUnordered<BoxFuture<'static, ()>>,
}

impl<S: CoordinatorShard> ShardEventLoop<S> {
    pub(super) fn new(
        shard: S,
        images: ImagePublisher,
        start_call: TaskLauncher<S>,
        partition: Arc<Partition>,
        leader_epoch: i32,
    ) -> Self {
        let (waiting, writes) = (HashMap::new(), FuturesOrdered::new());
        Self {
            shard,
            images,
            appender: Appender::new(partition.clone(), leader_epoch, S::describe_key),
            partition,
            leader_epoch,
            waiting,
            next_token: 0,
            writes,
            start_call,
            calls: FuturesUnordered::new(),
            trim_offset: 0,
            trims: FuturesUnordered::new(),
        }
    }

    /// Runs the coordinator shard's event loop until the sender of requests is dropped.
    pub(super) async fn run(
        mut self,
        mut messages: mpsc::Receiver<Message<S>>,
        mut metadata: watch::Receiver<u64>,
    ) {
        let mut deletions = *metadata.borrow_and_update();
        self.step_and_perform_effects(|shard, event_context| shard.on_loaded(event_context));
        let mut timer = pin!(tokio::time::sleep(Duration::ZERO));
        let mut timer_set_to_ms = None;
        loop {
            // Reset the timer only for an earlier deadline. Most events postpone the deadline, and
            // waking up early is cheaper than resetting the timer each time.
            let due_ms = self.shard.next_timer_ms().unwrap_or(i64::MAX);
            if timer_set_to_ms.is_none_or(|set_to_ms| due_ms < set_to_ms) {
                let sleep_ms = due_ms.saturating_sub(timer_ms()).clamp(0, SLEEP_MAX_MS);
                timer.as_mut().reset(Instant::now() + Duration::from_millis(sleep_ms as u64));
                timer_set_to_ms = Some(due_ms);
            }
            let event = tokio::select! {
                message = messages.recv() => Event::Message(message),
                Some((id, result)) = self.writes.next() => Event::Written(id, result),
                Some(outcome) = self.calls.next() => Event::Called(outcome),
                Some(()) = self.trims.next() => continue,
                Ok(()) = metadata.changed() => Event::MetadataChanged,
                () = &mut timer => Event::Due,
            };
            match event {
                Event::Message(None) => break,
                Event::Message(Some(Message::Request(request, reply))) => {
                    self.next_token += 1;
                    let token = ReplyToken(self.next_token);
                    self.waiting.insert(token, reply);
                    self.step_and_perform_effects(|shard, event_context| {
                        shard.handle(token, request, event_context)
                    });
                }
                Event::Message(Some(Message::Inspect(read))) => read(&self.shard),
                Event::Written(id, result) => {
                    self.step_and_perform_effects(|shard, event_context| {
                        shard.on_write_completed(id, result, event_context)
                    });
                }
                Event::Called(outcome) => self.step_and_perform_effects(|shard, event_context| {
                    shard.on_task_completed(outcome, event_context)
                }),
                Event::MetadataChanged => {
                    let latest = *metadata.borrow_and_update();
                    if std::mem::replace(&mut deletions, latest) != latest {
                        self.step_and_perform_effects(|shard, event_context| {
                            shard.topics_deleted(event_context)
                        });
                    }
                    self.step_and_perform_effects(|shard, event_context| {
                        shard.metadata_changed(event_context)
                    });
                }
                Event::Due => {
                    timer_set_to_ms = None;
                    if due_ms <= timer_ms() {
                        self.step_and_perform_effects(|shard, event_context| {
                            shard.tick(event_context)
                        });
                    }
                }
            }
        }
        for (token, reply) in self.shard.unload() {
            if let Some(waiting) = self.waiting.remove(&token) {
                waiting.send(reply).ok();
            }
        }
    }

    /// Calls `step` on the coordinator's state machine, and performs the writes, replies and calls
    /// that it requests.
    fn step_and_perform_effects(
        &mut self,
        step: impl FnOnce(&mut S, &EventContext<'_>) -> EffectsOf<S>,
    ) {
        let image = self.images.load();
        let event_context = EventContext {
            monotonic_ms: timer_ms(),
            wall_ms: now_ms(),
            leader_epoch: self.leader_epoch,
            cluster: &ImageView(&image, &self.partition.id, self.partition.other_clocks()),
        };
        let effects = step(&mut self.shard, &event_context);
        for (token, reply) in effects.replies {
            if let Some(waiting) = self.waiting.remove(&token) {
                // Ignore a failed send: the client may have disconnected.
                waiting.send(reply).ok();
            }
        }
        match effects.trim {
            Some(Trim::Prepare) => {
                self.trim_offset = self.partition.offsets().map_or(0, |it| it.log_end_offset);
                if mutants::active(Mutant::TrimBeforeReplication) {
                    self.partition.trim(self.leader_epoch, self.trim_offset).ok();
                }
            }
            Some(Trim::Commit) if self.trims.is_empty() => self.start_trim(),
            Some(Trim::Commit) | None => {}
        }
        for write in effects.writes {
            self.start_write(write);
        }
        self.calls.extend(effects.calls.into_iter().map(&*self.start_call));
    }

    fn start_trim(&mut self) {
        let (partition, leader_epoch, offset) =
            (self.partition.clone(), self.leader_epoch, self.trim_offset);
        self.trims.push(Box::pin(async move {
            if partition.sync_log().await {
                // If this fails, the next trim deletes the records.
                crate::blocking::run(move || partition.trim(leader_epoch, offset)).await.ok();
            }
        }));
    }

    fn start_write(&mut self, write: BatchWrite) {
        let completion = ProduceCompletion::new(1);
        let appended = self.appender.append(&write, &completion);
        completion.complete_slot(None, Ok(()));
        let id = write.id;
        self.writes.push_back(match appended {
            Err(error) => Box::pin(async move { (id, Err(error)) }),
            Ok(()) => Box::pin(async move {
                completion.wait().await;
                let outcome = completion.outcome(0).unwrap_or(Err(ReplicaError::TimedOut));
                (id, outcome.map_err(|error| to_write_error(&error)))
            }),
        });
    }
}

/// The current time in milliseconds for coordinator timers. It is monotonic, so changes of the
/// system time do not affect it.
fn timer_ms() -> i64 {
    if mutants::active(Mutant::TimeSessionsByWallClock) { now_ms() } else { monotonic_ms() }
}
