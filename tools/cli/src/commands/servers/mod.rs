//! Commands about single servers of a local cluster.

mod kill_and_pause;
mod logs;
mod start_and_stop;

use anyhow::Result;
use health::ServerId;
use local_cluster::{LocalCluster, ServerTarget};
use serde_json::json;

use crate::arguments::GlobalOptions;
use crate::output::Output;

pub(crate) use kill_and_pause::{Kill, Pause, Resume};
pub(crate) use logs::Logs;
pub(crate) use start_and_stop::{Restart, Start, Stop};

/// Resolves `target` to the servers to signal. The target `all` selects only running servers.
async fn resolve_target(
    common: &GlobalOptions,
    target: &ServerTarget,
) -> Result<(LocalCluster, Vec<ServerId>)> {
    let cluster = common.cluster_to_change()?;
    let mut ids = cluster.resolve(target).await?;
    if *target == ServerTarget::All {
        let running = cluster.running_servers()?;
        for id in ids.extract_if(.., |id| !running.contains(id)) {
            common.output().note(format!("{id} is not running"));
        }
    }
    Ok((cluster, ids))
}

fn print_result(output: &Output, done: &str, ids: &[ServerId]) -> Result<()> {
    let document = json!({ "action": done, "servers": ids });
    Ok(output.print_json_or_message(&document, || {
        let names: Vec<String> = ids.iter().map(ToString::to_string).collect();
        let names = if names.is_empty() { "nothing".to_owned() } else { names.join(", ") };
        format!("{done} {names}")
    })?)
}
