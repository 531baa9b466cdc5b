//! What an environment variable means to a server.

use crate::listener_keys::PREFIX;
use crate::providers::is_provider_key;
use crate::{nearest, server_key, server_keys};

/// Variables, without `KAFKA_`, that the start scripts of Kafka's container images translate, and the
/// keys to set instead.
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

/// The meaning of a variable's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Variable {
    /// It sets this key.
    Key(String),
    /// It was probably meant to set a key. The text is the warning.
    Misspelled(String),
    /// A security setting that only the start scripts of container images translate.
    OfImage,
    /// It belongs to another program.
    Unrelated,
}

impl Variable {
    pub fn named(variable: &str) -> Self {
        let Some(rest) = variable.strip_prefix("KAFKA_") else { return Self::Unrelated };
        let name = name_of_variable(rest.strip_prefix("CFG_").unwrap_or(rest));
        if server_key(&name).is_some() || name.starts_with(PREFIX) || is_provider_key(&name) {
            return Self::Key(name);
        }
        if IMAGE_VARIABLES.iter().any(|(prefix, _)| rest.starts_with(prefix)) {
            return Self::OfImage;
        }
        match nearest(&name, server_keys()) {
            Some(key) => Self::Misspelled(format!("unknown key '{name}'; did you mean {key}?")),
            // No other program uses this prefix.
            None if rest.starts_with("CFG_") => Self::Misspelled(format!("unknown key '{name}'")),
            None => Self::Unrelated,
        }
    }
}

/// `LOG_DIRS` is `log.dirs`; `__` stands for `_`, and `___` for `-`.
pub(crate) fn name_of_variable(rest: &str) -> String {
    let name = rest.to_lowercase().replace("___", "-").replace("__", "\0").replace('_', ".");
    name.replace('\0', "_")
}
