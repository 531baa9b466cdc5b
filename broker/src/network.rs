//! Applies dynamic configuration changes to the listeners, their security settings and the
//! connection limits.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, TcpListener};
use std::sync::Arc;

use authentication::client::ClientCredentials;
use config::{
    ConfigError, ConfigErrors, DynamicSettings, Listener, Listeners, SecurityProtocol, Settings,
    setting,
};
use metadata::control::AlterConfigs;
use metadata::{ClusterImage, ConfigResource};
use startup::{ListenerSecurity, ServerCredentials};
use tls::HandshakeCheck;
use tokio::sync::watch;

/// The prefixes of the dynamic config keys that affect listeners and connections.
const KEY_PREFIXES: [&str; 5] = ["listener", "max.connection", "principal.", "sasl.", "ssl."];

/// The dynamic values of the network config keys, as `[cluster-wide defaults, this broker's
/// overrides]`.
pub type DynamicConfigs = [BTreeMap<String, String>; 2];

pub struct NetworkConfigManager {
    settings: Arc<Settings>,
    /// The listeners that are registered with the controller.
    registered: Listeners,
    security: ServerCredentials,
    current: watch::Sender<Arc<NetworkConfig>>,
}

/// An immutable snapshot of the listener configurations and connection limits.
#[derive(Default)]
pub struct NetworkConfig {
    pub listeners: BTreeMap<String, Arc<ListenerConfig>>,
    pub limits: Limits,
    pub per_ip: usize,
    pub per_ip_overrides: BTreeMap<IpAddr, usize>,
}

pub struct ListenerConfig {
    pub listener: Listener,
    pub is_inter_broker: bool,
    pub security: ListenerSecurity,
    pub limits: Limits,
}

/// Connection limits. `None` means unlimited.
#[derive(Clone, Copy, Default)]
pub struct Limits {
    /// The limit on open connections (`max.connections`).
    pub connections: Option<usize>,
    /// The limit on new connections per second (`max.connection.creation.rate`).
    pub rate: Option<usize>,
}

/// A dynamic configuration that this broker cannot apply.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidNetworkConfig(String);

impl From<ConfigErrors> for InvalidNetworkConfig {
    fn from(all: ConfigErrors) -> Self {
        let lines: Vec<_> =
            all.errors.iter().map(|it| format!("{}; {}", it.reason, it.suggestion)).collect();
        Self(lines.join(". "))
    }
}

impl NetworkConfigManager {
    pub fn new(
        settings: Arc<Settings>,
        registered: Listeners,
        security: ServerCredentials,
    ) -> Result<Self, ConfigErrors> {
        let network = Self { settings, registered, security, current: watch::Sender::default() };
        let initial = network.settings.with_dynamic(&BTreeMap::new(), &BTreeMap::new());
        network.publish(network.load_network_config(&initial, &network.registered.listeners)?);
        Ok(network)
    }

    /// The SASL login with which this broker connects to the others, if the cluster secret is not enough.
    pub fn inter_broker_login(&self) -> Option<&ClientCredentials> {
        self.security.inter_broker_login.as_ref()
    }

    pub fn subscribe(&self) -> watch::Receiver<Arc<NetworkConfig>> {
        self.current.subscribe()
    }

    pub fn config(&self) -> Arc<NetworkConfig> {
        self.current.borrow().clone()
    }

    pub fn dynamic_configs(&self, image: &ClusterImage) -> DynamicConfigs {
        [ConfigResource::BrokerDefault, ConfigResource::Broker(self.settings.node_id())].map(
            |resource| {
                image
                    .configs
                    .get(&resource)
                    .map(|values| network_configs(values))
                    .unwrap_or_default()
            },
        )
    }

    /// The dynamic network settings as they would be after `change`. `None` if it leaves them
    /// unchanged, or is malformed, in which case the controller rejects it.
    pub fn preview_change(
        &self,
        image: &ClusterImage,
        change: &AlterConfigs,
    ) -> Option<DynamicConfigs> {
        let index = match change.resource {
            ConfigResource::BrokerDefault => 0,
            ConfigResource::Broker(_) => 1,
            _ => return None,
        };
        let mut dynamic = self.dynamic_configs(image);
        let after = network_configs(&change.preview(&dynamic[index]).ok()?);
        let before = std::mem::replace(&mut dynamic[index], after);
        (before != dynamic[index]).then_some(dynamic)
    }

