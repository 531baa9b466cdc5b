//! The runtime of all coordinators. For each partition of an internal topic that this broker leads,
//! one task drives a pure [`Shard`].
//!
//! ```text
//!  leadership ---> load (replay the log on background threads; retry on failure)
//!                    |
//!  requests -----> serve: one event at a time, in order ----> writes ---> the partition's log
//!  metadata -------->|<----------------- replicated or failed -----------------+
//!  timers ---------->|<--> calls (other brokers, the controller, other threads)
//! ```

mod append;
mod cluster;
mod load;
mod serve;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, RwLock};

use coordinator_state::{Rejection, Shard};
use futures::future::BoxFuture;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use crate::control::Images;
use crate::limits::{COORDINATOR_LOADS, COORDINATOR_QUEUE};
use crate::replica::{LeadershipChange, Partition};
use load::Loader;
use serve::Serving;

/// A function that starts the network or background work that a shard asks for. Dropping the
/// returned future cancels the work.
pub type Calls<S> =
    Arc<dyn Fn(<S as Shard>::Call) -> BoxFuture<'static, <S as Shard>::Outcome> + Send + Sync>;

/// Runs the shards that this broker leads, and routes requests to them.
pub struct Runtime<S: Shard> {
    loader: Loader<S>,
    calls: Calls<S>,
    /// Signals every metadata change. The value counts the changes that delete topics.
    metadata: watch::Sender<u64>,
    shards: RwLock<BTreeMap<i32, Handle<S>>>,
}

struct Handle<S: Shard> {
    leader_epoch: i32,
    sender: mpsc::Sender<Message<S>>,
}

enum Message<S: Shard> {
    Request(S::Request, oneshot::Sender<S::Reply>),
    /// Reads the shard's state. The message is dropped if the shard is still loading.
    Inspect(Box<dyn FnOnce(&S) + Send>),
}

impl<S: Shard> Runtime<S> {
    /// Creates the coordinator runtime. It sends partitions with unreadable logs to
    /// `corrupt_partitions`, so that another replica can take over the leadership.
    pub fn new(
        config: S::Config,
        images: Images,
        corrupt_partitions: mpsc::Sender<Arc<Partition>>,
        calls: Calls<S>,
    ) -> Self {
        let loads = Arc::new(Semaphore::new(COORDINATOR_LOADS));
        Self {
            loader: Loader { config, images, corrupt_partitions, loads },
            calls,
            metadata: watch::Sender::new(0),
            shards: RwLock::default(),
        }
    }

    /// Starts a partition's shard when this broker becomes the leader, and stops it when the broker
    /// loses the leadership.
    pub fn follow(&self, change: LeadershipChange) {
        let index = change.id.partition;
        let mut shards = self.shards.write().expect("no panic under this lock");
        let Some(partition) = change.leading else {
            // Dropping the sender makes the task fail its waiting requests and exit.
            shards.remove(&index);
            return;
        };
        if shards.get(&index).is_some_and(|it| it.leader_epoch == change.leader_epoch) {
            return;
        }
        let (sender, messages) = mpsc::channel(COORDINATOR_QUEUE);
        let leader_epoch = change.leader_epoch;
        shards.insert(index, Handle { leader_epoch, sender });
        let (loader, calls) = (self.loader.clone(), self.calls.clone());
        let metadata = self.metadata.subscribe();
        tokio::spawn(coordinate(loader, calls, partition, leader_epoch, messages, metadata));
    }

    /// Sends a request to the shard of a partition, and waits for the reply.
    pub async fn call(&self, partition: i32, request: S::Request) -> S::Reply {
        let sender = {
            let shards = self.shards.read().expect("no panic under this lock");
            shards.get(&partition).map(|it| it.sender.clone())
        };
        let moved = S::reject(&request, Rejection::NotCoordinator);
        let Some(sender) = sender else { return moved };
        let (reply, replied) = oneshot::channel();
        match sender.try_reserve() {
            Ok(permit) => permit.send(Message::Request(request, reply)),
            // The shard's queue is full. Clients back off and retry.
            Err(mpsc::error::TrySendError::Full(())) => {
                return S::reject(&request, Rejection::NotAvailable);
            }
            Err(mpsc::error::TrySendError::Closed(())) => return moved,
        }
        // Drop the sender before waiting, because the coordinator shard cannot unload while one
        // exists.
        drop(sender);
        replied.await.unwrap_or(moved)
    }

    /// Calls `read` on every loaded shard. A shard whose queue is full is skipped.
    pub async fn inspect<T: Send + 'static>(&self, read: fn(&S) -> T) -> Vec<T> {
        let start = |handle: &Handle<S>| {
            let (sender, value) = oneshot::channel();
            let inspect = Box::new(move |shard: &S| drop(sender.send(read(shard))));
            handle.sender.try_send(Message::Inspect(inspect)).ok();
            value
        };
        let values: Vec<_> =
            self.shards.read().expect("no panic under this lock").values().map(start).collect();
        futures::future::join_all(values).await.into_iter().flatten().collect()
    }

    /// Sends the same request to every shard of this broker.
    pub async fn call_all(&self, request: S::Request) -> Vec<S::Reply> {
        let partitions: Vec<i32> =
            self.shards.read().expect("no panic under this lock").keys().copied().collect();
        let mut replies = Vec::with_capacity(partitions.len());
        for partition in partitions {
            replies.push(self.call(partition, request.clone()).await);
        }
        replies
    }

    /// Signals that the latest image has deleted topics. Each shard compares its state with the
    /// image when it handles the signal, or when it finishes loading. Nothing is queued, so no
    /// deletion is missed.
    pub fn topics_deleted(&self) {
        self.metadata.send_modify(|deletions| *deletions += 1);
    }

    /// Signals that topics, configurations or feature levels have changed in the latest metadata
    /// image.
    pub fn metadata_changed(&self) {
        self.metadata.send_modify(|_| ());
    }
}

/// Loads and serves the shard of one partition, until the leadership is lost and the sender of
/// `messages` is dropped.
async fn coordinate<S: Shard>(
    loader: Loader<S>,
    calls: Calls<S>,
    partition: Arc<Partition>,
    leader_epoch: i32,
    mut messages: mpsc::Receiver<Message<S>>,
    metadata: watch::Receiver<u64>,
) {
    let loading = loader.load(&partition, leader_epoch);
    tokio::pin!(loading);
    let shard = loop {
        tokio::select! {
            shard = &mut loading => break shard,
            message = messages.recv() => match message {
                None => return,
                Some(Message::Inspect(_)) => {}
                Some(Message::Request(request, reply)) => {
                    reply.send(S::reject(&request, Rejection::Loading)).ok();
                }
            },
        }
    };
    let images = loader.images.clone();
    Serving::new(shard, images, calls, partition.clone(), leader_epoch)
        .run(messages, metadata)
        .await;
}
