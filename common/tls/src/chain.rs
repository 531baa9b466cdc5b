//! Validates a certificate chain with webpki, under Java's rules for key usages, and explains a
//! rejection.

use std::sync::Arc;

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, OtherError, RootCertStore};
use webpki::{
    EndEntityCert, Error, ExtendedKeyUsageValidator, KeyPurposeIdIter, KeyUsage,
    RequiredEkuNotFoundContext,
};

use crate::Certificate;

const ANY_EXTENDED_KEY_USAGE: &[usize] = &[2, 5, 29, 37, 0];

/// Whether a TLS peer is the client or the server of a connection.
#[derive(Clone, Copy)]
pub(crate) enum Side {
    Client,
    Server,
}

/// A peer's certificate that is not accepted.
#[derive(Debug, thiserror::Error)]
#[error("invalid peer certificate {subject:?}: {reason}")]
struct Rejection {
    subject: String,
    reason: String,
}

/// The certificates that a peer has presented, leaf first. There is at least one.
#[derive(Clone, Debug)]
pub struct PeerChain(pub(crate) Vec<CertificateDer<'static>>);

impl PeerChain {
    /// The first Unix time after `now_ms` at which one of the certificates has expired.
    pub fn next_expiry_ms(&self, now_ms: i64) -> i64 {
        let ends = self.0.iter().filter_map(|it| Certificate::parse(it)).map(|it| it.not_after);
        let expired = ends.map(|it| it.saturating_add(1).saturating_mul(1000));
        expired.filter(|it| *it > now_ms).min().unwrap_or(i64::MAX)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct TrustedCertificates {
    pinned: Vec<CertificateDer<'static>>,
    /// The trusted certificates that may act as certificate authorities.
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl TrustedCertificates {
    pub(crate) fn new(
        pinned: Vec<CertificateDer<'static>>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(
            pinned.iter().filter(|der| may_issue_certificates(der)).cloned(),
        );
        Self { pinned, roots, algorithms }
    }

    /// Checks the chain of a peer that is on this `side` of the connection.
    pub(crate) fn verify(
        &self,
        side: Side,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        // Reject a certificate that cannot be parsed, because its client would otherwise be treated
        // as the anonymous principal.
        let parsed = Certificate::parse(leaf).ok_or(CertificateError::BadEncoding)?;
        let reject = |reason: String| {
            let rejection =
                Rejection { subject: parsed.subject.chars().take(256).collect(), reason };
            rustls::Error::from(CertificateError::Other(OtherError(Arc::new(rejection))))
        };
        let end_entity =
            EndEntityCert::try_from(leaf).map_err(|error| reject(rejection_reason(&error)))?;
        if self.pinned.iter().any(|it| **it == **leaf) && parsed.is_valid_at(now.as_secs()) {
            return Ok(());
        }
        let issuers: Vec<_> =
            issuers.iter().filter(|der| may_issue_certificates(der)).cloned().collect();
        end_entity
            .verify_for_usage(
                self.algorithms.all,
                &self.roots.roots,
                &issuers,
                now,
                side,
                None,
                None,
            )
            .map_err(|error| reject(rejection_reason(&error)))?;
        match side {
            Side::Client if !parsed.signs_handshakes => {
                Err(reject("its key usage lacks digitalSignature".into()))
            }
            Side::Client if !parsed.authenticates_clients => {
                Err(reject("its extended key usage lacks clientAuth".into()))
            }
            _ => Ok(()),
        }
    }
}

fn may_issue_certificates(der: &[u8]) -> bool {
    Certificate::parse(der).is_some_and(|it| (it.is_ca || it.is_v1) && it.signs_certificates)
}

/// Checks the extended key usage of a server's certificates. A client's chain always passes here,
/// because webpki calls this for every certificate and only the usage of a client's leaf matters.
impl ExtendedKeyUsageValidator for Side {
    fn validate(&self, purposes: KeyPurposeIdIter<'_, '_>) -> Result<(), Error> {
        let present =
            purposes.map(|it| Ok(it?.to_decoded_oid())).collect::<Result<Vec<_>, Error>>()?;
        let is_for_servers = present
            .iter()
            .any(|it| it == KeyUsage::SERVER_AUTH_REPR || it == ANY_EXTENDED_KEY_USAGE);
        if matches!(self, Self::Client) || present.is_empty() || is_for_servers {
            return Ok(());
        }
        let required = KeyUsage::server_auth();
        Err(Error::RequiredEkuNotFoundContext(RequiredEkuNotFoundContext { required, present }))
    }
}

fn rejection_reason(error: &Error) -> String {
    let words = match error {
        Error::UnknownIssuer => {
            "its issuer is not in the trust store, or is not a CA with keyCertSign"
        }
        Error::CertExpired { .. } => "it or an issuer has expired",
        Error::CertNotValidYet { .. } => "it or an issuer is not valid yet",
        Error::InvalidCertValidity => "its validity period is empty",
        Error::UnsupportedCertVersion => "it is X.509 v1; reissue it with an extension",
        Error::CaUsedAsEndEntity => "it has CA:TRUE; reissue it with CA:FALSE",
        Error::UnsupportedCriticalExtension => {
            "it or an issuer has an unsupported critical extension"
        }
        Error::RequiredEkuNotFoundContext(_) => {
            "its or an issuer's extended key usage lacks serverAuth"
        }
        Error::InvalidSignatureForPublicKey => {
            "its signature is not from the trusted issuer of that name"
        }
        Error::UnsupportedSignatureAlgorithmContext(_)
        | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            "its signature algorithm is not supported; see docs/security/tls.md"
        }
        other => return other.to_string(),
    };
    words.into()
}

/// The message of an error. rustls would show a [`Rejection`] in its debug format.
pub(crate) fn error_message(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidCertificate(CertificateError::Other(rejection)) => {
            rejection.to_string()
        }
        other => other.to_string(),
    }
}
