//! DescribeTransactions and ListTransactions (KIP-664).

use std::collections::BTreeSet;

use kafka::messages::describe_transactions::{TopicData, TransactionState as Described};
use kafka::messages::list_transactions::TransactionState as ListedState;
use kafka::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ListTransactionsRequest,
    ListTransactionsResponse,
};
use kafka::{ErrorCode, Str};
use transaction_state::{Filter, IdPattern, ListedTransaction, TransactionMetadata, by_topic};

use super::RequestContext;

/// The limit on partitions in the descriptions of repeated transactional ids. Further repetitions
/// get INVALID_REQUEST, because they would multiply the size of the response.
const REPEATED_PARTITIONS_MAX: usize = 100_000;
const PATTERN_BYTES_MAX: usize = i16::MAX as usize;

pub(super) async fn describe_transactions(
    context: RequestContext,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let mut transaction_states = Vec::new();
    let (mut seen, mut repeated_partitions) = (BTreeSet::new(), 0);
    for transactional_id in request.transactional_ids {
        let is_repeated = !seen.insert(transactional_id.clone());
        let found = match is_repeated && repeated_partitions > REPEATED_PARTITIONS_MAX {
            true => Err(ErrorCode::InvalidRequest),
            false => context.broker.transactions.shards.describe(&transactional_id).await,
        };
        transaction_states.push(match found {
            Ok(metadata) => {
                repeated_partitions += if is_repeated { metadata.partitions.len() } else { 0 };
                describe_transaction(transactional_id, &metadata)
            }
            Err(code) => {
                Described { transactional_id, error_code: code.code(), ..Default::default() }
            }
        });
    }
    DescribeTransactionsResponse { transaction_states, ..Default::default() }
}

fn describe_transaction(transactional_id: Str, metadata: &TransactionMetadata) -> Described {
    let topics = by_topic(&metadata.partitions)
        .map(|(topic, partitions)| TopicData { topic: topic.into(), partitions });
    Described {
        error_code: ErrorCode::None.code(),
        transactional_id,
        transaction_state: Str::from_static(metadata.state.name()),
        transaction_timeout_ms: metadata.timeout_ms,
        transaction_start_time_ms: metadata.start_ms,
        producer_id: metadata.producer.id,
        producer_epoch: metadata.producer.epoch,
        topics: topics.collect(),
    }
}

pub(super) async fn list_transactions(
    context: RequestContext,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let (filter, unknown_state_filters) = Filter::new(&request);
    let state = |listed: ListedTransaction| ListedState {
        transactional_id: (&*listed.transactional_id).into(),
        producer_id: listed.producer_id,
        transaction_state: Str::from_static(listed.state.name()),
    };
    match list(&context, filter, request.transactional_id_pattern.unwrap_or_default()).await {
        Ok(listed) => ListTransactionsResponse {
            unknown_state_filters,
            transaction_states: listed.into_iter().map(state).collect(),
            ..Default::default()
        },
        Err(code) => ListTransactionsResponse { error_code: code.code(), ..Default::default() },
    }
}

async fn list(
    context: &RequestContext,
    filter: Filter,
    pattern: Str,
) -> Result<Vec<ListedTransaction>, ErrorCode> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(ErrorCode::InvalidRegularExpression);
    }
    let mut listed = context.broker.transactions.shards.list(filter).await?;
    if pattern.is_empty() {
        return Ok(listed);
    }
    let matching = crate::blocking::run(move || {
        let pattern = IdPattern::new(&pattern)?;
        listed.retain(|it| pattern.matches(&it.transactional_id));
        Ok(listed)
    });
    matching.await.unwrap_or(Err(ErrorCode::UnknownServerError))
}
