//! Runs the user's application behind the recording proxy, and kills, pauses or restarts it as
//! faults begin and end.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Mutex;
use std::time::Duration;

use admin_client::{Bootstrap, Client};
use anyhow::{Context, Result};
use application_history::event::Event;
use application_history::{ProcessTree, Proxy, Recording};
use tokio::process::Command;
use util::locks::lock;

use crate::system::Signal;

/// The time between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(10);

/// Manages the application's process and its proxy. Dropping it kills the application.
pub(super) struct ApplicationSupervisor {
    proxy: Proxy,
    recording: Recording,
    command: Vec<String>,
    directory: PathBuf,
    /// The cluster on which to expire the sessions of a killed application, if that is wanted.
    expires_sessions_on: Option<Bootstrap>,
    state: Mutex<SupervisorState>,
}

#[derive(Default)]
struct SupervisorState {
    process: Option<ProcessTree>,
    /// The signal that each active fault sent to the application, keyed by fault number.
    faults: BTreeMap<usize, Signal>,
}

/// Starts a command with the lab's environment. Its output goes to the file `log` in `directory`.
pub(super) fn spawn_with_lab_env(
    words: &[impl AsRef<str>],
    bootstrap: &str,
    directory: &Path,
    log: &str,
) -> Result<ProcessTree> {
    let mut words = words.iter().map(|it| it.as_ref().replace("{bootstrap}", bootstrap));
    let program = words.next().context("the command is empty")?;
    let mut command = Command::new(&program);
    command.args(words).env("JANUS_LAB_DIR", directory);
    command.envs(["BOOTSTRAP_SERVERS", "KAFKA_BOOTSTRAP_SERVERS"].map(|name| (name, bootstrap)));
    ProcessTree::spawn(command, &directory.join(log))
        .with_context(|| format!("cannot start {program}"))
}

impl ApplicationSupervisor {
    pub(super) fn start(
        command: Vec<String>,
        proxy: Proxy,
        recording: Recording,
        directory: PathBuf,
        expires_sessions_on: Option<Bootstrap>,
    ) -> Result<Self> {
        let supervisor = Self {
            proxy,
            recording,
            command,
            directory,
            expires_sessions_on,
            state: Mutex::default(),
        };
        supervisor.match_process_to_faults()?;
        Ok(supervisor)
    }

    pub(super) fn proxy(&self) -> &Proxy {
        &self.proxy
    }

    /// The application's exit status, if it exited without a signal from the lab.
    pub(super) fn exit_status(&self) -> Option<ExitStatus> {
        lock(&self.state).process.as_mut()?.exit_status()
    }

    pub(super) async fn begin_fault(&self, number: usize, signal: Signal) {
        // Skip the fault if the application has already exited on its own, because restarting it
        // after the fault would hide that exit.
        if self.exit_status().is_some() {
            return;
        }
        lock(&self.state).faults.insert(number, signal);
        match signal {
            Signal::Pause => {
                lock(&self.state).process.iter_mut().for_each(|it| it.set_paused(true))
            }
            _ => self.terminate(signal).await,
        }
    }

    /// Confirms that the application exited after a signal, by waiting for its connections to
    /// close. This is needed because the signal does not reach a process that a daemon started,
    /// such as a container.
    pub(super) async fn confirm_exit(&self) {
        let closed = async {
            while self.proxy.has_connections() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        if tokio::time::timeout(GRACE, closed).await.is_err() {
            self.recording.mark_incomplete(
                "a fault had no effect: the application's connections outlived its command",
            );
        }
        if let Some(bootstrap) = &self.expires_sessions_on {
            // Ignore a failure: the sessions then expire by themselves.
            let _ = tokio::time::timeout(GRACE, self.expire_sessions(bootstrap)).await;
        }
    }

    async fn expire_sessions(&self, bootstrap: &Bootstrap) -> Result<()> {
        let mut client = Client::connect(bootstrap).await?;
        for group in self.recording.with_progress(|it| it.groups.clone()) {
            // Ignore a failure: a group whose coordinator was only looked up does not exist.
            let _ = client.remove_group_members(&group).await;
        }
        Ok(())
    }

    pub(super) fn end_fault(&self, number: usize) -> Result<()> {
        let was_active = lock(&self.state).faults.remove(&number).is_some();
        if was_active { self.match_process_to_faults() } else { Ok(()) }
    }

    /// Stops the application, and waits until the proxy has recorded all its requests.
    pub(super) async fn stop(self) {
        self.terminate(Signal::Stop).await;
        self.proxy.close().await;
    }

    async fn terminate(&self, signal: Signal) {
        let Some(process) = lock(&self.state).process.take() else { return };
        self.recording.record(Event::Stop);
        match signal {
            Signal::Stop => process.stop(GRACE).await,
            _ => drop(process),
        }
    }

    fn match_process_to_faults(&self) -> Result<()> {
        let SupervisorState { process, faults } = &mut *lock(&self.state);
        if process.is_none() && faults.values().all(|it| *it == Signal::Pause) {
            self.recording.record(Event::Start);
            *process = Some(spawn_with_lab_env(
                &self.command,
                &self.proxy.bootstrap(),
                &self.directory,
                "application.log",
            )?);
        }
        process.iter_mut().for_each(|it| it.set_paused(!faults.is_empty()));
        Ok(())
    }
}
