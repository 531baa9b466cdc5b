//! Finalizes feature levels, and rejects commands, records and servers that are incompatible with
//! them.

use std::collections::BTreeMap;
use std::fmt;

use mutants::Mutant;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Command, CommandResult, ControlError};
use crate::features::{
    FLOOR, FeatureLevels, FeatureUpdate, JANUS_VERSION, LATEST, Level, Levels, TABLE, level_of,
};
use crate::migration::{self, MigrationRequired};
use crate::{BrokerId, ClusterImage, ControllerId, ModeRecord, Record};

/// The maximum number of reasons that the error message of a rejected upgrade lists.
const OBSTACLES_MAX: usize = 20;

/// Changes finalized levels atomically.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UpdateFeatures {
    pub updates: Vec<FeatureUpdate>,
    pub validate_only: bool,
    /// The level that each server supports; `None` for a quorum member that did not respond. Filled
    /// in by the active controller, never by the sender.
    #[serde(skip)]
    pub reports: BTreeMap<Server, Option<SupportedLevelReport>>,
}

impl UpdateFeatures {
    /// A request to upgrade to these levels.
    pub fn upgrade(levels: Levels) -> Self {
        let update = |(feature, level)| FeatureUpdate { feature, level, allow_downgrade: false };
        let updates = levels.into_iter().map(update).collect();
        Self { updates, validate_only: false, reports: BTreeMap::new() }
    }

    /// Builds a request that upgrades every feature to the highest level that `janus_version`
    /// allows.
    pub fn upgrade_all_to_highest(janus_version: Level) -> Self {
        Self::upgrade(TABLE.highest_levels(janus_version))
    }
}

/// A broker or a controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Server {
    Controller(ControllerId),
    Broker(BrokerId),
}

impl Server {
    /// The server and incarnation that a command registers.
    pub fn registered_by(command: &Command) -> Option<(Self, Uuid)> {
        match command {
            Command::RegisterBroker(it) => Some((Self::Broker(it.id), it.incarnation)),
            Command::RegisterController(it) => Some((Self::Controller(it.id), it.incarnation)),
            _ => None,
        }
    }

    /// All registered servers, including fenced brokers.
    pub fn registered(image: &ClusterImage) -> impl Iterator<Item = Self> {
        let controllers = image.controllers.keys().copied().map(Self::Controller);
        controllers.chain(image.brokers.keys().copied().map(Self::Broker))
    }

    /// The incarnation id with which this server is registered in `image`.
    pub fn incarnation(self, image: &ClusterImage) -> Option<Uuid> {
        match self {
            Self::Controller(id) => image.controllers.get(&id).map(|it| it.incarnation),
            Self::Broker(id) => image.brokers.get(&id).map(|it| it.incarnation),
        }
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Controller(id) => write!(f, "controller {id}"),
            Self::Broker(id) => write!(f, "broker {id}"),
        }
    }
}

/// Why a server does not join a cluster below the floor, in which an older release still runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{server} runs an older release at {JANUS_VERSION} {level}, and a rolling \
     upgrade needs level {FLOOR}. Start the previous programs here again. Then upgrade the cluster \
     to 0.5.0 and run its `janus features finalize`, or stop all servers and follow \"Migrating \
     older data\" in docs/operations/upgrading.md"
)]
pub struct OlderReleaseRunning {
    pub server: Server,
    pub level: Level,
}

/// A running server's report of the highest `janus.version` feature level that it supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SupportedLevelReport {
    /// The server's incarnation id when it reported `max_level`. After a restart it may run another
    /// build, so the report applies only to this incarnation.
    pub incarnation: Option<Uuid>,
    pub max_level: Level,
}

pub(super) fn update(image: &ClusterImage, request: &UpdateFeatures) -> CommandResult {
    let current = image.feature_levels.as_deref().cloned().unwrap_or_default();
    let levels = TABLE
        .levels_after_updates(&current.levels, &request.updates)
        .map_err(|error| ControlError::InvalidFeatureUpdate(error.to_string()))?;
    if levels == current.levels {
        return Ok(Vec::new());
    }
    if image.mode.as_ref().is_some_and(|mode| mode.next.is_some()) {
        return Err(ControlError::InvalidFeatureUpdate(
            "cannot update features during a mode switch; wait for it to complete, or cancel it \
             with `janus mode abort`"
                .into(),
        ));
    }
    let target = level_of(&levels, JANUS_VERSION);
    if target < FLOOR {
        return Err(migration_required(image));
    }
    // Check that servers and topics are ready only if `janus.version` rises. Every registered
    // server already supports the current version, and all features that it enables.
    if target > image.janus_version() {
        let mut obstacles = unready_servers(image, request, target);
        obstacles.extend(migration::obstacles(image));
        if obstacles.len() > OBSTACLES_MAX {
            let more = obstacles.split_off(OBSTACLES_MAX).len();
            obstacles.push(format!("and {more} more"));
        }
        if !obstacles.is_empty() {
            return Err(ControlError::InvalidFeatureUpdate(format!(
                "cannot finalize {JANUS_VERSION} {target}: {}",
                obstacles.join("; ")
            )));
        }
    }
    Ok(if request.validate_only { Vec::new() } else { migration::migrate(image, levels) })
}

