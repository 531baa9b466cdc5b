//! `janus mirror acls`: selects the source's ACLs that the mirrored topics and groups need.

use std::collections::BTreeSet;

use admin_client::Bootstrap;
use security::{AclBinding, PatternType, ResourcePattern, ResourceType};

use super::{MirrorAdmin, all_groups, prefix_of};
use crate::Pattern;
use crate::error::{MirrorError, retry};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclPlan {
    /// The ACLs that the target lacks, under its names.
    pub missing: Vec<AclBinding>,
    /// The target's ACLs for these topics and groups that the source does not have.
    pub extra: Vec<AclBinding>,
    /// The source's ACLs for transactional ids and the cluster, which belong to no topic or group.
    pub not_copied: Vec<AclBinding>,
    /// The users that the source's ACLs for these topics and groups name.
    pub users: BTreeSet<String>,
}

/// The names in the source.
struct Resources<'a> {
    topics: Vec<&'a str>,
    groups: Vec<&'a str>,
    selected_groups: &'a Pattern,
    prefix: &'a str,
}

impl MirrorAdmin {
    /// Compares the ACLs of the source (`theirs`) and of the target (`own`).
    pub async fn plan_acls(
        &self,
        source: &Bootstrap,
        selected_groups: &Pattern,
        theirs: &[AclBinding],
        own: &[AclBinding],
    ) -> Result<AclPlan, MirrorError> {
        let source = self.source(source).await?;
        let (mirrors, groups) = retry(&self.policy, async || {
            Ok((
                self.mirrors().await?,
                all_groups(&source, &|it| selected_groups.matches(it)).await?,
            ))
        })
        .await?;
        let resources = Resources {
            topics: mirrors.iter().map(|it| &*it.source.topic).collect(),
            groups: groups.keys().map(String::as_str).collect(),
            selected_groups,
            prefix: prefix_of(&mirrors[0]),
        };
        Ok(resources.plan(theirs, own))
    }
}

impl Resources<'_> {
    fn plan(&self, theirs: &[AclBinding], own: &[AclBinding]) -> AclPlan {
        let wanted = theirs.iter().filter(|it| self.is_covered_by(&it.pattern, ""));
        let wanted = Vec::from_iter(wanted.map(|it| AclBinding {
            pattern: self.in_target(&it.pattern),
            entry: it.entry.clone(),
        }));
        let is_other = |it: &&AclBinding| {
            !matches!(it.pattern.resource_type, ResourceType::Topic | ResourceType::Group)
        };
        let principals = wanted.iter().map(|it| it.entry.principal.to_string());
        AclPlan {
            missing: wanted.iter().filter(|it| !own.contains(it)).cloned().collect(),
            extra: own
                .iter()
                .filter(|it| self.is_covered_by(&it.pattern, self.prefix) && !wanted.contains(it))
                .cloned()
                .collect(),
            not_copied: theirs
                .iter()
                .filter(is_other)
                .filter(|it| !own.contains(it))
                .cloned()
                .collect(),
            users: principals
                .filter_map(|it| Some(it.strip_prefix("User:")?.to_owned()))
                .filter(|it| it != "*")
                .collect(),
        }
    }

    /// Whether a pattern applies to one of these resources, when their names have `prefix` in front.
    /// A selected group may not exist yet, and a denial for it must not be left behind.
    fn is_covered_by(&self, pattern: &ResourcePattern, prefix: &str) -> bool {
        let covers =
            |names: &[&str]| names.iter().any(|it| pattern.matches_name(&format!("{prefix}{it}")));
        match pattern.resource_type {
            ResourceType::Topic => covers(&self.topics),
            ResourceType::Group => {
                covers(&self.groups)
                    || &*pattern.name == "*"
                    || pattern
                        .name
                        .strip_prefix(prefix)
                        .is_some_and(|it| self.selected_groups.matches(it))
            }
            _ => false,
        }
    }

    fn in_target(&self, pattern: &ResourcePattern) -> ResourcePattern {
        match (pattern.pattern_type, &*pattern.name) {
            _ if self.prefix.is_empty() => pattern.clone(),
            (PatternType::Literal, "*") => {
                ResourcePattern::new(pattern.resource_type, PatternType::Prefixed, self.prefix)
            }
            (pattern_type, name) => ResourcePattern::new(
                pattern.resource_type,
                pattern_type,
                &format!("{}{name}", self.prefix),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use security::{AclEntry, Operation, Permission};

    use super::*;

    fn acl(resource_type: ResourceType, pattern_type: PatternType, name: &str) -> AclBinding {
        let (operation, permission) = (Operation::Read, Permission::Allow);
        let entry = AclEntry {
            principal: "User:app".parse().unwrap(),
            host: "*".into(),
            operation,
            permission,
        };
        AclBinding { pattern: ResourcePattern::new(resource_type, pattern_type, name), entry }
    }

    #[test]
    fn a_prefix_keeps_copied_acls_away_from_the_other_topics_of_the_target() {
        use PatternType::{Literal, Prefixed};
        use ResourceType::{Group, Topic, TransactionalId};
        let selected_groups = &"billing.*".parse().unwrap();
        let resources = Resources {
            topics: vec!["orders"],
            groups: Vec::new(),
            selected_groups,
            prefix: "eu.",
        };
        let theirs = [
            acl(Topic, Literal, "*"),
            acl(Topic, Prefixed, "ord"),
            acl(Topic, Literal, "other"),
            acl(Group, Literal, "billing-2"),
            acl(Group, Literal, "other"),
            acl(TransactionalId, Literal, "app"),
        ];
        let own = [
            acl(Topic, Prefixed, "eu.ord"),
            acl(Topic, Literal, "eu.orders"),
            acl(Topic, Literal, "orders"),
        ];
        let plan = resources.plan(&theirs, &own);
        assert_eq!(
            plan.missing,
            [acl(Topic, Prefixed, "eu."), acl(Group, Literal, "eu.billing-2")]
        );
        assert_eq!((&plan.extra[..], &plan.not_copied[..]), (&own[1..2], &theirs[5..]));
        assert_eq!(Vec::from_iter(plan.users), ["app"]);
    }
}
