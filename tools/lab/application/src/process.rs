//! Runs a command in its own process group, so that signals also reach its children. Signals are
//! also sent to any process groups that the command's descendants create, as the `timeout` program
//! does.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::time::timeout;

/// The maximum size of the command's saved output. The rest is discarded.
const OUTPUT_BYTES_MAX: u64 = 16 << 20;

/// A running command. Dropping it kills its process groups.
#[derive(Debug)]
pub struct ProcessTree {
    child: Child,
    groups: BTreeSet<i32>,
    /// A channel that closes when the command's output has ended, that is, when the command and all
    /// its descendants have closed their stdout and stderr.
    output: watch::Receiver<()>,
}

impl ProcessTree {
    /// Starts `command`, and appends its output to the file `log`.
    pub fn spawn(mut command: Command, log: &Path) -> io::Result<Self> {
        let mut log = File::options().create(true).append(true).open(log)?;
        let (mut reader, writer) = io::pipe()?;
        command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer).process_group(0);
        let child = command.spawn()?;
        let groups = BTreeSet::from_iter(child.id().map(u32::cast_signed));
        let (copying, output) = watch::channel(());
        std::thread::spawn(move || {
            // Ignore errors in writing the log file, and keep draining the pipe, so that the
            // application never blocks on its output.
            let _ = io::copy(&mut reader.by_ref().take(OUTPUT_BYTES_MAX), &mut log);
            let _ = io::copy(&mut reader, &mut io::sink());
            drop(copying);
        });
        Ok(Self { child, groups, output })
    }

    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    pub fn set_paused(&mut self, paused: bool) {
        self.signal_process_groups(if paused { Signal::STOP } else { Signal::CONT });
    }

    /// Sends SIGTERM, and SIGKILL after `grace`.
    pub async fn stop(mut self, grace: Duration) {
        self.signal_process_groups(Signal::TERM);
        self.set_paused(false);
        self.wait_or_kill(grace).await;
    }

    /// Waits for the command and its children to exit, and kills them after `limit`.
    pub async fn wait_or_kill(mut self, limit: Duration) -> Option<ExitStatus> {
        let _ =
            timeout(limit, async { tokio::join!(self.child.wait(), self.output.changed()) }).await;
        self.exit_status()
    }

    fn signal_process_groups(&mut self, signal: Signal) {
        self.refresh_process_groups();
        for group in self.groups.iter().filter_map(|it| Pid::from_raw(*it)) {
            // Ignore the error, which only means that every process of the group has exited.
            let _ = kill_process_group(group, signal);
        }
    }

    /// Updates the process groups to signal: adds those that descendants have created, and drops
    /// those that have exited.
    fn refresh_process_groups(&mut self) {
        self.groups
            .retain(|it| Pid::from_raw(*it).is_some_and(|it| test_kill_process_group(it).is_ok()));
        let all = procfs::process::all_processes().into_iter().flatten();
        let all = Vec::from_iter(all.filter_map(|it| it.ok()?.stat().ok()));
        let mut unvisited = Vec::from_iter(self.groups.iter().copied());
        while let Some(group) = unvisited.pop() {
            for member in all.iter().filter(|it| it.pgrp == group) {
                let leaders = all.iter().filter(|it| it.ppid == member.pid && it.pid == it.pgrp);
                unvisited.extend(leaders.map(|it| it.pgrp).filter(|it| self.groups.insert(*it)));
            }
        }
    }
}

impl Drop for ProcessTree {
    fn drop(&mut self) {
        self.signal_process_groups(Signal::KILL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn stopping_a_script_stops_its_children_and_keeps_their_output() {
        for wrapper in ["", "setsid"] {
            stop_child_of(wrapper).await;
        }
    }

    async fn stop_child_of(wrapper: &str) {
        let log = tempfile::NamedTempFile::new().unwrap();
        let mut command = Command::new("sh");
        let child = "trap 'echo stopped; exit' TERM; echo started; while :; do sleep 0.1; done";
        command.args(["-c", &format!("{wrapper} sh -c \"{child}\" & wait")]);
        let process = ProcessTree::spawn(command, log.path()).unwrap();
        let output = || std::fs::read_to_string(log.path()).unwrap();
        while output().is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        process.stop(Duration::from_secs(60)).await;
        assert!(output().ends_with("stopped\n"), "{}", output());
    }
}
