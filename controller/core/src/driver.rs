//! When this controller leads, and with which rules.
//!
//! The driver waits until its store says that this controller is elected, loads the image, and hands
//! it to a `Term`, which serves until the epoch is over. Nothing survives a term but the store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use telemetry::events::{self, Milestone};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use metadata::control::RegisterBroker;
use metadata::features::{Build, Levels};
use metadata::identity::{Conflict, ConflictKind, digest};
use metadata::{
    Broker, BrokerId, ClusterImage, Command, CommitError, Controller, ControllerEpoch, Defaults,
    Leadership, Listener, MetadataStore, Outcome, Record, TermStart, Uuid, decide,
};

use crate::access::AccessOptions;
use crate::batch::Request;
use crate::broker_ports::BrokerPorts;
use crate::features::Bootstrap;
use crate::heartbeat::Heartbeats;
use crate::identity::StoreGuard;
use crate::metrics::Metrics;
use crate::switch::Progress;
use crate::term::{StepDown, Term};
use crate::watch::{Connections, Publication, Snapshot};

/// Rest before a store that was unavailable is loaded again.
const RELOAD_DELAY: Duration = Duration::from_millis(200);
/// A rejected store is loaded again after this time, and then less often: it may have been repaired.
const RECHECK_BACKOFF: Duration = Duration::from_millis(500);
const RECHECK_BACKOFF_MAX: Duration = Duration::from_secs(4);

/// What the driver is told once, at its start.
#[derive(Debug)]
pub struct Options {
    pub cluster_id: String,
    /// This process, as it registers.
    pub me: Controller,
    pub build: Build,
    /// Upper bounds for the feature levels of a new cluster (`janus format --feature`).
    pub pinned_features: Levels,
    pub defaults: Defaults,
    pub access: AccessOptions,
    /// Probe a broker whose stream broke, and fence it if its port refuses
    /// (`janus.fence.on.process.death`).
    pub fence_on_process_death: bool,
    /// Probe brokers that do not connect to a new controller (`janus.probe.brokers.on.takeover`).
    pub probe_on_takeover: bool,
    /// `None`: leaderships stay where they are (`auto.leader.rebalance.enable`).
    pub balance: Option<Balance>,
    /// How often to look for partitions that have found no leader yet
    /// (`unclean.leader.election.interval.ms`).
    pub leaderless_interval: Duration,
    /// Which listener of a broker is probed; all of them where none has this name
    /// (`inter.broker.listener.name`).
    pub inter_broker_listener: String,
    /// Where to reach brokers instead of where they say (`janus.peer.address.map`).
    pub addresses: BTreeMap<BrokerId, String>,
}

/// Preferred leader elections from time to time.
#[derive(Clone, Copy, Debug)]
pub struct Balance {
    /// `leader.imbalance.check.interval.seconds`
    pub interval: Duration,
    /// `leader.imbalance.per.broker.percentage`
    pub imbalance_percentage: i32,
}

/// The store holds another cluster's metadata.
#[derive(Debug, thiserror::Error)]
#[error(
    "the metadata store belongs to cluster {found}, this controller was formatted for {expected}"
)]
pub struct ForeignStore {
    found: String,
    expected: String,
}

/// The task that leads whenever this controller is elected.
pub struct Driver {
    pub options: Options,
    pub bootstrap: Bootstrap,
    pub store: Arc<dyn MetadataStore>,
    pub requests: mpsc::Receiver<Request>,
    /// What heartbeats wait for. It is decided before all other requests.
    pub urgent: mpsc::Receiver<Request>,
    /// The brokers that count as alive, whatever proves it.
    pub live: watch::Receiver<BTreeSet<BrokerId>>,
    pub heartbeats: Arc<Heartbeats>,
    pub connections: Connections,
    pub publication: Arc<Publication>,
    pub store_guard: Arc<StoreGuard>,
    pub ports: Arc<BrokerPorts>,
    pub metrics: Arc<Metrics>,
    /// How far the switch to another store is.
    pub switch: Arc<Progress>,
}

