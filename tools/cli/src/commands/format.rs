//! `janus format`: formats a server's directories with the cluster ID, once, before its first
//! start.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;
use config::address::VoterAddress;
use config::directory::{ClusterId, DirectoryError};
use config::{Role, Settings, set_in_text, setting};
use deployment::format::{format_directory, load, random_cluster_id};
use util::UsageError;

use crate::arguments::GlobalOptions;
use crate::commands::features::PinnedFeatures;
use crate::output::Table;

const VOTERS: &str = "controller.quorum.voters";

/// Format a server's log directories
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus format --random-cluster-id\n  \
    janus format --config server.properties --cluster-id 5L6g3nShT-eMCtK--X86sw")]
pub(crate) struct FormatCommand {
    /// Server configuration file with the node ID and the log directories
    #[arg(long, value_name = "FILE", required_unless_present = "random_cluster_id")]
    config: Option<PathBuf>,
    /// Cluster ID (22 characters); must be the same on all servers
    #[arg(long, value_name = "ID", required_unless_present = "random_cluster_id")]
    cluster_id: Option<String>,
    /// Initial voters of the quorum; must be the same on all controllers. Written to the
    /// configuration as controller.quorum.voters
    #[arg(long, value_name = "ID@HOST:PORT,...")]
    initial_controllers: Option<String>,
    #[command(flatten)]
    features: PinnedFeatures,
    /// A SCRAM user of the new cluster: 'SCRAM-SHA-512=[name=admin,password=SECRET]', or passwordfile=FILE
    /// instead of password; must be the same on all controllers
    #[arg(long, value_name = "CREDENTIAL", conflicts_with = "random_cluster_id")]
    add_scram: Vec<String>,
    /// Skip directories that are already formatted for this cluster and node
    #[arg(long)]
    ignore_formatted: bool,
    /// Print a new random cluster ID and exit
    #[arg(long, conflicts_with_all = ["config", "cluster_id", "initial_controllers", "feature"])]
    random_cluster_id: bool,
}

impl FormatCommand {
    pub(crate) fn run(&self, common: &GlobalOptions) -> Result<()> {
        let output = common.output();
        if self.random_cluster_id {
            let id = random_cluster_id().to_string();
            let document = serde_json::json!({ "cluster_id": id });
            return Ok(output.print_json_or_message(&document, || id)?);
        }
        let (Some(config), Some(cluster_id)) = (&self.config, &self.cluster_id) else {
            return Err(UsageError::new("--config FILE and --cluster-id ID are required").into());
        };
        let features = self.features.levels()?;
        let users =
            self.add_scram.iter().map(|it| super::add_scram::parse(it)).collect::<Result<Vec<_>>>();
        let users = users.map_err(|error| UsageError::new(format!("--add-scram: {error:#}")))?;
        let settings = load(config)?;
        // Without `process.roles`, only the server knows whether `metadata.log.dir` is enough.
        let is_broker = settings.get(setting!("process.roles")).contains(&"broker");
        settings
            .require_directory(if is_broker { Role::Broker } else { Role::Controller })
            .map_err(|errors| UsageError::new(errors.to_string()))?;
        if let Some(controllers) = &self.initial_controllers {
            write_voters(config, &settings, controllers)?;
        }
        settings.warnings().iter().for_each(|warning| output.warn(warning));
        let cluster_id = ClusterId::parse(cluster_id).map_err(|why| {
            UsageError::new(format!(
                "--cluster-id: {why}; `janus format --random-cluster-id` prints one"
            ))
        })?;
        let mut formatted = Vec::new();
        for directory in settings.storage_dirs() {
            match format_directory(&directory, cluster_id, settings.node_id()) {
                Ok(one) => {
                    if directory == settings.metadata_log_dir() {
                        config::pinned_features::write(&directory, &features)?;
                        config::initial_users::write(&directory, &users)?;
                    }
                    formatted.push(one);
                }
                Err(DirectoryError::AlreadyFormatted { cluster_id: theirs, node_id, .. })
                    if self.ignore_formatted
                        && (theirs, node_id) == (cluster_id, settings.node_id()) =>
                {
                    output.note(format!("{} is already formatted", directory.display()));
                    if !users.is_empty() && directory == settings.metadata_log_dir() {
                        output.note("--add-scram has no effect on a formatted directory");
                    }
                }
                Err(
                    error @ DirectoryError::AlreadyFormatted { cluster_id: theirs, node_id, .. },
                ) if (theirs, node_id) == (cluster_id, settings.node_id()) => {
                    anyhow::bail!("format: {error}; --ignore-formatted skips it")
                }
                Err(error) => return Err(error).context("format"),
            }
        }
        Ok(output.print_json_or_table(&formatted, || {
            let mut table = Table::new(["directory", "cluster", "node", "directory id"]);
            for it in &formatted {
                table.add_row([
                    it.directory.display().to_string(),
                    it.cluster_id.clone(),
                    it.node_id.to_string(),
                    it.directory_id.clone(),
                ]);
            }
            table
        })?)
    }
}

/// Writes the initial voters to the configuration file, from which controllers bootstrap the
/// quorum. An existing voter list must match.
fn write_voters(config: &Path, settings: &Settings, controllers: &str) -> Result<()> {
    let parse = |voter| {
        VoterAddress::parse(voter).ok_or_else(|| {
            UsageError::new(format!("--initial-controllers: '{voter}' is not ID@HOST:PORT"))
        })
    };
    let voters = controllers.split(',').map(parse).collect::<Result<Vec<_>, _>>()?;
    let known = settings.get(setting!(VOTERS)).join(",");
    if settings.voters() == voters {
        return Ok(());
    }
    if !known.is_empty() {
        return Err(UsageError::new(format!(
            "--initial-controllers: {} already sets {VOTERS}={known}; the two lists must match",
            config.display()
        ))
        .into());
    }
    let text = config::read_properties_text(config)?;
    util::atomic_file::save(config, set_in_text(&text, VOTERS, controllers).as_bytes())
        .with_context(|| format!("write {}", config.display()))
}
