//! SCRAM (RFC 5802) as Kafka uses it: without SASLprep and without channel binding.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::prelude::{BASE64_STANDARD as BASE64, Engine};
use security::{ScramCredential, ScramMechanism};

use crate::Error;

/// The accepted iteration counts, as in Kafka. The bounds keep a server from weakening the client's
/// proof or stalling the client.
const ITERATIONS: RangeInclusive<u32> = 4096..=16_384;
/// The size limit of the client's first SCRAM message. It is limited because the server keeps the
/// message in memory until the exchange ends.
const FIRST_MESSAGE_BYTES_MAX: usize = 4096;

pub fn salted_password(
    mechanism: ScramMechanism,
    password: &[u8],
    salt: &[u8],
    iterations: u32,
) -> Vec<u8> {
    let algorithm = match mechanism {
        ScramMechanism::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
        ScramMechanism::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
    };
    let mut salted = vec![0; mechanism.key_len()];
    let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
    pbkdf2::derive(algorithm, iterations, salt, password, &mut salted);
    salted
}

pub fn random_salt() -> Vec<u8> {
    let mut salt = vec![0; 24];
    aws_lc_rs::rand::fill(&mut salt).expect("the system provides random bytes");
    salt
}

pub(crate) fn random_nonce() -> String {
    hex::encode(random_salt())
}

/// The server's state in a SCRAM exchange, after it has sent its challenge.
pub(crate) struct ScramServer {
    mechanism: ScramMechanism,
    pub(crate) user: String,
    credential: ScramCredential,
    header: String,
    client_nonce: String,
    nonce: String,
    transcript: String,
}

impl ScramServer {
    /// Reads the client's first message and returns the server's.
    pub(crate) fn new(
        mechanism: ScramMechanism,
        message: &str,
        server_nonce: &str,
        lookup: impl FnOnce(&str) -> Option<ScramCredential>,
    ) -> Result<(Self, String), Error> {
        let (authorization_id, bare) = split_gs2_header(message)?;
        let mut fields = bare.split(',');
        let user = unescape(next_field(&mut fields, "n=")?)?;
        let client_nonce = next_field(&mut fields, "r=")?.to_owned();
        if message.len() > FIRST_MESSAGE_BYTES_MAX
            || !client_nonce.bytes().all(|it| it.is_ascii_graphic())
        {
            return Err(Error::Malformed);
        }
        if fields.any(|extension| extension.eq_ignore_ascii_case("tokenauth=true")) {
            return Err(Error::DelegationToken);
        }
        if authorization_id.is_some_and(|id| id != user) {
            return Err(Error::AuthorizationId);
        }
        let credential = lookup(&user).ok_or(Error::InvalidCredentials)?;
        let nonce = format!("{client_nonce}{server_nonce}");
        let response =
            format!("r={nonce},s={},i={}", BASE64.encode(&credential.salt), credential.iterations);
        let header = BASE64.encode(&message[..message.len() - bare.len()]);
        let transcript = format!("{bare},{response}");
        Ok((
            Self { mechanism, user, credential, header, client_nonce, nonce, transcript },
            response,
        ))
    }

    /// Verifies the client's final message and returns the server's.
    pub(crate) fn verify(&self, message: &str) -> Result<String, Error> {
        let (signed, proof) = message.rsplit_once(",p=").ok_or(Error::Malformed)?;
        let mut fields = signed.split(',');
        let (header, nonce) = (next_field(&mut fields, "c=")?, next_field(&mut fields, "r=")?);
        // Also accept a nonce with the client nonce prepended, as librdkafka before 2.6.1 sends it.
        let is_fresh = nonce
            .strip_suffix(&self.nonce)
            .is_some_and(|extra| extra.is_empty() || extra == self.client_nonce);
        let proof = decode_base64(proof)?;
        if !is_fresh || header != self.header || proof.len() != self.mechanism.key_len() {
            return Err(Error::InvalidCredentials);
        }
        let transcript = format!("{},{signed}", self.transcript);
        let ScramCredential { stored_key, server_key, .. } = &self.credential;
        let client_key = xor(&proof, &sign(self.mechanism, stored_key, &transcript));
        let hashed = digest::digest(hmac_algorithm(self.mechanism).digest_algorithm(), &client_key);
        verify_slices_are_equal(hashed.as_ref(), stored_key)
            .map_err(|_| Error::InvalidCredentials)?;
        Ok(format!("v={}", BASE64.encode(sign(self.mechanism, server_key, &transcript))))
    }
}

/// The client's state in a SCRAM exchange, while it waits for the server's challenge.
pub(crate) struct ScramClient {
    mechanism: ScramMechanism,
    password: String,
    nonce: String,
    bare: String,
}

