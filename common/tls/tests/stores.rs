//! Handshakes on loopback, with stores that openssl and keytool wrote.

use std::process::Command;
use std::time::Duration;
use std::{fs, io};

use tempfile::TempDir;
use tls::{Acceptor, Connector, HandshakeCheck, HandshakeLimiter, Properties};
use tokio::net::{TcpListener, TcpStream};

struct StoreFixtures(TempDir);

impl StoreFixtures {
    fn new(set: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let script = include_str!("stores.sh");
        let output = Command::new("sh")
            .args(["-c", script, "stores", set])
            .current_dir(&directory)
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
        );
        Self(directory)
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn text(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn properties(
        &self,
        key_store: &str,
        trust_store: &str,
        changes: &[(&str, &str)],
    ) -> Properties {
        let (key_store, trust_store) = (self.path(key_store), self.path(trust_store));
        let base = [
            ("keystore.location", &*key_store),
            ("truststore.location", &*trust_store),
            ("keystore.password", "store-secret"),
            ("truststore.password", "store-secret"),
            ("key.password", "key-secret"),
            ("client.auth", "required"),
        ];
        base.iter()
            .chain(changes)
            .map(|(key, value)| (format!("ssl.{key}"), value.to_string()))
            .collect()
    }
}

/// Performs a TLS handshake, and returns the client's name as the server sees it.
async fn handshake(
    server: &Properties,
    client: &Properties,
    host: &str,
) -> io::Result<Option<String>> {
    let (acceptor, connector) = (Acceptor::new(server).unwrap(), Connector::new(client).unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let far = listener.accept().await.unwrap().0;
    let (accepted, _connected) =
        tokio::try_join!(acceptor.accept(far), connector.connect(host, near))?;
    Ok(accepted.peer_certificate().map(|it| it.subject))
}

#[tokio::test]
async fn every_store_format_opens_and_yields_the_same_subject_as_java() {
    let files = StoreFixtures::new("formats");
    let [key, chain, ca] =
        ["key.pem", "leaf.crt", "ca.crt"].map(|it| files.text(it).replace('\n', " "));
    let inline = [
        ("keystore.location", ""),
        ("truststore.location", ""),
        ("keystore.key", &key),
        ("keystore.certificate.chain", &chain),
        ("truststore.certificates", &ca),
    ];
    fs::write(
        files.path("windows.pem"),
        format!("\u{feff}{}", files.text("plain.pem").replace('\n', "\r\n")),
    )
    .unwrap();
    let utf16 = files.text("windows.pem");
    let utf16: Vec<u8> = utf16.encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(files.path("utf-16.pem"), utf16).unwrap();
    for both in [
        files.properties("utf-16.pem", "ca.crt", &[]),
        files.properties("windows.pem", "ca.crt", &[("cipher.suites", "TLS_AES_128_GCM_SHA256")]),
        files.properties("pkcs1.pem", "trust.jks", &[("truststore.password", "")]),
        files.properties("encrypted.pem", "trust.p12", &[("enabled.protocols", "TLSv1.1,TLSv1.2")]),
        files.properties("openssl.p12", "trust-pkcs12.jks", &[]),
        files.properties("3des.pem", "unencrypted.p12", &[("truststore.password", "")]),
        files.properties("plain.pem", "trust.jceks", &[]),
        files.properties("legacy.p12", "ca.crt", &[]),
        files.properties("keytool.jks", "trust.jks", &[]),
        files.properties("", "", &inline),
    ] {
        assert_eq!(
            handshake(&both, &both, "localhost").await.unwrap(),
            Some(files.text("java-name"))
        );
    }
    let pinned = files.properties("self-signed.jks", "self-signed.jks", &[]);
    assert_eq!(handshake(&pinned, &pinned, "localhost").await.unwrap().unwrap(), "CN=localhost");
    assert_errors_name_the_config_key(&files);
}

fn assert_errors_name_the_config_key(files: &StoreFixtures) {
    for (store, key) in [
        ("keytool.jks", "keystore.password"),
        ("keytool.jks", "key.password"),
        ("openssl.p12", "keystore.password"),
        ("encrypted.pem", "key.password"),
        ("3des.pem", "key.password"),
        ("plain.pem", "truststore.password"),
        ("plain.pem", "cipher.suites"),
        ("plain.pem", "enabled.protocols"),
    ] {
        let error = Acceptor::new(&files.properties(store, "trust.jks", &[(key, "hunter2")]))
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with(&format!("ssl.{key}: ")) && !error.contains("hunter2"),
            "{error}"
        );
    }
    for store in ["keytool.jks", "openssl.p12", "plain.pem"] {
        let whole = fs::read(files.path(store)).unwrap();
        for length in (0..whole.len() - 30).step_by(23) {
            fs::write(files.path("corrupt"), [&whole[..length], &[0xff; 24]].concat()).unwrap();
            assert!(
                Acceptor::new(&files.properties("corrupt", "ca.crt", &[])).is_err(),
                "{store} {length}"
            );
        }
    }
}

#[tokio::test]
async fn peers_are_verified() {
    let files = StoreFixtures::new("peers");
    let no_hostname = [("endpoint.identification.algorithm", "")];
    for (store, trusted, host, is_trusted, is_host) in [
        ("plain.pem", "ca.crt", "localhost", true, true),
        ("plain.pem", "ca.crt", "cn.test", true, false),
        ("common-name.pem", "ca.crt", "localhost", true, true),
        ("common-name.pem", "ca.crt", "other.test", true, false),
        ("self-signed.pem", "self-signed.pem", "localhost", true, true),
        ("self-signed.pem", "ca.crt", "localhost", false, false),
        ("expired.pem", "ca.crt", "localhost", false, false),
        ("expired.pem", "expired.pem", "localhost", false, false),
        ("by-leaf.pem", "leaf.crt", "localhost", false, false),
    ] {
        let peer = files.properties(store, "ca.crt", &[]);
        let [strict, lax] =
            [&[][..], &no_hostname].map(|it| files.properties("plain.pem", trusted, it));
        assert_eq!(handshake(&peer, &strict, host).await.is_ok(), is_host, "{store} as {host}");
        assert_eq!(handshake(&peer, &lax, host).await.is_ok(), is_trusted, "{store} as any server");
        assert_eq!(
            handshake(&strict, &peer, "localhost").await.is_ok(),
            is_trusted,
            "{store} as a client"
        );
    }
    let anonymous = files.properties("", "ca.crt", &[("keystore.location", "")]);
    for (mode, expected) in [("required", None), ("requested", Some(None))] {
        let server = files.properties("plain.pem", "ca.crt", &[("client.auth", mode)]);
        assert_eq!(handshake(&server, &anonymous, "localhost").await.ok(), expected);
    }
    assert!(
        Acceptor::new(&files.properties("plain.pem", "", &[("truststore.location", "")])).is_err()
    );
}

#[tokio::test]
async fn a_new_handshake_evicts_the_oldest_stalled_one() {
    let mut slots = HandshakeLimiter::new(2, Duration::from_secs(600));
    let (oldest, _second, _third) = (
        slots.acquire_or_evict().await,
        slots.acquire_or_evict().await,
        slots.acquire_or_evict().await,
    );
    assert_eq!(oldest.await.to_string(), "too many handshakes are pending");
}

#[test]
fn the_certificate_of_another_host_is_not_reloaded() {
    let authority = tls::issue::CertificateAuthority::generate("ca").unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    let install = |hosts: &[&str]| {
        fs::write(&file, authority.issue_pem_key_store("a", hosts, 1).unwrap()).unwrap()
    };
    for is_allowed in [false, true] {
        install(&["a", "127.0.0.2"]);
        let acceptor = Acceptor::new(&Properties::from([
            ("ssl.keystore.location".into(), file.path().display().to_string()),
            ("ssl.allow.san.changes".into(), is_allowed.to_string()),
        ]))
        .unwrap();
        install(&["b", "127.0.0.2", "A"]);
        assert_eq!(acceptor.stores().reload(), Ok(true));
        install(&["b", "a", "127.0.0.3"]);
        match acceptor.stores().reload() {
            Ok(_) => assert!(is_allowed),
            Err(error) => assert!(!is_allowed && error.reason.ends_with("127.0.0.2"), "{error}"),
        }
    }
}

#[tokio::test]
async fn key_usages_are_checked_and_a_rejection_names_the_subject() {
    let files = StoreFixtures::new("usages");
    for (store, trusted, reason) in [
        ("anyExtendedKeyUsage.pem", "ca.crt", None),
        ("by-keyCertSign.pem", "ca.crt", None),
        ("by-serverAuth.pem", "ca.crt", None),
        ("by-cRLSign.pem", "ca.crt", Some("keyCertSign")),
        ("by-cRLSign.pem", "cRLSign.crt", Some("keyCertSign")),
        ("keyAgreement.pem", "ca.crt", Some("digitalSignature")),
        ("serverAuth.pem", "ca.crt", Some("clientAuth")),
        ("CA:TRUE.pem", "ca.crt", Some("CA:FALSE")),
    ] {
        let server = files.properties("plain.pem", trusted, &[]);
        let result = handshake(&server, &files.properties(store, "ca.crt", &[]), "localhost").await;
        match (result.map_err(|error| error.to_string()), reason) {
            (Ok(_), None) => {}
            (Err(error), Some(reason))
                if error.contains(reason) && error.contains("CN=localhost") => {}
            other => panic!("{store}: {other:?}"),
        }
    }
}

#[test]
fn a_renewal_that_other_servers_would_reject_is_not_loaded() {
    let files = StoreFixtures::new("usages");
    let install = |store| fs::copy(files.path(store), files.path("current")).unwrap();
    for (store, client_auth, trial, is_loaded) in [
        ("anyExtendedKeyUsage.pem", "required", HandshakeCheck::ClientAndServer, true),
        ("serverAuth.pem", "none", HandshakeCheck::ClientAndServer, true),
        ("serverAuth.pem", "required", HandshakeCheck::ClientAndServer, false),
        ("serverAuth.pem", "required", HandshakeCheck::Client, false),
        ("clientAuth.pem", "required", HandshakeCheck::Client, true),
        ("clientAuth.pem", "required", HandshakeCheck::ClientAndServer, false),
        ("by-cRLSign.pem", "none", HandshakeCheck::ClientAndServer, false),
    ] {
        for version in ["TLSv1.2", "TLSv1.3"] {
            install("by-keyCertSign.pem");
            let changes = [("client.auth", client_auth), ("enabled.protocols", version)];
            let connector =
                Connector::new(&files.properties("current", "ca.crt", &changes)).unwrap();
            install(store);
            assert_eq!(
                connector.stores().reload_if_handshake_works(trial).is_ok(),
                is_loaded,
                "{store} {trial:?}"
            );
            assert_eq!(connector.stores().check_handshake(trial), Ok(()));
        }
    }
}

#[test]
fn a_renewal_must_keep_its_principal_host_and_trusted_issuer() {
    let files = StoreFixtures::new("usages");
    let install = |store, name| fs::copy(files.path(store), files.path(name)).unwrap();
    let rules = ("principal.mapping.rules", "RULE:^CN=(.*)$/$1/");
    for (store, name, change, trial, reason) in [
        ("plain.pem", "key", rules, HandshakeCheck::ClientAndServer, Some("no rule matches")),
        ("plain.pem", "key", (rules.0, "DEFAULT"), HandshakeCheck::ClientAndServer, None),
        (
            "node7.pem",
            "key",
            rules,
            HandshakeCheck::ClientAndServer,
            Some("not valid for localhost"),
        ),
        ("node7.pem", "key", ("allow.san.changes", "true"), HandshakeCheck::ClientAndServer, None),
        ("node7.pem", "key", rules, HandshakeCheck::Client, None),
        (
            "leaf.crt",
            "trust",
            ("client.auth", "none"),
            HandshakeCheck::Client,
            Some("rejects this one"),
        ),
    ] {
        install("by-keyCertSign.pem", "key");
        install("ca.crt", "trust");
        let connector = Connector::new(&files.properties("key", "trust", &[change])).unwrap();
        install(store, name);
        match (connector.stores().reload_if_handshake_works(trial), reason) {
            (Err(error), Some(reason)) => assert!(error.reason.contains(reason), "{error}"),
            (result, _) => assert_eq!((result, reason), (Ok(true), None), "{store} {change:?}"),
        }
    }
}
