//! Fuzzes SASL exchanges, on the server and on the client, and the claims of a token.

use std::io::ErrorKind;

use authentication::client::ClientCredentials;
use authentication::server::{StepOutcome, Verifier};
use authentication::{Mechanism, Properties};
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use bytes::Bytes;
use security::{ScramCredential, ScramMechanism};

use crate::framing;

/// A placeholder in the input for the peer's random SCRAM nonce, which the fuzzer could not guess.
const NONCE: &str = "NONCE";
const CLAIMS: &str = r#"{"sub":"alice","exp":2e9,"nbf":0,"iss":"i","aud":["a"],"scope":"x y"}"#;

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let proof = BASE64_STANDARD.encode([0; 32]);
    vec![
        b"alice\0alice\0secret".into(),
        framing::join(&[
            "n,,n=alice,r=abc,tokenauth=false",
            &format!("c=biws,r={NONCE},p={proof}"),
        ]),
        b"n,a=a=2Cb=3D,n=a=2Cb=3D,r=abc".into(),
        framing::join(&[format!("r={NONCE}x,s=c2FsdA==,i=4096"), format!("v={proof}")]),
        bearer_token(CLAIMS.as_bytes()).into(),
        CLAIMS.into(),
    ]
}

pub(crate) fn fuzz(input: &[u8]) -> Option<()> {
    let messages = framing::split(input);
    let results = Mechanism::WITH_CLIENT.map(|mechanism| run_server_exchange(mechanism, &messages));
    let others = [
        run_server_exchange(Mechanism::OAuthBearer, &[bearer_token(input).into()]),
        run_scram_client_exchange(&messages),
    ];
    results.into_iter().chain(others).flatten().next()
}

/// Feeds `messages` to the server side of a SASL exchange. Returns `None` if it rejects the first.
fn run_server_exchange(mechanism: Mechanism, messages: &[Bytes]) -> Option<()> {
    let settings = properties([("janus.sasl.oauthbearer.allow.unsigned", "true")]);
    let mut exchange = Verifier::new(mechanism, &settings, &properties([("user_alice", "secret")]))
        .unwrap()
        .start_exchange();
    let lookup = |_: &str, mechanism: ScramMechanism| {
        let key = vec![1; mechanism.key_len()];
        Some(ScramCredential {
            salt: vec![1],
            stored_key: key.clone(),
            server_key: key,
            iterations: 4_096,
        })
    };
    match exchange.step(&messages[0], 0, lookup).ok()? {
        StepOutcome::Challenge(challenge) => {
            for message in &messages[1..] {
                let result = exchange.step(&with_nonce(message, &challenge), 0, lookup);
                assert!(result.is_err(), "no password matches this credential");
            }
        }
        StepOutcome::Authenticated { .. } => {
            assert!(
                mechanism == Mechanism::OAuthBearer || messages[0].ends_with(b"\0alice\0secret")
            );
        }
    }
    Some(())
}

fn run_scram_client_exchange(messages: &[Bytes]) -> Option<()> {
    let options = properties([("username", "alice"), ("password", "secret")]);
    let login =
        ClientCredentials::new(Mechanism::ScramSha256, &Properties::new(), &options).unwrap();
    let (mut exchange, first) =
        login.start_exchange(0, |_, _, _| Err(ErrorKind::Unsupported.into())).unwrap();
    exchange.step(&with_nonce(&messages[0], &first)).ok()?;
    assert!(exchange.step(messages.get(1)?).is_err(), "the server's signature cannot be guessed");
    Some(())
}

fn with_nonce(message: &[u8], previous: &[u8]) -> Vec<u8> {
    let nonce =
        str::from_utf8(previous).unwrap().split(',').find_map(|it| it.strip_prefix("r=")).unwrap();
    str::from_utf8(message)
        .map_or_else(|_| message.into(), |text| text.replacen(NONCE, nonce, 1).into())
}

fn bearer_token(claims: &[u8]) -> String {
    let [header, claims] =
        [br#"{"alg":"none"}"#, claims].map(|it| BASE64_URL_SAFE_NO_PAD.encode(it));
    format!("n,,\x01auth=Bearer {header}.{claims}.\x01\x01")
}

fn properties<const N: usize>(pairs: [(&str, &str); N]) -> Properties {
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}
