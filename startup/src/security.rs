//! Loads a server's credentials: the cluster secret, key stores and JAAS configuration.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use authentication::client::ClientCredentials;
use authentication::{Mechanism, UnsupportedMechanism, jaas};
use config::{
    ConfigError, ConfigErrors, Listener, METRICS_LISTENER, Role, ServerConfig, Settings, setting,
};
use grpc::auth::Secret;
use tls::{Acceptor, Connector, HandshakeCheck};
use tokio::net::TcpListener;
use util::text;

use crate::listener::ListenerSecurity;
use crate::pending_restart::StartupFiles;
use crate::reload::CredentialReloader;
use crate::scope::ListenerSettings;
use crate::{stand_ins, zookeeper};

const SECRET_FILE: &str = "janus.cluster.secret.file";
const JAAS_FILE: &str = "janus.jaas.file";
const JAAS_FILE_BYTES_MAX: u64 = 16 << 20;
const INTER_BROKER_MECHANISM: &str = "sasl.mechanism.inter.broker.protocol";

/// The credentials of one server. The default has none.
#[derive(Clone, Default)]
pub struct ServerCredentials {
    pub secret: Option<Secret>,
    /// The TLS configuration of the controller listener.
    pub controllers: grpc::Tls,
    pub zookeeper: tls::ZooKeeperSecurity,
    /// The TLS connector for connections to other brokers.
    pub inter_broker_tls: Option<Connector>,
    /// The SASL credentials with which this broker connects to other brokers. If `None`, it
    /// authenticates with the cluster secret only.
    pub inter_broker_login: Option<ClientCredentials>,
    pub reloader: CredentialReloader,
    metrics: Option<Acceptor>,
    /// Whether these settings alone show that the cluster is secured.
    is_secured: bool,
    jaas: Arc<jaas::File>,
}

impl ServerCredentials {
    /// Loads a server's credentials, except those of broker listeners (see [`ServerCredentials::load_listener`]).
    pub fn load(role: Role, server: &ServerConfig) -> Result<Self, ConfigErrors> {
        Self::load_from(role, server, None)
    }

    /// Like [`Self::load`]. For another machine, `jaas_copy` is read in place of its JAAS file.
    pub(crate) fn load_from(
        role: Role,
        server: &ServerConfig,
        jaas_copy: Option<&Path>,
    ) -> Result<Self, ConfigErrors> {
        let ServerConfig { settings, listeners, .. } = server;
        let interval = settings.get(setting!("janus.security.reload.interval.ms")).unsigned_abs();
        let reloader = match settings.is_for_this_machine() {
            true => CredentialReloader::new(Duration::from_millis(interval)),
            false => CredentialReloader::default(),
        };
        let jaas = read_jaas_file(settings, jaas_copy)?;
        StartupFiles::of(server).into_iter().for_each(|it| reloader.watch_startup_files(it));
        let mut security = Self {
            secret: load_and_watch_secret(settings, &reloader)?,
            zookeeper: zookeeper::load_security(settings, &jaas, &reloader)?,
            jaas: Arc::new(jaas),
            reloader,
            is_secured: settings.authorizer().is_some()
                || (role == Role::Broker && settings.access_rules(listeners).is_secured()),
            ..Self::default()
        };
        security.load_controller_listener(role, server)?;
        if settings.get(setting!("janus.metrics.ssl.enable")) {
            let acceptor = ListenerSettings::new(settings, METRICS_LISTENER, None)
                .without_ssl_only_settings()
                .build_tls_acceptor()?;
            security.reloader.watch(METRICS_LISTENER, acceptor.stores(), None);
            security.metrics = Some(acceptor);
        }
        if let Some(listener) = listeners.find_by_name(&listeners.inter_broker) {
            security.load_inter_broker(settings, listener)?;
            if listener.security_protocol.has_tls() && !listeners.controller_protocol.has_tls() {
                tracing::warn!(
                    "connections to controllers carry credentials but are not encrypted; map {}:SSL in \
                     listener.security.protocol.map (docs/security/migration.md)",
                    listeners.controller
                );
            }
            let has_sasl = listeners.listeners.iter().any(|it| it.security_protocol.has_sasl());
            if !has_sasl && security.jaas.contains_key("KafkaServer") {
                tracing::warn!(
                    "{JAAS_FILE}: the KafkaServer section has no effect, because no listener uses SASL"
                );
            }
        }
        Ok(security)
    }

    /// Like [`Self::load`], and checks that a broker's listeners load too. May block on the network.
    pub fn load_with_listeners(role: Role, server: &ServerConfig) -> Result<Self, ConfigErrors> {
        Self::load(role, server)?.check_listeners(role, server)
    }

