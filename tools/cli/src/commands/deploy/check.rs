//! `janus deploy check`: runs a server's own checks on its file, without starting it.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};
use serde_json::json;

use crate::Inconclusive;
use crate::arguments::GlobalOptions;

/// Check on this machine that a server would accept its file, keys and certificates
///
/// Run it as the server's user. The exit status is 3 if the server would start, but others may reject its
/// certificate.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  sudo -u janus janus deploy check broker /etc/janus/broker.properties"
)]
pub(crate) struct Check {
    /// Type of the server
    role: ServerRole,
    /// Server configuration file
    #[arg(value_name = "FILE")]
    config: PathBuf,
    /// Also check that no directory has the data of another cluster or server
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    cluster_id: Option<String>,
    /// Use the environment of a running server, from its /proc/PID/environ
    #[arg(long, value_name = "FILE")]
    environment: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum ServerRole {
    Broker,
    Controller,
}

impl Check {
    pub(super) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let shown = self.config.display().to_string();
        // Loading an OAuth listener blocks on the network.
        tokio::task::spawn_blocking(move || self.check()).await??;
        let document = json!({ "file": shown, "valid": true });
        Ok(common.output().print_json_or_message(&document, || format!("{shown} is valid"))?)
    }

    fn check(&self) -> Result<()> {
        let role = match self.role {
            ServerRole::Broker => config::Role::Broker,
            ServerRole::Controller => config::Role::Controller,
        };
        let environment = match &self.environment {
            Some(path) => read_environment(path)?,
            None => config::environment().collect(),
        };
        let (settings, doubts) =
            deployment::check_on_this_machine(role, &self.config, environment)?;
        for path in settings.storage_dirs() {
            // A broker runs without a disk that has failed.
            let identity = config::directory::read_identity(&path).ok().flatten();
            if let Some(((cluster, node), wanted)) = identity.zip(self.cluster_id.as_ref())
                && (cluster.to_string() != *wanted || node != settings.node_id())
            {
                bail!(
                    "{} has the data of server {node} of cluster {cluster}; move it aside, or choose \
                     another directory",
                    path.display()
                );
            }
        }
        doubts.into_iter().next().map_or(Ok(()), |it| Err(Inconclusive(it).into()))
    }
}

fn read_environment(path: &Path) -> Result<Vec<(String, String)>> {
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    let text = String::from_utf8_lossy(&bytes);
    let pairs = text.split('\0').filter_map(|it| it.split_once('='));
    Ok(pairs.map(|(name, value)| (name.into(), value.into())).collect())
}
