//! The settings with which a broker deletes data by itself, and whether one broker would delete what
//! another keeps.

use std::fmt;

use crate::compared::{normalized_value, synonyms};
use crate::key::{list_elements, parse_bool};
use crate::{Settings, server_key, topic_key};

const CLEANUP_POLICY: &str = "log.cleanup.policy";
const CLEANER_ENABLE: &str = "log.cleaner.enable";
/// The topic key that overrides [`CLEANUP_POLICY`].
const TOPIC_CLEANUP_POLICY: &str = "cleanup.policy";

/// When a [`Limit`] is in force.
#[derive(Clone, Copy)]
enum Applies {
    IfDeleting,
    IfCompacting,
    /// To the state that a coordinator stores in this internal topic.
    ToTopic(&'static str),
    Always,
}

/// A number whose lower values delete more, and whose negative values delete nothing.
struct Limit {
    key: &'static str,
    topic_key: Option<&'static str>,
    applies: Applies,
}

const fn limit(key: &'static str, topic_key: Option<&'static str>, applies: Applies) -> Limit {
    Limit { key, topic_key, applies }
}

const LIMITS: [Limit; 7] = [
    limit("log.retention.ms", Some("retention.ms"), Applies::IfDeleting),
    limit("log.retention.bytes", Some("retention.bytes"), Applies::IfDeleting),
    limit("log.cleaner.delete.retention.ms", Some("delete.retention.ms"), Applies::IfCompacting),
    limit(
        "log.cleaner.min.compaction.lag.ms",
        Some("min.compaction.lag.ms"),
        Applies::IfCompacting,
    ),
    limit("offsets.retention.minutes", None, Applies::ToTopic("__consumer_offsets")),
    limit("transactional.id.expiration.ms", None, Applies::ToTopic("__transaction_state")),
    limit("producer.id.expiration.ms", None, Applies::Always),
];

/// The broker keys that [`DeletionSettings::new`] reads.
pub fn broker_keys() -> impl Iterator<Item = &'static str> {
    LIMITS.iter().map(|it| it.key).chain([CLEANUP_POLICY, CLEANER_ENABLE]).flat_map(synonyms)
}

/// The topic keys that [`DeletionOverrides::new`] reads.
pub fn topic_keys() -> impl Iterator<Item = &'static str> {
    LIMITS.iter().filter_map(|it| it.topic_key).chain([TOPIC_CLEANUP_POLICY])
}

/// Those of [`broker_keys`] that are set in `settings`, with their values.
pub fn set_values(settings: &Settings) -> impl Iterator<Item = (&'static str, &str)> {
    let set = broker_keys().filter(|key| server_key(key).is_some_and(|it| settings.is_set(it)));
    set.filter_map(|key| Some((key, settings.raw_value_by_name(key)?)))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Policy {
    deletes: bool,
    compacts: bool,
}

impl Policy {
    fn parse(list: &str) -> Self {
        let has = |word: &str| list_elements(list).any(|it| it == word);
        Self { deletes: has("delete"), compacts: has("compact") }
    }
}

/// What one broker deletes of a topic without overrides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeletionSettings {
    policy: Policy,
    has_cleaner: bool,
    /// The values of [`LIMITS`].
    limits: [i64; LIMITS.len()],
}

/// A topic's own values, which are the same on every broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeletionOverrides {
    policy: Option<Policy>,
    limits: [Option<i64>; LIMITS.len()],
}

impl DeletionOverrides {
    pub fn new<'a>(lookup: impl Fn(&str) -> Option<&'a str>) -> Self {
        let valid = |key| {
            lookup(key).filter(|it| topic_key(key).is_some_and(|key| key.validate(it).is_ok()))
        };
        Self {
            policy: valid(TOPIC_CLEANUP_POLICY).map(Policy::parse),
            limits: LIMITS.each_ref().map(|it| valid(it.topic_key?)?.trim().parse().ok()),
        }
    }
}

/// A setting with which one broker deletes what another keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Difference {
    /// Only the first broker's cleanup policy has this element.
    Policy(&'static str),
    Cleaner,
    Limit {
        key: &'static str,
        value: i64,
        other: i64,
    },
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Policy(element) => write!(f, "its {CLEANUP_POLICY} has {element}"),
            Self::Cleaner => write!(f, "its {CLEANER_ENABLE} is true, not false"),
            Self::Limit { key, value, other } => write!(f, "its {key} is {value}, not {other}"),
        }
    }
}

