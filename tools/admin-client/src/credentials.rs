//! The TLS and SASL settings with which a tool connects.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use authentication::client::{ClientCredentials, Token};
use util::clock::now_ms;
use util::words::count_with_noun;

const PROTOCOL: &str = "security.protocol";
const CONTROLLER_PROTOCOL: &str = "janus.controller.security.protocol";
/// librdkafka config keys, each with the equivalent key of the Java client.
const LIBRDKAFKA_KEYS: [(&str, &str); 4] = [
    ("ssl.ca.location", "ssl.truststore.location"),
    ("ssl.certificate.location", "ssl.keystore.location"),
    ("ssl.key.location", "ssl.keystore.location"),
    ("sasl.mechanisms", "sasl.mechanism"),
];

/// The settings of Kafka's clients that a message may name. Any other line may be a password, or a
/// part of one.
const CLIENT_KEYS: &str = "acks allow.auto.create.topics application.id auto.commit.interval.ms \
    auto.offset.reset batch.size bootstrap.controllers bootstrap.servers buffer.memory check.crcs \
    client.dns.lookup client.id client.rack compression.type config.providers connections.max.idle.ms \
    default.api.timeout.ms delivery.timeout.ms enable.auto.commit enable.idempotence \
    enable.metrics.push fetch.max.bytes fetch.max.wait.ms fetch.min.bytes group.id group.instance.id \
    group.protocol heartbeat.interval.ms interceptor.classes isolation.level key.deserializer \
    key.serializer linger.ms max.block.ms max.in.flight.requests.per.connection \
    max.partition.fetch.bytes max.poll.interval.ms max.poll.records max.request.size \
    metadata.max.age.ms metadata.recovery.strategy metric.reporters partition.assignment.strategy \
    partitioner.class receive.buffer.bytes reconnect.backoff.max.ms reconnect.backoff.ms \
    request.timeout.ms retries retry.backoff.max.ms retry.backoff.ms send.buffer.bytes \
    session.timeout.ms socket.connection.setup.timeout.max.ms socket.connection.setup.timeout.ms \
    transaction.timeout.ms transactional.id value.deserializer value.serializer";

/// A client properties file that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{}: {reason}", .path.display())]
pub struct CredentialsError {
    path: PathBuf,
    reason: Box<CredentialsErrorKind>,
}

