//! Appends transaction markers to the partitions that this broker leads, and waits until they are
//! replicated.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use kafka::ErrorCode;
use kafka::messages::write_txn_markers::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use metadata::{ClusterImage, OFFSETS_TOPIC};
use records::Marker;
use tokio::time::timeout;

use crate::clock::now_ms;
use crate::control::ActiveControllerClient;
use crate::groups::GroupCoordinator;
use crate::replica::{Partition, ProduceCompletion, ReplicaError, ReplicaManager};

/// How long to wait for markers to replicate, since the request has no timeout field. The
/// coordinator then retries, and a repeated marker is harmless.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(5);

/// The sender of a WriteTxnMarkers request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Requester {
    Coordinator,
    /// An admin client, such as a tool that aborts a hanging transaction.
    Client,
}

/// Writes the markers of a request, and returns the results in request order.
pub async fn write_markers(
    replicas: &ReplicaManager,
    groups: &GroupCoordinator,
    controller: &ActiveControllerClient,
    image: &ClusterImage,
    request: WriteTxnMarkersRequest,
    requester: Requester,
) -> WriteTxnMarkersResponse {
    let count = marker_partitions(&request).count();
    let (completion, now_ms) = (ProduceCompletion::new(count), now_ms());
    let mut codes = vec![ErrorCode::RequestTimedOut; count];
    let mut for_groups = Vec::new();
    for (slot, (marker, topic, index)) in marker_partitions(&request).enumerate() {
        let hosted = find_partition(replicas, image, topic, index);
        if topic == OFFSETS_TOPIC && hosted.is_ok() {
            for_groups
                .push(async move { (slot, write_offsets_marker(groups, index, marker).await) });
        } else if let Err(error) =
            hosted.and_then(|it| it.append_marker(None, &marker, Some((&completion, slot)), now_ms))
        {
            codes[slot] = error.code();
            // If this broker keeps an unserved log from which the partition can be restored, return
            // REPLICA_NOT_AVAILABLE, so that the transaction coordinator does not treat the
            // partition as deleted.
            if codes[slot] == ErrorCode::UnknownTopicOrPartition
                && requester == Requester::Coordinator
                && replicas.logs().strays().has_auto_restorable(topic, index)
            {
                codes[slot] = ErrorCode::ReplicaNotAvailable;
            }
        }
    }
    completion.complete_slot(None, Ok(()));
    let (completed, _) =
        join(join_all(for_groups), timeout(REPLICATION_TIMEOUT, completion.wait())).await;
    for (slot, code) in completed {
        codes[slot] = code;
    }
    let results = marker_partitions(&request).enumerate().map(|(slot, (marker, topic, index))| {
        let code = completion_error_code(&completion, slot).unwrap_or(codes[slot]);
        async move {
            let hosted = || find_partition(replicas, image, topic, index);
            let skipped = match (code, requester) {
                (ErrorCode::InvalidProducerEpoch, Requester::Coordinator) => {
                    skip_marker_if_superseded(hosted(), marker).await
                }
                (ErrorCode::PolicyViolation, Requester::Coordinator) => {
                    Box::pin(skip_marker_of_mirror(hosted(), controller)).await
                }
                _ => Ok(code),
            };
            skipped.unwrap_or_else(|error| error.code())
        }
    });
    let mut codes = join_all(Vec::from_iter(results)).await.into_iter();
    build_response(&request, || codes.next().expect("one code per partition"))
}

fn find_partition(
    replicas: &ReplicaManager,
    image: &ClusterImage,
    topic: &str,
    index: i32,
) -> Result<Arc<Partition>, ReplicaError> {
    let known = image.topics.get(topic).filter(|it| image.partition(&it.name, index).is_some());
    replicas.find(known.ok_or(ReplicaError::UnknownTopicOrPartition)?.id, index)
}

fn completion_error_code(completion: &ProduceCompletion, slot: usize) -> Option<ErrorCode> {
    Some(completion.outcome(slot)?.map_or_else(|error| error.code(), |()| ErrorCode::None))
}

