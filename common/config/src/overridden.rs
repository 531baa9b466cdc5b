//! Warnings about valid settings that have no effect, for example because others override them.

use std::collections::BTreeSet;

use crate::topic::{Synonym, synonyms};
use crate::{Key, KeySupport, Role, Scope, Settings, Source, server_keys, setting, topic_keys};

/// Keys that are dynamic in Kafka, but that Janus reads only at startup.
const STATIC_IN_JANUS: [&str; 1] = ["group.consumer.assignment.interval.ms"];

/// Keys that never cause the warning about a controller key set on a broker, or vice versa. Both
/// servers read these keys, although `janus up --set` applies each to only one of them.
const READ_BY_BOTH: [&str; 5] = [
    "advertised.listeners",
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "security.inter.broker.protocol",
];

impl Key {
    /// The servers or resources that read this key. For a few keys this is wider than `scope`,
    /// which selects the servers that tools write the key for.
    pub fn reader_scope(&self) -> Scope {
        match self.scope {
            Scope::Broker if READ_BY_BOTH.contains(&self.name) => Scope::Both,
            scope => scope,
        }
    }
}

impl Settings {
    /// Describes the static settings that dynamic configs override.
    pub fn overridden_by_dynamic(&self) -> Vec<String> {
        self.override_warnings(true)
    }

    /// Warns about dynamic configs without effect.
    pub fn dynamic_warnings(&self) -> BTreeSet<String> {
        let mut warnings = BTreeSet::new();
        for key in server_keys().filter(|it| is_dynamic(self.source(*it))) {
            let name = key.name;
            if key.usage == KeySupport::Unused {
                warnings.insert(format!("dynamic configuration: '{name}' has no effect in Janus"));
            } else if STATIC_IN_JANUS.contains(&name) {
                let fixed = self.values_by_precedence(key).into_iter().find(|it| !is_dynamic(it.1));
                warnings.insert(format!(
                    "dynamic configuration: '{name}' has no effect, and {} is in force; set it in the \
                     broker's file",
                    fixed.map_or("no value", |it| it.0)
                ));
            }
        }
        warnings
    }

    /// Warns about keys that another key in the same file overrides, as `log.retention.ms`
    /// overrides `log.retention.hours`.
    pub(crate) fn shadowed_key_warnings(&self) -> Vec<String> {
        let mut warnings = self.override_warnings(false);
        if self.is_set(setting!("log.dir")) && self.is_set(setting!("log.dirs")) {
            let (origin, dirs) =
                (self.origin("log.dir"), self.raw_value(setting!("log.dirs")).unwrap_or_default());
            warnings.push(format!("{origin}: log.dir has no effect: log.dirs={dirs} is in force"));
        }
        warnings
    }

    /// Warns about controller keys set on a broker, and vice versa. Environment variables are
    /// exempt, because both servers in a container share them.
    pub(crate) fn wrong_role_warnings(&self, role: Role) -> Vec<String> {
        let (scope, readers) = match role {
            Role::Broker => (Scope::Controller, "controllers"),
            Role::Controller => (Scope::Broker, "brokers"),
        };
        let is_own =
            |key: &'static Key| matches!(self.source(key), Source::File { .. } | Source::Override);
        let keys = server_keys()
            .filter(|it| it.scope == scope && it.usage == KeySupport::Used && is_own(it));
        let keys = keys.filter(|it| !READ_BY_BOTH.contains(&it.name));
        keys.map(|key| {
            let default = key.default.map(|it| format!(", or {it} if they do not set it"));
            format!(
                "{}: '{}' has no effect here: the value of the {readers} is in force{}",
                self.origin(key.name),
                key.name,
                default.unwrap_or_default()
            )
        })
        .collect()
    }