impl ScramClient {
    /// Starts a SCRAM exchange, and returns the client's state and first message.
    pub(crate) fn new(
        mechanism: ScramMechanism,
        user: &str,
        password: &str,
        nonce: String,
    ) -> (Self, String) {
        let bare = format!("n={},r={nonce}", user.replace('=', "=3D").replace(',', "=2C"));
        let message = format!("n,,{bare}");
        (Self { mechanism, password: password.into(), nonce, bare }, message)
    }

    /// Returns the final message and the signature that the server must respond with.
    pub(crate) fn final_message(&self, challenge: &str) -> Result<(String, Vec<u8>), Error> {
        let mut fields = challenge.split(',');
        let (nonce, salt) =
            (next_field(&mut fields, "r=")?, decode_base64(next_field(&mut fields, "s=")?)?);
        let iterations = next_field(&mut fields, "i=")?.parse().map_err(|_| Error::Malformed)?;
        if !nonce.starts_with(&self.nonce) || !ITERATIONS.contains(&iterations) {
            return Err(Error::Malformed);
        }
        let mechanism = self.mechanism;
        let salted = salted_password(mechanism, self.password.as_bytes(), &salt, iterations);
        let keys = ScramCredential::from_salted_password(mechanism, &salted, salt, iterations);
        let signed = format!("c=biws,r={nonce}");
        let transcript = format!("{},{challenge},{signed}", self.bare);
        let proof = xor(
            &sign(mechanism, &salted, "Client Key"),
            &sign(mechanism, &keys.stored_key, &transcript),
        );
        Ok((
            format!("{signed},p={}", BASE64.encode(proof)),
            sign(mechanism, &keys.server_key, &transcript),
        ))
    }
}

pub(crate) fn verify_server(message: &str, expected: &[u8]) -> Result<(), Error> {
    let signature = decode_base64(next_field(&mut message.split(','), "v=")?)?;
    verify_slices_are_equal(&signature, expected).map_err(|_| Error::ServerSignature)
}

/// Splits off the GS2 header (RFC 5801) and returns its authorization ID.
pub(crate) fn split_gs2_header(message: &str) -> Result<(Option<String>, &str), Error> {
    match message
        .strip_prefix("n,")
        .and_then(|rest| rest.split_once(','))
        .ok_or(Error::Malformed)?
    {
        ("", rest) => Ok((None, rest)),
        (id, rest) => Ok((Some(unescape(id.strip_prefix("a=").ok_or(Error::Malformed)?)?), rest)),
    }
}

fn unescape(name: &str) -> Result<String, Error> {
    let is_valid =
        name.split('=').skip(1).all(|rest| rest.starts_with("2C") || rest.starts_with("3D"));
    is_valid.then(|| name.replace("=2C", ",").replace("=3D", "=")).ok_or(Error::Malformed)
}

fn next_field<'a>(
    fields: &mut impl Iterator<Item = &'a str>,
    prefix: &str,
) -> Result<&'a str, Error> {
    fields
        .next()
        .and_then(|field| field.strip_prefix(prefix))
        .filter(|it| !it.is_empty())
        .ok_or(Error::Malformed)
}

fn decode_base64(text: &str) -> Result<Vec<u8>, Error> {
    BASE64.decode(text).map_err(|_| Error::Malformed)
}

fn hmac_algorithm(mechanism: ScramMechanism) -> hmac::Algorithm {
    match mechanism {
        ScramMechanism::Sha256 => hmac::HMAC_SHA256,
        ScramMechanism::Sha512 => hmac::HMAC_SHA512,
    }
}

fn sign(mechanism: ScramMechanism, key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac_algorithm(mechanism), key), text.as_bytes()).as_ref().to_vec()
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(left, right)| left ^ right).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_two_known_forms_of_the_nonce_are_accepted() {
        let mechanism = ScramMechanism::Sha256;
        let salted = salted_password(mechanism, b"secret", b"salt", 4096);
        let keys = ScramCredential::from_salted_password(mechanism, &salted, b"salt".into(), 4096);
        let (server, _) =
            ScramServer::new(mechanism, "n,,n=alice,r=C", "S", |_| Some(keys.clone())).unwrap();
        for (nonce, accepted) in
            [("CS", true), ("CCS", true), ("XCS", false), ("CCCS", false), ("S", false)]
        {
            let signed = format!("c=biws,r={nonce}");
            let signature =
                sign(mechanism, &keys.stored_key, &format!("{},{signed}", server.transcript));
            let proof = BASE64.encode(xor(&sign(mechanism, &salted, "Client Key"), &signature));
            assert_eq!(server.verify(&format!("{signed},p={proof}")).is_ok(), accepted, "{nonce}");
        }
    }
}
