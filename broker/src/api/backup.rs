//! JanusBackup, a Janus-specific API. It tells `janus backup` which metadata and which bytes of the
//! logs to copy. Only a caller with this cluster's inter-broker credentials may use it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kafka::backup::{BackupRequest, BackupResponse};
use kafka::messages::ListTransactionsRequest;
use kafka::{ErrorCode, Str};
use metadata::backup::{LogCut, MetadataCut, SegmentCut};
use metadata::switch::InitialVoter;
use metadata::{BrokerId, ClusterImage, Position, TRANSACTION_STATE_TOPIC, Uuid, codec};
use partition_log::{Log, SegmentFile, StorageError};
use serde::Serialize;
use tokio::time::{sleep, timeout};
use transaction_state::{Filter, State};

use super::RequestContext;
use super::error::ApiError;
use super::forward::catch_up_and_load_image;
use crate::broker::Broker;
use crate::peer::RoundConnections;

const TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) async fn cut(context: RequestContext, request: BackupRequest) -> BackupResponse {
    if context.caller.authenticated_broker_id().is_none() {
        return error_response(ErrorCode::ClusterAuthorizationFailed.into());
    }
    let response = match request {
        BackupRequest::AwaitCommitMarkers => {
            timeout(TIMEOUT, await_commit_markers(&context)).await.unwrap_or_else(|_| {
                let message = "a committed transaction still lacks a marker";
                Err(ApiError::new(ErrorCode::RequestTimedOut, message))
            })
        }
        BackupRequest::Metadata => cut_metadata(&context).await,
        BackupRequest::Log { topic_id, partition } => {
            let broker = context.broker.clone();
            let cut = crate::blocking::run(move || cut_log(&broker, topic_id, partition)).await;
            cut.unwrap_or(Err(ErrorCode::UnknownServerError.into()))
        }
    };
    response.unwrap_or_else(error_response)
}

fn error_response(error: ApiError) -> BackupResponse {
    let (error_code, error_message) = error.fields();
    BackupResponse { error_code, error_message, ..Default::default() }
}

fn response_with(cut: &impl Serialize) -> Result<BackupResponse, ApiError> {
    let cut = serde_json::to_vec(cut)
        .map_err(|error| ApiError::new(ErrorCode::UnknownServerError, error.to_string()))?;
    Ok(BackupResponse { cut: cut.into(), ..Default::default() })
}

async fn cut_metadata(context: &RequestContext) -> Result<BackupResponse, ApiError> {
    let membership = &context.broker.membership;
    let members = membership.controller.describe_quorum(TIMEOUT).await?.members;
    let voters = members.into_iter().filter(|it| it.voter);
    catch_up_and_load_image(context).await?;
    let current = membership.images.load_with_position();
    let response = response_with(&MetadataCut {
        position: Position { epoch: current.epoch, offset: current.offset },
        bootstrap_id: current.image.lineage.as_ref().map(|it| it.bootstrap_id),
        voters: voters.map(|it| InitialVoter { id: it.id, endpoint: it.endpoint }).collect(),
    })?;
    let records = crate::blocking::run(move || codec::encode_records(&current.image.records()));
    let records = records.await.map_err(|_| ErrorCode::UnknownServerError)?;
    Ok(BackupResponse { records: records.into(), ..response })
}

fn cut_log(broker: &Broker, topic_id: Uuid, index: i32) -> Result<BackupResponse, ApiError> {
    let replica = broker.replicas.find(topic_id, index)?;
    if replica.metrics_snapshot().is_some_and(|it| it.corrupt_ranges > 0) {
        return Err(ApiError::new(ErrorCode::CorruptMessage, "the replica awaits a repair"));
    }
    let cut = replica.read_log(|log, _| extent_of(log)).ok_or(ErrorCode::KafkaStorageError)?;
    let cut = cut.map_err(|it| ApiError::new(ErrorCode::KafkaStorageError, it.to_string()))?;
    // A replica gives up committed records only after it has left the ISR, so check that last.
    let image = broker.image();
    if !image
        .partitions
        .get(&replica.id)
        .is_some_and(|it| it.has_committed_records(broker.options.id))
    {
        return Err(ApiError::new(ErrorCode::ReplicaNotAvailable, "the replica is not in sync"));
    }
    response_with(&cut)
}

fn extent_of(log: &Log) -> Result<LogCut, StorageError> {
    let cut = |SegmentFile { base_offset, path, inode, bytes }| SegmentCut {
        base_offset,
        path: std::path::absolute(&path).unwrap_or(path),
        inode,
        bytes,
    };
    Ok(LogCut {
        start_offset: log.local_start_offset(),
        end_offset: log.log_end_offset(),
        last_epoch: log.last_epoch().unwrap_or(-1),
        segments: log.segment_files()?.into_iter().map(cut).collect(),
    })
}

/// A commit is acknowledged before its markers are written, and a restore aborts every transaction
/// that has no marker.
async fn await_commit_markers(context: &RequestContext) -> Result<BackupResponse, ApiError> {
    let mut connections = RoundConnections::default();
    let mut awaited = committing_producers(context, &mut connections).await?;
    while !awaited.is_empty() {
        sleep(POLL_INTERVAL).await;
        awaited = &awaited & &committing_producers(context, &mut connections).await?;
    }
    Ok(BackupResponse::default())
}

/// The producers whose commit markers some coordinator is still writing.
async fn committing_producers(
    context: &RequestContext,
    connections: &mut RoundConnections,
) -> Result<BTreeSet<i64>, ApiError> {
    let unavailable = |message: &str| ApiError::new(ErrorCode::CoordinatorNotAvailable, message);
    let (broker, image) = (&context.broker, catch_up_and_load_image(context).await?);
    let request = ListTransactionsRequest {
        state_filters: vec![Str::from_static(State::PrepareCommit.name())],
        ..Default::default()
    };
    let (options, mut producers) = (broker.replicas.peer_options(), BTreeSet::new());
    for leader in BTreeSet::from_iter(coordinators(&image).into_iter().map(|(leader, _)| leader)) {
        let id = leader.ok_or_else(|| unavailable("a transaction coordinator is offline"))?;
        if id == broker.options.id {
            let listed = broker.transactions.shards.list(Filter::new(&request).0).await?;
            producers.extend(listed.iter().map(|it| it.producer_id));
            continue;
        }
        let response = connections.call((&options, &image, id), &request, 0, TIMEOUT).await;
        let response = response.and_then(Result::ok).filter(|it| it.error_code == 0);
        let response = response
            .ok_or_else(|| unavailable(&format!("broker {id} does not list its transactions")))?;
        producers.extend(response.transaction_states.iter().map(|it| it.producer_id));
    }
    // A transaction whose coordinator has moved may be on neither broker's list.
    if coordinators(&*catch_up_and_load_image(context).await?) != coordinators(&image) {
        return Err(unavailable("a transaction coordinator is moving"));
    }
    Ok(producers)
}

/// The leader and the leader epoch of each partition of the transaction log.
fn coordinators(image: &ClusterImage) -> Vec<(Option<BrokerId>, i32)> {
    let topic: Arc<str> = TRANSACTION_STATE_TOPIC.into();
    image.partitions_of(&topic).map(|it| (it.leader, it.leader_epoch)).collect()
}
