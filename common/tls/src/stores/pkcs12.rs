//! Reads key stores and trust stores in the PKCS#12 format.

use p12_keystore::error::Error;
use p12_keystore::{KeyStore, Pkcs12Archive, Pkcs12ImportPolicy};
use pkcs8::ObjectIdentifier;
use pkcs8::der::asn1::AnyRef;
use pkcs8::der::{self, Decode, Encode, Tag, TagNumber};
use rustls::pki_types::PrivateKeyDer;

use super::{Certificates, Identity, StoreError};

const VERSION: u8 = 3;
const DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.1");
const SHROUDED_KEY_BAG: ObjectIdentifier =
    ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.10.1.2");

pub(super) fn read_identity(bytes: &[u8], password: &str) -> Result<Identity, StoreError> {
    let store = KeyStore::from_pkcs12(bytes, password, Pkcs12ImportPolicy::Relaxed)
        .map_err(|_| StoreError::StorePassword)?;
    let (_, entry) = store.private_key_chain().ok_or(StoreError::NoKey)?;
    Ok(Identity {
        key: PrivateKeyDer::Pkcs8(entry.key().as_der().to_vec().into()),
        chain: entry
            .certs()
            .iter()
            .map(|certificate| certificate.as_der().to_vec().into())
            .collect(),
    })
}

/// Reads the trusted certificates of a PKCS#12 store. As in Java, the issuers in a private key's
/// chain are not trusted. If the store has no keys, every certificate is trusted, because OpenSSL
/// does not mark certificates as trusted.
pub(super) fn read_certificates(
    bytes: &[u8],
    password: Option<&str>,
) -> Result<Certificates, StoreError> {
    let store = match password {
        Some(password) => Pkcs12Archive::from_pkcs12(bytes, password),
        // Without a password, skip the integrity check, as Java does.
        None => {
            Pkcs12Archive::from_pkcs12(&without_mac(bytes).map_err(|_| StoreError::Corrupt)?, "")
        }
    };
    let store = store.map_err(|_| StoreError::StorePassword)?;
    let trusted = store
        .certs
        .iter()
        .filter(|bag| bag.trusted || bag.local_key_id.is_some() || store.keys.is_empty());
    Ok(trusted.map(|bag| bag.cert.as_der().to_vec().into()).collect())
}

/// Decrypts a PKCS#8 key that uses a PKCS#12 encryption scheme, such as PBE-SHA1-3DES. The key is
/// first wrapped in a PKCS#12 store, because the library supports these schemes only there.
pub(super) fn decrypt_key(
    key: &[u8],
    password: &str,
) -> Result<PrivateKeyDer<'static>, StoreError> {
    let store = wrap_in_store(key).map_err(|_| StoreError::Corrupt)?;
    let store = Pkcs12Archive::from_pkcs12(&store, password).map_err(|error| match error {
        Error::UnsupportedEncryptionScheme => StoreError::LegacyEncryption,
        _ => StoreError::KeyPassword,
    })?;
    let bag = store.keys.first().ok_or(StoreError::KeyPassword)?;
    Ok(PrivateKeyDer::Pkcs8(bag.key.as_der().to_vec().into()))
}

/// Wraps an encrypted private key in a minimal PKCS#12 store with no MAC (RFC 7292, section 4).
fn wrap_in_store(key: &[u8]) -> der::Result<Vec<u8>> {
    let wrap = |tag, content: &[u8]| AnyRef::new(tag, content)?.to_der();
    let typed = |oid: ObjectIdentifier, content: &[u8]| {
        let explicit = Tag::ContextSpecific { constructed: true, number: TagNumber(0) };
        wrap(Tag::Sequence, &[oid.to_der()?, wrap(explicit, content)?].concat())
    };
    let data =
        |element: &[u8]| typed(DATA, &wrap(Tag::OctetString, &wrap(Tag::Sequence, element)?)?);
    let safe = data(&typed(SHROUDED_KEY_BAG, key)?)?;
    wrap(Tag::Sequence, &[VERSION.to_der()?, data(&safe)?].concat())
}

fn without_mac(store: &[u8]) -> der::Result<Vec<u8>> {
    let mut fields = Vec::<AnyRef<'_>>::from_der(store)?;
    fields.truncate(2);
    fields.to_der()
}
