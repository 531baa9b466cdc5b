//! Which settings belong in the file of which server.

use config::Scope;
use health::Role;

/// Whether the key applies to servers of this role. False for an unknown key.
pub fn key_applies_to_role(key: &str, role: Role) -> bool {
    let is_shared = |listener: &str| {
        ["CONTROLLER", config::METRICS_LISTENER].iter().any(|it| it.eq_ignore_ascii_case(listener))
    };
    if config::parse_listener_key(key).is_some_and(|(listener, _)| !is_shared(listener)) {
        return role == Role::Broker;
    }
    if config::providers::is_provider_key(key) {
        return role != Role::ZooKeeper;
    }
    config::known_key(key).is_some_and(|key| match key.scope {
        Scope::Both => role != Role::ZooKeeper,
        Scope::Broker => role == Role::Broker,
        Scope::Controller => role == Role::Controller,
        Scope::Topic | Scope::Group | Scope::ClientMetrics => false,
    })
}

/// Whether a generated security setting belongs in this role's file. Brokers omit
/// `ssl.client.auth`: their listeners use SASL, and only controllers ask for client certificates.
pub fn needs_security_key(key: &str, role: Role) -> bool {
    key_applies_to_role(key, role) && !(key == "ssl.client.auth" && role == Role::Broker)
}

/// The key without its time unit, which is the same for `log.retention.ms` and `log.retention.hours`.
pub fn without_unit(key: &str) -> &str {
    [".ms", ".minutes", ".hours"].iter().find_map(|unit| key.strip_suffix(unit)).unwrap_or(key)
}
