//! The PKCS#12 format.

use p12_keystore::{KeyStore, Pkcs12Archive, Pkcs12ImportPolicy};
use rustls::pki_types::PrivateKeyDer;

use super::{Certificates, Identity, Problem};

pub(super) fn identity(bytes: &[u8], password: &str) -> Result<Identity, Problem> {
    let store = KeyStore::from_pkcs12(bytes, password, Pkcs12ImportPolicy::Relaxed)
        .map_err(|_| Problem::StorePassword)?;
    let (_, entry) = store.private_key_chain().ok_or(Problem::NoKey)?;
    Ok(Identity {
        key: PrivateKeyDer::Pkcs8(entry.key().as_der().to_vec().into()),
        chain: entry
            .certs()
            .iter()
            .map(|certificate| certificate.as_der().to_vec().into())
            .collect(),
    })
}

/// As in Java, the issuers in a key's chain are not trusted. OpenSSL marks no certificate as trusted,
/// so all of them are in a store without keys.
pub(super) fn certificates(bytes: &[u8], password: &str) -> Result<Certificates, Problem> {
    let store = Pkcs12Archive::from_pkcs12(bytes, password).map_err(|_| Problem::StorePassword)?;
    let trusted = store
        .certs
        .iter()
        .filter(|bag| bag.trusted || bag.local_key_id.is_some() || store.keys.is_empty());
    Ok(trusted.map(|bag| bag.cert.as_der().to_vec().into()).collect())
}
