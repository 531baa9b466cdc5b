//! The broker lifecycle: open the log directories, register, recover, serve, and shut down.

mod applier;
mod assembly;
mod changes;
mod config_warnings;
mod coordinators;
mod disks;
mod message_format;
mod ports;
mod ready;
mod reporter;
mod storage;
mod usage;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bucket::{Bucket, OpenError};
use config::directory::DirectoryError;
use config::{Role, ServerConfig, Settings, setting};
use metadata::features::Build;
use partition_log::Host;
use startup::ServerCredentials;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

use self::applier::MetadataApplier;
use self::assembly::{BrokerComponents, assemble};
use self::ports::BoundPorts;
use self::storage::Storage;
use crate::blocking::{self, DedicatedThread};
use crate::broker::Broker;
use crate::control::{RequestedState, SessionError};
use crate::observer::BrokerMonitoring;
use crate::{condition_source, server};

/// How long a stopping broker waits for its leaderships to be moved away.
const CONTROLLED_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a broker with a failed log directory waits to be fenced.
const FENCE_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a broker failed to start or to shut down cleanly.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The configuration is invalid and must be changed.
    #[error("{0}")]
    Configuration(String),
    #[error("{0}")]
    Failed(String),
    /// A log directory has failed. `offline` lists all failed directories, so that a restarted
    /// broker can run without them.
    #[error("{reason}")]
    DirectoryFailed { offline: Vec<PathBuf>, reason: String },
}

/// What a broker takes from its surroundings besides files and sockets. A simulation has its own.
#[derive(Clone, Copy)]
pub struct Environment {
    /// The clock and the disk statistics.
    pub host: Host,
    pub open_bucket: OpenBucket,
}

/// Returns the bucket that the settings name, if any.
pub type OpenBucket = fn(&Settings) -> Result<Option<Arc<dyn Bucket>>, OpenError>;

impl Environment {
    pub const REAL: Self = Self { host: Host::REAL, open_bucket: bucket::open };
}

fn config_error(error: impl std::fmt::Display) -> RunError {
    RunError::Configuration(error.to_string())
}

fn fatal_error(error: impl std::fmt::Display) -> RunError {
    RunError::Failed(error.to_string())
}

/// Runs the broker until `stop` resolves. `offline` lists log directories that have failed and must
/// not be used.
pub async fn run(
    config: ServerConfig,
    build: Build,
    offline: Vec<PathBuf>,
    environment: Environment,
    stop: impl Future<Output = ()>,
) -> Result<(), RunError> {
    recorder::record(recorder::Event::Started);
    tracing::info!("starting broker {}, version {build}", config.settings.node_id());
    config.settings.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
    let security = ServerCredentials::load(Role::Broker, &config).map_err(config_error)?;
    let ServerConfig { settings, listeners, .. } = config;
    let mut storage = Storage::open(&settings, offline, environment.host)?;
    if let Some(directory) = storage.locks.first().map(|it| &it.path)
        && let Err(error) = recorder::open_journal(directory)
    {
        tracing::warn!("events will not survive a restart: {}: {error}", directory.display());
    }
    let ports = BoundPorts::bind(&settings, &listeners).await?;
    let assembly = assemble(
        settings,
        build,
        &listeners,
        &security,
        ports.advertised,
        &mut storage,
        environment,
    )?;
    let BrokerComponents { broker, session, updates, leaderships, .. } = assembly;

    tokio::spawn(reporter::serve_metadata_copy_requests(
        broker.clone(),
        assembly.checkpoint.clone(),
        session.options.offers.subscribe(),
    ));
    let fencing = Arc::new(usage::FencingObserver::new());
    tokio::spawn(usage::serve_disk_usage_requests(
        broker.clone(),
        session.options.clone(),
        fencing.clone(),
    ));
    tokio::spawn(reporter::report_log_ends(broker.clone(), assembly.checkpoint.clone()));
    // Heartbeats and leases get their own thread, so they continue while others wait for a disk.
    let membership = DedicatedThread::new("membership")
        .map_err(|error| fatal_error(format!("start the membership thread: {error}")))?;
    let session = membership.spawn(session.run());
    // The applier blocks on the disk to open, create and remove logs. It gets its own thread, so
    // that it does not stall client requests.
    blocking::spawn_on_own_thread(
        "metadata",
        MetadataApplier {
            broker: broker.clone(),
            fencing,
            checkpoint: assembly.checkpoint.clone(),
        }
        .run(updates),
    )
    .map_err(|error| fatal_error(format!("start the metadata thread: {error}")))?;
    tokio::spawn(coordinators::forward_leadership_changes(broker.clone(), leaderships));
    tokio::spawn(broker.share.remind_leaders());
    tokio::spawn(assembly.isr_changes.run());
    tokio::spawn(assembly.copy_sizes.run());
    tokio::spawn(crate::peer::keep_prefetching_addresses(
        assembly.peer,
        broker.membership.images.clone(),
    ));
    // Keep these tasks in a `JoinSet`, so that they are aborted before the log directories are
    // unlocked, however this function returns.
    let mut log_tasks = JoinSet::new();
    log_tasks.spawn(assembly.maintenance.run());
    log_tasks.spawn(assembly.retention.run());
    log_tasks.spawn(assembly.cleaner.run());
    log_tasks.spawn(assembly.repairer.run());
    log_tasks.spawn(assembly.scrubber.run());
    log_tasks.spawn(assembly.stalls.run());
    broker.tiers.spawn_tasks(&mut log_tasks);
    log_tasks.spawn(condition_source::check_periodically(broker.clone()));
    tokio::spawn(assembly.checkpoint.clone().run(broker.membership.images.clone()));
    tokio::spawn(disks::stop_checkpoints_in_failed_dirs(
        broker.replicas.clone(),
        assembly.checkpoint.clone(),
    ));
    let observer = Arc::new(BrokerMonitoring::new(broker.clone()));
    for listener in ports.metrics {
        tokio::spawn(telemetry::serve(security.metrics_endpoint(listener), observer.clone()));
    }
    tokio::spawn(server::serve(ports.listeners, broker.clone()));
    tokio::spawn(ready::log_when_unfenced(broker.clone()));

    tokio::select! {
        () = stop => {}
        ended = session => return Err(match ended {
            Ok(Err(SessionError::ForeignCluster(reason))) => {
                storage::wrong_cluster_error(&storage.locks, &reason)
            }
            Ok(Err(error)) => {
                tracing::error!("{error}");
                config_error(error)
            }
            Ok(Ok(())) => match broker.access.violation() {
                Some(violation) => config_error(violation),
                None => fatal_error("the metadata thread exited"),
            },
            Err(error) => fatal_error(format!("the controller session failed: {error}")),
        }),
        // Skip the clean shutdown, so that the next start recovers the logs.
        (path, error) = broker.replicas.logs().health().wait_for_fatal_failure() => {
            let reason = format!("{error}; repair the disk and restart this broker");
            return Err(handle_disk_failure(&broker, Some(&path), reason).await);
        }
        error = storage.watch_for_replaced_directory(broker.replicas.logs().health().clone()) => {
            let path = match &error {
                DirectoryError::Replaced { path } => Some(path.as_path()),
                _ => None,
            };
            return Err(handle_disk_failure(&broker, path, error.to_string()).await);
        }
    }
    controlled_shutdown(&broker).await;
    log_tasks.abort_all();
    assembly.checkpoint.flush(&broker.membership.images).await;
    close_logs_and_release_znodes(&broker).await?;
    drop((membership, storage));
    tracing::info!("stopped");
    Ok(())
}