/// Skips an outdated transaction marker, and reports success once the producer's later records are
/// replicated. A coordinator whose log was restored from an older copy can send such a marker, and
/// would retry forever if it were rejected.
async fn skip_marker_if_superseded(
    hosted: Result<Arc<Partition>, ReplicaError>,
    marker: Marker,
) -> Result<ErrorCode, ReplicaError> {
    let partition = hosted?;
    let Some(completion) = partition.await_replication_if_marker_stale(&marker)? else {
        return Ok(ErrorCode::InvalidProducerEpoch);
    };
    tracing::warn!(
        "{}: skipping the marker of producer {} with epoch {}, because the log has later records of that producer",
        partition.id,
        marker.producer_id,
        marker.producer_epoch
    );
    let _ = timeout(REPLICATION_TIMEOUT, completion.wait()).await;
    Ok(completion_error_code(&completion, 0).unwrap_or(ErrorCode::RequestTimedOut))
}

/// Skips a marker for a read-only mirror, where it has no records to commit. This broker
/// may have missed a promotion and its own replacement, so it first catches up with the controller.
async fn skip_marker_of_mirror(
    hosted: Result<Arc<Partition>, ReplicaError>,
    controller: &ActiveControllerClient,
) -> Result<ErrorCode, ReplicaError> {
    let partition = hosted?;
    let is_current = controller.catch_up(REPLICATION_TIMEOUT).await.is_ok();
    partition.check_leader_epoch(-1)?;
    match is_current && partition.is_read_only_mirror() {
        true => Ok(ErrorCode::None),
        false => Err(ReplicaError::NotLeader),
    }
}

/// Passes a transaction marker for `__consumer_offsets` to the group coordinator, which writes the
/// marker and commits or aborts the pending offsets.
async fn write_offsets_marker(
    groups: &GroupCoordinator,
    partition: i32,
    marker: Marker,
) -> ErrorCode {
    let Marker { producer_id, producer_epoch, coordinator_epoch, commit, transaction_version } =
        marker;
    let marker = coordinator_state::Marker {
        producer_id,
        producer_epoch,
        coordinator_epoch,
        commit,
        transaction_version: transaction_version.into(),
    };
    let written = groups.write_marker(partition, marker);
    match timeout(REPLICATION_TIMEOUT, written).await.unwrap_or(ErrorCode::RequestTimedOut) {
        ErrorCode::NotCoordinator
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::CoordinatorLoadInProgress => ErrorCode::NotLeaderOrFollower,
        code => code,
    }
}

/// Flattens a request into one item per marker, topic and partition.
fn marker_partitions(
    request: &WriteTxnMarkersRequest,
) -> impl Iterator<Item = (Marker, &str, i32)> {
    request.markers.iter().flat_map(|it| {
        let marker = Marker {
            producer_id: it.producer_id,
            producer_epoch: it.producer_epoch,
            coordinator_epoch: it.coordinator_epoch,
            commit: it.transaction_result,
            transaction_version: it.transaction_version,
        };
        it.topics.iter().flat_map(move |topic| {
            topic.partition_indexes.iter().map(move |index| (marker, &*topic.name, *index))
        })
    })
}

/// Builds the WriteTxnMarkers response, calling `next_code` for each partition in request order.
pub fn build_response(
    request: &WriteTxnMarkersRequest,
    mut next_code: impl FnMut() -> ErrorCode,
) -> WriteTxnMarkersResponse {
    let markers = request.markers.iter().map(|marker| {
        let topics = marker.topics.iter().map(|topic| {
            let partitions = topic.partition_indexes.iter().map(|&partition_index| {
                WritableTxnMarkerPartitionResult { partition_index, error_code: next_code().code() }
            });
            WritableTxnMarkerTopicResult {
                name: topic.name.clone(),
                partitions: partitions.collect(),
            }
        });
        WritableTxnMarkerResult { producer_id: marker.producer_id, topics: topics.collect() }
    });
    WriteTxnMarkersResponse { markers: markers.collect() }
}
