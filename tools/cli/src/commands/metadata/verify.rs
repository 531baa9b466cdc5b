//! `janus metadata verify`: checks that every controller's view of the store matches the active
//! controller's image.
//!
//! In raft mode each controller has its own copy. In ZooKeeper mode each rereads the ensemble,
//! which detects changes made by other programs.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::Args;
use futures::future::join_all;
use metadata_copy::{ImageCopy, Origin};
use serde::Serialize;
use util::wait_limit;

use super::difference;
use crate::arguments::GlobalOptions;
use crate::commands::voters::Controllers;
use crate::output::Table;
use crate::{AlreadyReported, Inconclusive};

/// How long to wait for all controllers to have the same metadata. In an idle cluster, they
/// converge within a heartbeat.
const SETTLED_WITHIN: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Check that every controller reads the same metadata from ZooKeeper or its raft log
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus metadata verify")]
pub(crate) struct MetadataVerifyCommand {}

#[derive(Debug, Serialize)]
struct FingerprintRow {
    controller: i32,
    offset: u64,
    fingerprint: String,
    same: bool,
}

impl MetadataVerifyCommand {
    pub(super) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let controllers = Controllers::find_waiting_for_active(common).await?;
        let active = controllers
            .active()
            .context("no controller is active, so there is no reference to compare with")?;
        let deadline = Instant::now() + wait_limit(SETTLED_WITHIN);
        let (believed, found) = loop {
            let (copies, errors) = fetch_image_copies(&controllers, true).await;
            let believed =
                copies.iter().find(|it| it.node == active && it.origin == Origin::Memory);
            let believed = believed.context("the active controller does not respond")?.clone();
            let found: Vec<ImageCopy> =
                copies.into_iter().filter(|it| it.origin == Origin::Store).collect();
            let mut silent: Vec<i32> = controllers.endpoints().into_keys().collect();
            silent.retain(|id| found.iter().all(|it| it.node != *id));
            let is_behind = |it: &ImageCopy| it.position.offset != believed.position.offset;
            if silent.is_empty() && !found.iter().any(is_behind) {
                break (believed, found);
            }
            if Instant::now() >= deadline {
                errors.iter().for_each(|error| common.output().note(error.to_string()));
                let reason = match &silent[..] {
                    [] => "the metadata keeps changing, or a controller is lagging: the \
                           copies are at different offsets"
                        .to_owned(),
                    silent => format!("cannot read the store of controllers {silent:?}"),
                };
                return Err(Inconclusive(reason).into());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        let rows: Vec<FingerprintRow> = found
            .iter()
            .map(|it| FingerprintRow {
                controller: it.node,
                offset: it.position.offset,
                fingerprint: format!("{:016x}", it.fingerprint),
                same: it.fingerprint == believed.fingerprint,
            })
            .collect();
        common.output().print_json_or_table(&rows, || table(&rows))?;
        if rows.iter().all(|row| row.same) {
            return Ok(());
        }
        let (copies, errors) = fetch_image_copies(&controllers, false).await;
        errors.iter().for_each(|error| common.output().note(error.to_string()));
        let believed = copies.iter().find(|it| it.node == active && it.origin == Origin::Memory);
        let other = rows.iter().find(|row| !row.same).map(|row| row.controller);
        let other = copies.iter().find(|it| Some(it.node) == other && it.origin == Origin::Store);
        if let Some((believed, other)) = believed.zip(other) {
            let differences = difference::differences(&believed.image, &other.image);
            let lines: Vec<String> = differences.iter().map(ToString::to_string).collect();
            common.output().note(format!(
                "differences between the active controller and the store of controller {}:\n{}",
                other.node,
                lines.join("\n")
            ));
        }
        Err(AlreadyReported.into())
    }
}

async fn fetch_image_copies(
    controllers: &Controllers,
    summary: bool,
) -> (Vec<ImageCopy>, Vec<recovery::Error>) {
    let cluster = controllers.to_recovery_cluster();
    let (mut copies, mut errors) = (Vec::new(), Vec::new());
    for response in
        join_all(cluster.controllers.keys().map(|id| cluster.read_copies(*id, summary))).await
    {
        match response {
            Ok(found) => copies.extend(found),
            Err(error) => errors.push(error),
        }
    }
    (copies, errors)
}

fn table(rows: &[FingerprintRow]) -> Table {
    let mut table = Table::new(["controller", "offset", "fingerprint", "compared with active"]);
    for row in rows {
        let same = if row.same { "same" } else { "DIFFERS" };
        table.add_row([
            row.controller.to_string(),
            row.offset.to_string(),
            row.fingerprint.clone(),
            same.into(),
        ]);
    }
    table
}
