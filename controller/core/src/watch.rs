//! Publishes committed images to the brokers' metadata streams.
//!
//! Publication is level-triggered: a stream remembers the last image that it sent and, when it can
//! send again, sends the delta to the newest one. Updates for a slow broker are therefore
//! coalesced, never queued. A short ring of recent images serves brokers that reconnect.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Deref;
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use futures::{Stream, stream};
use grpc::{Leases, MetadataBatch};
use metadata::{
    BrokerId, ClusterImage, ControllerEpoch, Offset, Position, PreparedCommit, Record, codec,
};
use mutants::Mutant;
use tokio::sync::watch;
use tonic::Status;
use util::locks;

use crate::epoch;

/// The number of images kept for brokers that reconnect. The images share all unchanged data.
const RING_IMAGES: usize = 64;

/// A committed metadata image, with its controller epoch and offset.
#[derive(Clone, Debug)]
pub struct CommittedImage {
    pub epoch: ControllerEpoch,
    pub offset: Offset,
    pub image: Arc<ClusterImage>,
}

/// Identifies a committed metadata image by store generation and offset. The generation numbers the
/// cluster's successive metadata stores, each of which has its own offsets.
type ImageId = (u32, Offset);

impl CommittedImage {
    pub fn position(&self) -> Position {
        Position { epoch: self.epoch, offset: self.offset }
    }

    fn image_id(&self) -> ImageId {
        (self.epoch.generation, self.offset)
    }
}

/// The metadata records committed after offset `after`, which produce a newer image.
#[derive(Debug)]
pub struct CommittedDelta {
    pub after: Offset,
    pub commit: Arc<PreparedCommit>,
}

/// The newest image, with its lazily computed encodings. Most brokers need the same encoding, so it
/// is computed once and shared.
#[derive(Debug)]
pub struct PublishedImage {
    snapshot: CommittedImage,
    change: Option<CommittedDelta>,
    full: OnceLock<Arc<[Bytes]>>,
    /// A cached, encoded delta to this image, with the ID of the older image that it starts from.
    cached_delta: OnceLock<(ImageId, Arc<[Bytes]>)>,
}

impl Deref for PublishedImage {
    type Target = CommittedImage;

    fn deref(&self) -> &CommittedImage {
        &self.snapshot
    }
}

impl PublishedImage {
    fn encode_full(&self) -> Arc<[Bytes]> {
        self.full.get_or_init(|| encode_chunks(&self.image.records())).clone()
    }

    fn encode_delta_since(&self, before: &CommittedImage) -> Arc<[Bytes]> {
        let is_next = |it: &&CommittedDelta| before.image_id() == (self.epoch.generation, it.after);
        let encode = || match self.change.as_ref().filter(is_next) {
            Some(change) => Arc::from([change.commit.encoded.clone()]),
            None => encode_chunks(&before.image.delta(&self.image)),
        };
        let (state, cached) = self.cached_delta.get_or_init(|| (before.image_id(), encode()));
        let is_same = *state == before.image_id() || mutants::active(Mutant::ShareEveryDifference);
        if is_same { cached.clone() } else { encode() }
    }
}

/// Encodes metadata records into stream messages. Returns one empty message if there are no
/// records.
fn encode_chunks(records: &[Record]) -> Arc<[Bytes]> {
    let encode = |records: &[Record]| Bytes::from(codec::encode_records(records));
    if records.is_empty() {
        return Arc::new([encode(records)]);
    }
    codec::split_into_batches(records).map(encode).collect()
}

/// The metadata that this controller streams to brokers. Empty while it is not active.
#[derive(Debug, Default)]
pub struct MetadataPublisher {
    current: watch::Sender<Option<Arc<PublishedImage>>>,
    ring: Mutex<VecDeque<CommittedImage>>,
}

impl MetadataPublisher {
    /// Makes a committed image visible to all streams and requests. `change` holds the records that
    /// produced it, if the caller has them. Streams at the previous image then send those records
    /// instead of computing a delta.
    pub fn publish(&self, snapshot: CommittedImage, change: Option<CommittedDelta>) {
        self.cache_image(snapshot.clone());
        let (full, cached_delta) = (OnceLock::new(), OnceLock::new());
        let published = PublishedImage { snapshot, change, full, cached_delta };
        self.current.send_replace(Some(Arc::new(published)));
    }

