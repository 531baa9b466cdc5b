//! Turns the configuration of a Kafka server into those of a Janus broker and controller.

use std::collections::BTreeMap;
use std::path::Path;

use config::address::format_host_port;
use config::providers::is_provider_key;
use config::{Scope, known_key, parse_host_port, server_key};

pub(crate) type Properties = BTreeMap<String, String>;

const PROTOCOL_MAP: &str = "listener.security.protocol.map";
pub(crate) const METRICS: &str = "janus.metrics.listener";
/// Added to a server's first port, this gives the metrics ports of `janus deploy` for 9092 and 9093,
/// and different ones for several servers on a machine.
const METRICS_PORT_DISTANCE: u16 = 312;
const VOTERS: &str = "controller.quorum.voters";
const AFTER_MAX: &str = "log.message.timestamp.after.max.ms";
/// Broker settings that are not copied to the controller's configuration.
const BROKER_ONLY: [&str; 8] = [
    "advertised.listeners",
    "broker.id",
    METRICS,
    "listeners",
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "security.inter.broker.protocol",
];

/// The mode and major release of the Kafka cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KafkaFlavor {
    ZooKeeper,
    Kraft3,
    Kraft4,
}

/// The settings that Janus needs and Kafka's file lacks.
pub(crate) struct AddedSettings<'a> {
    pub(crate) source: KafkaFlavor,
    pub(crate) broker_id: i32,
    /// The node ID and `HOST:PORT` of every Janus controller.
    pub(crate) controllers: &'a [(i32, String)],
    pub(crate) secret_file: &'a Path,
}

#[derive(Debug)]
pub(crate) struct TranslatedConfig {
    /// The broker's properties, from which the controller's are derived.
    all: Properties,
    controller_listener: String,
    /// The host that the controller binds; empty for all interfaces.
    controller_host: String,
    /// `controller.quorum.voters`, in raft mode.
    voters: Option<String>,
    inter_broker_listener: String,
    /// The Kafka config keys that are omitted because Janus does not use them.
    pub(crate) dropped: Vec<String>,
    /// The optional settings that are added, as `KEY=VALUE`.
    pub(crate) added: Vec<String>,
    /// Whether the operator has set the metrics listener.
    has_metrics_setting: bool,
    has_broker: bool,
}

impl TranslatedConfig {
    pub(crate) fn new(mut all: Properties, additions: &AddedSettings<'_>) -> Self {
        if let Some(difference) = all.remove("log.message.timestamp.difference.max.ms") {
            for key in ["log.message.timestamp.before.max.ms", AFTER_MAX] {
                all.entry(key.into()).or_insert_with(|| difference.clone());
            }
        }
        // When migrating from a release before Kafka 4, keep its default of no limit on future
        // record timestamps. Kafka 4 lowered the limit to one hour.
        if additions.source != KafkaFlavor::Kraft4 {
            all.entry(AFTER_MAX.into()).or_insert_with(|| i64::MAX.to_string());
        }
        let has_no_effect = |key: &String, _: &mut String| {
            known_key(key).is_some_and(|it| it.usage.is_accepted_without_effect())
                || is_ignored_by_kafka(key)
        };
        let dropped = all.extract_if(.., has_no_effect).map(|(key, _)| key).collect();

        let inter_broker_listener =
            ["inter.broker.listener.name", "security.inter.broker.protocol"]
                .iter()
                .find_map(|key| all.get(*key))
                .map_or("PLAINTEXT".to_owned(), |it| it.to_uppercase());
        let default_map = server_key(PROTOCOL_MAP).and_then(|it| it.default).unwrap_or_default();
        let map = all.entry(PROTOCOL_MAP.into()).or_insert_with(|| default_map.into());
        *map = map.to_uppercase();
        let mut this = Self {
            has_metrics_setting: all.contains_key(METRICS),
            has_broker: list_setting(&all, "process.roles") != ["controller"],
            added: Vec::new(),
            all,
            controller_listener: "CONTROLLER".into(),
            controller_host: String::new(),
            voters: None,
            inter_broker_listener,
            dropped,
        };
        let has_tls = match additions.source {
            KafkaFlavor::ZooKeeper => this.add_controller_listener(),
            KafkaFlavor::Kraft3 | KafkaFlavor::Kraft4 => {
                this.replace_quorum_and_detect_tls(additions.controllers)
            }
        };
        let endpoints = Vec::from_iter(additions.controllers.iter().map(|it| it.1.as_str()));
        let entry =
            format!("{}:{}", this.controller_listener, if has_tls { "SSL" } else { "PLAINTEXT" });
        let map = this.all.get(PROTOCOL_MAP).map_or(entry.clone(), |it| format!("{it},{entry}"));
        this.all.remove("broker.id");
        this.all.extend(
            [
                ("node.id", additions.broker_id.to_string()),
                (PROTOCOL_MAP, map),
                ("controller.listener.names", this.controller_listener.clone()),
                ("controller.quorum.bootstrap.servers", endpoints.join(",")),
                ("janus.cluster.secret.file", additions.secret_file.display().to_string()),
            ]
            .map(|(key, value)| (key.to_owned(), value)),
        );
        let first =
            list_setting(&this.all, "listeners").first().and_then(|it| it.split_once("://"));
        let (host, port) = first.and_then(|it| parse_host_port(it.1)).unwrap_or(("", 9092));
        if let Some(listener) = this.default_metrics_listener(host, port)
            && this.insert_if_absent(METRICS, &listener)
        {
            this.added.push(format!("{METRICS}={listener}"));
        }
        this
    }

