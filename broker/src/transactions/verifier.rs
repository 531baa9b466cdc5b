//! Verifies with the transaction coordinator that a partition is part of a transaction, before the
//! transaction's first batch is appended to it. Otherwise the batch might never get a marker
//! (KIP-890).

use std::slice;
use std::sync::Arc;
use std::time::Duration;

use kafka::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnResult,
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka::{ErrorCode, Str};
use metadata::{BrokerId, ClusterImage, OFFSETS_TOPIC, TopicPartition};
use partition_log::TransactionalBatchInfo;
use telemetry::Counter;
use transaction_state::TransactionProtocol;

use super::shards::TransactionCoordinator;
use super::state_topic::state_partition;
use crate::clock::now_ms;
use crate::control::ImagePublisher;
use crate::peer::PeerOptions;
use crate::peer_channel::{BatchedRequest, BatchingPeerClient};
use crate::replica::{Partition, ReplicaManager};

const TIMEOUT: Duration = Duration::from_secs(6);
/// The placeholder verification guard for a transaction that is already open in the log. It equals
/// no real guard.
const NO_GUARD: u64 = u64::MAX;

impl BatchedRequest for AddPartitionsToTxnRequest {
    type Item = AddPartitionsToTxnTransaction;
    type Result = AddPartitionsToTxnResult;
    const VERSION: i16 = 5;
    /// The number of connections per coordinator. There are several because a batched request
    /// blocks its connection until its slowest transaction is done.
    const CONNECTIONS: usize = 3;

    fn from_items(transactions: Vec<AddPartitionsToTxnTransaction>) -> Vec<Self> {
        vec![Self { transactions, ..Default::default() }]
    }

    fn results(response: AddPartitionsToTxnResponse) -> Vec<AddPartitionsToTxnResult> {
        response.results_by_transaction
    }
}

/// The transactional producer whose write is verified.
#[derive(Clone, Debug)]
pub struct ProducerToVerify {
    pub transactional_id: Str,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// Whether to add the partitions to the transaction (KIP-890), instead of only verifying them.
    pub add: bool,
    /// Whether the client supports TRANSACTION_ABORTABLE.
    pub abortable: bool,
}

pub struct Verifier {
    me: BrokerId,
    images: ImagePublisher,
    replicas: Arc<ReplicaManager>,
    shards: Arc<TransactionCoordinator>,
    channel: BatchingPeerClient<AddPartitionsToTxnRequest>,
    /// The number of partitions that failed verification.
    pub failures: Counter,
}

impl Verifier {
    pub(super) fn new(
        peer: PeerOptions,
        images: ImagePublisher,
        replicas: Arc<ReplicaManager>,
        shards: Arc<TransactionCoordinator>,
    ) -> Self {
        let (me, channel) = (peer.me, BatchingPeerClient::new(peer, images.clone()));
        Self { me, images, replicas, shards, channel, failures: Counter::default() }
    }

    /// Asks the coordinator whether each partition is in the transaction, and returns the results
    /// in order. The caller must first obtain each log's verification guard (KIP-890).
    pub(super) async fn verify(
        &self,
        verification: &ProducerToVerify,
        partitions: &[TopicPartition],
    ) -> Vec<ErrorCode> {
        let mut codes = self
            .query_coordinator(verification, partitions)
            .await
            .unwrap_or_else(|code| vec![code; partitions.len()]);
        codes.resize(partitions.len(), ErrorCode::NetworkException);
        for code in codes.iter_mut().filter(|code| **code != ErrorCode::None) {
            self.failures.increment();
            *code = match *code {
                ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
                ErrorCode::TransactionAbortable if !verification.abortable => {
                    ErrorCode::InvalidTxnState
                }
                // Return a retriable error: the coordinator's metadata temporarily differs from
                // this broker's.
                ErrorCode::UnknownTopicOrPartition | ErrorCode::OperationNotAttempted => {
                    ErrorCode::CoordinatorNotAvailable
                }
                code => code,
            };
        }
        codes
    }

