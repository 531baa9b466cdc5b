//! Turns a failed request into a cause and a remedy.
//!
//! Of a response, only the status and the error code are repeated. Its text may quote the request,
//! which has a session token.

use std::error::Error;

use hyper::StatusCode;
use object_store::RetryError;
use object_store::client::{HttpError, HttpErrorKind};

use super::credentials::{SOURCE, Source};
use crate::{Cause, Failure};

const CODE_BYTES_MAX: usize = 64;

impl From<object_store::Error> for Cause {
    fn from(error: object_store::Error) -> Self {
        use object_store::Error::{AlreadyExists, NotFound, Precondition};
        let Some(status) = status(&error) else {
            let remedy = "check janus.remote.endpoint, janus.remote.ssl.* and the network";
            return Self::unavailable(format!("{}; {remedy}", without_response(&error)));
        };
        let (failure, remedy) = match (status.as_u16(), code(&error).unwrap_or_default()) {
            (_, "NoSuchBucket") => {
                (Failure::Unavailable, "create the bucket, or correct janus.remote.url")
            }
            // Amazon S3 has not evaluated the condition.
            (409, _) => (Failure::Unavailable, "another write of the key is in progress"),
            _ if matches!(error, AlreadyExists { .. } | Precondition { .. }) => {
                return Self::conflict();
            }
            // A 404 without a code may come from a proxy or another kind of server.
            (_, "NoSuchKey") if matches!(error, NotFound { .. }) => return Self::not_found(),
            (_, "InvalidAccessKeyId") => {
                (Failure::Denied, "the access key is unknown; check janus.remote.access.key.id")
            }
            (_, "SignatureDoesNotMatch") => {
                (Failure::Denied, "the signature is wrong; check janus.remote.secret.access.key")
            }
            (_, "RequestTimeTooSkewed") => (Failure::Denied, "correct the clock of this machine"),
            (_, "ExpiredToken" | "InvalidToken") => {
                (Failure::Denied, "check the source in janus.remote.credentials")
            }
            (300..=399, _) | (_, "AuthorizationHeaderMalformed") => {
                (Failure::Unavailable, "check janus.remote.region and janus.remote.endpoint")
            }
            (401 | 403, _) => (
                Failure::Denied,
                "check janus.remote.url, and allow s3:GetObject, s3:PutObject and s3:DeleteObject \
                 on the prefix, and s3:ListBucket on the bucket",
            ),
            (501, _) => (Failure::Unavailable, "the server lacks this part of the S3 API"),
            (429 | 500.., _) => (Failure::Unavailable, "the server is overloaded or failing"),
            _ => (Failure::Unavailable, "check that janus.remote.endpoint names an S3 server"),
        };
        Self::new(failure, format!("{}; {remedy}", response(status, &error)))
    }
}

/// Explains why `source` has issued no credentials.
pub(super) fn of_credentials(error: &object_store::Error, source: Source) -> Cause {
    let (failure, reason) = match status(error) {
        Some(status) if matches!(status.as_u16(), 400 | 401 | 403) => {
            (Failure::Denied, response(status, error))
        }
        Some(status) => (Failure::Unavailable, response(status, error)),
        None => (Failure::Unavailable, without_response(error)),
    };
    let (name, settings) = (source.name(), source.settings().join(", "));
    Cause::new(failure, format!("{SOURCE}={name} gave no credentials: {reason}; check {settings}"))
}

pub(super) fn status(error: &object_store::Error) -> Option<StatusCode> {
    find::<RetryError>(error)?.status()
}

fn code(error: &object_store::Error) -> Option<&str> {
    let (_, rest) = find::<RetryError>(error)?.body()?.split_once("<Code>")?;
    let (code, _) = rest.split_once("</Code>")?;
    let is_word = code.len() <= CODE_BYTES_MAX && code.bytes().all(|it| it.is_ascii_alphanumeric());
    is_word.then_some(code)
}

fn response(status: StatusCode, error: &object_store::Error) -> String {
    let code = code(error).map(|it| format!(" ({it})")).unwrap_or_default();
    format!("the server responded with {status}{code}")
}

fn without_response(error: &object_store::Error) -> String {
    let cause = causes(error).last().map(ToString::to_string).unwrap_or_default();
    // A parser's message may quote a secret. For a response of STS, the error is only a string.
    let is_from_parser = cause.contains("AssumeRoleWithWebIdentity")
        || find::<HttpError>(error).is_some_and(|it| it.kind() == HttpErrorKind::Decode);
    if is_from_parser { "the response is malformed".into() } else { cause }
}

fn find<T: Error + 'static>(error: &object_store::Error) -> Option<&T> {
    causes(error).find_map(|it| it.downcast_ref())
}

fn causes(error: &object_store::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(Some(error as &(dyn Error + 'static)), |it| (*it).source())
}
