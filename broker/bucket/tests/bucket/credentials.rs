//! The sources of temporary credentials, each against a mock that the settings name.

use bucket::Failure;
use tempfile::NamedTempFile;

use crate::mock::{Mock, SECRET, error_response, response};
use crate::{assert_mentions, open};

const TOKEN: &str = "the-identity-token";
const FAR: &str = "2999-01-01T00:00:00Z";

fn json(key_id: &str, expiration: &str) -> String {
    let body = format!(
        r#"{{"AccessKeyId": "{key_id}", "SecretAccessKey": "{SECRET}", "Token": "session",
            "Expiration": "{expiration}"}}"#
    );
    response(200, "", &body)
}

fn token_file() -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, TOKEN).unwrap();
    file
}

fn source(name: &str, issuer: &Mock, token: &NamedTempFile) -> String {
    let file = format!("credentials.token.file={}", token.path().display());
    let rest = match name {
        "web-identity" => format!("{file}\ncredentials.role.arn=the-role"),
        "container" => file,
        _ => String::new(),
    };
    format!("credentials={name}\ncredentials.endpoint={}\n{rest}", issuer.url)
}

/// Writes twice, and requires that both requests have the temporary credentials.
async fn assert_signs_with_temporary_credentials(source: &str) {
    let s3 = Mock::start(|_| response(200, "", "")).await;
    let bucket = open(&(s3.bucket() + source));
    bucket.put("a", "x".into()).await.unwrap();
    bucket.put("b", "x".into()).await.unwrap();
    assert_eq!(s3.requests().len(), 2);
    for request in s3.requests() {
        assert_mentions(&request, &["Credential=TEMPORARY/", "x-amz-security-token: session"]);
    }
    assert!(!format!("{bucket:?}").contains(SECRET));
}

#[tokio::test]
async fn web_identity_exchanges_its_token_once() {
    let sts = Mock::start(|_| {
        let body = format!(
            "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
             <AccessKeyId>TEMPORARY</AccessKeyId><SecretAccessKey>{SECRET}</SecretAccessKey>\
             <SessionToken>session</SessionToken><Expiration>{FAR}</Expiration>\
             </Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>"
        );
        response(200, "", &body)
    })
    .await;
    let token = token_file();
    assert_signs_with_temporary_credentials(&source("web-identity", &sts, &token)).await;
    let [request] = &sts.requests()[..] else { panic!("{:?}", sts.requests()) };
    assert_mentions(request, &["Action=AssumeRoleWithWebIdentity", "RoleArn=the-role", TOKEN]);
}

#[tokio::test]
async fn a_container_sends_its_token_if_it_has_one() {
    let (agent, token) = (Mock::start(|_| json("TEMPORARY", FAR)).await, token_file());
    let settings = source("container", &agent, &token);
    assert_signs_with_temporary_credentials(&settings).await;
    std::fs::write(&token, "").unwrap();
    assert_signs_with_temporary_credentials(&settings).await;
    let [with, without] = &agent.requests()[..] else { panic!("{:?}", agent.requests()) };
    assert_mentions(with, &[&format!("authorization: {TOKEN}")]);
    assert!(!without.contains("authorization"), "{without}");
}

#[tokio::test]
async fn an_instance_asks_for_its_role_within_a_session() {
    let service = Mock::start(|request| {
        let has_session = request.contains("x-aws-ec2-metadata-token: imds-session");
        match request.split(" HTTP").next().unwrap() {
            "PUT /latest/api/token" => response(200, "", "imds-session"),
            _ if !has_session => response(401, "", ""),
            "GET /latest/meta-data/iam/security-credentials/" => response(200, "", "role"),
            "GET /latest/meta-data/iam/security-credentials/role" => json("TEMPORARY", FAR),
            _ => response(404, "", ""),
        }
    })
    .await;
    assert_signs_with_temporary_credentials(&source("instance", &service, &token_file())).await;
    assert_eq!(service.requests().len(), 3);
}

#[tokio::test]
async fn expired_credentials_are_renewed_with_the_current_token() {
    let agent = Mock::start(|request| {
        if request.contains(TOKEN) { json("OLD", "2001-01-01T00:00:00Z") } else { json("NEW", FAR) }
    })
    .await;
    let (s3, token) = (Mock::start(|_| response(200, "", "")).await, token_file());
    let bucket = open(&(s3.bucket() + &source("container", &agent, &token)));
    bucket.put("a", "x".into()).await.unwrap();
    std::fs::write(&token, "rotated").unwrap();
    bucket.put("a", "x".into()).await.unwrap();
    assert_mentions(&s3.requests()[0], &["Credential=OLD/"]);
    assert_mentions(&s3.requests()[1], &["Credential=NEW/"]);
}

#[tokio::test]
async fn a_failing_source_is_named_and_never_looks_like_a_missing_object() {
    let (s3, token) = (Mock::start(|_| response(200, "", "")).await, token_file());
    let malformed = format!(r#"{{"Expiration": ["{SECRET}"], "Token": 1}}"#);
    for name in ["web-identity", "container", "instance"] {
        for (reply, failure, reason) in [
            (error_response(403, "AccessDenied"), Failure::Denied, "AccessDenied"),
            (error_response(404, "NoSuchKey"), Failure::Unavailable, "404"),
            (response(200, "", &malformed), Failure::Unavailable, "the response is malformed"),
        ] {
            let issuer = Mock::start(move |request| {
                let precedes_credentials =
                    request.contains("/api/token ") || request.contains("/security-credentials/ ");
                if precedes_credentials { response(200, "", "name") } else { reply.clone() }
            })
            .await;
            let bucket = open(&(s3.bucket() + &source(name, &issuer, &token)));
            let error = bucket.get("a", 0..1).await.unwrap_err();
            assert_eq!(error.failure, failure, "{error}");
            assert_mentions(&error, &[&format!("janus.remote.credentials={name}"), reason]);
            assert!(!error.reason.contains(SECRET) && !error.reason.contains(TOKEN), "{error}");
        }
    }
    assert_eq!(s3.requests(), [""; 0]);
}

#[tokio::test]
async fn a_missing_token_file_is_named() {
    let (server, token) = (Mock::start(|_| response(200, "", "")).await, token_file());
    let bucket = open(&(server.bucket() + &source("web-identity", &server, &token)));
    let path = token.path().display().to_string();
    token.close().unwrap();
    let error = bucket.list("", None).await.unwrap_err();
    assert_mentions(&error, &[&path, "janus.remote.credentials.token.file"]);
    assert_eq!(server.requests(), [""; 0]);
}
