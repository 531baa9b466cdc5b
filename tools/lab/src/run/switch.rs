//! Tracks the progress of a live switch between ZooKeeper mode and raft mode by reading the
//! controllers' logs.
//!
//! Some faults must be injected while the switch has paused metadata changes. That pause lasts
//! about 50 ms, too short to query the controllers and then find the server to kill. So the logs
//! are polled every millisecond, and the server is chosen in advance.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::time::Duration;

use anyhow::{Context, Result};
use health::{Role, ServerId};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use util::wait_limit;

use crate::experiment::{FaultTarget, SwitchStep};
use crate::system::SystemUnderTest;

/// The interval at which the logs are polled.
const INTERVAL: Duration = Duration::from_millis(1);
/// How long a switch may take to reach a step.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// The prefix of the controller log lines that report a mode switch step.
const WORDS: &str = "Switch to generation ";

/// Follows a switch between ZooKeeper mode and raft mode in the controllers' logs.
#[derive(Debug)]
pub(super) struct ModeSwitchTracker {
    /// Kills the `janus mode switch` process that is waiting for the switch to complete.
    pub kill_command: Option<oneshot::Sender<()>>,
    /// The active controller before the switch.
    old: ServerId,
    logs: Vec<ControllerLogTail>,
    /// The steps of the mode switch reached so far, each with the controller that logged it.
    reached: Vec<(String, ServerId)>,
}

#[derive(Debug)]
struct ControllerLogTail {
    server: ServerId,
    file: File,
    text: Vec<u8>,
}

impl ModeSwitchTracker {
    /// Starts tailing the controllers' logs. Call this just before running `janus mode switch`.
    /// `old` is the active controller.
    pub(super) fn begin(system: &dyn SystemUnderTest, old: ServerId) -> Result<Self> {
        let servers = system.servers_with_pids()?.into_iter().map(|(server, _)| server);
        let mut logs = Vec::new();
        for server in servers.filter(|server| server.role == Role::Controller) {
            let path =
                system.output_file(server).context("the controller logs are not available")?;
            let mut file =
                File::open(&path).with_context(|| format!("cannot read {}", path.display()))?;
            file.seek(SeekFrom::End(0))?;
            logs.push(ControllerLogTail { server, file, text: Vec::new() });
        }
        Ok(Self { kill_command: None, old, logs, reached: Vec::new() })
    }

    pub(super) async fn wait_for_step(&mut self, step: SwitchStep) -> Result<()> {
        let word = step.to_string();
        let reached = async {
            while !self.reached.iter().any(|(known, _)| *known == word) {
                sleep(INTERVAL).await;
                self.read_new_steps()?;
            }
            Ok(())
        };
        let late = || {
            format!(
                "the switch did not reach step '{step}' within {} s",
                wait_limit(STEP_TIMEOUT).as_secs()
            )
        };
        timeout(wait_limit(STEP_TIMEOUT), reached).await.with_context(late)?
    }

    fn read_new_steps(&mut self) -> Result<()> {
        for log in &mut self.logs {
            log.file.read_to_end(&mut log.text)?;
            let Some(end) = log.text.iter().rposition(|byte| *byte == b'\n') else { continue };
            let lines: Vec<u8> = log.text.drain(..=end).collect();
            let lines = String::from_utf8_lossy(&lines);
            let steps =
                lines.lines().filter_map(parse_step).map(|step| (step.to_owned(), log.server));
            self.reached.extend(steps);
        }
        Ok(())
    }

    /// The controller that a fault target refers to, if any.
    pub(super) fn resolve_controller(&self, target: &FaultTarget) -> Option<ServerId> {
        let copying = self.reached.iter().rev().find(|(step, _)| step == "copying");
        // Until the new controller is elected, fall back to any controller but the old one.
        let other = self.logs.iter().map(|log| log.server).find(|server| *server != self.old);
        match target {
            FaultTarget::OldController => Some(self.old),
            FaultTarget::NewController => copying.map(|(_, server)| *server).or(other),
            _ => None,
        }
    }
}

/// Extracts the name of the mode switch step from a controller log line: `frozen` from `[TIME] INFO
/// Switch to generation 2, frozen: no decision ... (...)`.
fn parse_step(line: &str) -> Option<&str> {
    let (_, rest) = line.split_once(WORDS)?;
    let (_, rest) = rest.split_once(", ")?;
    rest.split_once(':').map(|(step, _)| step)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_switch_step_is_parsed_from_its_log_line() {
        let line =
            "[2026-11-24 07:01:02,961] INFO Switch to generation 12, frozen: no decision (x)";
        assert_eq!(parse_step(line), Some("frozen"));
        assert_eq!(parse_step("[2026-11-24 07:01:02,961] INFO Switch to nowhere: never"), None);
    }
}
