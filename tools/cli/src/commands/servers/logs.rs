//! `janus logs`: the log of a single server.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use local_cluster::{ServerPaths, ServerTarget};
use util::UsageError;

use super::resolve_target;
use crate::arguments::GlobalOptions;
use crate::output::print_exact;

/// The polling interval when following a log.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(100);

/// Print the log of a server
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus logs broker 1 -f")]
pub(crate) struct Logs {
    /// Keep printing new log lines
    #[arg(short, long, global = true)]
    follow: bool,
    #[command(subcommand)]
    target: ServerTarget,
}

impl Logs {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let (cluster, ids) = resolve_target(common, &self.target).await?;
        let [id] = ids[..] else {
            return Err(UsageError::new(
                "specify a single server, for example `janus logs broker 1`",
            )
            .into());
        };
        let path = id.log_path(cluster.data_directory());
        let context = || format!("cannot read {}", path.display());
        let mut log = File::open(&path).with_context(context)?;
        let mut bytes = Vec::new();
        loop {
            bytes.clear();
            (&mut log).take(1 << 20).read_to_end(&mut bytes).with_context(context)?;
            if !bytes.is_empty() {
                print_exact(&String::from_utf8_lossy(&bytes))?;
                continue;
            }
            if !self.follow {
                return Ok(());
            }
            tokio::time::sleep(FOLLOW_INTERVAL).await;
            // If the file was truncated, continue from its start.
            let length = log.metadata().with_context(context)?.len();
            if length < log.stream_position().with_context(context)? {
                log.seek(SeekFrom::Start(0)).with_context(context)?;
            }
        }
    }
}
