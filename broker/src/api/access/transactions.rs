//! The authorization rules for producer id and transaction requests.

use kafka::ErrorCode;
use kafka::messages::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka::messages::write_txn_markers::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka::messages::*;
use security::Operation::{
    Alter, ClusterAction, Describe, IdempotentWrite, Read, TwoPhaseCommit, Write,
};
use security::ResourceType::{Topic, TransactionalId};

use super::{
    Authorize, AuthorizeResult, RequestAuthorizer, allow_or_deny_request, filter_response,
    map_to_vec, remove_denied, requires,
};

requires!(EndTxnRequest, |it, gate| gate.check_transactional_id(Write, &it.transactional_id));
requires!(AddOffsetsToTxnRequest, |it, gate| {
    gate.check_transactional_id(Write, &it.transactional_id)
        .and_then(|()| gate.check_group(Read, &it.group_id))
});

impl Authorize for InitProducerIdRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<InitProducerIdResponse> {
        let RequestAuthorizer { context, image } = gate;
        let may_write = || {
            context
                .authorizer()
                .is_some_and(|it| it.may_write_some_topic(&image.acls, context.client()))
        };
        let check = match &self.transactional_id {
            Some(id) if self.enable2_pc => gate
                .check_transactional_id(Write, id)
                .and_then(|()| gate.check_transactional_id(TwoPhaseCommit, id)),
            Some(id) => gate.check_transactional_id(Write, id),
            None if may_write() => Ok(()),
            None => gate.check_cluster(IdempotentWrite),
        };
        allow_or_deny_request(check, |error| InitProducerIdResponse {
            error_code: error.code(),
            producer_epoch: -1,
            ..Default::default()
        })
    }
}

impl Authorize for AddPartitionsToTxnRequest {
    fn authorize(
        &mut self,
        gate: &RequestAuthorizer,
    ) -> AuthorizeResult<AddPartitionsToTxnResponse> {
        if gate.context.version >= 4 {
            return allow_or_deny_request(gate.check_cluster(ClusterAction), |error| {
                AddPartitionsToTxnResponse { error_code: error.code(), ..Default::default() }
            });
        }
        let transaction = gate.check_transactional_id(Write, &self.v3_and_below_transactional_id);
        let topics = &self.v3_and_below_topics;
        let checks = map_to_vec(topics, |topic| {
            transaction.and_then(|()| gate.check_topic(Write, &topic.name))
        });
        if transaction.is_ok() && checks.iter().all(Result::is_ok) {
            return Ok(None);
        }
        // The request is atomic: one denial fails all partitions.
        let results = topics.iter().zip(checks).map(|(topic, check)| {
            let count = gate.image.topics.get(&*topic.name).map_or(0, |it| it.partitions);
            let results_by_partition = map_to_vec(&topic.partitions, |index| {
                let error = match check {
                    Err(error) => error,
                    Ok(()) if (0..count).contains(index) => ErrorCode::OperationNotAttempted,
                    Ok(()) => ErrorCode::UnknownTopicOrPartition,
                };
                AddPartitionsToTxnPartitionResult {
                    partition_index: *index,
                    partition_error_code: error.code(),
                }
            });
            AddPartitionsToTxnTopicResult { name: topic.name.clone(), results_by_partition }
        });
        Err(AddPartitionsToTxnResponse {
            results_by_topic_v3_and_below: results.collect(),
            ..Default::default()
        })
    }
}

impl Authorize for WriteTxnMarkersRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<WriteTxnMarkersResponse> {
        if gate.has_cluster_permission(Alter) {
            return Ok(None);
        }
        allow_or_deny_request(gate.check_cluster(ClusterAction), |error| {
            let denial = |index: &i32| WritableTxnMarkerPartitionResult {
                partition_index: *index,
                error_code: error.code(),
            };
            let markers = map_to_vec(&self.markers, |marker| WritableTxnMarkerResult {
                producer_id: marker.producer_id,
                topics: map_to_vec(&marker.topics, |topic| WritableTxnMarkerTopicResult {
                    name: topic.name.clone(),
                    partitions: map_to_vec(&topic.partition_indexes, denial),
                }),
            });
            WriteTxnMarkersResponse { markers }
        })
    }
}

impl Authorize for DescribeTransactionsRequest {
    fn authorize(
        &mut self,
        gate: &RequestAuthorizer,
    ) -> AuthorizeResult<DescribeTransactionsResponse> {
        let denied = remove_denied(
            &mut self.transactional_ids,
            |id| gate.check_transactional_id(Describe, id),
            |id, error| describe_transactions::TransactionState {
                transactional_id: id.clone(),
                error_code: error.code(),
                ..Default::default()
            },
        );
        filter_response(|response: &mut DescribeTransactionsResponse, gate| {
            for state in &mut response.transaction_states {
                state.topics.retain(|it| gate.can_describe(Topic, &it.topic));
            }
            response.transaction_states.extend(denied);
        })
    }
}

impl Authorize for ListTransactionsRequest {
    fn authorize(&mut self, _: &RequestAuthorizer) -> AuthorizeResult<ListTransactionsResponse> {
        filter_response(|response: &mut ListTransactionsResponse, gate| {
            response
                .transaction_states
                .retain(|it| gate.can_describe(TransactionalId, &it.transactional_id));
        })
    }
}
