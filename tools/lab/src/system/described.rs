//! Any cluster that speaks the Kafka protocol, described by a small file of commands.
//!
//! ```toml
//! name = "Redpanda"
//! bootstrap = "127.0.0.1:19092,127.0.0.1:29092,127.0.0.1:39092"
//! session_ms = 10000                       # the broker session timeout
//! brokers = [0, 1, 2]                      # their ids; {id} stands for one of them below
//! up = "docker compose up --detach --wait" # leave out up and down for a cluster that runs anyway
//! down = "docker compose down --volumes"
//! kill = "docker kill redpanda-{id}"
//! stop = "docker stop redpanda-{id}"
//! start = "docker start redpanda-{id}"
//! pause = "docker pause redpanda-{id}"
//! resume = "docker unpause redpanda-{id}"
//! pid = "docker inspect --format {{.State.Pid}} redpanda-{id}"
//! ```
//!
//! Commands run in a shell, in the file's directory. Experiments create their own topics on the
//! cluster and delete them afterwards.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use admin_client::{Bootstrap, Client, Credentials};
use anyhow::{Context, Result, bail};
use async_trait::async_trait;
use fault_injection::Network;
use health::{Mode, ServerId, Status};
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;
use tokio::process::Command;
use util::locks::lock;
use util::wait_limit;

use super::{DetectionTimeout, FaultCapabilities, Signal, SystemUnderTest};
use crate::experiment::{read_toml_text, toml_error};

/// How long a command may take.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the cluster may take to become healthy after the `up` command.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout for the first Metadata request to an external cluster that the lab does not start.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(100);
/// How much of a command's output is read.
const OUTPUT_BYTES_MAX: u64 = 16 << 10;
/// The maximum length of a system ID, which is used in file names.
const ID_LENGTH_MAX: usize = 50;
/// System IDs that an external cluster cannot use, because reports use them for Janus.
const RESERVED_IDS: [&str; 5] = ["janus", "raft", "raft-2", "zookeeper", "zookeeper-2"];

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ClusterDescriptionToml {
    name: String,
    bootstrap: String,
    /// A client properties file, as for `--command-config`. The path is relative to this TOML file.
    #[serde(skip_serializing_if = "Option::is_none")]
    command_config: Option<PathBuf>,
    session_ms: u32,
    brokers: Vec<i32>,
    up: Option<String>,
    down: Option<String>,
    kill: String,
    stop: Option<String>,
    start: String,
    pause: Option<String>,
    resume: Option<String>,
    pid: Option<String>,
}

/// The TOML file with an external cluster's addresses and the shell commands that control it.
#[derive(Debug, Clone)]
pub struct ClusterDescription {
    /// The absolute path of the file.
    pub path: PathBuf,
    /// The TOML source.
    pub text: String,
    /// The parsed settings and the commands' working directory, which together identify the
    /// cluster.
    pub identity: serde_json::Value,
    /// Whether the cluster is already running (it has no `up` command), and so may have other
    /// users.
    pub is_running: bool,
}

/// Controlled through the shell commands in a description file.
#[derive(Debug)]
pub struct ExternalCluster {
    file: ClusterDescriptionToml,
    bootstrap: Bootstrap,
    description: ClusterDescription,
    folder: PathBuf,
    /// The pids of the running brokers, 0 if unknown. `None` while the lab is not controlling the
    /// cluster.
    pids: Mutex<Option<BTreeMap<i32, i32>>>,
    was_reached: AtomicBool,
}

