//! Warns, once each, about dynamic configs that have no effect.

use std::collections::BTreeSet;

use config::Settings;
use metadata::control::is_internal_config;
use metadata::deletion_defaults::broker_settings;
use metadata::{ClusterImage, ConfigResource, Record};

#[derive(Default)]
pub(super) struct ConfigWarnings {
    /// The warnings about the broker's own settings that currently apply.
    own: BTreeSet<String>,
    /// The topic and group config keys that have already been logged as having no effect.
    unused_keys: BTreeSet<&'static str>,
}

impl ConfigWarnings {
    /// Returns the new warnings that a metadata update causes.
    pub(super) fn collect_new_warnings(
        &mut self,
        settings: &Settings,
        image: &ClusterImage,
        records: &[Record],
    ) -> Vec<String> {
        let (mut warnings, mut affects_brokers) = (Vec::new(), false);
        for record in records {
            let Record::Config(config) = record else { continue };
            let (subject, keys): (_, Vec<_>) = match &config.resource {
                ConfigResource::Topic(name) => (("topic", &**name), config::topic_keys().collect()),
                ConfigResource::Group(name) => (("group", &**name), config::group_keys().collect()),
                ConfigResource::ClientMetrics(name) => {
                    (("subscription", &**name), config::client_metrics_keys().collect())
                }
                ConfigResource::Broker(_) | ConfigResource::BrokerDefault => {
                    affects_brokers = true;
                    continue;
                }
            };
            for key in keys {
                let is_set = config.values.contains_key(key.name);
                if is_set
                    && key.usage.is_accepted_without_effect()
                    && self.unused_keys.insert(key.name)
                {
                    let (kind, name) = subject;
                    warnings
                        .push(format!("{kind} {name:?}: '{}' has no effect in Janus", key.name));
                }
            }
        }
        if affects_brokers {
            let mut current =
                broker_settings(settings, image, settings.node_id()).dynamic_warnings();
            let own = [ConfigResource::BrokerDefault, ConfigResource::Broker(settings.node_id())];
            let names = own.iter().filter_map(|it| image.configs.get(it)).flat_map(|it| it.keys());
            let unknown =
                names.filter(|it| !is_internal_config(it) && config::known_key(it).is_none());
            current.extend(
                unknown.map(|it| format!("dynamic configuration: ignoring the unknown key {it:?}")),
            );
            warnings.extend(current.difference(&self.own).cloned());
            self.own = current;
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use metadata::Config;

    use super::*;

    #[test]
    fn each_ineffective_setting_is_reported_once() {
        let settings =
            Settings::from_text("node.id=1\nmin.insync.replicas=2", "file", &[]).unwrap();
        let (mut image, mut warnings) = (ClusterImage::default(), ConfigWarnings::default());
        let mut set = |resource, key: &str, value: &str| {
            let values = [(key.to_owned(), value.to_owned())].into();
            let record = Record::Config(Config { resource, values });
            image.apply(&record);
            warnings.collect_new_warnings(&settings, &image, &[record]).join("\n")
        };
        // An overridden static setting is logged as a condition.
        assert_eq!(set(ConfigResource::BrokerDefault, "min.insync.replicas", "1"), "");
        assert_eq!(
            set(ConfigResource::Broker(1), "background.threads", "4"),
            "dynamic configuration: 'background.threads' has no effect in Janus"
        );
        assert_eq!(set(ConfigResource::Broker(2), "log.cleaner.io.buffer.size", "4"), "");
        for key in
            ["ssl.client.auht", "listeners.name.a.ssl.client.auth", "listener.name.a.client.auth"]
        {
            assert!(set(ConfigResource::Broker(1), key, "required").contains(key));
        }
        assert_eq!(
            set(ConfigResource::Broker(1), "listener.name.a.ssl.client.auth", "required"),
            ""
        );
        let topic = |name: &str| ConfigResource::Topic(name.into());
        assert!(set(topic("a"), "preallocate", "true").contains("topic \"a\": 'preallocate'"));
        assert_eq!(set(topic("b"), "preallocate", "true"), "");
    }
}
