//! `janus up` and `janus down`: a whole cluster on this machine.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use anyhow::{Context, Result};
use clap::Args;
use deployment::secure::{LIBRDKAFKA_PROPERTIES, SecurityFiles};
use health::{Mode, ServerId};
use local_cluster::{BASE_MAX, BUCKET_SETTING, LocalCluster, StopResult, UpOptions};
use serde_json::json;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use tokio::signal::unix::{SignalKind, signal};
use util::words::plain_count_with_noun;
use util::{UsageError, procinfo};

use crate::arguments::{GlobalOptions, parse_key_value};
use crate::commands::console::serve_local;
use crate::commands::features::PinnedFeatures;
use crate::output::{Output, confirm};

/// Create a local cluster, or start an existing one
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus up --detach\n  \
    janus up --data /tmp/one --brokers 1 --controllers 1 --port 19092 --set log.segment.bytes=1048576")]
pub(crate) struct Up {
    /// Coordination mode of a new cluster [default: raft]
    #[arg(long, value_enum)]
    mode: Option<Mode>,
    /// Number of brokers in a new cluster [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..=90))]
    brokers: Option<i32>,
    /// Number of controllers in a new cluster [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..=9))]
    controllers: Option<i32>,
    /// Number of ZooKeeper servers in a new cluster [default: 3]
    #[arg(long, value_name = "N", conflicts_with = "zookeeper", value_parser = clap::value_parser!(i32).range(1..=9))]
    zookeepers: Option<i32>,
    /// Use an existing ZooKeeper ensemble, optionally with a chroot
    #[arg(long, value_name = "HOST:PORT,...[/CHROOT]")]
    zookeeper: Option<String>,
    /// Port of the first broker; the others use the following ports. 0 picks free ports [default: 9092]
    #[arg(long, value_parser = parse_port)]
    port: Option<u16>,
    /// Set a property on every server to which it applies; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_key_value)]
    set: Vec<(String, String)>,
    #[command(flatten)]
    features: PinnedFeatures,
    /// Create the cluster with TLS, SCRAM and ACLs, and write client properties for its administrator
    #[arg(long)]
    secure: bool,
    /// Give the brokers a bucket for tiered storage: the directory `bucket` in the data directory
    #[arg(long)]
    tiered: bool,
    /// Run in the background and return when the cluster is ready
    #[arg(long)]
    detach: bool,
    /// Also serve the web console. Every user of this machine can change the cluster and kill its servers there
    #[arg(long, conflicts_with = "detach")]
    console: bool,
}

/// Shut down the local cluster gracefully, brokers first
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus down\n  janus down --wipe --yes")]
pub(crate) struct Down {
    /// Also delete all of the cluster's data
    #[arg(long)]
    wipe: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

impl Up {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let output = common.output();
        for (key, value) in &self.set {
            validate_set_flag(key, value)?;
        }
        let (detach, console) = (self.detach, self.console);
        let features = self.features.levels()?;
        let (mut cluster, mut set) = (common.cluster_to_start()?, self.set);
        if self.tiered {
            if set.iter().any(|it| it.0 == BUCKET_SETTING) {
                let reason = format!("--tiered sets {BUCKET_SETTING}; remove it from --set");
                return Err(UsageError::new(reason).into());
            }
            set.push((BUCKET_SETTING.into(), cluster.create_bucket()?));
        }
        let options = UpOptions {
            has_built_in_defaults: false,
            mode: self.mode,
            brokers: self.brokers,
            controllers: self.controllers,
            zookeepers: self.zookeepers,
            zookeeper: self.zookeeper,
            port: self.port,
            set,
            features,
            security: set_up_security(self.secure, &mut cluster, common)?,
        };
        let running = cluster.running_servers()?;
        // Handle Ctrl-C from here on, so that this process stops its servers before exiting.
        let mut interrupts = ShutdownSignals::new()?;
        let started = tokio::select! {
            started = start(&cluster, &options, &output) => started,
            () = interrupts.next() => Err(anyhow::anyhow!("interrupted")),
        };
        if let Err(error) = started {
            // Startup failed, so stop the servers that it started. They would interfere with the
            // next `janus up`. A migration needs them.
            if !error.is::<local_cluster::AwaitsMigration>() {
                stop(&cluster, &running, &output).await?;
            }
            return Err(error);
        }
        if detach {
            return Ok(());
        }
        let page = async {
            match console {
                true => serve_local(&cluster, &output).await,
                false => std::future::pending().await,
            }
        };
        output.note("press Ctrl-C to stop the cluster");
        let shown = tokio::select! {
            shown = page => shown,
            () = interrupts.next() => Ok(()),
        };
        stop(&cluster, &[], &output).await?;
        shown
    }
}

