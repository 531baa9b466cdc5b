//! Feature levels: which formats a cluster may use, and which a server supports.
//!
//! `janus.version` covers everything that servers store or send to each other. A server writes only
//! what the finalized level allows, so any server can be downgraded until an operator raises the
//! level. Each level of Kafka's own features (such as `transaction.version`) requires a
//! minimum `janus.version`.
//!
//! A server runs at two levels: [`FLOOR`], the highest of the previous release, and [`LATEST`]. A
//! level says which formats may be written, and never selects an algorithm. The lower levels only
//! name stored formats, which [`crate::migration`] brings to the floor.
//!
//! To change a format, return [`LATEST`] from the `required_janus_version` methods of the new
//! records, commands and errors. A released level never changes, so a new level of a Kafka feature
//! also requires a new `janus.version`. A server's highest `janus.version` therefore describes
//! everything that it supports.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

/// A level of a feature.
pub type Level = i16;
/// Levels by feature name.
pub type Levels = BTreeMap<String, Level>;

pub const JANUS_VERSION: &str = "janus.version";
/// Kafka's transaction feature. Level 1 has flexible records in `__transaction_state`, and level 2
/// the protocol of KIP-890.
pub const TRANSACTION_VERSION: &str = "transaction.version";
/// Kafka's group feature. Level 1 enables the consumer group protocol of KIP-848.
pub const GROUP_VERSION: &str = "group.version";
/// Kafka's share group feature. Level 1 enables share groups (KIP-932), and level 2 their dead
/// letters (KIP-1191).
pub const SHARE_VERSION: &str = "share.version";
/// Kafka's streams group feature. Level 1 enables streams groups (KIP-1071).
pub const STREAMS_VERSION: &str = "streams.version";
/// Which hash the metadata's [`crate::Fingerprint`] uses for partitions. Level 1 is the fast one.
pub const FINGERPRINT_VERSION: &str = "janus.fingerprint.version";

/// The name of the feature from whose level admin tools infer the cluster's Kafka release.
pub const METADATA_VERSION: &str = "metadata.version";

/// The `janus.version` of releases that predate feature levels, and of metadata without finalized
/// levels.
pub const INITIAL: Level = 1;
/// The `janus.version` that adds feature levels, store identity, deletion proofs (records that let
/// brokers remove logs) and the commands for metadata recovery.
pub const DATA_SAFETY: Level = 2;
/// The `janus.version` that adds ACLs, SCRAM credentials and client quotas.
pub const SECURITY: Level = 3;
/// The `janus.version` that adds offline and read-only replicas, the last known ELR, and each
/// partition's list of removed replicas.
pub const REPLICA_STATES: Level = 4;
/// The `janus.version` of every format that release 0.4.0 adds: in-sync epochs, reports of logs that
/// have lost nothing, each partition's [`crate::LogFacts`], explicit assignments, address ranges in
/// ACLs, and share groups.
pub const RELEASE_0_4: Level = 5;
/// The `janus.version` of every format that release 0.5.0 adds: former mirrors, fast fingerprints,
/// tiered storage, and streams groups.
pub const RELEASE_0_5: Level = 6;
/// The `janus.version` of every format that release 0.6.0 adds.
pub const RELEASE_0_6: Level = 7;
/// The lowest `janus.version` at which this build runs: the highest of the previous release.
pub const FLOOR: Level = RELEASE_0_5;
/// The highest `janus.version` that this build supports.
pub const LATEST: Level = RELEASE_0_6;

/// Each feature level that a cluster can upgrade to, with the `janus.version` that it requires. A
/// feature's lowest level is always available, and has no row.
pub const TABLE: FeatureTable = FeatureTable(&[
    LevelRequirement { feature: TRANSACTION_VERSION, level: 1, requires: FLOOR },
    LevelRequirement { feature: TRANSACTION_VERSION, level: 2, requires: FLOOR },
    LevelRequirement { feature: GROUP_VERSION, level: 1, requires: FLOOR },
    LevelRequirement { feature: SHARE_VERSION, level: 1, requires: FLOOR },
    LevelRequirement { feature: SHARE_VERSION, level: 2, requires: FLOOR },
    LevelRequirement { feature: FINGERPRINT_VERSION, level: 1, requires: FLOOR },
    LevelRequirement { feature: STREAMS_VERSION, level: 1, requires: FLOOR },
    LevelRequirement { feature: JANUS_VERSION, level: LATEST, requires: LATEST },
]);

