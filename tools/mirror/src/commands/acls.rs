//! `janus mirror acls`: selects the source's ACLs that the mirrored topics and groups need.
//!
//! A copied allowance may cover topics and groups that do not exist yet. So only allowances are
//! selected, and every denial is copied.

use std::collections::BTreeSet;

use admin_client::Bootstrap;
use security::{AclBinding, PatternType, Permission, ResourcePattern, ResourceType};

use super::{MirrorAdmin, prefix_of};
use crate::error::{MirrorError, retry};
use crate::{Selection, progress};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclPlan {
    /// The ACLs that the target lacks, under its names.
    pub missing: Vec<AclBinding>,
    /// The target's ACLs for these topics and groups that the source does not have.
    pub extra: Vec<AclBinding>,
    /// The source's ACLs for the cluster, and its allowances for transactional ids.
    pub not_copied: Vec<AclBinding>,
    /// The users that the source's ACLs for these topics and groups name.
    pub users: BTreeSet<String>,
}

/// The names in the source.
struct Resources<'a> {
    topics: Vec<&'a str>,
    groups: Vec<&'a str>,
    /// The topics that the copier will mirror when they appear are in all of these. It is empty if they
    /// are unknown.
    selected_topics: Vec<&'a Selection>,
    selected_groups: &'a Selection,
    prefix: &'a str,
}

impl MirrorAdmin {
    /// Compares the ACLs of the source (`theirs`) and of the target (`own`).
    pub async fn plan_acls(
        &self,
        source: &Bootstrap,
        selected_groups: &Selection,
        theirs: &[AclBinding],
        own: &[AclBinding],
    ) -> Result<AclPlan, MirrorError> {
        let source = self.source(source).await?;
        let (mirrors, groups, stored) = retry(&self.policy, async || {
            Ok((
                self.mirrors().await?,
                source.list_groups(&|it| selected_groups.matches(it)).await.complete()?.groups,
                progress::load(&self.target, &self.name).await.unwrap_or_default(),
            ))
        })
        .await?;
        let copied = progress::selections(&stored).map(|it| it.0);
        let resources = Resources {
            selected_topics: copied.iter().flat_map(|it| [it, &self.topics]).collect(),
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
        let is_copied = |it: &&AclBinding| match (it.entry.permission, it.pattern.resource_type) {
            (
                Permission::Deny,
                ResourceType::Topic | ResourceType::Group | ResourceType::TransactionalId,
            ) => true,
            _ => self.is_covered_by(&it.pattern, ""),
        };
        let wanted = theirs.iter().filter(is_copied);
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
                .filter(|it| !is_copied(it) && !own.contains(it))
                .cloned()
                .collect(),
            users: principals
                .filter_map(|it| Some(it.strip_prefix("User:")?.to_owned()))
                .filter(|it| it != "*")
                .collect(),
        }
    }

    /// Whether a pattern applies to one of these resources, when their names have `prefix` in front.
    /// A selected topic or group may not exist yet, and without an ACL it can be open to everyone.
    fn is_covered_by(&self, pattern: &ResourcePattern, prefix: &str) -> bool {
        let covers =
            |names: &[&str]| names.iter().any(|it| pattern.matches_name(&format!("{prefix}{it}")));
        let may_cover = |selection: &Selection| {
            pattern.name.strip_prefix(prefix).is_some_and(|it| match pattern.pattern_type {
                PatternType::Prefixed => selection.may_match_prefix(it),
                _ => selection.matches(it),
            })
        };
        match pattern.resource_type {
            ResourceType::Topic => {
                let selections = &self.selected_topics;
                covers(&self.topics)
                    || !selections.is_empty() && selections.iter().all(|it| may_cover(it))
            }
            ResourceType::Group => {
                covers(&self.groups) || &*pattern.name == "*" || may_cover(self.selected_groups)
            }
            _ => false,
        }
    }

    fn in_target(&self, pattern: &ResourcePattern) -> ResourcePattern {
        match (pattern.pattern_type, &*pattern.name) {
            _ if self.prefix.is_empty()
                || pattern.resource_type == ResourceType::TransactionalId =>
            {
                pattern.clone()
            }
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
    use security::{AclEntry, Operation};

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
        let selected_groups = &Selection::new("billing.*".parse().ok(), None);
        let resources = Resources {
            selected_topics: Vec::new(),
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

    #[test]
    fn every_denial_is_copied_even_for_a_topic_that_does_not_exist_yet() {
        use PatternType::{Literal, Prefixed};
        use ResourceType::{Group, Topic, TransactionalId};
        let selected = Selection::new(r"shop\.future|hr\..*\.v1".parse().ok(), None);
        let resources = Resources {
            topics: vec!["shop.orders"],
            groups: Vec::new(),
            selected_topics: vec![&selected],
            selected_groups: &Selection::new("none".parse().ok(), None),
            prefix: "",
        };
        let deny = |it: AclBinding| AclBinding {
            entry: AclEntry { permission: Permission::Deny, ..it.entry },
            ..it
        };
        let theirs = [
            acl(Topic, Prefixed, "shop."),
            acl(Topic, Literal, "shop.future"),
            acl(Topic, Prefixed, "hr.payroll."),
            deny(acl(Topic, Literal, "shop.payroll")),
            deny(acl(Group, Prefixed, "audit")),
            deny(acl(TransactionalId, Literal, "app")),
            acl(Topic, Literal, "other"),
        ];
        let plan = resources.plan(&theirs, &[]);
        assert_eq!((&plan.missing[..], plan.not_copied.len()), (&theirs[..6], 0));
    }
}
