//! `janus-controller FILE [--override key=value]...`: reads the configuration, opens the store that
//! holds the metadata now, and runs one controller until it is told to stop.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Parser;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tracing::{error, info, warn};

use config::directory::{self, DirectoryError, FormattedDirectory, RemovalDetector};
use config::{Role, ServerConfig, Setting, Settings, pinned_features, setting};
use controller_core::access::AccessOptions;
use controller_core::driver::{LeaderBalanceOptions, Options};
use controller_core::identity::CheckpointFile;
use controller_core::node::ControllerNode;
use controller_core::switch::StoreMultiplexer;
use janus_controller::{ControllerStores, FatalError, advertised, non_negative_setting, raft};
use metadata::control::OlderReleaseRunning;
use metadata::features::{Build, FLOOR, JANUS_VERSION, Levels, TABLE};
use metadata::{Controller, ControllerId, ControllerSettings, StoreLocation, Uuid};
use metadata_raft::Groups;
use startup::ServerCredentials;

/// Uses jemalloc as the allocator. `docs/internals/decisions/007-jemalloc.md` explains why.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The Janus controller: manages cluster metadata and elects partition leaders.
#[derive(Parser)]
#[command(
    version = &*build_info().to_string().leak(),
    after_help = "Example:\n  janus-controller controller.properties --override node.id=101"
)]
struct Arguments {
    #[command(flatten)]
    server: startup::ServerArguments,
}

fn build_info() -> Build {
    Build::new(option_env!("JANUS_BUILD"))
}

