//! Finds security settings that would otherwise be silently ignored.

use std::sync::Arc;

use crate::listener_keys::{ListenerOverride, PREFIX, known_key};
use crate::loader::Loader;
use crate::settings::expect_server_key;
use crate::variable::{IMAGE_VARIABLES, variable_to_key};
use crate::{
    ConfigError, Key, KeySupport, Listeners, METRICS_LISTENER, Origin, SecurityProtocol, Settings,
    Source, nearest_key_name, server_key, server_keys, setting,
};

/// The prefixes of security keys. An environment variable that nearly matches such a key is treated
/// as a typo.
const SECURITY_KEY_PREFIXES: [&str; 13] = [
    "authorizer.",
    "janus.access.",
    "janus.cluster.secret.",
    "janus.jaas.",
    "janus.metrics.ssl.",
    "janus.zookeeper.sasl.",
    "listener.security.",
    "sasl.",
    "security.",
    "ssl.",
    "super.users",
    "zookeeper.set.acl",
    "zookeeper.ssl.",
];

const CLIENT_AUTH: &str = "ssl.client.auth";
const MECHANISMS: &str = "sasl.enabled.mechanisms";

const MECHANISM_SUFFIXES: [&str; 6] =
    ["", ".plain", ".scram-sha-256", ".scram-sha-512", ".oauthbearer", ".gssapi"];

impl Settings {
    /// Validates a broker's dynamic `listener.name.*` configs with the same checks as for static
    /// configs. `names` lists all of the broker's dynamic keys, including unknown ones.
    pub fn check_dynamic_listener_keys<'a>(
        &self,
        listeners: &Listeners,
        names: impl Iterator<Item = &'a String>,
    ) -> Vec<ConfigError> {
        let mut loader = Loader::default();
        loader.settings = self.clone();
        Arc::make_mut(&mut loader.settings.listener_values)
            .extend(self.dynamic_listener_values.iter().cloned());
        let unknown = names.filter(|name| name.starts_with(PREFIX) && known_key(name).is_none());
        loader.unknown_listener_keys.extend(unknown.map(|name| (name.clone(), self.origin(name))));
        loader.check_listener_overrides(listeners);
        for value in &self.dynamic_listener_values {
            let is_static =
                |name: &str| value.applies_to_scope(name) && listeners.find_by_name(name).is_none();
            if is_static(METRICS_LISTENER) || is_static(&listeners.controller) {
                let reason = format!("'{}' cannot be changed dynamically", value.full_key_name());
                loader.add_error(value.origin.clone(), reason, "set it in the configuration file");
            }
        }
        loader.errors
    }

    /// Warns about dynamic security settings that apply to none of the listeners.
    pub fn unprefixed_key_warnings(&self, listeners: &Listeners) -> Vec<String> {
        let mut loader = Loader::default();
        loader.settings = self.clone();
        loader.settings.warnings.clear();
        loader.warn_of_unused_security_keys(listeners);
        loader.settings.warnings
    }
}

impl Loader {
    /// Looks for security settings in environment variables that map to no key, such as
    /// `KAFKA_OPTS`.
    pub(crate) fn read_security_variables(&mut self, environment: &[(String, String)]) {
        for (variable, value) in environment {
            let Some(name) = variable.strip_prefix("KAFKA_") else { continue };
            let origin = Origin::Environment(variable.clone());
            let is_off = ["", "none", "plaintext"].contains(&value.to_lowercase().as_str());
            // Skip the variables that Kubernetes defines for a service with a name such as
            // `kafka-tls`.
            let is_service_link = name.contains("_PORT") || name.contains("_SERVICE_");
            if name == "OPTS" {
                self.read_java_options(value, &origin);
            } else if is_off || is_service_link {
                continue;
            } else if let Some((_, key)) =
                IMAGE_VARIABLES.iter().find(|(prefix, _)| name.starts_with(prefix))
            {
                self.add_error(
                    origin,
                    "the server does not read this security setting",
                    format!("unset it and set {key}"),
                );
            } else if let Some(key) = misspelled_security_key(name) {
                let meant = key.name.to_uppercase().replace('.', "_");
                self.add_error(
                    origin,
                    "unknown security setting",
                    format!("did you mean KAFKA_{meant}?"),
                );
            }
        }
    }

