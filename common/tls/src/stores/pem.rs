//! The PEM format. Line breaks are optional, because a properties file removes them from inline PEM.

use base64::prelude::{BASE64_STANDARD, Engine};
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{Certificates, Identity, StoreError, pkcs12};

pub(super) const BEGIN: &str = "-----BEGIN ";

pub(super) fn read_identity(bytes: &[u8], password: &str) -> Result<Identity, StoreError> {
    let mut sections = sections(bytes)?.into_iter();
    let (label, der) =
        sections.find(|(label, _)| label.ends_with("PRIVATE KEY")).ok_or(StoreError::NoKey)?;
    let key = match label.as_str() {
        "RSA PRIVATE KEY" => PrivateKeyDer::Pkcs1(der.into()),
        "EC PRIVATE KEY" => PrivateKeyDer::Sec1(der.into()),
        "ENCRYPTED PRIVATE KEY" => match EncryptedPrivateKeyInfoRef::try_from(&der[..]) {
            Ok(key) => {
                let key = key.decrypt(password).map_err(|_| StoreError::KeyPassword)?;
                PrivateKeyDer::Pkcs8(key.as_bytes().to_vec().into())
            }
            Err(_) => pkcs12::decrypt_key(&der, password)?,
        },
        _ => PrivateKeyDer::Pkcs8(der.into()),
    };
    Ok(Identity { key, chain: read_certificates(bytes)? })
}

pub(super) fn read_certificates(bytes: &[u8]) -> Result<Certificates, StoreError> {
    let sections = sections(bytes)?.into_iter().filter(|(label, _)| label == "CERTIFICATE");
    Ok(sections.map(|(_, der)| der.into()).collect())
}

fn sections(bytes: &[u8]) -> Result<Vec<(String, Vec<u8>)>, StoreError> {
    let section = |text: &str| {
        let (label, rest) = text.split_once("-----").ok_or(StoreError::Corrupt)?;
        let (body, _) = rest.split_once("-----END ").ok_or(StoreError::Corrupt)?;
        if body.contains("Proc-Type:") {
            return Err(StoreError::LegacyEncryption);
        }
        let body: String = body.split_whitespace().collect();
        Ok((label.to_owned(), BASE64_STANDARD.decode(body).map_err(|_| StoreError::Corrupt)?))
    };
    String::from_utf8_lossy(bytes).split(BEGIN).skip(1).map(section).collect()
}

pub(crate) fn encode_certificates(certificates: &[CertificateDer<'_>]) -> String {
    certificates.iter().map(|der| encode("CERTIFICATE", der)).collect()
}

pub(crate) fn encode_key(key: &PrivateKeyDer<'_>) -> String {
    let label = match key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    encode(label, key.secret_der())
}

fn encode(label: &str, der: &[u8]) -> String {
    let lines: String = der.chunks(48).map(|line| BASE64_STANDARD.encode(line) + "\n").collect();
    format!("{BEGIN}{label}-----\n{lines}-----END {label}-----\n")
}