impl ExternalCluster {
    /// Reads the TOML file that describes an external cluster. Uses `credentials` unless the file
    /// names its own.
    pub fn read(path: &Path, credentials: &Credentials) -> Result<Self> {
        let shown = path.display();
        let text = read_toml_text(path)?;
        let file: ClusterDescriptionToml =
            toml::from_str(&text).map_err(|error| toml_error(&shown.to_string(), &text, &error))?;
        if file.pause.is_some() != file.resume.is_some() {
            bail!("{shown}: pause and resume must be specified together");
        }
        if file.name.trim().is_empty() || file.brokers.is_empty() {
            bail!("{shown}: name and brokers must not be empty");
        }
        let folder = path.parent().filter(|it| !it.as_os_str().is_empty());
        let folder = folder.unwrap_or(Path::new(".")).canonicalize();
        let folder = folder.with_context(|| format!("cannot find the directory of {shown}"))?;
        let description = ClusterDescription {
            path: folder.join(path.file_name().unwrap_or_default()),
            text,
            is_running: file.up.is_none(),
            identity: serde_json::json!({ "file": file, "directory": folder.to_string_lossy() }),
        };
        let own = file.command_config.as_ref().map(|it| Credentials::read(&folder.join(it)));
        let own = own.transpose().with_context(|| format!("{shown}: invalid command_config"))?;
        if own.as_ref().is_some_and(Credentials::uses_oauthbearer) {
            bail!(
                "{shown}: the lab does not support OAUTHBEARER; use SCRAM, PLAIN or a certificate"
            );
        }
        let bootstrap = Bootstrap::new(&file.bootstrap, own.as_ref().unwrap_or(credentials));
        Ok(Self {
            file,
            bootstrap,
            description,
            folder,
            pids: Mutex::default(),
            was_reached: false.into(),
        })
    }

    async fn run_command(&self, command: &str, id: Option<i32>) -> Result<String> {
        let command = match id {
            Some(id) => command.replace("{id}", &id.to_string()),
            None => command.to_owned(),
        };
        let mut shell = Command::new("sh");
        shell.args(["-c", &command]).current_dir(&self.folder).kill_on_drop(true);
        // Capture output in files: a server started in the background would keep a pipe open.
        let (stdout, stderr) = (NamedTempFile::new()?, NamedTempFile::new()?);
        shell.stdin(Stdio::null()).stdout(stdout.reopen()?).stderr(stderr.reopen()?);
        let status = tokio::time::timeout(COMMAND_TIMEOUT, shell.status()).await;
        let status = status.with_context(|| {
            format!("`{command}` timed out after {} s", COMMAND_TIMEOUT.as_secs())
        })?;
        let status = status.with_context(|| format!("cannot run `{command}`"))?;
        if !status.success() {
            bail!("`{command}` failed ({status}): {}", read_output(&stderr)?);
        }
        read_output(&stdout)
    }

    /// Checks that the `bootstrap` and `brokers` settings match a running cluster. Retries for up
    /// to `CONTACT_TIMEOUT`.
    async fn check_brokers_with_retry(&self) -> Result<()> {
        let deadline = Instant::now() + CONTACT_TIMEOUT;
        loop {
            match self.check_brokers().await {
                Err(_) if Instant::now() < deadline => tokio::time::sleep(PAUSE).await,
                checked => return checked,
            }
        }
    }

    async fn check_brokers(&self) -> Result<()> {
        let (bootstrap, brokers) = (&self.bootstrap, &self.file.brokers);
        let shown = self.description.path.display();
        let listed = async { Client::connect(bootstrap).await?.metadata(Some(&[])).await };
        let listed = tokio::time::timeout(CONTACT_TIMEOUT, listed).await;
        let unreachable =
            || format!("{shown}: no cluster responds at {bootstrap}; check `bootstrap`");
        let listed = listed.with_context(unreachable)?.with_context(unreachable)?;
        let ids: Vec<i32> = listed.brokers.iter().map(|it| it.node_id).collect();
        if let Some(id) = brokers.iter().find(|id| !ids.contains(id)) {
            bail!("{shown}: broker {id} is not among the running brokers {ids:?}; check `brokers`");
        }
        Ok(())
    }

    async fn refresh_pid(&self, id: i32) {
        let pid = match &self.file.pid {
            Some(command) => {
                self.run_command(command, Some(id)).await.ok().and_then(|it| it.parse().ok())
            }
            None => None,
        };
        lock(&self.pids).get_or_insert_default().insert(id, pid.unwrap_or(0));
    }
}

#[async_trait]
impl SystemUnderTest for ExternalCluster {
    fn id(&self) -> String {
        let letters = self.file.name.to_lowercase();
        let letters = letters.chars().map(|it| if it.is_alphanumeric() { it } else { '-' });
        let id: String = letters.take(ID_LENGTH_MAX).collect();
        if RESERVED_IDS.contains(&id.as_str()) { format!("{id}.described") } else { id }
    }

    fn external_description(&self) -> Option<&ClusterDescription> {
        Some(&self.description)
    }

    fn name(&self) -> String {
        self.file.name.clone()
    }

    fn mode(&self) -> Option<Mode> {
        None
    }

    fn broker_session_timeout_ms(&self) -> u32 {
        self.file.session_ms
    }

