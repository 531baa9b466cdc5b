//! The settings that the servers of a cluster should agree on: those for retention, durability,
//! deletion, topic defaults and security.

use std::collections::{BTreeMap, BTreeSet};

use crate::topic::in_units_of;
use crate::{STANDARD_AUTHORIZER, Scope, Settings, Type, server_key, topic_keys};

/// The keys whose values should match on all servers that read them.
const CLUSTER_WIDE: &[&str] = &[
    "log.retention.ms",
    "log.retention.bytes",
    "log.cleanup.policy",
    "log.cleaner.enable",
    "log.cleaner.delete.retention.ms",
    "log.cleaner.min.compaction.lag.ms",
    "log.cleaner.max.compaction.lag.ms",
    "log.message.timestamp.type",
    "offsets.retention.minutes",
    "producer.id.expiration.ms",
    "transactional.id.expiration.ms",
    "log.flush.interval.messages",
    "log.flush.interval.ms",
    "min.insync.replicas",
    "unclean.leader.election.enable",
    "janus.unclean.recovery.timeout.ms",
    "janus.healing.enable",
    "janus.balancing.enable",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
    "transaction.state.log.min.isr",
    "delete.topic.enable",
    "auto.create.topics.enable",
    "default.replication.factor",
    "num.partitions",
    "message.max.bytes",
    "authorizer.class.name",
    "super.users",
    "allow.everyone.if.no.acl.found",
    "janus.authorizer.audit.only",
];

/// The keys whose default is the replication factor that the cluster's size allows.
pub const REPLICATION_FACTORS: [&str; 4] = [
    "default.replication.factor",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
    "share.coordinator.state.topic.replication.factor",
];

/// The keys whose default depends on the replication factor.
pub const MIN_ISRS: [&str; 3] = [
    "min.insync.replicas",
    "transaction.state.log.min.isr",
    "share.coordinator.state.topic.min.isr",
];

/// The config keys that should be equal on all brokers, and equal on all controllers. Brokers are
/// not compared with controllers, because their listeners differ.
pub const PER_ROLE: &[&str] = &[
    "listener.security.protocol.map",
    "sasl.enabled.mechanisms",
    "ssl.client.auth",
    "ssl.principal.mapping.rules",
    "zookeeper.set.acl",
    "janus.insecure",
    "janus.cluster.secret.optional",
    "janus.controller.ssl.optional",
    "janus.sasl.oauthbearer.allow.unsigned",
];

/// A controller's value of a setting, reported for comparison with other servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportedSetting {
    pub key: &'static str,
    pub value: String,
    pub is_default: bool,
}

/// The config keys that [`normalized_values`] reads to compare the settings of different servers. None of them
/// is a password.
pub fn keys_with_synonyms() -> impl Iterator<Item = &'static str> {
    CLUSTER_WIDE.iter().chain(PER_ROLE).flat_map(|name| synonyms(name))
}

/// One server's values of the settings that all servers should agree on, normalized for comparison.
/// For example, `log.retention.hours=1` becomes `log.retention.ms=3600000`. `lookup` must also
/// return default values.
pub fn normalized_values<'a>(
    lookup: impl Fn(&str) -> Option<&'a str>,
) -> BTreeMap<&'static str, String> {
    let value = |name: &&'static str| Some((*name, normalized_value(name, &lookup)?));
    CLUSTER_WIDE.iter().chain(PER_ROLE).filter_map(value).collect()
}

/// One of [`normalized_values`].
pub(crate) fn normalized_value<'a>(
    name: &'static str,
    lookup: impl Fn(&str) -> Option<&'a str>,
) -> Option<String> {
    let (found, value) = synonyms(name).into_iter().find_map(|it| Some((it, lookup(it)?)))?;
    let key = server_key(name)?;
    server_key(found)?.validate(value).ok()?;
    let value = in_units_of(key, found, value.trim());
    Some(match (name, key.kind) {
        ("super.users", _) => sort_list(&value, ";"),
        ("authorizer.class.name", _) if value.ends_with(".AclAuthorizer") => {
            STANDARD_AUTHORIZER.to_owned()
        }
        ("listener.security.protocol.map", _) => sort_list(&value.to_uppercase(), ","),
        (_, Type::List) => sort_list(&value, ","),
        (_, Type::Boolean) => value.to_lowercase(),
        _ => value.parse::<i64>().map_or(value, |number| number.to_string()),
    })
}

/// A controller's values of the settings that servers should agree on.
pub fn controller_values(settings: &Settings) -> Vec<ReportedSetting> {
    let read = keys_with_synonyms()
        .filter(|key| server_key(key).is_some_and(|it| it.scope != Scope::Broker));
    let report = |key: &'static str| {
        let value = settings.raw_value_by_name(key)?.to_owned();
        Some(ReportedSetting { key, value, is_default: !settings.is_set(server_key(key)?) })
    };
    read.filter_map(report).collect()
}

/// The key `name`, followed by its fallback keys in order of precedence.
pub(crate) fn synonyms(name: &'static str) -> Vec<&'static str> {
    let family = topic_keys().find(|it| it.synonyms.first() == Some(&name));
    family.map_or_else(|| vec![name], |it| it.synonyms.to_vec())
}

fn sort_list(list: &str, separator: &str) -> String {
    let elements = list.split(separator).map(str::trim).filter(|it| !it.is_empty());
    Vec::from_iter(BTreeSet::from_iter(elements)).join(separator)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values_of(text: &str) -> BTreeMap<&'static str, String> {
        let settings = Settings::from_text(&format!("node.id=1\n{text}"), "test", &[]).unwrap();
        normalized_values(|key| settings.raw_value_by_name(key))
    }

    #[test]
    fn every_key_has_a_default_and_none_is_a_password() {
        assert_eq!(values_of("").len(), CLUSTER_WIDE.len() + PER_ROLE.len());
        assert!(keys_with_synonyms().all(|key| !server_key(key).unwrap().is_sensitive()));
    }

    #[test]
    fn equivalent_spellings_are_equal() {
        for (one, other) in [
            ("log.retention.hours=1", "log.retention.minutes=60"),
            ("log.retention.hours=-1", "log.retention.ms=-1"),
            ("log.cleanup.policy=compact,delete", "log.cleanup.policy=delete, compact"),
            ("super.users=User:a;User:b", "super.users=User:b; User:a;"),
            ("delete.topic.enable=FALSE", "delete.topic.enable=false"),
        ] {
            assert_eq!(values_of(one), values_of(other));
            assert_ne!(values_of(one), values_of(""));
        }
    }
}
