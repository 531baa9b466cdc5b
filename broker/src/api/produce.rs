//! Produce (KIP-98 batches only). Records are appended during dispatch, so that pipelined requests
//! keep their order. With acks=all, the response is sent once the whole ISR has them.
//!
//! With acks=1 the leader's own append is enough while its lease is valid (it has had recent
//! contact with the controller). Without a lease, acks=1 also waits for the ISR: followers that
//! fetch past the record prove that they have not switched to another leader. Producers can
//! therefore continue while the controllers are unavailable.

use std::future::{Ready, ready};
use std::sync::Arc;
use std::time::Duration;

use futures::future::Either;
use kafka::messages::produce::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, ProduceRequest, ProduceResponse,
    TopicProduceResponse,
};
use kafka::{ApiKey, ErrorCode, Str};
use metadata::is_internal_topic;
use partition_log::{AppendError, ProducerError};
use tokio::time::{Instant, timeout_at};

use super::RequestContext;
use super::lookup::{
    find_current_leader, find_replica, find_topic, is_wrong_leader, node_endpoints,
};
use super::produce_order::{SequencedBatch, read_batch_id};
use super::produce_validation::{Validator, add_record_errors};
use super::produce_verification::VerificationGuards;
use super::rejected_batches::BatchId;
use crate::broker::Broker;
use crate::clock::now_ms;
use crate::limits::SHARED_FRAME_BYTES;
use crate::metrics::Traffic;
use crate::replica::{AckCondition, ProduceCompletion, ReplicaError};

/// The first version whose responses include the current leader (KIP-951).
const LEADERS_VERSION: i16 = 10;
/// The grace period after a leader change. During it, a gap in a producer's sequence numbers gets a
/// retriable error, because the missing batch may still be pending at the previous leader. Also, a
/// producer without state in the log must start at sequence 0. That rule cannot apply permanently,
/// because a producer whose state has expired continues its sequence.
const LEADER_CHANGE_GRACE_MS: i64 = 10_000;
/// Clients with this client id may write to internal topics. Kafka's own tools use it.
const ADMIN_CLIENT: &str = "__admin_client";
/// How long a leader whose lease with the controller has expired waits for its followers to
/// replicate a write, which normally takes milliseconds. After this time, the client gets
/// NOT_LEADER_OR_FOLLOWER.
const EXPIRED_LEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// The minimum time that acks=1 waits for an fsync. The request's timeout is meant for replication,
/// so clients may leave it at 0.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(60);

/// The error message for a batch that arrives before an earlier, rejected batch is resent. The
/// error code is NOT_ENOUGH_REPLICAS, which the Java client and librdkafka retry without a new
/// producer epoch or a Metadata request.
const OVERTAKING: &str = "an earlier batch of this producer was rejected and must be sent first";

/// A request that waits this long for its acknowledgement is recorded as an event.
const RECORDED_DELAY: Duration = Duration::from_millis(15);
/// For how many of its partitions.
const RECORDED_PARTITIONS_MAX: usize = 16;

/// A response that waits for replication or for an fsync.
struct DelayedProduce {
    response: ProduceResponse,
    /// The identity of each partition's batch, in response order. `None` if the producer is not
    /// idempotent.
    batches: Vec<Option<BatchId>>,
    completion: Arc<ProduceCompletion>,
    timeout: Duration,
    received: Instant,
    context: RequestContext,
}