    /// Checks that the `dynamic` network settings could be applied, and that new ports are free.
    /// Rejects keys that would have no effect, unless they are already in `stored`. Blocks.
    pub fn validate(
        &self,
        stored: &DynamicConfigs,
        dynamic: &DynamicConfigs,
    ) -> Result<(), InvalidNetworkConfig> {
        let (known, mut errors) = (self.ineffective_keys(stored), self.ineffective_keys(dynamic));
        errors.retain(|error| !known.contains(error));
        if !errors.is_empty() {
            return Err(ConfigErrors { errors }.into());
        }
        let (current, (_, next)) = (self.config(), self.validate_and_load_config(dynamic)?);
        let inter_broker = |config: &NetworkConfig| {
            config.listeners.get(&self.registered.inter_broker)?.security.tls.clone()
        };
        if let Some((old, new)) = inter_broker(&current).zip(inter_broker(&next)) {
            new.stores()
                .check_replacement(old.stores(), HandshakeCheck::ClientAndServer)
                .map_err(|error| InvalidNetworkConfig(error.to_string()))?;
        }
        for listener in next.listeners.values().map(|it| &it.listener) {
            if current.listeners.values().all(|it| it.listener.port != listener.port) {
                let bound =
                    listener.bind_addresses().and_then(|addresses| TcpListener::bind(&*addresses));
                bound.map_err(|error| {
                    InvalidNetworkConfig(format!(
                        "listeners: cannot bind {}: {error}",
                        listener.bind_address()
                    ))
                })?;
            }
        }
        Ok(())
    }

    /// Applies the dynamic network settings to new connections. Blocks the calling thread.
    pub fn apply(&self, dynamic: &DynamicConfigs) -> Result<(), InvalidNetworkConfig> {
        let (settings, next) = self.validate_and_load_config(dynamic)?;
        for ConfigError { reason, suggestion, .. } in self.ineffective_keys(dynamic) {
            tracing::warn!("dynamic configuration: {reason}; {suggestion}");
        }
        self.new_warnings(&settings).iter().for_each(|warning| tracing::warn!("{warning}"));
        if let Some(listener) = self.registered.find_by_name(&self.registered.inter_broker) {
            self.security
                .reconfigure_inter_broker(&settings, listener)
                .map_err(|error| InvalidNetworkConfig(error.to_string()))?;
        }
        self.publish(next);
        Ok(())
    }

    /// Applies a fallback when [`Self::apply`] rejects the dynamic configuration at startup. First
    /// retries without the dynamically configured listeners, which may conflict with an edited
    /// configuration file. If that also fails, returns the listeners that must stay closed, because
    /// their static configuration may be less secure. Blocks the calling thread.
    pub fn apply_startup_fallback(&self, mut dynamic: DynamicConfigs) -> BTreeSet<String> {
        for values in &mut dynamic {
            values.remove("listeners");
            values.remove("listener.security.protocol.map");
        }
        if self.apply(&dynamic).is_ok() {
            return BTreeSet::new();
        }
        let wanted = self.settings.with_dynamic(&dynamic[0], &dynamic[1]);
        let security = |settings: &Settings, name: &str| {
            let mut properties = settings.listener_security_properties(name, None);
            properties.retain(|key, _| !key.starts_with("max.connection"));
            // Also compare whether `ssl.client.auth` is set with the listener prefix, because
            // SASL_SSL listeners ignore the unprefixed key.
            (properties, settings.listener_override(name, "ssl.client.auth").is_some())
        };
        let affected = self.registered.listeners.iter().filter(|it| {
            it.security_protocol != SecurityProtocol::Plaintext
                && security(&wanted, &it.name) != security(&self.settings, &it.name)
        });
        affected.map(|it| it.name.clone()).collect()
    }

    /// The configuration warnings that the dynamic settings cause, excluding those that the
    /// configuration file already causes.
    fn new_warnings(&self, settings: &DynamicSettings) -> Vec<String> {
        let wanted = Listeners::of_broker(settings, &config::host_name());
        let mut warnings =
            settings.unprefixed_key_warnings(wanted.as_ref().unwrap_or(&self.registered));
        warnings.retain(|it| !self.settings.warnings().contains(it));
        warnings
    }

    fn ineffective_keys(&self, [default, own]: &DynamicConfigs) -> Vec<ConfigError> {
        let settings = self.settings.with_dynamic(default, own);
        let wanted = Listeners::of_broker(&settings, &config::host_name());
        let listeners = wanted.as_ref().unwrap_or(&self.registered);
        settings.check_dynamic_listener_keys(listeners, default.keys().chain(own.keys()))
    }

    fn validate_and_load_config(
        &self,
        [default, own]: &DynamicConfigs,
    ) -> Result<(DynamicSettings, NetworkConfig), ConfigErrors> {
        let settings = self.settings.with_dynamic(default, own);
        let wanted = Listeners::of_broker(&settings, &config::host_name())?;
        // Reject changes to listeners that are registered with the controller. The controller would
        // treat a closed port as a dead broker, and clients would still be directed to that port.
        let changed = self
            .registered
            .listeners
            .iter()
            .find(|it| wanted.find_by_name(&it.name) != Some(it))
            .map(|it| &it.name);
        let controller = (wanted.controller_protocol != self.registered.controller_protocol)
            .then_some(&wanted.controller);
        if let Some(name) = changed.or(controller) {
            let reason = format!("listeners: {name} cannot be changed or removed dynamically");
            return Err(settings
                .error_at_key(
                    "listeners",
                    reason,
                    "edit the configuration file and restart the broker",
                )
                .into());
        }
        // The controller compares only the file with the cluster's rules.
        let rules = settings.access_rules(&wanted);
        if !rules.may_be_weaker
            && !rules.login.satisfies(self.settings.access_rules(&self.registered).login)
        {
            let reason = "the broker's file requires a login, and the dynamic settings would not";
            let advice = "use SASL or ssl.client.auth=required, or see docs/security/acls.md";
            return Err(settings.error_at_key("listeners", reason.to_owned(), advice).into());
        }
        let next = self.load_network_config(&settings, &wanted.listeners)?;
        Ok((settings, next))
    }