/// The Kafka features whose levels cannot be changed. They are not stored in the metadata.
pub const FIXED: [FixedFeature; 3] = [
    FixedFeature {
        feature: METADATA_VERSION,
        levels: 30..=33,
        reason: "it follows from janus.version",
    },
    FixedFeature {
        feature: "eligible.leader.replicas.version",
        levels: 1..=1,
        reason: "Janus always tracks eligible leader replicas",
    },
    FixedFeature {
        feature: "kraft.version",
        levels: 0..=0,
        reason: "voters are changed with `janus quorum`",
    },
];

/// A feature level, and the `janus.version` that it requires.
#[derive(Clone, Copy, Debug)]
pub struct LevelRequirement {
    pub feature: &'static str,
    pub level: Level,
    /// The `janus.version` that introduced this level.
    pub requires: Level,
}

/// A feature whose level cannot be changed by itself.
#[derive(Clone, Debug)]
pub struct FixedFeature {
    pub feature: &'static str,
    /// The levels that an update may name. The last is in force.
    pub levels: RangeInclusive<Level>,
    pub reason: &'static str,
}

/// The known features and their levels.
#[derive(Clone, Copy, Debug)]
pub struct FeatureTable(pub &'static [LevelRequirement]);

/// A requested change of one feature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureUpdate {
    pub feature: String,
    pub level: Level,
    pub allow_downgrade: bool,
}

/// Why a combination of levels is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LevelError {
    #[error("unknown feature '{}'; the supported features are: {known}", .feature.escape_debug())]
    Unknown { feature: String, known: String },
    #[error("{feature} {level} is not supported; the supported levels are {min} to {max}")]
    OutOfRange { feature: String, level: Level, min: Level, max: Level },
    #[error("feature '{}' is listed more than once", .0.escape_debug())]
    Duplicate(String),
    #[error("{JANUS_VERSION} cannot be downgraded from {from} to {to}")]
    Irreversible { from: Level, to: Level },
    #[error("cannot lower {feature} from {from} to {to} unless the update is a downgrade")]
    NotADowngrade { feature: String, from: Level, to: Level },
    #[error("{feature} {level} requires {JANUS_VERSION} {requires}")]
    Requires { feature: &'static str, level: Level, requires: Level },
}

/// The level of `feature`. Kafka's features are at 0 until they are enabled.
pub fn level_of(levels: &Levels, feature: &str) -> Level {
    levels.get(feature).copied().unwrap_or_else(|| lowest_level(feature))
}

fn lowest_level(feature: &str) -> Level {
    if feature == JANUS_VERSION { INITIAL } else { 0 }
}