    /// Verifies that a group's `__consumer_offsets` partition is in the transaction, and returns
    /// the verification guard (KIP-890) for the append.
    pub(super) async fn verify_offsets_partition(
        &self,
        verification: &ProducerToVerify,
        group_id: &str,
    ) -> Result<u64, ErrorCode> {
        let image = self.images.load();
        let topic = image.topics.get(OFFSETS_TOPIC).ok_or(ErrorCode::NotCoordinator)?;
        let partition =
            self.replicas.find(topic.id, group_state::partition_for(group_id, topic.partitions));
        let partition = partition.map_err(|_| ErrorCode::NotCoordinator)?;
        let write = TransactionalBatchInfo {
            producer_id: verification.producer_id,
            producer_epoch: verification.producer_epoch,
            base_sequence: -1,
            bumps_epoch: verification.add,
        };
        let guard = partition.start_verification(&write, now_ms()).map_err(|error| {
            if error.is_misdirected() || error.is_storage() {
                ErrorCode::NotCoordinator
            } else {
                error.code()
            }
        })?;
        let Some(guard) = guard else { return Ok(NO_GUARD) };
        match self.verify(verification, slice::from_ref(&partition.id)).await[0] {
            ErrorCode::None => Ok(guard.0),
            // Older clients treat a network error in this response as fatal.
            ErrorCode::NetworkException => Err(ErrorCode::CoordinatorLoadInProgress),
            code => Err(code),
        }
    }

    async fn query_coordinator(
        &self,
        verification: &ProducerToVerify,
        partitions: &[TopicPartition],
    ) -> Result<Vec<ErrorCode>, ErrorCode> {
        let image = self.images.load();
        if verification.transactional_id.len() > i16::MAX as usize {
            return Err(ErrorCode::InvalidRequest);
        }
        let state = state_partition(&image, &verification.transactional_id)
            .ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let coordinator = state.leader.ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let request = add_partitions_request(verification, partitions);
        let result = if coordinator == self.me {
            self.shards.add_partitions(request, TransactionProtocol::EpochBump).await
        } else {
            let call = self.channel.call(coordinator, slice::from_ref(&state.id), request);
            tokio::time::timeout(TIMEOUT, call)
                .await
                .ok()
                .flatten()
                .ok_or(ErrorCode::NetworkException)?
        };
        // Detect a stale coordinator: the partition has a marker with a newer coordinator epoch. A
        // stale coordinator may confirm a transaction that has already ended. The log would then
        // accept the batch, because the classic protocol does not bump the producer epoch per
        // transaction.
        let is_replaced = |id| {
            !verification.add
                && self.last_marker_coordinator_epoch(&image, id, verification.producer_id)
                    > Some(state.leader_epoch)
        };
        let results = result.topic_results.iter().flat_map(|it| &it.results_by_partition);
        let codes = results.zip(partitions).map(|(it, id)| {
            match ErrorCode::from(it.partition_error_code) {
                ErrorCode::None if is_replaced(id) => ErrorCode::NotCoordinator,
                code => code,
            }
        });
        Ok(codes.collect())
    }

    /// The coordinator epoch of the producer's last marker in a partition.
    fn last_marker_coordinator_epoch(
        &self,
        image: &ClusterImage,
        id: &TopicPartition,
        producer_id: i64,
    ) -> Option<i32> {
        let partition: Arc<Partition> =
            self.replicas.find(image.topics.get(&id.topic)?.id, id.partition).ok()?;
        partition.read_log(|log, _| Some(log.producer(producer_id)?.coordinator_epoch))?
    }
}

fn add_partitions_request(
    verification: &ProducerToVerify,
    partitions: &[TopicPartition],
) -> AddPartitionsToTxnTransaction {
    let topics =
        partitions.chunk_by(|a, b| a.topic == b.topic).map(|ids| AddPartitionsToTxnTopic {
            name: (&*ids[0].topic).into(),
            partitions: ids.iter().map(|id| id.partition).collect(),
        });
    AddPartitionsToTxnTransaction {
        transactional_id: verification.transactional_id.clone(),
        producer_id: verification.producer_id,
        producer_epoch: verification.producer_epoch,
        verify_only: !verification.add,
        topics: topics.collect(),
    }
}
