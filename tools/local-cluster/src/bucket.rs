//! The directory that serves a local cluster as its bucket for tiered storage.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use anyhow::{Context, Result};
use health::Role;
use util::UsageError;

use super::state::ClusterState;
use super::{LocalCluster, remove_directory};
use crate::paths::ServerPaths;

pub const BUCKET_SETTING: &str = "janus.remote.url";

impl LocalCluster {
    /// Returns its URL. Fails if the cluster has another bucket, where its tiers may be.
    pub fn create_bucket(&self) -> Result<String> {
        let configured = self.state_if_any()?.and_then(|state| self.configured_bucket(&state));
        match configured {
            Some(url) if url == self.bucket_url() => {}
            Some(url) => {
                let reason = format!("the cluster already has the bucket {url}; omit --tiered");
                return Err(UsageError::new(reason).into());
            }
            None => {
                deployment::secure::create_private_directory(&self.data)?;
                let created =
                    fs::DirBuilder::new().recursive(true).mode(0o750).create(self.bucket());
                created.with_context(|| format!("create directory {}", self.bucket().display()))?;
            }
        }
        Ok(self.bucket_url())
    }

    /// Moves the directory out of the brokers' reach, or back. Does nothing if it is there already.
    pub fn set_bucket_down(&self, is_down: bool) -> Result<()> {
        let (up, down) = (self.bucket(), self.data.join("bucket.down"));
        let (from, to) = if is_down { (up, down) } else { (down, up) };
        if from.exists() {
            fs::rename(&from, to).with_context(|| format!("move {}", from.display()))?;
        }
        Ok(())
    }

    /// Keeps a directory that the brokers do not use.
    pub(super) fn remove_bucket(&self, state: &ClusterState) -> Result<()> {
        if self.configured_bucket(state) == Some(self.bucket_url()) {
            remove_directory(&self.bucket())?;
        }
        Ok(())
    }

    fn bucket(&self) -> PathBuf {
        self.data.join("bucket")
    }

    fn bucket_url(&self) -> String {
        format!("file://{}", self.bucket().display())
    }

    fn configured_bucket(&self, state: &ClusterState) -> Option<String> {
        state.of_role(Role::Broker).find_map(|broker| {
            let text = config::read_properties_text(broker.id.properties_path(&self.data)).ok()?;
            Some(config::PropertiesFile::parse(&text).ok()?.get(BUCKET_SETTING)?.to_owned())
        })
    }
}
