//! JAAS syntax, mapping rules, and exchanges between the client and the server.

use std::io;

use authentication::client::ClientCredentials;
use authentication::server::{StepOutcome, Verifier};
use authentication::{Error, MappingRules, Mechanism, Properties, jaas, scram};
use security::ScramCredential;

const USER: &str = "a,b=ü";

fn properties(pairs: &[(&str, &str)]) -> Properties {
    pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
}

fn failing_fetch(_: &str, _: Option<(&str, &str)>, _: &Properties) -> io::Result<Vec<u8>> {
    Err(io::ErrorKind::ConnectionRefused.into())
}

fn log_in(
    mechanism: Mechanism,
    password: &str,
    now_ms: i64,
    tamper: fn(&mut ScramCredential),
) -> Result<String, Error> {
    let settings = properties(&[("janus.sasl.oauthbearer.allow.unsigned", "true")]);
    let options = properties(&[
        ("username", USER),
        ("password", password),
        ("unsecuredLoginStringClaim_sub", USER),
        (&format!("user_{USER}"), "right"),
    ]);
    let mut server = Verifier::new(mechanism, &settings, &options).unwrap().start_exchange();
    let (mut client, mut message) = ClientCredentials::new(mechanism, &settings, &options)
        .unwrap()
        .start_exchange(0, failing_fetch)?;
    let lookup = |user: &str, mechanism| {
        let salted = scram::salted_password(mechanism, b"right", b"salt", 4096);
        let mut credential =
            ScramCredential::from_salted_password(mechanism, &salted, b"salt".into(), 4096);
        tamper(&mut credential);
        (user == USER).then_some(credential)
    };
    loop {
        match server.step(&message, now_ms, lookup)? {
            StepOutcome::Challenge(challenge) => message = client.step(&challenge)?.unwrap(),
            StepOutcome::Authenticated { user, response, .. } => {
                assert_eq!(client.step(&response)?, None);
                assert_eq!(server.step(&message, now_ms, lookup), Err(Error::Malformed));
                return Ok(user);
            }
        }
    }
}

#[test]
fn only_valid_credentials_log_in() {
    for mechanism in Mechanism::WITH_CLIENT {
        assert_eq!(log_in(mechanism, "right", 0, |_| {}).unwrap(), USER);
        let expected = if mechanism == Mechanism::OAuthBearer {
            Error::InvalidToken("it has expired")
        } else {
            Error::InvalidCredentials
        };
        assert_eq!(log_in(mechanism, "wrong", 3_630_000, |_| {}), Err(expected));
    }
}

#[test]
fn a_scram_client_verifies_the_server() {
    assert_eq!(
        log_in(Mechanism::ScramSha256, "right", 0, |it| it.server_key[0] ^= 1),
        Err(Error::ServerSignature)
    );
    assert_eq!(
        log_in(Mechanism::ScramSha256, "right", 0, |it| it.iterations = u32::MAX),
        Err(Error::Malformed)
    );
}

#[test]
fn jaas_comments_are_found_only_outside_of_quotes() {
    let text = "/* a */ A { // b\n B required x=\"// c\" y='/* d */'; }; // e";
    let comments = jaas::comments(text).into_iter().map(|it| text[it].trim());
    assert_eq!(Vec::from_iter(comments.filter(|it| !it.is_empty())), ["/* a */", "// b", "// e"]);
}

#[test]
fn jaas_has_comments_escapes_and_several_modules() {
    let text = "\u{feff}/* a */ ssl.KafkaServer { // b\r\n a.B required x=\"\\\"//;\\101\\t\" y = z; C OPTIONAL k='v';};";
    let section = &jaas::parse_file(text).unwrap()["ssl.KafkaServer"];
    assert_eq!(section[0].options, properties(&[("x", "\"//;A\t"), ("y", "z")]));
    assert_eq!(section[1].options, properties(&[("k", "v")]));
    for (end, _) in text.char_indices().skip(10) {
        assert!(jaas::parse_file(&text[..end]).is_err(), "{end}");
    }
    for bad in [
        "A required p=\"hunter2;",
        "A required p=hunter2",
        "A hunter2;",
        "A required hunter2;",
        "A required; B required;",
    ] {
        let error = jaas::parse_entry(bad).unwrap_err().to_string();
        assert!(error.contains("line 1, column") && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn the_first_rule_that_matches_the_whole_name_applies() {
    let rules = r"RULE:^CN=(.*?),OU=a\/b$/$1_x$7/L, RULE:CN=(?!root)(?<n>\w+),O=(\w+)/${n}@$21\//U";
    let (strict, lax) = (
        MappingRules::parse(rules).unwrap(),
        MappingRules::parse(&format!("{rules},DEFAULT")).unwrap(),
    );
    for (name, user) in [
        ("CN=Al,OU=a/b", Some("al_x$7")),
        ("CN=al,O=b", Some("AL@B1/")),
        ("CN=root,O=b", None),
        ("CN=al,O=b,C=c", None),
    ] {
        assert_eq!(strict.apply(name).as_deref(), user);
        assert_eq!(lax.apply(name).unwrap(), user.unwrap_or(name));
    }
    for bad in ["", "default", "RULE:a/b", "RULE:a/b/X", "RULE:(/b/", "DEFAULT/L"] {
        assert!(MappingRules::parse(bad).is_err(), "{bad}");
    }
}
