//! Lists SCRAM users and ACLs, and checks whether ACLs limit what the console can describe.

use kafka::ErrorCode;
use kafka::messages::{
    DescribeAclsRequest, DescribeClusterRequest, DescribeUserScramCredentialsRequest,
};
use security::{AclFilter, Operation, PatternType, Permission, ResourceType, ScramMechanism};
use serde::Serialize;

use super::{Listing, ListingWarning};
use crate::observe::ClusterMonitor;

/// The name displayed for a protocol enum value that this release does not know.
const UNKNOWN: &str = "Unknown";

/// A row of the SCRAM user list. It has no salts or keys, because brokers never return them.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct UserRow {
    name: String,
    /// The user's SCRAM mechanisms, each with its iteration count.
    credentials: Vec<(&'static str, i32)>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct AclRow {
    principal: String,
    resource_type: &'static str,
    name: String,
    pattern_type: &'static str,
    permission: &'static str,
    operation: &'static str,
    host: String,
}

impl ClusterMonitor {
    pub(crate) async fn list_users(&self, find: &str) -> Listing<UserRow> {
        Listing::of(self.users().await, find, |it| it.name.clone())
    }

    pub(crate) async fn list_acls(&self, find: &str) -> Listing<AclRow> {
        Listing::of(self.acls().await, find, |it| {
            let AclRow { principal, resource_type, name, pattern_type, permission, .. } = it;
            let (operation, host) = (it.operation, &it.host);
            format!(
                "{principal} {permission} {operation} {resource_type} {name} {pattern_type} {host}"
            )
        })
    }

    async fn users(&self) -> Result<Vec<UserRow>, ListingWarning> {
        let action = "list users";
        let request = DescribeUserScramCredentialsRequest { users: None };
        let response = self.any_broker().call_hedged(&request).await;
        let response = response.map_err(|error| ListingWarning::failed(action, error))?;
        ListingWarning::check(action, response.error_code, response.error_message.as_deref())?;
        let mut users = Vec::new();
        for user in response.results {
            ListingWarning::check(action, user.error_code, user.error_message.as_deref())?;
            let name = |code| ScramMechanism::from_code(code).map_or(UNKNOWN, ScramMechanism::name);
            let credentials = user.credential_infos.iter();
            let credentials = credentials.map(|it| (name(it.mechanism), it.iterations)).collect();
            users.push(UserRow { name: user.user.to_string(), credentials });
        }
        users.sort();
        Ok(users)
    }

    async fn acls(&self) -> Result<Vec<AclRow>, ListingWarning> {
        let action = "list ACLs";
        let response = self.any_broker().call_hedged(&describe_acls_request(AclFilter::ANY)).await;
        let response = response.map_err(|error| ListingWarning::failed(action, error))?;
        ListingWarning::check(action, response.error_code, response.error_message.as_deref())?;
        let mut acls = Vec::new();
        for resource in response.resources {
            acls.extend(resource.acls.iter().map(|acl| AclRow {
                principal: acl.principal.to_string(),
                resource_type:
                    ResourceType::from_code(resource.resource_type).map_or(UNKNOWN, |it| it.name()),
                name: resource.resource_name.to_string(),
                pattern_type:
                    PatternType::from_code(resource.pattern_type).map_or(UNKNOWN, |it| it.name()),
                permission:
                    Permission::from_code(acl.permission_type).map_or(UNKNOWN, |it| it.name()),
                operation: Operation::from_code(acl.operation).map_or(UNKNOWN, |it| it.name()),
                host: acl.host.to_string(),
            }));
        }
        acls.sort();
        Ok(acls)
    }

    /// Whether the console's principal has the Describe permission on the cluster. Reads the
    /// authorized operations from DescribeCluster, which leaves no denial in the audit log.
    pub(super) async fn may_describe_cluster(&self) -> Option<bool> {
        let request = DescribeClusterRequest {
            include_cluster_authorized_operations: true,
            ..Default::default()
        };
        let response = self.any_broker().call_hedged(&request).await.ok()?;
        let operations = response.cluster_authorized_operations;
        (response.error_code == 0 && operations >= 0)
            .then_some(operations & (1 << Operation::Describe.code()) != 0)
    }

    /// True only if a broker confirmed that it has no authorizer.
    pub(super) async fn has_no_authorizer(&self) -> bool {
        if self.may_describe_cluster().await != Some(true) {
            return false;
        }
        let response = self
            .any_broker()
            .call_hedged(&describe_acls_request(ResourceType::Cluster.code()))
            .await;
        response.is_ok_and(|it| it.error_code == ErrorCode::SecurityDisabled.code())
    }
}

fn describe_acls_request(resource_type_filter: i8) -> DescribeAclsRequest {
    DescribeAclsRequest {
        resource_type_filter,
        resource_name_filter: None,
        pattern_type_filter: AclFilter::ANY,
        principal_filter: None,
        host_filter: None,
        operation: AclFilter::ANY,
        permission_type: AclFilter::ANY,
    }
}
