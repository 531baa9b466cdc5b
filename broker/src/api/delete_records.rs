//! DeleteRecords: deletes all records below an offset. The response is sent once every live replica
//! has deleted them and the metadata has the offset, so that a later leader cannot bring them back.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kafka::ErrorCode;
use kafka::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsPartitionResult, DeleteRecordsRequest,
    DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use metadata::{ClusterImage, Command, ControlError, Topic, is_internal_topic};
use tokio::time::{Instant, timeout_at};

use super::RequestContext;
use super::error::ApiError;
use super::forward::request_timeout;
use crate::control::Requester;
use crate::replica::{Partition, ReaderSignal, ReplicaError, WakeOn};

const NO_LOW_WATERMARK: i64 = -1;
/// How often a waiting request checks for fenced brokers, whose replicas it does not wait for.
const LIVENESS_INTERVAL: Duration = Duration::from_millis(500);
/// How long the metadata commit may take even if the request's timeout is shorter. Kafka waits only
/// for followers, so its clients expect a single replica to succeed with a timeout of zero.
const COMMIT_TIMEOUT_MIN: Duration = Duration::from_secs(5);

pub(super) async fn delete_records(
    context: RequestContext,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let deadline = Instant::now() + request_timeout(request.timeout_ms);
    let image = context.broker.image();
    let signal = Arc::<ReaderSignal>::default();
    let mut seen = BTreeSet::new();
    let mut waiting = Vec::new();
    let mut topics: Vec<DeleteRecordsTopicResult> = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let found = image.topics.get(&*topic.name);
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for wanted in &topic.partitions {
            let index = waiting.len();
            let deleted = match (found, seen.insert((topic.name.clone(), wanted.partition_index))) {
                (Some(topic), true) => delete_on_leader(&context, &image, topic, wanted),
                (Some(_), false) => Err(ApiError::invalid_request("Duplicate partition.")),
                (None, _) => Err(ErrorCode::UnknownTopicOrPartition.into()),
            };
            let deleted = deleted.map(|(partition, required)| {
                let key = partition.subscribe(signal.clone(), index as u32, WakeOn::LogStart);
                PendingDeletion { partition, required, key }
            });
            partitions.push(DeleteRecordsPartitionResult {
                partition_index: wanted.partition_index,
                low_watermark: NO_LOW_WATERMARK,
                error_code: deleted.as_ref().map_or_else(|it| it.code.code(), |_| 0),
            });
            waiting.push(deleted.ok());
        }
        topics.push(DeleteRecordsTopicResult { name: topic.name, partitions });
    }
    let mut results: Vec<&mut DeleteRecordsPartitionResult> =
        topics.iter_mut().flat_map(|it| &mut it.partitions).collect();
    record_in_metadata(&context, &mut waiting, &mut results, deadline).await;
    loop {
        signal.take_changed();
        let image = context.broker.image();
        for (result, deletion) in results.iter_mut().zip(&mut waiting) {
            if deletion.as_ref().is_some_and(|it| it.update_result_and_check_done(&image, result)) {
                *deletion = None;
            }
        }
        let now = Instant::now();
        if now >= deadline || waiting.iter().all(Option::is_none) {
            break;
        }
        timeout_at(deadline.min(now + LIVENESS_INTERVAL), signal.notified()).await.ok();
    }
    DeleteRecordsResponse { topics, ..Default::default() }
}