impl Driver {
    /// Leads in every epoch in which this controller is elected. Ends when the store or everybody
    /// who could send requests is gone. It is safe to drop it at any time.
    pub async fn run(mut self) -> Result<(), ForeignStore> {
        let mut leadership = self.store.leadership();
        let mut fenced = None;
        while let Some(epoch) = self.elected(&mut leadership, fenced).await {
            info!("Elected as the active controller in epoch {epoch}");
            events::note(Milestone::Elected, format_args!("epoch {epoch}"));
            self.metrics.elections.increment();
            let ended = self.lead_when_admitted(epoch, &mut leadership).await;
            match ended {
                StepDown::Left(mode) => {
                    info!("Resigned: the cluster switched to {} mode", mode.serves.mode());
                    fenced = Some(epoch);
                }
                StepDown::Lost | StepDown::Rejected(_) => {
                    info!("Resigned: lost leadership of epoch {epoch}")
                }
                StepDown::Store(error @ CommitError::Fenced { .. }) => {
                    info!("Resigned: {error}");
                    fenced = Some(epoch);
                }
                StepDown::Store(
                    error @ (CommitError::Unavailable(_) | CommitError::Refused(_)),
                ) => {
                    warn!(
                        "Stopped serving in epoch {epoch} until the metadata store is available: {error}"
                    );
                    sleep(RELOAD_DELAY).await;
                }
                StepDown::Foreign(error) => return Err(error),
                StepDown::Shutdown => break,
            }
        }
        Ok(())
    }