    fn timeouts(&self) -> Vec<DetectionTimeout> {
        vec![DetectionTimeout::from_settings(
            &[],
            DetectionTimeout::BROKER,
            "session_ms",
            self.file.session_ms,
        )]
    }

    fn capabilities(&self) -> FaultCapabilities {
        let optional = [(Signal::Stop, &self.file.stop), (Signal::Pause, &self.file.pause)];
        let missing = optional.into_iter().filter(|(_, command)| command.is_none());
        FaultCapabilities {
            brokers: self.file.brokers.clone(),
            missing_signals: missing.map(|(signal, _)| signal).collect(),
            ..FaultCapabilities::default()
        }
    }

    async fn start_empty_cluster(&self) -> Result<()> {
        if let Some(up) = &self.file.up {
            // Mark the cluster as started first, so that `down` cleans up even if the `up` command
            // is interrupted.
            lock(&self.pids).get_or_insert_default();
            self.run_command(up, None).await?;
        } else if !self.was_reached.swap(true, Ordering::Relaxed) {
            self.check_brokers_with_retry().await?;
        }
        for id in &self.file.brokers {
            self.refresh_pid(*id).await;
        }
        let deadline = Instant::now() + wait_limit(READY_TIMEOUT);
        while let Err(missing) = self.health().await {
            if Instant::now() >= deadline {
                bail!("{} is not ready: {missing}", self.file.name);
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    async fn tear_down(&self) -> Result<()> {
        let Some(running) = lock(&self.pids).take() else { return Ok(()) };
        if let Some(down) = &self.file.down {
            return self.run_command(down, None).await.map(drop);
        }
        // An external cluster keeps running, so restart or resume all its brokers.
        for id in &self.file.brokers {
            match (running.contains_key(id), &self.file.resume) {
                (false, _) => drop(self.run_command(&self.file.start, Some(*id)).await?),
                // Ignore errors from the resume command, because the broker may not have been
                // paused.
                (true, Some(resume)) => drop(self.run_command(resume, Some(*id)).await),
                (true, None) => {}
            }
        }
        Ok(())
    }

    fn bootstrap(&self) -> Result<Bootstrap> {
        Ok(self.bootstrap.clone())
    }

    fn servers_with_pids(&self) -> Result<Vec<(ServerId, Option<i32>)>> {
        let pids = lock(&self.pids);
        let pid = |id: &i32| {
            let (all, pid) = (pids.as_ref()?.values(), *pids.as_ref()?.get(id)?);
            // Report a pid that several brokers share as unknown (0): the `pid` command is wrong.
            Some(if all.filter(|it| **it == pid).count() > 1 { 0 } else { pid })
        };
        let brokers = self.file.brokers.iter();
        Ok(brokers.map(|id| (ServerId::broker(*id), pid(id))).collect())
    }

    async fn active_controller(&self) -> Result<ServerId> {
        let status = Status::fetch(&self.bootstrap, None).await?;
        let known = status.controller.map(|controller| ServerId::broker(controller.id));
        let known = known.filter(|id| self.file.brokers.contains(&id.id));
        known.context("the cluster does not report which broker is the controller")
    }

    async fn ensemble_leader(&self) -> Result<Option<ServerId>> {
        Ok(None)
    }

    async fn signal(&self, server: ServerId, signal: Signal) -> Result<()> {
        let command = match signal {
            Signal::Kill => Some(&self.file.kill),
            Signal::Stop => self.file.stop.as_ref(),
            Signal::Pause => self.file.pause.as_ref(),
            Signal::Resume => self.file.resume.as_ref(),
        };
        let command = command.with_context(|| {
            format!("{} has no command for {signal:?}", self.file.name).to_lowercase()
        })?;
        // Mark the broker as down first, so that `down` restarts it even if this future is dropped
        // during the command.
        let pid = match signal {
            Signal::Kill | Signal::Stop => {
                lock(&self.pids).get_or_insert_default().remove_entry(&server.id)
            }
            Signal::Pause | Signal::Resume => None,
        };
        let done = self.run_command(command, Some(server.id)).await;
        if done.is_err() {
            lock(&self.pids).get_or_insert_default().extend(pid);
        }
        done.map(drop)
    }

    async fn start_server(&self, server: ServerId) -> Result<()> {
        self.run_command(&self.file.start, Some(server.id)).await?;
        self.refresh_pid(server.id).await;
        Ok(())
    }

    async fn health(&self) -> Result<(), String> {
        super::check_health_via_kafka_api(&self.bootstrap, &self.file.brokers).await
    }

    fn log_directory(&self, _broker: i32) -> Option<PathBuf> {
        None
    }

    fn output_file(&self, _server: ServerId) -> Option<PathBuf> {
        None
    }

    fn network(&self) -> Option<&Network<ServerId>> {
        None
    }

    fn settings(&self) -> Vec<(String, String)> {
        Vec::new()
    }
}

/// Reads up to `OUTPUT_BYTES_MAX` bytes of a shell command's captured output.
fn read_output(file: &NamedTempFile) -> Result<String> {
    let mut bytes = Vec::new();
    file.reopen()?.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::check_distinct;

    fn external_cluster(directory: &Path, name: &str, start: &str) -> ExternalCluster {
        let path = directory.join("system.toml");
        let text = format!(
            "\u{feff}name = '{name}'\r\nbootstrap = '127.0.0.1:1'\r\nsession_ms = 1000\r\n\
             brokers = [1]\r\nkill = 'true'\r\nstart = '{start}'\r\n"
        );
        std::fs::write(&path, text).unwrap();
        ExternalCluster::read(&path, &Default::default()).unwrap()
    }

    #[tokio::test]
    async fn a_command_returns_when_its_shell_exits_despite_background_processes() {
        let directory = tempfile::tempdir().unwrap();
        // The command must return although its background process keeps the shell's output open.
        // That process exits when the test directory is removed.
        let start = "while [ -e system.toml ]; do sleep 0.1; done &";
        let system = external_cluster(directory.path(), "Staging", start);
        let started = system.start_server(ServerId::broker(1));
        tokio::time::timeout(Duration::from_secs(30), started).await.unwrap().unwrap();
        let error =
            system.run_command("echo no such container >&2; false", None).await.unwrap_err();
        assert!(error.to_string().ends_with(": no such container"), "{error}");
    }

    #[tokio::test]
    async fn a_process_id_that_two_brokers_share_is_unknown() {
        let directory = tempfile::tempdir().unwrap();
        let mut system = external_cluster(directory.path(), "Staging", "true");
        system.file.brokers = vec![1, 2];
        for (command, pids) in [("echo 7{id}", [71, 72]), ("echo 7", [0, 0])] {
            system.file.pid = Some(command.into());
            for id in [1, 2] {
                system.refresh_pid(id).await;
            }
            let found: Vec<_> =
                system.servers_with_pids().unwrap().into_iter().map(|it| it.1).collect();
            assert_eq!(found, pids.map(Some));
        }
        let error = system.check_brokers().await.unwrap_err().to_string();
        assert!(
            error.ends_with("no cluster responds at 127.0.0.1:1; check `bootstrap`"),
            "{error}"
        );
    }

    #[test]
    fn two_systems_never_share_an_id() {
        let directory = tempfile::tempdir().unwrap();
        let system = |name: &str| -> std::sync::Arc<dyn SystemUnderTest> {
            std::sync::Arc::new(external_cluster(directory.path(), name, "true"))
        };
        check_distinct(&[system("Staging"), system("Production")]).unwrap();
        for (one, other) in [("Staging", "Staging"), ("My cluster", "my/cluster")] {
            let error = check_distinct(&[system(one), system(other)]).unwrap_err();
            assert!(error.to_string().contains("the same name"), "{error}");
        }
        assert_ne!(system("Raft").id(), Mode::Raft.to_string());
    }

    #[tokio::test]
    async fn down_cleans_up_after_an_interrupted_up() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("slow.toml");
        let text = "name = \"Slow\"\nbootstrap = \"127.0.0.1:1\"\nsession_ms = 1000\nbrokers = [1]\n\
                    up = \"touch began; sleep 600\"\ndown = \"touch ended\"\nkill = \"true\"\nstart = \"true\"\n";
        std::fs::write(&path, text).unwrap();
        let slow = ExternalCluster::read(&path, &Default::default()).unwrap();
        let began = async {
            while !folder.path().join("began").exists() {
                tokio::time::sleep(PAUSE).await;
            }
        };
        tokio::select! {
            up = slow.start_empty_cluster() => panic!("{up:?}"),
            () = began => {}
        }
        slow.tear_down().await.unwrap();
        assert!(folder.path().join("ended").exists());
    }
}
