//! Decides whether a client may perform an operation, with the semantics of Kafka's `StandardAuthorizer`.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::acl::{
    AclBinding, AclEntry, CLUSTER_NAME, Operation, PatternType, Permission, ResourcePattern,
    ResourceType,
};
use crate::acl_index::Acls;
use crate::host::HostPattern;
use crate::principal::Principal;

const ANY_USER: &str = "User:*";

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub struct Client<'a> {
    pub principal: &'a Principal,
    pub address: IpAddr,
    /// The `client.id`. The client chooses it, so it never affects authorization.
    pub id: &'a str,
}

/// An operation on one resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Action<'a> {
    pub operation: Operation,
    pub resource_type: ResourceType,
    pub name: &'a str,
}

impl Operation {
    pub fn on(self, resource_type: ResourceType, name: &str) -> Action<'_> {
        Action { operation: self, resource_type, name }
    }

    pub fn on_cluster(self) -> Action<'static> {
        self.on(ResourceType::Cluster, CLUSTER_NAME)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    Allowed,
    DeniedBy(AclBinding),
    NoMatchingAcl,
}

/// The authorization settings of a server.
#[derive(Clone, Debug, Default)]
pub struct Authorizer {
    pub super_users: BTreeSet<Principal>,
    pub allow_if_no_acl: bool,
    /// If true, authorization denials are only logged, and the request is allowed.
    pub audit_only: bool,
}

impl Authorizer {
    /// Evaluates the ACLs for an action, whether or not denials are enforced.
    pub fn decide(&self, acls: &Acls, client: Client<'_>, action: Action<'_>) -> Decision {
        if self.super_users.contains(client.principal) {
            return Decision::Allowed;
        }
        let Action { operation, resource_type, name } = action;
        let (mut has_acls, mut allowed) = (false, false);
        for (pattern_type, (name, entries)) in acls.matching_patterns(resource_type, name) {
            has_acls = true;
            for entry in applicable_entries(entries, client, operation) {
                if entry.permission == Permission::Deny {
                    let pattern =
                        ResourcePattern { resource_type, pattern_type, name: name.clone() };
                    return Decision::DeniedBy(AclBinding { pattern, entry: entry.clone() });
                }
                allowed = true;
            }
        }
        if allowed || (self.allow_if_no_acl && !has_acls) {
            Decision::Allowed
        } else {
            Decision::NoMatchingAcl
        }
    }

    /// Whether there is any topic name that the client may write to.
    pub fn may_write_some_topic(&self, acls: &Acls, client: Client<'_>) -> bool {
        let allows = |name: &str| {
            self.decide(acls, client, Operation::Write.on(ResourceType::Topic, name))
                == Decision::Allowed
        };
        // First check for a wildcard ACL, by authorizing the empty topic name: only a wildcard
        // matches it.
        allows("")
            || acls.iter().any(|(pattern, entries)| {
                pattern.resource_type == ResourceType::Topic
                    && applicable_entries(entries, client, Operation::Write).next().is_some()
                    && match pattern.pattern_type {
                        PatternType::Literal => allows(&pattern.name),
                        // For a prefixed ACL, authorize a topic name that extends the prefix. The
                        // prefix itself may have a literal DENY that does not affect longer names.
                        PatternType::Prefixed => allows(&format!("{}\0", pattern.name)),
                    }
            })
    }
}

/// The entries that apply to a client and an operation. `entries` is sorted by principal.
fn applicable_entries<'a>(
    entries: &'a [AclEntry],
    client: Client<'a>,
    operation: Operation,
) -> impl Iterator<Item = &'a AclEntry> {
    let of = move |principal: &'a str| {
        let first = entries.partition_point(|it| it.principal.as_str() < principal);
        entries[first..].iter().take_while(move |it| it.principal.as_str() == principal)
    };
    of(client.principal.as_str()).chain(of(ANY_USER)).filter(move |entry| {
        let matches = |it: HostPattern| it.matches(client.address);
        applies_to_operation(entry, operation) && entry.host.parse().is_ok_and(matches)
    })
}

/// Whether an ACL entry applies to `operation`. Allowing one operation can imply another, but
/// denying it never does.
fn applies_to_operation(entry: &AclEntry, operation: Operation) -> bool {
    use Operation::*;
    let implied = matches!(
        (entry.operation, operation),
        (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
    );
    entry.operation == All
        || entry.operation == operation
        || (implied && entry.permission == Permission::Allow)
}
