//! Builds rustls configurations from `ssl.*` properties.

use std::sync::{Arc, OnceLock};

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::UnixTime;
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};

use crate::chain::{Side, TrustedCertificates};
use crate::stores::{Certificates, Identity, RawStore, pem};
use crate::verify::Verifier;
use crate::{Certificate, Error, Properties, non_empty_property};

/// The key store and trust store as PEM, for libraries that set up TLS connections themselves.
#[derive(Clone)]
pub struct PemStores {
    /// The trusted certificates; `None` to trust the system's certificate authorities.
    pub trusted: Option<String>,
    /// The certificate chain and the unencrypted private key.
    pub identity: Option<(String, String)>,
    pub verify_hostname: bool,
}

/// The properties and store contents from which a TLS [`TlsContext`] is built.
#[derive(PartialEq, Eq)]
pub(crate) struct ContextInputs {
    pub(crate) properties: Properties,
    key_store: Option<RawStore>,
    trust_store: Option<RawStore>,
}

impl ContextInputs {
    pub(crate) fn read(properties: &Properties) -> Result<Self, Error> {
        Ok(Self {
            properties: properties.clone(),
            key_store: RawStore::key_store(properties)?,
            trust_store: RawStore::trust_store(properties)?,
        })
    }
}

pub(crate) enum Config {
    Client(Arc<ClientConfig>),
    Server(Arc<ServerConfig>),
}

/// One immutable version of a TLS configuration.
pub(crate) struct TlsContext {
    pub(crate) inputs: ContextInputs,
    pub(crate) config: Config,
    pub(crate) pem: PemStores,
    pub(crate) chain: Vec<Certificate>,
    pub(crate) trusted: Vec<Certificate>,
    /// `None` without a trust store.
    pub(crate) trust: Option<TrustedCertificates>,
}

impl TlsContext {
    pub(crate) fn new(side: Side, inputs: ContextInputs) -> Result<Self, Error> {
        let properties = &inputs.properties;
        let provider = crypto_provider(properties);
        let verify_hostname = properties
            .get("ssl.endpoint.identification.algorithm")
            .is_none_or(|name| !name.trim().is_empty());
        let mut pem = PemStores { trusted: None, identity: None, verify_hostname };
        let (mut chain, mut trusted, mut key, mut verifier) = (Vec::new(), Vec::new(), None, None);
        if let Some(source) = &inputs.key_store {
            let identity = source.parse_identity(properties)?;
            chain = parse_certificates(source, &identity.chain)?;
            pem.identity =
                Some((pem::encode_certificates(&identity.chain), pem::encode_key(&identity.key)));
            key = Some(certified_key(source, identity, &chain[0], &provider)?);
        }
        if let Some(source) = &inputs.trust_store {
            let certificates = source.parse_trusted_certificates(properties)?;
            trusted = parse_certificates(source, &certificates)?;
            pem.trusted = Some(pem::encode_certificates(&certificates));
            verifier = Some(Verifier::new(certificates, &provider));
        }
        let trust = verifier.as_ref().map(|it| it.trust.clone());
        let config = match side {
            Side::Server => server_config(properties, provider, key, verifier)?,
            Side::Client => {
                let mut verifier =
                    verifier.unwrap_or_else(|| Verifier::new(system_roots().clone(), &provider));
                verifier.verify_hostname = verify_hostname;
                client_config(properties, provider, key, verifier)?
            }
        };
        Ok(Self { inputs, config, pem, chain, trusted, trust })
    }

    /// Fails if the key store's certificate has expired or is not valid yet, so peers would reject
    /// it.
    pub(crate) fn check_validity_period(&self) -> Result<(), Error> {
        match self.chain.first().zip(self.inputs.key_store.as_ref()) {
            Some((leaf, source)) if !leaf.is_valid_at(UnixTime::now().as_secs()) => {
                Err(Error::new(
                    source.key,
                    format!("the certificate of {} has expired or is not valid yet", leaf.subject),
                    "renew it, or check the clock",
                ))
            }
            _ => Ok(()),
        }
    }

    /// Fails if the new certificate lacks a host name of the previous one, so that peers would
    /// reject it.
    pub(crate) fn check_keeps_host_names(&self, previous: &Self) -> Result<(), Error> {
        self.check_no_missing_host(previous, |old, new| {
            old.hosts.iter().find(|it| !new.hosts.contains(it))
        })
    }

    /// Fails if the previous certificate identified its host only by its common name (CN), and the
    /// new certificate is not valid for that host name.
    pub(crate) fn check_keeps_common_name(&self, previous: &Self) -> Result<(), Error> {
        self.check_no_missing_host(previous, |old, new| {
            let mut names = new.hosts.iter().chain(&new.fallback_host);
            let host = old
                .fallback_host
                .as_ref()
                .filter(|_| self.pem.verify_hostname && old.hosts.is_empty());
            host.filter(|host| !names.any(|it| it.eq_ignore_ascii_case(host)))
        })
    }

