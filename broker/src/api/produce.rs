//! Produce (KIP-98 batches only): appends at dispatch, so that pipelined requests keep their order;
//! the answer comes when the whole ISR has the records.
//!
//! With acks=1 the leader's own word is enough, as long as it can prove to be the leader: a broker whose
//! lease has run out waits for the ISR here too. Followers that fetch past a record have not changed
//! over to another leader, whatever the controllers do, so a coordination outage stops nobody.

use std::future::{Ready, ready};
use std::sync::Arc;
use std::time::Duration;

use futures::future::Either;
use kafka::messages::produce::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, ProduceRequest, ProduceResponse,
    TopicProduceResponse,
};
use kafka::{ApiKey, ErrorCode, Str};
use partition_log::{AppendError, ProducerError};
use tokio::time::{Instant, timeout_at};

use super::Context;
use super::lookup::{find_replica, find_topic, is_wrong_leader, node_endpoints};
use super::produce_validation::{Validator, add_record_errors};
use super::produce_verification::Guards;
use crate::broker::Broker;
use crate::clock::{monotonic_ms, now_ms};
use crate::metrics::Traffic;
use crate::replica::{Acknowledge, Completion, Partition, ReplicaError, is_internal};

/// The first version whose answers name leaders (KIP-951).
const LEADERS_VERSION: i16 = 10;
/// How long producers may take to come over from the broker that led before: as long as requests to
/// it may take to time out. Beyond it a gap in a producer's sequence is what it says.
const SETTLING_MS: i64 = 10_000;
/// Clients of this name may write to internal topics. Kafka's own tools take it.
const ADMIN_CLIENT: &str = "__admin_client";
/// How long followers may take to prove right a leader whose lease has run out: they have a fetch
/// waiting, so it takes them milliseconds. Then clients had better look for another leader.
const PROOF_TIMEOUT: Duration = Duration::from_secs(1);

/// How long acks=1 waits for a sync. The request's timeout is for replication, so clients may leave it at 0.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(60);

/// A response that has to wait for followers or for a sync.
struct Pending {
    response: ProduceResponse,
    completion: Arc<Completion>,
    timeout: Duration,
    context: Context,
}

/// Appends before it returns. The left side is answered at once, the right one when the ISR has the records.
pub(super) fn produce(
    context: Context,
    request: ProduceRequest,
    guards: &Guards,
) -> Either<Ready<ProduceResponse>, impl Future<Output = ProduceResponse> + Send + use<>> {
    let acks = request.acks;
    if !(-1..=1).contains(&acks) {
        return Either::Left(ready(refuse_all(&request, ErrorCode::InvalidRequiredAcks)));
    }
    let broker = &*context.broker;
    let in_doubt = broker.may_have_been_replaced();
    // A broker that is stopping hears a moment too late that others lead its partitions now.
    let unproven = acks == 1 && (in_doubt || broker.membership.is_leaving());
    let image = broker.image();
    let now_ms = now_ms();
    let slots = request.topic_data.iter().map(|it| it.partition_data.len()).sum();
    let completion = Completion::new(slots);
    let mut validator = Validator::new(context.version, now_ms);
    let (mut slot, mut awaits_flush) = (0, false);
    let mut responses = Vec::with_capacity(request.topic_data.len());
    for topic in request.topic_data {
        let found = find_topic(&image, &topic.name, topic.topic_id);
        let mut partitions = Vec::with_capacity(topic.partition_data.len());
        for data in topic.partition_data {
            let mut answer = PartitionProduceResponse { index: data.index, ..Default::default() };
            let hosted =
                found.clone().and_then(|id| find_replica(&broker.replicas, &image, id, data.index));
            let traffic = hosted.as_ref().map_or(broker.metrics.topics.other(), |it| &it.traffic);
            traffic.produce_requests.increment();
            let outcome = hosted.as_ref().map_err(Clone::clone).and_then(|partition| {
                let known = || image.partition(&partition.id.topic, partition.id.partition);
                if in_doubt && known().is_some_and(|it| broker.is_deserted(it)) {
                    return Err(ReplicaError::NotLeader);
                }
                if is_internal(&partition.id.topic) && &*context.client_id != ADMIN_CLIENT {
                    return Err(ReplicaError::InternalTopic);
                }
                guards.check(slot)?;
                let records = data.records.map(|it| it.to_bytes()).unwrap_or_default();
                let records =
                    validator.validate(records, &partition.config_for_append(acks == -1)?)?;
                let when = match acks == -1 || unproven && !partition.leads_alone() {
                    true => Acknowledge::WhenReplicated,
                    false => Acknowledge::WhenFlushed,
                };
                let wait = (&completion, slot, when);
                let appended = partition
                    .append(guards.attach(slot, records)?, acks == -1, wait, now_ms)
                    .map_err(|error| retry_unverified(too_early(partition, error)))?;
                answer.log_start_offset = appended.log_start_offset;
                awaits_flush |= appended.awaits_flush;
                Ok(appended.appended)
            });
            match outcome {
                Ok(appended) => {
                    answer.base_offset = appended.base_offset;
                    answer.log_append_time_ms = appended.log_append_time_ms;
                }
                Err(error) => {
                    fill_error(&mut answer, &error);
                    if let Ok(partition) = &hosted {
                        add_record_errors(&mut answer, &partition.id, &error);
                    }
                    count_error(broker, traffic, &error);
                }
            }
            slot += 1;
            partitions.push(answer);
        }
        responses.push(TopicProduceResponse {
            name: topic.name,
            topic_id: topic.topic_id,
            partition_responses: partitions,
        });
    }
    completion.settle(None, Ok(()));
    let mut response = ProduceResponse { responses, ..Default::default() };
    if acks == 0 || acks == 1 && !unproven && !awaits_flush {
        point_to_leaders(&context, &mut response);
        return Either::Left(ready(response));
    }
    let mut timeout = Duration::from_millis(request.timeout_ms.max(0) as u64);
    if acks == 1 && !unproven {
        timeout = timeout.max(FLUSH_TIMEOUT);
    }
    Either::Right(Pending { response, completion, timeout, context }.finish())
}

