//! Writes the markers of a prepared transaction to its partitions.
//!
//! Every error is retried until the marker is replicated, the topic is deleted, or this broker
//! stops being the transaction's coordinator. Fencing errors are retried too, because a replaced
//! coordinator is unloaded by a metadata update.
//!
//! After a recovery of lost metadata, a missing partition may be restored from a stray, with the
//! transaction still open. So a missing partition counts as deleted only once no broker has a stray
//! for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use kafka::ErrorCode;
use kafka::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerResult, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use metadata::{BrokerId, TopicPartition};
use mutants::Mutant;
use telemetry::Counter;
use transaction_state::{TaskResult, WriteMarkers};

use crate::control::{ActiveControllerClient, ImagePublisher, Membership};
use crate::groups::GroupCoordinator;
use crate::markers::{Requester, write_markers};
use crate::peer::PeerOptions;
use crate::peer_channel::{BatchedRequest, BatchingPeerClient, wait_for_leader_change};
use crate::replica::ReplicaManager;

/// The backoff starts at 1 ms and doubles at most this many times.
const BACKOFF_DOUBLINGS: u32 = 10;
/// Failures before the first warning. Further warnings are logged whenever the count doubles.
const FAILURES_BEFORE_WARNING: u32 = 32;
/// The backoff before asking the brokers again whether they have a log for a partition that is
/// missing from the metadata.
const MISSING_BACKOFF: Duration = Duration::from_secs(1);

impl BatchedRequest for WriteTxnMarkersRequest {
    type Item = WritableTxnMarker;
    type Result = WritableTxnMarkerResult;
    const VERSION: i16 = 2;
    /// Use one connection per broker. The receiver's `DelayedMarkerGuard` relies on that to detect delayed
    /// transaction markers.
    const CONNECTIONS: usize = 1;

    fn from_items(markers: Vec<WritableTxnMarker>) -> Vec<Self> {
        vec![Self { markers }]
    }

    fn results(response: WriteTxnMarkersResponse) -> Vec<WritableTxnMarkerResult> {
        response.markers
    }
}

pub struct MarkerSender {
    me: BrokerId,
    images: ImagePublisher,
    controller: ActiveControllerClient,
    replicas: Arc<ReplicaManager>,
    groups: Arc<GroupCoordinator>,
    channel: BatchingPeerClient<WriteTxnMarkersRequest>,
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

/// The sorted partitions to which a transaction marker has yet to be written, and the number of
/// failed attempts.
struct PendingPartitions {
    partitions: Vec<TopicPartition>,
    failures: u32,
}

impl MarkerSender {
    pub(super) fn new(
        peer: PeerOptions,
        membership: &Membership,
        replicas: Arc<ReplicaManager>,
        groups: Arc<GroupCoordinator>,
    ) -> Self {
        let (images, controller) = (membership.images.clone(), membership.controller.clone());
        let (me, channel) = (peer.me, BatchingPeerClient::new(peer, images.clone()));
        Self { me, images, controller, replicas, groups, channel, counters: Counters::default() }
    }

