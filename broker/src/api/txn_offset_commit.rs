//! TxnOffsetCommit: offsets that take effect when the producer's transaction commits.

use coordinator_state::BatchKind;
use group_state::{Reply, Request, wire};
use kafka::ErrorCode;
use kafka::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};

use super::RequestContext;
use super::groups::{expect_reply, resolve_topic};
use crate::transactions::ProducerToVerify;

/// The first version that supports TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 4;
/// From this version on, the request itself adds the offsets partition to the transaction
/// (KIP-890).
const ADDS_PARTITION_FROM: i16 = 5;

pub(super) async fn txn_offset_commit(
    context: RequestContext,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let (image, version) = (context.broker.image(), context.version);
    let mut commit = wire::convert_txn_offset_commit_request(&request, version, |name, id| {
        resolve_topic(&image, name, id).ok()
    });
    let has_offsets = commit.topics.iter().flat_map(|it| &it.partitions).any(|it| it.exists);
    let verified = if has_offsets {
        verify(&context, &request).await
    } else {
        Err(ErrorCode::UnknownTopicOrPartition)
    };
    match verified {
        Ok(batch) => {
            commit.batch = batch;
            let reply =
                context.broker.groups.call(&request.group_id, Request::CommitOffsets(commit)).await;
            wire::txn_commit_offsets_response(
                &expect_reply!(reply, Reply::CommitOffsets),
                version,
                |it| (it.partition, it.result.map_or_else(ErrorCode::from, |()| ErrorCode::None)),
            )
        }
        Err(code) => wire::txn_commit_offsets_response(&commit.topics, version, |it| {
            (it.partition, if it.exists { code } else { ErrorCode::UnknownTopicOrPartition })
        }),
    }
}

/// Verifies that the group's offsets partition is part of the transaction. Otherwise it would get
/// no commit or abort marker, and the offsets would stay pending forever.
async fn verify(
    context: &RequestContext,
    request: &TxnOffsetCommitRequest,
) -> Result<BatchKind, ErrorCode> {
    if request.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    let TxnOffsetCommitRequest { producer_id, producer_epoch, .. } = *request;
    let verification = ProducerToVerify {
        transactional_id: request.transactional_id.clone(),
        producer_id,
        producer_epoch,
        add: context.version >= ADDS_PARTITION_FROM,
        abortable: context.version >= ABORTABLE_FROM,
    };
    let guard = context
        .broker
        .transactions
        .verify_offsets_partition(&verification, &request.group_id)
        .await?;
    Ok(BatchKind::Transactional { producer_id, producer_epoch, guard })
}
