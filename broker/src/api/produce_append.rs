//! Appends the batches of a Produce request, one partition at a time.

use std::sync::Arc;

use bytes::Bytes;
use kafka::messages::produce::{PartitionProduceData, PartitionProduceResponse};
use kafka::{ApiKey, ErrorCode, Str};
use metadata::{ClusterImage, Uuid, is_internal_topic};
use partition_log::{AppendError, ProducerError};

use super::RequestContext;
use super::lookup::find_replica;
use super::produce_order::{SequencedBatch, read_batch_id};
use super::produce_validation::{Validator, add_record_errors};
use super::produce_verification::VerificationGuards;
use super::rejected_batches::BatchId;
use crate::broker::Broker;
use crate::clock::now_ms;
use crate::metrics::Traffic;
use crate::replica::{AckCondition, LeaderAppended, Partition, ProduceCompletion, ReplicaError};

/// The grace period after a leader change. During it, a gap in a producer's sequence numbers gets a
/// retriable error, because the missing batch may still be pending at the previous leader. Also, a
/// producer without state in the log must start at sequence 0. That rule cannot apply permanently,
/// because a producer whose state has expired continues its sequence.
const LEADER_CHANGE_GRACE_MS: i64 = 10_000;
/// Clients with this client id may write to internal topics. Kafka's own tools use it.
const ADMIN_CLIENT: &str = "__admin_client";
/// The error message for a batch that arrives before an earlier, rejected batch is resent. The
/// error code is NOT_ENOUGH_REPLICAS, which the Java client and librdkafka retry without a new
/// producer epoch or a Metadata request.
const OVERTAKING: &str = "an earlier batch of this producer was rejected and must be sent first";

/// A topic as the request names it, and the result of looking it up.
pub(super) struct RequestedTopic<'a> {
    pub(super) name: &'a str,
    pub(super) id: Uuid,
    pub(super) found: Result<Uuid, ReplicaError>,
}

/// What the response to a request waits for, once its batches are appended.
pub(super) struct PendingAppends {
    pub(super) completion: Arc<ProduceCompletion>,
    /// The identity of each partition's batch, in request order. `None` if the producer is not
    /// idempotent.
    pub(super) batches: Vec<Option<BatchId>>,
    /// Whether acks=1 must wait for the ISR, because this broker may no longer be the leader.
    pub(super) is_leadership_uncertain: bool,
    pub(super) awaits_flush: bool,
}

pub(super) struct Appender<'a> {
    context: &'a RequestContext,
    image: &'a ClusterImage,
    guards: &'a VerificationGuards,
    validator: Validator,
    acks_all: bool,
    has_lease_expired: bool,
    now_ms: i64,
    pending: PendingAppends,
}

struct RejectedBatch {
    error: ReplicaError,
    /// Whether an earlier batch of the producer must be resent first.
    is_overtaking: bool,
}

impl From<ReplicaError> for RejectedBatch {
    fn from(error: ReplicaError) -> Self {
        Self { error, is_overtaking: false }
    }
}

impl<'a> Appender<'a> {
    pub(super) fn new(
        context: &'a RequestContext,
        image: &'a ClusterImage,
        guards: &'a VerificationGuards,
        acks: i16,
        partitions: usize,
    ) -> Self {
        let (broker, now_ms) = (&context.broker, now_ms());
        let has_lease_expired = broker.may_have_been_replaced();
        let pending = PendingAppends {
            completion: ProduceCompletion::new(partitions),
            batches: Vec::with_capacity(partitions),
            // In a controlled shutdown, the controller moves leadership before this broker sees it.
            is_leadership_uncertain: acks == 1
                && (has_lease_expired || broker.membership.is_shutdown_requested()),
            awaits_flush: false,
        };
        let validator = Validator::new(context.version, now_ms);
        let acks_all = acks == -1;
        Self { context, image, guards, validator, acks_all, has_lease_expired, now_ms, pending }
    }

