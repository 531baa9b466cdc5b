//! What DescribeConfigs and `janus config get` show: every key, its value, and where it comes from.

use std::collections::BTreeMap;

use crate::{
    Key, KeySupport, Scope, Settings, Source, Synonym, UpdateMode, server_keys, topic, topic_keys,
};

/// One config entry of a broker or topic, as DescribeConfigs reports it.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribedConfig {
    pub key: &'static Key,
    /// The effective value. `None` if it is sensitive, or unset and without a default.
    pub value: Option<String>,
    pub source: Source,
    /// Cannot be changed while the cluster runs.
    pub read_only: bool,
    /// The config synonyms, highest precedence first. Sensitive values are omitted.
    pub synonyms: Vec<Synonym>,
}

impl Settings {
    /// The configuration of this broker as clients see it. An internal key is listed only if it is
    /// set dynamically for this broker.
    pub fn describe_broker(&self) -> Vec<DescribedConfig> {
        let visible = |key: &&Key| {
            matches!(key.scope, Scope::Broker | Scope::Both) && key.usage != KeySupport::Retired
        };
        let described = server_keys().filter(visible).map(|key| self.describe_key(key));
        described.filter(|it| !it.key.internal || it.source == Source::DynamicBroker).collect()
    }

    /// The configuration of a topic as clients see it. An internal key is listed only if it is set.
    pub fn describe_topic(&self, overrides: &BTreeMap<String, String>) -> Vec<DescribedConfig> {
        let describe = |key: &'static Key| {
            let own = overrides.get(key.name).map(|value| Synonym {
                name: key.name,
                value: value.clone(),
                source: Source::DynamicTopic,
            });
            let of_brokers =
                sort_and_trim_synonyms(key.synonyms.first(), topic::synonyms(self, key));
            let synonyms: Vec<Synonym> = own.into_iter().chain(of_brokers).collect();
            DescribedConfig {
                key,
                value: Some(topic::described_value(self, overrides, key)),
                source: synonyms.first().map_or(Source::Default, |it| it.source),
                read_only: false,
                synonyms,
            }
        };
        topic_keys()
            .filter(|key| !key.internal || overrides.contains_key(key.name))
            .map(describe)
            .collect()
    }

    fn describe_key(&self, key: &'static Key) -> DescribedConfig {
        let names = broker_synonyms(key);
        let mut synonyms = Vec::new();
        for name in names {
            let layers = self.values_by_precedence(name).into_iter();
            synonyms.extend(layers.map(|(value, source)| Synonym {
                name: name.name,
                value: value.to_string(),
                source,
            }));
        }
        let mut synonyms = sort_and_trim_synonyms(Some(&key.name), synonyms);
        let source = synonyms.first().map_or(Source::Default, |it| it.source);
        synonyms.retain(|it| !key.hides_value(&it.value));
        DescribedConfig {
            key,
            value: self.described_value(key).map(Into::into),
            source,
            read_only: key.update == UpdateMode::ReadOnly,
            synonyms,
        }
    }
}

/// Orders config synonyms as Kafka's DescribeConfigs does: sorts them by source, and drops those
/// before the first one called `name`. As a result, a value that comes from a key in another unit
/// (such as `log.roll.hours`) is shown as a default without synonyms.
fn sort_and_trim_synonyms(name: Option<&&'static str>, mut synonyms: Vec<Synonym>) -> Vec<Synonym> {
    synonyms.sort_by_key(|it| it.source.wire_id());
    synonyms.into_iter().skip_while(|it| Some(&it.name) != name).collect()
}

/// A broker key and its fallbacks in coarser units, such as `log.roll.ms` and `log.roll.hours`.
fn broker_synonyms(key: &'static Key) -> Vec<&'static Key> {
    let family = topic_keys().find(|it| it.synonyms.first() == Some(&key.name));
    match family {
        Some(topic_key) => topic_key
            .synonyms
            .iter()
            .map(|name| crate::server_key(name).expect("synonyms are keys of brokers"))
            .collect(),
        None => vec![key],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(all: &[DescribedConfig], name: &str) -> DescribedConfig {
        all.iter().find(|it| it.key.name == name).unwrap().clone()
    }

    #[test]
    fn a_url_with_a_password_is_hidden() {
        let key = "sasl.oauthbearer.jwks.endpoint.url";
        for (url, is_shown) in [("https://a:hunter2@idp/keys", false), ("https://idp/a@b", true)] {
            let text = format!("node.id=1\n{key}={url}\nlistener.name.a.{key}={url}");
            let settings = Settings::from_text(&text, "test", &[]).unwrap();
            let described = settings.describe_key(crate::server_key(key).unwrap());
            assert_eq!(described.value.is_some(), is_shown);
            assert_eq!(!described.synonyms.is_empty(), is_shown);
            assert!(settings.listener_overrides().values().all(|it| it.1.is_some() == is_shown));
        }
    }

    #[test]
    fn a_topic_config_lists_a_synonym_for_each_source() {
        let text = "node.id=1\nlog.retention.hours=2\nssl.key.password=hunter2";
        let settings = Settings::from_text(text, "test", &[]).unwrap();
        let own = BTreeMap::from([("cleanup.policy".to_string(), "compact".to_string())]);
        let all = settings.describe_topic(&own);
        let policy = find(&all, "cleanup.policy");
        assert_eq!(policy.value.as_deref(), Some("compact"));
        let sources: Vec<Source> = policy.synonyms.iter().map(|it| it.source).collect();
        assert_eq!(sources, [Source::DynamicTopic, Source::Default]);
        assert!(!all.iter().any(|it| it.key.internal));
    }

    #[test]
    fn synonyms_in_coarser_units_are_listed_only_after_the_ms_key() {
        let settings =
            Settings::from_text("node.id=1\nlog.retention.hours=2", "test", &[]).unwrap();
        let shown = |settings: &Settings| {
            let retention = find(&settings.describe_topic(&BTreeMap::new()), "retention.ms");
            let synonyms = retention.synonyms.iter().map(|it| (it.name, it.source.wire_id()));
            let synonyms: Vec<_> = synonyms.collect();
            (retention.value.unwrap(), retention.source.wire_id(), synonyms)
        };
        assert_eq!(shown(&Settings::default()), ("604800000".into(), 5, vec![]));
        assert_eq!(shown(&settings), ("7200000".into(), 5, vec![]));
        let all = BTreeMap::from([("log.retention.ms".to_string(), "777000".to_string())]);
        let synonyms =
            vec![("log.retention.ms", 3), ("log.retention.hours", 4), ("log.retention.hours", 5)];
        let dynamic = settings.with_dynamic(&all, &BTreeMap::new());
        assert_eq!(shown(&dynamic), ("777000".into(), 3, synonyms));
    }

    #[test]
    fn describe_broker_hides_secrets_and_lists_synonyms() {
        let text = "node.id=1\nlog.retention.hours=2\nssl.key.password=hunter2";
        let settings = Settings::from_text(text, "test", &[]).unwrap();
        let all = settings.describe_broker();
        let password = find(&all, "ssl.key.password");
        assert_eq!((password.value, password.synonyms), (None, vec![]));
        let retention = find(&all, "log.retention.ms");
        assert_eq!((retention.value, retention.synonyms), (None, vec![]));
        assert!(find(&all, "node.id").read_only);
        assert!(!format!("{all:?}").contains("hunter2"));
    }
}