pub(crate) fn main() -> ExitCode {
    let server = match Arguments::parse().server.load_config_and_init_process(Role::Controller) {
        Ok(server) => server,
        Err(code) => return code,
    };
    // One thread is enough, because disk I/O (log syncs and snapshots) runs on other threads.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let ended = match runtime {
        Ok(runtime) => {
            let ended = runtime.block_on(run(&server));
            // Tasks that are blocked on disk I/O or name resolution must not delay the exit.
            runtime.shutdown_background();
            ended
        }
        Err(error) => Err(anyhow!(error).context("start the runtime").into()),
    };
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(FatalError::Configuration(error)) => {
            eprintln!("{error:#}");
            ExitCode::from(2)
        }
        Err(FatalError::Runtime(error)) => {
            error!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run(server: &ServerConfig) -> Result<(), FatalError> {
    recorder::record(recorder::Event::Started);
    let settings = &server.settings;
    settings.warnings().iter().for_each(|warning| warn!("{warning}"));
    let security =
        ServerCredentials::load(Role::Controller, server).map_err(FatalError::configuration)?;
    let listener = server.listeners.listeners.first().expect("a controller has one listener");
    let addresses = settings.peer_address_overrides();
    let directory = Arc::new(open_directory(settings)?);
    recorder::enable_journal();
    if let Err(error) = recorder::open_journal(&directory.path) {
        warn!("Events will not survive a restart: {}: {error}", directory.path.display());
    }
    let pinned_features = read_pinned_features(&directory)?;

    let bind = listener.bind_address();
    let to_bind = listener.bind_addresses().with_context(|| format!("listen on {bind}"))?;
    let socket = TcpListener::bind(&*to_bind).await.with_context(|| format!("listen on {bind}"))?;
    let bound = socket.local_addr().with_context(|| format!("listen on {bind}"))?;
    let port = if listener.port == 0 { bound.port() } else { listener.advertised_port };
    let me = Controller {
        id: settings.node_id(),
        incarnation: Uuid::new_v4(),
        endpoint: config::address::format_host_port(&advertised::host(settings, listener), port),
        directory_id: directory.directory_id,
    };
    info!(
        "Starting controller {} of cluster {} in {}, version {}",
        me.id,
        directory.cluster_id,
        directory.path.display(),
        build_info()
    );
    let mut metrics_endpoints = Vec::new();
    for address in settings.get(setting!("janus.metrics.listener")) {
        let listener = TcpListener::bind(address).await;
        let listener = listener.with_context(|| format!("listen on {address}"))?;
        metrics_endpoints.push(security.metrics_endpoint(listener));
    }
    let stores = Arc::new(ControllerStores {
        settings: settings.clone(),
        directory: directory.clone(),
        me: me.clone(),
        security: security.clone(),
        addresses: addresses.clone(),
        groups: Groups::default(),
        observes_ensemble: true,
        copied_credentials: Default::default(),
    });
    let hint = stores.load_store_hint()?;
    let initial_users = stores.initial_users(&hint)?;
    let home = stores.open_store(&hint.store_to_open(), hint.generation).await?;
    if matches!(&hint.home, StoreLocation::Raft { voters, .. } if voters.iter().all(|it| it.id != me.id))
    {
        tokio::spawn(raft::warn_without_quorum(Arc::downgrade(&home), me.clone()));
    }
    let multiplexer = StoreMultiplexer::new(me.id, stores, hint, home);
    let endpoint = me.endpoint.clone();
    let mut node = build_node(
        settings,
        me,
        &directory,
        pinned_features,
        &security,
        addresses,
        metrics_endpoints,
    );
    node.options.access.initial_users = initial_users;
    let mut terminate = signal(SignalKind::terminate()).context("wait for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("wait for SIGINT")?;
    let stop = async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        recorder::record(recorder::Event::ShutdownRequested);
    };
    info!("Started controller {} on {endpoint}, listening on {bound}", settings.node_id());
    tokio::select! {
        ended = node.run_with_multiplexer(socket, multiplexer, stop) => ended.map_err(|error| {
            match error.is::<OlderReleaseRunning>() {
                true => FatalError::Configuration(error),
                false => FatalError::Runtime(error),
            }
        })?,
        error = wait_until_directory_replaced(directory.removal_detector()) => return Err(FatalError::Runtime(error.into())),
    }
    info!("Stopped controller {}", settings.node_id());
    Ok(())
}

fn build_node(
    settings: &Settings,
    me: Controller,
    directory: &FormattedDirectory,
    pinned_features: Levels,
    security: &ServerCredentials,
    addresses: BTreeMap<ControllerId, String>,
    metrics_endpoints: Vec<telemetry::MetricsListener>,
) -> ControllerNode {
    let balance =
        settings.get(setting!("auto.leader.rebalance.enable")).then(|| LeaderBalanceOptions {
            interval: seconds(settings, setting!("leader.imbalance.check.interval.seconds")),
            imbalance_percentage: settings.get(setting!("leader.imbalance.per.broker.percentage")),
        });
    let options = Options {
        cluster_id: directory.cluster_id.to_string(),
        me,
        build: build_info(),
        pinned_features,
        defaults: ControllerSettings::new(settings),
        access: AccessOptions::new(settings),
        fence_on_process_death: settings.get(setting!("janus.fence.on.process.death")),
        probe_on_takeover: settings.get(setting!("janus.probe.brokers.on.takeover")),
        plans_inline: false,
        balance,
        leaderless_interval: milliseconds(
            settings,
            setting!("unclean.leader.election.interval.ms"),
        ),
        inter_broker_listener: settings
            .get(setting!("inter.broker.listener.name"))
            .unwrap_or_default()
            .to_uppercase(),
        addresses,
    };
    ControllerNode {
        options,
        heartbeat_interval: milliseconds(
            settings,
            setting!("broker.heartbeat.interval.ms").widen_to_i64(),
        ),
        session_timeout: milliseconds(
            settings,
            setting!("broker.session.timeout.ms").widen_to_i64(),
        ),
        secret: security.secret.clone(),
        tls: security.controllers.clone(),
        metrics_endpoints,
        condition_monitor: security.condition_monitor(),
        checkpoint: Some(CheckpointFile::new(&directory.path)),
    }
}

fn open_directory(settings: &Settings) -> Result<FormattedDirectory, FatalError> {
    directory::lock_and_open(&settings.metadata_log_dir(), settings.node_id(), None).map_err(
        |error| match error {
            DirectoryError::Unreadable { .. } | DirectoryError::Inaccessible { .. } => {
                FatalError::Runtime(error.into())
            }
            _ if error.may_be_unmounted() => FatalError::Runtime(error.into()),
            _ => FatalError::configuration(error),
        },
    )
}

/// Waits until the controller's data directory has been removed or replaced on disk.
async fn wait_until_directory_replaced(marker: RemovalDetector) -> DirectoryError {
    loop {
        tokio::time::sleep(RemovalDetector::CHECK_INTERVAL).await;
        let marker = marker.clone();
        if let Ok(Err(error)) =
            tokio::task::spawn_blocking(move || marker.check_not_replaced()).await
        {
            return error;
        }
    }
}

fn read_pinned_features(directory: &FormattedDirectory) -> Result<Levels, FatalError> {
    let mut pinned = pinned_features::read(&directory.path).map_err(FatalError::configuration)?;
    // The file stays after the bootstrap, so an earlier release may have written it.
    pinned.entry(JANUS_VERSION.into()).and_modify(|level| *level = FLOOR.max(*level));
    let file = || directory.path.join(pinned_features::FILE).display().to_string();
    TABLE.check_pinned(&pinned).with_context(file).map_err(FatalError::Configuration)?;
    Ok(pinned)
}

fn milliseconds(settings: &Settings, key: Setting<i64>) -> Duration {
    Duration::from_millis(non_negative_setting(settings, key))
}

fn seconds(settings: &Settings, key: Setting<i64>) -> Duration {
    Duration::from_secs(non_negative_setting(settings, key))
}
