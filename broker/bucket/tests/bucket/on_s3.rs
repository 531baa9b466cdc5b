//! The S3 client against the server of `tests/setup/seaweedfs`.

use std::sync::Arc;

use bucket::{Bucket, CheckError, Failure, check, contract};

use crate::{assert_mentions, open};

fn variable(name: &str) -> String {
    let name = format!("JANUS_TEST_S3_{name}");
    std::env::var(&name).unwrap_or_else(|_| panic!("{name} is not set; run `make run NAME=tiered`"))
}

/// Later lines replace the working settings.
fn open_with(lines: &str) -> Arc<dyn Bucket> {
    let [endpoint, id, secret] = ["ENDPOINT", "ACCESS_KEY_ID", "SECRET_ACCESS_KEY"].map(variable);
    open(&format!(
        "url=s3://janus/checked\nendpoint={endpoint}\ncredentials=keys\naccess.key.id={id}\n\
         secret.access.key={secret}\n{lines}"
    ))
}

fn trusted() -> String {
    format!("ssl.truststore.type=PEM\nssl.truststore.location={}", variable("CA_FILE"))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs S3"]
async fn s3_keeps_the_contract_within_its_prefix() {
    let neighbor = open_with("url=s3://janus/plain/contract2");
    neighbor.put("key", "x".into()).await.unwrap();
    contract::run(&*open_with("url=s3://janus/plain/contract/")).await;
    assert_eq!(neighbor.get("key", 0..1).await.unwrap(), "x");
}

#[tokio::test]
#[ignore = "needs S3"]
async fn s3_keeps_the_contract_with_tls_and_without_a_prefix() {
    let (endpoint, trusted) = (variable("TLS_ENDPOINT"), trusted());
    contract::run(&*open_with(&format!("url=s3://janus-backups\nendpoint={endpoint}\n{trusted}")))
        .await;
}

#[tokio::test]
#[ignore = "needs S3"]
async fn wrong_settings_and_missing_permissions_are_named() {
    let (plain, tls) = (variable("ENDPOINT"), variable("TLS_ENDPOINT"));
    // The certificate has only the address.
    let by_name = format!("endpoint={}\n{}", tls.replace("127.0.0.1", "localhost"), trusted());
    let (denied, unavailable) = (Failure::Denied, Failure::Unavailable);
    for (lines, failure, parts) in [
        ("access.key.id=unknown", denied, ["cannot write", "janus.remote.access.key.id"]),
        ("secret.access.key=mistyped", denied, ["cannot write", "janus.remote.secret.access.key"]),
        ("access.key.id=read-only", denied, ["cannot write", "s3:PutObject"]),
        ("access.key.id=no-list", denied, ["cannot list", "s3:ListBucket"]),
        // SeaweedFS creates a missing bucket for an administrator.
        ("access.key.id=no-list\nurl=s3://missing", denied, ["s3://missing", "remote.url"]),
        (&format!("endpoint={tls}"), unavailable, ["TLS handshake", "janus.remote.ssl"]),
        (&by_name, unavailable, ["TLS handshake", "localhost"]),
        (
            &format!("endpoint={}", plain.replace("http:", "https:")),
            unavailable,
            ["TLS handshake", "janus.remote.endpoint"],
        ),
    ] {
        let Err(CheckError::Call(error)) = check(&*open_with(lines), "1").await else {
            panic!("no call failed with {lines}");
        };
        assert_mentions(&error, &parts);
        assert_eq!(error.failure, failure, "{error}");
        assert!(!error.reason.contains("mistyped"), "{error}");
        assert!(!error.reason.contains(&variable("SECRET_ACCESS_KEY")), "{error}");
    }
    let unverified = format!("{by_name}\nssl.endpoint.identification.algorithm=");
    check(&*open_with(&unverified), "1").await.unwrap();
}
