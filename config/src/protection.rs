//! Finds settings that ask for protection and would otherwise be ignored silently.

use crate::listener_keys::PREFIX;
use crate::loader::Loader;
use crate::{Listeners, Place, SecurityProtocol, Source};

/// Variables, without `KAFKA_`, that the start scripts of Kafka's container images translate, and the
/// keys to set instead.
const IMAGE_VARIABLES: [(&str, &str); 12] = [
    ("CERTIFICATE_PASSWORD", "ssl.keystore.password"),
    ("CLIENT_PASSWORDS", "sasl.jaas.config"),
    ("CLIENT_USERS", "sasl.jaas.config"),
    ("CONTROLLER_PASSWORD", "janus.cluster.secret.file"),
    ("INTER_BROKER_PASSWORD", "sasl.jaas.config"),
    ("SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
    ("TLS_", "the ssl.* keys"),
    ("ZOOKEEPER_PASSWORD", "janus.zookeeper.sasl.jaas.config"),
    ("ZOOKEEPER_PROTOCOL", "zookeeper.ssl.client.enable or janus.zookeeper.sasl.jaas.config"),
    ("ZOOKEEPER_TLS_", "the zookeeper.ssl.* keys"),
    ("ZOOKEEPER_USER", "janus.zookeeper.sasl.jaas.config"),
];

const MECHANISM_SUFFIXES: [&str; 5] =
    ["", ".plain", ".scram-sha-256", ".scram-sha-512", ".oauthbearer"];

impl Loader {
    /// Reads the security settings in variables that name no key.
    pub(crate) fn read_security_variables(&mut self, environment: &[(String, String)]) {
        for (variable, value) in environment {
            let Some(name) = variable.strip_prefix("KAFKA_") else { continue };
            let place = Place::Environment(variable.clone());
            let is_off = ["", "none", "plaintext"].contains(&value.to_lowercase().as_str());
            // Kubernetes defines such variables for a service that is named kafka-tls.
            let is_service_link = name.contains("_PORT") || name.contains("_SERVICE_");
            if name == "OPTS" {
                self.read_java_options(value, &place);
            } else if let Some((_, key)) =
                IMAGE_VARIABLES.iter().find(|(prefix, _)| name.starts_with(prefix))
                && !is_off
                && !is_service_link
            {
                self.fail(
                    place,
                    "the server does not read this security setting",
                    format!("unset it and set {key}"),
                );
            }
        }
    }

    fn read_java_options(&mut self, options: &str, place: &Place) {
        for option in options.split_whitespace() {
            let (key, value) = match option.trim_matches(['"', '\'']).split_once('=') {
                Some(("-Djava.security.auth.login.config", path)) => (
                    "janus.jaas.file",
                    path.trim_start_matches(['=', '"', '\'']).trim_start_matches("file:"),
                ),
                Some(("-Dzookeeper.sasl.clientconfig", name)) => {
                    ("janus.zookeeper.sasl.jaas.section", name)
                }
                Some(("-Dzookeeper.sasl.client", "false")) => {
                    ("janus.zookeeper.sasl.jaas.section", "")
                }
                Some(("-Dzookeeper.client.secure", value)) => {
                    ("zookeeper.ssl.client.enable", value)
                }
                _ => continue,
            };
            if !self.settings.is_set(key) {
                self.put(key, value, Source::Environment, place.clone());
            }
        }
    }

    /// A misspelled listener or key must not leave a secured listener weaker than intended.
    pub(crate) fn check_listener_keys(&mut self, listeners: &Listeners) {
        let secured = || {
            listeners
                .listeners
                .iter()
                .filter(|it| it.security_protocol != SecurityProtocol::Plaintext)
        };
        for (name, place) in std::mem::take(&mut self.unknown_listener_keys) {
            let lower = name.to_lowercase().replace('_', ".");
            let rest = secured().find_map(|it| {
                lower.strip_prefix(&format!("{PREFIX}{}", it.name.to_lowercase().replace('_', ".")))
            });
            if rest.is_some_and(|rest| rest.contains(".ssl.") || rest.contains(".sasl.")) {
                self.fail(
                    place,
                    format!("unknown key '{name}'"),
                    "see docs/reference/configuration.md for the supported keys",
                );
            }
        }
        let map = self.settings.str("listener.security.protocol.map").to_owned();
        let mapped = map.split(',').filter_map(|entry| Some(entry.split_once(':')?.0.trim()));
        let names =
            mapped.chain([listeners.controller.as_str(), crate::listeners::METRICS_LISTENER]);
        let scopes: Vec<String> =
            names.flat_map(|name| MECHANISM_SUFFIXES.map(|it| format!("{name}{it}"))).collect();
        for value in self.settings.listener_values.clone().iter() {
            if scopes.iter().any(|scope| value.is_for(scope)) {
                continue;
            }
            let reason =
                format!("'{}' names an unknown listener or an unsupported mechanism", value.name());
            match secured().next() {
                Some(_) => self.fail(
                    value.place.clone(),
                    reason,
                    "use a name from listener.security.protocol.map, or remove it",
                ),
                None => self.warn(&value.place, reason),
            }
        }
    }
}
