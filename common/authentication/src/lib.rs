//! SASL mechanisms, JAAS configuration and principal mapping rules.
//!
//! `client` and `server` are the two ends of a SASL exchange; `scram` and `oauth` hold what they share.
//! Nothing here opens a file or socket or reads a clock. Only servers have GSSAPI (`kerberos`).

pub mod client;
mod error;
pub mod jaas;
mod jwk;
pub mod kerberos;
mod kerberos_names;
mod mapping;
mod mechanism;
pub mod oauth;
pub mod scram;
pub mod server;
mod token;

pub use error::{ConfigError, Error};
pub use mapping::MappingRules;
pub use mechanism::{Mechanism, UnsupportedMechanism};

/// Settings by their Kafka names, without a listener prefix.
pub type Properties = std::collections::BTreeMap<String, String>;

fn non_empty_property<'a>(properties: &'a Properties, key: &str) -> Option<&'a str> {
    properties.get(key).map(String::as_str).filter(|value| !value.is_empty())
}
