//! Produce (KIP-98 batches only). Records are appended during dispatch, so that pipelined requests
//! keep their order. With acks=all, the response is sent once the whole ISR has them.
//!
//! With acks=1 the leader's own append is enough while its lease is valid (it has had recent
//! contact with the controller). Without a lease, acks=1 also waits for the ISR: followers that
//! fetch past the record prove that they have not switched to another leader. Producers can
//! therefore continue while the controllers are unavailable.

use std::future::{Ready, ready};
use std::time::Duration;

use futures::future::Either;
use kafka::messages::produce::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, ProduceRequest, ProduceResponse,
    TopicProduceData, TopicProduceResponse,
};
use kafka::{ErrorCode, Str};
use tokio::time::{Instant, timeout_at};

use super::RequestContext;
use super::lookup::{find_current_leader, find_topic, is_wrong_leader, node_endpoints};
use super::produce_append::{Appender, PendingAppends, RequestedTopic, count_error, fill_error};
use super::produce_order::SequencedBatch;
use super::produce_verification::VerificationGuards;
use crate::limits::SHARED_FRAME_BYTES;
use crate::replica::ReplicaError;

/// The first version whose responses include the current leader (KIP-951).
const LEADERS_VERSION: i16 = 10;
/// How long a leader whose lease with the controller has expired waits for its followers to
/// replicate a write, which normally takes milliseconds. After this time, the client gets
/// NOT_LEADER_OR_FOLLOWER.
const EXPIRED_LEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// The minimum time that acks=1 waits for an fsync. The request's timeout is meant for replication,
/// so clients may leave it at 0.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(60);

/// A request that waits this long for its acknowledgement is recorded as an event.
const RECORDED_DELAY: Duration = Duration::from_millis(15);
/// For how many of its partitions.
const RECORDED_PARTITIONS_MAX: usize = 16;

/// A response that waits for replication or for an fsync.
struct DelayedProduce {
    response: ProduceResponse,
    pending: PendingAppends,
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
    let (image, received) = (context.broker.image(), Instant::now());
    let partitions = request.topic_data.iter().map(|it| it.partition_data.len()).sum();
    let mut appender = Appender::new(&context, &image, guards, acks, partitions);
    let mut responses = Vec::with_capacity(request.topic_data.len());
    for TopicProduceData { mut name, topic_id, partition_data } in request.topic_data {
        if context.request_bytes > SHARED_FRAME_BYTES {
            // Copy the topic name to release its reference to the request buffer. The log can take
            // the batch without copying only if the buffer is not shared.
            name = Str::from(&*name);
        }
        let topic = RequestedTopic {
            name: &name,
            id: topic_id,
            found: find_topic(&image, &name, topic_id),
        };
        let mut partition_responses = Vec::with_capacity(partition_data.len());
        for data in partition_data {
            partition_responses.push(appender.append(&topic, data));
        }
        responses.push(TopicProduceResponse { name, topic_id, partition_responses });
    }
    let pending = appender.finish();
    let mut response = ProduceResponse { responses, ..Default::default() };
    let is_leader_enough = acks == 1 && !pending.is_leadership_uncertain;
    if acks == 0 || is_leader_enough && !pending.awaits_flush {
        add_current_leaders(&context, &mut response);
        return Either::Left(ready(response));
    }
    let mut timeout = Duration::from_millis(request.timeout_ms.max(0) as u64);
    if is_leader_enough {
        timeout = timeout.max(FLUSH_TIMEOUT);
    }
    Either::Right(
        DelayedProduce { response, pending, timeout, received, context }.wait_and_build_response(),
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
        let mut slots = self.pending.batches.iter().enumerate();
        for TopicProduceResponse { name, topic_id, partition_responses } in
            &mut self.response.responses
        {
            for (response, (slot, batch)) in partition_responses.iter_mut().zip(&mut slots) {
                if response.error_code != ErrorCode::None.code() {
                    continue;
                }
                let outcome = self
                    .pending
                    .completion
                    .outcome(slot)
                    .unwrap_or_else(|| Err(incomplete_error.clone()));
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
            if timeout_at(until, self.pending.completion.wait()).await.is_ok() || until == deadline
            {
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