    /// Caches a committed image, so that brokers that have it need only a delta.
    pub fn cache_image(&self, snapshot: CommittedImage) {
        let mut ring = locks::lock(&self.ring);
        if ring.len() == RING_IMAGES {
            ring.pop_front();
        }
        ring.push_back(snapshot);
    }

    /// The newest image that this controller has seen, whether or not it is active.
    pub fn newest_cached_image(&self) -> Option<CommittedImage> {
        let ring = locks::lock(&self.ring);
        ring.iter().max_by_key(|it| (it.epoch, it.offset)).cloned()
    }

    /// Waits until this controller is active with an image that satisfies `wanted`.
    pub async fn wait_for_image(&self, wanted: impl Fn(&ClusterImage) -> bool) {
        let mut current = self.current.subscribe();
        current.wait_for(|it| it.as_ref().is_some_and(|it| wanted(&it.image))).await.ok();
    }

    /// Ends all metadata streams, because this controller is no longer active. The cache of recent
    /// images is kept, since committed images stay valid under the next controller.
    pub fn end_streams(&self) {
        self.current.send_replace(None);
    }

    pub fn subscribe(&self) -> watch::Receiver<Option<Arc<PublishedImage>>> {
        self.current.subscribe()
    }

    /// The newest image; `None` while this controller is not active.
    pub fn current(&self) -> Option<Arc<PublishedImage>> {
        self.current.borrow().clone()
    }

    /// Looks up the cached image at the position that a server reports.
    pub(crate) fn find_cached_image(
        &self,
        generation: u32,
        offset: Offset,
    ) -> Option<CommittedImage> {
        let ring = locks::lock(&self.ring);
        ring.iter().rev().find(|it| it.image_id() == (generation, offset)).cloned()
    }

    /// Streams the metadata changes that follow the receiver's current image. The stream ends when
    /// this controller stops being active in the current epoch, or at once if it is not active.
    /// `leases` returns the leases (heartbeats, znodes) that a broker must hold for a given image.
    pub fn stream(
        &self,
        has: Option<(ControllerEpoch, Offset)>,
        leases: impl Fn(&ClusterImage) -> Leases + Send + Sync + 'static,
        connection: Option<BrokerStreamGuard>,
    ) -> impl Stream<Item = Result<MetadataBatch, Status>> + Send + 'static {
        let mut current = self.subscribe();
        let epoch = current.borrow_and_update().as_ref().map(|it| it.epoch);
        // Send a full image if the receiver's metadata comes from a store older than the previous
        // one. A recovery may have replaced that store, so a delta from the receiver's offset could
        // be wrong.
        let oldest = epoch.map_or(0, |it| it.generation.saturating_sub(1));
        let has = has.filter(|(epoch, _)| epoch.generation >= oldest);
        let sent = has.and_then(|(epoch, offset)| self.find_cached_image(epoch.generation, offset));
        current.mark_changed();
        let queue = VecDeque::new();
        let leases = Box::new(leases);
        let state = StreamState { current, epoch, sent, queue, leases, _connection: connection };
        stream::unfold(state, |mut state| async move {
            let batch = state.next().await?;
            Some((Ok(batch), state))
        })
    }
}

/// The state of one metadata stream: the last image sent, and the messages still to send.
struct StreamState {
    current: watch::Receiver<Option<Arc<PublishedImage>>>,
    epoch: Option<ControllerEpoch>,
    sent: Option<CommittedImage>,
    queue: VecDeque<MetadataBatch>,
    /// Returns how brokers must prove that they are alive (heartbeats, znodes) under a metadata
    /// image.
    leases: Box<dyn Fn(&ClusterImage) -> Leases + Send + Sync>,
    /// Marks the broker as connected for the lifetime of the stream.
    _connection: Option<BrokerStreamGuard>,
}

