//! `janus quorum`: the controllers, and how far each of them is; `voters` changes who they are.

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use serde::Serialize;

use super::recover::{RecoverOptions, recover};
use super::voters::{QuorumAddCommand, QuorumRemoveCommand, QuorumReplaceCommand};
use crate::arguments::Common;
use crate::output::Table;
use client::Client;
use cluster::{Quorum as Told, QuorumView, tool_credentials};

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
    /// Connect string of the ensemble.
    zookeeper: Option<String>,
}

#[derive(Debug, Serialize)]
struct Member {
    id: i32,
    role: &'static str,
    voter: bool,
    endpoint: String,
    directory_id: Option<String>,
    log_end_offset: Option<i64>,
    last_fetch_timestamp_ms: Option<i64>,
    last_caught_up_timestamp_ms: Option<i64>,
}

impl Quorum {
    pub(crate) async fn run(self, common: &Common) -> Result<()> {
        match self {
            Self::Status(_) => {}
            Self::Add(command) => command.run(common).await?,
            Self::Remove(command) => command.run(common).await?,
            Self::Replace(command) => command.run(common).await?,
            Self::Recover(command) => return recover(common, command.options).await,
        }
        let status = fetch(common).await?;
        Ok(common.output().show(&status, || table(&status))?)
    }
}

async fn fetch(common: &Common) -> Result<QuorumStatus> {
    if let Some(cluster) = common.local()? {
        return of_controllers(cluster.describe_quorum().await?)
            .context("no controller responds; check `janus status`");
    }
    let mut client = Client::connect(&common.bootstrap()?).await?;
    let view = QuorumView::fetch(&mut client)
        .await?
        .context("the cluster does not describe its controller quorum; with ACLs, this requires Describe on the cluster")?;
    if let (Some(secret), Some(cluster_id)) = (common.secret()?, client.cluster_id.as_deref()) {
        let told = view.ask(cluster_id, &tool_credentials(&secret, cluster_id)).await;
        return of_controllers(told).context(
            "the controllers do not respond; check the secret file, any TLS key store, and that \
             the cluster runs Janus",
        );
    }
    Ok(of_remote(client.cluster_id.clone(), &view))
}

fn of_controllers(quorum: Told) -> Option<QuorumStatus> {
    let answered = quorum.answered.clone();
    let active = quorum.active();
    let view = quorum.view?;
    let known = |value: i64| Some(value).filter(|value| *value >= 0);
    let members = view.members.iter().map(|it| Member {
        id: it.id,
        role: match it.id {
            id if !answered.contains(&id) => "down",
            id if Some(id) == active => "active",
            _ => "standby",
        },
        voter: it.voter,
        endpoint: it.endpoint.clone(),
        directory_id: Some(it.directory_id.clone()).filter(|id| !id.is_empty()),
        log_end_offset: known(it.log_end_offset),
        last_fetch_timestamp_ms: known(it.last_fetch_timestamp_ms),
        last_caught_up_timestamp_ms: known(it.last_caught_up_timestamp_ms),
    });
    Some(QuorumStatus {
        members: members.collect(),
        cluster_id: Some(view.cluster_id),
        mode: Some(view.mode),
        generation: Some(view.generation),
        active,
        epoch: view.epoch.map_or(0, |epoch| epoch.term),
        committed_offset: Some(view.committed_offset),
        zookeeper: Some(view.zookeeper_connect).filter(|connect| !connect.is_empty()),
    })
}

fn of_remote(cluster_id: Option<String>, view: &QuorumView) -> QuorumStatus {
    let members = view.controllers.iter().map(|(id, controller)| Member {
        id: *id,
        role: match controller.is_silent {
            _ if Some(*id) == view.active => "active",
            true => "down",
            false => "standby",
        },
        voter: true,
        endpoint: controller.endpoint.clone(),
        directory_id: controller.directory_id.map(|id| config::directory::format_uuid(&id)),
        log_end_offset: Some(controller.log_end_offset).filter(|offset| *offset >= 0),
        last_fetch_timestamp_ms: None,
        last_caught_up_timestamp_ms: None,
    });
    QuorumStatus {
        cluster_id,
        mode: None,
        generation: None,
        active: view.active,
        epoch: view.epoch,
        committed_offset: view.committed_offset,
        members: members.collect(),
        zookeeper: None,
    }
}

fn table(status: &QuorumStatus) -> Table {
    let mut table = Table::new(["controller", "role", "voter", "endpoint", "log end", "directory"]);
    let dash = || "-".to_owned();
    for it in &status.members {
        table.row([
            it.id.to_string(),
            it.role.to_owned(),
            if it.voter { "yes" } else { "no" }.to_owned(),
            it.endpoint.clone(),
            it.log_end_offset.map_or_else(dash, |offset| offset.to_string()),
            it.directory_id.clone().unwrap_or_else(dash),
        ]);
    }
    table.title(format!(
        "mode {}, generation {}, epoch {}, committed up to {}",
        status.mode.as_deref().unwrap_or("-"),
        status.generation.map_or_else(dash, |it| it.to_string()),
        status.epoch,
        status.committed_offset.map_or_else(dash, |it| it.to_string()),
    ));
    if let Some(connect) = &status.zookeeper {
        table.footer(format!("ZooKeeper: {connect}"));
    }
    table
}
