//! The APIs and versions that a broker supports.
//!
//! Request dispatch and the ApiVersions response use the same table, so that they stay consistent.

use crate::messages::ApiVersionsResponse;
use crate::messages::api_versions::ApiVersion;
use crate::{ApiKey, Chunks, EncodeError, ErrorCode, encode_response};

/// An API that the broker serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Served {
    pub key: ApiKey,
    /// The lowest supported version.
    pub min: i16,
    /// The highest supported version.
    pub max: i16,
    /// The lowest version that ApiVersions advertises, which may be below `min`.
    pub advertised_min: i16,
}

impl Served {
    /// Whether the broker supports this version of the API.
    pub fn has(&self, version: i16) -> bool {
        (self.min..=self.max).contains(&version)
    }
}

const fn served(key: ApiKey, min: i16, max: i16) -> Served {
    Served { key, min, max, advertised_min: min }
}

/// The supported APIs and their versions, in ascending order of key.
pub const SERVED: &[Served] = &[
    // Advertise Produce 0 to 2, or librdkafka before 2.11 stops compressing (KAFKA-18659).
    Served { key: ApiKey::Produce, min: 3, max: 13, advertised_min: 0 },
    served(ApiKey::Fetch, 4, 18),
    served(ApiKey::ListOffsets, 1, 11),
    served(ApiKey::Metadata, 0, 13),
    served(ApiKey::OffsetCommit, 2, 10),
    served(ApiKey::OffsetFetch, 1, 10),
    served(ApiKey::FindCoordinator, 0, 6),
    served(ApiKey::JoinGroup, 0, 9),
    served(ApiKey::Heartbeat, 0, 4),
    served(ApiKey::LeaveGroup, 0, 5),
    served(ApiKey::SyncGroup, 0, 5),
    served(ApiKey::DescribeGroups, 0, 6),
    served(ApiKey::ListGroups, 0, 5),
    served(ApiKey::SaslHandshake, 0, 1),
    served(ApiKey::ApiVersions, 0, 4),
    served(ApiKey::CreateTopics, 2, 7),
    served(ApiKey::DeleteTopics, 1, 6),
    served(ApiKey::DeleteRecords, 0, 2),
    served(ApiKey::InitProducerId, 0, 5),
    served(ApiKey::OffsetForLeaderEpoch, 2, 4),
    served(ApiKey::AddPartitionsToTxn, 0, 5),
    served(ApiKey::AddOffsetsToTxn, 0, 4),
    served(ApiKey::EndTxn, 0, 5),
    served(ApiKey::WriteTxnMarkers, 1, 2),
    served(ApiKey::TxnOffsetCommit, 0, 5),
    served(ApiKey::DescribeAcls, 1, 3),
    served(ApiKey::CreateAcls, 1, 3),
    served(ApiKey::DeleteAcls, 1, 3),
    served(ApiKey::DescribeConfigs, 1, 4),
    served(ApiKey::AlterConfigs, 0, 2),
    served(ApiKey::AlterReplicaLogDirs, 1, 2),
    served(ApiKey::DescribeLogDirs, 1, 5),
    served(ApiKey::SaslAuthenticate, 0, 2),
    served(ApiKey::CreatePartitions, 0, 3),
    served(ApiKey::DeleteGroups, 0, 2),
    served(ApiKey::ElectLeaders, 0, 2),
    served(ApiKey::IncrementalAlterConfigs, 0, 1),
    served(ApiKey::AlterPartitionReassignments, 0, 1),
    served(ApiKey::ListPartitionReassignments, 0, 0),
    served(ApiKey::OffsetDelete, 0, 0),
    served(ApiKey::DescribeClientQuotas, 0, 1),
    served(ApiKey::AlterClientQuotas, 0, 1),
    served(ApiKey::DescribeUserScramCredentials, 0, 0),
    served(ApiKey::AlterUserScramCredentials, 0, 0),
    served(ApiKey::DescribeQuorum, 0, 2),
    served(ApiKey::UpdateFeatures, 0, 2),
    served(ApiKey::DescribeCluster, 0, 2),
    served(ApiKey::DescribeProducers, 0, 0),
    served(ApiKey::UnregisterBroker, 0, 0),
    served(ApiKey::DescribeTransactions, 0, 0),
    served(ApiKey::ListTransactions, 0, 2),
    served(ApiKey::ConsumerGroupHeartbeat, 0, 1),
    served(ApiKey::ConsumerGroupDescribe, 0, 1),
    served(ApiKey::ListConfigResources, 0, 1),
    served(ApiKey::DescribeTopicPartitions, 0, 0),
];

/// Returns the supported versions of an API from [`SERVED`], or `None` if the broker does not
/// support the API.
pub fn find_served(key: ApiKey) -> Option<&'static Served> {
    let row = SERVED.binary_search_by_key(&key, |served| served.key).ok()?;
    Some(&SERVED[row])
}

/// Builds the ApiVersions response with all supported APIs. The caller adds the features.
pub fn api_versions_response() -> ApiVersionsResponse {
    let api_keys = SERVED.iter().map(advertise).collect();
    ApiVersionsResponse { api_keys, ..Default::default() }
}

/// Encodes the response to an ApiVersions request of an unsupported version, whose body cannot be
/// read (KIP-511). It uses version 0, with UNSUPPORTED_VERSION and the versions of ApiVersions.
pub fn unsupported_api_versions(correlation_id: i32) -> Result<Chunks, EncodeError> {
    let response = ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys: find_served(ApiKey::ApiVersions).map(advertise).into_iter().collect(),
        ..Default::default()
    };
    encode_response(correlation_id, &response, 0)
}

fn advertise(served: &Served) -> ApiVersion {
    ApiVersion {
        api_key: served.key.code(),
        min_version: served.advertised_min,
        max_version: served.max,
    }
}