    /// Appends the batch of the request's next partition, and counts the outcome.
    pub(super) fn append(
        &mut self,
        topic: &RequestedTopic<'_>,
        data: PartitionProduceData,
    ) -> PartitionProduceResponse {
        let (context, broker) = (self.context, &*self.context.broker);
        let found = topic.found.clone();
        let hosted =
            found.and_then(|id| find_replica(&broker.replicas, self.image, id, data.index));
        let traffic = hosted.as_ref().map_or(broker.metrics.topics.unhosted(), |it| &it.traffic);
        traffic.produce_requests.increment();
        let records = data.records.map(|it| it.to_bytes()).unwrap_or_default();
        let sequenced = read_batch_id(&records).map(|id| SequencedBatch {
            context,
            topic: topic.name,
            topic_id: topic.id,
            partition: data.index,
            id,
        });
        let slot = self.pending.batches.len();
        self.pending.batches.push(sequenced.map(|it| it.id));
        let outcome = match &hosted {
            Ok(partition) => self.append_to_log(partition, slot, records, sequenced),
            Err(error) => Err(error.clone().into()),
        };
        let mut response = PartitionProduceResponse { index: data.index, ..Default::default() };
        match outcome {
            Ok(LeaderAppended { appended, log_start_offset, awaits_flush, .. }) => {
                self.pending.awaits_flush |= awaits_flush;
                response.base_offset = appended.base_offset;
                response.log_append_time_ms = appended.log_append_time_ms;
                response.log_start_offset = log_start_offset;
                if let Some(batch) = sequenced {
                    batch.record_appended();
                }
            }
            Err(RejectedBatch { error, is_overtaking }) => {
                fill_error(&mut response, &error);
                if is_overtaking {
                    response.error_message = Some(Str::from_static(OVERTAKING));
                }
                if let Some(batch) = sequenced {
                    batch.record_rejected(error.code());
                }
                if let Ok(partition) = &hosted {
                    add_record_errors(&mut response, &partition.id, &error);
                }
                count_error(broker, traffic, &error);
            }
        }
        response
    }

    fn append_to_log(
        &mut self,
        partition: &Arc<Partition>,
        slot: usize,
        records: Bytes,
        sequenced: Option<SequencedBatch<'_>>,
    ) -> Result<LeaderAppended, RejectedBatch> {
        self.check_writable(partition, slot)?;
        let config = partition.config_for_append(self.acks_all)?;
        let records = self.validator.validate(records, &config).map_err(ReplicaError::from)?;
        let recent_epoch =
            sequenced.and_then(|_| partition.leader_epoch_if_recent(LEADER_CHANGE_GRACE_MS));
        let is_after_failover = recent_epoch.is_some_and(|epoch| epoch > 0);
        let records = records.with_max_first_sequence(
            sequenced.and_then(|it| it.max_initial_sequence(is_after_failover)),
        );
        let when = match self.acks_all
            || self.pending.is_leadership_uncertain && !partition.is_only_eligible_leader()
        {
            true => AckCondition::WhenReplicated,
            false => AckCondition::WhenFlushed,
        };
        let (records, wait) =
            (self.guards.attach(slot, records)?, (&self.pending.completion, slot, when));
        partition.append(records, self.acks_all, wait, self.now_ms).map_err(|error| {
            if sequenced.is_some_and(|it| it.awaits_earlier_batch(&error)) {
                return RejectedBatch {
                    error: ReplicaError::NotEnoughReplicas,
                    is_overtaking: true,
                };
            }
            let error = match recent_epoch {
                Some(_) => make_sequence_gap_retriable(error),
                None => error,
            };
            make_unverified_retriable(error).into()
        })
    }

    fn check_writable(&self, partition: &Partition, slot: usize) -> Result<(), ReplicaError> {
        let known = || self.image.partition(&partition.id.topic, partition.id.partition);
        if self.has_lease_expired
            && known().is_some_and(|it| self.context.broker.has_lost_followers(it))
        {
            return Err(ReplicaError::NotLeader);
        }
        if is_internal_topic(&partition.id.topic) && &*self.context.client_id != ADMIN_CLIENT {
            return Err(ReplicaError::InternalTopic);
        }
        self.guards.check_partition_error(slot)
    }

    /// Ends the appends, so that the request can complete.
    pub(super) fn finish(self) -> PendingAppends {
        self.pending.completion.complete_slot(None, Ok(()));
        self.pending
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

pub(super) fn count_error(broker: &Broker, traffic: &Traffic, error: &ReplicaError) {
    broker.metrics.requests.record_error(ApiKey::Produce, error.code());
    if !error.is_misdirected() {
        traffic.failed_produce_requests.increment();
    }
}

pub(super) fn fill_error(partition_response: &mut PartitionProduceResponse, error: &ReplicaError) {
    partition_response.error_code = error.code().code();
    partition_response.base_offset = -1;
    partition_response.log_append_time_ms = -1;
    partition_response.log_start_offset = -1;
    partition_response.error_message = Some(Str::from(error.to_string()));
}
