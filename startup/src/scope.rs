//! The effective settings of one listener or SASL mechanism. Errors say where a key was set.

use std::fmt::Display;

use authentication::{Mechanism, UnsupportedMechanism, jaas};
use config::{ConfigError, Listener, Settings};
use tls::{Acceptor, Connector, Properties};

use crate::stand_ins;

/// The classes in `org.apache.kafka.common.security` whose behavior Janus implements.
const BUILT_IN_CLASSES: [&str; 18] = [
    "BrokerJwtValidator",
    "ClientCredentialsJwtRetriever",
    "DefaultJwtRetriever",
    "DefaultJwtValidator",
    "DefaultKafkaPrincipalBuilder",
    "DefaultLogin",
    "DefaultSslEngineFactory",
    "FileJwtRetriever",
    "KerberosClientCallbackHandler",
    "KerberosLogin",
    "OAuthBearerLoginCallbackHandler",
    "OAuthBearerUnsecuredLoginCallbackHandler",
    "OAuthBearerUnsecuredValidatorCallbackHandler",
    "OAuthBearerValidatorCallbackHandler",
    "PlainServerCallbackHandler",
    "SaslClientCallbackHandler",
    "SaslServerCallbackHandler",
    "ScramServerCallbackHandler",
];

pub(crate) struct ListenerSettings<'a> {
    pub(crate) settings: &'a Settings,
    listener: &'a str,
    mechanism: Option<&'static str>,
    pub(crate) properties: Properties,
}

impl<'a> ListenerSettings<'a> {
    pub(crate) fn new(
        settings: &'a Settings,
        listener: &'a str,
        mechanism: Option<Mechanism>,
    ) -> Self {
        let mechanism = mechanism.map(Mechanism::name);
        let mut properties = settings.listener_security_properties(listener, mechanism);
        if !settings.is_for_this_machine() {
            stand_ins::replace_stores(&mut properties);
        }
        Self { settings, listener, mechanism, properties }
    }

    pub(crate) fn of_listener(settings: &'a Settings, listener: &'a Listener) -> Self {
        let scope = Self::new(settings, &listener.name, None);
        if listener.security_protocol.has_sasl() {
            scope.without_ssl_only_settings()
        } else {
            scope
        }
    }

    /// Removes `ssl.principal.mapping.rules` from this listener's settings, and also
    /// `ssl.client.auth` unless it has the listener's prefix. In Kafka, these apply only to
    /// listeners with the SSL security protocol (KIP-684).
    pub(crate) fn without_ssl_only_settings(mut self) -> Self {
        self.properties.remove("ssl.principal.mapping.rules");
        if self.settings.listener_override(self.listener, "ssl.client.auth").is_none() {
            self.properties.remove("ssl.client.auth");
        }
        self
    }

    pub(crate) fn build_tls_acceptor(&self) -> Result<Acceptor, ConfigError> {
        self.reject_custom_classes("ssl.")?;
        Acceptor::new(&self.properties).map_err(|error| self.tls_error(error))
    }

    pub(crate) fn build_tls_connector(&self) -> Result<Connector, ConfigError> {
        self.reject_custom_classes("ssl.")?;
        Connector::new(&self.properties).map_err(|error| self.tls_error(error))
    }

    pub(crate) fn enabled_sasl_mechanisms(&self) -> Result<Vec<Mechanism>, ConfigError> {
        let key = "sasl.enabled.mechanisms";
        let parsed: Result<_, _> = self.properties[key]
            .trim_end_matches(',')
            .split(',')
            .map(str::parse::<Mechanism>)
            .collect();
        parsed
            .map_err(|error| self.error(key, error, UnsupportedMechanism::SUGGESTION_FOR_LISTENERS))
    }

    /// The JAAS options of a SASL mechanism's login module. Kafka ignores a `sasl.jaas.config` that
    /// has no mechanism prefix, so Janus uses such a value only if the JAAS file has no entry for
    /// the mechanism.
    pub(crate) fn jaas_options(
        &self,
        mechanism: Mechanism,
        section: &[jaas::LoginModuleEntry],
    ) -> Result<Properties, ConfigError> {
        let (key, mut properties) = ("sasl.jaas.config", self.properties.clone());
        if !self.settings.is_set_for_mechanism(self.listener, mechanism.name(), key)
            && section.iter().any(|entry| entry.is_for_mechanism(mechanism))
            && properties.remove(key).is_some()
        {
            let reason = format!("the JAAS file takes precedence for {mechanism}");
            let suggestion = "remove it, or use the prefix listener.name.NAME.MECHANISM.";
            tracing::warn!("{}", self.error(key, reason, suggestion));
        }
        jaas::login_module_options(mechanism, &properties, section)
            .map_err(|error| self.sasl_error(error))
    }

    /// The value of a numeric key that has a default; 0 if it is negative.
    pub(crate) fn non_negative_setting(&self, key: &str) -> u64 {
        self.properties[key].parse().unwrap_or(0)
    }

    /// Rejects custom Java classes in the keys with this prefix. Ignoring one would skip its checks.
    pub(crate) fn reject_custom_classes(&self, prefix: &str) -> Result<(), ConfigError> {
        let is_built_in = |class: &str| {
            let name = class
                .strip_prefix("org.apache.kafka.common.security.")
                .and_then(|it| it.rsplit('.').next());
            class.is_empty() || name.is_some_and(|name| BUILT_IN_CLASSES.contains(&name))
        };
        let mut classes = self
            .properties
            .iter()
            .filter(|(key, _)| key.starts_with(prefix) && key.ends_with(".class"));
        match classes.find(|(_, class)| !is_built_in(class)) {
            Some((key, class)) => Err(self.error(
                key,
                format!("Janus cannot load the Java class {class}"),
                "remove the setting to use the built-in behavior",
            )),
            None => Ok(()),
        }
    }

    pub(crate) fn tls_error(&self, error: tls::Error) -> ConfigError {
        self.error(error.key, error.reason, error.suggestion)
    }

    pub(crate) fn sasl_error(&self, error: authentication::ConfigError) -> ConfigError {
        self.error(error.key, error.reason, error.suggestion)
    }

    pub(crate) fn error(
        &self,
        key: &str,
        reason: impl Display,
        suggestion: impl Into<String>,
    ) -> ConfigError {
        let (name, origin) = self.settings.listener_key_origin(self.listener, self.mechanism, key);
        ConfigError {
            origin,
            reason: format!("{name}: {reason} (listener {})", self.listener),
            suggestion: suggestion.into(),
        }
    }
}
