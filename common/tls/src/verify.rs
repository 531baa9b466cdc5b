//! Verifies the certificates of peers.
//!
//! `chain` and rustls do the validation. Two rules of Java are added, since Kafka deployments rely on
//! them: a certificate that is itself in the trust store is trusted, and the common name identifies a
//! host whose certificate has no DNS name.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};

use crate::Certificate;
use crate::chain::{Side, TrustedCertificates};
use crate::stores::Certificates;

#[derive(Debug)]
pub(crate) struct Verifier {
    pub(crate) trust: TrustedCertificates,
    subjects: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
    pub(crate) verify_hostname: bool,
    pub(crate) require_client_certificate: bool,
}

impl Verifier {
    pub(crate) fn new(trusted: Certificates, provider: &Arc<CryptoProvider>) -> Self {
        let mut all = RootCertStore::empty();
        all.add_parsable_certificates(trusted.iter().cloned());
        Self {
            trust: TrustedCertificates::new(trusted, provider.signature_verification_algorithms),
            subjects: all.subjects(),
            algorithms: provider.signature_verification_algorithms,
            verify_hostname: true,
            require_client_certificate: true,
        }
    }
}

fn common_name_matches(der: &[u8], name: &ServerName<'_>) -> bool {
    let ServerName::DnsName(name) = name else { return false };
    let Some(host) = Certificate::parse(der).and_then(|it| it.fallback_host) else { return false };
    match (host.strip_prefix("*."), name.as_ref().split_once('.')) {
        (Some(domain), Some((_, parent))) => {
            domain.contains('.') && domain.eq_ignore_ascii_case(parent)
        }
        _ => host.eq_ignore_ascii_case(name.as_ref()),
    }
}

/// Implements the signature checks that rustls's client and server certificate verifiers share.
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
        self.trust.verify(Side::Server, leaf, issuers, now)?;
        if self.verify_hostname && !common_name_matches(leaf, name) {
            verify_server_name(&ParsedCertificate::try_from(leaf)?, name)?;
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
        self.trust
            .verify(Side::Client, leaf, issuers, now)
            .map(|()| ClientCertVerified::assertion())
    }

    verify_signatures!();
}
