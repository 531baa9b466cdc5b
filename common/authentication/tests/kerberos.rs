//! Kerberos name rules, and the SASL exchange around a library that accepts any ticket.

use std::sync::Arc;

use authentication::client::ClientCredentials;
use authentication::kerberos::{AcceptedToken, Acceptor, NameRules, SecurityContext, Validator};
use authentication::server::{StepOutcome, Verifier};
use authentication::{Error, Properties};

const REALM: &str = "EXAMPLE.COM";

#[test]
fn the_first_matching_rule_names_the_user() {
    for (rules, principal, user) in [
        ("DEFAULT", "alice@EXAMPLE.COM", Some("alice")),
        ("DEFAULT", "shop/host1@EXAMPLE.COM", Some("shop")),
        ("DEFAULT", "alice@OTHER.COM", None),
        ("DEFAULT", "a/b/c@EXAMPLE.COM", None),
        ("DEFAULT", r"admin\/x@EXAMPLE.COM", None),
        ("DEFAULT", r"admin\@EXAMPLE.COM@OTHER.COM", None),
        ("DEFAULT", "@EXAMPLE.COM", None),
        ("RULE:[1:$1@$0](.*@OTHER.COM)s/@.*//, DEFAULT", "bob@OTHER.COM", Some("bob")),
        ("RULE:[1:$1@$0](.*@OTHER.COM)s/@.*//, DEFAULT", "bob@OTHER.COM.EVIL", None),
        ("RULE:[1:$1@$0](.*@OTHER.COM)s/@.*//, DEFAULT", "bob@EXAMPLE.COM", Some("bob")),
        ("RULE:[2:$1-$2]", "shop/host1@OTHER.COM", Some("shop-host1")),
        ("RULE:[2:$1-$2]", "shop@OTHER.COM", None),
        ("RULE:[1:$1]s/a/x/", "banana@R", Some("bxnana")),
        ("RULE:[1:$1]s/a/x/g/U", "banana@R", Some("BXNXNX")),
        (r"RULE:[1:$1](App\..*)s/App\.(.*)/$1/gL", "App.Shop@R", Some("shop")),
        ("RULE:[1:$1]/L", "Alice@R", Some("alice")),
        ("RULE:[1:$1@$0], DEFAULT", "alice@EXAMPLE.COM", None),
    ] {
        let found = NameRules::parse(rules).unwrap().apply(principal, REALM);
        assert_eq!(found.as_deref(), user, "{rules} for {principal}");
    }
}

#[test]
fn a_malformed_rule_is_named() {
    for rule in [
        "default",
        "RULE:[1]",
        "RULE:[x:$1]",
        "RULE:[1:$2]",
        "RULE:[1:$]",
        "RULE:[1:$1](*)",
        "RULE:[1:$1]s/a/",
        "RULE:[1:$1]/X",
    ] {
        let error = NameRules::parse(&format!("DEFAULT,{rule}")).unwrap_err().to_string();
        assert!(error.contains("local.rules: rule 2 "), "{rule}: {error}");
    }
}

/// A ticket is a principal. One that ends with `!` asks for mutual authentication.
struct Trusting;

impl Acceptor for Trusting {
    fn new_context(&self) -> Result<Box<dyn SecurityContext>, String> {
        Ok(Box::new(Self))
    }
}

impl SecurityContext for Trusting {
    fn accept(&mut self, token: &[u8]) -> Result<AcceptedToken, String> {
        let ticket = str::from_utf8(token).map_err(|_| "bad\nticket")?;
        let response = if ticket.ends_with('!') { b"proof".into() } else { Vec::new() };
        Ok(AcceptedToken {
            response,
            client: Some(ticket.trim_end_matches('!').into()),
            lifetime_s: 60,
        })
    }

    fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, String> {
        Ok([b"w", message].concat())
    }

    fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>, String> {
        Ok(token.strip_prefix(b"w").ok_or("not wrapped")?.into())
    }
}

fn log_in(messages: &[&[u8]]) -> Result<StepOutcome, Error> {
    let (acceptor, rules) = (Some(Arc::new(Trusting) as _), NameRules::parse("DEFAULT").unwrap());
    let validator = Validator { acceptor, rules, default_realm: REALM.into() };
    let mut exchange = Verifier::Kerberos(validator.into()).start_exchange();
    messages
        .iter()
        .try_fold(StepOutcome::Challenge(Vec::new()), |_, it| exchange.step(it, 0, |_, _| None))
}

#[test]
fn a_login_ends_only_with_a_wrapped_choice_of_no_security_layer() {
    let (alice, mutual, choice) =
        (b"alice@EXAMPLE.COM", b"alice@EXAMPLE.COM!", b"w\x01\0\0\0admin");
    let user = || {
        Ok(StepOutcome::Authenticated {
            user: "alice".into(),
            response: Vec::new(),
            expires_ms: Some(60_000),
        })
    };
    let offer = || Ok(StepOutcome::Challenge(b"w\x01\0\0\0".into()));
    assert_eq!((log_in(&[alice]), log_in(&[alice, choice])), (offer(), user()));
    assert_eq!(log_in(&[mutual]), Ok(StepOutcome::Challenge(b"proof".into())));
    assert_eq!((log_in(&[mutual, b""]), log_in(&[mutual, b"", choice])), (offer(), user()));
    assert_eq!(log_in(&[mutual, choice]), Err(Error::Malformed));
    for wrong in [&b"\x01\0\0\0"[..], b"w\x04\0\0\0", b"w\x01", b""] {
        assert!(matches!(log_in(&[alice, wrong]), Err(Error::Kerberos(_))), "{wrong:?}");
    }
    assert_eq!(
        log_in(&[b"eve@OTHER.COM", choice]),
        Err(Error::UnmappedPrincipal("eve@OTHER.COM".into()))
    );
    assert!(!log_in(&[b"\xff"]).unwrap_err().to_string().contains('\n'));
}

#[test]
fn clients_reject_gssapi_by_name() {
    let error = ClientCredentials::from_properties(&Properties::new()).unwrap_err();
    assert_eq!(
        (error.key, &*error.reason),
        ("sasl.mechanism", "SASL mechanism GSSAPI is not supported")
    );
}
