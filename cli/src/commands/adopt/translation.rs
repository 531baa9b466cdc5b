//! Turns the configuration of a Kafka 3.x broker into those of a Janus broker and controller.

use std::collections::BTreeMap;
use std::path::Path;

use config::providers::is_provider_key;
use config::{Scope, Usage, known_key, parse_host_port, server_key};

pub(super) type Properties = BTreeMap<String, String>;

const PROTOCOL_MAP: &str = "listener.security.protocol.map";
const AFTER_MAX: &str = "log.message.timestamp.after.max.ms";
/// Broker settings that are not copied to the controller's configuration.
const BROKER_ONLY: [&str; 8] = [
    "advertised.listeners",
    "broker.id",
    "janus.metrics.listener",
    "listeners",
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "security.inter.broker.protocol",
];

/// The settings that Janus needs and Kafka's file lacks.
pub(super) struct Additions<'a> {
    pub(super) broker_id: i32,
    /// Id and `HOST:PORT` of every controller.
    pub(super) controllers: &'a [(i32, String)],
    pub(super) secret_file: &'a Path,
}

#[derive(Debug)]
pub(super) struct Translation {
    /// The broker's properties, from which the controller's are derived.
    all: Properties,
    controller_listener: &'static str,
    inter_broker_listener: String,
    /// The keys that Janus has no use for.
    pub(super) dropped: Vec<String>,
}

impl Translation {
    pub(super) fn new(mut all: Properties, additions: &Additions<'_>) -> Self {
        if let Some(difference) = all.remove("log.message.timestamp.difference.max.ms") {
            for key in ["log.message.timestamp.before.max.ms", AFTER_MAX] {
                all.entry(key.into()).or_insert_with(|| difference.clone());
            }
        }
        // Kafka 4 lowered this default to an hour.
        all.entry(AFTER_MAX.into()).or_insert_with(|| i64::MAX.to_string());
        let has_no_effect = |key: &String, _: &mut String| {
            known_key(key).is_some_and(|it| matches!(it.usage, Usage::Unused | Usage::Retired))
                || is_ignored_by_kafka(key)
        };
        let dropped = all.extract_if(.., has_no_effect).map(|(key, _)| key).collect();

        let default_map = server_key(PROTOCOL_MAP).and_then(|it| it.default).unwrap_or_default();
        let map = all.get(PROTOCOL_MAP).map_or(default_map, String::as_str).to_uppercase();
        let protocol_of = |name: &str| {
            let mut entries = map.split(',').filter_map(|it| it.split_once(':'));
            entries.find(|it| it.0.trim() == name).map(|it| it.1.trim())
        };
        let inter_broker_listener =
            ["inter.broker.listener.name", "security.inter.broker.protocol"]
                .iter()
                .find_map(|key| all.get(*key))
                .map_or("PLAINTEXT".to_owned(), |it| it.to_uppercase());
        let controller_listener =
            if protocol_of("CONTROLLER").is_none() { "CONTROLLER" } else { "JANUS_CONTROLLER" };
        // Controllers send credentials to brokers, so their connections are encrypted like those between brokers.
        let has_tls = protocol_of(&inter_broker_listener).is_some_and(|it| it.ends_with("SSL"));
        let prefix = |listener: &str| format!("listener.name.{}.ssl.", listener.to_lowercase());
        let stores = all.iter().filter(|_| has_tls).filter_map(|(key, value)| {
            let rest = key.strip_prefix(&prefix(&inter_broker_listener))?;
            Some((prefix(controller_listener) + rest, value.clone()))
        });
        let stores: Vec<_> = stores.collect();
        all.extend(stores);

        let endpoints = Vec::from_iter(additions.controllers.iter().map(|it| it.1.as_str()));
        let protocol = if has_tls { "SSL" } else { "PLAINTEXT" };
        all.remove("broker.id");
        all.extend(
            [
                ("node.id", additions.broker_id.to_string()),
                (PROTOCOL_MAP, format!("{map},{controller_listener}:{protocol}")),
                ("controller.listener.names", controller_listener.to_owned()),
                ("controller.quorum.bootstrap.servers", endpoints.join(",")),
                ("janus.cluster.secret.file", additions.secret_file.display().to_string()),
            ]
            .map(|(key, value)| (key.to_owned(), value)),
        );
        Self { all, controller_listener, inter_broker_listener, dropped }
    }

    /// Returns false if the key already has a value.
    pub(super) fn add(&mut self, key: &str, value: &str) -> bool {
        !self.all.contains_key(key) && self.all.insert(key.into(), value.into()).is_none()
    }

    pub(super) fn broker(&self) -> Properties {
        self.without(Scope::Controller)
    }

    pub(super) fn controller(&self, id: i32, endpoint: &str, directory: &Path) -> Properties {
        let name = self.controller_listener;
        let own_prefix = format!("listener.name.{}.", name.to_lowercase());
        let mut properties = self.without(Scope::Broker);
        properties.retain(|key, _| {
            let is_of_broker_listener = key.starts_with("sasl.")
                || key.starts_with("listener.name.") && !key.starts_with(&own_prefix);
            // Unknown keys are reported once, for the broker.
            !is_of_broker_listener
                && !BROKER_ONLY.contains(&&**key)
                && (known_key(key).is_some() || is_provider_key(key))
        });
        let port = parse_host_port(endpoint).map_or(0, |(_, port)| port);
        properties.extend(
            [
                ("node.id", id.to_string()),
                ("log.dirs", directory.display().to_string()),
                ("listeners", format!("{name}://:{port}")),
                ("advertised.listeners", format!("{name}://{endpoint}")),
                ("inter.broker.listener.name", self.inter_broker_listener.clone()),
            ]
            .map(|(key, value)| (key.to_owned(), value)),
        );
        properties
    }