    pub(crate) fn check_listeners(
        self,
        role: Role,
        server: &ServerConfig,
    ) -> Result<Self, ConfigErrors> {
        for listener in server.listeners.listeners.iter().filter(|_| role == Role::Broker) {
            self.load_listener(&server.settings, listener, None)?;
        }
        Ok(self)
    }

    /// Loads one listener of a broker, and keeps what has not changed since `previous`. May block on the network.
    pub fn load_listener(
        &self,
        settings: &Settings,
        listener: &Listener,
        previous: Option<&ListenerSecurity>,
    ) -> Result<ListenerSecurity, ConfigError> {
        ListenerSecurity::load(settings, listener, self.jaas_section(listener), previous)
    }

    /// Applies the dynamic settings of the inter-broker listener to connections to other brokers.
    pub fn reconfigure_inter_broker(
        &self,
        settings: &Settings,
        listener: &Listener,
    ) -> Result<(), tls::Error> {
        let Some(connector) = &self.inter_broker_tls else { return Ok(()) };
        connector
            .stores()
            .reconfigure(&ListenerSettings::of_listener(settings, listener).properties)
            .map(drop)
    }

    /// Adds TLS, the login and the security metrics to a bound `janus.metrics.listener`.
    pub fn metrics_endpoint(&self, listener: TcpListener) -> telemetry::MetricsListener {
        let (reloader, secret) = (self.reloader.clone(), self.secret.clone());
        telemetry::MetricsListener {
            login: telemetry::MetricsLogin {
                is_required: self.is_secured,
                tokens: Arc::new(move || secret.iter().flat_map(Secret::metrics_tokens).collect()),
            },
            listener,
            tls: self.metrics.clone(),
            extra_metrics: Arc::new(move |page| reloader.write_metrics(page)),
        }
    }

    /// Creates the server's monitor, with the conditions of these credentials.
    pub fn condition_monitor(&self) -> telemetry::ConditionMonitor {
        let reloader = self.reloader.clone();
        telemetry::ConditionMonitor::new(move |list| reloader.list_conditions(list))
    }

    fn load_controller_listener(
        &mut self,
        role: Role,
        ServerConfig { settings, listeners, .. }: &ServerConfig,
    ) -> Result<(), ConfigError> {
        let (name, protocol) = (&listeners.controller, listeners.controller_protocol);
        let mut scope = ListenerSettings::new(settings, name, None);
        // Ignore the mapping rules, because controllers derive no principal from a certificate.
        scope.properties.remove("ssl.principal.mapping.rules");
        if protocol.has_sasl() {
            let key = "listener.security.protocol.map";
            let reason = format!(
                "{key}: {name} uses {protocol}, but controllers authenticate with the cluster secret"
            );
            if self.secret.is_none() {
                return Err(settings.error_at_key(
                    key,
                    reason,
                    format!("set {SECRET_FILE} on every server"),
                ));
            }
            tracing::info!("{reason}");
            scope = scope.without_ssl_only_settings();
        }
        if protocol.has_tls() {
            let connector = scope.build_tls_connector()?;
            let trial = if role == Role::Broker {
                HandshakeCheck::Client
            } else {
                HandshakeCheck::ClientAndServer
            };
            self.reloader.watch("controller-client", connector.stores(), Some(trial));
            self.controllers.connector = Some(connector);
        }
        let is_optional = settings.get(setting!("janus.controller.ssl.optional"));
        if role == Role::Controller && (protocol.has_tls() || is_optional) {
            let acceptor = scope.build_tls_acceptor()?;
            self.reloader.watch(name, acceptor.stores(), Some(HandshakeCheck::ClientAndServer));
            self.controllers.acceptor = Some(acceptor);
            self.controllers.is_optional = is_optional;
            if is_optional {
                tracing::warn!(
                    "janus.controller.ssl.optional is set, so listener {name} also accepts plaintext"
                );
            }
        }
        Ok(())
    }

