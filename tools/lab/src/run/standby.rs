//! A second cluster that mirrors the test topic, and the failover to it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use admin_client::{Bootstrap, Client, Isolation, LATEST};
use anyhow::{Context, Result, bail, ensure};
use health::Mode;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use util::wait_limit;

use super::workload::Repeat;
use crate::experiment::Experiment;
use crate::load::{MovedClients, PendingMove, RunningWorkload, settings};
use crate::system::{JanusCluster, SystemUnderTest};

const MIRROR: &str = "standby";
/// How long the copier may take to copy the first records and group offsets.
const STEADY_TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(100);

/// Dropping it kills its servers and its copier.
pub(super) struct Standby {
    cluster: JanusCluster,
    copier: Option<Child>,
    /// Has the copier's settings and log.
    folder: TempDir,
    source_is_lost: Arc<Notify>,
    failover: JoinSet<Result<Failover>>,
}

pub(super) struct Failover {
    /// When `janus mirror failover` finished, in microseconds of the workload's `RunClock`.
    pub at_us: u64,
    pub clients: MovedClients,
}

impl Standby {
    /// Starts a Janus cluster of the source's size, and in its mode if it has one.
    pub(super) async fn start(repeat: Repeat<'_>) -> Result<Self> {
        (repeat.on_progress)("starting the standby");
        let without_faults = Experiment {
            faults: Vec::new(),
            topology: Default::default(),
            ..repeat.experiment.clone()
        };
        let standby = Self {
            cluster: JanusCluster::new(
                repeat.system.mode().unwrap_or(Mode::Raft),
                &without_faults,
            )?,
            copier: None,
            folder: tempfile::tempdir().context("cannot create a temporary directory")?,
            source_is_lost: Arc::default(),
            failover: JoinSet::new(),
        };
        standby.cluster.start_empty_cluster().await.context("cannot start the standby")?;
        Ok(standby)
    }

    /// Starts the copier, and returns once the standby has records and offsets of every partition.
    pub(super) async fn follow(
        &mut self,
        repeat: Repeat<'_>,
        topic: &str,
        load: &RunningWorkload,
    ) -> Result<()> {
        (repeat.on_progress)("waiting for the mirror");
        let (file, log) = (self.folder.path().join("source"), self.folder.path().join("log"));
        fs::write(&file, format!("bootstrap.servers={}\n", repeat.system.bootstrap()?))?;
        let target = self.cluster.bootstrap()?;
        let mut run = mirror_command(&target, "run")?;
        run.args(["--topics", topic, "--source"]).arg(file).stderr(File::create(&log)?);
        let copier = self.copier.insert(run.spawn().context("cannot start the copier")?);
        let group = (repeat.experiment.load.members > 0).then(|| settings::group_id(topic));
        let (mut client, deadline) =
            (Client::connect(&target).await?, Instant::now() + wait_limit(STEADY_TIMEOUT));
        while !has_every_partition(&mut client, topic, group.as_deref()).await.unwrap_or(false) {
            if copier.try_wait()?.is_some() || Instant::now() > deadline {
                let log = fs::read_to_string(log).unwrap_or_default();
                bail!("the standby did not catch up: {}", log.lines().last().unwrap_or_default());
            }
            tokio::time::sleep(PAUSE).await;
        }
        let (is_lost, topic) = (self.source_is_lost.clone(), topic.to_owned());
        let (pending, clock) = (load.prepare_move(), load.clock());
        self.failover.spawn(async move {
            is_lost.notified().await;
            pending.abandon_clients();
            fail_over(client, &target, &topic, pending, || clock.now_us()).await
        });
        Ok(())
    }

    /// Starts the failover. Later calls have no effect.
    pub(super) fn begin_failover(&self) {
        self.source_is_lost.notify_one();
    }

    pub(super) async fn wait_for_failover(&mut self) -> Result<Failover> {
        self.begin_failover();
        self.failover.join_next().await.context("the standby follows no topic")??
    }
}

impl Drop for Standby {
    fn drop(&mut self) {
        let servers = self.cluster.servers_with_pids().unwrap_or_default();
        for pid in servers.into_iter().filter_map(|(_, pid)| Pid::from_raw(pid?)) {
            // Ignore errors: the server may have exited already.
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}

async fn fail_over(
    mut client: Client,
    standby: &Bootstrap,
    topic: &str,
    pending: PendingMove,
    now_us: impl Fn() -> u64,
) -> Result<Failover> {
    let copied_ends = end_offsets(&mut client, topic).await?;
    let failover = mirror_command(standby, "failover")?.arg("--yes").output().await?;
    let error = String::from_utf8_lossy(&failover.stderr);
    ensure!(failover.status.success(), "`janus mirror failover` failed: {}", error.trim());
    Ok(Failover { at_us: now_us(), clients: pending.start_clients(standby, copied_ends).await? })
}

fn mirror_command(standby: &Bootstrap, verb: &str) -> Result<Command> {
    let mut command = Command::new(local_cluster::find_binaries_directory()?.join("janus"));
    command.args(["--bootstrap", &standby.to_string(), "mirror", verb, MIRROR]);
    command.stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true);
    Ok(command)
}

async fn end_offsets(client: &mut Client, topic: &str) -> Result<BTreeMap<i32, i64>> {
    let metadata = client.metadata(Some(&[topic.to_owned()])).await?;
    let ends = client.wait_for_all_offsets(&metadata, LATEST, Isolation::Uncommitted).await?;
    ensure!(!ends.is_empty(), "the standby has no topic {topic}");
    Ok(ends.into_iter().map(|((_, partition), end)| (partition, end)).collect())
}

async fn has_every_partition(
    client: &mut Client,
    topic: &str,
    group: Option<&str>,
) -> Result<bool> {
    let ends = end_offsets(client, topic).await?;
    let has_offsets = match group {
        Some(group) => {
            let offsets = client.committed_offsets(group).await?;
            offsets.values().filter(|it| **it > 0).count() == ends.len()
        }
        None => true,
    };
    Ok(has_offsets && ends.values().all(|it| *it > 0))
}