impl DeletionSettings {
    /// `lookup` returns the value of a broker key, or `None` if it has its default. Returns `None`
    /// if a value is invalid.
    pub fn new<'a>(lookup: impl Fn(&str) -> Option<&'a str>) -> Option<Self> {
        let or_default = |key: &str| lookup(key).or_else(|| server_key(key)?.default);
        let value = |key| normalized_value(key, or_default);
        let mut limits = [0; LIMITS.len()];
        for (slot, limit) in limits.iter_mut().zip(&LIMITS) {
            *slot = value(limit.key)?.parse().ok()?;
        }
        Some(Self {
            policy: Policy::parse(&value(CLEANUP_POLICY)?),
            has_cleaner: parse_bool(&value(CLEANER_ENABLE)?)?,
            limits,
        })
    }

    /// The first setting with which this broker deletes data of `topic` that `other` keeps.
    pub fn deletes_more_than(
        &self,
        other: &Self,
        topic: &str,
        overrides: &DeletionOverrides,
    ) -> Option<Difference> {
        let [own, theirs] = [self, other].map(|it| overrides.policy.unwrap_or(it.policy));
        let compacts = own.compacts && self.has_cleaner;
        if compacts && !theirs.compacts {
            return Some(Difference::Policy("compact"));
        } else if compacts && !other.has_cleaner {
            return Some(Difference::Cleaner);
        }
        LIMITS.iter().enumerate().find_map(|(at, Limit { key, applies, .. })| {
            let [value, other] =
                [self, other].map(|it| overrides.limits[at].unwrap_or(it.limits[at]));
            let is_in_force = match applies {
                Applies::IfDeleting => own.deletes,
                Applies::IfCompacting => compacts,
                Applies::ToTopic(name) => *name == topic,
                Applies::Always => true,
            };
            if !is_in_force || value < 0 {
                None
            } else if matches!(applies, Applies::IfDeleting) && !theirs.deletes {
                Some(Difference::Policy("delete"))
            } else {
                (other < 0 || value < other).then_some(Difference::Limit { key, value, other })
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lookup<'a>(text: &'a str) -> impl Fn(&str) -> Option<&'a str> {
        move |key| text.split(' ').find_map(|it| it.strip_prefix(key)?.strip_prefix('='))
    }

    fn difference(broker: &str, other: &str, topic: &str, overrides: &str) -> String {
        let [broker, other] = [broker, other].map(|it| DeletionSettings::new(lookup(it)).unwrap());
        let found =
            broker.deletes_more_than(&other, topic, &DeletionOverrides::new(lookup(overrides)));
        found.map(|it| it.to_string()).unwrap_or_default()
    }

    #[test]
    fn each_setting_that_deletes_is_named_and_only_in_one_direction() {
        let compact = "cleanup.policy=compact";
        for (broker, other, topic, overrides, expected) in [
            ("", "log.retention.hours=-1", "t", "", "log.retention.ms is 604800000, not -1"),
            ("log.retention.minutes=1", "log.retention.ms=60001", "t", "", "is 60000, not 60001"),
            (
                "log.retention.bytes=0",
                "",
                "t",
                "retention.ms=5",
                "log.retention.bytes is 0, not -1",
            ),
            ("", "log.cleanup.policy=", "t", "retention.ms=5", "log.cleanup.policy has delete"),
            ("log.cleanup.policy=compact,delete", "", "t", "", "log.cleanup.policy has compact"),
            ("", "log.cleaner.enable=FALSE", "t", compact, "log.cleaner.enable is true"),
            ("log.cleaner.delete.retention.ms=1", "", "t", compact, "delete.retention.ms is 1"),
            ("", "log.cleaner.min.compaction.lag.ms=1", "t", compact, "lag.ms is 0, not 1"),
            ("offsets.retention.minutes=1", "", "__consumer_offsets", compact, "minutes is 1"),
            ("transactional.id.expiration.ms=1", "", "__transaction_state", compact, "ms is 1"),
            ("producer.id.expiration.ms=1", "", "t", compact, "producer.id.expiration.ms is 1"),
        ] {
            let found = difference(broker, other, topic, overrides);
            assert!(found.contains(expected), "{expected}: {found}");
            assert_eq!(difference(other, broker, topic, overrides), "", "{expected}");
        }
    }

    #[test]
    fn a_difference_that_does_not_affect_the_topic_is_none() {
        for (broker, other, overrides) in [
            ("log.retention.hours=1", "log.retention.minutes=60", ""),
            ("log.retention.hours=1", "", "retention.ms=5"),
            ("log.retention.hours=1", "", "cleanup.policy=compact"),
            ("log.retention.bytes=-7", "", ""),
            ("log.retention.hours=-1", "log.cleanup.policy=compact", ""),
            ("log.cleanup.policy=compact", "", "cleanup.policy=delete"),
            ("log.cleaner.delete.retention.ms=1", "log.cleaner.enable=false", ""),
            ("offsets.retention.minutes=1 transactional.id.expiration.ms=1", "", ""),
        ] {
            assert_eq!(difference(broker, other, "t", overrides), "", "{broker}");
        }
    }

    #[test]
    fn the_values_that_are_set_suffice_and_an_invalid_one_gives_no_settings() {
        let text = "node.id=1\nlog.retention.hours=-1\nnum.partitions=2";
        let settings = Settings::from_text(text, "test", &[]).unwrap();
        assert_eq!(Vec::from_iter(set_values(&settings)), [("log.retention.hours", "-1")]);
        assert_eq!(
            DeletionSettings::new(|key| settings.raw_value_by_name(key)),
            DeletionSettings::new(lookup("log.retention.hours=-1"))
        );
        assert_eq!(DeletionSettings::new(lookup("log.retention.hours=x")), None);
    }

    #[test]
    fn a_topic_key_overrides_its_broker_key() {
        for Limit { key, topic_key: name, .. } in &LIMITS {
            let overriding = crate::topic_keys().find(|it| it.synonyms.first() == Some(key));
            assert_eq!(overriding.map(|it| it.name), *name);
        }
    }
}