/// Creates and returns the TLS and SASL files of a new `--secure` cluster. For any other cluster,
/// loads the existing credentials into `cluster`.
fn set_up_security(
    secure: bool,
    cluster: &mut LocalCluster,
    common: &GlobalOptions,
) -> Result<Option<SecurityFiles>> {
    match cluster.state_if_any()? {
        None if secure => cluster.create_security_files().map(Some),
        Some(state) if secure && state.security.is_none() => Err(UsageError::new(format!(
            "the cluster in {} was created without --secure; choose another --data",
            cluster.data_directory().display()
        ))
        .into()),
        _ => {
            common.load_local_credentials()?;
            *cluster = cluster.clone().with_credentials(common.credentials());
            Ok(None)
        }
    }
}

/// Starts the cluster and prints its address.
async fn start(cluster: &LocalCluster, options: &UpOptions, output: &Output) -> Result<()> {
    let begin = Instant::now();
    let progress = output.start_spinner("starting the servers");
    let mut started = cluster.up_without_waiting(options).await?;
    for note in &started.notes {
        progress.suspend(|| output.note(note));
    }
    progress.set_message(format!(
        "waiting for {}",
        plain_count_with_noun(started.servers.len(), "server")
    ));
    cluster.wait_until_ready_restarting_exited(&mut started).await?;
    progress.finish_and_clear();
    let state = cluster.state()?;
    if let Some(java) = cluster.client_properties_path().filter(|_| state.security.is_some()) {
        let librdkafka = java.with_file_name(LIBRDKAFKA_PROPERTIES);
        output.note(format!(
            "client settings: {} (Java), {}",
            java.display(),
            librdkafka.display()
        ));
    }
    let ready_ms = begin.elapsed().as_millis() as u64;
    let document = json!({
        "cluster_id": state.cluster_id,
        "mode": state.mode,
        "bootstrap": state.bootstrap(),
        "data": cluster.data_directory(),
        "created": started.made,
        "started": started.servers.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "ready_ms": ready_ms,
        "client_properties": cluster.client_properties_path(),
    });
    Ok(output.print_json_or_message(&document, || match started.servers.len() {
        0 => format!("the cluster is already running: {}", state.bootstrap()),
        _ => format!("ready in {ready_ms} ms ({} mode): {}", state.mode, state.bootstrap()),
    })?)
}

async fn stop(cluster: &LocalCluster, keep: &[ServerId], output: &Output) -> Result<()> {
    let progress = output.start_spinner("stopping the servers");
    let stopped = cluster.down_except(keep).await?;
    progress.finish_and_clear();
    report_killed(&stopped, output);
    Ok(())
}

fn report_killed(stopped: &StopResult, output: &Output) {
    for id in &stopped.killed {
        output.note(format!("{id} did not stop in time and was killed"));
    }
}

impl Down {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let output = common.output();
        let cluster = common.cluster_to_change()?;
        let exists = cluster.state_if_any()?.is_some();
        if self.wipe && exists && !self.yes {
            confirm(&format!("Remove all data in {}?", cluster.data_directory().display()))?;
        }
        let progress = output.start_spinner("stopping the servers");
        let stopped = cluster.down().await?;
        progress.finish_and_clear();
        report_killed(&stopped, &output);
        if self.wipe {
            cluster.wipe().await?;
        }
        let names = |ids: &[_]| ids.iter().map(ToString::to_string).collect::<Vec<_>>();
        let document = json!({
            "stopped": names(&stopped.servers),
            "killed": names(&stopped.killed),
            "wiped": self.wipe && exists,
        });
        Ok(output.print_json_or_message(&document, || {
            let data = cluster.data_directory().display();
            let servers = plain_count_with_noun(stopped.servers.len(), "server");
            match (exists, self.wipe) {
                (false, _) => format!("there is no cluster in {data}"),
                (true, false) => format!("stopped {servers}"),
                (true, true) => {
                    format!("stopped {servers} and removed {data}")
                }
            }
        })?)
    }
}

