//! The JKS format.
//!
//! The `jks` crate decrypts keys. Its reader is not used: it allocates whatever a length field says,
//! supports only ASCII passwords, and cannot open a trust store without a password as Java does.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, digest};
use rustls::pki_types::PrivateKeyDer;

use super::{Certificates, Identity, StoreError};

pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
/// The magic number of JCEKS, which has the layout of JKS but a proprietary key encryption.
pub(super) const JCEKS_MAGIC: [u8; 4] = [0xce; 4];
const KEY_ENTRY: usize = 1;
const CERTIFICATE_ENTRY: usize = 2;

struct Entry<'a> {
    encrypted_key: Option<&'a [u8]>,
    chain: Certificates,
}

pub(super) fn read_identity(
    bytes: &[u8],
    password: Option<&str>,
    key_password: &str,
) -> Result<Identity, StoreError> {
    if bytes.starts_with(&JCEKS_MAGIC) {
        return Err(StoreError::Jceks);
    }
    // Always check a key store's integrity, as Kafka does, with an empty password if none is set.
    let mut entries = read_entries(bytes, Some(password.unwrap_or_default()))?.into_iter();
    let (key, chain) = entries
        .find_map(|entry| Some((entry.encrypted_key?, entry.chain)))
        .ok_or(StoreError::NoKey)?;
    let key = jks::keyprotector::decrypt(key, &utf16(key_password), <[u8]>::to_vec)
        .map_err(|_| StoreError::KeyPassword)?;
    Ok(Identity { key: PrivateKeyDer::Pkcs8(key.into()), chain })
}

pub(super) fn read_certificates(
    bytes: &[u8],
    password: Option<&str>,
) -> Result<Certificates, StoreError> {
    Ok(read_entries(bytes, password)?
        .into_iter()
        .filter_map(|entry| entry.chain.into_iter().next())
        .collect())
}

fn read_entries<'a>(bytes: &'a [u8], password: Option<&str>) -> Result<Vec<Entry<'a>>, StoreError> {
    let (body, checksum) =
        bytes.split_last_chunk::<SHA1_OUTPUT_LEN>().ok_or(StoreError::Corrupt)?;
    let entries = Reader(body).entries().ok_or(StoreError::Corrupt)?;
    if let Some(password) = password {
        let input = [&utf16(password)[..], jks::common::WHITENER_MESSAGE, body].concat();
        if digest(&SHA1_FOR_LEGACY_USE_ONLY, &input).as_ref() != checksum {
            return Err(StoreError::StorePassword);
        }
    }
    Ok(entries)
}

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn entries(&mut self) -> Option<Vec<Entry<'a>>> {
        self.take(MAGIC.len())?;
        self.read_uint(4).filter(|version| *version == 2)?;
        (0..self.read_uint(4)?).map(|_| self.entry()).collect()
    }

    fn entry(&mut self) -> Option<Entry<'a>> {
        let (tag, _alias, _timestamp) =
            (self.read_uint(4)?, self.length_prefixed(2)?, self.take(8)?);
        let (encrypted_key, count) = match tag {
            KEY_ENTRY => (Some(self.length_prefixed(4)?), self.read_uint(4)?),
            CERTIFICATE_ENTRY => (None, 1),
            _ => return None,
        };
        let chain = (0..count).map(|_| {
            let _type = self.length_prefixed(2)?;
            Some(self.length_prefixed(4)?.to_vec().into())
        });
        Some(Entry { encrypted_key, chain: chain.collect::<Option<_>>()? })
    }

    fn length_prefixed(&mut self, length_bytes: usize) -> Option<&'a [u8]> {
        let length = self.read_uint(length_bytes)?;
        self.take(length)
    }

    fn read_uint(&mut self, bytes: usize) -> Option<usize> {
        Some(self.take(bytes)?.iter().fold(0, |number, byte| (number << 8) | usize::from(*byte)))
    }

    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }
}
