//! What the S3 client makes of errors, silence and malformed responses.

use bucket::{BucketError, Failure};

use crate::mock::{Mock, SECRET, error_response, response};
use crate::{assert_mentions, open};

async fn read_error(reply: String) -> BucketError {
    let server = Mock::start(move |_| reply.clone()).await;
    let error = open(&server.bucket_with_keys()).get("key", 0..4).await.unwrap_err();
    assert_eq!(server.requests().len(), 1, "no call is retried");
    assert_eq!((error.operation, &*error.location), ("read", "s3://janus/prefix/key"));
    assert!(!format!("{error:?}").contains(SECRET), "{error}");
    error
}

#[tokio::test]
async fn an_error_response_names_what_to_check() {
    for (status, code, failure, remedy) in [
        (404, "NoSuchKey", Failure::NotFound, "does not exist"),
        (404, "NoSuchBucket", Failure::Unavailable, "janus.remote.url"),
        (404, "", Failure::Unavailable, "janus.remote.endpoint"),
        (403, "InvalidAccessKeyId", Failure::Denied, "janus.remote.access.key.id"),
        (403, "SignatureDoesNotMatch", Failure::Denied, "janus.remote.secret.access.key"),
        (403, "AccessDenied", Failure::Denied, "s3:GetObject"),
        (403, "RequestTimeTooSkewed", Failure::Denied, "clock"),
        (400, "AuthorizationHeaderMalformed", Failure::Unavailable, "janus.remote.region"),
        (503, "SlowDown", Failure::Unavailable, "SlowDown"),
    ] {
        let error = read_error(error_response(status, code)).await;
        assert_eq!(error.failure, failure, "{error}");
        assert_mentions(&error, &[remedy]);
    }
}

#[tokio::test]
async fn a_redirect_is_not_followed() {
    let other = Mock::start(|_| response(200, "", "")).await;
    for headers in [format!("location: {}/\r\n", other.url), String::new()] {
        assert_mentions(&read_error(response(301, &headers, "")).await, &["region"]);
    }
    assert_eq!(other.requests(), [""; 0]);
}

#[tokio::test]
async fn a_response_that_is_not_the_requested_range_is_rejected() {
    let first_four = "content-range: bytes 0-3/10\r\n";
    let truncated = response(206, first_four, "0123").strip_suffix("23").unwrap().to_owned();
    for reply in [
        response(200, "", "0123456789"),
        response(206, "content-range: bytes 1-4/10\r\n", "1234"),
        response(206, first_four, "01234"),
        response(206, first_four, "012"),
        truncated,
        "not HTTP\r\n\r\n".into(),
    ] {
        assert_eq!(read_error(reply.clone()).await.failure, Failure::Unavailable, "{reply}");
    }
}

#[tokio::test]
async fn no_response_is_buffered_beyond_a_limit() {
    let huge = "x".repeat(5 << 20);
    assert_mentions(&read_error(response(500, "", &huge)).await, &["length limit exceeded"]);

    let server = Mock::start(move |_| response(200, "", &huge)).await;
    let bucket = open(&server.bucket_with_keys());
    assert_mentions(&bucket.list("", None).await.unwrap_err(), &["length limit exceeded"]);
    assert_eq!(bucket.get_whole("key", 1 << 20).await.unwrap_err().failure, Failure::TooLarge);
    assert_eq!(bucket.get_whole("key", 5 << 20).await.unwrap().bytes.len(), 5 << 20);
}

#[tokio::test]
async fn every_call_to_a_silent_server_times_out() {
    let server = Mock::start(|_| String::new()).await;
    let bucket = open(&(server.bucket_with_keys() + "request.timeout.ms=100"));
    for error in [
        bucket.get("key", 0..1).await.unwrap_err(),
        bucket.get_whole("key", 1).await.unwrap_err(),
        bucket.put("key", "x".into()).await.unwrap_err(),
        bucket.put_if("key", "x".into(), None).await.unwrap_err(),
        bucket.list("", None).await.unwrap_err(),
        bucket.delete("key").await.unwrap_err(),
    ] {
        assert_eq!(error.failure, Failure::Unavailable);
        assert_mentions(&error, &["within 100 ms"]);
    }
}

#[tokio::test]
async fn a_write_that_collides_with_another_is_not_a_failed_condition() {
    for (status, failure) in [(412, Failure::Conflict), (409, Failure::Unavailable)] {
        let server = Mock::start(move |_| error_response(status, "Code")).await;
        let error = open(&server.bucket_with_keys()).put_if("key", "x".into(), None).await;
        assert_eq!(error.unwrap_err().failure, failure);
        assert_eq!(server.requests().len(), 1);
    }
}

fn listing(key: &str, next: &str) -> String {
    let body = format!(
        "<ListBucketResult><Contents><Key>prefix/{key}</Key><Size>1</Size>\
         <LastModified>2001-01-01T00:00:00Z</LastModified></Contents>\
         <NextContinuationToken>{next}</NextContinuationToken></ListBucketResult>"
    );
    response(200, "", &body)
}

#[tokio::test]
async fn a_short_page_of_the_server_does_not_end_a_listing() {
    let server = Mock::start(|request| match request.contains("continuation-token=more") {
        false => listing("a", "more"),
        true => listing("b", ""),
    })
    .await;
    let page = open(&server.bucket_with_keys()).list("", None).await.unwrap();
    assert_eq!(Vec::from_iter(page.iter().map(|it| &it.key)), ["a", "b"]);

    let server = Mock::start(|_| listing("a", "more")).await;
    let error = open(&server.bucket_with_keys()).list("", None).await.unwrap_err();
    assert_mentions(&error, &["repeats a page"]);
}