    fn load_inter_broker(
        &mut self,
        settings: &Settings,
        listener: &Listener,
    ) -> Result<(), ConfigError> {
        let scope = ListenerSettings::of_listener(settings, listener);
        if listener.security_protocol.has_tls() {
            let connector = scope.build_tls_connector()?;
            self.reloader.watch(
                "broker-client",
                connector.stores(),
                Some(HandshakeCheck::ClientAndServer),
            );
            self.inter_broker_tls = Some(connector);
        }
        if !listener.security_protocol.has_sasl() {
            return Ok(());
        }
        let invalid = |reason: String| {
            let others = UnsupportedMechanism::SUGGESTION;
            let suggestion = format!("{others}, or leave it unset and set {SECRET_FILE}");
            scope.error(INTER_BROKER_MECHANISM, reason, suggestion)
        };
        // GSSAPI is also the default.
        let mechanism = match settings.get(setting!(INTER_BROKER_MECHANISM)).parse() {
            Ok(Mechanism::Gssapi) if self.secret.is_some() => return Ok(()),
            Ok(Mechanism::Gssapi) => {
                return Err(invalid("brokers do not log in to each other with GSSAPI".into()));
            }
            parsed => parsed.map_err(|error| invalid(error.to_string()))?,
        };
        if !scope.enabled_sasl_mechanisms()?.contains(&mechanism) {
            let reason = format!("{mechanism} is not enabled");
            return Err(scope.error(
                INTER_BROKER_MECHANISM,
                reason,
                "add it to sasl.enabled.mechanisms",
            ));
        }
        let scope = ListenerSettings::new(settings, &listener.name, Some(mechanism));
        let options = scope.jaas_options(mechanism, self.jaas_section(listener))?;
        let login = ClientCredentials::new(mechanism, &scope.properties, &options);
        let login = login.map_err(|error| scope.sasl_error(error))?;
        // Every listener accepts the secret alone. A second login would only let a changed password,
        // or a provider's outage, stop replication.
        match self.secret.as_ref().is_some_and(Secret::is_required) {
            true => tracing::info!("brokers log in with the cluster secret instead of {mechanism}"),
            false => self.inter_broker_login = Some(login),
        }
        Ok(())
    }

    fn jaas_section(&self, listener: &Listener) -> &[jaas::LoginModuleEntry] {
        let own = self.jaas.get(&format!("{}.KafkaServer", listener.name.to_lowercase()));
        own.or(self.jaas.get("KafkaServer")).map_or(&[], Vec::as_slice)
    }
}

fn load_and_watch_secret(
    settings: &Settings,
    reloader: &CredentialReloader,
) -> Result<Option<Secret>, ConfigError> {
    let Some(path) = settings.get(setting!(SECRET_FILE)).filter(|path| !path.is_empty()) else {
        return Ok(None);
    };
    let secret = match settings.is_for_this_machine() {
        true => Secret::read(path.as_ref()),
        false => Ok(stand_ins::secret()),
    };
    let secret = secret.map_err(|error| {
        settings.error_at_key(
            SECRET_FILE,
            format!("{SECRET_FILE}: {error}"),
            "see docs/security/README.md",
        )
    })?;
    reloader.watch_secret(&secret, path.into());
    let key = setting!("janus.cluster.secret.optional");
    if !settings.get(key) {
        return Ok(Some(secret));
    }
    if settings.authorizer().is_some() {
        return Err(settings.error_at_key(
            key,
            format!("{key} would let any client bypass ACLs as a broker"),
            "remove it before you set authorizer.class.name",
        ));
    }
    tracing::warn!("{key} is set, so any host can act as a cluster member");
    Ok(Some(secret.optional()))
}

fn read_jaas_file(settings: &Settings, copy: Option<&Path>) -> Result<jaas::File, ConfigError> {
    let Some(path) = settings.get(setting!(JAAS_FILE)).filter(|path| !path.is_empty()) else {
        return Ok(jaas::File::new());
    };
    let zookeeper = settings.get(setting!("janus.zookeeper.sasl.jaas.section"));
    let path = match copy.and_then(Path::to_str) {
        Some(copy) => copy,
        None if settings.is_for_this_machine() => path,
        None => return Ok(stand_ins::jaas_file(zookeeper)),
    };
    let invalid = |reason: String| {
        settings.error_at_key(
            JAAS_FILE,
            format!("{JAAS_FILE}: {path}: {reason}"),
            "provide a readable JAAS file",
        )
    };
    if std::fs::metadata(path).is_ok_and(|it| !it.is_file() || it.len() > JAAS_FILE_BYTES_MAX) {
        return Err(invalid("not a regular file of at most 16 MiB".into()));
    }
    let text = text::read_with_comments(path, JAAS_FILE_BYTES_MAX, jaas::comments)
        .map_err(|it| invalid(it.error.to_string()))?;
    let file = jaas::parse_file(&text).map_err(|error| invalid(error.to_string()))?;
    // Reject `${...}` system property references. Java would expand them, but here their literal
    // text would become a password.
    let sections =
        file.iter().filter(|(name, _)| name.ends_with("KafkaServer") || *name == zookeeper);
    let mut options = sections.flat_map(|(_, entries)| entries).flat_map(|entry| &entry.options);
    if let Some((name, _)) = options.find(|(_, value)| value.contains("${") && value.contains('}'))
    {
        let reason = format!("{JAAS_FILE}: {path}: option {name} refers to a Java system property");
        return Err(settings.error_at_key(JAAS_FILE, reason, "write the value itself"));
    }
    Ok(file)
}
