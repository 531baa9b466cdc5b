//! Sends the coordinators' requests to other brokers. Each connection has one batch in flight,
//! and items that are queued meanwhile form the next batch. Every request type has
//! its own connections, because a broker responds in request order.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kafka::Request;
use metadata::{BrokerId, TopicPartition};
use tokio::sync::{mpsc, oneshot};
use util::locks;

use crate::control::ImagePublisher;
use crate::peer::{PeerConnection, PeerError, PeerOptions};

/// Maximum number of queued items per destination broker.
const QUEUE: usize = 4_096;
/// Maximum number of items in one request. Each item is at most half a megabyte.
const BATCH: usize = 128;
/// The response timeout. It exceeds the time for which the receiving broker waits for replication.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(7);
/// An idle connection sends an empty request at this interval. Otherwise the receiving broker would
/// close it, and then suspect that this broker has died.
const KEEP_ALIVE: Duration = Duration::from_secs(60);

/// A request that consists of independent items.
pub trait BatchedRequest: Request<Response: Send> + Send + Sync + 'static {
    type Item: Send;
    type Result: Send;
    const VERSION: i16;
    const CONNECTIONS: usize;

    /// Packs the items, in order, into at least one request. The requests are pipelined.
    fn from_items(items: Vec<Self::Item>) -> Vec<Self>;

    /// Returns one result per item, in the order of the items.
    fn results(response: Self::Response) -> Vec<Self::Result>;
}

type QueuedItem<R> = (<R as BatchedRequest>::Item, oneshot::Sender<<R as BatchedRequest>::Result>);

pub struct BatchingPeerClient<R: BatchedRequest> {
    peer: PeerOptions,
    images: ImagePublisher,
    queues: Mutex<BTreeMap<BrokerId, mpsc::Sender<QueuedItem<R>>>>,
}

impl<R: BatchedRequest> BatchingPeerClient<R> {
    pub fn new(peer: PeerOptions, images: ImagePublisher) -> Self {
        Self { peer, images, queues: Mutex::default() }
    }

    /// Sends `item` in a batched request to the leader of `partitions`. Returns `None` if the
    /// connection fails or a leader changes first, in which case the item may still take effect.
    pub async fn call(
        &self,
        leader: BrokerId,
        partitions: &[TopicPartition],
        item: R::Item,
    ) -> Option<R::Result> {
        let exchange = async {
            let (reply, result) = oneshot::channel();
            self.queue_or_start_workers(leader).send((item, reply)).await.ok()?;
            result.await.ok()
        };
        tokio::select! {
            biased;
            result = exchange => result,
            () = wait_for_leader_change(&self.images, Some(leader), partitions) => None,
        }
    }

    fn queue_or_start_workers(&self, to: BrokerId) -> mpsc::Sender<QueuedItem<R>> {
        let start = || {
            let (sender, jobs) = mpsc::channel(QUEUE);
            let jobs = Arc::new(tokio::sync::Mutex::new(jobs));
            for _ in 0..R::CONNECTIONS {
                let link = LazyConnection {
                    peer: self.peer.clone(),
                    images: self.images.clone(),
                    to,
                    connection: None,
                };
                tokio::spawn(link.run::<R>(jobs.clone()));
            }
            sender
        };
        locks::strict::lock(&self.queues).entry(to).or_insert_with(start).clone()
    }
}

/// Waits until one of the partitions is deleted, or its leader is not `leader`.
pub async fn wait_for_leader_change(
    images: &ImagePublisher,
    leader: Option<BrokerId>,
    partitions: &[TopicPartition],
) {
    let is_unchanged = || {
        let image = images.load();
        partitions.iter().all(|id| image.partitions.get(id).is_some_and(|it| it.leader == leader))
    };
    let mut changes = images.changes();
    while is_unchanged() && changes.changed().await.is_ok() {}
}

struct LazyConnection {
    peer: PeerOptions,
    images: ImagePublisher,
    to: BrokerId,
    /// The connection, and the peer's broker epoch when it was opened. It is discarded once the
    /// peer has restarted.
    connection: Option<(Option<i64>, PeerConnection)>,
}

impl LazyConnection {
    async fn run<R: BatchedRequest>(
        mut self,
        queue: Arc<tokio::sync::Mutex<mpsc::Receiver<QueuedItem<R>>>>,
    ) {
        loop {
            let mut jobs = Vec::new();
            let receive = async { queue.lock().await.recv_many(&mut jobs, BATCH).await };
            match tokio::time::timeout(KEEP_ALIVE, receive).await {
                Ok(0) => return,
                Err(_) if self.connection.is_none() => continue,
                _ => {}
            }
            if let Err(error) = self.send_batch::<R>(jobs).await {
                tracing::debug!("{} to broker {} failed: {error}", R::NAME, self.to);
            }
        }
    }

    async fn send_batch<R: BatchedRequest>(
        &mut self,
        mut jobs: Vec<QueuedItem<R>>,
    ) -> Result<(), PeerError> {
        let epoch = self.images.load().brokers.get(&self.to).map(|it| it.epoch);
        let mut connection = match self.connection.take() {
            Some((opened_in, connection)) if opened_in == epoch => connection,
            _ => PeerConnection::connect(&self.peer, &self.images.load(), self.to).await?,
        };
        // Drop items whose caller has stopped waiting. The caller may have retried at another
        // broker, and the original item must not arrive after that retry.
        jobs.retain(|(_, reply)| !reply.is_closed());
        let (items, replies): (Vec<_>, Vec<_>) = jobs.into_iter().unzip();
        let (requests, mut results) = (R::from_items(items), Vec::new());
        for request in &requests {
            connection.send(request, R::VERSION, RESPONSE_TIMEOUT).await?;
        }
        for _ in 0..requests.len() {
            results.extend(R::results(connection.receive::<R>(R::VERSION).await?));
        }
        if results.len() != replies.len() {
            return Err(PeerError::Garbled(format!(
                "{} results for {} items",
                results.len(),
                replies.len()
            )));
        }
        for (reply, result) in replies.into_iter().zip(results) {
            reply.send(result).ok();
        }
        self.connection = Some((epoch, connection));
        Ok(())
    }
}