#[derive(Debug, thiserror::Error)]
enum CredentialsErrorKind {
    #[error(transparent)]
    File(#[from] config::client_properties::Error),
    #[error(transparent)]
    Provider(#[from] config::providers::Error),
    #[error("invalid {PROTOCOL}; use PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")]
    InvalidProtocol,
    #[error("invalid {CONTROLLER_PROTOCOL}; use PLAINTEXT or SSL")]
    InvalidControllerProtocol,
    #[error("ssl.* and sasl.* settings need {PROTOCOL}; set it to SSL, SASL_PLAINTEXT or SASL_SSL")]
    MissingProtocol,
    #[error("{0} is a librdkafka setting; use the properties of the Java client, here {1}")]
    Librdkafka(&'static str, &'static str),
    #[error(transparent)]
    Tls(#[from] tls::Error),
    #[error(transparent)]
    Sasl(#[from] authentication::ConfigError),
}

/// How to encrypt and authenticate connections. The default is plaintext and anonymous.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    pub tls: Option<tls::Connector>,
    /// TLS for the controller listener, which has its own security protocol. By default, it uses
    /// TLS if the brokers do.
    pub controller_tls: Option<tls::Connector>,
    pub(crate) login: Option<Arc<ClientCredentials>>,
    /// The keys in the client properties file that were ignored because they are not security
    /// settings, and last the number of lines that are no known setting.
    pub ignored_keys: Vec<String>,
}

impl Credentials {
    /// Reads a Java client properties file.
    pub fn read(path: &Path) -> Result<Self, CredentialsError> {
        Ok(Self::read_with_servers(path)?.0)
    }

    /// Like [`Self::read`], and also returns the value of `bootstrap.servers`.
    pub fn read_with_servers(path: &Path) -> Result<(Self, Option<String>), CredentialsError> {
        let read = || -> Result<_, CredentialsErrorKind> {
            let mut properties = Self::read_properties(path)?;
            Ok((Self::new(&properties)?, properties.remove("bootstrap.servers")))
        };
        read().map_err(|reason| CredentialsError { path: path.into(), reason: reason.into() })
    }

    /// Like [`Self::read`], but trusts only the certificates in the PEM text `trusted`.
    pub fn read_trusting(path: &Path, trusted: &str) -> Result<Self, CredentialsError> {
        let read = || -> Result<_, CredentialsErrorKind> {
            let mut properties = Self::read_properties(path)?;
            properties.retain(|key, _| !key.starts_with("ssl.truststore."));
            let store = [("ssl.truststore.type", "PEM"), ("ssl.truststore.certificates", trusted)];
            properties.extend(store.map(|(key, value)| (key.into(), value.into())));
            Self::new(&properties)
        };
        read().map_err(|reason| CredentialsError { path: path.into(), reason: reason.into() })
    }

    fn read_properties(path: &Path) -> Result<BTreeMap<String, String>, CredentialsErrorKind> {
        let properties = config::client_properties::read(path)?;
        Ok(config::providers::resolve_all(&properties, config::environment())?)
    }

    fn new(properties: &BTreeMap<String, String>) -> Result<Self, CredentialsErrorKind> {
        let is_security = |key: &str| key.starts_with("ssl.") || key.starts_with("sasl.");
        if let Some((key, java)) = LIBRDKAFKA_KEYS.iter().find(|it| properties.contains_key(it.0)) {
            return Err(CredentialsErrorKind::Librdkafka(key, java));
        }
        let (tls, sasl) = match properties.get(PROTOCOL).map(|it| it.to_uppercase()).as_deref() {
            None if properties.keys().any(|key| is_security(key)) => {
                return Err(CredentialsErrorKind::MissingProtocol);
            }
            None | Some("PLAINTEXT") => (false, false),
            Some("SSL") => (true, false),
            Some("SASL_PLAINTEXT") => (false, true),
            Some("SASL_SSL") => (true, true),
            Some(_) => return Err(CredentialsErrorKind::InvalidProtocol),
        };
        let controller_tls =
            match properties.get(CONTROLLER_PROTOCOL).map(|it| it.to_uppercase()).as_deref() {
                None => tls,
                Some("PLAINTEXT") => false,
                Some("SSL") => true,
                Some(_) => return Err(CredentialsErrorKind::InvalidControllerProtocol),
            };
        let connector =
            (tls || controller_tls).then(|| tls::Connector::new(properties)).transpose()?;
        let ignored = properties
            .keys()
            .filter(|key| !is_security(key) && *key != PROTOCOL && *key != CONTROLLER_PROTOCOL);
        let (known, unknown): (Vec<_>, Vec<_>) =
            ignored.cloned().partition(|key| CLIENT_KEYS.split_whitespace().any(|it| it == key));
        let unknown =
            (!unknown.is_empty()).then(|| count_with_noun(unknown.len(), "unrecognized line"));
        Ok(Self {
            tls: connector.clone().filter(|_| tls),
            controller_tls: connector.filter(|_| controller_tls),
            login: sasl
                .then(|| ClientCredentials::from_properties(properties))
                .transpose()?
                .map(Arc::new),
            ignored_keys: known.into_iter().chain(unknown).collect(),
        })
    }

    /// Whether connections use TLS or SASL.
    pub fn is_secure(&self) -> bool {
        self.tls.is_some() || self.controller_tls.is_some() || self.login.is_some()
    }

    pub fn uses_sasl(&self) -> bool {
        self.login.is_some()
    }

    /// Whether connections log in as `user` with this SASL mechanism.
    pub fn logs_in_as(&self, user: &str, mechanism: &str) -> bool {
        let login = self.login.as_deref().filter(|it| it.mechanism().name() == mechanism);
        login.and_then(ClientCredentials::password).is_some_and(|(name, _)| name == user)
    }

    /// Whether librdkafka needs a callback that calls [`Self::token`].
    pub fn uses_oauthbearer(&self) -> bool {
        self.login.as_ref().is_some_and(|login| login.password().is_none())
    }

    /// The OAUTHBEARER token. Blocks while a new one is fetched.
    pub fn token(&self) -> Option<Result<Token, authentication::Error>> {
        Some(self.login.as_ref()?.get_or_refresh_token(now_ms(), tls::http::fetch))
    }

    /// The value of `security.protocol`.
    pub fn protocol(&self) -> &'static str {
        match (&self.tls, &self.login) {
            (None, None) => "PLAINTEXT",
            (Some(_), None) => "SSL",
            (None, Some(_)) => "SASL_PLAINTEXT",
            (Some(_), Some(_)) => "SASL_SSL",
        }
    }

    /// Converts the credentials to librdkafka settings, which contain secrets. Key stores become
    /// PEM, because librdkafka cannot read JKS.
    pub fn to_librdkafka_settings(&self) -> Vec<(String, String)> {
        let mut settings = vec![(PROTOCOL, self.protocol().to_owned())];
        if let Some(connector) = &self.tls {
            let pem = connector.pem();
            let algorithm = if pem.verify_hostname { "https" } else { "none" };
            settings.push(("ssl.endpoint.identification.algorithm", algorithm.into()));
            // Pass the CA certificates explicitly, because a statically linked OpenSSL cannot find
            // the system's.
            let authorities = Some(connector.trusted_pem()).filter(|it| !it.is_empty());
            settings.extend(authorities.map(|it| ("ssl.ca.pem", it)));
            if let Some((chain, key)) = pem.identity {
                settings.extend([("ssl.certificate.pem", chain), ("ssl.key.pem", key)]);
            }
        }
        if let Some(login) = &self.login {
            settings.push(("sasl.mechanism", login.mechanism().name().into()));
            if let Some((user, password)) = login.password() {
                settings.push(("sasl.username", user.into()));
                settings.push(("sasl.password", password.into()));
            }
        }
        settings.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(pairs: &[(&str, &str)]) -> Result<Credentials, CredentialsErrorKind> {
        Credentials::new(&pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect())
    }

    #[test]
    fn security_settings_never_fall_back_to_plaintext() {
        let trust = ("ssl.truststore.location", "ca.pem");
        assert!(matches!(load(&[trust]), Err(CredentialsErrorKind::MissingProtocol)));
        assert!(matches!(load(&[(PROTOCOL, "TLS")]), Err(CredentialsErrorKind::InvalidProtocol)));
        let librdkafka = [(PROTOCOL, "ssl"), ("ssl.ca.location", "ca.pem")];
        assert!(matches!(load(&librdkafka), Err(CredentialsErrorKind::Librdkafka(..))));
    }

    #[test]
    fn librdkafka_uses_the_system_ca_certificates() {
        let credentials = load(&[(PROTOCOL, "SSL")]).unwrap();
        let passed = BTreeMap::from_iter(credentials.to_librdkafka_settings()).remove("ssl.ca.pem");
        assert_eq!(passed.unwrap_or_default(), credentials.tls.unwrap().trusted_pem());
    }

    #[test]
    fn brokers_and_controllers_can_use_different_protocols() {
        let uses_tls = |pairs: &[(&str, &str)]| {
            load(pairs).ok().map(|it| (it.tls.is_some(), it.controller_tls.is_some()))
        };
        assert_eq!(uses_tls(&[(PROTOCOL, "SSL")]), Some((true, true)));
        assert_eq!(
            uses_tls(&[(PROTOCOL, "SSL"), (CONTROLLER_PROTOCOL, "plaintext")]),
            Some((true, false))
        );
        assert_eq!(uses_tls(&[(CONTROLLER_PROTOCOL, "SSL")]), Some((false, true)));
        assert_eq!(uses_tls(&[(CONTROLLER_PROTOCOL, "TLS")]), None);
    }

    #[test]
    fn a_jaas_login_is_translated_for_librdkafka_and_hidden_from_debug_output() {
        let jaas = "org.apache.kafka.common.security.plain.PlainLoginModule required \
                    username=\"app\" password=\"s3 cret\";";
        let credentials = load(&[
            (PROTOCOL, "sasl_plaintext"),
            ("sasl.mechanism", "PLAIN"),
            ("sasl.jaas.config", jaas),
            ("linger.ms", "5"),
            ("lowercase.password", ""),
        ])
        .unwrap();
        assert!(
            credentials
                .to_librdkafka_settings()
                .contains(&("sasl.password".into(), "s3 cret".into()))
        );
        assert_eq!(credentials.ignored_keys, ["linger.ms", "1 unrecognized line"]);
        assert!(!format!("{credentials:?}").contains("s3 cret"));
    }
}