    fn without(&self, scope: Scope) -> Properties {
        let mut properties = self.all.clone();
        properties.retain(|key, _| known_key(key).is_none_or(|it| it.scope != scope));
        properties
    }
}

/// A Kafka broker reads `sasl.jaas.config` only with a listener and a mechanism prefix. In Janus,
/// another entry could admit users that Kafka rejects.
fn is_ignored_by_kafka(key: &str) -> bool {
    known_key(key).is_some_and(|it| it.name == "sasl.jaas.config")
        && config::listener_key(key).is_none_or(|(scope, _)| !scope.contains('.'))
}

/// In the syntax of Java's `Properties`.
pub(super) fn render(properties: &Properties) -> String {
    let escape = |text: &str, special: &str| -> String {
        let escape = |unit: u16| match u8::try_from(unit).map(char::from) {
            Ok(it) if it == '\\' || special.contains(it) => format!("\\{it}"),
            Ok(it @ ' '..='~') => it.to_string(),
            _ => format!("\\u{unit:04x}"),
        };
        text.encode_utf16().map(escape).collect()
    };
    let line = |(key, value): (&String, &String)| {
        format!("{}={}\n", escape(key, " =:#!"), escape(value, "#"))
    };
    properties.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translate(text: &str) -> Translation {
        let pairs = text.lines().filter_map(|it| it.trim().split_once('='));
        let controllers = &[(101, "a:9093".to_owned()), (102, "b:9093".to_owned())];
        let additions =
            Additions { broker_id: 1001, controllers, secret_file: Path::new("/secret") };
        Translation::new(pairs.map(|(key, value)| (key.into(), value.into())).collect(), &additions)
    }

    #[test]
    fn each_server_gets_its_keys_and_kafka_3_keeps_its_defaults() {
        let translation = translate(
            "broker.id=-1
             log.dirs=/data
             background.threads=8
             inter.broker.protocol.version=3.9
             auto.leader.rebalance.enable=false
             log.retention.hours=9
             min.insync.replicas=2
             log.message.timestamp.difference.max.ms=5
             log.message.timestamp.before.max.ms=7",
        );
        assert_eq!(translation.dropped, ["background.threads", "inter.broker.protocol.version"]);
        let broker = translation.broker();
        let controller = translation.controller(102, "b:9093", Path::new("/meta"));
        for (key, of_broker, of_controller) in [
            ("node.id", Some("1001"), Some("102")),
            ("broker.id", None, None),
            ("log.dirs", Some("/data"), Some("/meta")),
            ("auto.leader.rebalance.enable", None, Some("false")),
            ("log.retention.hours", Some("9"), None),
            ("min.insync.replicas", Some("2"), Some("2")),
            ("log.message.timestamp.before.max.ms", Some("7"), None),
            (AFTER_MAX, Some("5"), None),
        ] {
            let values = [&broker, &controller].map(|it| it.get(key).map(String::as_str));
            assert_eq!(values, [of_broker, of_controller], "{key}");
        }
        assert_eq!(translate("").broker()[AFTER_MAX], i64::MAX.to_string());
    }

    #[test]
    fn controllers_use_tls_if_brokers_do_under_a_free_listener_name() {
        let translation = translate(
            "listener.security.protocol.map=CONTROLLER:PLAINTEXT,inner:SASL_SSL
             inter.broker.listener.name=inner
             listener.name.inner.ssl.keystore.location=/key",
        );
        let controller = translation.controller(101, "a:9093", Path::new("/meta"));
        assert!(controller[PROTOCOL_MAP].ends_with(",JANUS_CONTROLLER:SSL"));
        assert_eq!(controller["listeners"], "JANUS_CONTROLLER://:9093");
        assert_eq!(controller["listener.name.janus_controller.ssl.keystore.location"], "/key");
        assert!(!controller.contains_key("listener.name.inner.ssl.keystore.location"));
    }

    #[test]
    fn logins_that_kafka_ignores_are_dropped_and_providers_are_kept() {
        let translation = translate(
            "sasl.jaas.config=a
             listener.name.x.sasl.jaas.config=b
             listener.name.x.plain.sasl.jaas.config=c
             config.providers.file.class=d",
        );
        assert_eq!(translation.dropped, ["listener.name.x.sasl.jaas.config", "sasl.jaas.config"]);
        let controller = translation.controller(101, "a:9093", Path::new("/meta"));
        assert_eq!(controller["config.providers.file.class"], "d");
    }

    #[test]
    fn any_text_survives_the_file() {
        let properties = Properties::from([("a b=".into(), "x\\y #z\n\u{e9}\u{1f600}\"q".into())]);
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), render(&properties)).unwrap();
        assert_eq!(config::client_properties::read(file.path()).unwrap(), properties);
    }
}