    pub(super) async fn send_until_written(self: Arc<Self>, markers: WriteMarkers) -> TaskResult {
        let partitions = markers.partitions.iter().cloned();
        let partitions =
            partitions.map(|(topic, partition)| TopicPartition { topic, partition }).collect();
        let mut next = Some(PendingPartitions { partitions, failures: 0 });
        // Each leader is retried independently, so that an unreachable one does not delay the
        // consumers of other partitions.
        let mut attempts = FuturesUnordered::new();
        while let Some(PendingPartitions { partitions, failures }) = next {
            let (by_leader, missing) = self.by_leader(partitions);
            for (leader, partitions) in by_leader {
                let remaining = PendingPartitions { partitions, failures };
                attempts
                    .push(self.write_once_and_back_off(&markers, leader, remaining).left_future());
            }
            if !missing.is_empty() && markers.inherited && self.images.load().was_recovered() {
                let remaining = PendingPartitions { partitions: missing, failures };
                attempts.push(self.retry_missing_if_restorable(&markers, remaining).right_future());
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
        TaskResult::Markers(markers.transactional_id.clone())
    }

    /// Groups the partitions by leader. Those missing from the metadata are returned separately.
    fn by_leader(
        &self,
        partitions: Vec<TopicPartition>,
    ) -> (BTreeMap<Option<BrokerId>, Vec<TopicPartition>>, Vec<TopicPartition>) {
        let image = self.images.load();
        let mut by_leader: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut missing = Vec::new();
        for id in partitions {
            match image.partitions.get(&id) {
                Some(partition) => by_leader.entry(partition.leader).or_default().push(id),
                None => missing.push(id),
            }
        }
        (by_leader, missing)
    }

    /// Handles partitions that need a transaction marker but are missing from the metadata. If
    /// every broker confirms that it has no log for them, returns an empty list. Otherwise backs
    /// off and returns the partitions for a retry.
    async fn retry_missing_if_restorable(
        &self,
        markers: &WriteMarkers,
        remaining: PendingPartitions,
    ) -> PendingPartitions {
        let PendingPartitions { partitions, failures } = remaining;
        let brokers: Vec<BrokerId> = self.images.load().brokers.keys().copied().collect();
        for broker in brokers {
            let result = self
                .send_marker_to_broker(
                    broker,
                    to_writable_marker(&markers.marker, &partitions),
                    &[],
                )
                .await;
            let is_unknown = |result: WritableTxnMarkerResult| {
                let mut results = result.topics.iter().flat_map(|it| &it.partitions);
                results.all(|it| it.error_code == ErrorCode::UnknownTopicOrPartition.code())
            };
            if result.is_some_and(is_unknown) {
                continue;
            }
            self.counters.retries.add(partitions.len() as u64);
            if failures.is_power_of_two() {
                tracing::warn!(
                    "{}: transactional id {:?} waits for this partition, which is missing from the \
                     metadata and may be a stray on broker {broker}; start or unregister that \
                     broker, and restore or delete what `janus strays list` shows",
                    partitions[0],
                    markers.transactional_id
                );
            }
            tokio::time::sleep(MISSING_BACKOFF).await;
            return PendingPartitions { partitions, failures: failures.saturating_add(1) };
        }
        PendingPartitions { partitions: Vec::new(), failures }
    }

    /// Makes one attempt to send a transaction marker to a partition leader. Backs off before
    /// returning if any partition failed.
    async fn write_once_and_back_off(
        &self,
        markers: &WriteMarkers,
        leader: Option<BrokerId>,
        remaining: PendingPartitions,
    ) -> PendingPartitions {
        let PendingPartitions { mut partitions, failures } = remaining;
        let error = match self.write_to_leader(markers, leader, &partitions).await {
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
            let changed = wait_for_leader_change(&self.images, leader, &partitions);
            if tokio::time::timeout(backoff, changed).await.is_ok() {
                return PendingPartitions { partitions, failures: 0 };
            }
        }
        PendingPartitions { partitions, failures: failures.saturating_add(1) }
    }

    async fn write_to_leader(
        &self,
        markers: &WriteMarkers,
        leader: Option<BrokerId>,
        partitions: &[TopicPartition],
    ) -> Result<WritableTxnMarkerResult, ErrorCode> {
        let leader = leader.ok_or(ErrorCode::LeaderNotAvailable)?;
        let result = self
            .send_marker_to_broker(
                leader,
                to_writable_marker(&markers.marker, partitions),
                partitions,
            )
            .await;
        result
            .filter(|it| it.producer_id == markers.marker.producer_id)
            .ok_or(ErrorCode::NetworkException)
    }

    /// Sends a transaction marker to `broker`. Stops waiting for a remote broker if it loses the
    /// leadership of a partition in `led`.
    async fn send_marker_to_broker(
        &self,
        broker: BrokerId,
        marker: WritableTxnMarker,
        led: &[TopicPartition],
    ) -> Option<WritableTxnMarkerResult> {
        if broker != self.me {
            return self.channel.call(broker, led, marker).await;
        }
        let (request, image) =
            (WriteTxnMarkersRequest::from_items(vec![marker]).pop()?, self.images.load());
        let response = write_markers(
            &self.replicas,
            &self.groups,
            &self.controller,
            &image,
            request,
            Requester::Coordinator,
        );
        response.await.markers.pop()
    }
}

fn to_writable_marker(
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
