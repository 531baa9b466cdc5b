//! Verifies with the transaction coordinator that a partition belongs to a transaction, before the
//! transaction's first batch is appended to that partition (KIP-890).
//!
//! The connection dispatches no other request during verification, so that later batches cannot
//! overtake. Once the transaction is open in the partition, its batches need no verification.

use kafka::ErrorCode;
use kafka::messages::produce::ProduceRequest;
use metadata::{TopicPartition, is_internal_topic};
use partition_log::{TransactionalBatchInfo, ValidatedRecords, VerificationGuard};
use records::BatchHeader;

use super::RequestContext;
use super::lookup::find_topic;
use super::produce_validation::check_single_supported_batch;
use crate::clock::now_ms;
use crate::replica::ReplicaError;
use crate::transactions::ProducerToVerify;

/// The first version that supports TRANSACTION_ABORTABLE.
const ABORTABLE_VERSION: i16 = 11;
/// From this Produce version on, the broker adds partitions to the transaction implicitly, and each
/// transaction has its own producer epoch (KIP-890).
const EPOCH_BUMP_VERSION: i16 = 12;

#[derive(Default)]
pub(super) struct VerificationGuards {
    /// The verification guard or error of each partition. Empty without a transactional id.
    results: Vec<Result<Option<VerificationGuard>, ReplicaError>>,
    producer: Option<ProducerToVerify>,
    /// The partitions that the coordinator must confirm, each with its index in `results`.
    unconfirmed: Vec<(usize, TopicPartition)>,
}

impl VerificationGuards {
    pub(super) fn start_for_request(context: &RequestContext, request: &ProduceRequest) -> Self {
        let mut guards = Self::default();
        let Some(transactional_id) = &request.transactional_id else { return guards };
        let (image, now_ms) = (context.broker.image(), now_ms());
        let bumps_epoch = context.version >= EPOCH_BUMP_VERSION;
        let all = request
            .topic_data
            .iter()
            .flat_map(|topic| topic.partition_data.iter().map(move |data| (topic, data)));
        guards.results.resize(all.clone().count(), Ok(None));
        for (slot, (topic, data)) in all.enumerate() {
            let records = data.records.as_ref().map(|it| it.to_bytes()).unwrap_or_default();
            let header = check_single_supported_batch(&records, context.version).ok().flatten();
            let Some(header) = header.filter(|it| it.is_transactional() && it.has_producer_id())
            else {
                continue;
            };
            let BatchHeader { producer_id, producer_epoch, base_sequence, .. } = header;
            let producer = guards.producer.get_or_insert_with(|| ProducerToVerify {
                transactional_id: transactional_id.clone(),
                producer_id,
                producer_epoch,
                add: bumps_epoch,
                abortable: context.version >= ABORTABLE_VERSION,
            });
            if (producer.producer_id, producer.producer_epoch) != (producer_id, producer_epoch) {
                guards
                    .results
                    .fill(Err(ReplicaError::Transaction(ErrorCode::InvalidProducerIdMapping)));
                guards.unconfirmed.clear();
                break;
            }
            // Clamp a negative sequence, which fails validation later, so that it does not become
            // the log's expected sequence.
            let base_sequence = base_sequence.max(0);
            let write =
                TransactionalBatchInfo { producer_id, producer_epoch, base_sequence, bumps_epoch };
            guards.results[slot] = find_topic(&image, &topic.name, topic.topic_id).and_then(|id| {
                let partition = context.broker.replicas.find(id, data.index)?;
                if is_internal_topic(&partition.id.topic) {
                    return Err(ReplicaError::InternalTopic);
                }
                let guard = partition.start_verification(&write, now_ms)?;
                guards.unconfirmed.extend(guard.map(|_| (slot, partition.id.clone())));
                Ok(guard)
            });
        }
        guards
    }

    /// Whether [`Self::verify`] must run before the append.
    pub(super) fn need_verification(&self) -> bool {
        !self.unconfirmed.is_empty()
    }

    pub(super) async fn verify(&mut self, context: &RequestContext) {
        let Some(producer) = &self.producer else { return };
        let (slots, partitions): (Vec<_>, Vec<_>) = self.unconfirmed.drain(..).unzip();
        let codes = context.broker.transactions.verify(producer, &partitions).await;
        for (slot, code) in slots.into_iter().zip(codes) {
            self.results[slot] = Err(match code {
                ErrorCode::None => continue,
                ErrorCode::ConcurrentTransactions if !producer.add => {
                    ReplicaError::Unverifiable(code)
                }
                ErrorCode::NetworkException
                | ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::NotCoordinator => ReplicaError::Unverifiable(code),
                code => ReplicaError::Transaction(code),
            });
        }
    }

    /// Returns the partition's verification error, if any. A fenced producer must get that error
    /// even if its batch is invalid.
    pub(super) fn check_partition_error(&self, slot: usize) -> Result<(), ReplicaError> {
        self.results.get(slot).map_or(Ok(()), |it| it.clone().map(drop))
    }

    /// Attaches the partition's verification guard to its batch, or rejects the batch.
    pub(super) fn attach(
        &self,
        slot: usize,
        records: ValidatedRecords,
    ) -> Result<ValidatedRecords, ReplicaError> {
        match self.results.get(slot) {
            Some(result) => Ok(records.with_guard(result.clone()?)),
            None if records.is_transactional() => {
                Err(ReplicaError::Transaction(ErrorCode::TransactionalIdAuthorizationFailed))
            }
            None => Ok(records),
        }
    }
}
