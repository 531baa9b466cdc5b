//! Switches a running local cluster between ZooKeeper mode and raft mode.
//!
//! Runs `janus mode switch`, so that there is one implementation with one set of checks.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use health::Mode;
use local_cluster::LocalCluster;
use serde_json::Value;
use tokio::process::Command;
use util::locks;

use crate::model::ModeSwitch;
use crate::observe::{ClusterMonitor, now_ms};

const STATUS_INTERVAL: Duration = Duration::from_millis(250);

impl ClusterMonitor {
    /// Switches the metadata mode, and waits until the cluster runs in the new one.
    pub(crate) async fn switch_mode(&self, to: Mode) -> Result<String> {
        let cluster = self.local.as_ref().context("this action requires a local cluster")?;
        let begun =
            ModeSwitch { to, began_ms: now_ms(), status: None, result: None, problem: None };
        self.update_switch_state(|switching| *switching = Some(begun));
        let to_word = to.to_string();
        let words = ["mode", "switch", "--to", &to_word];
        let mut switch = std::pin::pin!(run_janus(cluster, &words));
        let outcome = loop {
            tokio::select! {
                outcome = &mut switch => break outcome,
                () = tokio::time::sleep(STATUS_INTERVAL) => {
                    let status = run_janus(cluster, &["mode", "status"]).await.ok();
                    self.update_switch_state(|it| {
                        if let Some(it) = it {
                            it.status = status;
                        }
                    });
                }
            }
        };
        self.update_switch_state(|it| {
            if let Some(it) = it {
                it.status = None;
                match &outcome {
                    Ok(result) => it.result = Some(result.clone()),
                    Err(error) => it.problem = Some(format!("{error:#}")),
                }
            }
        });
        outcome.map(|_| format!("the cluster is in {to} mode"))
    }

    /// Aborts a mode switch that has not taken effect yet.
    pub(crate) async fn abort_switch(&self) -> Result<String> {
        let cluster = self.local.as_ref().context("this action requires a local cluster")?;
        run_janus(cluster, &["mode", "abort"]).await?;
        Ok("aborted the mode switch".into())
    }

    fn update_switch_state(&self, change: impl FnOnce(&mut Option<ModeSwitch>)) {
        change(&mut locks::lock(&self.switching));
    }
}

/// Runs this executable with the given arguments and parses its JSON output.
async fn run_janus(cluster: &LocalCluster, words: &[&str]) -> Result<Value> {
    let program = std::env::current_exe().context("cannot locate the janus executable")?;
    let mut command = Command::new(program);
    command.arg("--data").arg(cluster.data_directory()).args(words).args(["-o", "json"]);
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output().await;
    let output = output.context("cannot run `janus mode`")?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!("{}", stderr.trim().trim_start_matches("error: "));
    }
    serde_json::from_slice(&output.stdout).context("cannot parse the output of `janus mode`")
}
