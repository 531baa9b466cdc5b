//! A public key of an OAuth provider (RFC 7517).

use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED, UnparsedPublicKey};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use jsonwebtoken::{DecodingKey, Validation};
use serde_json::Value;

const UNCOMPRESSED_POINT: u8 = 4;

pub(crate) struct Key {
    pub(crate) id: Value,
    algorithm: Value,
    material: KeyMaterial,
}

enum KeyMaterial {
    Common(DecodingKey),
    /// A key for ES512, which the `jsonwebtoken` crate does not support.
    P521(UnparsedPublicKey<Vec<u8>>),
}

impl Key {
    /// Parses a JSON Web Key. Returns `None` for keys that are not for signatures, and for
    /// symmetric ones: anyone who can read the key set could sign with them.
    pub(crate) fn parse_verification_key(json: &Value) -> Option<Self> {
        let operations = json["key_ops"].as_array();
        if json["use"] == "enc"
            || operations.is_some_and(|all| !all.iter().any(|it| it == "verify" || it == "sign"))
        {
            return None;
        }
        let point = |width| {
            Some(
                [
                    vec![UNCOMPRESSED_POINT],
                    decode_integer(&json["x"], width)?,
                    decode_integer(&json["y"], width)?,
                ]
                .concat(),
            )
        };
        let material = match (json["kty"].as_str()?, json["crv"].as_str()) {
            ("RSA", _) => KeyMaterial::Common(DecodingKey::from_rsa_raw_components(
                &decode_integer(&json["n"], 0)?,
                &decode_integer(&json["e"], 0)?,
            )),
            ("EC", Some("P-256")) => KeyMaterial::Common(DecodingKey::from_ec_der(&point(32)?)),
            ("EC", Some("P-384")) => KeyMaterial::Common(DecodingKey::from_ec_der(&point(48)?)),
            ("EC", Some("P-521")) => {
                KeyMaterial::P521(UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, point(66)?))
            }
            ("OKP", Some("Ed25519")) => KeyMaterial::Common(DecodingKey::from_ed_der(
                &decode_base64(json["x"].as_str()?).filter(|it| it.len() == 32)?,
            )),
            _ => return None,
        };
        Some(Self { id: json["kid"].clone(), algorithm: json["alg"].clone(), material })
    }

    /// Whether this key signed the token. The claims are not checked here, because `jsonwebtoken`
    /// would check them against the system clock.
    pub(crate) fn verifies_signature(&self, token: &str, algorithm: &Value) -> bool {
        match &self.material {
            _ if !self.algorithm.is_null() && self.algorithm != *algorithm => false,
            KeyMaterial::Common(key) => {
                let mut validation = Validation::new_for_family(key.family());
                validation.required_spec_claims.clear();
                validation.validate_exp = false;
                validation.validate_aud = false;
                jsonwebtoken::decode::<Value>(token, key, &validation).is_ok()
            }
            KeyMaterial::P521(key) => {
                let (signed, signature) = token.rsplit_once('.').unwrap_or_default();
                algorithm == "ES512"
                    && decode_base64(signature)
                        .is_some_and(|it| key.verify(signed.as_bytes(), &it).is_ok())
            }
        }
    }
}

/// Decodes an unsigned integer, with just enough leading zeros to fill `width` bytes. OAuth
/// providers that are written in Java often add or omit a leading zero.
fn decode_integer(value: &Value, width: usize) -> Option<Vec<u8>> {
    let digits =
        Vec::from_iter(decode_base64(value.as_str()?)?.into_iter().skip_while(|it| *it == 0));
    Some([vec![0; width.saturating_sub(digits.len())], digits].concat())
}

/// Decodes standard or URL-safe Base64, with or without padding.
fn decode_base64(text: &str) -> Option<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD
        .decode(text.trim_end_matches('=').replace('+', "-").replace('/', "_"))
        .ok()
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::rand::SystemRandom;
    use aws_lc_rs::signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair};
    use base64::prelude::BASE64_STANDARD;
    use serde_json::json;

    use super::*;

    fn assert_verifies(
        mut jwk: Value,
        algorithm: &str,
        sign: impl Fn(&[u8]) -> signature::Signature,
    ) {
        let body = BASE64_URL_SAFE_NO_PAD.encode(json!({"alg": algorithm}).to_string()) + ".e30";
        for signed in [&body, "other"] {
            let token =
                format!("{body}.{}", BASE64_URL_SAFE_NO_PAD.encode(sign(signed.as_bytes())));
            assert_eq!(
                Key::parse_verification_key(&jwk)
                    .unwrap()
                    .verifies_signature(&token, &algorithm.into()),
                signed == body
            );
        }
        jwk["key_ops"] = json!(["encrypt"]);
        assert!(Key::parse_verification_key(&jwk).is_none());
    }

    #[test]
    fn every_curve_verifies_despite_padding_and_leading_zeros() {
        for (curve, name, algorithm) in [
            ("P-256", "ES256", &signature::ECDSA_P256_SHA256_FIXED_SIGNING),
            ("P-384", "ES384", &signature::ECDSA_P384_SHA384_FIXED_SIGNING),
            ("P-521", "ES512", &signature::ECDSA_P521_SHA512_FIXED_SIGNING),
        ] {
            let pair = EcdsaKeyPair::generate(algorithm).unwrap();
            let point = &pair.public_key().as_ref()[1..];
            let (x, y) = point.split_at(point.len() / 2);
            let (x, y) = (BASE64_STANDARD.encode([&[0], x].concat()), BASE64_STANDARD.encode(y));
            let jwk = json!({"kty": "EC", "crv": curve, "x": x, "y": y});
            assert_verifies(jwk, name, |it| pair.sign(&SystemRandom::new(), it).unwrap());
        }
        let pair = Ed25519KeyPair::generate().unwrap();
        let x = BASE64_STANDARD.encode(pair.public_key());
        assert_verifies(json!({"kty": "OKP", "crv": "Ed25519", "x": x}), "EdDSA", |it| {
            pair.sign(it)
        });
    }
}