    /// Metrics need no login, so a cluster with ACLs serves them only on loopback.
    fn default_metrics_listener(&self, host: &str, port: u16) -> Option<String> {
        let host = match host {
            _ if !list_setting(&self.all, "authorizer.class.name").is_empty() => "127.0.0.1",
            "" => "0.0.0.0",
            host => host,
        };
        Some(format_host_port(host, port.checked_add(METRICS_PORT_DISTANCE)?))
    }

    /// The controller's `janus.metrics.listener`, given the port of its own listener. The operator's
    /// value is the broker's, if the node has one, and the controller gets the next port.
    fn controller_metrics_listener(&self, port: u16) -> Option<String> {
        if !self.has_metrics_setting {
            return self
                .default_metrics_listener(self.controller_host.trim_matches(['[', ']']), port);
        }
        let (host, port) = parse_host_port(list_setting(&self.all, METRICS).first()?)?;
        Some(format_host_port(host, port.checked_add((self.has_broker && port != 0).into())?))
    }

    /// Adds a controller listener, and returns whether it uses TLS. TLS is enabled if the
    /// inter-broker listener uses it, because controllers send credentials to brokers.
    fn add_controller_listener(&mut self) -> bool {
        if self.listener_entry(PROTOCOL_MAP, &self.controller_listener).is_some() {
            self.controller_listener = "JANUS_CONTROLLER".into();
        }
        let has_tls = self.has_tls(&self.inter_broker_listener);
        let prefix = |listener: &str| format!("listener.name.{}.ssl.", listener.to_lowercase());
        let stores = self.all.iter().filter(|_| has_tls).filter_map(|(key, value)| {
            let rest = key.strip_prefix(&prefix(&self.inter_broker_listener))?;
            Some((prefix(&self.controller_listener) + rest, value.clone()))
        });
        let stores: Vec<_> = stores.collect();
        self.all.extend(stores);
        has_tls
    }

    /// Replaces the KRaft quorum settings with Janus's. Kafka's first controller listener keeps its
    /// name, interface and key stores, but uses the cluster secret instead of SASL. Returns whether
    /// that listener uses TLS.
    fn replace_quorum_and_detect_tls(&mut self, controllers: &[(i32, String)]) -> bool {
        let names = Vec::from_iter(
            list_setting(&self.all, "controller.listener.names").into_iter().map(listener_name),
        );
        if let Some(first) = names.first() {
            self.controller_listener.clone_from(first);
        }
        let has_tls = self.has_tls(&self.controller_listener);
        let listener = self.listener_entry("listeners", &self.controller_listener);
        let address = listener.and_then(|it| it.split_once("://")?.1.rsplit_once(':'));
        self.controller_host = address.map(|it| it.0.to_owned()).unwrap_or_default();
        for key in ["listeners", "advertised.listeners", PROTOCOL_MAP] {
            let mut entries = list_setting(&self.all, key);
            entries.retain(|it| !names.contains(&listener_name(it)));
            let kept = entries.join(",");
            match kept.is_empty() {
                true => self.all.remove(key),
                false => self.all.insert(key.into(), kept),
            };
        }
        for name in &names {
            let prefix = format!("listener.name.{}.", name.to_lowercase());
            let is_kept =
                |rest: &str| *name == self.controller_listener && rest.starts_with("ssl.");
            let unused = self.all.extract_if(.., |key, _| {
                key.strip_prefix(&prefix).is_some_and(|rest| !is_kept(rest))
            });
            self.dropped.extend(unused.map(|(key, _)| key));
        }
        // Drop the ZooKeeper settings too, which a node that migrated to KRaft may still have.
        self.all.retain(|key, _| {
            key != VOTERS && key != "process.roles" && !key.starts_with("zookeeper.")
        });
        let voters = controllers.iter().map(|(id, endpoint)| format!("{id}@{endpoint}"));
        self.voters = Some(Vec::from_iter(voters).join(","));
        has_tls
    }

