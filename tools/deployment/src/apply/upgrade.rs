//! Decides whether a cluster can be upgraded while it runs. A rolling upgrade spans one release.

use std::ops::RangeInclusive;

use metadata::features::{FLOOR, INITIAL, JANUS_VERSION, Level};

/// The release whose highest level is the lowest one of this release.
const PREVIOUS_RELEASE: &str = "0.5.0";
const MIGRATE: &str = "stop the whole cluster and migrate it, as in \
    docs/operations/upgrading.md#migrating-older-data";

/// Why servers of this release cannot join the running ones.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UpgradeRefusal {
    #[error(
        "{host} runs {version}, but a rolling upgrade starts from {PREVIOUS_RELEASE}; upgrade to \
         {PREVIOUS_RELEASE} and run `janus features finalize` first, or {MIGRATE}"
    )]
    OlderRelease { host: String, version: String },
    #[error(
        "the cluster is at {JANUS_VERSION} {level}, but a rolling upgrade needs {FLOOR}; if it \
         runs {PREVIOUS_RELEASE}, run `janus features finalize` with the tool of that release first. \
         If it runs an older release, upgrade to {PREVIOUS_RELEASE} and finalize first, or {MIGRATE}"
    )]
    NotFinalized { level: Level },
}

/// Checks that servers of this release can join a cluster with this finalized `janus.version`.
pub fn check_finalized_level(level: Level) -> Result<(), UpgradeRefusal> {
    if level < FLOOR { Err(UpgradeRefusal::NotFinalized { level }) } else { Ok(()) }
}

/// Checks that servers of this release can join those of `version`, which run on `host`.
pub(super) fn check_running_release(host: &str, version: &str) -> Result<(), UpgradeRefusal> {
    if *supported_levels(version).end() < FLOOR {
        return Err(UpgradeRefusal::OlderRelease { host: host.into(), version: version.into() });
    }
    Ok(())
}

/// Whether the programs of `version` cannot run at the levels of older releases.
pub(super) fn needs_finalized_cluster(version: &str) -> bool {
    *supported_levels(version).start() >= FLOOR
}

/// Reads the output of `--version`, as in "janus 0.6.0 (build 23cda0a8, janus.version 6-7)". That of
/// 0.1.0 names no levels.
pub(super) fn supported_levels(version: &str) -> RangeInclusive<Level> {
    let parse = || {
        let (_, levels) = version.trim_end_matches(')').rsplit_once(JANUS_VERSION)?;
        let (lowest, highest) = levels.trim().split_once('-')?;
        Some(lowest.parse().ok()?..=highest.parse().ok()?)
    };
    parse().unwrap_or(INITIAL..=INITIAL)
}
