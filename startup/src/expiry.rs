//! Finds the certificates of a server that have expired or expire soon.

use std::collections::BTreeMap;

use conditions::{ConditionList, kinds};
use jiff::Timestamp;
use tls::Certificate;

/// How long before its expiry a certificate is reported. The alert `CertificateExpiresSoon` has the
/// same threshold.
const NOTICE_SECONDS: i64 = 14 * 24 * 60 * 60;

/// A certificate that is close to or past its expiry.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Expiry {
    not_after: i64,
    subject: String,
    store: &'static str,
    /// Whether handshakes fail because of it.
    is_fatal: bool,
}

/// The expiring certificates, each with the names of the listeners and clients that use it.
pub(crate) struct ExpiringCertificates<'a> {
    now_seconds: i64,
    users: BTreeMap<Expiry, Vec<&'a str>>,
}

impl<'a> ExpiringCertificates<'a> {
    pub(crate) fn new(now_seconds: i64) -> Self {
        Self { now_seconds, users: BTreeMap::new() }
    }

    pub(crate) fn check_stores(
        &mut self,
        name: &'a str,
        chain: &[Certificate],
        trusted: &[Certificate],
    ) {
        let now_seconds = self.now_seconds;
        let has_expired = |it: &Certificate| it.not_after < now_seconds;
        // An expired authority does no harm if the peers' certificates come from another one.
        for (store, certificates, is_fatal) in [
            ("key store", chain, chain.iter().any(has_expired)),
            ("trust store", trusted, trusted.iter().all(has_expired)),
        ] {
            let first = certificates.iter().min_by_key(|it| it.not_after);
            if let Some(first) = first.filter(|it| it.not_after - now_seconds < NOTICE_SECONDS) {
                let (not_after, subject) = (first.not_after, first.subject.clone());
                let expiry = Expiry { not_after, subject, store, is_fatal };
                self.users.entry(expiry).or_default().push(name);
            }
        }
    }

    pub(crate) fn report(self, list: &mut ConditionList) {
        for (Expiry { not_after, subject, store, is_fatal }, users) in self.users {
            let kind =
                if is_fatal { kinds::CERTIFICATE_EXPIRED } else { kinds::CERTIFICATE_EXPIRING };
            let verb = if not_after < self.now_seconds { "expired" } else { "expires" };
            let (time, users) =
                (Timestamp::from_second(not_after).unwrap_or_default(), users.join(", "));
            list.add(
                kind,
                format!("the certificate of {subject} in the {store} of {users} {verb} at {time}"),
            );
        }
    }
}