/// Appends the records before it returns. `Left` is an immediate response, and `Right` resolves
/// once the records are replicated or flushed.
pub(super) fn produce(
    context: RequestContext,
    request: ProduceRequest,
    guards: &VerificationGuards,
) -> Either<Ready<ProduceResponse>, impl Future<Output = ProduceResponse> + Send + use<>> {
    let acks = request.acks;
    if !(-1..=1).contains(&acks) {
        return Either::Left(ready(reject_all(&request, ErrorCode::InvalidRequiredAcks)));
    }
    let broker = &*context.broker;
    let lease_expired = broker.may_have_been_replaced();
    // Make acks=1 wait for the ISR if this broker may no longer be the leader. That includes a
    // controlled shutdown, in which the controller moves leadership before this broker sees the
    // change.
    let leadership_uncertain =
        acks == 1 && (lease_expired || broker.membership.is_shutdown_requested());
    let image = broker.image();
    let (received, now_ms) = (Instant::now(), now_ms());
    let slots = request.topic_data.iter().map(|it| it.partition_data.len()).sum();
    let completion = ProduceCompletion::new(slots);
    let mut validator = Validator::new(context.version, now_ms);
    let (mut slot, mut awaits_flush) = (0, false);
    let mut responses = Vec::with_capacity(request.topic_data.len());
    let mut batches = Vec::with_capacity(slots);
    for mut topic in request.topic_data {
        if context.request_bytes > SHARED_FRAME_BYTES {
            // Copy the topic name to release its reference to the request buffer. The log can take
            // the batch without copying only if the buffer is not shared.
            topic.name = Str::from(&*topic.name);
        }
        let found = find_topic(&image, &topic.name, topic.topic_id);
        let mut partitions = Vec::with_capacity(topic.partition_data.len());
        for data in topic.partition_data {
            let mut partition_response =
                PartitionProduceResponse { index: data.index, ..Default::default() };
            let hosted =
                found.clone().and_then(|id| find_replica(&broker.replicas, &image, id, data.index));
            let traffic =
                hosted.as_ref().map_or(broker.metrics.topics.unhosted(), |it| &it.traffic);
            traffic.produce_requests.increment();
            let records = data.records.map(|it| it.to_bytes()).unwrap_or_default();
            let sequenced = read_batch_id(&records).map(|id| SequencedBatch {
                context: &context,
                topic: &topic.name,
                topic_id: topic.topic_id,
                partition: data.index,
                id,
            });
            batches.push(sequenced.map(|it| it.id));
            let mut is_overtaking = false;
            let outcome = hosted.as_ref().map_err(Clone::clone).and_then(|partition| {
                let known = || image.partition(&partition.id.topic, partition.id.partition);
                if lease_expired && known().is_some_and(|it| broker.has_lost_followers(it)) {
                    return Err(ReplicaError::NotLeader);
                }
                if is_internal_topic(&partition.id.topic) && &*context.client_id != ADMIN_CLIENT {
                    return Err(ReplicaError::InternalTopic);
                }
                guards.check_partition_error(slot)?;
                let records =
                    validator.validate(records, &partition.config_for_append(acks == -1)?)?;
                let recent_epoch = sequenced
                    .and_then(|_| partition.leader_epoch_if_recent(LEADER_CHANGE_GRACE_MS));
                let is_after_failover = recent_epoch.is_some_and(|epoch| epoch > 0);
                let records = records.with_max_first_sequence(
                    sequenced.and_then(|it| it.max_initial_sequence(is_after_failover)),
                );
                let when = match acks == -1
                    || leadership_uncertain && !partition.is_only_eligible_leader()
                {
                    true => AckCondition::WhenReplicated,
                    false => AckCondition::WhenFlushed,
                };
                let wait = (&completion, slot, when);
                let appended = partition
                    .append(guards.attach(slot, records)?, acks == -1, wait, now_ms)
                    .map_err(|error| {
                        is_overtaking = sequenced.is_some_and(|it| it.awaits_earlier_batch(&error));
                        if is_overtaking {
                            return ReplicaError::NotEnoughReplicas;
                        }
                        make_unverified_retriable(if recent_epoch.is_some() {
                            make_sequence_gap_retriable(error)
                        } else {
                            error
                        })
                    })?;
                partition_response.log_start_offset = appended.log_start_offset;
                awaits_flush |= appended.awaits_flush;
                Ok(appended.appended)
            });
            match outcome {
                Ok(appended) => {
                    partition_response.base_offset = appended.base_offset;
                    partition_response.log_append_time_ms = appended.log_append_time_ms;
                    if let Some(batch) = sequenced {
                        batch.record_appended();
                    }
                }
                Err(error) => {
                    fill_error(&mut partition_response, &error);
                    if is_overtaking {
                        partition_response.error_message = Some(Str::from_static(OVERTAKING));
                    }
                    if let Some(batch) = sequenced {
                        batch.record_rejected(error.code());
                    }
                    if let Ok(partition) = &hosted {
                        add_record_errors(&mut partition_response, &partition.id, &error);
                    }
                    count_error(broker, traffic, &error);
                }
            }
            slot += 1;
            partitions.push(partition_response);
        }
        responses.push(TopicProduceResponse {
            name: topic.name,
            topic_id: topic.topic_id,
            partition_responses: partitions,
        });
    }
    completion.complete_slot(None, Ok(()));
    let mut response = ProduceResponse { responses, ..Default::default() };
    if acks == 0 || acks == 1 && !leadership_uncertain && !awaits_flush {
        add_current_leaders(&context, &mut response);
        return Either::Left(ready(response));
    }
    let mut timeout = Duration::from_millis(request.timeout_ms.max(0) as u64);
    if acks == 1 && !leadership_uncertain {
        timeout = timeout.max(FLUSH_TIMEOUT);
    }
    Either::Right(
        DelayedProduce { response, batches, completion, timeout, received, context }
            .wait_and_build_response(),
    )
}