pub(crate) fn validate_set_flag(key: &str, value: &str) -> Result<()> {
    validate_setting(key, value).map_err(|why| UsageError::new(format!("--set: {why}")).into())
}

/// Validates a server setting. The error includes a suggestion.
pub(crate) fn validate_setting(key: &str, value: &str) -> Result<(), String> {
    if config::providers::is_provider_key(key) {
        return Ok(());
    }
    let Some(known) = config::known_key(key) else {
        let hint = match config::nearest_key_name(key, config::server_keys()) {
            Some(nearest) => format!("did you mean {nearest}?"),
            None => "`janus config explain` lists all keys".to_owned(),
        };
        return Err(format!("unknown key '{key}'; {hint}"));
    };
    // Skip validation if the value has a config provider variable (`${...}`), because its final
    // value is not known yet.
    if value.contains("${") {
        return Ok(());
    }
    known.validate(value).map_err(|why| format!("{why}; {}", known.suggestion(value)))
}

fn parse_port(text: &str) -> Result<u16, String> {
    match text.parse() {
        Ok(port @ (0 | 1024..=BASE_MAX)) => Ok(port),
        _ => Err(format!("expected a port from 1024 to {BASE_MAX}, or 0 for any free port")),
    }
}

/// Handlers for SIGINT, SIGTERM and SIGHUP.
pub(crate) struct ShutdownSignals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
    /// The SIGHUP handler. `None` under `nohup`, so that the process outlives its terminal.
    hangup: Option<tokio::signal::unix::Signal>,
    has_arrived: Arc<AtomicBool>,
}

impl ShutdownSignals {
    pub(crate) fn new() -> Result<Self> {
        let has_arrived = Arc::<AtomicBool>::default();
        let hangup = (!ignores_hangup()).then(|| signal(SignalKind::hangup()));
        for number in [SIGINT, SIGTERM].into_iter().chain(hangup.is_some().then_some(SIGHUP)) {
            signal_hook::flag::register(number, has_arrived.clone())
                .context("listen for signals")?;
        }
        Ok(Self {
            has_arrived,
            interrupt: signal(SignalKind::interrupt()).context("listen for Ctrl-C")?,
            terminate: signal(SignalKind::terminate()).context("listen for SIGTERM")?,
            hangup: hangup.transpose().context("listen for SIGHUP")?,
        })
    }

    /// Whether SIGINT, SIGTERM or SIGHUP was received. The signal handler sets this before
    /// [`Self::next`] returns.
    pub(crate) fn has_arrived(&self) -> bool {
        self.has_arrived.load(Ordering::SeqCst)
    }

    /// Waits for SIGINT, SIGTERM or SIGHUP.
    pub(crate) async fn next(&mut self) {
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = hangup => {}
        }
    }
}

/// Whether this process was started with SIGHUP ignored, as by `nohup`.
fn ignores_hangup() -> bool {
    procinfo::stat(procinfo::own_pid()).is_some_and(|stat| stat.ignores_sighup)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_keys_and_invalid_values_are_rejected() {
        assert!(validate_set_flag("log.segment.bytes", "1048576").is_ok());
        let error = validate_set_flag("log.segment.byte", "1").unwrap_err().to_string();
        assert!(error.contains("log.segment.bytes"), "{error}");
        assert!(validate_set_flag("log.segment.bytes", "many").is_err());
    }

    #[test]
    fn ports_leave_room_for_the_other_listeners() {
        assert_eq!(parse_port("0"), Ok(0));
        assert_eq!(parse_port("9092"), Ok(9092));
        assert!(parse_port("80").is_err());
        assert!(parse_port("65000").is_err());
    }
}
