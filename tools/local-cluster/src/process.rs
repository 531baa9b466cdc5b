//! Starts, identifies, signals and waits for a local server process.
//!
//! A process is identified by its pid and start time, so that a reused pid is never signalled.
//! Signals go through a pidfd, so there is no race between the check and the signal.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, PipeWriter, Write};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

use util::procinfo;

use rustix::fs::Access;
pub(super) use rustix::process::Signal;
use rustix::process::{Pid, PidfdFlags, pidfd_open, pidfd_send_signal};
use serde::{Deserialize, Serialize};

use super::POLL_INTERVAL;

/// A process identity that is safe against pid reuse.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    /// The process ID, which the kernel may reuse later.
    pub pid: i32,
    /// The boot ID and the process's start time in clock ticks since boot.
    pub started: String,
}

/// The state of a process, as the kernel reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessState {
    /// Running or sleeping.
    Running,
    /// Stopped by SIGSTOP.
    Paused,
    /// The process has exited or was never started. A zombie with no other threads counts as
    /// exited.
    Gone,
}

/// A process that runs its program only after [`HeldProcess::release`]. It exits if this value is
/// dropped first, or if this process is killed. So a caller that stores the identity in between
/// never leaves an unknown server behind.
#[derive(Debug)]
#[must_use = "the process exits unless it is released"]
pub(super) struct HeldProcess {
    pub(super) process: Process,
    stdin: PipeWriter,
}

/// Waits for a line on stdin, exports the arguments before `--`, and executes those after it. The
/// variables are arguments so that `LD_PRELOAD` does not apply to the shell.
const HOLD_SCRIPT: &str = r#"read -r _ || exit
while [ "$1" != -- ]; do export "$1"; shift; done
shift; exec "$@" </dev/null"#;

impl HeldProcess {
    /// Prepares a server in its own process group, so that Ctrl-C in the terminal reaches only the
    /// `janus` command and not the server. `variables` are added to the server's environment, and
    /// `removed` are removed from it. Stdout and stderr are appended to `log`.
    pub(super) fn spawn<I, S>(
        program: &Path,
        arguments: I,
        variables: Vec<(&str, OsString)>,
        removed: &[String],
        log: &Path,
    ) -> io::Result<Self>
    where
        I: IntoIterator<Item = S>,
        S: AsRef<OsStr>,
    {
        // The shell would report a missing program only in the log. It looks up a bare name in PATH.
        if program.components().count() > 1 {
            rustix::fs::access(program, Access::EXEC_OK)?;
        }
        let log = File::options().create(true).append(true).open(log)?;
        let (reader, stdin) = io::pipe()?;
        let mut command = tokio::process::Command::new("/bin/sh");
        for name in removed {
            command.env_remove(name);
        }
        let assignments = variables
            .into_iter()
            .map(|(name, value)| OsString::from_iter([OsStr::new(name), OsStr::new("="), &value]));
        // The `Child` handle need not be kept: dropping it leaves the process running, and tokio
        // reaps the process when it exits.
        let child = command
            .args(["-c", HOLD_SCRIPT, "sh"])
            .args(assignments)
            .arg("--")
            .arg(program)
            .args(arguments)
            .stdin(reader)
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .spawn()?;
        let pid = child.id().expect("a child that was not awaited has a pid") as i32;
        // If the process was already reaped, store an empty start time, so that it counts as
        // exited.
        let started = read_stat(pid).map(|stat| stat.started).unwrap_or_default();
        Ok(Self { process: Process { pid, started }, stdin })
    }

    /// Lets the program run, with the same identity.
    pub(super) fn release(mut self) -> Process {
        // Ignore an error: the process was killed, which its state shows.
        let _ = self.stdin.write_all(b"\n");
        self.process
    }
}

impl Process {
    /// Reads the current state from `/proc`.
    pub fn state(&self) -> ProcessState {
        match read_stat(self.pid) {
            Some(stat) if stat.started != self.started => ProcessState::Gone,
            // Count a zombie as exited only if it has no other threads. Until those threads exit,
            // the process keeps its files open.
            Some(Stat { state: 'Z' | 'X' | 'x', threads: ..=1, .. }) | None => ProcessState::Gone,
            Some(Stat { state: 'T' | 't', .. }) => ProcessState::Paused,
            Some(_) => ProcessState::Running,
        }
    }