impl StreamState {
    async fn next(&mut self) -> Option<MetadataBatch> {
        loop {
            if let Some(batch) = self.queue.pop_front() {
                return Some(batch);
            }
            self.current.changed().await.ok()?;
            let newest = self.current.borrow_and_update().clone()?;
            if Some(newest.epoch) != self.epoch {
                return None;
            }
            self.queue = self.build_update_batches(&newest);
            self.sent = Some(newest.snapshot.clone());
        }
    }

    fn build_update_batches(&self, newest: &PublishedImage) -> VecDeque<MetadataBatch> {
        let (full, chunks) = match &self.sent {
            Some(sent) => (false, newest.encode_delta_since(sent)),
            None => (true, newest.encode_full()),
        };
        let epoch = epoch::to_wire(newest.epoch);
        let last = chunks.len() - 1;
        let batch = |(index, records): (usize, &Bytes)| MetadataBatch {
            not_active: None,
            epoch: Some(epoch),
            offset: newest.offset,
            full,
            last: index == last,
            records: records.clone(),
            leases: (index == last).then(|| (self.leases)(&newest.image)),
            fingerprint: (index == last).then(|| newest.image.fingerprint.value()),
            left: String::new(),
        };
        chunks.iter().enumerate().map(batch).collect()
    }
}

/// Counts the metadata streams that a broker has open to this controller in one broker epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerStreamCount {
    pub broker_epoch: i64,
    /// The number of open metadata streams. 0 means that the broker connected and then
    /// disconnected.
    pub streams: usize,
}

/// Tracks which brokers have a metadata stream to this controller. Tasks can watch it for changes.
#[derive(Clone, Debug, Default)]
pub struct BrokerStreams(Arc<watch::Sender<BTreeMap<BrokerId, BrokerStreamCount>>>);

impl BrokerStreams {
    pub fn subscribe(&self) -> watch::Receiver<BTreeMap<BrokerId, BrokerStreamCount>> {
        self.0.subscribe()
    }

    /// The number of open streams of a broker registration, or `None` if it never had one.
    pub fn stream_count(&self, id: BrokerId, broker_epoch: i64) -> Option<usize> {
        let connections = self.0.borrow();
        let connection = connections.get(&id).filter(|it| it.broker_epoch == broker_epoch)?;
        Some(connection.streams)
    }

    /// Whether the broker has an open metadata stream in this broker epoch.
    pub fn is_connected(&self, id: BrokerId, broker_epoch: i64) -> bool {
        self.stream_count(id, broker_epoch).is_some_and(|streams| streams > 0)
    }

    pub fn total_stream_count(&self) -> usize {
        self.0.borrow().values().map(|connection| connection.streams).sum()
    }

    /// Removes the entries of disconnected brokers when this controller becomes active, because a
    /// disconnect in an earlier controller epoch is irrelevant.
    pub fn clear_disconnected(&self) {
        self.0.send_modify(|connections| connections.retain(|_, it| it.streams > 0));
    }

    /// Counts a stream as open until the guard is dropped.
    pub fn track_stream(&self, id: BrokerId, broker_epoch: i64) -> BrokerStreamGuard {
        self.0.send_modify(|connections| {
            let opened = BrokerStreamCount { broker_epoch, streams: 0 };
            let connection = connections.entry(id).or_insert(opened);
            if connection.broker_epoch < broker_epoch {
                *connection = opened;
            }
            if connection.broker_epoch == broker_epoch {
                connection.streams += 1;
            }
        });
        BrokerStreamGuard { connections: self.clone(), id, broker_epoch }
    }
}

/// One open stream of a registered broker.
#[derive(Debug)]
pub struct BrokerStreamGuard {
    connections: BrokerStreams,
    id: BrokerId,
    broker_epoch: i64,
}

impl Drop for BrokerStreamGuard {
    fn drop(&mut self) {
        self.connections.0.send_if_modified(|connections| {
            let Some(connection) = connections.get_mut(&self.id) else { return false };
            if connection.broker_epoch != self.broker_epoch || connection.streams == 0 {
                return false;
            }
            connection.streams -= 1;
            connection.streams == 0
        });
    }
}
