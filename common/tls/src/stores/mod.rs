//! Reads key stores and trust stores.
//!
//! The format is detected from the content, because `keytool` writes PKCS#12 into `.jks` files.

mod jks;
pub(crate) mod pem;
mod pkcs12;

use std::fs::File;
use std::io::{self, Read};

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use util::text;

use crate::{Error, Properties, non_empty_property};

const FILE_BYTES_MAX: u64 = 16 << 20;
const DER_SEQUENCE: u8 = 0x30;

pub(crate) type Certificates = Vec<CertificateDer<'static>>;

/// A private key and its certificate chain, leaf first.
pub(crate) struct Identity {
    pub(crate) key: PrivateKeyDer<'static>,
    pub(crate) chain: Certificates,
}

/// Why the content of a store cannot be used.
enum StoreError {
    Corrupt,
    StorePassword,
    KeyPassword,
    LegacyEncryption,
    Jceks,
    NoKey,
    NoCertificate,
}

/// The unparsed content of a store, from a file or from inline PEM.
#[derive(PartialEq, Eq)]
pub(crate) struct RawStore {
    /// The `ssl.*` property that configures this store.
    pub(crate) key: &'static str,
    name: String,
    bytes: Vec<u8>,
}

impl RawStore {
    pub(crate) fn key_store(properties: &Properties) -> Result<Option<Self>, Error> {
        let inline = ["ssl.keystore.key", "ssl.keystore.certificate.chain"];
        Self::read(properties, "ssl.keystore.location", &inline)
    }

    pub(crate) fn trust_store(properties: &Properties) -> Result<Option<Self>, Error> {
        Self::read(properties, "ssl.truststore.location", &["ssl.truststore.certificates"])
    }

    fn read(
        properties: &Properties,
        location: &'static str,
        inline: &[&'static str],
    ) -> Result<Option<Self>, Error> {
        let text: String =
            inline.iter().filter_map(|key| non_empty_property(properties, key)).collect();
        match (non_empty_property(properties, location), text.is_empty()) {
            (None, true) => Ok(None),
            (None, false) => {
                Ok(Some(Self { key: inline[0], name: "the inline PEM".into(), bytes: text.into() }))
            }
            (Some(path), true) => match read_file(path) {
                Ok(bytes) => {
                    let pem = text::decode(&bytes).ok().filter(|it| it.contains(pem::BEGIN));
                    let bytes = pem.map_or(bytes, String::into_bytes);
                    Ok(Some(Self { key: location, name: path.into(), bytes }))
                }
                Err(error) => Err(Error::new(
                    location,
                    format!("cannot read {path}: {error}"),
                    "check that the file exists and is readable by this user",
                )),
            },
            (Some(_), false) => Err(Error::new(
                location,
                format!("cannot be set together with {}", inline.join(" or ")),
                "use either a file or inline PEM",
            )),
        }
    }

    pub(crate) fn parse_identity(&self, properties: &Properties) -> Result<Identity, Error> {
        let password_key = "ssl.keystore.password";
        let password = non_empty_property(properties, password_key);
        let key_password =
            non_empty_property(properties, "ssl.key.password").or(password).unwrap_or_default();
        let identity = match self.detect_format() {
            Some(Format::Jks) => jks::read_identity(&self.bytes, password, key_password),
            Some(Format::Pkcs12) => {
                pkcs12::read_identity(&self.bytes, password.unwrap_or_default())
            }
            Some(Format::Pem) => pem::read_identity(&self.bytes, key_password),
            None => Err(StoreError::Corrupt),
        };
        match identity {
            Ok(identity) if !identity.chain.is_empty() => Ok(identity),
            Ok(_) => Err(self.to_config_error(StoreError::NoCertificate, password_key)),
            Err(problem) => Err(self.to_config_error(problem, password_key)),
        }
    }

    pub(crate) fn parse_trusted_certificates(
        &self,
        properties: &Properties,
    ) -> Result<Certificates, Error> {
        let password_key = "ssl.truststore.password";
        let password = non_empty_property(properties, password_key);
        let certificates = match self.detect_format() {
            Some(Format::Jks) => jks::read_certificates(&self.bytes, password),
            Some(Format::Pkcs12) => pkcs12::read_certificates(&self.bytes, password),
            Some(Format::Pem) => pem::read_certificates(&self.bytes),
            None => Err(StoreError::Corrupt),
        };
        match certificates {
            Ok(certificates) if !certificates.is_empty() => Ok(certificates),
            Ok(_) => Err(self.to_config_error(StoreError::NoCertificate, password_key)),
            Err(problem) => Err(self.to_config_error(problem, password_key)),
        }
    }

    fn detect_format(&self) -> Option<Format> {
        if self.bytes.starts_with(&jks::MAGIC) || self.bytes.starts_with(&jks::JCEKS_MAGIC) {
            Some(Format::Jks)
        } else if String::from_utf8_lossy(&self.bytes).contains(pem::BEGIN) {
            Some(Format::Pem)
        } else {
            self.bytes.starts_with(&[DER_SEQUENCE]).then_some(Format::Pkcs12)
        }
    }

    fn to_config_error(&self, problem: StoreError, password_key: &'static str) -> Error {
        let (key, reason, suggestion) = match problem {
            StoreError::Corrupt => (
                self.key,
                "is not valid PEM, PKCS#12 or JKS",
                "check it with keytool -list or openssl",
            ),
            StoreError::StorePassword => {
                (password_key, "has a different password or is corrupt", "set the store's password")
            }
            StoreError::KeyPassword => (
                "ssl.key.password",
                "has a private key that cannot be decrypted",
                "set the key's password",
            ),
            StoreError::LegacyEncryption => (
                self.key,
                "uses an unsupported key encryption",
                "convert the key with openssl pkcs8 -topk8 -v2 aes256",
            ),
            StoreError::Jceks => (
                self.key,
                "is a JCEKS key store, which is not supported",
                "convert it with keytool -importkeystore -deststoretype PKCS12",
            ),
            StoreError::NoKey => (
                self.key,
                "contains no private key",
                "provide both the key and its certificate chain",
            ),
            StoreError::NoCertificate => {
                (self.key, "contains no certificate", "add the certificates")
            }
        };
        Error::new(key, format!("{} {reason}", self.name), suggestion)
    }
}

enum Format {
    Jks,
    Pkcs12,
    Pem,
}

/// Reads a regular file of bounded size. A pipe or device could block forever.
pub(crate) fn read_file(path: &str) -> io::Result<Vec<u8>> {
    let metadata = std::fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(io::Error::other("it is not a regular file of at most 16 MiB"));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}
