//! Maps `KAFKA_*` environment variables to config keys.

use crate::listener_keys::PREFIX;
use crate::providers::is_provider_key;
use crate::{nearest_key_name, server_key, server_keys};

/// Environment variables that only the start scripts of Kafka's container images understand. Each
/// entry has the variable's name without `KAFKA_`, and the config keys to set instead.
pub(crate) const IMAGE_VARIABLES: [(&str, &str); 12] = [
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

/// The classification of an environment variable by its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VariableKind {
    /// The variable sets this config key.
    Key(String),
    /// The variable looks like a misspelled config key. The text is the warning to log.
    Misspelled(String),
    /// A security variable that the start scripts of Kafka's container images translate to config
    /// keys, but Janus does not.
    OfImage,
    /// The variable is not a Janus setting, and is ignored.
    Unrelated,
}

impl VariableKind {
    pub fn classify(variable: &str) -> Self {
        let Some(rest) = variable.strip_prefix("KAFKA_") else { return Self::Unrelated };
        let name = variable_to_key(rest.strip_prefix("CFG_").unwrap_or(rest));
        if server_key(&name).is_some() || name.starts_with(PREFIX) || is_provider_key(&name) {
            return Self::Key(name);
        }
        if IMAGE_VARIABLES.iter().any(|(prefix, _)| rest.starts_with(prefix)) {
            return Self::OfImage;
        }
        match nearest_key_name(&name, server_keys()) {
            Some(key) => Self::Misspelled(format!("unknown key '{name}'; did you mean {key}?")),
            // Always warn about an unknown `KAFKA_CFG_*` variable: no other program uses that
            // prefix.
            None if rest.starts_with("CFG_") => Self::Misspelled(format!("unknown key '{name}'")),
            None => Self::Unrelated,
        }
    }
}

/// Converts an environment variable's name to a key: `LOG_DIRS` becomes `log.dirs`, `__` becomes
/// `_`, and `___` becomes `-`.
pub(crate) fn variable_to_key(rest: &str) -> String {
    let name = rest.to_lowercase().replace("___", "-").replace("__", "\0").replace('_', ".");
    name.replace('\0', "_")
}