/// Has the controller store the offset of each deletion. Ends those for which that fails.
async fn record_in_metadata(
    context: &RequestContext,
    waiting: &mut [Option<PendingDeletion>],
    results: &mut [&mut DeleteRecordsPartitionResult],
    deadline: Instant,
) {
    let (image, broker) = (context.broker.image(), context.broker.options.id);
    let unrecorded = waiting.iter().enumerate().filter_map(|(index, deletion)| {
        let PendingDeletion { partition, required, .. } = deletion.as_ref()?;
        let recorded = image.partitions.get(&partition.id).map(|it| it.states.log.deleted_below);
        let command = Command::RecordDeletion {
            broker,
            topic_id: partition.topic_id,
            partition: partition.id.partition,
            leader_epoch: partition.leader_epoch(),
            offset: *required,
        };
        (recorded < Some(*required)).then_some((index, command))
    });
    let (indexes, commands): (Vec<usize>, Vec<Command>) = unrecorded.unzip();
    if commands.is_empty() {
        return;
    }
    let left = deadline.saturating_duration_since(Instant::now()).max(COMMIT_TIMEOUT_MIN);
    let controller = &context.broker.membership.controller;
    let outcomes = controller.submit(&commands, &Requester::broker(), left).await;
    for (at, index) in indexes.into_iter().enumerate() {
        let code = match outcomes.as_ref().ok().and_then(|it| it.get(at)) {
            Some(Ok(_)) => continue,
            Some(Err(ControlError::UnknownTopicId(_))) => ErrorCode::UnknownTopicOrPartition,
            Some(Err(_)) => ErrorCode::NotLeaderOrFollower,
            None => ErrorCode::RequestTimedOut,
        };
        (results[index].error_code, waiting[index]) = (code.code(), None);
    }
}

/// Deletes the records on the leader, unless the partition is tiered. Returns the offset that the
/// low watermark must reach.
fn delete_on_leader(
    context: &RequestContext,
    image: &ClusterImage,
    topic: &Topic,
    wanted: &DeleteRecordsPartition,
) -> Result<(Arc<Partition>, i64), ApiError> {
    if image.partition(&topic.name, wanted.partition_index).is_none() {
        return Err(ErrorCode::UnknownTopicOrPartition.into());
    }
    if is_internal_topic(&topic.name) {
        return Err(ApiError::new(
            ErrorCode::InvalidTopicException,
            format!("Cannot delete records of internal topic {}", topic.name),
        ));
    }
    let partition = context.broker.replicas.find(topic.id, wanted.partition_index)?;
    if partition.is_read_only_mirror() {
        return Err(ReplicaError::ReadOnlyMirror.into());
    }
    let is_compacted =
        partition.with_leader_log(-1, |log, _| log.config().compact && !log.config().delete)?;
    if is_compacted {
        return Err(ApiError::new(
            ErrorCode::PolicyViolation,
            format!(
                "Records of partition {} can not be deleted due to the configured policy",
                partition.id
            ),
        ));
    }
    let previous = partition.offsets()?.log_start_offset;
    let required = partition.delete_records(wanted.offset)?;
    if required > previous {
        let id = &partition.id;
        context.audit(format_args!("deleted the records of {id} below offset {required}"));
    }
    Ok((partition, required))
}

/// A record deletion in one partition that the leader has completed and the followers have yet to
/// apply.
struct PendingDeletion {
    partition: Arc<Partition>,
    /// The offset that the low watermark must reach.
    required: i64,
    /// Identifies this request's subscription to changes of the partition's log start offset.
    key: usize,
}

impl PendingDeletion {
    /// Updates `result` with the progress of the deletion. Returns true once the deletion has
    /// completed or failed.
    fn update_result_and_check_done(
        &self,
        image: &ClusterImage,
        result: &mut DeleteRecordsPartitionResult,
    ) -> bool {
        let is_alive = |id| image.brokers.get(&id).is_some_and(|it| !it.fenced);
        let low_watermark = self.partition.rearm_and_get_low_watermark(self.key, is_alive);
        let reached = low_watermark.as_ref().is_ok_and(|it| *it >= self.required);
        let error = match &low_watermark {
            Err(error) => Some(error.clone()),
            Ok(_) if !reached => Some(ReplicaError::TimedOut),
            Ok(_) => None,
        };
        result.error_code = error.map_or(ErrorCode::None, |it| it.code()).code();
        result.low_watermark = *low_watermark.as_ref().unwrap_or(&NO_LOW_WATERMARK);
        reached || low_watermark.is_err()
    }
}

impl Drop for PendingDeletion {
    fn drop(&mut self) {
        self.partition.unsubscribe(self.key);
    }
}
