//! Tracks the build (release and supported feature levels) of each server, to finalize feature
//! levels and to choose those of a new cluster.
//!
//! Builds are sent in gRPC messages and kept only in memory, because storing them in a metadata
//! record would itself require a new feature level. Every server registers again with each new
//! active controller.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use futures::future::join_all;
use metadata::adopted::AdoptedMetadata;
use metadata::backup::RestoredMetadata;
use metadata::control::{Server, SupportedLevelReport, UpdateFeatures};
use metadata::features::{Build, FLOOR, JANUS_VERSION, Level, Levels, TABLE, level_of};
use metadata::{ClusterImage, Command, ControllerId, Uuid};
use mutants::Mutant;
use tokio::time::Instant;
use tracing::info;
use util::locks;

use crate::peers::Peers;
use crate::watch::BrokerStreams;

/// How long a server counts as running after its registration was rejected below the floor. It tries
/// again well within this time.
const WAITING_LIFETIME: Duration = Duration::from_secs(3);

pub(crate) fn to_wire(build: &Build) -> grpc::Build {
    grpc::Build { id: build.id.clone(), max_level: build.max_level.into() }
}

pub(crate) fn from_wire(build: Option<grpc::Build>) -> Build {
    let grpc::Build { id, max_level } = build.unwrap_or_default();
    Build::from_report(&id, max_level)
}

/// Chooses the feature levels of a new cluster. `FeatureBootstrap::default()` consults no other
/// controller.
#[derive(Default)]
pub struct FeatureBootstrap {
    pub(crate) peers: Option<Peers>,
    /// The metadata to import into an empty store, if the cluster was migrated from KRaft with
    /// `janus adopt`.
    pub(crate) adopted: Option<AdoptedMetadata>,
    /// Likewise after `janus restore`.
    pub(crate) restored: Option<RestoredMetadata>,
}

impl FeatureBootstrap {
    /// Builds the command that sets a new cluster's feature levels. It chooses the highest levels
    /// that all responding controllers support, up to the limits in `pinned`.
    pub(crate) async fn initial_levels_command(&self, build: &Build, pinned: &Levels) -> Command {
        let mut level = build.max_level;
        if let Some(peers) = &self.peers {
            let members = peers.other_member_endpoints();
            let probes =
                members.iter().map(|(id, endpoint)| peers.describe_quorum_of(*id, endpoint));
            for reply in join_all(probes).await.into_iter().flatten() {
                level = Level::try_from(reply.bootstrap_level).unwrap_or(level).clamp(FLOOR, level);
            }
        }
        let levels = TABLE.levels_for_new_cluster(level, pinned);
        info!("Bootstrapping the cluster at {JANUS_VERSION} {}", level_of(&levels, JANUS_VERSION));
        Command::UpdateFeatures(UpdateFeatures::upgrade(levels))
    }
}

/// The release and supported feature levels that each server has reported to this controller.
pub(crate) struct ServerBuilds {
    pub(crate) own: Build,
    /// The highest `janus.version` at which this controller would start a new cluster.
    pub(crate) bootstrap_level: Level,
    peers: Peers,
    /// What each registered server last reported.
    reported: Mutex<BTreeMap<Server, Report>>,
}

struct Report {
    incarnation: Uuid,
    build: Build,
    received: Instant,
}

impl Report {
    /// Whether the server runs, and waits for the migration of `image`.
    fn awaits_migration(&self, image: &ClusterImage) -> bool {
        image.needs_migration() && self.received.elapsed() < WAITING_LIFETIME
    }
}

impl ServerBuilds {
    pub(crate) fn new(own: Build, pinned: &Levels, peers: Peers) -> Self {
        let bootstrap_level =
            level_of(&TABLE.levels_for_new_cluster(own.max_level, pinned), JANUS_VERSION);
        Self { own, bootstrap_level, peers, reported: Mutex::default() }
    }