impl FeatureTable {
    /// The levels of each feature that are available up to `janus_version`.
    pub fn supported(self, janus_version: Level) -> BTreeMap<&'static str, RangeInclusive<Level>> {
        let lowest = FLOOR.min(janus_version);
        let mut supported = BTreeMap::from([(JANUS_VERSION, lowest..=lowest)]);
        for row in self.0.iter().filter(|row| row.requires <= janus_version) {
            let range = supported.entry(row.feature).or_insert(0..=0);
            *range = *range.start()..=row.level.max(*range.end());
        }
        supported
    }

    /// The highest level of each feature that a cluster at `janus_version` can enable.
    pub fn highest_levels(self, janus_version: Level) -> Levels {
        let supported = self.supported(janus_version).into_iter();
        supported.map(|(feature, range)| (feature.to_owned(), *range.end())).collect()
    }

    /// The levels of a new cluster whose controllers support `janus_version`: the highest of each
    /// feature, capped by its entry in `pinned`.
    pub fn levels_for_new_cluster(self, janus_version: Level, pinned: &Levels) -> Levels {
        let capped =
            |feature: &str, level: Level| pinned.get(feature).map_or(level, |pin| level.min(*pin));
        let mut levels = self.highest_levels(capped(JANUS_VERSION, janus_version));
        levels.iter_mut().for_each(|(feature, level)| *level = capped(feature, *level));
        levels
    }

    /// Checks that a new cluster can start with these levels.
    pub fn check_pinned(self, pinned: &Levels) -> Result<(), LevelError> {
        pinned.iter().try_for_each(|(feature, level)| self.check_range(feature, *level))?;
        self.check_requirements(pinned, pinned.get(JANUS_VERSION).copied().unwrap_or(Level::MAX))
    }

    /// Applies all updates or none. The result leaves out features at their lowest level.
    pub fn levels_after_updates(
        self,
        current: &Levels,
        updates: &[FeatureUpdate],
    ) -> Result<Levels, LevelError> {
        let (mut next, mut seen) = (current.clone(), BTreeSet::new());
        for FeatureUpdate { feature, level, allow_downgrade } in updates {
            if !seen.insert(feature) {
                return Err(LevelError::Duplicate(feature.clone()));
            }
            let (from, to) = (level_of(current, feature), *level);
            if from == to {
                continue;
            }
            self.check_range(feature, to)?;
            if to < from && feature == JANUS_VERSION {
                return Err(LevelError::Irreversible { from, to });
            }
            if to < from && !allow_downgrade {
                return Err(LevelError::NotADowngrade { feature: feature.clone(), from, to });
            }
            match to == lowest_level(feature) {
                true => next.remove(feature),
                false => next.insert(feature.clone(), to),
            };
        }
        self.check_requirements(&next, level_of(&next, JANUS_VERSION))?;
        Ok(next)
    }

    fn check_range(self, feature: &str, level: Level) -> Result<(), LevelError> {
        let supported = self.supported(Level::MAX);
        let Some(range) = supported.get(feature) else {
            let known = supported.into_keys().collect::<Vec<_>>().join(", ");
            return Err(LevelError::Unknown { feature: feature.into(), known });
        };
        if range.contains(&level) {
            return Ok(());
        }
        let (min, max) = (*range.start(), *range.end());
        Err(LevelError::OutOfRange { feature: feature.into(), level, min, max })
    }

    fn check_requirements(self, levels: &Levels, janus_version: Level) -> Result<(), LevelError> {
        let mut enabled = self.0.iter().filter(|row| row.level == level_of(levels, row.feature));
        match enabled.find(|row| row.requires > janus_version) {
            Some(&LevelRequirement { feature, level, requires }) => {
                Err(LevelError::Requires { feature, level, requires })
            }
            None => Ok(()),
        }
    }
}

/// The cluster's finalized feature levels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureLevels {
    /// Incremented by every change; clients keep the levels with the highest epoch. The store's
    /// offset cannot serve as this epoch, because offsets are not ordered across a mode switch.
    pub epoch: i64,
    pub levels: Levels,
}

impl FeatureLevels {
    /// The finalized feature levels of a new cluster: the highest that `janus_version` allows.
    pub fn at(janus_version: Level) -> Self {
        Self { epoch: 1, levels: TABLE.highest_levels(janus_version) }
    }

    pub fn level(&self, feature: &str) -> Level {
        level_of(&self.levels, feature)
    }
}

/// Identifies the build that a server runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Build {
    /// The Git commit that the server was built from.
    pub id: String,
    /// The highest `janus.version` that this build supports.
    pub max_level: Level,
}

impl Build {
    /// The release of this program.
    pub const VERSION: &str = env!("CARGO_PKG_VERSION");
    const ID_CHARS_MAX: usize = 64;

    /// The build of this program.
    pub fn new(id: Option<&str>) -> Self {
        Self::from_report(id.unwrap_or_default(), LATEST.into())
    }

    /// A build with an unknown Git commit, whose highest supported `janus.version` is `max_level`.
    pub fn with_max_level(max_level: Level) -> Self {
        Self::from_report("", max_level.into())
    }

    /// Sanitizes the build id and highest `janus.version` that another server reported. A release
    /// that sends neither gets `unknown` and version 1, by which it is rejected.
    pub fn from_report(id: &str, max_level: i32) -> Self {
        let id: String =
            id.chars().filter(char::is_ascii_graphic).take(Self::ID_CHARS_MAX).collect();
        Self {
            id: if id.is_empty() { "unknown".into() } else { id },
            max_level: max_level.max(INITIAL.into()).try_into().unwrap_or(Level::MAX),
        }
    }
}

impl Default for Build {
    fn default() -> Self {
        Self::new(None)
    }
}

/// The text of `--version`.
impl fmt::Display for Build {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, max_level } = self;
        write!(f, "{} (build {id}, {JANUS_VERSION} {FLOOR}-{max_level})", Self::VERSION)
    }
}