/// What went wrong first, for a client that gets no answer (acks=0).
pub(super) fn first_error(response: &ProduceResponse) -> Option<String> {
    let mut answers = response.responses.iter().flat_map(|it| &it.partition_responses);
    let failed = answers.find(|it| it.error_code != ErrorCode::None.code())?;
    let why = failed.error_message.as_deref().map(str::to_owned);
    Some(why.unwrap_or_else(|| ErrorCode::from(failed.error_code).message().into()))
}

impl Pending {
    async fn finish(mut self) -> ProduceResponse {
        let missing = self.wait().await;
        let broker = &*self.context.broker;
        let partitions =
            self.response.responses.iter_mut().flat_map(|it| &mut it.partition_responses);
        for (slot, answer) in partitions.enumerate() {
            if answer.error_code != ErrorCode::None.code() {
                continue;
            }
            let outcome = self.completion.outcome(slot).unwrap_or_else(|| Err(missing.clone()));
            if let Err(error) = outcome {
                fill_error(answer, &error);
                count_error(broker, broker.metrics.topics.other(), &error);
            }
        }
        point_to_leaders(&self.context, &mut self.response);
        self.response
    }

    /// Waits until every partition is settled, for as long as there is hope. Returns what to say of
    /// those that are not.
    async fn wait(&self) -> ReplicaError {
        // A timer is only set up when the answer is not there at once.
        let broker = &self.context.broker;
        let deadline = Instant::now() + self.timeout;
        let mut pause = PROOF_TIMEOUT;
        loop {
            let until = deadline.min(Instant::now() + pause);
            if timeout_at(until, self.completion.wait()).await.is_ok() || until == deadline {
                return ReplicaError::TimedOut;
            }
            if broker.may_have_been_replaced() {
                return ReplicaError::NotLeader;
            }
            // The followers have had their time: when the lease runs out, the client hears of it at once.
            pause = match broker.membership.lease_left() {
                Duration::ZERO => PROOF_TIMEOUT,
                left => left.min(PROOF_TIMEOUT),
            };
        }
    }
}

/// Right after a change of leader a producer's batch may skip ahead: the one before it was refused
/// here a moment ago, when this broker did not know yet that it leads, or still waits at the broker
/// that led before. To such a client "out of order" says that records are lost: librdkafka gives
/// itself a new epoch, and repeats what other partitions have stored already. "Not the leader (yet)"
/// makes it repeat both batches, in order.
fn too_early(partition: &Partition, error: ReplicaError) -> ReplicaError {
    let skips = matches!(
        &error,
        ReplicaError::Append(append) if matches!(
            &**append,
            AppendError::OutOfOrderSequence(ProducerError::OutOfOrderSequence { got, expected, .. })
                if got > expected
        )
    );
    let leads_since_ms = partition.leads_since_ms().unwrap_or(i64::MIN / 2);
    let settled = monotonic_ms() - leads_since_ms > SETTLING_MS;
    if skips && !settled { ReplicaError::NotLeader } else { error }
}

/// A repeated marker or a leader change also voids a guard, and INVALID_TXN_STATE is fatal to a producer. Its retry is
/// verified again, which tells whether the transaction has really ended.
fn retry_unverified(error: ReplicaError) -> ReplicaError {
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
    broker.metrics.requests.failed(ApiKey::Produce, error.code());
    if !error.is_misdirected() {
        traffic.failed_produce_requests.increment();
    }
}

fn fill_error(answer: &mut PartitionProduceResponse, error: &ReplicaError) {
    answer.error_code = error.code().code();
    answer.base_offset = -1;
    answer.log_append_time_ms = -1;
    answer.log_start_offset = -1;
    answer.error_message = Some(Str::from(error.to_string()));
}

/// KIP-951: who was asked in vain learns the leader without another request.
fn point_to_leaders(context: &Context, response: &mut ProduceResponse) {
    let mut all = response.responses.iter().flat_map(|it| &it.partition_responses);
    if context.version < LEADERS_VERSION || !all.any(|it| is_wrong_leader(it.error_code)) {
        return;
    }
    let image = context.broker.image();
    let mut leaders = Vec::new();
    for topic in &mut response.responses {
        let Ok(id) = find_topic(&image, &topic.name, topic.topic_id) else { continue };
        let Some(name) = image.topic_names.get(&id) else { continue };
        for answer in
            topic.partition_responses.iter_mut().filter(|it| is_wrong_leader(it.error_code))
        {
            let Some(partition) = image.partition(name, answer.index) else { continue };
            let leader_id = partition.leader.unwrap_or(-1);
            answer.current_leader =
                LeaderIdAndEpoch { leader_id, leader_epoch: partition.leader_epoch };
            leaders.push(leader_id);
        }
    }
    response.node_endpoints =
        node_endpoints(&image, &context.caller.listener, leaders, |node_id, host, port, rack| {
            NodeEndpoint { node_id, host, port, rack }
        });
}

fn refuse_all(request: &ProduceRequest, code: ErrorCode) -> ProduceResponse {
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
