//! Runs a loaded shard: gives it one event at a time, and carries out the effects.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use coordinator::{Effects, Moment, ReplyToken, Shard, Write, WriteError, WriteId};
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use mutants::Mutant;
use partition_log::AppendError;
use records::BatchBuilder;
use tokio::sync::{mpsc, oneshot, watch};

use super::Asked;
use crate::clock::{monotonic_ms, now_ms};
use crate::control::Images;
use crate::replica::{Completion, Partition, ReplicaError};

/// How long to sleep where a shard has no timer.
const SLEEP_MAX: Duration = Duration::from_secs(3_600);

type Written = Pin<Box<dyn Future<Output = (WriteId, Result<(), WriteError>)> + Send>>;

/// Everything that can happen to a loaded shard.
enum Event<S: Shard> {
    /// `None`: the leadership has moved away.
    Asked(Option<Asked<S>>),
    Written(WriteId, Result<(), WriteError>),
    TopicsDeleted,
    Due,
}

pub(super) struct Serving<S: Shard> {
    shard: S,
    images: Images,
    partition: Arc<Partition>,
    leader_epoch: i32,
    waiting: HashMap<ReplyToken, oneshot::Sender<S::Reply>>,
    next_token: u64,
    /// Writes under way, in the order of the log.
    writes: FuturesOrdered<Written>,
}

impl<S: Shard> Serving<S> {
    pub(super) fn new(
        shard: S,
        images: Images,
        partition: Arc<Partition>,
        leader_epoch: i32,
    ) -> Self {
        let (waiting, writes) = (HashMap::new(), FuturesOrdered::new());
        Self { shard, images, partition, leader_epoch, waiting, next_token: 0, writes }
    }

    /// Runs until the sender of requests is dropped.
    pub(super) async fn run(
        mut self,
        mut asked: mpsc::Receiver<Asked<S>>,
        mut topics_deleted: watch::Receiver<()>,
    ) {
        self.step(|shard, moment| shard.loaded(moment));
        loop {
            let due = self.shard.next_timer_ms().map_or(SLEEP_MAX, |due_ms| {
                Duration::from_millis((due_ms - timer_ms()).max(0) as u64).min(SLEEP_MAX)
            });
            let event = tokio::select! {
                asked = asked.recv() => Event::Asked(asked),
                Some((id, outcome)) = self.writes.next() => Event::Written(id, outcome),
                Ok(()) = topics_deleted.changed() => Event::TopicsDeleted,
                () = tokio::time::sleep(due) => Event::Due,
            };
            match event {
                Event::Asked(None) => break,
                Event::Asked(Some(Asked { request, reply })) => {
                    self.next_token += 1;
                    let token = ReplyToken(self.next_token);
                    self.waiting.insert(token, reply);
                    self.step(|shard, moment| shard.handle(token, request, moment));
                }
                Event::Written(id, outcome) => {
                    self.step(|shard, moment| shard.written(id, outcome, moment));
                }
                Event::TopicsDeleted => self.step(|shard, moment| shard.topics_deleted(moment)),
                Event::Due => self.step(|shard, moment| shard.tick(moment)),
            }
        }
        for (token, reply) in self.shard.unload() {
            if let Some(waiting) = self.waiting.remove(&token) {
                waiting.send(reply).ok();
            }
        }
    }

    /// Lets the shard take a step, and carries out what follows.
    fn step(&mut self, step: impl FnOnce(&mut S, &Moment<'_>) -> Effects<S::Reply>) {
        let image = self.images.load();
        let topic_id = |name: &str| image.topics.get(name).map(|it| it.id);
        let moment = Moment { monotonic_ms: timer_ms(), wall_ms: now_ms(), topic_id: &topic_id };
        let effects = step(&mut self.shard, &moment);
        for (token, reply) in effects.replies {
            if let Some(waiting) = self.waiting.remove(&token) {
                // The client may have gone.
                waiting.send(reply).ok();
            }
        }
        for write in effects.writes {
            self.write(write);
        }
    }

    fn write(&mut self, write: Write) {
        let now_ms = now_ms();
        let mut builder = BatchBuilder::new(0);
        for record in &write.records {
            builder.push_next(now_ms, Some(&record.key), record.value.as_deref());
        }
        let completion = Completion::new(1);
        let appended = builder.build().map_err(|_| WriteError::TooLarge).and_then(|batch| {
            self.partition
                .append_in_epoch(self.leader_epoch, batch, Some((&completion, 0)), now_ms)
                .map_err(|error| write_error(&error))
        });
        completion.settle(None, Ok(()));
        let id = write.id;
        self.writes.push_back(match appended {
            Err(error) => Box::pin(async move { (id, Err(error)) }),
            Ok(_) => Box::pin(async move {
                completion.wait().await;
                let outcome = completion.outcome(0).unwrap_or(Err(ReplicaError::TimedOut));
                (id, outcome.map_err(|error| write_error(&error)))
            }),
        });
    }
}

/// The clock of all timers: the monotonic one, which nobody can set.
fn timer_ms() -> i64 {
    if mutants::active(Mutant::TimeSessionsByWallClock) { now_ms() } else { monotonic_ms() }
}

fn write_error(error: &ReplicaError) -> WriteError {
    match error {
        error if error.is_storage() => WriteError::NotLeader,
        ReplicaError::NotEnoughReplicas | ReplicaError::NotEnoughReplicasAfterAppend => {
            WriteError::NotEnoughReplicas
        }
        ReplicaError::NotLeader
        | ReplicaError::FencedLeaderEpoch
        | ReplicaError::UnknownLeaderEpoch => WriteError::NotLeader,
        ReplicaError::Append(error)
            if matches!(
                **error,
                AppendError::MessageTooLarge { .. } | AppendError::RecordListTooLarge { .. }
            ) =>
        {
            WriteError::TooLarge
        }
        _ => WriteError::Failed,
    }
}