/// Returns the error for a disk failure at `path`. If one of several log directories has failed, it
/// first waits for this broker to be fenced.
async fn handle_disk_failure(broker: &Broker, path: Option<&Path>, reason: String) -> RunError {
    let directories = broker.replicas.logs().directories();
    let health = directories.health();
    let has_other = |at: &usize| directories.healthy().any(|(other, _)| other != *at);
    let Some(at) = path.and_then(|it| health.directory_containing(it)).filter(has_other) else {
        return RunError::Failed(reason);
    };
    let mut offline = directories.offline();
    offline.extend((!health.has_failed(at)).then(|| directories[at].path.clone()));
    // Make the controller fence this broker before it restarts. Otherwise the controller would miss
    // the quick restart, and reject the new registration until the old broker session expired.
    health.request_process_exit(&directories[at].path, &reason);
    let mut images = broker.membership.images.changes();
    let is_fenced = || broker.image().brokers.get(&broker.options.id).is_none_or(|it| it.fenced);
    let fenced = async { while !is_fenced() && images.changed().await.is_ok() {} };
    tokio::time::timeout(FENCE_TIMEOUT, fenced).await.ok();
    RunError::DirectoryFailed { offline, reason }
}

/// Performs a controlled shutdown: waits up to [`CONTROLLED_SHUTDOWN_TIMEOUT`] for the controller
/// to move leaderships away.
async fn controlled_shutdown(broker: &Broker) {
    let has_no_controller = broker.membership.rejection.reply().is_some()
        || broker.membership.current_broker_epoch() < 0;
    if has_no_controller || !broker.settings.get(setting!("controlled.shutdown.enable")) {
        return;
    }
    tracing::info!("controlled shutdown");
    recorder::record(recorder::Event::ShutdownRequested);
    broker.membership.intent.send_replace(RequestedState::ShutDown);
    let mut granted = broker.membership.may_shutdown.clone();
    if tokio::time::timeout(CONTROLLED_SHUTDOWN_TIMEOUT, granted.wait_for(|it| *it)).await.is_err()
    {
        tracing::warn!(
            "controlled shutdown timed out after {} s; stopping anyway",
            CONTROLLED_SHUTDOWN_TIMEOUT.as_secs()
        );
    }
}

/// Closes all logs, and writes the clean shutdown markers.
async fn close_logs_and_release_znodes(broker: &Broker) -> Result<(), RunError> {
    let (replicas, epoch) = (broker.replicas.clone(), broker.membership.current_broker_epoch());
    blocking::run(move || replicas.close(epoch)).await.map_err(fatal_error)?;
    broker.membership.znodes.release().await;
    Ok(())
}

/// Returns a future that resolves on SIGTERM or SIGINT. After this call, these signals do not
/// terminate the process by default. Must be called inside a tokio runtime.
pub fn stop_signal() -> Result<impl Future<Output = ()>, RunError> {
    let mut terminate = signal(SignalKind::terminate()).map_err(fatal_error)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(fatal_error)?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}
