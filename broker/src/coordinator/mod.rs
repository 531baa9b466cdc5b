//! The runtime of all coordinators. For each partition of an internal topic that this broker leads,
//! one task drives a pure [`CoordinatorShard`].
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

use config::{Setting, Settings};
use coordinator_state::{BoundedSetting, CoordinatorShard, Rejection};
use futures::future::BoxFuture;
use load::Loader;
use serve::ShardEventLoop;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use util::locks;

use crate::control::ImagePublisher;
use crate::limits::{COORDINATOR_LOADS, COORDINATOR_QUEUE};
use crate::replica::{LeadershipChange, Partition};

/// A function that starts the network or background work that a coordinator's state machine (a
/// [`CoordinatorShard`]) requests. Dropping the returned future cancels the work.
pub type TaskLauncher<S> = Arc<
    dyn Fn(<S as CoordinatorShard>::Task) -> BoxFuture<'static, <S as CoordinatorShard>::TaskResult>
        + Send
        + Sync,
>;

/// Runs one coordinator state machine (a [`CoordinatorShard`]) for each internal topic partition that this
/// broker leads, and routes requests to them.
pub struct Runtime<S: CoordinatorShard> {
    loader: Loader<S>,
    calls: TaskLauncher<S>,
    /// Notifies the coordinator tasks of every metadata change. The value is the number of updates
    /// so far that deleted topics.
    metadata: watch::Sender<u64>,
    shards: RwLock<BTreeMap<i32, Handle<S>>>,
}

struct Handle<S: CoordinatorShard> {
    leader_epoch: i32,
    sender: mpsc::Sender<Message<S>>,
}

enum Message<S: CoordinatorShard> {
    Request(S::Request, oneshot::Sender<S::Reply>),
    /// Runs a closure that reads the coordinator's state. The message is dropped if the partition
    /// is still loading.
    Inspect(Box<dyn FnOnce(&S) + Send>),
}

impl<S: CoordinatorShard> Runtime<S> {
    /// Creates the coordinator runtime. It sends partitions with unreadable logs to
    /// `corrupt_partitions`, so that another replica can take over the leadership.
    pub fn new(
        config: S::Config,
        images: ImagePublisher,
        corrupt_partitions: mpsc::Sender<Arc<Partition>>,
        calls: TaskLauncher<S>,
    ) -> Self {
        let loads = Arc::new(Semaphore::new(COORDINATOR_LOADS));
        Self {
            loader: Loader { config, images, corrupt_partitions, loads },
            calls,
            metadata: watch::Sender::new(0),
            shards: RwLock::default(),
        }
    }

    /// Starts the coordinator task of a partition when this broker becomes its leader, and stops
    /// the task when the broker loses the leadership.
    pub fn on_leadership_change(&self, change: LeadershipChange) {
        let index = change.id.partition;
        let mut shards = locks::strict::write(&self.shards);
        let Some(partition) = change.leading else {
            // Drop the channel sender, which makes the partition's coordinator task fail its
            // pending requests and exit.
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
        tokio::spawn(run_coordinator(loader, calls, partition, leader_epoch, messages, metadata));
    }

    /// Queues a request for the coordinator of an internal topic partition at once, and returns its
    /// future reply.
    pub fn call(
        &self,
        partition: i32,
        request: S::Request,
    ) -> impl Future<Output = S::Reply> + Send + use<S> {
        let mut fallback = S::rejection_reply(&request, Rejection::NotCoordinator);
        let (reply, replied) = oneshot::channel();
        match locks::strict::read(&self.shards).get(&partition).map(|it| it.sender.try_reserve()) {
            Some(Ok(permit)) => permit.send(Message::Request(request, reply)),
            // The coordinator's request queue is full, so return an error that makes clients back
            // off and retry.
            Some(Err(mpsc::error::TrySendError::Full(()))) => {
                fallback = S::rejection_reply(&request, Rejection::NotAvailable);
            }
            Some(Err(mpsc::error::TrySendError::Closed(()))) | None => {}
        }
        async move { replied.await.unwrap_or(fallback) }
    }

    /// Calls `read` on the coordinator state of every loaded partition. Skips a partition whose
    /// request queue is full.
    pub async fn inspect_loaded_shards<T: Send + 'static>(
        &self,
        read: impl FnOnce(&S) -> T + Clone + Send + 'static,
    ) -> Vec<T> {
        let start = |handle: &Handle<S>| {
            let ((sender, value), read) = (oneshot::channel(), read.clone());
            let inspect = Box::new(move |shard: &S| drop(sender.send(read(shard))));
            handle.sender.try_send(Message::Inspect(inspect)).ok();
            value
        };
        let values: Vec<_> = locks::strict::read(&self.shards).values().map(start).collect();
        futures::future::join_all(values).await.into_iter().flatten().collect()
    }

    /// Sends `request` to the coordinator of every internal topic partition that this broker leads.
    pub async fn call_all(&self, request: S::Request) -> Vec<S::Reply> {
        let partitions: Vec<i32> = locks::strict::read(&self.shards).keys().copied().collect();
        let mut replies = Vec::with_capacity(partitions.len());
        for partition in partitions {
            replies.push(self.call(partition, request.clone()).await);
        }
        replies
    }

    /// Notifies the coordinator tasks that the latest metadata image has deleted topics. Each task
    /// compares its state with the image when it handles the notification or finishes loading. This
    /// uses no bounded queue, so no deletion can be missed.
    pub fn topics_deleted(&self) {
        self.metadata.send_modify(|deletions| *deletions += 1);
    }

    /// Signals that topics, configurations or feature levels have changed in the latest metadata
    /// image.
    pub fn metadata_changed(&self) {
        self.metadata.send_modify(|_| ());
    }
}

/// Reads a setting that groups can override from the keys of its default, minimum and maximum.
pub fn bounded_setting(settings: &Settings, keys: [Setting<i32>; 3]) -> BoundedSetting {
    let [default, min, max] = keys.map(|key| settings.get(key));
    BoundedSetting { default, min, max }
}

/// Loads and runs the coordinator for one partition. Returns when the sender of `messages` is
/// dropped, which happens when this broker loses the leadership.
async fn run_coordinator<S: CoordinatorShard>(
    loader: Loader<S>,
    calls: TaskLauncher<S>,
    partition: Arc<Partition>,
    leader_epoch: i32,
    mut messages: mpsc::Receiver<Message<S>>,
    metadata: watch::Receiver<u64>,
) {
    let loading = loader.load_with_retries(&partition, leader_epoch);
    tokio::pin!(loading);
    let shard = loop {
        tokio::select! {
            shard = &mut loading => break shard,
            message = messages.recv() => match message {
                None => return,
                Some(Message::Inspect(_)) => {}
                Some(Message::Request(request, reply)) => {
                    reply.send(S::rejection_reply(&request, Rejection::Loading)).ok();
                }
            },
        }
    };
    let images = loader.images.clone();
    ShardEventLoop::new(shard, images, calls, partition.clone(), leader_epoch)
        .run(messages, metadata)
        .await;
}
