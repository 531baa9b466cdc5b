//! Fuzzes the parser of OAuth providers' key sets (JWKS).

use authentication::Mechanism;
use authentication::oauth::JWKS_URL;
use authentication::server::Verifier;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let keys = [
        r#"{"kty":"RSA","kid":"a","n":"AMDA/w==","e":"AQAB","key_ops":["verify"]}"#,
        r#"{"kty":"EC","crv":"P-256","x":"AQ","y":"Ag","use":"sig"}"#,
        r#"{"kty":"EC","crv":"P-521","x":"AQ","y":"Ag","alg":"ES512"}"#,
    ];
    keys.map(|key| format!(r#"{{"keys":[{key}]}}"#).into()).into()
}

pub(crate) fn fuzz(input: &[u8]) -> Option<()> {
    let settings = [(JWKS_URL.to_owned(), "file:unused".to_owned())].into();
    let verifier = Verifier::new(Mechanism::OAuthBearer, &settings, &settings).unwrap();
    let Verifier::OAuthBearer(validator) = &verifier else { unreachable!("of that mechanism") };
    validator.set_keys(input).ok()?;
    let claims = BASE64_URL_SAFE_NO_PAD.encode(r#"{"sub":"a","iat":0,"exp":9}"#);
    for algorithm in ["RS256", "ES256", "ES384", "ES512", "EdDSA"] {
        let header = BASE64_URL_SAFE_NO_PAD.encode(format!(r#"{{"alg":"{algorithm}"}}"#));
        let message = format!("n,,\x01auth=Bearer {header}.{claims}.AAAA\x01\x01");
        assert!(verifier.start_exchange().step(message.as_bytes(), 0, |_, _| None).is_err());
    }
    Some(())
}