/// The message of the first partition error, for a request that gets no response (acks=0).
pub(super) fn first_error(response: &ProduceResponse) -> Option<String> {
    let mut partitions = response.responses.iter().flat_map(|it| &it.partition_responses);
    let failed = partitions.find(|it| it.error_code != ErrorCode::None.code())?;
    let message = failed.error_message.as_deref().map(str::to_owned);
    Some(message.unwrap_or_else(|| ErrorCode::from(failed.error_code).message().into()))
}

impl DelayedProduce {
    async fn wait_and_build_response(mut self) -> ProduceResponse {
        let incomplete_error = self.wait_for_acks_or_timeout().await;
        let (context, broker) = (&self.context, &*self.context.broker);
        let mut slots = self.batches.iter().enumerate();
        for TopicProduceResponse { name, topic_id, partition_responses } in
            &mut self.response.responses
        {
            for (response, (slot, batch)) in partition_responses.iter_mut().zip(&mut slots) {
                if response.error_code != ErrorCode::None.code() {
                    continue;
                }
                let outcome =
                    self.completion.outcome(slot).unwrap_or_else(|| Err(incomplete_error.clone()));
                let Err(error) = outcome else { continue };
                fill_error(response, &error);
                count_error(broker, broker.metrics.topics.unhosted(), &error);
                // The batch was appended but its acknowledgement failed. Track it as rejected, so
                // that later batches cannot overtake its retry if a truncation removes the
                // producer's state from the log.
                if let Some(id) = *batch {
                    let (topic_id, partition) = (*topic_id, response.index);
                    SequencedBatch { context, topic: name, topic_id, partition, id }
                        .record_rejected(error.code());
                }
            }
        }
        let waited = self.received.elapsed();
        if waited >= RECORDED_DELAY {
            self.record_delay(waited);
        }
        add_current_leaders(&self.context, &mut self.response);
        self.response
    }

    #[cold]
    fn record_delay(&self, waited: Duration) {
        let image = self.context.broker.image();
        let acknowledged = self.response.responses.iter().flat_map(|topic| {
            let known = image.topic_by_id(&topic.topic_id).or(image.topics.get(&*topic.name));
            let partitions = topic.partition_responses.iter().filter(|it| it.error_code == 0);
            partitions.filter_map(move |it| {
                Some(recorder::PartitionId { topic: known?.name.clone(), index: it.index })
            })
        });
        for partition in acknowledged.take(RECORDED_PARTITIONS_MAX) {
            let waited_us = waited.as_micros() as u64;
            recorder::record(recorder::Event::ProduceDelayed { partition, waited_us });
        }
    }

    /// Waits until every partition has completed, the request times out, or the broker's lease with
    /// the controller expires. Returns the error for the partitions that have not completed.
    async fn wait_for_acks_or_timeout(&self) -> ReplicaError {
        // `timeout_at` below registers a timer only if a partition is still pending.
        let broker = &self.context.broker;
        let deadline = Instant::now() + self.timeout;
        let mut pause = EXPIRED_LEASE_TIMEOUT;
        loop {
            let until = deadline.min(Instant::now() + pause);
            if timeout_at(until, self.completion.wait()).await.is_ok() || until == deadline {
                return ReplicaError::TimedOut;
            }
            if broker.may_have_been_replaced() {
                return ReplicaError::NotLeader;
            }
            // Wake up no later than the expiry of the broker's lease, to fail the request at that
            // time. No further grace period is needed, because the followers have already had
            // `EXPIRED_LEASE_TIMEOUT` to replicate.
            pause = match broker.membership.lease_time_left() {
                Duration::ZERO => EXPIRED_LEASE_TIMEOUT,
                left => left.min(EXPIRED_LEASE_TIMEOUT),
            };
        }
    }
}

