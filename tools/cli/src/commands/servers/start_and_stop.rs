//! `janus start`, `stop` and `restart`: starts and gracefully stops individual servers.

use anyhow::Result;
use clap::Args;
use health::ServerId;
use local_cluster::ServerTarget;

use super::{print_result, resolve_target};
use crate::arguments::GlobalOptions;

/// Start a stopped server with its existing data and wait until it is ready
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus start broker 1")]
pub(crate) struct Start {
    /// Do not wait for the server to become ready
    #[arg(long, global = true)]
    no_wait: bool,
    #[command(subcommand)]
    target: ServerTarget,
}

impl Start {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let output = common.output();
        let cluster = common.cluster_to_start()?;
        let ids = cluster.resolve(&self.target).await?;
        let mut started = Vec::new();
        for id in &ids {
            match cluster.start(*id).await? {
                true => started.push(*id),
                false => output.note(format!("{id} is already running")),
            }
        }
        if !self.no_wait {
            let progress = output.start_spinner("waiting for startup to complete");
            let advice = cluster.wait_for_servers_and_leaders(&ids, common.timeout()).await?;
            progress.finish_and_clear();
            advice.iter().for_each(|line| output.note(line));
        }
        print_result(&output, "started", &started)
    }
}

/// Stop a server gracefully (SIGTERM); a broker transfers partition leadership first
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus stop broker 1")]
pub(crate) struct Stop {
    #[command(subcommand)]
    target: ServerTarget,
}

impl Stop {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let output = common.output();
        let (cluster, ids) = resolve_target(common, &self.target).await?;
        // Stop the servers in the reverse of their startup order, because a broker's controlled
        // shutdown needs the controllers.
        for id in ids.iter().rev() {
            if !cluster.stop(*id).await? {
                output.note(format!("{id} did not stop in time and was killed"));
            }
        }
        print_result(&output, "stopped", &ids)
    }
}

/// Restart a server gracefully; `all` performs a rolling restart
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus restart broker 1\n  janus restart all")]
pub(crate) struct Restart {
    #[command(subcommand)]
    target: ServerTarget,
}

impl Restart {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let output = common.output();
        let cluster = common.cluster_to_start()?;
        let ids = cluster.resolve(&self.target).await?;
        let progress = output.start_spinner("restarting");
        if self.target == ServerTarget::All {
            let tell = |id: ServerId| {
                progress.suspend(|| output.note(format!("{id} restarted")));
            };
            cluster.rolling_restart(&common.wait_policy(&progress), tell).await?;
        } else {
            for id in &ids {
                if !cluster.restart(*id).await? {
                    let note = format!("{id} did not stop in time and was killed");
                    progress.suspend(|| output.note(note));
                }
            }
        }
        progress.finish_and_clear();
        print_result(&output, "restarted", &ids)
    }
}
