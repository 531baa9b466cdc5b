//! The authorization rules for requests that concern the cluster as a whole.

use std::collections::BTreeSet;

use kafka::backup::BackupRequest;
use kafka::event_history::{EventHistoryRequest, EventHistoryResponse};
use kafka::events::{EventsRequest, EventsResponse};
use kafka::messages::*;
use mirror_protocol::{Failure, MirrorRequest, MirrorResponse};
use security::Operation::{Alter, AlterConfigs, Describe, DescribeConfigs};
use strays::{StraysRequest, StraysResponse};
use tier_protocol::{TierRequest, TierResponse};

use super::{
    Authorize, AuthorizeResult, RequestAuthorizer, allow_or_deny_request, error_message,
    filter_response, map_to_vec, requires,
};

requires!(DescribeAclsRequest, |_, gate| gate.check_cluster(Describe), error_message);
requires!(DescribeLogDirsRequest, |_, gate| gate.check_cluster(Describe));
requires!(DescribeQuorumRequest, |_, gate| gate.check_cluster(Describe), error_message);
requires!(ListConfigResourcesRequest, |_, gate| gate.check_cluster(DescribeConfigs));
requires!(ListPartitionReassignmentsRequest, |_, gate| gate.check_cluster(Describe), error_message);
requires!(UnregisterBrokerRequest, |_, gate| gate.check_cluster(Alter), error_message);
requires!(UpdateFeaturesRequest, |_, gate| gate.check_cluster(Alter), error_message);
// No ACL grants this API. Its handler serves only brokers.
requires!(BackupRequest, |_, _gate| Ok(()));
requires!(ApiVersionsRequest, |_, _gate| Ok(()));
requires!(SaslAuthenticateRequest, |_, _gate| Ok(()));
requires!(SaslHandshakeRequest, |_, _gate| Ok(()));

impl Authorize for DescribeClusterRequest {
    fn authorize(&mut self, _: &RequestAuthorizer) -> AuthorizeResult<DescribeClusterResponse> {
        let include_operations = self.include_cluster_authorized_operations;
        filter_response(move |response: &mut DescribeClusterResponse, gate| {
            if include_operations && response.error_code == 0 {
                response.cluster_authorized_operations = gate.authorized_cluster_operations();
            }
        })
    }
}

impl Authorize for CreateAclsRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<CreateAclsResponse> {
        allow_or_deny_request(gate.check_cluster(Alter), |error| CreateAclsResponse {
            results: map_to_vec(&self.creations, |_| create_acls::AclCreationResult {
                error_code: error.code(),
                error_message: error_message(error),
            }),
            ..Default::default()
        })
    }
}

impl Authorize for DeleteAclsRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<DeleteAclsResponse> {
        allow_or_deny_request(gate.check_cluster(Alter), |error| DeleteAclsResponse {
            filter_results: map_to_vec(&self.filters, |_| delete_acls::DeleteAclsFilterResult {
                error_code: error.code(),
                error_message: error_message(error),
                matching_acls: Vec::new(),
            }),
            ..Default::default()
        })
    }
}

impl Authorize for DescribeClientQuotasRequest {
    fn authorize(
        &mut self,
        gate: &RequestAuthorizer,
    ) -> AuthorizeResult<DescribeClientQuotasResponse> {
        allow_or_deny_request(gate.check_cluster(DescribeConfigs), |error| {
            DescribeClientQuotasResponse {
                error_code: error.code(),
                error_message: error_message(error),
                entries: None,
                ..Default::default()
            }
        })
    }
}

impl Authorize for AlterClientQuotasRequest {
    fn authorize(
        &mut self,
        gate: &RequestAuthorizer,
    ) -> AuthorizeResult<AlterClientQuotasResponse> {
        allow_or_deny_request(gate.check_cluster(AlterConfigs), |error| AlterClientQuotasResponse {
            entries: map_to_vec(&self.entries, |it| {
                crate::api::client_quotas::alteration_result(it, Err(error.into()))
            }),
            ..Default::default()
        })
    }
}

impl Authorize for DescribeUserScramCredentialsRequest {
    fn authorize(
        &mut self,
        gate: &RequestAuthorizer,
    ) -> AuthorizeResult<DescribeUserScramCredentialsResponse> {
        use describe_user_scram_credentials::DescribeUserScramCredentialsResult as UserResult;
        allow_or_deny_request(gate.check_cluster(Describe), |error| {
            DescribeUserScramCredentialsResponse {
                error_code: error.code(),
                error_message: error_message(error),
                results: map_to_vec(self.users.as_deref().unwrap_or_default(), |_| UserResult {
                    error_code: error.code(),
                    error_message: error_message(error),
                    ..Default::default()
                }),
                ..Default::default()
            }
        })
    }
}

