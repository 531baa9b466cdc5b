//! Lists, creates and deletes ACLs.

use anyhow::Result;
use kafka::messages::create_acls::AclCreation;
use kafka::messages::delete_acls::DeleteAclsFilter;
use kafka::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};
use kafka::{ErrorCode, Str};
use security::{
    AclBinding, AclEntry, AclFilter, Operation, PatternType, Permission, ResourcePattern,
    ResourceType,
};

use crate::outcomes::require_count;
use crate::{Client, check_error_code};

const ACLS_PER_REQUEST: usize = 1000;

impl Client {
    pub async fn describe_acls(&mut self, filter: &AclFilter) -> Result<Vec<AclBinding>> {
        let request = DescribeAclsRequest {
            resource_type_filter: filter.resource_type.map_or(AclFilter::ANY, ResourceType::code),
            resource_name_filter: filter.name.as_deref().map(Str::from),
            pattern_type_filter: filter.pattern_type.code(),
            principal_filter: filter.principal.as_deref().map(Str::from),
            host_filter: filter.host.as_deref().map(Str::from),
            operation: filter.operation.map_or(AclFilter::ANY, Operation::code),
            permission_type: filter.permission.map_or(AclFilter::ANY, Permission::code),
        };
        let response = self.call(&request).await?;
        check_error_code(
            "cannot list ACLs",
            response.error_code,
            response.error_message.as_deref(),
        )?;
        let mut acls = Vec::new();
        for resource in response.resources {
            let pattern = ResourcePattern::new(
                ResourceType::from_code(resource.resource_type)?,
                PatternType::from_code(resource.pattern_type)?,
                &resource.resource_name,
            );
            for acl in resource.acls {
                let entry = AclEntry {
                    principal: acl.principal.parse()?,
                    host: (&*acl.host).into(),
                    operation: Operation::from_code(acl.operation)?,
                    permission: Permission::from_code(acl.permission_type)?,
                };
                acls.push(AclBinding { pattern: pattern.clone(), entry });
            }
        }
        Ok(acls)
    }

    /// All ACLs, or none if the broker has no authorizer.
    pub async fn describe_enforced_acls(&mut self) -> Result<Vec<AclBinding>> {
        let any = AclFilter::ANY;
        let probe = DescribeAclsRequest {
            resource_type_filter: any,
            pattern_type_filter: any,
            operation: any,
            permission_type: any,
            ..Default::default()
        };
        match self.call(&probe).await?.error_code == ErrorCode::SecurityDisabled.code() {
            true => Ok(Vec::new()),
            false => self.describe_acls(&AclFilter::default()).await,
        }
    }

    /// Creates ACLs. All DENY ACLs are confirmed before an ALLOW is sent, so that a partial failure
    /// does not grant too much access.
    pub async fn create_acls(&mut self, acls: &[AclBinding]) -> Result<()> {
        for creations in batches(acls, Permission::Deny) {
            let request = CreateAclsRequest { creations };
            let response = self
                .call_controller_with_retries(&request, |it| {
                    it.results.first().map_or(0, |it| it.error_code)
                })
                .await?;
            for result in &response.results {
                check_error_code(
                    "cannot create ACLs",
                    result.error_code,
                    result.error_message.as_deref(),
                )?;
            }
            require_count("cannot create ACLs", request.creations.len(), response.results.len())?;
        }
        Ok(())
    }

    /// Deletes exactly these ACLs. All ALLOW ACLs are confirmed before a DENY is sent.
    pub async fn delete_acls(&mut self, acls: &[AclBinding]) -> Result<()> {
        let filter = |acl: AclCreation| DeleteAclsFilter {
            resource_type_filter: acl.resource_type,
            resource_name_filter: Some(acl.resource_name),
            pattern_type_filter: acl.resource_pattern_type,
            principal_filter: Some(acl.principal),
            host_filter: Some(acl.host),
            operation: acl.operation,
            permission_type: acl.permission_type,
        };
        for acls in batches(acls, Permission::Allow) {
            let request = DeleteAclsRequest { filters: acls.into_iter().map(filter).collect() };
            let response = self
                .call_controller_with_retries(&request, |it| {
                    it.filter_results.first().map_or(0, |it| it.error_code)
                })
                .await?;
            for result in &response.filter_results {
                check_error_code(
                    "cannot delete ACLs",
                    result.error_code,
                    result.error_message.as_deref(),
                )?;
                for acl in &result.matching_acls {
                    check_error_code(
                        "cannot delete ACLs",
                        acl.error_code,
                        acl.error_message.as_deref(),
                    )?;
                }
            }
            require_count(
                "cannot delete ACLs",
                request.filters.len(),
                response.filter_results.len(),
            )?;
        }
        Ok(())
    }
}

/// Splits ACLs into requests that each have one permission, beginning with `first`. A broker applies
/// the other items of a request even if one fails.
fn batches(acls: &[AclBinding], first: Permission) -> Vec<Vec<AclCreation>> {
    let (early, late): (Vec<_>, Vec<_>) =
        acls.iter().map(acl_creation).partition(|it| it.permission_type == first.code());
    early.chunks(ACLS_PER_REQUEST).chain(late.chunks(ACLS_PER_REQUEST)).map(<[_]>::to_vec).collect()
}

/// An ACL as the protocol encodes it.
pub fn acl_creation(acl: &AclBinding) -> AclCreation {
    let [resource_name, principal, host] = acl.string_fields().map(Str::from);
    AclCreation {
        resource_type: acl.pattern.resource_type.code(),
        resource_name,
        resource_pattern_type: acl.pattern.pattern_type.code(),
        principal,
        host,
        operation: acl.entry.operation.code(),
        permission_type: acl.entry.permission.code(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_never_mixes_deny_and_allow() {
        let acls = [Permission::Allow, Permission::Deny, Permission::Allow].map(|permission| {
            let (principal, operation) = ("User:ada".parse().unwrap(), Operation::Read);
            AclBinding {
                pattern: ResourcePattern::new(ResourceType::Topic, PatternType::Literal, "orders"),
                entry: AclEntry { principal, host: "*".into(), operation, permission },
            }
        });
        let [allow, deny, _] = acls.each_ref().map(acl_creation);
        assert_eq!(batches(&acls, Permission::Deny), [vec![deny], vec![allow; 2]]);
    }
}