    fn read_java_options(&mut self, options: &str, origin: &Origin) {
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
            if !self.settings.is_set(expect_server_key(key)) {
                self.validate_and_set(key, value, Source::Environment, origin.clone());
            }
        }
    }

    /// Rejects misspelled `listener.name.*` keys that would leave a listener less secure than
    /// intended.
    pub(crate) fn check_listener_overrides(&mut self, listeners: &Listeners) {
        let secured = || {
            listeners
                .listeners
                .iter()
                .filter(|it| it.security_protocol != SecurityProtocol::Plaintext)
        };
        for (name, origin) in std::mem::take(&mut self.unknown_listener_keys) {
            let lower = name.to_lowercase().replace('_', ".");
            let rest = secured().find_map(|it| {
                lower.strip_prefix(&format!("{PREFIX}{}", it.name.to_lowercase().replace('_', ".")))
            });
            if rest.is_some_and(|rest| rest.contains(".ssl.") || rest.contains(".sasl.")) {
                self.add_error(
                    origin,
                    format!("unknown key '{name}'"),
                    "see docs/reference/configuration.md for the supported keys",
                );
            }
        }
        let map =
            self.settings.get(setting!("listener.security.protocol.map").allow_static()).to_owned();
        let mapped = map.split(',').filter_map(|entry| Some(entry.split_once(':')?.0.trim()));
        let names = mapped.clone().chain([listeners.controller.as_str(), METRICS_LISTENER]);
        let scopes: Vec<String> =
            names.flat_map(|name| MECHANISM_SUFFIXES.map(|it| format!("{name}{it}"))).collect();
        for value in self.settings.listener_values.clone().iter() {
            let problem = match scopes.iter().any(|scope| value.applies_to_scope(scope)) {
                true => self.ineffective_setting_reason(value, listeners),
                false => Some((
                    "names an unknown listener or an unsupported mechanism",
                    "use a name from listener.security.protocol.map, or remove it",
                )),
            };
            let Some((reason, suggestion)) = problem else { continue };
            let reason = format!("'{}' {reason}", value.full_key_name());
            let meant = mapped.clone().find_map(|name| variable_for_longer_name(value, name));
            let suggestion = meant.unwrap_or_else(|| suggestion.to_owned());
            match secured().next() {
                Some(_) => self.add_error(value.origin.clone(), reason, suggestion),
                None => self.add_warning(&value.origin, format!("{reason}; {suggestion}")),
            }
        }
        self.warn_of_unused_security_keys(listeners);
    }

    /// Checks that a per-listener security setting takes effect on its listener. If it does not,
    /// returns the reason and a suggested fix.
    fn ineffective_setting_reason(
        &self,
        value: &ListenerOverride,
        listeners: &Listeners,
    ) -> Option<(&'static str, &'static str)> {
        let key = value.key.name;
        let is_tls_key = key.starts_with("ssl.");
        let has_mechanism = |name: &str| {
            MECHANISM_SUFFIXES[1..].iter().any(|it| value.applies_to_scope(&format!("{name}{it}")))
        };
        if (is_tls_key || key == MECHANISMS)
            && listeners.listeners.iter().any(|it| has_mechanism(&it.name))
        {
            return Some(("cannot be set for one mechanism", "remove the mechanism from the key"));
        }
        let asks_for_certificate = key == CLIENT_AUTH && value.value != "none";
        if value.applies_to_scope(METRICS_LISTENER) {
            return (asks_for_certificate
                && !self.settings.get(setting!("janus.metrics.ssl.enable")))
            .then_some(("has no effect without TLS", "set janus.metrics.ssl.enable=true"));
        }
        let listener = listeners.listeners.iter().find(|it| value.applies_to_scope(&it.name))?;
        let protocol = listener.security_protocol;
        let is_controller = listener.name == listeners.controller;
        if asks_for_certificate
            && !protocol.has_tls()
            && !(is_controller && self.is_controller_tls_optional())
        {
            return Some(("has no effect without TLS", "map the listener to SSL or SASL_SSL"));
        }
        (key == MECHANISMS && !protocol.has_sasl())
            .then_some(("has no effect without SASL", "map the listener to SASL_SSL"))
    }

    /// Warns about security keys that no listener uses. This is not an error, because an operator
    /// who secures a running cluster sets these keys before adding the listeners.
    fn warn_of_unused_security_keys(&mut self, listeners: &Listeners) {
        let protocols = || listeners.listeners.iter().map(|it| it.security_protocol);
        let asks_for_certificate =
            self.settings.get(setting!(CLIENT_AUTH).allow_static()) != "none";
        if asks_for_certificate
            && !protocols().any(|it| it == SecurityProtocol::Ssl)
            && !self.is_controller_tls_optional()
        {
            let origin = self.settings.origin(CLIENT_AUTH);
            self.add_warning(
                &origin,
                format!(
                    "{CLIENT_AUTH} has no effect, because no listener uses SSL; for SASL_SSL, set \
                     {PREFIX}NAME.{CLIENT_AUTH}"
                ),
            );
        }
        let is_broker = !listeners.inter_broker.is_empty();
        if is_broker
            && self.settings.is_set(setting!(MECHANISMS))
            && !protocols().any(|it| it.has_sasl())
        {
            let origin = self.settings.origin(MECHANISMS);
            self.add_warning(
                &origin,
                format!("{MECHANISMS} has no effect, because no listener uses SASL"),
            );
        }
    }

    fn is_controller_tls_optional(&self) -> bool {
        self.settings.get(setting!("janus.controller.ssl.optional"))
    }
}

/// Suggests the variable that sets `value` for `listener`, if the end of that name was read as the
/// start of the key. For the listener `INTERNAL_SSL`, `..._INTERNAL_SSL_CLIENT_AUTH` is such a case.
fn variable_for_longer_name(value: &ListenerOverride, listener: &str) -> Option<String> {
    let spelled = |text: &str| text.to_uppercase().replace(['.', '-'], "_");
    let (name, key) = (spelled(listener), spelled(value.key.name));
    let end = name.strip_prefix(&format!("{}_", spelled(&value.scope)))?;
    (value.source == Source::Environment && key.starts_with(&format!("{end}_"))).then(|| {
        let name = listener.to_uppercase().replace('_', "__").replace('-', "___");
        format!("for the listener {listener}, write KAFKA_LISTENER_NAME_{name}_{key}")
    })
}

/// The security key that an unknown environment variable probably misspells. `variable` excludes
/// the `KAFKA_` prefix.
fn misspelled_security_key(variable: &str) -> Option<&'static Key> {
    let name = variable_to_key(variable.strip_prefix("CFG_").unwrap_or(variable));
    if server_key(&name).is_some() || name.starts_with(PREFIX) {
        return None;
    }
    let key = server_key(nearest_key_name(&name, server_keys())?)?;
    let is_security = SECURITY_KEY_PREFIXES.iter().any(|prefix| key.name.starts_with(prefix));
    (is_security && key.usage == KeySupport::Used).then_some(key)
}
