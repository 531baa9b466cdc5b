//! The ACLs of a secured benchmark.

use admin_client::{Bootstrap, Client, check_error_code};
use anyhow::Result;
use kafka::messages::CreateAclsRequest;
use kafka::messages::create_acls::AclCreation;

/// The number of ACLs that a secured benchmark creates in each cluster.
pub(crate) const COUNT: usize = 10_000;
const PER_REQUEST: usize = 1_000;

/// The authorizer settings of a secured benchmark cluster. Only the servers are super users, so
/// benchmark traffic is checked against the ACLs. The benchmark client may create ACLs because the
/// cluster resource has none and so is open to everyone.
pub const SECURE_SETTINGS: [(&str, &str); 2] =
    [("super.users", "User:broker;User:CN=localhost"), ("allow.everyone.if.no.acl.found", "true")];

// The resource type, pattern type, operation and permission codes of CreateAcls.
const TOPIC: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const ALL: i8 = 2;
const ALLOW: i8 = 3;

/// Creates an ACL that gives the benchmark user access to all topics, plus literal and prefixed
/// topic ACLs for other users.
pub(crate) async fn create_benchmark_acls(bootstrap: &Bootstrap) -> Result<()> {
    let acl = |user: &str, topic: &str, pattern| AclCreation {
        resource_type: TOPIC,
        resource_name: topic.into(),
        resource_pattern_type: pattern,
        principal: format!("User:{user}").into(),
        host: "*".into(),
        operation: ALL,
        permission_type: ALLOW,
    };
    let mut acls = vec![acl("admin", "*", LITERAL)];
    acls.extend((1..COUNT).map(|n| {
        acl(&format!("app-{}", n % 100), &format!("team-{n}"), [LITERAL, PREFIXED][n % 2])
    }));
    let mut client = Client::connect(bootstrap).await?;
    for creations in acls.chunks(PER_REQUEST) {
        let request = CreateAclsRequest { creations: creations.to_vec() };
        let created = client.call_controller_with_retries(&request, |it| {
            it.results.first().map_or(0, |it| it.error_code)
        });
        for result in created.await?.results {
            check_error_code(
                "cannot create ACLs",
                result.error_code,
                result.error_message.as_deref(),
            )?;
        }
    }
    Ok(())
}
