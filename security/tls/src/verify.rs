//! Verifies the certificates of peers.
//!
//! rustls validates chains and signatures. Two rules of Java are added, since Kafka deployments rely on
//! them: a certificate that is itself in the trust store is trusted, and the common name identifies a
//! host whose certificate has no DNS name.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};

use crate::Certificate;
use crate::stores::Certificates;

#[derive(Debug)]
pub(crate) struct Verifier {
    trusted: Certificates,
    /// Only the trusted certificates that may issue others.
    roots: Arc<RootCertStore>,
    subjects: Vec<DistinguishedName>,
    /// `None` if there are no roots.
    clients: Option<Arc<dyn ClientCertVerifier>>,
    algorithms: WebPkiSupportedAlgorithms,
    pub(crate) verify_hostname: bool,
    pub(crate) require_client_certificate: bool,
}

impl Verifier {
    pub(crate) fn new(trusted: Certificates, provider: &Arc<CryptoProvider>) -> Self {
        let (mut all, mut roots) = (RootCertStore::empty(), RootCertStore::empty());
        all.add_parsable_certificates(trusted.iter().cloned());
        let issuers = trusted
            .iter()
            .filter(|der| Certificate::parse(der).is_some_and(|it| it.is_ca || it.is_v1));
        roots.add_parsable_certificates(issuers.cloned());
        let roots = Arc::new(roots);
        Self {
            trusted,
            subjects: all.subjects(),
            clients: WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
                .build()
                .ok(),
            roots,
            algorithms: provider.signature_verification_algorithms,
            verify_hostname: true,
            require_client_certificate: true,
        }
    }

    fn is_pinned(&self, der: &CertificateDer<'_>, now: UnixTime) -> bool {
        self.trusted.iter().any(|trusted| **trusted == **der)
            && Certificate::parse(der).is_some_and(|it| it.is_valid_at(now.as_secs()))
    }
}

fn has_common_name(der: &[u8], name: &ServerName<'_>) -> bool {
    let ServerName::DnsName(name) = name else { return false };
    let Some(host) = Certificate::parse(der).and_then(|it| it.fallback_host) else { return false };
    match (host.strip_prefix("*."), name.as_ref().split_once('.')) {
        (Some(domain), Some((_, parent))) => {
            domain.contains('.') && domain.eq_ignore_ascii_case(parent)
        }
        _ => host.eq_ignore_ascii_case(name.as_ref()),
    }
}

/// The methods that both of rustls's verifier traits have.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            crypto::verify_tls12_signature(message, leaf, signature, &self.algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            crypto::verify_tls13_signature(message, leaf, signature, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(leaf)?;
        if !self.is_pinned(leaf, now) {
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.roots,
                issuers,
                now,
                self.algorithms.all,
            )?;
        }
        if self.verify_hostname && !has_common_name(leaf, name) {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!();
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.require_client_certificate
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        // A client whose name cannot be read must not become the anonymous principal.
        Certificate::parse(leaf).ok_or(CertificateError::BadEncoding)?;
        if self.is_pinned(leaf, now) {
            return Ok(ClientCertVerified::assertion());
        }
        self.clients
            .as_ref()
            .ok_or(CertificateError::UnknownIssuer)?
            .verify_client_cert(leaf, issuers, now)
    }

    verify_signatures!();
}
