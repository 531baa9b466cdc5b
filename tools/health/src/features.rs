//! The feature levels of a cluster and the builds of its servers.

use std::collections::BTreeSet;

use grpc::DescribeQuorumReply;
use kafka::messages::ApiVersionsResponse;
use metadata::features::{Build, FIXED, FLOOR, INITIAL, JANUS_VERSION, Level, Levels, level_of};
use serde::Serialize;

use crate::server_id::{Role, ServerId};

/// The JSON output of `janus features`, also included in `janus status`.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Features {
    /// Incremented by every change of the finalized levels.
    pub epoch: i64,
    /// Finalized levels by feature name.
    pub finalized: Levels,
    /// Whether the `janus.version` feature level can be raised, because every server has reported
    /// support for a higher one.
    pub can_finalize: bool,
    /// The build of each server, controllers first and then brokers.
    pub servers: Vec<ServerBuild>,
}

/// The build of one server, and the feature level that it supports.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ServerBuild {
    pub role: Role,
    pub id: i32,
    /// The Git commit that the server was built from, if reported.
    pub build: Option<String>,
    /// The highest `janus.version` feature level that the server supports, if reported.
    pub max_level: Option<Level>,
}

impl ServerBuild {
    fn new(role: Role, id: i32, build: Option<&grpc::Build>) -> Self {
        let build = build.map(|it| Build::from_report(&it.id, it.max_level));
        let (build, max_level) = build.map(|it| (it.id, it.max_level)).unzip();
        Self { role, id, build, max_level }
    }
}

impl Features {
    /// Reads the features from the active controller's response. `None` for a standby.
    pub fn of(reply: &DescribeQuorumReply) -> Option<Self> {
        let features = reply.features.as_ref()?;
        let mut finalized = Levels::from([(JANUS_VERSION.to_owned(), INITIAL)]);
        for it in &features.finalized {
            finalized.insert(it.name.clone(), it.level.try_into().ok()?);
        }
        let server = |it: &grpc::ServerBuild| {
            let role = if it.controller { Role::Controller } else { Role::Broker };
            ServerBuild::new(role, it.id, it.build.as_ref())
        };
        let servers: Vec<ServerBuild> = features.servers.iter().map(server).collect();
        let level = level_of(&finalized, JANUS_VERSION);
        let can_finalize = servers.iter().all(|it| it.max_level > Some(level));
        Some(Self { epoch: features.epoch, finalized, can_finalize, servers })
    }

    /// Adds a broker's ApiVersions response. The finalized levels with the highest epoch win.
    pub fn add_broker(&mut self, id: i32, response: Option<ApiVersionsResponse>) {
        let mut server = ServerBuild::new(Role::Broker, id, None);
        if let Some(response) = response {
            let own = response.supported_features.iter().find(|it| &*it.name == JANUS_VERSION);
            server.max_level = own.map(|it| it.max_version);
            if response.finalized_features_epoch >= self.epoch {
                self.epoch = response.finalized_features_epoch;
                // For a Janus broker, omit the Kafka features whose levels are hard-coded, so that
                // the list matches the one that controllers report.
                let is_fixed =
                    |name: &str| own.is_some() && FIXED.iter().any(|it| it.feature == name);
                let levels = response.finalized_features.iter().filter(|it| !is_fixed(&it.name));
                self.finalized =
                    levels.map(|it| (it.name.to_string(), it.max_version_level)).collect();
            }
        }
        self.servers.push(server);
    }

    /// Whether `server` has reported its build, which it does when it registers.
    pub fn has_build_of(&self, server: ServerId) -> bool {
        self.servers
            .iter()
            .any(|it| (it.role, it.id) == (server.role, server.id) && it.build.is_some())
    }

    /// The finalized levels as `NAME=LEVEL, ...`.
    pub fn format_levels(&self) -> String {
        let levels =
            self.finalized.iter().map(|(name, level)| format!("{}={level}", name.escape_debug()));
        levels.collect::<Vec<_>>().join(", ")
    }

    /// The builds in use and the finalized levels, in one line.
    pub fn summary(&self) -> String {
        let builds: BTreeSet<&str> =
            self.servers.iter().filter_map(|it| it.build.as_deref()).collect();
        let noun = if builds.len() == 1 { "build" } else { "builds" };
        format!("{noun} {}, {}", Vec::from_iter(builds).join(" and "), self.format_levels())
    }

    /// Whether the cluster is below the lowest `janus.version` at which this release runs.
    pub fn needs_migration(&self) -> bool {
        self.finalized.get(JANUS_VERSION).is_some_and(|it| *it < FLOOR)
    }

    /// Advises the operator on the next step of an upgrade, if there is one.
    pub fn upgrade_advice(&self) -> Option<&'static str> {
        (self.can_finalize && !self.needs_migration()).then_some(
            "all servers support a higher janus.version; run `janus features finalize` once you no \
             longer need to roll back",
        )
    }
}
