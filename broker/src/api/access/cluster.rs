//! The authorization rules for requests that concern the cluster as a whole.

use std::collections::BTreeSet;

use kafka::events::{EventsRequest, EventsResponse};
use kafka::messages::*;
use security::Operation::{Alter, AlterConfigs, Describe, DescribeConfigs};
use strays::{StraysRequest, StraysResponse};

use super::{Access, Gate, Verdict, amend, map, message, require, requires};

requires!(DescribeAclsRequest, |_, gate| gate.cluster(Describe), error_message);
requires!(DescribeLogDirsRequest, |_, gate| gate.cluster(Describe));
requires!(DescribeQuorumRequest, |_, gate| gate.cluster(Describe), error_message);
requires!(ListConfigResourcesRequest, |_, gate| gate.cluster(DescribeConfigs));
requires!(ListPartitionReassignmentsRequest, |_, gate| gate.cluster(Describe), error_message);
requires!(UnregisterBrokerRequest, |_, gate| gate.cluster(Alter), error_message);
requires!(UpdateFeaturesRequest, |_, gate| gate.cluster(Alter), error_message);
requires!(ApiVersionsRequest, |_, _gate| Ok(()));
requires!(SaslAuthenticateRequest, |_, _gate| Ok(()));
requires!(SaslHandshakeRequest, |_, _gate| Ok(()));

impl Access for DescribeClusterRequest {
    fn authorize(&mut self, _: &Gate) -> Verdict<DescribeClusterResponse> {
        let include_operations = self.include_cluster_authorized_operations;
        amend(move |response: &mut DescribeClusterResponse, gate| {
            if include_operations && response.error_code == 0 {
                response.cluster_authorized_operations = gate.cluster_operations();
            }
        })
    }
}

impl Access for CreateAclsRequest {
    fn authorize(&mut self, gate: &Gate) -> Verdict<CreateAclsResponse> {
        require(gate.cluster(Alter), |error| CreateAclsResponse {
            results: map(&self.creations, |_| create_acls::AclCreationResult {
                error_code: error.code(),
                error_message: message(error),
            }),
            ..Default::default()
        })
    }
}

impl Access for DeleteAclsRequest {
    fn authorize(&mut self, gate: &Gate) -> Verdict<DeleteAclsResponse> {
        require(gate.cluster(Alter), |error| DeleteAclsResponse {
            filter_results: map(&self.filters, |_| delete_acls::DeleteAclsFilterResult {
                error_code: error.code(),
                error_message: message(error),
                matching_acls: Vec::new(),
            }),
            ..Default::default()
        })
    }
}

impl Access for DescribeClientQuotasRequest {
    fn authorize(&mut self, gate: &Gate) -> Verdict<DescribeClientQuotasResponse> {
        require(gate.cluster(DescribeConfigs), |error| DescribeClientQuotasResponse {
            error_code: error.code(),
            error_message: message(error),
            entries: None,
            ..Default::default()
        })
    }
}

impl Access for AlterClientQuotasRequest {
    fn authorize(&mut self, gate: &Gate) -> Verdict<AlterClientQuotasResponse> {
        require(gate.cluster(AlterConfigs), |error| AlterClientQuotasResponse {
            entries: map(&self.entries, |it| {
                crate::api::client_quotas::result(it, Err(error.into()))
            }),
            ..Default::default()
        })
    }
}

impl Access for DescribeUserScramCredentialsRequest {
    fn authorize(&mut self, gate: &Gate) -> Verdict<DescribeUserScramCredentialsResponse> {
        use describe_user_scram_credentials::DescribeUserScramCredentialsResult as UserResult;
        require(gate.cluster(Describe), |error| DescribeUserScramCredentialsResponse {
            error_code: error.code(),
            error_message: message(error),
            results: map(self.users.as_deref().unwrap_or_default(), |_| UserResult {
                error_code: error.code(),
                error_message: message(error),
                ..Default::default()
            }),
            ..Default::default()
        })
    }
}

impl Access for AlterUserScramCredentialsRequest {
    fn authorize(&mut self, gate: &Gate) -> Verdict<AlterUserScramCredentialsResponse> {
        use alter_user_scram_credentials::AlterUserScramCredentialsResult as UserResult;
        require(gate.cluster(Alter), |error| {
            let mut users: BTreeSet<_> = self.deletions.iter().map(|it| it.name.clone()).collect();
            users.extend(self.upsertions.iter().map(|it| it.name.clone()));
            let denial =
                |user| UserResult { user, error_code: error.code(), error_message: message(error) };
            AlterUserScramCredentialsResponse {
                results: users.into_iter().map(denial).collect(),
                ..Default::default()
            }
        })
    }
}

impl Access for ElectLeadersRequest {
    fn authorize(&mut self, gate: &Gate) -> Verdict<ElectLeadersResponse> {
        let topics = self.topic_partitions.as_deref().unwrap_or_default();
        require(gate.cluster(Alter), |error| ElectLeadersResponse {
            error_code: if gate.context.version >= 1 { error.code() } else { 0 },
            replica_election_results: map(topics, |topic| elect_leaders::ReplicaElectionResult {
                topic: topic.topic.clone(),
                partition_result: map(&topic.partitions, |it| elect_leaders::PartitionResult {
                    partition_id: *it,
                    error_code: error.code(),
                    error_message: message(error),
                }),
            }),
            ..Default::default()
        })
    }
}

impl Access for AlterPartitionReassignmentsRequest {
    fn authorize(&mut self, gate: &Gate) -> Verdict<AlterPartitionReassignmentsResponse> {
        use alter_partition_reassignments::{
            ReassignablePartitionResponse, ReassignableTopicResponse,
        };
        require(gate.cluster(Alter), |error| AlterPartitionReassignmentsResponse {
            error_code: error.code(),
            error_message: message(error),
            responses: map(&self.topics, |topic| ReassignableTopicResponse {
                name: topic.name.clone(),
                partitions: map(&topic.partitions, |it| ReassignablePartitionResponse {
                    partition_index: it.partition_index,
                    error_code: error.code(),
                    error_message: message(error),
                }),
            }),
            ..Default::default()
        })
    }
}

impl Access for AlterReplicaLogDirsRequest {
    fn authorize(&mut self, gate: &Gate) -> Verdict<AlterReplicaLogDirsResponse> {
        require(gate.cluster(Alter), |error| {
            crate::api::alter_replica_log_dirs::respond(self, |_, _, _| error)
        })
    }
}

impl Access for StraysRequest {
    fn authorize(&mut self, gate: &Gate) -> Verdict<StraysResponse> {
        let operation = if matches!(self, Self::List | Self::Status) { Describe } else { Alter };
        require(gate.cluster(operation), |error| StraysResponse {
            error: Some(format!(
                "this requires the {operation} permission on the cluster ({error})"
            )),
            report: Default::default(),
        })
    }
}

impl Access for EventsRequest {
    fn authorize(&mut self, gate: &Gate) -> Verdict<EventsResponse> {
        require(gate.cluster(Describe), crate::api::events::error_response)
    }
}