impl Authorize for AlterUserScramCredentialsRequest {
    fn authorize(
        &mut self,
        gate: &RequestAuthorizer,
    ) -> AuthorizeResult<AlterUserScramCredentialsResponse> {
        use alter_user_scram_credentials::AlterUserScramCredentialsResult as UserResult;
        allow_or_deny_request(gate.check_cluster(Alter), |error| {
            let mut users: BTreeSet<_> = self.deletions.iter().map(|it| it.name.clone()).collect();
            users.extend(self.upsertions.iter().map(|it| it.name.clone()));
            let denial = |user| UserResult {
                user,
                error_code: error.code(),
                error_message: error_message(error),
            };
            AlterUserScramCredentialsResponse {
                results: users.into_iter().map(denial).collect(),
                ..Default::default()
            }
        })
    }
}

impl Authorize for ElectLeadersRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<ElectLeadersResponse> {
        let topics = self.topic_partitions.as_deref().unwrap_or_default();
        allow_or_deny_request(gate.check_cluster(Alter), |error| ElectLeadersResponse {
            error_code: if gate.context.version >= 1 { error.code() } else { 0 },
            replica_election_results: map_to_vec(topics, |topic| {
                elect_leaders::ReplicaElectionResult {
                    topic: topic.topic.clone(),
                    partition_result: map_to_vec(&topic.partitions, |it| {
                        elect_leaders::PartitionResult {
                            partition_id: *it,
                            error_code: error.code(),
                            error_message: error_message(error),
                        }
                    }),
                }
            }),
            ..Default::default()
        })
    }
}

impl Authorize for AlterPartitionReassignmentsRequest {
    fn authorize(
        &mut self,
        gate: &RequestAuthorizer,
    ) -> AuthorizeResult<AlterPartitionReassignmentsResponse> {
        use alter_partition_reassignments::{
            ReassignablePartitionResponse, ReassignableTopicResponse,
        };
        allow_or_deny_request(gate.check_cluster(Alter), |error| {
            AlterPartitionReassignmentsResponse {
                error_code: error.code(),
                error_message: error_message(error),
                responses: map_to_vec(&self.topics, |topic| ReassignableTopicResponse {
                    name: topic.name.clone(),
                    partitions: map_to_vec(&topic.partitions, |it| ReassignablePartitionResponse {
                        partition_index: it.partition_index,
                        error_code: error.code(),
                        error_message: error_message(error),
                    }),
                }),
                ..Default::default()
            }
        })
    }
}

impl Authorize for AlterReplicaLogDirsRequest {
    fn authorize(
        &mut self,
        gate: &RequestAuthorizer,
    ) -> AuthorizeResult<AlterReplicaLogDirsResponse> {
        allow_or_deny_request(gate.check_cluster(Alter), |error| {
            crate::api::alter_replica_log_dirs::build_response(self, |_, _, _| error)
        })
    }
}

impl Authorize for StraysRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<StraysResponse> {
        let operation = if matches!(self, Self::List | Self::Status) { Describe } else { Alter };
        allow_or_deny_request(gate.check_cluster(operation), |error| StraysResponse {
            error: Some(format!(
                "this requires the {operation} permission on the cluster ({error})"
            )),
            ..StraysResponse::default()
        })
    }
}

impl Authorize for TierRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<TierResponse> {
        // The others read the whole bucket, or change it.
        let operation = if *self == Self::Status { Describe } else { Alter };
        allow_or_deny_request(gate.check_cluster(operation), |error| TierResponse::Failed {
            error_code: error.code(),
            message: format!("this requires the {operation} permission on the cluster ({error})"),
        })
    }
}

impl Authorize for MirrorRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<MirrorResponse> {
        let operation = match self {
            Self::List { .. } | Self::ListFormer(_) | Self::Inspect(_) => Describe,
            Self::Create(_)
            | Self::CreateReplicated(..)
            | Self::Change(_)
            | Self::Append(_)
            | Self::Truncate(_) => Alter,
        };
        allow_or_deny_request(gate.check_cluster(operation), |error| {
            let reason =
                format!("this requires the {operation} permission on the cluster ({error})");
            MirrorResponse::Failed(Failure::new(error, reason))
        })
    }
}

impl Authorize for EventHistoryRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<EventHistoryResponse> {
        gate.check_cluster(Describe).map_err(crate::api::event_history::error_response)?;
        filter_response(|response: &mut EventHistoryResponse, gate| {
            let is_visible = |topic: &str| gate.can_describe(security::ResourceType::Topic, topic);
            crate::api::event_history::hide_topics(response, is_visible);
        })
    }
}

// As in Kafka, any client may push its metrics.
requires!(GetTelemetrySubscriptionsRequest, |_, _gate| Ok(()));
requires!(PushTelemetryRequest, |_, _gate| Ok(()));
requires!(kafka::client_metrics::ClientMetricsRequest, |_, gate| gate.check_cluster(Describe));

impl Authorize for EventsRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<EventsResponse> {
        allow_or_deny_request(gate.check_cluster(Describe), crate::api::events::error_response)
    }
}
