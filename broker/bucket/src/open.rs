//! Opens the bucket that `janus.remote.url` names.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::Settings;

use crate::directory::Directory;
use crate::s3::{self, S3};
use crate::settings::{self, OpenError, URL};
use crate::{Bucket, key};

const FORMS: &str = "use s3://BUCKET/PREFIX or file:///DIRECTORY";
/// With the longest key, it stays within the 1,024 bytes that S3 allows.
const PREFIX_BYTES_MAX: usize = 500;

/// Returns `None` if `janus.remote.url` is unset. Reads the key and trust stores, but does not
/// contact the bucket: see [`check()`](crate::check()).
pub fn open(settings: &Settings) -> Result<Option<Arc<dyn Bucket>>, OpenError> {
    let Some(url) = settings::value(settings, URL) else { return Ok(None) };
    match url.split_once("://") {
        Some(("file", path)) => {
            settings::reject_unused(settings, s3::SETTINGS, "with a file:// URL")?;
            Ok(Some(Arc::new(Directory::new(root(path)?, settings::timeout(settings)))))
        }
        Some(("s3", location)) => {
            let (bucket, prefix) = bucket_and_prefix(location)?;
            Ok(Some(Arc::new(S3::new(bucket, prefix, settings)?)))
        }
        Some(("http" | "https", _)) => Err(OpenError::new(
            URL,
            "it names a server",
            format!("{FORMS}, and put the server in janus.remote.endpoint"),
        )),
        _ => Err(OpenError::new(URL, "it does not begin with s3:// or file://", FORMS)),
    }
}

fn root(path: &str) -> Result<PathBuf, OpenError> {
    let root: PathBuf = Path::new(path).components().collect();
    if !root.is_absolute() || root.parent().is_none() {
        let remedy = "use file:///DIRECTORY, with three slashes and an absolute path";
        return Err(OpenError::new(URL, "it has no absolute path below /", remedy));
    }
    Ok(root)
}

/// Errors do not repeat the URL, because it may contain a password.
fn bucket_and_prefix(location: &str) -> Result<(&str, &str), OpenError> {
    if location.contains(['@', '?', '#']) {
        let remedy = format!("{FORMS}, and put the rest in the other janus.remote settings");
        return Err(OpenError::new(URL, "it has a user, a password or a query", remedy));
    }
    let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
    let is_alphanumeric = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit();
    if !(3..=63).contains(&bucket.len())
        || !bucket.starts_with(is_alphanumeric)
        || !bucket.ends_with(is_alphanumeric)
        || !bucket.chars().all(|it| is_alphanumeric(it) || matches!(it, '-' | '.'))
    {
        let remedy = "use 3 to 63 lowercase letters, digits, dots and hyphens; a host and port \
                      belong in janus.remote.endpoint";
        return Err(OpenError::new(URL, "the name of the bucket is invalid", remedy));
    }
    let prefix = prefix.strip_suffix('/').unwrap_or(prefix);
    if !prefix.is_empty() && (!key::is_valid(prefix) || prefix.len() > PREFIX_BYTES_MAX) {
        let remedy = format!("{}, up to {PREFIX_BYTES_MAX} bytes", key::RULE);
        return Err(OpenError::new(URL, "the prefix is invalid", remedy));
    }
    Ok((bucket, prefix))
}
