//! Runs the active controller whenever this process is elected.
//!
//! The driver waits until the metadata store reports that this controller is elected. It then loads
//! the metadata image and passes it to a `ActiveControllerTerm`, the event loop that serves until the controller
//! epoch ends. Each `ActiveControllerTerm` starts from the store's contents.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use recorder::{BrokerFailure, Event, MetadataPosition, ResignationCause, record};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use metadata::control::{RegisterBroker, check_disruption};
use metadata::features::{Build, Levels};
use metadata::identity::{ConflictKind, StoreConflict, digest};
use metadata::switch::FIRST_GENERATION;
use metadata::{
    Broker, BrokerId, ClusterImage, Command, CommandResult, CommitError, Controller,
    ControllerEpoch, ControllerSettings, Leadership, Listener, MetadataStore, Offset, Record,
    TermStart, Uuid, decide,
};

use crate::access::AccessOptions;
use crate::batch::CommandRequest;
use crate::broker_ports::BrokerProbeTargets;
use crate::features::FeatureBootstrap;
use crate::handover::TransferCause;
use crate::healing::HealingState;
use crate::heartbeat::BrokerHeartbeatManager;
use crate::identity::StoreConsistencyGuard;
use crate::metrics::Metrics;
use crate::switch::SwitchProgress;
use crate::term::{ActiveControllerTerm, StepDownReason};
use crate::watch::{BrokerStreams, CommittedImage, MetadataPublisher};

/// The backoff before reloading a store that was unavailable.
const RELOAD_DELAY: Duration = Duration::from_millis(200);
/// The initial backoff before reloading a metadata store that was rejected as outdated or otherwise
/// inconsistent. It is reloaded in case an operator has repaired it.
const RECHECK_BACKOFF: Duration = Duration::from_millis(500);
const RECHECK_BACKOFF_MAX: Duration = Duration::from_secs(4);

/// The driver's configuration, fixed at startup.
#[derive(Debug)]
pub struct Options {
    pub cluster_id: String,
    /// The registration of this controller.
    pub me: Controller,
    pub build: Build,
    /// Upper bounds for the feature levels of a new cluster (`janus format --feature`).
    pub pinned_features: Levels,
    pub defaults: ControllerSettings,
    pub access: AccessOptions,
    /// Whether to probe a broker whose metadata stream has closed, and fence it if its port refuses
    /// connections (`janus.fence.on.process.death`).
    pub fence_on_process_death: bool,
    /// Whether a newly active controller probes the ports of brokers that do not connect to it, to
    /// detect those that have exited (`janus.probe.brokers.on.takeover`).
    pub probe_on_takeover: bool,
    /// Whether moves are planned on the event loop's thread. A simulation is deterministic only then.
    pub plans_inline: bool,
    /// The settings of automatic preferred leader elections, or `None` if
    /// `auto.leader.rebalance.enable` is false.
    pub balance: Option<LeaderBalanceOptions>,
    /// How often to retry elections for leaderless partitions
    /// (`unclean.leader.election.interval.ms`).
    pub leaderless_interval: Duration,
    /// The name of the broker listener whose port is probed to detect a dead broker
    /// (`inter.broker.listener.name`). If a broker has no such listener, all its ports are probed.
    pub inter_broker_listener: String,
    /// Overrides for the brokers' advertised addresses (`janus.peer.address.map`).
    pub addresses: BTreeMap<BrokerId, String>,
}

/// The settings of periodic preferred leader elections.
#[derive(Clone, Copy, Debug)]
pub struct LeaderBalanceOptions {
    /// The time between imbalance checks (`leader.imbalance.check.interval.seconds`).
    pub interval: Duration,
    /// The imbalance that triggers elections (`leader.imbalance.per.broker.percentage`).
    pub imbalance_percentage: i32,
}

/// The store holds another cluster's metadata.
#[derive(Debug, thiserror::Error)]
#[error(
    "the metadata store belongs to cluster {found}, this controller was formatted for {expected}"
)]
pub struct ClusterIdMismatch {
    found: String,
    expected: String,
}

