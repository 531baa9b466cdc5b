//! `janus can-stop`: whether a server can stop without an outage.

use admin_client::WaitPolicy;
use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use health::{Probe, Role, ServerId, StopCheck};
use indicatif::ProgressBar;
use serde_json::json;

use super::status::{POLL_INTERVAL, ProbeOptions};
use crate::arguments::GlobalOptions;
use crate::output::Format;
use crate::{AlreadyReported, Inconclusive};

/// Check that a server can stop without losing the quorum or a minimum ISR
///
/// The exit status is 0 if it does, 1 if it does not, and 3 if that could not be checked.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  janus can-stop broker 2\n  janus can-stop controller 101 --wait"
)]
pub(crate) struct CanStop {
    /// Type of the server
    role: ServerRole,
    /// ID of the server, as shown by `janus status`
    id: i32,
    /// Wait until the server can stop safely, for at most --timeout
    #[arg(long)]
    wait: bool,
    /// Accept downtime that a lack of redundancy makes unavoidable, as for a topic with one replica
    #[arg(long)]
    allow_downtime: bool,
    #[command(flatten)]
    options: ProbeOptions,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum ServerRole {
    Broker,
    Controller,
    Zookeeper,
}

impl CanStop {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let role = match self.role {
            ServerRole::Broker => Role::Broker,
            ServerRole::Controller => Role::Controller,
            ServerRole::Zookeeper => Role::ZooKeeper,
        };
        let (server, mut probe) =
            (ServerId { role, id: self.id }, self.options.create_probe(common)?);
        let wait_policy = common.wait_policy(&ProgressBar::hidden());
        let check = match self.wait {
            true => poll_can_stop(&mut probe, server, self.allow_downtime, &wait_policy).await?,
            false => probe.can_stop(server, self.allow_downtime).await?,
        };
        let document = json!({
            "role": role, "id": self.id, "can_stop": check.is_safe(),
            "blockers": check.blockers, "unchecked": check.unknown,
        });
        let output = common.output();
        if check.is_safe() || output.format == Format::Json {
            output.print_json_or_message(&document, || format!("{server} can stop"))?;
        }
        match require_safe(server, &check) {
            Err(_) if output.format == Format::Json && !check.blockers.is_empty() => {
                Err(AlreadyReported.into())
            }
            result => result,
        }
    }
}

/// Checks until the server can stop, waiting cannot help, or the timeout expires. Returns the last
/// check.
pub(super) async fn poll_can_stop(
    probe: &mut Probe,
    server: ServerId,
    allow_downtime: bool,
    wait_policy: &WaitPolicy,
) -> Result<StopCheck> {
    let mut wait = wait_policy.start();
    loop {
        let check = probe.can_stop(server, allow_downtime).await?;
        if check.is_safe()
            || check.lacks_redundancy
            || wait.report_stall_or_time_out(&check.reason()).is_err()
        {
            return Ok(check);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub(super) fn require_safe(server: ServerId, check: &StopCheck) -> Result<()> {
    if !check.blockers.is_empty() {
        bail!("{server} cannot stop: {}", check.reason());
    }
    match check.unknown.first() {
        Some(reason) => {
            Err(Inconclusive(format!("cannot tell whether {server} can stop: {reason}")).into())
        }
        None => Ok(()),
    }
}