    /// Whether the process is running or paused.
    pub fn is_alive(&self) -> bool {
        self.state() != ProcessState::Gone
    }

    /// Sends a signal. Returns false if the process has exited.
    pub fn signal(&self, signal: Signal) -> io::Result<bool> {
        let Some(pidfd) = self.open_pidfd()? else { return Ok(false) };
        match pidfd_send_signal(&pidfd, signal) {
            Ok(()) => Ok(true),
            Err(rustix::io::Errno::SRCH) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Sends SIGSTOP and waits until the process is suspended.
    pub async fn pause(&self) -> io::Result<()> {
        self.signal(Signal::STOP)?;
        while self.state() == ProcessState::Running {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Sends SIGCONT and waits until the process has resumed.
    pub async fn resume(&self) -> io::Result<()> {
        self.signal(Signal::CONT)?;
        while self.state() == ProcessState::Paused {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Waits for the process to exit. Returns false if it is still running after `limit`.
    pub async fn exits_within(&self, limit: Duration) -> bool {
        let ended = async {
            while self.is_alive() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(limit, ended).await.is_ok()
    }

    /// Opens a pidfd for this process. `None` if it has exited.
    fn open_pidfd(&self) -> io::Result<Option<OwnedFd>> {
        let Some(pid) = Pid::from_raw(self.pid) else { return Ok(None) };
        let pidfd = match pidfd_open(pid, PidfdFlags::empty()) {
            Ok(pidfd) => pidfd,
            Err(rustix::io::Errno::SRCH) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        // Check for pid reuse only after opening the pidfd, which stays bound to one process.
        Ok(self.is_alive().then_some(pidfd))
    }
}

struct Stat {
    state: char,
    threads: u64,
    started: String,
}

fn read_stat(pid: i32) -> Option<Stat> {
    let procinfo::ProcessStat { state, threads, start_ticks, .. } = procinfo::stat(pid)?;
    Some(Stat { state, threads, started: format!("{}/{start_ticks}", procinfo::boot_id()?) })
}

/// The user and system CPU time of all threads of a process since it started, in clock ticks.
/// `None` if it has exited.
pub fn cpu_ticks(pid: i32) -> Option<u64> {
    Some(procinfo::stat(pid)?.cpu_ticks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_process_is_paused_resumed_ended_and_then_gone() {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("log");
        let held = HeldProcess::spawn(Path::new("sleep"), ["600"], Vec::new(), &[], &log);
        let process = held.unwrap().release();
        assert!(process.is_alive());
        process.pause().await.unwrap();
        assert_eq!(process.state(), ProcessState::Paused);
        process.resume().await.unwrap();
        assert_eq!(process.state(), ProcessState::Running);
        assert!(!process.exits_within(Duration::from_millis(1)).await);
        assert!(process.signal(Signal::KILL).unwrap());
        assert!(process.exits_within(Duration::from_secs(60)).await);
        assert_eq!(process.state(), ProcessState::Gone);
        assert!(!process.signal(Signal::KILL).unwrap());
    }

    #[tokio::test]
    async fn a_program_runs_only_if_it_is_released() {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("log");
        let text = "a b=$c 'd' \\ * --";
        let spawn = || {
            let arguments = ["-c", r#"printf '%s|' $$ "$TEXT" "$0""#, text];
            let variables = vec![("TEXT", text.into())];
            HeldProcess::spawn(Path::new("/bin/sh"), arguments, variables, &[], &log).unwrap()
        };
        let dropped = spawn().process.clone();
        let released = spawn().release();
        for process in [&dropped, &released] {
            assert!(process.exits_within(Duration::from_secs(60)).await);
        }
        let output = std::fs::read_to_string(&log).unwrap();
        assert_eq!(output, format!("{}|{text}|{text}|", released.pid));
    }

    #[test]
    fn a_recycled_pid_is_not_the_same_process() {
        let own = std::process::id() as i32;
        let earlier = Process { pid: own, started: "another boot/1".into() };
        assert_eq!(earlier.state(), ProcessState::Gone);
        assert!(!earlier.signal(Signal::TERM).unwrap());
    }
}