/// The task that runs the active controller whenever this process is elected.
pub struct ActiveControllerDriver {
    pub options: Options,
    pub bootstrap: FeatureBootstrap,
    pub store: Arc<dyn MetadataStore>,
    pub requests: mpsc::Receiver<CommandRequest>,
    /// Requests triggered by broker heartbeats, which are processed before all others.
    pub urgent: mpsc::Receiver<CommandRequest>,
    /// The brokers that count as alive, based on heartbeats and, in ZooKeeper mode, ephemeral
    /// znodes.
    pub live: watch::Receiver<BTreeSet<BrokerId>>,
    pub heartbeats: Arc<BrokerHeartbeatManager>,
    pub healing: Arc<HealingState>,
    pub connections: BrokerStreams,
    pub publication: Arc<MetadataPublisher>,
    pub store_guard: Arc<StoreConsistencyGuard>,
    pub ports: Arc<BrokerProbeTargets>,
    pub metrics: Arc<Metrics>,
    /// The progress of a switch between ZooKeeper mode and raft mode.
    pub switch: Arc<SwitchProgress>,
    pub transfer: TransferCause,
}

impl ActiveControllerDriver {
    /// Acts as the active controller each time this controller is elected. Returns when the
    /// metadata store or all request senders are dropped. Cancellation safe.
    pub async fn run(mut self) -> anyhow::Result<()> {
        let mut leadership = self.store.leadership();
        let (mut fenced, mut served) = (None, None);
        while let Some(epoch) = self.wait_until_elected(&mut leadership, fenced).await {
            info!("Elected as the active controller in epoch {epoch}");
            record(match served.replace(epoch) == Some(epoch) {
                true => Event::ServingAgain { epoch: epoch.into() },
                false => Event::Elected { epoch: epoch.into() },
            });
            self.metrics.elections.increment();
            let ended = self.lead_when_store_is_consistent(epoch, &mut leadership).await;
            let cause = resignation_cause(&ended, epoch, *leadership.borrow(), self.transfer.get());
            record(Event::Resigned { epoch: epoch.into(), cause });
            match ended {
                StepDownReason::Left(mode) => {
                    info!("Resigned: the cluster switched to {} mode", mode.serves.mode());
                    fenced = Some(epoch);
                }
                StepDownReason::Lost | StepDownReason::Rejected(_) | StepDownReason::Reload => {
                    info!("Resigned: lost leadership of epoch {epoch}")
                }
                StepDownReason::Store(error @ CommitError::Fenced { .. }) => {
                    info!("Resigned: {error}");
                    fenced = Some(epoch);
                }
                StepDownReason::Store(
                    error @ (CommitError::Unavailable(_) | CommitError::Refused(_)),
                ) => {
                    warn!(
                        "Stopped serving in epoch {epoch} until the metadata store is available: {error}"
                    );
                    sleep(RELOAD_DELAY).await;
                }
                StepDownReason::Fatal(error) => return Err(error),
                StepDownReason::Shutdown => break,
            }
        }
        Ok(())
    }

    /// Waits until this controller is elected in an epoch other than `fenced`, in which it can no
    /// longer write. Requests that arrive meanwhile are dropped, which signals to their senders
    /// that this controller is not active.
    async fn wait_until_elected(
        &mut self,
        leadership: &mut watch::Receiver<Leadership>,
        fenced: Option<ControllerEpoch>,
    ) -> Option<ControllerEpoch> {
        let (mut followed, mut recorded) = (None, None);
        loop {
            let Leadership { epoch, leader } = *leadership.borrow_and_update();
            if let Some(gone) = followed.filter(|_| leader != followed) {
                record(Event::ControllerLost { controller: gone });
            }
            followed = leader;
            let other = leader.filter(|it| *it != self.options.me.id).map(|it| (it, epoch));
            if let Some((controller, _)) = other.filter(|_| other != recorded) {
                record(Event::ControllerFollowed { controller, epoch: epoch.into() });
            }
            recorded = other;
            if leader == Some(self.options.me.id) && Some(epoch) != fenced {
                while self.requests.try_recv().is_ok() || self.urgent.try_recv().is_ok() {}
                return Some(epoch);
            }
            tokio::select! {
                changed = leadership.changed() => changed.ok()?,
                request = self.requests.recv() => drop(request?),
                Some(request) = self.urgent.recv() => drop(request),
            }
        }
    }