    /// Waits until this controller leads, in another epoch than the one it was fenced in. Requests
    /// that still arrive are dropped, which answers them.
    async fn elected(
        &mut self,
        leadership: &mut watch::Receiver<Leadership>,
        fenced: Option<ControllerEpoch>,
    ) -> Option<ControllerEpoch> {
        let mut followed = None;
        loop {
            let Leadership { epoch, leader } = *leadership.borrow_and_update();
            if let Some(gone) = followed.filter(|_| leader != followed) {
                events::note(Milestone::Suspected, format_args!("controller {gone}"));
            }
            followed = leader;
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

    /// Leads in `epoch`. While the store is rejected this controller keeps the leadership without serving, so that no
    /// controller that knows less takes over.
    async fn lead_when_admitted(
        &mut self,
        epoch: ControllerEpoch,
        leadership: &mut watch::Receiver<Leadership>,
    ) -> StepDown {
        let mut backoff = RECHECK_BACKOFF;
        loop {
            let ended = self.lead(epoch, leadership).await;
            if self.publication.current().is_some() {
                backoff = RECHECK_BACKOFF;
            }
            if !matches!(ended, StepDown::Rejected(_)) {
                self.store_guard.advance();
            }
            self.publication.withdraw();
            let StepDown::Rejected(conflict) = &ended else { return ended };
            // A deposed controller also finds itself behind, so only a repeated finding is reported.
            if backoff > RECHECK_BACKOFF {
                self.store_guard.halt(conflict);
            }
            match timeout(backoff, leadership.changed()).await {
                Ok(Ok(())) => return ended,
                Ok(Err(_)) => return StepDown::Shutdown,
                Err(_) => backoff = (backoff * 2).min(RECHECK_BACKOFF_MAX),
            }
        }
    }

    async fn lead(
        &mut self,
        epoch: ControllerEpoch,
        leadership: &mut watch::Receiver<Leadership>,
    ) -> StepDown {
        let started = Instant::now();
        let loaded = tokio::select! {
            loaded = self.store.load() => loaded,
            changed = leadership.changed() => {
                leadership.mark_changed();
                return changed.map_or(StepDown::Shutdown, |()| StepDown::Lost);
            }
        };
        if let Some(conflict) = self.store.conflict() {
            return StepDown::Rejected(conflict);
        }
        let (offset, image) = match loaded {
            Ok((offset, image)) => (offset, Arc::new(image)),
            Err(CommitError::Fenced { current, .. }) if current < epoch => {
                return StepDown::Rejected(lacks_generation(epoch));
            }
            Err(error) => return error.into(),
        };
        if let Some(found) = image.cluster_id.as_ref().filter(|it| ***it != self.options.cluster_id)
        {
            let expected = self.options.cluster_id.clone();
            return StepDown::Foreign(ForeignStore { found: found.to_string(), expected });
        }
        let start = TermStart { epoch, nonce: Uuid::new_v4(), offset, fingerprint: digest(&image) };
        let loaded = Snapshot { epoch, offset, image: image.clone() };
        if let Err(conflict) = self.store_guard.admit(&loaded, start) {
            return StepDown::Rejected(conflict);
        }
        for (offset, image) in self.store.recent() {
            self.publication.remember(Snapshot { epoch, offset, image: Arc::new(image) });
        }
        info!(
            "Loaded {} topics, {} partitions and {} brokers at offset {offset} in {} ms",
            image.topics.len(),
            image.partitions.len(),
            image.brokers.len(),
            started.elapsed().as_millis()
        );
        warn_of_overridden_min_isr(&self.options.defaults, &image);
        events::note(Milestone::Loaded, format_args!("offset {offset}"));
        let Options { build, pinned_features, .. } = &self.options;
        let features = match image.cluster_id {
            None => Some(self.bootstrap.command(build, pinned_features).await),
            Some(_) => None,
        };
        Term::begin(self, loaded, start, features).run(leadership).await
    }
}

impl Driver {
    /// The records of a command, and those that must precede them.
    pub(crate) fn decide(&self, image: &ClusterImage, command: &Command) -> (Vec<Record>, Outcome) {
        let defaults = &self.options.defaults;
        let mut before = Vec::new();
        let mut seen = image.clone();
        if let Command::RegisterBroker(registration) = command
            && let Some(old) = image.brokers.get(&registration.id)
            && self.is_replaced(old, registration)
        {
            let (id, epoch) = (old.id, old.epoch);
            info!("Fencing broker {id} of epoch {epoch}: it was restarted");
            match decide(defaults, image, &Command::FenceBroker { id, epoch }) {
                Ok(records) => before = records,
                Err(error) => warn!("Cannot fence broker {id} of epoch {epoch}: {error}"),
            }
            before.iter().for_each(|record| seen.apply(record));
        }
        (before, decide(defaults, &seen, command))
    }

    /// Whether a registration proves that the process which it replaces is dead: that one has no
    /// stream any more, and its port belongs to the new one.
    fn is_replaced(&self, old: &Broker, new: &RegisterBroker) -> bool {
        let addresses = |listeners: &[Listener]| -> Vec<(String, u16)> {
            self.ports.listeners(listeners).iter().map(|it| (it.host.clone(), it.port)).collect()
        };
        self.options.fence_on_process_death
            && !old.fenced
            && old.incarnation != new.incarnation
            && self.connections.streams(old.id, old.epoch).is_none_or(|streams| streams == 0)
            && addresses(&old.listeners) == addresses(&new.listeners)
    }
}

/// The store that should serve after a mode switch or a recovery has no record of it.
fn lacks_generation(epoch: ControllerEpoch) -> Conflict {
    ConflictKind::Empty.because(format!("it has no metadata of generation {}", epoch.generation))
}

/// The controller's file sets `min.insync.replicas` only at the first start of a cluster.
fn warn_of_overridden_min_isr(defaults: &Defaults, image: &ClusterImage) {
    let (own, config) =
        (defaults.min_insync_replicas, image.configs.get(&metadata::ConfigResource::BrokerDefault));
    let in_force = config.and_then(|it| it.get("min.insync.replicas"));
    if let Some(in_force) = in_force.filter(|it| own > 1 && it.parse() != Ok(own)) {
        tracing::warn!(
            "min.insync.replicas={own} has no effect: the dynamic min.insync.replicas={in_force} is in \
             force; change it with `janus config set broker default min.insync.replicas={own}`"
        );
    }
}