fn unready_servers(image: &ClusterImage, request: &UpdateFeatures, target: Level) -> Vec<String> {
    let mut reports: BTreeMap<Server, Option<SupportedLevelReport>> =
        Server::registered(image).map(|server| (server, None)).collect();
    reports.extend(&request.reports);
    if mutants::active(Mutant::FinalizeWithoutFencedBroker) {
        reports.retain(|server, _| !matches!(server, Server::Broker(id) if !image.is_active(*id)));
    }
    // Below the floor no broker can register, so none is known by its incarnation. One that is
    // down cannot return with an older release, because its registration would be rejected.
    let registers = |server| !image.needs_migration() || matches!(server, Server::Controller(_));
    // Without a lineage, only a broker can tell that the store was restored from a backup. That is
    // harder once the migration has raised the store's offset.
    let is_unverified = image.lineage.is_none()
        && reports.keys().any(|it| !registers(*it))
        && reports.iter().all(|(server, report)| registers(*server) || report.is_none());
    let obstacle = |(server, report): (Server, Option<SupportedLevelReport>)| match report {
        None if !registers(server) => None,
        None => Some(format!("{server} is unreachable (start it, or remove it from the cluster)")),
        Some(SupportedLevelReport { max_level, .. }) if max_level < target => {
            Some(format!("{server} only supports levels up to {max_level} (upgrade it)"))
        }
        Some(SupportedLevelReport { incarnation, .. })
            if registers(server)
                && incarnation != server.incarnation(image)
                && !mutants::active(Mutant::TrustEarlierIncarnation) =>
        {
            Some(format!("{server} has just restarted (try again)"))
        }
        Some(_) => None,
    };
    let unverified = "no broker has compared its metadata with the store (start the brokers)";
    let obstacles = reports.into_iter().filter_map(obstacle);
    obstacles.chain(is_unverified.then(|| unverified.to_owned())).collect()
}

fn migration_required(image: &ClusterImage) -> ControlError {
    ControlError::UnsupportedVersion(MigrationRequired(image.janus_version()).to_string())
}

/// Rejects a command above the finalized level, and the registration of a server that does not
/// support that level. `sender` is the highest `janus.version` that the sender supports. Below the
/// floor, it allows only the migration and what removes an obstacle to it.
pub fn check_command_level(
    image: &ClusterImage,
    command: &Command,
    sender: Level,
) -> Result<(), ControlError> {
    let finalized = image.janus_version();
    if let Some((server, _)) = Server::registered_by(command).filter(|_| sender < finalized) {
        return Err(ControlError::UnsupportedVersion(format!(
            "the cluster is finalized at {JANUS_VERSION} {finalized}, but {server} only supports \
             levels up to {sender}; upgrade this server"
        )));
    }
    match command {
        // Only the active controller has to decode these. `restrict_outcome_to_level` checks the
        // records that they produce.
        Command::UpdateFeatures(_)
        | Command::ChangeMode(ModeRecord { next: None, .. })
        | Command::RemoveController { .. } => Ok(()),
        _ if image.needs_migration() => Err(migration_required(image)),
        _ => require_level(finalized, command.required_janus_version()),
    }
}

/// Rejects a command's outcome if one of its records needs a `janus.version` above the finalized
/// one, because some server may be unable to read it. Also replaces an error that is too new for
/// the command's sender to decode.
pub fn restrict_outcome_to_level(
    image: &ClusterImage,
    outcome: CommandResult,
    sender: Level,
) -> CommandResult {
    let mut records = outcome.map_err(|error| match error.required_janus_version() > sender {
        true => ControlError::InvalidRequest(error.to_string()),
        false => error,
    })?;
    let raised = records.iter().find_map(|record| match record {
        Record::FeatureLevels(levels) => Some(levels.level(JANUS_VERSION)),
        _ => None,
    });
    let finalized = raised.unwrap_or(image.janus_version());
    records.iter().try_for_each(|it| require_level(finalized, it.required_janus_version()))?;
    if mutants::active(Mutant::WriteAboveLevel)
        && finalized < LATEST
        && matches!(records.last(), Some(Record::Broker(_)))
    {
        // The second record undoes the first, so the level stays.
        let current = image.feature_levels.as_deref().cloned().unwrap_or_default();
        records.extend([FeatureLevels::at(LATEST), current].map(Record::FeatureLevels));
    }
    Ok(records)
}

fn require_level(finalized: Level, required: Level) -> Result<(), ControlError> {
    if required <= finalized {
        return Ok(());
    }
    Err(ControlError::UnsupportedVersion(format!(
        "this operation requires {JANUS_VERSION} {required}, but the cluster is at level \
         {finalized}; upgrade all servers, then run `janus features finalize`"
    )))
}