    /// Acts as the active controller in `epoch`. If the metadata store is inconsistent with
    /// metadata that servers have seen before, this controller keeps the leadership but serves no
    /// requests. Resigning could elect a controller that has not detected the inconsistency.
    async fn lead_when_store_is_consistent(
        &mut self,
        epoch: ControllerEpoch,
        leadership: &mut watch::Receiver<Leadership>,
    ) -> StepDownReason {
        let mut backoff = RECHECK_BACKOFF;
        loop {
            let ended = self.load_and_run_term(epoch, leadership).await;
            if self.publication.current().is_some() {
                backoff = RECHECK_BACKOFF;
            }
            if !matches!(ended, StepDownReason::Rejected(_)) {
                self.store_guard.advance_checkpoint();
            }
            self.publication.end_streams();
            let conflict = match &ended {
                StepDownReason::Rejected(conflict) => conflict,
                StepDownReason::Reload => continue,
                _ => return ended,
            };
            // Report that the metadata store is inconsistent only if a retry finds it so again. The
            // first failed check may only mean that this controller has just lost its leadership.
            if backoff > RECHECK_BACKOFF {
                self.store_guard.report_rejected_store(conflict);
            }
            match timeout(backoff, leadership.changed()).await {
                Ok(Ok(())) => return ended,
                Ok(Err(_)) => return StepDownReason::Shutdown,
                Err(_) => backoff = (backoff * 2).min(RECHECK_BACKOFF_MAX),
            }
        }
    }

    /// Loads the metadata for `epoch`. After a migration from KRaft or a restore, first imports the
    /// prepared metadata into the empty store. Otherwise the store would be rejected for being
    /// empty although the brokers have logs.
    async fn load_or_import_metadata(
        &self,
        epoch: ControllerEpoch,
    ) -> Result<(Offset, ClusterImage), CommitError> {
        let (offset, image) = self.store.load().await?;
        if image.cluster_id.is_some() || epoch.generation != FIRST_GENERATION {
            return Ok((offset, image));
        }
        match &self.bootstrap {
            FeatureBootstrap { restored: Some(restored), .. }
                if !self.store_guard.has_seen_metadata() =>
            {
                crate::restore::import(restored, &*self.store, epoch).await?;
            }
            FeatureBootstrap { peers: Some(peers), adopted: Some(adopted), .. } => {
                crate::adoption::import(adopted, peers, epoch).await?;
            }
            _ => return Ok((offset, image)),
        }
        self.store.load().await
    }

    async fn load_and_run_term(
        &mut self,
        epoch: ControllerEpoch,
        leadership: &mut watch::Receiver<Leadership>,
    ) -> StepDownReason {
        let started = Instant::now();
        let loaded = tokio::select! {
            loaded = self.load_or_import_metadata(epoch) => loaded,
            changed = leadership.changed() => {
                leadership.mark_changed();
                return changed.map_or(StepDownReason::Shutdown, |()| StepDownReason::Lost);
            }
        };
        if let Some(conflict) = self.store.conflict() {
            return StepDownReason::Rejected(conflict);
        }
        let (offset, image) = match loaded {
            Ok((offset, image)) => (offset, Arc::new(image)),
            Err(CommitError::Fenced { current, .. }) if current < epoch => {
                return StepDownReason::Rejected(missing_generation_conflict(epoch));
            }
            Err(error) => return error.into(),
        };
        if let Some(found) = image.cluster_id.as_ref().filter(|it| ***it != self.options.cluster_id)
        {
            let expected = self.options.cluster_id.clone();
            return StepDownReason::Fatal(
                ClusterIdMismatch { found: found.to_string(), expected }.into(),
            );
        }
        if let Some(restored) = &self.bootstrap.restored
            && !self.store_guard.has_seen_metadata()
            && let Err(conflict) = crate::restore::check_store(restored, &image)
        {
            return StepDownReason::Rejected(conflict);
        }
        let start = TermStart { epoch, nonce: Uuid::new_v4(), offset, fingerprint: digest(&image) };
        let loaded = CommittedImage { epoch, offset, image: image.clone() };
        if let Err(conflict) = self.store_guard.check_loaded_store(&loaded, start) {
            return StepDownReason::Rejected(conflict);
        }
        for (offset, image) in self.store.recent_images() {
            self.publication.cache_image(CommittedImage { epoch, offset, image: Arc::new(image) });
        }
        info!(
            "Loaded {} topics, {} partitions and {} brokers at offset {offset} in {} ms",
            image.topics.len(),
            image.partitions.len(),
            image.brokers.len(),
            started.elapsed().as_millis()
        );
        let position = MetadataPosition { epoch: epoch.into(), offset };
        record(Event::Loaded { position, partitions: image.partitions.len() });
        if image.needs_migration() {
            return self.await_migration(loaded, start, leadership).await;
        }
        let Options { build, pinned_features, .. } = &self.options;
        let features = match image.cluster_id {
            None => Some(self.bootstrap.initial_levels_command(build, pinned_features).await),
            Some(_) => None,
        };
        ActiveControllerTerm::begin(self, loaded, start, features).run(leadership).await
    }
}

