//! The fields of an X.509 certificate that Janus needs, with names formatted as Java does.

use std::net::IpAddr;

use x509_parser::asn1_rs::{Any, Tag, ToDer};
use x509_parser::extensions::GeneralName;
use x509_parser::x509::{AttributeTypeAndValue, X509Name, X509Version};

/// The attribute types that have a keyword in RFC 2253.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// A parsed certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The distinguished name, equal to the result of Java's `X500Principal.getName()`.
    pub subject: String,
    /// The validity period, in seconds since the Unix epoch.
    pub not_before: i64,
    pub not_after: i64,
    pub(crate) is_v1: bool,
    pub(crate) is_ca: bool,
    /// Whether the key usage extension allows signing certificates. True if the extension is
    /// missing; the other usage flags of this struct have the same default.
    pub(crate) signs_certificates: bool,
    pub(crate) signs_handshakes: bool,
    pub(crate) authenticates_clients: bool,
    /// The common name (CN), used as the host name if there is no DNS subject alternative name.
    pub(crate) fallback_host: Option<String>,
    /// The DNS names and IP addresses among the subject alternative names.
    pub(crate) hosts: Vec<String>,
    pub(crate) public_key: Vec<u8>,
}

impl Certificate {
    pub(crate) fn parse(der: &[u8]) -> Option<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
        let names = parsed.subject_alternative_name().ok()?;
        let names = names.as_ref().map_or(&[][..], |it| &it.value.general_names);
        let has_dns_name = names.iter().any(|name| matches!(name, GeneralName::DNSName(_)));
        let common_name = parsed.subject().iter_common_name().last();
        let (usage, purposes) = (parsed.key_usage(), parsed.extended_key_usage());
        Some(Self {
            subject: distinguished_name(parsed.subject())?,
            not_before: parsed.validity().not_before.timestamp(),
            not_after: parsed.validity().not_after.timestamp(),
            is_v1: parsed.version() == X509Version::V1,
            is_ca: parsed.is_ca(),
            signs_certificates: usage
                .as_ref()
                .is_ok_and(|it| it.as_ref().is_none_or(|it| it.value.key_cert_sign())),
            signs_handshakes: usage
                .is_ok_and(|it| it.is_none_or(|it| it.value.digital_signature())),
            authenticates_clients: purposes
                .is_ok_and(|it| it.is_none_or(|it| it.value.any || it.value.client_auth)),
            fallback_host: common_name
                .filter(|_| !has_dns_name)
                .and_then(|name| decode_string(name.attr_value())),
            hosts: names.iter().filter_map(host_from_san).collect(),
            public_key: parsed.public_key().raw.to_vec(),
        })
    }

    pub(crate) fn is_valid_at(&self, seconds: u64) -> bool {
        (self.not_before..=self.not_after).contains(&seconds.cast_signed())
    }
}

fn host_from_san(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
        GeneralName::IPAddress(bytes) => <[u8; 4]>::try_from(bytes)
            .map(IpAddr::from)
            .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
            .ok()
            .map(|address| address.to_string()),
        _ => None,
    }
}

fn distinguished_name(name: &X509Name<'_>) -> Option<String> {
    let mut parts = Vec::new();
    for part in name.iter() {
        parts.push(part.iter().map(format_attribute).collect::<Option<Vec<_>>>()?.join("+"));
    }
    parts.reverse();
    Some(parts.join(","))
}

fn format_attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let oid = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    if let Some((keyword, value)) = keyword.zip(decode_string(attribute.attr_value())) {
        return Some(format!("{keyword}={}", escape(&value)));
    }
    let der = attribute.attr_value().to_der_vec().ok()?;
    Some(format!("{}=#{}", keyword.unwrap_or(&oid), hex::encode(der)))
}

fn decode_string(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::GeneralString => {
            String::from_utf8(value.data.to_vec()).ok()
        }
        Tag::TeletexString => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let (units, []) = value.data.as_chunks::<2>() else { return None };
            char::decode_utf16(units.iter().copied().map(u16::from_be_bytes))
                .map(Result::ok)
                .collect()
        }
        _ => None,
    }
}

fn escape(value: &str) -> String {
    let blank = [' ', '\r'];
    let inner =
        value.len() - value.trim_start_matches(blank).len()..value.trim_end_matches(blank).len();
    let mut escaped = String::new();
    for (index, character) in value.char_indices() {
        match character {
            '\0' => escaped.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(character) || !inner.contains(&index) => {
                escaped.extend(['\\', character])
            }
            _ => escaped.push(character),
        }
    }
    escaped
}
