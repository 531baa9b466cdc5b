//! Switches a running local cluster between raft and ZooKeeper mode. Starts a ZooKeeper ensemble if
//! needed, and tracks the current mode.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result};
use health::{Mode, Role, ServerId};
use metadata::StoreLocation;
use metadata::switch::{FIRST_GENERATION, StoreHint};
use serde::Serialize;
use serde_json::Value;
use tokio::process::Command;

use super::state::{ClusterState, Server, lock};
use super::{LocalCluster, find_binaries_directory, ports, properties, zookeeper};
use crate::paths::ServerPaths;

/// The number of ZooKeeper servers to create for a switch to ZooKeeper mode, the same as for a new
/// cluster.
const SERVERS: i32 = 3;

impl LocalCluster {
    /// Starts the local ensemble, creating it if needed. Returns its connect string once every
    /// server is a leader or a follower.
    pub async fn start_ensemble(&self) -> Result<String> {
        let _lock = lock(&self.data).await?;
        let mut state = self.state()?;
        // Reserves the ports until the new servers have bound them.
        let mut _claims = None;
        if state.of_role(Role::ZooKeeper).next().is_none() {
            let base = state.of_role(Role::Broker).map(|it| it.port).min().unwrap_or(0);
            let sizes = ports::ServerCounts { brokers: 0, controllers: 0, zookeepers: SERVERS };
            let (made, claims) = ports::reserve_for_counts(base, sizes).context("no free ports")?;
            _claims = Some(claims);
            state.servers.extend(made.iter().cloned());
            state.servers.sort_by_key(|server| server.id);
            for server in &made {
                zookeeper::write_files(server, &state, &self.data, self.zookeeper_sync_limit)?;
            }
        }
        let ids: Vec<ServerId> = state.of_role(Role::ZooKeeper).map(|server| server.id).collect();
        self.spawn_stopped_and_save_state(&mut state, &ids)?;
        self.wait_until_serving(&ids).await?;
        Ok(state.own_zookeeper_connect())
    }

    /// Runs `janus mode switch` as a separate process, so that it can be killed like a server.
    /// `limit` is its timeout.
    pub async fn switch_mode(&self, to: Mode, limit: Duration) -> Result<SwitchOutcome> {
        let command = find_binaries_directory()?.join("janus");
        let mut switch = Command::new(&command);
        switch.arg("--data").arg(&self.data).args(["mode", "switch", "-o", "json", "--to"]);
        switch.args([&to.to_string(), "--timeout", &limit.as_secs().to_string()]);
        let ended = switch.stdin(Stdio::null()).kill_on_drop(true).output().await;
        let ended = ended.with_context(|| format!("cannot run {}", command.display()))?;
        Ok(SwitchOutcome {
            report: serde_json::from_slice(&ended.stdout).ok(),
            stderr: String::from_utf8_lossy(&ended.stderr).trim().to_owned(),
        })
    }

    /// Explains why a mode switch is unfinished: it is still running, or a controller has not
    /// recorded the new metadata store. `None` if all controllers agree on the store.
    pub fn unfinished_switch_reason(&self) -> Result<Option<String>> {
        let state = self.state()?;
        let hints: Vec<(ServerId, Option<StoreHint>)> = state.store_hints(&self.data).collect();
        let generation = |hint: &Option<StoreHint>| {
            hint.as_ref().map_or(FIRST_GENERATION, |hint| hint.generation)
        };
        let newest = hints.iter().map(|(_, hint)| generation(hint)).max();
        Ok(hints.iter().find_map(|(server, hint)| {
            if Some(generation(hint)) != newest {
                return Some(format!("{server} has not recorded the current metadata store yet"));
            }
            let target = hint.as_ref()?.target.as_ref()?;
            Some(format!("a switch to {} is in progress", target.mode()))
        }))
    }

    /// Finds lines in the controllers' properties files that still configure the previous metadata
    /// mode after a switch. The servers ignore these lines, but they mislead operators. If `write`
    /// is true, replaces them.
    pub fn find_or_fix_outdated_config_lines(&self, write: bool) -> Result<Vec<OutdatedLine>> {
        let state = self.state()?;
        let old = match state.mode {
            Mode::Raft => "zookeeper.connect",
            Mode::ZooKeeper => "controller.quorum.voters",
        };
        let mut outdated = Vec::new();
        for server in state.of_role(Role::Controller) {
            let path = server.id.properties_path(&self.data);
            let text = config::read_properties_text(&path)?;
            let right = properties::metadata_store_setting(&state);
            let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
            let before = outdated.len();
            for (number, line) in lines.iter_mut().enumerate() {
                if line.split_once('=').is_some_and(|(key, _)| key.trim() == old) {
                    let instead = format!("{}={}", right.0, right.1);
                    let found = std::mem::replace(line, instead.clone());
                    let file = path.display().to_string();
                    outdated.push(OutdatedLine { file, line: number + 1, found, instead });
                }
            }
            if write && outdated.len() > before {
                fs::write(&path, lines.join("\n") + "\n")
                    .with_context(|| format!("cannot write {}", path.display()))?;
            }
        }
        Ok(outdated)
    }
}

/// How a run of `janus mode switch` ended.
#[derive(Debug)]
pub struct SwitchOutcome {
    /// The JSON output of `janus mode switch`, or `None` if the switch failed.
    pub report: Option<Value>,
    /// The stderr output of `janus mode switch`.
    pub stderr: String,
}

/// A line of a properties file that a mode switch has made obsolete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct OutdatedLine {
    pub file: String,
    /// The line number, starting at 1.
    pub line: usize,
    pub found: String,
    pub instead: String,
}

impl ClusterState {
    /// Updates the metadata mode from the controllers' `coordination.json` files, because any
    /// `janus` process may have switched it since the cluster was created.
    pub(super) fn update_mode_from_controllers(&mut self, data: &Path) {
        let hints = self.store_hints(data).filter_map(|(_, hint)| hint);
        let Some(newest) = hints.max_by_key(|hint| hint.generation) else { return };
        match newest.home {
            StoreLocation::Raft { .. } => self.mode = Mode::Raft,
            StoreLocation::ZooKeeper { connect } => {
                self.mode = Mode::ZooKeeper;
                let own = self.own_zookeeper_connect();
                self.foreign_zookeeper = Some(connect).filter(|connect| *connect != own);
            }
        }
        // Keep the ensemble if a switch to ZooKeeper mode was interrupted, because it will resume.
        self.prepares_ensemble = matches!(newest.target, Some(StoreLocation::ZooKeeper { .. }));
    }

    /// Reads each controller's `coordination.json`, which names the metadata store in use. `None`
    /// for a controller that has never recorded a mode switch.
    fn store_hints(&self, data: &Path) -> impl Iterator<Item = (ServerId, Option<StoreHint>)> {
        self.of_role(Role::Controller).map(|server| {
            let path = server.id.directory(data).join("data").join("coordination.json");
            let text = fs::read_to_string(path).ok();
            (server.id, text.and_then(|text| serde_json::from_str(&text).ok()))
        })
    }

    /// The servers that the current mode needs. The ensemble is not needed after a switch to raft.
    pub(super) fn servers_needed_in_current_mode(&self) -> impl Iterator<Item = &Server> {
        let ensemble = self.mode == Mode::ZooKeeper || self.prepares_ensemble;
        self.servers.iter().filter(move |server| ensemble || server.id.role != Role::ZooKeeper)
    }
}
