//! Where a backup is: in a directory, or under a prefix in S3.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::{Settings, setting};
use util::text;

use crate::error::{Error, Result};
use crate::remote::{Remote, Timing};

const S3_SCHEME: &str = "s3://";

/// The directory with the parts of all machines, or something below it.
#[derive(Clone, Debug)]
pub struct Location {
    /// In S3, this is the URL.
    pub(crate) path: PathBuf,
    pub(crate) remote: Option<Arc<Remote>>,
}

impl From<PathBuf> for Location {
    fn from(path: PathBuf) -> Self {
        Self { path, remote: None }
    }
}

impl Location {
    /// `name` is a directory, or `s3://BUCKET/PREFIX`. Only the latter takes `s3_config`, a file with
    /// `janus.remote.*` settings.
    pub fn new(name: &Path, s3_config: Option<&Path>) -> Result<Self> {
        let text = name.to_string_lossy();
        let scheme = text.split_once("://").map(|it| it.0).filter(|it| !it.contains('/'));
        let usage = |message: &str| Err(Error::Usage(message.into()));
        match (scheme, s3_config) {
            (None, None) => Ok(name.to_owned().into()),
            (None, Some(_)) => usage("--s3-config needs a backup at s3://BUCKET/PREFIX"),
            (Some("s3"), Some(config)) => Self::in_s3(&text, config),
            (Some("s3"), None) => usage(
                "a backup in S3 needs --s3-config FILE, with janus.remote.credentials and the other \
                 settings of the bucket",
            ),
            (Some(other), _) => usage(&format!(
                "a backup cannot be at {}://; name a directory, or s3://BUCKET/PREFIX",
                text::escape(other)
            )),
        }
    }

    /// Ignores the environment's `KAFKA_*` variables, which have the credentials of the brokers.
    fn in_s3(url: &str, config: &Path) -> Result<Self> {
        // Every configuration must have an ID.
        let mut settings = Settings::load(config, &["node.id=0".into()], std::iter::empty())?;
        let key = setting!("janus.remote.url");
        if settings.is_set(key) {
            let (reason, suggestion) = (
                "janus.remote.url names the bucket of tiered storage",
                "give backups their own bucket, and a file with only its credentials",
            );
            return Err(Error::Usage(settings.error_at_key(key, reason, suggestion).to_string()));
        }
        settings.set_default(key, url);
        let bucket =
            bucket::open(&settings).map_err(|error| match error.setting == key.name() {
                true => Error::Usage(format!("the s3:// URL: {}; {}", error.reason, error.remedy)),
                false => Error::Usage(format!("{}: {error}", settings.origin(&error.setting))),
            })?;
        let path = PathBuf::from(url.trim_end_matches('/'));
        let remote = Remote::new(bucket.expect("the URL is set"), path.clone(), Timing::DEFAULT)?;
        Ok(Self { path, remote: Some(Arc::new(remote)) })
    }

    pub(crate) fn join(&self, name: impl AsRef<Path>) -> Self {
        Self { path: self.path.join(name), remote: self.remote.clone() }
    }

    pub(crate) fn parent(&self) -> Option<Self> {
        Some(Self { path: self.path.parent()?.into(), remote: self.remote.clone() })
    }

    /// What is in this directory, in order. In S3, that is as of the last listing.
    pub(crate) fn entries(&self) -> Result<Vec<PathBuf>> {
        self.remote.as_ref().map_or_else(|| list(&self.path), |it| Ok(it.entries(&self.path)))
    }

    pub(crate) fn directories(&self) -> Result<Vec<Self>> {
        let is_directory = |path: &PathBuf| match &self.remote {
            Some(remote) => remote.size(path).is_none(),
            None => path.is_dir(),
        };
        let paths = self.entries()?.into_iter().filter(is_directory);
        Ok(paths.map(|path| Self { path, remote: self.remote.clone() }).collect())
    }

    /// Deletes a file below this directory.
    pub(crate) fn delete(&self, path: &Path) -> Result<()> {
        match &self.remote {
            Some(remote) => remote.delete(path),
            None => fs::remove_file(path).map_err(Error::io("delete", path)),
        }
    }

    /// Whether this is in the bucket in which a broker with these settings has its tiers.
    pub(crate) fn shares_bucket_with(&self, broker: &Settings) -> bool {
        let bucket = |url: &str| Some(url.strip_prefix(S3_SCHEME)?.split('/').next()?.to_owned());
        let of_tiers = broker.get(setting!("janus.remote.url")).and_then(bucket);
        of_tiers.is_some() && of_tiers == self.path.to_str().and_then(bucket)
    }

    /// Fails if the bucket has stopped responding. What was concluded from missing data is then wrong.
    pub(crate) fn check_reachable(&self) -> Result<()> {
        self.remote.as_ref().map_or(Ok(()), |it| it.check_reachable())
    }
}

/// The entries of a directory, in order.
pub(crate) fn list(directory: &Path) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(directory).and_then(|it| it.map(|it| Ok(it?.path())).collect());
    let mut paths: Vec<PathBuf> = entries.map_err(Error::io("list", directory))?;
    paths.sort();
    Ok(paths)
}