    /// Finds the entry for `listener` in a list setting such as `listeners`.
    fn listener_entry(&self, key: &str, listener: &str) -> Option<&str> {
        list_setting(&self.all, key).into_iter().find(|it| listener_name(it) == listener)
    }

    fn has_tls(&self, listener: &str) -> bool {
        self.listener_entry(PROTOCOL_MAP, listener).is_some_and(|it| it.ends_with("SSL"))
    }

    /// Adds a setting unless it already has a value. Returns whether it was added.
    pub(crate) fn insert_if_absent(&mut self, key: &str, value: &str) -> bool {
        !self.all.contains_key(key) && self.all.insert(key.into(), value.into()).is_none()
    }

    pub(crate) fn sets(&self, key: &str) -> bool {
        self.all.contains_key(key)
    }

    pub(crate) fn broker_properties(&self) -> Properties {
        self.without_scope(Scope::Controller)
    }

    pub(crate) fn controller_properties(
        &self,
        id: i32,
        endpoint: &str,
        directory: &Path,
    ) -> Properties {
        let name = &self.controller_listener;
        let own_prefix = format!("listener.name.{}.", name.to_lowercase());
        let mut properties = self.without_scope(Scope::Broker);
        properties.retain(|key, _| {
            let is_of_broker_listener = key.starts_with("sasl.")
                || key.starts_with("listener.name.") && !key.starts_with(&own_prefix);
            // Also omit unknown keys from the controller's config, so that they are reported only
            // once, for the broker.
            !is_of_broker_listener
                && !BROKER_ONLY.contains(&&**key)
                && (known_key(key).is_some() || is_provider_key(key))
        });
        properties.extend(self.voters.clone().map(|it| (VOTERS.to_owned(), it)));
        let port = parse_host_port(endpoint).map_or(0, |(_, port)| port);
        properties
            .extend(self.controller_metrics_listener(port).map(|it| (METRICS.to_owned(), it)));
        properties.extend(
            [
                ("node.id", id.to_string()),
                ("log.dirs", directory.display().to_string()),
                ("listeners", format!("{name}://{}:{port}", self.controller_host)),
                ("advertised.listeners", format!("{name}://{endpoint}")),
                ("inter.broker.listener.name", self.inter_broker_listener.clone()),
            ]
            .map(|(key, value)| (key.to_owned(), value)),
        );
        properties
    }

    fn without_scope(&self, scope: Scope) -> Properties {
        let mut properties = self.all.clone();
        properties.retain(|key, _| known_key(key).is_none_or(|it| it.scope != scope));
        properties
    }
}

/// The entries of a list setting.
pub(crate) fn list_setting<'a>(properties: &'a Properties, key: &str) -> Vec<&'a str> {
    let entries = properties.get(key).into_iter().flat_map(|it| it.split(','));
    entries.map(str::trim).filter(|it| !it.is_empty()).collect()
}

/// The listener of an entry `NAME:PROTOCOL` or `NAME://HOST:PORT`.
fn listener_name(entry: &str) -> String {
    entry.split(':').next().unwrap_or_default().trim().to_uppercase()
}

/// Whether `key` is a `sasl.jaas.config` without the listener and mechanism prefix that Kafka
/// requires. In Janus, such an entry could admit users that Kafka rejects.
fn is_ignored_by_kafka(key: &str) -> bool {
    known_key(key).is_some_and(|it| it.name == "sasl.jaas.config")
        && config::parse_listener_key(key).is_none_or(|(scope, _)| !scope.contains('.'))
}

