//! `janus quorum`: shows the controllers and their replication progress. `voters` changes the
//! membership.

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use health::{ControllerRole, Status, Subject};
use serde::Serialize;

use super::recover::{RecoverOptions, recover};
use super::status::{create_probe, json_name};
use super::voters::{QuorumAddCommand, QuorumRemoveCommand, QuorumReplaceCommand};
use crate::arguments::GlobalOptions;
use crate::output::Table;

/// Inspect the controller quorum and change its voters
#[derive(Debug, Subcommand)]
pub(crate) enum Quorum {
    Status(QuorumStatusCommand),
    Add(QuorumAddCommand),
    Remove(QuorumRemoveCommand),
    Replace(QuorumReplaceCommand),
    Recover(QuorumRecoverCommand),
}

/// Show the role and log end offset of each controller
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus quorum status")]
pub(crate) struct QuorumStatusCommand {}

/// Recover after the permanent loss of a majority of the voters
#[derive(Debug, Args)]
#[command(
    after_help = "The running controllers form a new quorum from the newest surviving copy of the metadata. \
                  Same as `janus mode recover`.\n\nExample:\n  janus quorum recover"
)]
pub(crate) struct QuorumRecoverCommand {
    #[command(flatten)]
    options: RecoverOptions,
}

#[derive(Debug, Serialize)]
struct QuorumStatus {
    cluster_id: Option<String>,
    mode: Option<String>,
    generation: Option<u32>,
    active: Option<i32>,
    epoch: u64,
    committed_offset: Option<u64>,
    members: Vec<Member>,
    /// The ZooKeeper connection string, if the cluster uses ZooKeeper.
    zookeeper: Option<String>,
}

#[derive(Debug, Serialize)]
struct Member {
    id: i32,
    role: ControllerRole,
    voter: bool,
    endpoint: String,
    directory_id: Option<String>,
    log_end_offset: Option<i64>,
    last_fetch_timestamp_ms: Option<i64>,
    last_caught_up_timestamp_ms: Option<i64>,
}

impl Quorum {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        match self {
            Self::Status(_) => {}
            Self::Add(command) => command.run(common).await?,
            Self::Remove(command) => command.run(common).await?,
            Self::Replace(command) => command.run(common).await?,
            Self::Recover(command) => return recover(common, command.options).await,
        }
        let status = QuorumStatus::of(create_probe(common)?.status().await?)?;
        Ok(common.output().print_json_or_table(&status, || table(&status))?)
    }
}

impl QuorumStatus {
    fn of(status: Status) -> Result<Self> {
        let Some(quorum) = status.quorum else {
            let problem = status.reasons.iter().find(|it| {
                matches!(it.subject, Subject::Cluster | Subject::Store | Subject::Controllers)
            });
            let causes = [
                status.unreachable_error().map(str::to_owned),
                problem.map(ToString::to_string),
                status
                    .unchecked
                    .iter()
                    .find(|it| it.subject == Subject::Controllers)
                    .map(|it| it.detail.clone()),
            ];
            let cause = causes.into_iter().flatten().next().map(|it| format!(": {it}"));
            bail!(
                "the cluster does not describe its controller quorum{}",
                cause.unwrap_or_default()
            );
        };
        let members = status.controllers.into_iter().filter(|it| it.member).map(|it| Member {
            id: it.id,
            role: it.role,
            voter: it.voter == Some(true),
            endpoint: it.endpoint,
            directory_id: it.directory_id,
            log_end_offset: it.log_end_offset,
            last_fetch_timestamp_ms: it.last_fetch_timestamp_ms,
            last_caught_up_timestamp_ms: it.last_caught_up_timestamp_ms,
        });
        Ok(Self {
            cluster_id: Some(status.cluster_id).filter(|id| !id.is_empty()),
            mode: status.mode,
            generation: status.generation,
            active: status.controller.map(|it| it.id),
            epoch: quorum.epoch,
            committed_offset: quorum.committed_offset,
            members: members.collect(),
            zookeeper: status.zookeeper.map(|it| it.connect),
        })
    }
}

fn table(status: &QuorumStatus) -> Table {
    let mut table = Table::new(["controller", "role", "voter", "endpoint", "log end", "directory"]);
    let dash = || "-".to_owned();
    for it in &status.members {
        table.add_row([
            it.id.to_string(),
            json_name(&it.role),
            if it.voter { "yes" } else { "no" }.to_owned(),
            it.endpoint.clone(),
            it.log_end_offset.map_or_else(dash, |offset| offset.to_string()),
            it.directory_id.clone().unwrap_or_else(dash),
        ]);
    }
    table.set_title(format!(
        "mode {}, generation {}, epoch {}, committed up to {}",
        status.mode.as_deref().unwrap_or("-"),
        status.generation.map_or_else(dash, |it| it.to_string()),
        status.epoch,
        status.committed_offset.map_or_else(dash, |it| it.to_string()),
    ));
    if let Some(connect) = &status.zookeeper {
        table.set_footer(format!("ZooKeeper: {connect}"));
    }
    table
}