    /// Warns about static settings that are overridden: by a dynamic config if `by_dynamic`, and
    /// otherwise by another static setting.
    fn override_warnings(&self, by_dynamic: bool) -> Vec<String> {
        let own_layers = |key: &'static Key| -> Vec<Synonym> {
            let layers = self.values_by_precedence(key).into_iter();
            layers
                .map(|(value, source)| Synonym { name: key.name, value: value.into(), source })
                .collect()
        };
        let keys = server_keys().filter(|it| it.usage == KeySupport::Used && !it.is_sensitive());
        let keys = keys.filter(|it| !STATIC_IN_JANUS.contains(&it.name));
        // Brokers ask every few seconds, so rank only the keys that can have a warning.
        let may_win = |name: &str| !by_dynamic || self.has_dynamic_value(name);
        let of_topics = topic_keys().filter(|it| it.synonyms.iter().any(|name| may_win(name)));
        let keys = keys.filter(|it| may_win(it.name));
        let rankings = of_topics.map(|it| synonyms(self, it)).chain(keys.map(own_layers));
        let (mut warnings, mut reported) = (Vec::new(), BTreeSet::new());
        for ranking in rankings {
            let Some((winner, others)) = ranking.split_first() else { continue };
            let losers = others.iter().filter(|it| {
                !is_dynamic(it.source)
                    && it.source != Source::Default
                    && (it.name, &it.value) != (winner.name, &winner.value)
                    && is_dynamic(winner.source) == by_dynamic
            });
            for loser in losers.filter(|it| reported.insert(it.name)) {
                let (origin, name, value) = (self.origin(loser.name), loser.name, &loser.value);
                let in_force = self.describe_effective_value(winner);
                warnings.push(format!("{origin}: {name}={value} has no effect: {in_force}"));
            }
        }
        warnings
    }

    fn describe_effective_value(&self, Synonym { name, value, source }: &Synonym) -> String {
        let entity = match source {
            Source::DynamicDefault => "default".to_owned(),
            Source::DynamicBroker => self.node_id().to_string(),
            _ => return format!("{name}={value} is in force"),
        };
        format!(
            "the dynamic {name}={value} is in force; change it with `janus config set broker {entity} \
             {name}=VALUE`"
        )
    }
}

fn is_dynamic(source: Source) -> bool {
    matches!(source, Source::DynamicBroker | Source::DynamicDefault)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn settings(text: &str) -> Settings {
        Settings::from_text(&format!("node.id=1\n{text}"), "file", &[]).unwrap()
    }

    #[test]
    fn a_coarser_unit_is_shadowed() {
        assert_eq!(
            settings("log.retention.hours=720\nlog.retention.ms=5").shadowed_key_warnings(),
            ["file:2: log.retention.hours=720 has no effect: log.retention.ms=5 is in force"]
        );
        assert_eq!(settings("log.retention.hours=720").shadowed_key_warnings(), [""; 0]);
    }

    #[test]
    fn a_dynamic_override_warning_includes_the_command_to_change_it() {
        let warnings = |text: &str, key: &str| {
            let default = BTreeMap::from([(key.to_owned(), "1".to_owned())]);
            let settings = settings(text).with_dynamic(&default, &BTreeMap::new());
            [settings.overridden_by_dynamic(), Vec::from_iter(settings.dynamic_warnings())].concat()
        };
        assert_eq!(
            warnings("min.insync.replicas=2", "min.insync.replicas"),
            [
                "file:2: min.insync.replicas=2 has no effect: the dynamic min.insync.replicas=1 is in force; \
              change it with `janus config set broker default min.insync.replicas=VALUE`"
            ]
        );
        assert_eq!(warnings("min.insync.replicas=1", "min.insync.replicas"), [""; 0]);
        assert_eq!(warnings("log.retention.hours=9", "log.retention.ms").len(), 1);
        assert!(warnings("", STATIC_IN_JANUS[0])[0].contains("1000 is in force"));
    }

    #[test]
    fn a_key_of_the_other_role_is_reported() {
        let both = settings("auto.leader.rebalance.enable=false\nlog.retention.hours=9");
        assert_eq!(
            both.wrong_role_warnings(Role::Broker),
            [
                "file:2: 'auto.leader.rebalance.enable' has no effect here: the value of the controllers is \
              in force, or true if they do not set it"
            ]
        );
        assert!(
            both.wrong_role_warnings(Role::Controller)[0]
                .starts_with("file:3: 'log.retention.hours'")
        );
    }
}