    fn load_network_config(
        &self,
        settings: &DynamicSettings,
        wanted: &[Listener],
    ) -> Result<NetworkConfig, ConfigErrors> {
        let (current, mut listeners) = (self.config(), BTreeMap::new());
        for listener in wanted {
            let previous = current.listeners.get(&listener.name).map(|it| &it.security);
            let config = ListenerConfig {
                listener: listener.clone(),
                is_inter_broker: listener.name == self.registered.inter_broker,
                security: self.security.load_listener(settings, listener, previous)?,
                limits: Limits::new(|key| settings.listener_override(&listener.name, key)),
            };
            listeners.insert(listener.name.clone(), Arc::new(config));
        }
        let per_ip_overrides = startup::per_ip_overrides(settings, |it| tracing::warn!("{it}"))?;
        let limits = Limits::new(|key| settings.raw_value_by_name(key));
        Ok(NetworkConfig {
            listeners,
            limits,
            per_ip: settings.get(setting!("max.connections.per.ip")) as usize,
            per_ip_overrides,
        })
    }

    fn publish(&self, next: NetworkConfig) {
        let reloader = &self.security.reloader;
        for name in self.config().listeners.keys() {
            if next.listeners.get(name).is_none_or(|it| it.security.tls.is_none()) {
                reloader.unwatch(name);
            }
        }
        for name in self.config().listeners.keys().chain(next.listeners.keys()) {
            reloader.watch_keytab(name, next.listeners.get(name).map(|it| &it.security));
        }
        for (name, config) in &next.listeners {
            if let Some(acceptor) = &config.security.tls {
                reloader.watch(
                    name,
                    acceptor.stores(),
                    config.is_inter_broker.then_some(HandshakeCheck::ClientAndServer),
                );
            }
        }
        self.current.send_replace(Arc::new(next));
    }
}

impl Limits {
    fn new<'a>(value: impl Fn(&str) -> Option<&'a str>) -> Self {
        let limit = |key| {
            Some(value(key)?.parse::<i32>().ok().filter(|it| *it < i32::MAX)?.max(1) as usize)
        };
        Self { connections: limit("max.connections"), rate: limit("max.connection.creation.rate") }
    }
}

fn network_configs(values: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let values =
        values.iter().filter(|(key, _)| KEY_PREFIXES.iter().any(|prefix| key.starts_with(prefix)));
    values.map(|(key, value)| (key.clone(), value.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a startup whose dynamic configuration disables one of two SASL mechanisms and also
    /// has the `invalid` entry. Returns the network and the listeners that must not serve.
    fn start_with(invalid: (&str, &str)) -> (NetworkConfigManager, BTreeSet<String>) {
        let text = "node.id=1\nsasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512\n\
                    listeners=PLAINTEXT://127.0.0.1:1,SASL_PLAINTEXT://127.0.0.1:2";
        let settings = Settings::from_text(text, "test", &[]).unwrap();
        let listeners = Listeners::of_broker(&settings, "localhost").unwrap();
        let network =
            NetworkConfigManager::new(Arc::new(settings), listeners, ServerCredentials::default())
                .unwrap();
        let own = [("sasl.enabled.mechanisms", "SCRAM-SHA-512"), invalid];
        let own = own.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let dynamic = [BTreeMap::new(), BTreeMap::from(own)];
        assert!(network.apply(&dynamic).is_err());
        let withheld = network.apply_startup_fallback(dynamic);
        (network, withheld)
    }

    #[test]
    fn outdated_dynamic_listeners_do_not_undo_other_dynamic_settings() {
        let (network, withheld) = start_with(("listeners", "PLAINTEXT://127.0.0.1:3"));
        assert!(withheld.is_empty());
        assert_eq!(network.config().listeners["SASL_PLAINTEXT"].security.mechanisms.len(), 1);
    }

    #[test]
    fn dynamic_client_authentication_without_an_ssl_listener_is_reported() {
        let (network, _) = start_with(("listeners", "PLAINTEXT://127.0.0.1:3"));
        let own = [("ssl.client.auth".to_owned(), "required".to_owned())].into();
        let warnings = network.new_warnings(&network.settings.with_dynamic(&BTreeMap::new(), &own));
        assert!(
            matches!(&warnings[..], [it] if it.contains("ssl.client.auth has no effect")),
            "{warnings:?}"
        );
    }

    #[test]
    fn a_listener_does_not_serve_without_its_dynamic_security_settings() {
        let (_, withheld) = start_with(("principal.builder.class", "a.B"));
        assert_eq!(Vec::from_iter(withheld), ["SASL_PLAINTEXT"]);
    }
}