    /// Records which software version a server runs, if `image` shows that this incarnation of the
    /// server is registered, or that none can register.
    pub(crate) fn record(
        &self,
        image: &ClusterImage,
        server: Server,
        incarnation: Uuid,
        build: &Build,
    ) {
        let mut reported = self.lock();
        reported.retain(|server, _| server.incarnation(image).is_some());
        if mutants::active(Mutant::TrustEarlierIncarnation) && build.max_level == FLOOR {
            return;
        }
        if server.incarnation(image).is_some_and(|it| it == incarnation || image.needs_migration())
        {
            let (build, received) = (build.clone(), Instant::now());
            reported.insert(server, Report { incarnation, build, received });
        }
    }

    /// Returns the highest feature level that each running server supports. A stopped server has no
    /// report, because it may restart with a different release.
    ///
    /// Controllers are queried directly, because they take part in the quorum before they register.
    pub(crate) async fn collect_supported_levels(
        &self,
        image: &ClusterImage,
        connections: &BrokerStreams,
    ) -> BTreeMap<Server, Option<SupportedLevelReport>> {
        let mut endpoints: BTreeMap<ControllerId, String> =
            image.controllers.values().map(|it| (it.id, it.endpoint.clone())).collect();
        endpoints.extend(self.peers.other_member_endpoints());
        let probes = endpoints.iter().map(|(id, endpoint)| async move {
            let server = Server::Controller(*id);
            let incarnation = server.incarnation(image);
            let build = self.fetch_controller_build(*id, endpoint).await;
            (
                server,
                build.map(|build| SupportedLevelReport { incarnation, max_level: build.max_level }),
            )
        });
        let mut reports: BTreeMap<_, _> = join_all(probes).await.into_iter().collect();
        let reported = self.lock();
        for broker in image.brokers.values() {
            let server = Server::Broker(broker.id);
            let is_connected = connections.is_connected(broker.id, broker.epoch);
            let report =
                reported.get(&server).filter(|it| is_connected || it.awaits_migration(image));
            let report = report.map(|it| SupportedLevelReport {
                incarnation: Some(it.incarnation),
                max_level: it.build.max_level,
            });
            reports.insert(server, report);
        }
        reports
    }

    /// Asks a controller for its release and supported feature levels. `None` if it does not
    /// respond.
    pub(crate) async fn fetch_controller_build(
        &self,
        id: ControllerId,
        endpoint: &str,
    ) -> Option<Build> {
        if id == self.peers.me {
            return Some(self.own.clone());
        }
        self.peers.describe_quorum_of(id, endpoint).await.map(|reply| from_wire(reply.build))
    }

    /// Returns the finalized feature levels, and the software version that each server last
    /// registered with.
    pub(crate) fn describe_features(&self, image: &ClusterImage) -> grpc::ClusterFeatures {
        let members = self.peers.other_member_endpoints().into_keys().map(Server::Controller);
        let servers: BTreeSet<Server> = Server::registered(image).chain(members).collect();
        let reported = self.lock();
        let describe = |server: Server| {
            let current = reported.get(&server).filter(|it| {
                server.incarnation(image) == Some(it.incarnation) || it.awaits_migration(image)
            });
            let own = (server == Server::Controller(self.peers.me)).then_some(&self.own);
            let (Server::Controller(id) | Server::Broker(id)) = server;
            grpc::ServerBuild {
                id,
                controller: matches!(server, Server::Controller(_)),
                build: own.or(current.map(|it| &it.build)).map(to_wire),
            }
        };
        let finalized = image.feature_levels.as_deref().cloned().unwrap_or_default();
        let level =
            |(name, level): (String, Level)| grpc::FeatureLevel { name, level: level.into() };
        grpc::ClusterFeatures {
            epoch: finalized.epoch,
            finalized: finalized.levels.into_iter().map(level).collect(),
            servers: servers.into_iter().map(describe).collect(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Server, Report>> {
        locks::lock(&self.reported)
    }
}
