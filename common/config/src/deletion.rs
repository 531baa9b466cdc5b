//! The broker settings that decide what is deleted, and which of two values keeps more.

use std::collections::BTreeMap;

use crate::compared::{normalized_value, synonyms};
use crate::{Settings, server_key};

pub const CLEANUP_POLICY: &str = "log.cleanup.policy";
const CLEANER_ENABLE: &str = "log.cleaner.enable";

/// The cleanup policy that neither deletes nor compacts.
pub const NO_CLEANUP: &str = "";

/// Except for the first two, each is a limit whose lower values delete more, and whose negative
/// values delete nothing.
pub const KEYS: [&str; 9] = [
    CLEANUP_POLICY,
    CLEANER_ENABLE,
    "log.retention.ms",
    "log.retention.bytes",
    "log.cleaner.delete.retention.ms",
    "log.cleaner.min.compaction.lag.ms",
    "offsets.retention.minutes",
    "transactional.id.expiration.ms",
    "producer.id.expiration.ms",
];

/// Values of [`KEYS`], in one spelling: `log.retention.hours=1` is `log.retention.ms=3600000`.
pub type Values = BTreeMap<String, String>;

/// The valid values that `lookup` has for [`KEYS`] and their synonyms.
pub fn normalize<'a>(lookup: impl Fn(&str) -> Option<&'a str>) -> Values {
    let value = |key| Some((String::from(key), normalized_value(key, &lookup)?));
    KEYS.into_iter().filter_map(value).collect()
}

/// The built-in value of one of [`KEYS`].
pub fn built_in(key: &'static str) -> String {
    normalized_value(key, |name| server_key(name)?.default).expect("each of the keys has a default")
}

/// Those of [`KEYS`] and their synonyms that are set in `settings`, with their values.
pub fn set_values(settings: &Settings) -> impl Iterator<Item = (&'static str, &str)> {
    let keys = KEYS.into_iter().flat_map(synonyms);
    let set = keys.filter(|key| server_key(key).is_some_and(|it| settings.is_set(it)));
    set.filter_map(|key| Some((key, settings.raw_value_by_name(key)?)))
}

/// The values of [`KEYS`] that are set in `settings`.
pub fn normalize_settings(settings: &Settings) -> Values {
    let set = BTreeMap::from_iter(set_values(settings));
    normalize(|key| set.get(key).copied())
}

/// A rank that is higher for a value that keeps more. Cleanup policies have no order.
pub fn rank(key: &str, value: &str) -> i64 {
    match key {
        CLEANER_ENABLE => i64::from(value == "false"),
        _ => value.parse().ok().filter(|it| *it >= 0).unwrap_or(i64::MAX),
    }
}

/// The one of `values` that keeps most. `None` if there is none, or if cleanup policies differ.
pub fn keeping_most<'a>(key: &str, values: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let mut values = values.into_iter();
    match key {
        CLEANUP_POLICY => values.next().filter(|first| values.all(|it| it == *first)),
        _ => values.max_by_key(|it| rank(key, it)),
    }
}

impl Settings {
    /// Gives one of [`KEYS`] the cluster's `value`, in place of the one in this server's file.
    pub fn use_cluster_default(&mut self, key: &'static str, value: &str) {
        self.fixed.retain(|name, _| !synonyms(key).contains(name));
        self.set_default(crate::settings::expect_server_key(key), value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TopicSettings;

    #[test]
    fn the_value_that_keeps_most_wins() {
        for (key, values, expected) in [
            ("log.retention.ms", &["5", "60", "0"] as &[&str], Some("60")),
            ("log.retention.bytes", &["5", "-7"], Some("-7")),
            (CLEANER_ENABLE, &["false", "true"], Some("false")),
            (CLEANUP_POLICY, &["compact", "compact"], Some("compact")),
            (CLEANUP_POLICY, &["compact", "compact,delete"], None),
        ] {
            assert_eq!(keeping_most(key, values.iter().copied()), expected, "{key}");
        }
    }

    #[test]
    fn the_clusters_value_replaces_every_synonym_in_a_file() {
        let text = "node.id=1\nlog.retention.hours=1\nnum.partitions=2";
        let mut settings = Settings::from_text(text, "test", &[]).unwrap();
        let expected = [("log.retention.ms".into(), "3600000".into())];
        assert_eq!(normalize_settings(&settings), expected.into());
        settings.use_cluster_default("log.retention.ms", "-1");
        assert_eq!(TopicSettings::resolve(&settings, &BTreeMap::new()).retention_ms, -1);
        assert_eq!(KEYS.map(built_in)[..3], ["delete", "true", "604800000"]);
    }
}
