//! The access rules of the cluster, which no single broker's file can weaken.
//!
//! A broker declares the rules of its file when it registers. The controller stores them with the
//! result under [`ACCESS_RULES`]. While no broker enforces anything, nothing is stored.
//!
//! - A rule becomes the cluster's once every registered broker has it. ACLs alone start nothing.
//! - It ends once every registered broker has dropped it on purpose.
//! - A super user counts once every registered broker lists it, and until none does.
//!
//! The controller rejects the registration of a broker whose authorization or authentication is weaker
//! than the cluster's. Brokers also check every metadata image, because a controller of release 0.5.0
//! does not.

use std::collections::BTreeMap;

use security::{AccessRules, AclMode};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{BrokerId, ClusterImage, Config, ConfigResource, Record};

/// The cluster-wide key that stores the rules, as JSON. Clients do not see it.
pub const ACCESS_RULES: &str = "janus.access.rules";

/// The rules in the file of a broker that has just registered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Declaration {
    pub broker: BrokerId,
    pub incarnation: Uuid,
    pub rules: AccessRules,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Published {
    cluster: AccessRules,
    /// Without the brokers that enforce nothing, or have not declared their rules.
    brokers: BTreeMap<BrokerId, AccessRules>,
}

impl Published {
    fn read(image: &ClusterImage) -> Self {
        let values = image.configs.get(&ConfigResource::BrokerDefault);
        let text = values.and_then(|it| it.get(ACCESS_RULES));
        text.and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default()
    }
}

pub fn of_cluster(image: &ClusterImage) -> AccessRules {
    Published::read(image).cluster
}

/// A registered broker that enforces ACLs more strictly than `acls`.
pub fn stricter_broker(image: &ClusterImage, acls: AclMode) -> Option<BrokerId> {
    Published::read(image).brokers.into_iter().find(|it| it.1.acls > acls).map(|it| it.0)
}

/// The record that counts a broker's rules, unless its registration was rejected.
pub(crate) fn declare(image: &ClusterImage, declared: &Declaration) -> Option<Record> {
    image.brokers.get(&declared.broker).filter(|it| it.incarnation == declared.incarnation)?;
    publish(image, Some(declared))
}

/// Appends what follows from `records` that remove a broker.
pub(crate) fn after_removal(image: &ClusterImage, mut records: Vec<Record>) -> Vec<Record> {
    let mut image = image.clone();
    records.iter().for_each(|it| image.apply(it));
    records.extend(publish(&image, None));
    records
}

fn publish(image: &ClusterImage, declared: Option<&Declaration>) -> Option<Record> {
    let (before, none) = (Published::read(image), AccessRules::default());
    let mut brokers = before.brokers.clone();
    brokers.extend(declared.map(|it| (it.broker, it.rules.clone())));
    brokers.retain(|id, rules| *rules != none && image.brokers.contains_key(id));
    let all = Vec::from_iter(image.brokers.keys().map(|id| brokers.get(id).unwrap_or(&none)));
    let after = Published { cluster: combine(&before.cluster, &all), brokers };
    if after == before {
        return None;
    }
    let resource = ConfigResource::BrokerDefault;
    let mut values = image.config_values(&resource);
    values.remove(ACCESS_RULES);
    if after != Published::default() {
        let text = serde_json::to_string(&after).expect("plain data is valid JSON");
        values.insert(ACCESS_RULES.to_owned(), text);
    }
    Some(Record::Config(Config { resource, values }))
}

fn combine(before: &AccessRules, brokers: &[&AccessRules]) -> AccessRules {
    let listing = |user: &String| brokers.iter().filter(|it| it.super_users.contains(user)).count();
    let counts = |user: &&String| {
        listing(user) == brokers.len() || (listing(user) > 0 && before.super_users.contains(*user))
    };
    let listed = brokers.iter().flat_map(|it| &it.super_users);
    AccessRules {
        acls: strictness(before, brokers, |it| it.acls),
        login: strictness(before, brokers, |it| it.login),
        super_users: listed.filter(counts).cloned().collect(),
        may_be_weaker: false,
    }
}

/// The cluster's next value of a rule whose higher values are stricter.
fn strictness<T: Ord + Copy>(
    before: &AccessRules,
    brokers: &[&AccessRules],
    rule: impl Fn(&AccessRules) -> T,
) -> T {
    let current = rule(before);
    let weakest = brokers.iter().map(|it| rule(it)).min().unwrap_or(current);
    match brokers.iter().all(|it| it.may_be_weaker && rule(it) < current) {
        true => weakest,
        false => weakest.max(current),
    }
}

#[cfg(test)]
mod tests {
    use security::AclMode::{AllowByDefault, DenyByDefault, Off};

    use super::*;

    fn rules(acls: AclMode, may_be_weaker: bool, users: &str) -> AccessRules {
        let super_users = users.split_whitespace().map(Into::into).collect();
        AccessRules { acls, may_be_weaker, super_users, ..Default::default() }
    }

    #[test]
    fn a_rule_starts_with_the_last_broker_and_ends_only_on_purpose() {
        for (before, [one, other], after) in [
            (Off, [(DenyByDefault, false), (Off, false)], Off),
            (Off, [(DenyByDefault, false), (AllowByDefault, false)], AllowByDefault),
            (AllowByDefault, [(DenyByDefault, false); 2], DenyByDefault),
            (DenyByDefault, [(Off, false); 2], DenyByDefault),
            (DenyByDefault, [(Off, true), (DenyByDefault, true)], DenyByDefault),
            (DenyByDefault, [(Off, true), (Off, false)], DenyByDefault),
            (DenyByDefault, [(Off, true); 2], Off),
        ] {
            let [one, other] = [one, other].map(|it| rules(it.0, it.1, ""));
            assert_eq!(combine(&rules(before, false, ""), &[&one, &other]).acls, after);
        }
        assert_eq!(combine(&rules(DenyByDefault, false, ""), &[]).acls, DenyByDefault);
    }

    #[test]
    fn one_file_neither_adds_nor_removes_a_super_user() {
        for (one, other, after) in [("a b", "a", "a"), ("", "a", "a"), ("b", "b", "b")] {
            let [before, one, other, after] =
                ["a", one, other, after].map(|it| rules(DenyByDefault, false, it));
            assert_eq!(combine(&before, &[&one, &other]), after);
        }
    }
}