/// Formats settings as a Java properties file.
pub(crate) fn render(properties: &Properties) -> String {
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

    fn translate(text: &str) -> TranslatedConfig {
        let pairs = text.lines().filter_map(|it| it.trim().split_once('='));
        let controllers = &[(101, "a:9093".to_owned()), (102, "b:9093".to_owned())];
        let source = if text.contains("process.roles") {
            KafkaFlavor::Kraft4
        } else {
            KafkaFlavor::ZooKeeper
        };
        let additions = AddedSettings {
            source,
            broker_id: 1001,
            controllers,
            secret_file: Path::new("/secret"),
        };
        TranslatedConfig::new(
            pairs.map(|(key, value)| (key.into(), value.into())).collect(),
            &additions,
        )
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
        let broker = translation.broker_properties();
        let controller = translation.controller_properties(102, "b:9093", Path::new("/meta"));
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
        assert_eq!(translate("").broker_properties()[AFTER_MAX], i64::MAX.to_string());
    }

    #[test]
    fn controllers_use_tls_if_brokers_do_under_a_free_listener_name() {
        let translation = translate(
            "listener.security.protocol.map=CONTROLLER:PLAINTEXT,inner:SASL_SSL
             inter.broker.listener.name=inner
             listener.name.inner.ssl.keystore.location=/key",
        );
        let controller = translation.controller_properties(101, "a:9093", Path::new("/meta"));
        assert!(controller[PROTOCOL_MAP].ends_with(",JANUS_CONTROLLER:SSL"));
        assert_eq!(controller["listeners"], "JANUS_CONTROLLER://:9093");
        assert_eq!(controller["listener.name.janus_controller.ssl.keystore.location"], "/key");
        assert!(!controller.contains_key("listener.name.inner.ssl.keystore.location"));
    }

    #[test]
    fn a_combined_kraft_node_is_split_and_its_controller_keeps_tls_and_its_interface() {
        let translation = translate(
            "process.roles=broker,controller
             controller.quorum.voters=1001@a:9093
             controller.listener.names=quorum
             listeners=PLAINTEXT://:9092, quorum://[::1]:9093
             advertised.listeners=QUORUM://a:9093
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,quorum:SASL_SSL
             listener.name.quorum.ssl.keystore.location=/key
             listener.name.quorum.plain.sasl.jaas.config=login",
        );
        assert_eq!(translation.dropped, ["listener.name.quorum.plain.sasl.jaas.config"]);
        let broker = translation.broker_properties();
        assert_eq!(broker["listeners"], "PLAINTEXT://:9092");
        for key in ["process.roles", "advertised.listeners", VOTERS, AFTER_MAX] {
            assert!(!broker.contains_key(key), "{key}");
        }
        let controller = translation.controller_properties(101, "a:9093", Path::new("/meta"));
        assert_eq!(controller["listeners"], "QUORUM://[::1]:9093");
        assert_eq!(controller[PROTOCOL_MAP], "PLAINTEXT:PLAINTEXT,QUORUM:SSL");
        assert_eq!(controller[VOTERS], "101@a:9093,102@b:9093");
        assert_eq!(controller["listener.name.quorum.ssl.keystore.location"], "/key");
    }

    #[test]
    fn both_servers_get_a_metrics_listener() {
        for (text, of_broker, of_controller) in [
            ("", "0.0.0.0:9404", "0.0.0.0:9405"),
            ("authorizer.class.name=a", "127.0.0.1:9404", "127.0.0.1:9405"),
            ("janus.metrics.listener=a:7071", "a:7071", "a:7072"),
            ("janus.metrics.listener=", "", ""),
        ] {
            let translation = translate(text);
            let controller = translation.controller_properties(101, "a:9093", Path::new("/meta"));
            for (file, listener) in
                [(translation.broker_properties(), of_broker), (controller, of_controller)]
            {
                assert_eq!(file.get(METRICS).map_or("", String::as_str), listener, "{text}");
                assert!(!file.contains_key("janus.healing.enable"));
            }
        }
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
        let controller = translation.controller_properties(101, "a:9093", Path::new("/meta"));
        assert_eq!(controller["config.providers.file.class"], "d");
    }

    #[test]
    fn any_text_round_trips_through_a_properties_file() {
        let properties = Properties::from([("a b=".into(), "x\\y #z\n\u{e9}\u{1f600}\"q".into())]);
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), render(&properties)).unwrap();
        assert_eq!(config::client_properties::read(file.path()).unwrap(), properties);
    }
}
