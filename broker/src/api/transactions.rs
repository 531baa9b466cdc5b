//! AddPartitionsToTxn, AddOffsetsToTxn and EndTxn: the requests that change a transaction.

use futures::StreamExt;
use kafka::ErrorCode;
use kafka::messages::add_partitions_to_txn::AddPartitionsToTxnTransaction;
use kafka::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse, EndTxnRequest, EndTxnResponse,
};
use metadata::OFFSETS_TOPIC;
use transaction_state::{Operation, ProducerIdAndEpoch, TransactionProtocol};

use super::RequestContext;
use crate::internal_topics;

/// The first version of AddPartitionsToTxn, AddOffsetsToTxn and EndTxn that supports
/// PRODUCER_FENCED.
const FENCED_VERSION: i16 = 2;
/// From this version on, AddPartitionsToTxn is sent only by brokers and batches several
/// transactions.
const BATCH_VERSION: i16 = 4;
/// From this version on, EndTxn bumps the producer epoch.
const EPOCH_BUMP_VERSION: i16 = 5;
/// How many transactions of one batched request are processed concurrently.
const CONCURRENT_ADDS: usize = 128;

pub(super) async fn add_partitions_to_txn(
    context: RequestContext,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let shards = &context.broker.transactions.shards;
    if context.version >= BATCH_VERSION {
        let adds = futures::stream::iter(request.transactions)
            .map(|it| shards.add_partitions(it, TransactionProtocol::EpochBump));
        let results_by_transaction = adds.buffered(CONCURRENT_ADDS).collect().await;
        return AddPartitionsToTxnResponse { results_by_transaction, ..Default::default() };
    }
    let transaction = AddPartitionsToTxnTransaction {
        transactional_id: request.v3_and_below_transactional_id,
        producer_id: request.v3_and_below_producer_id,
        producer_epoch: request.v3_and_below_producer_epoch,
        verify_only: false,
        topics: request.v3_and_below_topics,
    };
    let mut topics =
        shards.add_partitions(transaction, TransactionProtocol::Classic).await.topic_results;
    for partition in topics.iter_mut().flat_map(|it| &mut it.results_by_partition) {
        partition.partition_error_code =
            error_code_for_version(&context, Some(partition.partition_error_code.into()));
    }
    AddPartitionsToTxnResponse { results_by_topic_v3_and_below: topics, ..Default::default() }
}

pub(super) async fn add_offsets_to_txn(
    context: RequestContext,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let added = add_offsets(&context, request).await;
    AddOffsetsToTxnResponse {
        error_code: error_code_for_version(&context, added.err()),
        ..Default::default()
    }
}

async fn add_offsets(
    context: &RequestContext,
    request: AddOffsetsToTxnRequest,
) -> Result<ProducerIdAndEpoch, ErrorCode> {
    let broker = &context.broker;
    // Create `__consumer_offsets` if necessary. FindCoordinator normally creates it, but a producer
    // looks up the group coordinator only after AddOffsetsToTxn.
    internal_topics::ensure_exists(&broker.settings, &broker.membership, OFFSETS_TOPIC).await;
    let topic = broker
        .image()
        .topics
        .get(OFFSETS_TOPIC)
        .cloned()
        .ok_or(ErrorCode::CoordinatorNotAvailable)?;
    let add = Operation::Add {
        producer: ProducerIdAndEpoch { id: request.producer_id, epoch: request.producer_epoch },
        partitions: [(
            topic.name.clone(),
            group_state::partition_for(&request.group_id, topic.partitions),
        )]
        .into(),
        protocol: TransactionProtocol::Classic,
    };
    broker.transactions.shards.run_producer_operation(&request.transactional_id, add).await
}

pub(super) async fn end_txn(context: RequestContext, request: EndTxnRequest) -> EndTxnResponse {
    let end = Operation::End {
        producer: ProducerIdAndEpoch { id: request.producer_id, epoch: request.producer_epoch },
        commit: request.committed,
        protocol: if context.version >= EPOCH_BUMP_VERSION {
            TransactionProtocol::EpochBump
        } else {
            TransactionProtocol::Classic
        },
    };
    let ended = context
        .broker
        .transactions
        .shards
        .run_producer_operation(&request.transactional_id, end)
        .await;
    let next = ended.unwrap_or(ProducerIdAndEpoch::NONE);
    EndTxnResponse {
        error_code: error_code_for_version(&context, ended.err()),
        producer_id: next.id,
        producer_epoch: next.epoch,
        ..Default::default()
    }
}

fn error_code_for_version(context: &RequestContext, error: Option<ErrorCode>) -> i16 {
    match error.unwrap_or(ErrorCode::None) {
        ErrorCode::ProducerFenced if context.version < FENCED_VERSION => {
            ErrorCode::InvalidProducerEpoch.code()
        }
        code => code.code(),
    }
}