    fn check_no_missing_host<'a>(
        &self,
        previous: &'a Self,
        missing: impl FnOnce(&'a Certificate, &Certificate) -> Option<&'a String>,
    ) -> Result<(), Error> {
        let is_allowed = non_empty_property(&self.inputs.properties, "ssl.allow.san.changes")
            .is_some_and(|it| it.eq_ignore_ascii_case("true"));
        let (Some(new), Some(old), Some(source)) =
            (self.chain.first(), previous.chain.first(), &self.inputs.key_store)
        else {
            return Ok(());
        };
        match missing(old, new).filter(|_| !is_allowed) {
            Some(host) => Err(Error::new(
                source.key,
                format!("the new certificate, of {}, is not valid for {host}", new.subject),
                "use this server's certificate, or restart it if the name is no longer needed",
            )),
            None => Ok(()),
        }
    }
}

pub(crate) fn system_roots() -> &'static Certificates {
    static ROOTS: OnceLock<Certificates> = OnceLock::new();
    ROOTS.get_or_init(|| rustls_native_certs::load_native_certs().certs)
}

fn parse_certificates(
    source: &RawStore,
    certificates: &Certificates,
) -> Result<Vec<Certificate>, Error> {
    let parsed: Option<_> = certificates.iter().map(|der| Certificate::parse(der)).collect();
    parsed.ok_or_else(|| {
        Error::new(source.key, "a certificate is corrupt", "check it with openssl x509")
    })
}

/// Pairs the private key with its certificate chain, and checks that they match. The check is not
/// left to rustls, which cannot parse the X.509 v1 certificates that Java clients accept.
fn certified_key(
    source: &RawStore,
    identity: Identity,
    leaf: &Certificate,
    provider: &CryptoProvider,
) -> Result<SingleCertAndKey, Error> {
    let key = provider.key_provider.load_private_key(identity.key).map_err(|_| {
        let suggestion = "use RSA with at least 2048 bits, ECDSA or Ed25519";
        Error::new(source.key, "the private key is corrupt or of an unsupported type", suggestion)
    })?;
    if key.public_key().is_some_and(|public| *public != *leaf.public_key) {
        let suggestion = "put the key's certificate first, followed by its issuers";
        return Err(Error::new(
            source.key,
            "the private key does not match the certificate",
            suggestion,
        ));
    }
    Ok(CertifiedKey::new(identity.chain, key).into())
}

fn client_config(
    properties: &Properties,
    provider: Arc<CryptoProvider>,
    key: Option<SingleCertAndKey>,
    verifier: Verifier,
) -> Result<Config, Error> {
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&protocol_versions(properties)?)
        .map_err(no_cipher_suite_error)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match key {
        Some(key) => builder.with_client_cert_resolver(Arc::new(key)),
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(Config::Client(Arc::new(config)))
}

fn server_config(
    properties: &Properties,
    provider: Arc<CryptoProvider>,
    key: Option<SingleCertAndKey>,
    verifier: Option<Verifier>,
) -> Result<Config, Error> {
    let key = key.ok_or_else(|| {
        Error::new(
            "ssl.keystore.location",
            "TLS requires a key store",
            "set it to a PEM, PKCS#12 or JKS file",
        )
    })?;
    let builder = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&protocol_versions(properties)?)
        .map_err(no_cipher_suite_error)?;
    let builder =
        match (non_empty_property(properties, "ssl.client.auth").unwrap_or("none"), verifier) {
            ("none", _) => builder.with_no_client_auth(),
            (mode, Some(mut verifier)) => {
                verifier.require_client_certificate = mode != "requested";
                builder.with_client_cert_verifier(Arc::new(verifier))
            }
            // Client authentication requires a trust store. Falling back to the system's CAs would
            // admit any client with a publicly issued certificate.
            (_, None) => {
                return Err(Error::new(
                    "ssl.truststore.location",
                    "ssl.client.auth requires a trust store",
                    "set it to a file with the authorities that issue client certificates",
                ));
            }
        };
    let mut config = builder.with_cert_resolver(Arc::new(key));
    // Disable session resumption, which would skip the check for an expired client certificate.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Config::Server(Arc::new(config)))
}

fn crypto_provider(properties: &Properties) -> Arc<CryptoProvider> {
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    if let Some(names) = non_empty_property(properties, "ssl.cipher.suites") {
        provider.cipher_suites.retain(|suite| {
            let standard = suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_");
            names.split(',').any(|name| name.trim() == standard)
        });
    }
    Arc::new(provider)
}

fn no_cipher_suite_error(_: rustls::Error) -> Error {
    Error::new(
        "ssl.cipher.suites",
        "none is supported with the enabled TLS versions",
        "include TLS_AES_256_GCM_SHA384 or an ECDHE suite with AES-GCM or ChaCha20",
    )
}

fn protocol_versions(
    properties: &Properties,
) -> Result<Vec<&'static SupportedProtocolVersion>, Error> {
    let key = "ssl.enabled.protocols";
    let names = non_empty_property(properties, key).unwrap_or("TLSv1.2,TLSv1.3").split(',');
    let versions: Vec<_> = names
        .filter_map(|name| match name.trim() {
            "TLSv1.2" => Some(&TLS12),
            "TLSv1.3" => Some(&TLS13),
            _ => None,
        })
        .collect();
    if versions.is_empty() {
        return Err(Error::new(key, "none is supported", "include TLSv1.2 or TLSv1.3"));
    }
    Ok(versions)
}
