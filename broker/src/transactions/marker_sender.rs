//! Writes the markers of a prepared transaction to its partitions.
//!
//! Every error is retried, until the marker is replicated, the topic is deleted or the shard is
//! unloaded. That includes fencing errors: a coordinator that was replaced learns so from the
//! metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kafka::ErrorCode;
use kafka::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerResult, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use metadata::{BrokerId, TopicPartition};
use mutants::Mutant;
use telemetry::Counter;
use transaction_state::{Markers, Outcome};

use super::channel::{Batched, Channel, leader_changed};
use crate::control::Images;
use crate::groups::Groups;
use crate::markers::{Requester, write_markers};
use crate::peer::PeerOptions;
use crate::replica::Replicas;

/// The backoff starts at 1 ms and doubles at most this many times.
const BACKOFF_DOUBLINGS: u32 = 10;
/// Failures before the first warning. Further warnings are logged whenever the count doubles.
const FAILURES_BEFORE_WARNING: u32 = 32;

impl Batched for WriteTxnMarkersRequest {
    type Item = WritableTxnMarker;
    type Result = WritableTxnMarkerResult;
    const VERSION: i16 = 2;
    /// The receiver's `MarkerFence` relies on there being a single connection.
    const CONNECTIONS: usize = 1;

    fn of(markers: Vec<WritableTxnMarker>) -> Self {
        Self { markers }
    }

    fn results(response: WriteTxnMarkersResponse) -> Vec<WritableTxnMarkerResult> {
        response.markers
    }
}

pub struct MarkerSender {
    me: BrokerId,
    images: Images,
    replicas: Arc<Replicas>,
    groups: Arc<Groups>,
    channel: Channel<WriteTxnMarkersRequest>,
    pub counters: Counters,
}

/// Counts of completed transactions by result, and of markers that had to be repeated.
#[derive(Default)]
pub struct Counters {
    pub committed: Counter,
    pub aborted: Counter,
    pub timed_out: Counter,
    pub retries: Counter,
}

/// Partitions that still need the marker, in order.
struct Remaining {
    partitions: Vec<TopicPartition>,
    failures: u32,
}

impl MarkerSender {
    pub(super) fn new(
        peer: PeerOptions,
        images: Images,
        replicas: Arc<Replicas>,
        groups: Arc<Groups>,
    ) -> Self {
        let (me, channel) = (peer.me, Channel::new(peer, images.clone()));
        Self { me, images, replicas, groups, channel, counters: Counters::default() }
    }

    pub(super) async fn send(self: Arc<Self>, markers: Markers) -> Outcome {
        let partitions = markers.partitions.iter().cloned();
        let partitions =
            partitions.map(|(topic, partition)| TopicPartition { topic, partition }).collect();
        let mut next = Some(Remaining { partitions, failures: 0 });
        // Each leader is retried independently, so that an unreachable one does not delay the
        // consumers of other partitions.
        let mut attempts = FuturesUnordered::new();
        while let Some(Remaining { partitions, failures }) = next {
            for (leader, partitions) in self.by_leader(partitions) {
                attempts.push(self.attempt(&markers, leader, Remaining { partitions, failures }));
            }
            next = attempts
                .next()
                .await
                .filter(|_| !mutants::active(Mutant::CompleteBeforeLastMarker));
        }
        match (markers.marker.commit, markers.timed_out) {
            (true, _) => self.counters.committed.increment(),
            (false, false) => self.counters.aborted.increment(),
            (false, true) => self.counters.timed_out.increment(),
        }
        Outcome::Markers(markers.transactional_id.clone())
    }

    /// Groups the partitions by leader. Leaves out those missing from the metadata: they existed
    /// earlier, so their topics were deleted.
    fn by_leader(
        &self,
        partitions: Vec<TopicPartition>,
    ) -> BTreeMap<Option<BrokerId>, Vec<TopicPartition>> {
        let image = self.images.load();
        let mut by_leader: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for id in partitions {
            if let Some(partition) = image.partitions.get(&id) {
                by_leader.entry(partition.leader).or_default().push(id);
            }
        }
        by_leader
    }

    /// Sends the marker to one leader once, and backs off if any partition still needs it.
    async fn attempt(
        &self,
        markers: &Markers,
        leader: Option<BrokerId>,
        remaining: Remaining,
    ) -> Remaining {
        let Remaining { mut partitions, failures } = remaining;
        let error = match self.write(markers, leader, &partitions).await {
            Ok(result) => remove_written(&mut partitions, &result),
            Err(code) => code,
        };
        if let Some(first) = partitions.first() {
            self.counters.retries.add(partitions.len() as u64);
            if failures >= FAILURES_BEFORE_WARNING && failures.is_power_of_two() {
                tracing::warn!(
                    "{first}: cannot write the marker of transactional id {:?}: {}; retrying",
                    markers.transactional_id,
                    error.name()
                );
            }
            let backoff = Duration::from_millis(1 << failures.min(BACKOFF_DOUBLINGS));
            let changed = leader_changed(&self.images, leader, &partitions);
            if tokio::time::timeout(backoff, changed).await.is_ok() {
                return Remaining { partitions, failures: 0 };
            }
        }
        Remaining { partitions, failures: failures.saturating_add(1) }
    }

    async fn write(
        &self,
        markers: &Markers,
        leader: Option<BrokerId>,
        partitions: &[TopicPartition],
    ) -> Result<WritableTxnMarkerResult, ErrorCode> {
        let leader = leader.ok_or(ErrorCode::LeaderNotAvailable)?;
        let marker = writable(&markers.marker, partitions);
        let result = if leader == self.me {
            let request = WriteTxnMarkersRequest::of(vec![marker]);
            let image = self.images.load();
            write_markers(&self.replicas, &self.groups, &image, request, Requester::Coordinator)
                .await
                .markers
                .pop()
        } else {
            self.channel.call(leader, partitions, marker).await
        };
        result
            .filter(|it| it.producer_id == markers.marker.producer_id)
            .ok_or(ErrorCode::NetworkException)
    }
}

fn writable(
    marker: &coordinator_state::Marker,
    partitions: &[TopicPartition],
) -> WritableTxnMarker {
    let topics = partitions.chunk_by(|a, b| a.topic == b.topic).map(|ids| WritableTxnMarkerTopic {
        name: (&*ids[0].topic).into(),
        partition_indexes: ids.iter().map(|id| id.partition).collect(),
    });
    WritableTxnMarker {
        producer_id: marker.producer_id,
        producer_epoch: marker.producer_epoch,
        transaction_result: marker.commit,
        topics: topics.collect(),
        coordinator_epoch: marker.coordinator_epoch,
        transaction_version: marker.transaction_version as i8,
    }
}

/// Removes the partitions whose marker was written, and returns the first error.
fn remove_written(
    partitions: &mut Vec<TopicPartition>,
    result: &WritableTxnMarkerResult,
) -> ErrorCode {
    let (mut written, mut error) = (BTreeSet::new(), None);
    for topic in &result.topics {
        for partition in &topic.partitions {
            match ErrorCode::from(partition.error_code) {
                ErrorCode::None => drop(written.insert((&*topic.name, partition.partition_index))),
                code => error = error.or(Some(code)),
            }
        }
    }
    partitions.retain(|id| !written.contains(&(&*id.topic, id.partition)));
    error.unwrap_or(ErrorCode::UnknownServerError)
}
