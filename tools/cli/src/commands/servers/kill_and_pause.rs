//! `janus kill`, `pause` and `resume`: injects process faults into a local cluster.

use anyhow::Result;
use clap::Args;
use local_cluster::ServerTarget;

use super::{print_result, resolve_target};
use crate::arguments::GlobalOptions;

/// Kill a server immediately (SIGKILL)
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus kill broker 1\n  janus kill controller active\n  \
    janus kill leader orders 0")]
pub(crate) struct Kill {
    #[command(subcommand)]
    target: ServerTarget,
}

impl Kill {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let (cluster, ids) = resolve_target(common, &self.target).await?;
        // Kill concurrently, so that the servers fail at the same time.
        let kills = ids.iter().map(|id| cluster.kill(*id));
        let kills = futures::future::join_all(kills).await;
        kills.into_iter().collect::<Result<Vec<()>>>()?;
        print_result(&common.output(), "killed", &ids)
    }
}

/// Pause a server (SIGSTOP) to simulate an unresponsive process
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus pause leader orders 0")]
pub(crate) struct Pause {
    #[command(subcommand)]
    target: ServerTarget,
}

impl Pause {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let (cluster, ids) = resolve_target(common, &self.target).await?;
        for id in &ids {
            cluster.pause(*id).await?;
        }
        print_result(&common.output(), "paused", &ids)
    }
}

/// Resume a paused server (SIGCONT)
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus resume broker 1")]
pub(crate) struct Resume {
    #[command(subcommand)]
    target: ServerTarget,
}

impl Resume {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let (cluster, ids) = resolve_target(common, &self.target).await?;
        for id in &ids {
            cluster.resume(*id).await?;
        }
        print_result(&common.output(), "resumed", &ids)
    }
}