/// Maps a sequence gap shortly after a leader change to NOT_LEADER_OR_FOLLOWER, so that the client
/// retries the missing batch and this one in order. The missing batch was either rejected before
/// this broker became leader, or is still pending at the previous leader.
///
/// OUT_OF_ORDER_SEQUENCE_NUMBER would tell the client that records were lost. librdkafka would then
/// bump its epoch and resend batches that other partitions have already stored.
fn make_sequence_gap_retriable(error: ReplicaError) -> ReplicaError {
    let skips = matches!(
        &error,
        ReplicaError::Append(append) if matches!(
            &**append,
            AppendError::OutOfOrderSequence(ProducerError::OutOfOrderSequence { got, expected, .. })
                if got > expected
        )
    );
    if skips { ReplicaError::NotLeader } else { error }
}

/// Makes the error for an invalidated verification guard retriable. A guard (KIP-890) is
/// invalidated when the transaction ends, but also by a repeated marker or a leader change, and
/// INVALID_TXN_STATE is fatal to a producer. The retry is verified again, which shows whether the
/// transaction has really ended.
fn make_unverified_retriable(error: ReplicaError) -> ReplicaError {
    match &error {
        ReplicaError::Append(append)
            if matches!(
                **append,
                AppendError::InvalidTransactionState(ProducerError::Unverified { .. })
            ) =>
        {
            ReplicaError::Unverifiable(ErrorCode::ConcurrentTransactions)
        }
        _ => error,
    }
}

fn count_error(broker: &Broker, traffic: &Traffic, error: &ReplicaError) {
    broker.metrics.requests.record_error(ApiKey::Produce, error.code());
    if !error.is_misdirected() {
        traffic.failed_produce_requests.increment();
    }
}

fn fill_error(partition_response: &mut PartitionProduceResponse, error: &ReplicaError) {
    partition_response.error_code = error.code().code();
    partition_response.base_offset = -1;
    partition_response.log_append_time_ms = -1;
    partition_response.log_start_offset = -1;
    partition_response.error_message = Some(Str::from(error.to_string()));
}

/// KIP-951: adds the current leader to NOT_LEADER_OR_FOLLOWER and FENCED_LEADER_EPOCH errors, which
/// saves the client a Metadata request.
fn add_current_leaders(context: &RequestContext, response: &mut ProduceResponse) {
    let mut all = response.responses.iter().flat_map(|it| &it.partition_responses);
    if context.version < LEADERS_VERSION || !all.any(|it| is_wrong_leader(it.error_code)) {
        return;
    }
    let image = context.broker.image();
    let mut leaders = Vec::new();
    for topic in &mut response.responses {
        for data in topic.partition_responses.iter_mut().filter(|it| is_wrong_leader(it.error_code))
        {
            if let Some((leader_id, leader_epoch)) =
                find_current_leader(&image, &topic.name, topic.topic_id, data.index)
            {
                data.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
                leaders.push(leader_id);
            }
        }
    }
    response.node_endpoints =
        node_endpoints(&image, &context.caller.listener, leaders, |node_id, host, port, rack| {
            NodeEndpoint { node_id, host, port, rack }
        });
}

fn reject_all(request: &ProduceRequest, code: ErrorCode) -> ProduceResponse {
    let responses = request
        .topic_data
        .iter()
        .map(|topic| TopicProduceResponse {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partition_responses: topic
                .partition_data
                .iter()
                .map(|data| PartitionProduceResponse {
                    index: data.index,
                    error_code: code.code(),
                    base_offset: -1,
                    ..Default::default()
                })
                .collect(),
        })
        .collect();
    ProduceResponse { responses, ..Default::default() }
}
