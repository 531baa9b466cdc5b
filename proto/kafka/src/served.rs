//! The APIs and versions that a broker supports.
//!
//! Request dispatch and the ApiVersions response use the same table, so that they stay consistent.

use crate::messages::ApiVersionsResponse;
use crate::messages::api_versions::ApiVersion;
use crate::{ApiKey, Chunks, EncodeError, ErrorCode, encode_response};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SupportedApi {
    pub key: ApiKey,
    /// The lowest supported version.
    pub min: i16,
    /// The highest supported version.
    pub max: i16,
    /// The lowest version that ApiVersions advertises, which may be below `min`.
    pub advertised_min: i16,
}

impl SupportedApi {
    pub fn supports_version(&self, version: i16) -> bool {
        (self.min..=self.max).contains(&version)
    }
}

const fn supported_api(key: ApiKey, min: i16, max: i16) -> SupportedApi {
    SupportedApi { key, min, max, advertised_min: min }
}

/// The supported APIs and their versions, in ascending order of key.
pub const SERVED: &[SupportedApi] = &[
    // Advertise Produce 0 to 2, or librdkafka before 2.11 stops compressing (KAFKA-18659).
    SupportedApi { key: ApiKey::Produce, min: 3, max: 13, advertised_min: 0 },
    supported_api(ApiKey::Fetch, 4, 18),
    supported_api(ApiKey::ListOffsets, 1, 11),
    supported_api(ApiKey::Metadata, 0, 13),
    supported_api(ApiKey::OffsetCommit, 2, 10),
    supported_api(ApiKey::OffsetFetch, 1, 10),
    supported_api(ApiKey::FindCoordinator, 0, 6),
    supported_api(ApiKey::JoinGroup, 0, 9),
    supported_api(ApiKey::Heartbeat, 0, 4),
    supported_api(ApiKey::LeaveGroup, 0, 5),
    supported_api(ApiKey::SyncGroup, 0, 5),
    supported_api(ApiKey::DescribeGroups, 0, 6),
    supported_api(ApiKey::ListGroups, 0, 5),
    supported_api(ApiKey::SaslHandshake, 0, 1),
    supported_api(ApiKey::ApiVersions, 0, 5),
    supported_api(ApiKey::CreateTopics, 2, 7),
    supported_api(ApiKey::DeleteTopics, 1, 6),
    supported_api(ApiKey::DeleteRecords, 0, 2),
    supported_api(ApiKey::InitProducerId, 0, 5),
    supported_api(ApiKey::OffsetForLeaderEpoch, 2, 4),
    supported_api(ApiKey::AddPartitionsToTxn, 0, 5),
    supported_api(ApiKey::AddOffsetsToTxn, 0, 4),
    supported_api(ApiKey::EndTxn, 0, 5),
    supported_api(ApiKey::WriteTxnMarkers, 1, 2),
    supported_api(ApiKey::TxnOffsetCommit, 0, 6),
    supported_api(ApiKey::DescribeAcls, 1, 3),
    supported_api(ApiKey::CreateAcls, 1, 3),
    supported_api(ApiKey::DeleteAcls, 1, 3),
    supported_api(ApiKey::DescribeConfigs, 1, 4),
    supported_api(ApiKey::AlterConfigs, 0, 2),
    supported_api(ApiKey::AlterReplicaLogDirs, 1, 2),
    supported_api(ApiKey::DescribeLogDirs, 1, 5),
    supported_api(ApiKey::SaslAuthenticate, 0, 2),
    supported_api(ApiKey::CreatePartitions, 0, 3),
    supported_api(ApiKey::DeleteGroups, 0, 3),
    supported_api(ApiKey::ElectLeaders, 0, 2),
    supported_api(ApiKey::IncrementalAlterConfigs, 0, 1),
    supported_api(ApiKey::AlterPartitionReassignments, 0, 1),
    supported_api(ApiKey::ListPartitionReassignments, 0, 0),
    supported_api(ApiKey::OffsetDelete, 0, 0),
    supported_api(ApiKey::DescribeClientQuotas, 0, 1),
    supported_api(ApiKey::AlterClientQuotas, 0, 1),
    supported_api(ApiKey::DescribeUserScramCredentials, 0, 0),
    supported_api(ApiKey::AlterUserScramCredentials, 0, 0),
    supported_api(ApiKey::DescribeQuorum, 0, 2),
    supported_api(ApiKey::UpdateFeatures, 0, 2),
    supported_api(ApiKey::DescribeCluster, 0, 2),
    supported_api(ApiKey::DescribeProducers, 0, 0),
    supported_api(ApiKey::UnregisterBroker, 0, 0),
    supported_api(ApiKey::DescribeTransactions, 0, 0),
    supported_api(ApiKey::ListTransactions, 0, 2),
    supported_api(ApiKey::ConsumerGroupHeartbeat, 0, 1),
    supported_api(ApiKey::ConsumerGroupDescribe, 0, 1),
    supported_api(ApiKey::GetTelemetrySubscriptions, 0, 0),
    supported_api(ApiKey::PushTelemetry, 0, 0),
    supported_api(ApiKey::ListConfigResources, 0, 1),
    supported_api(ApiKey::DescribeTopicPartitions, 0, 0),
    supported_api(ApiKey::ShareGroupHeartbeat, 1, 1),
    supported_api(ApiKey::ShareGroupDescribe, 1, 1),
    supported_api(ApiKey::ShareFetch, 1, 2),
    supported_api(ApiKey::ShareAcknowledge, 1, 2),
    supported_api(ApiKey::InitializeShareGroupState, 0, 0),
    supported_api(ApiKey::ReadShareGroupState, 0, 0),
    supported_api(ApiKey::WriteShareGroupState, 0, 1),
    supported_api(ApiKey::DeleteShareGroupState, 0, 0),
    supported_api(ApiKey::ReadShareGroupStateSummary, 0, 1),
    supported_api(ApiKey::StreamsGroupHeartbeat, 0, 1),
    supported_api(ApiKey::StreamsGroupDescribe, 0, 1),
    supported_api(ApiKey::DescribeShareGroupOffsets, 0, 1),
    supported_api(ApiKey::AlterShareGroupOffsets, 0, 0),
    supported_api(ApiKey::DeleteShareGroupOffsets, 0, 0),
];

/// Returns the supported versions of an API from [`SERVED`], or `None` if the broker does not
/// support the API.
pub fn find_supported_api(key: ApiKey) -> Option<&'static SupportedApi> {
    let row = SERVED.binary_search_by_key(&key, |served| served.key).ok()?;
    Some(&SERVED[row])
}

/// Builds the ApiVersions response with all supported APIs. The caller adds the features.
pub fn api_versions_response() -> ApiVersionsResponse {
    let api_keys = SERVED.iter().map(advertised_versions).collect();
    ApiVersionsResponse { api_keys, ..Default::default() }
}

/// Encodes the response to an ApiVersions request of an unsupported version, whose body cannot be
/// read (KIP-511). It uses version 0, with UNSUPPORTED_VERSION and the versions of ApiVersions.
pub fn encode_api_versions_fallback(correlation_id: i32) -> Result<Chunks, EncodeError> {
    let response = ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys: find_supported_api(ApiKey::ApiVersions)
            .map(advertised_versions)
            .into_iter()
            .collect(),
        ..Default::default()
    };
    encode_response(correlation_id, &response, 0)
}

fn advertised_versions(served: &SupportedApi) -> ApiVersion {
    ApiVersion {
        api_key: served.key.code(),
        min_version: served.advertised_min,
        max_version: served.max,
    }
}
