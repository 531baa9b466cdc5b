//! Who may send what: one rule for each type of request, asked before its handler is called.
//!
//! So far everybody may do everything but act as a broker. A type without a rule cannot be served:
//! `Asked::accept` in `mod.rs` does not take it.

use kafka::messages::*;
use kafka::{ErrorCode, Request};

use super::Context;
use super::fetch::replica_of;

pub(super) trait Access: Request {
    /// The answer to a caller that may not ask for this; `None`: the handler answers.
    fn refuse(&self, _context: &Context) -> Option<Self::Response> {
        None
    }
}

impl Access for FetchRequest {
    /// A forged replica id could acknowledge what was never replicated.
    fn refuse(&self, context: &Context) -> Option<FetchResponse> {
        let (replica, _) = replica_of(self, context.version);
        let is_forged = replica >= 0 && context.caller.broker() != Some(replica);
        is_forged.then(|| FetchResponse {
            error_code: ErrorCode::ClusterAuthorizationFailed.code(),
            ..Default::default()
        })
    }
}

macro_rules! open_to_everybody {
    ($($request:ty)*) => { $(impl Access for $request {})* };
}

open_to_everybody! {
    AddOffsetsToTxnRequest
    AddPartitionsToTxnRequest
    ConsumerGroupDescribeRequest
    ConsumerGroupHeartbeatRequest
    DescribeTopicPartitionsRequest
    DescribeTransactionsRequest
    EndTxnRequest
    ListTransactionsRequest
    TxnOffsetCommitRequest
    WriteTxnMarkersRequest
    AlterConfigsRequest
    AlterPartitionReassignmentsRequest
    ApiVersionsRequest
    CreateAclsRequest
    CreatePartitionsRequest
    CreateTopicsRequest
    DeleteAclsRequest
    DeleteGroupsRequest
    DeleteRecordsRequest
    DeleteTopicsRequest
    DescribeAclsRequest
    DescribeClusterRequest
    DescribeConfigsRequest
    DescribeGroupsRequest
    DescribeLogDirsRequest
    DescribeProducersRequest
    DescribeQuorumRequest
    ElectLeadersRequest
    FindCoordinatorRequest
    HeartbeatRequest
    IncrementalAlterConfigsRequest
    InitProducerIdRequest
    JoinGroupRequest
    LeaveGroupRequest
    ListConfigResourcesRequest
    ListGroupsRequest
    ListOffsetsRequest
    ListPartitionReassignmentsRequest
    MetadataRequest
    OffsetCommitRequest
    OffsetDeleteRequest
    OffsetFetchRequest
    OffsetForLeaderEpochRequest
    ProduceRequest
    SaslAuthenticateRequest
    SaslHandshakeRequest
    strays::StraysRequest
    SyncGroupRequest
    UnregisterBrokerRequest
    UpdateFeaturesRequest
}