/// Why the controller stopped serving in `epoch`, given the leadership that it sees `now`.
fn resignation_cause(
    ended: &StepDownReason,
    epoch: ControllerEpoch,
    now: Leadership,
    transfer: Option<ResignationCause>,
) -> ResignationCause {
    match ended {
        StepDownReason::Lost if let Some(cause) = transfer => cause,
        StepDownReason::Left(_) => ResignationCause::ModeSwitch,
        StepDownReason::Lost if now == (Leadership { epoch, leader: None }) => {
            ResignationCause::StoreUnavailable
        }
        StepDownReason::Lost | StepDownReason::Store(CommitError::Fenced { .. }) => {
            ResignationCause::Deposed
        }
        StepDownReason::Store(_) | StepDownReason::Reload => ResignationCause::StoreUnavailable,
        StepDownReason::Fatal(_) | StepDownReason::Rejected(_) => ResignationCause::StoreRejected,
        StepDownReason::Shutdown => ResignationCause::Shutdown,
    }
}

impl ActiveControllerDriver {
    /// Evaluates `command` against `image`. Returns records to commit before the command, and the
    /// command's result. The extra records fence the previous incarnation when a restarted broker
    /// registers.
    pub(crate) fn decide(
        &self,
        image: &ClusterImage,
        command: &Command,
    ) -> (Vec<Record>, CommandResult) {
        let defaults = &self.options.defaults;
        let mut before = Vec::new();
        let mut seen = image.clone();
        if let Command::RegisterBroker(registration) = command
            && let Some(old) = image.brokers.get(&registration.id)
            && self.is_previous_incarnation_dead(old, registration)
        {
            let (id, epoch) = (old.id, old.epoch);
            info!("Fencing broker {id} of epoch {epoch}: it was restarted");
            record(Event::BrokerFailed {
                broker: id,
                cause: BrokerFailure::Restarted,
                silent_ms: None,
            });
            match decide(defaults, image, &Command::FenceBroker { id, epoch }) {
                Ok(records) => before = records,
                Err(error) => warn!("Cannot fence broker {id} of epoch {epoch}: {error}"),
            }
            before.iter().for_each(|record| seen.apply(record));
        }
        let checked = check_disruption(defaults, &seen, command);
        (before, checked.and_then(|()| decide(defaults, &seen, command)))
    }

    /// Whether the registration `new` proves that the broker's previous process `old` has exited.
    /// This is so if `old` has no open metadata stream and `new` uses the same addresses.
    fn is_previous_incarnation_dead(&self, old: &Broker, new: &RegisterBroker) -> bool {
        let addresses = |listeners: &[Listener]| -> Vec<(String, u16)> {
            self.ports
                .listeners_to_probe(listeners)
                .iter()
                .map(|it| (it.host.clone(), it.port))
                .collect()
        };
        self.options.fence_on_process_death
            && !old.fenced
            && old.incarnation != new.incarnation
            && self.connections.stream_count(old.id, old.epoch).is_none_or(|streams| streams == 0)
            && addresses(&old.listeners) == addresses(&new.listeners)
    }
}

/// The error for a metadata store that is missing the metadata that a mode switch or a recovery
/// should have copied into it.
fn missing_generation_conflict(epoch: ControllerEpoch) -> StoreConflict {
    ConflictKind::Empty
        .with_detail(format!("it has no metadata of generation {}", epoch.generation))
}
