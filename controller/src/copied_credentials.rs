//! Removes SCRAM credentials from the ensembles that mode switches have left behind.
//!
//! Before a switch to or from an ensemble, a controller notes its address in a file. The note stays
//! until that ensemble is seen without credentials, so neither a restart nor an outage of the ensemble
//! leaves them there. After a recovery the notes are dropped: such an ensemble may have the only copy.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, io};

use metadata::StoreLocation;
use metadata::switch::StoreHint;
use metadata_zookeeper::ZooKeeperConfig;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tracing::{info, warn};
use util::{atomic_file, locks};

const FILE: &str = "copied-credentials.json";
/// Also passes before the first attempt, so that the brokers' metadata is newer than the ensemble's. A
/// later recovery then prefers a broker's copy, which still has the credentials.
const BACKOFF_STEP: Duration = Duration::from_secs(2);
const BACKOFF_MAX: Duration = Duration::from_mins(1);
/// The attempt after which the operator is warned.
const ATTEMPTS_BEFORE_WARNING: u32 = 5;
/// About a week.
const ATTEMPTS_MAX: u32 = 10_000;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Notes {
    lost_before: u32,
    ensembles: BTreeSet<String>,
}

#[derive(Default)]
struct Shared {
    /// Counts the changes of the hint, and guards the file.
    hints: Mutex<u64>,
    changed: Notify,
}

/// What the removal needs to know of its controller.
pub(crate) struct RemovalContext<'a> {
    pub directory: &'a Path,
    pub load_hint: &'a (dyn Fn() -> Option<StoreHint> + Sync),
    pub config_of: &'a (dyn Fn(&str) -> ZooKeeperConfig + Sync),
    pub is_settled: &'a (dyn Fn() -> bool + Send + Sync),
}

/// The ensembles that may have a copy of the credentials. Clones share them.
#[derive(Clone, Default)]
pub struct CopiedCredentials(Arc<Shared>);

impl CopiedCredentials {
    /// Call this before `hint` is written. Blocks.
    pub(crate) fn note(&self, directory: &Path, hint: &StoreHint) -> io::Result<()> {
        let mut hints = locks::lock(&self.0.hints);
        *hints += 1;
        self.0.changed.notify_one();
        edit(directory, |notes| {
            if std::mem::replace(&mut notes.lost_before, hint.lost_before) != hint.lost_before {
                notes.ensembles.clear();
            }
            let involved = hint.target.iter().flat_map(|target| [target, &hint.home]);
            notes.ensembles.extend(involved.filter_map(connect_string).map(Into::into));
        })
    }

    /// Never returns.
    pub(crate) async fn remove(&self, context: &RemovalContext<'_>) {
        loop {
            let rounds = async {
                for attempt in 1..=ATTEMPTS_MAX {
                    tokio::time::sleep((BACKOFF_STEP * attempt).min(BACKOFF_MAX)).await;
                    if self.try_all(context, attempt).await {
                        break;
                    }
                }
                std::future::pending().await
            };
            tokio::select! {
                () = rounds => {}
                () = self.0.changed.notified() => {}
            }
        }
    }

    /// Returns whether nothing is left to do until the hint changes.
    async fn try_all(&self, context: &RemovalContext<'_>, attempt: u32) -> bool {
        let RemovalContext { directory, load_hint, config_of, is_settled } = *context;
        let hints = *locks::lock(&self.0.hints);
        let (Notes { lost_before, ensembles }, mut is_done) = (read(directory), true);
        if ensembles.is_empty() {
            return true;
        }
        let Some(hint) = load_hint() else { return false };
        if hint.target.is_some() || hint.lost_before != lost_before {
            return false;
        }
        for connect in ensembles.iter().filter(|it| connect_string(&hint.home) != Some(it)) {
            let config = config_of(connect);
            match metadata_zookeeper::remove_credentials(&config, &is_settled).await {
                Ok(Some(0)) => {}
                Ok(Some(users)) => {
                    info!("Removed the credentials of {users} users from ZooKeeper {connect}");
                }
                _ if attempt == ATTEMPTS_MAX => {
                    warn!("Any SCRAM credentials remain in ZooKeeper {connect}; delete its chroot");
                }
                pending => {
                    if let (Err(error), ATTEMPTS_BEFORE_WARNING) = (pending, attempt) {
                        warn!("Cannot remove any SCRAM credentials yet, and will retry: {error}");
                    }
                    is_done = false;
                    continue;
                }
            }
            // A switch that has begun meanwhile needs the note.
            let unchanged = locks::lock(&self.0.hints);
            is_done &= *unchanged == hints
                && edit(directory, |notes| _ = notes.ensembles.remove(connect)).is_ok();
        }
        is_done
    }
}

fn connect_string(store: &StoreLocation) -> Option<&str> {
    match store {
        StoreLocation::ZooKeeper { connect } => Some(connect),
        StoreLocation::Raft { .. } => None,
    }
}

fn read(directory: &Path) -> Notes {
    let bytes = fs::read(directory.join(FILE)).unwrap_or_default();
    serde_json::from_slice(&bytes).unwrap_or_default()
}

fn edit(directory: &Path, change: impl FnOnce(&mut Notes)) -> io::Result<()> {
    let before = read(directory);
    let mut after = before.clone();
    change(&mut after);
    match after == before {
        true => Ok(()),
        false => atomic_file::write(&directory.join(FILE), &serde_json::to_vec(&after)?),
    }
}
