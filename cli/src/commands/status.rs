//! `janus status`: how a cluster is, in one look, and what is wrong with it before anything else.

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use indicatif::HumanBytes;
use serde::Serialize;

use crate::Told;
use crate::arguments::Common;
use crate::output::{Format, Table};
use client::{Client, ClientError, Credentials};
use cluster::{Health, Status};

const LOGIN_TIMEOUT: Duration = Duration::from_secs(3);

/// Show cluster health, problems and servers
///
/// The exit status is 1 if client requests are failing or blocked.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus status\n  janus status -o json\n  \
    janus status --bootstrap localhost:9092")]
pub(crate) struct StatusCommand {}

impl StatusCommand {
    pub(crate) async fn run(self, common: &Common) -> Result<()> {
        let output = common.output();
        let status = fetch(common).await?;
        if output.format == Format::Plain {
            status.problems.iter().for_each(|problem| output.note(problem));
        }
        output.show(&status, || table(&status))?;
        if let Some(advice) = status.features.as_ref().and_then(|it| it.advice())
            && output.format != Format::Json
        {
            output.note(advice);
        }
        if status.controllers.is_empty() && Credentials::current().is_secure() {
            output.note(
                "the controllers were not checked, which requires Describe on the cluster; ACLs \
                 may also hide topics",
            );
        }
        match status.health {
            Health::Healthy | Health::Degraded => Ok(()),
            Health::Failing => Err(Told.into()),
        }
    }
}

/// Of the local cluster, or of the one that is named.
pub(super) async fn fetch(common: &Common) -> Result<Status> {
    if let Some(cluster) = common.local()? {
        let status = cluster.status().await?;
        // Servers that reject our credentials must not be reported as down.
        if status.topics.is_none()
            && cluster.client_properties().is_some()
            && let Ok(Err(error)) =
                tokio::time::timeout(LOGIN_TIMEOUT, Client::connect(&status.bootstrap)).await
            && matches!(error.downcast_ref(), Some(ClientError::Authentication { .. }))
        {
            return Err(error);
        }
        return Ok(status);
    }
    Status::fetch(&common.bootstrap()?, common.secret()?.as_ref()).await
}

fn table(status: &Status) -> Table {
    let headers = ["server", "state", "address", "pid", "epoch", "leaders", "replicas", "size"];
    let mut table = Table::new(headers);
    let pid = |pid: Option<i32>| optional(pid);
    for it in status.zookeeper.iter().flat_map(|zookeeper| &zookeeper.servers) {
        let name = format!("zookeeper {}", it.id);
        let (role, endpoint) = (it.role.clone(), it.endpoint.clone());
        table.row([name, role, endpoint, pid(it.pid), dash(), dash(), dash(), dash()]);
    }
    for it in &status.controllers {
        let epoch = status.controller.filter(|active| active.id == it.id).map(|it| it.epoch);
        table.row([
            format!("controller {}", it.id),
            word(&it.role),
            it.endpoint.clone(),
            pid(it.pid),
            optional(epoch),
            dash(),
            dash(),
            dash(),
        ]);
    }
    for it in &status.brokers {
        table.row([
            format!("broker {}", it.id),
            word(&it.state),
            format!("{}:{}", it.host, it.port),
            pid(it.pid),
            optional(it.epoch),
            it.leaders.to_string(),
            it.replicas.to_string(),
            optional(it.size_bytes.map(HumanBytes)),
        ]);
    }
    table.title(title(status));
    table.footer(format!(
        "{} topics, {} partitions, {} under-replicated, {} offline",
        optional(status.topics),
        optional(status.partitions),
        optional(status.under_replicated),
        optional(status.offline)
    ));
    table
}

/// The problems, then which cluster this is.
fn title(status: &Status) -> String {
    let verdict = match status.health {
        Health::Healthy => {
            let well = "healthy: all servers are running and all replicas are in sync".to_owned();
            [vec![well], status.problems.clone()].concat().join("\n  but: ")
        }
        health => format!("{}: {}", word(&health), status.problems.join("\n  also: ")),
    };
    let mode = status.mode.as_deref().unwrap_or("-");
    let generation = optional(status.generation);
    let builds =
        status.features.as_ref().map(|it| format!(", {}", it.summary())).unwrap_or_default();
    format!(
        "{verdict}\n\ncluster {}, mode {mode}, generation {generation}{builds}",
        status.cluster_id
    )
}

fn dash() -> String {
    "-".to_owned()
}

fn optional<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(dash, |value| value.to_string())
}

/// The word that stands for it in JSON too.
pub(super) fn word<T: Serialize>(value: &T) -> String {
    match serde_json::to_value(value) {
        Ok(serde_json::Value::String(word)) => word,
        _ => dash(),
    }
}
