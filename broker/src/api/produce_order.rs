//! Prevents an idempotent producer's batch from being appended before an earlier batch that was
//! rejected and will be resent. The outcome of each batch is recorded in the connection's
//! [`RejectedBatches`].

use std::sync::Arc;

use kafka::ErrorCode;
use kafka::messages::produce::TopicProduceData;
use metadata::Uuid;
use mutants::{Mutant, RecoveryPath};
use partition_log::{AppendError, ProducerError};
use records::BatchHeader;

use super::RequestContext;
use super::rejected_batches::{BatchId, OutOfOrderAction, RejectedBatches, TargetPartition};
use crate::replica::ReplicaError;

/// The maximum length of a topic name.
pub(super) const TOPIC_NAME_BYTES_MAX: usize = 249;

/// A batch of an idempotent producer, with the topic name or topic ID from its Produce request.
#[derive(Clone, Copy)]
pub(super) struct SequencedBatch<'a> {
    pub(super) context: &'a RequestContext,
    pub(super) topic: &'a str,
    pub(super) topic_id: Uuid,
    pub(super) partition: i32,
    pub(super) id: BatchId,
}

/// Reads the producer id, epoch and base sequence of an idempotent producer's batch. Skips the
/// checksum, so that a batch whose records were corrupted in transit can still be identified.
pub(super) fn read_batch_id(records: &[u8]) -> Option<BatchId> {
    let header = BatchHeader::parse_checking_magic_and_length(records).ok()?;
    (header.has_producer_id() && header.base_sequence >= 0).then_some(BatchId {
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        sequence: header.base_sequence,
    })
}

/// Records that all batches of a topic were rejected before they reached the handler.
pub(super) fn record_topic_rejected(
    context: &RequestContext,
    topic: &TopicProduceData,
    code: ErrorCode,
) {
    for data in &topic.partition_data {
        if let Some(id) = data.records.as_ref().and_then(|it| read_batch_id(&it.to_bytes())) {
            let (topic_id, partition) = (topic.topic_id, data.index);
            SequencedBatch { context, topic: &topic.name, topic_id, partition, id }
                .record_rejected(code);
        }
    }
}

impl SequencedBatch<'_> {
    /// The highest base sequence to accept if the log has no state for this producer. Shortly after
    /// a failover it is 0, because the producer's first batch may have gone to the previous leader.
    pub(super) fn max_initial_sequence(self, is_after_failover: bool) -> Option<i32> {
        if is_after_failover && !mutants::active(Mutant::AcceptGapAfterFailover) {
            return Some(0);
        }
        self.with_rejected_batches_if_any(|rejected, target| {
            rejected.max_initial_sequence(target, self.id)
        })
        .flatten()
    }

    pub(super) fn record_appended(self) {
        self.with_rejected_batches_if_any(|rejected, target| rejected.on_appended(target, self.id));
    }

    pub(super) fn record_rejected(self, code: ErrorCode) {
        // Remember only batches that the client will resend. That includes MESSAGE_TOO_LARGE, after
        // which the Java client splits the batch and resends the same sequence numbers.
        if !code.retriable() && code != ErrorCode::MessageTooLarge {
            self.with_rejected_batches_if_any(|rejected, target| {
                rejected.on_fatal_error(target, self.id)
            });
        } else if self.topic.len() <= TOPIC_NAME_BYTES_MAX
            && !mutants::active(Mutant::ForgetRejectedBatch)
        {
            self.context.caller.rejected_batches().insert(&self.target_partition(), self.id);
        }
    }

    /// Whether `error` is a sequence gap caused by an earlier rejected batch that the client is
    /// expected to resend.
    pub(super) fn awaits_earlier_batch(self, error: &ReplicaError) -> bool {
        let ReplicaError::Append(error) = error else { return false };
        let AppendError::OutOfOrderSequence(ProducerError::OutOfOrderSequence { expected, .. }) =
            &**error
        else {
            return false;
        };
        let overtaking = self
            .with_rejected_batches_if_any(|rejected, target| {
                rejected.out_of_order_action(target, self.id, *expected)
            })
            .flatten();
        if overtaking.is_some() {
            mutants::mark_reached(RecoveryPath::OvertakingBatch);
        }
        overtaking == Some(OutOfOrderAction::Retry)
    }

    /// Calls `act` only if an idempotent producer's batch was rejected on this connection. That is
    /// rare, so most requests skip the metadata lookups.
    fn with_rejected_batches_if_any<T>(
        self,
        act: impl FnOnce(&mut RejectedBatches, &TargetPartition) -> T,
    ) -> Option<T> {
        let mut rejected = self.context.caller.rejected_batches();
        if rejected.is_empty() {
            return None;
        }
        Some(act(&mut rejected, &self.target_partition()))
    }

    fn target_partition(self) -> TargetPartition {
        let Self { context, topic, topic_id, partition, .. } = self;
        let image = context.broker.image();
        let name: Option<Arc<str>> = match topic_id.is_nil() {
            true => Some(Arc::from(topic)),
            false => image.topic_names.get(&topic_id).cloned(),
        };
        let Some(known) = name.as_ref().and_then(|name| image.topics.get(name)) else {
            return TargetPartition { name, topic_id, partition, leader_epoch: None };
        };
        let led = image
            .partition(&known.name, partition)
            .filter(|it| it.leader == Some(context.broker.options.id));
        let leader_epoch = led.map(|it| it.leader_epoch);
        TargetPartition {
            name: Some(known.name.clone()),
            topic_id: known.id,
            partition,
            leader_epoch,
        }
    }
}
