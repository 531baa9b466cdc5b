//! The decisions of a live mode switch between two stores, as pure functions without clock or I/O.
//!
//! A switch is a failover into the next generation. The home store serves while its metadata is
//! copied to the target store; then one record in the home store names the target as its successor.
//! Only that record commits the switch. `docs/internals/mode-switch.md` describes the steps, and
//! `tests/switch-model` checks every interleaving of them with the functions of this file.
//!
//! ```text
//! home, generation g      Mode{g, home, next: target} ........ Mode{g+1, target}
//!                               | copied, with positions             | copied last
//! target                        v                                    v
//!                         Mode{g, home, next: target} ........ Mode{g+1, target}: it serves
//! ```

use mutants::Mutant;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{CommitError, ControllerEpoch, ControllerId, Position, Record};

/// The generation of a cluster that never switched. Its store may hold no [`ModeRecord`] at all.
pub const FIRST_GENERATION: u32 = 1;

/// Identifies a store.
///
/// It is a trait because the model checker in `tests/switch-model` uses smaller identifiers.
pub trait StoreId: Clone {
    /// Whether both values identify the same store, even if their addresses differ.
    fn is(&self, other: &Self) -> bool;
}

/// The type of a metadata store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    Raft,
    ZooKeeper,
}

/// The spelling used in commands and responses.
impl std::fmt::Display for Mode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Raft => "raft",
            Self::ZooKeeper => "zookeeper",
        })
    }
}

/// A store of metadata, and how to reach it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Store {
    /// A quorum of controllers.
    Raft {
        /// Random for each new quorum; nil for the quorum that the cluster was bootstrapped with.
        group: Uuid,
        /// The voters that bootstrapped the quorum.
        voters: Vec<InitialVoter>,
    },
    ZooKeeper {
        /// host:port,... and an optional chroot.
        connect: String,
    },
}

/// One of the controllers that bootstrap a raft quorum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitialVoter {
    pub id: ControllerId,
    /// host:port of its gRPC services.
    pub endpoint: String,
}

impl Store {
    pub fn mode(&self) -> Mode {
        match self {
            Self::Raft { .. } => Mode::Raft,
            Self::ZooKeeper { .. } => Mode::ZooKeeper,
        }
    }

    /// The ZooKeeper connect string; empty for a raft quorum.
    pub fn zookeeper_connect(&self) -> &str {
        match self {
            Self::Raft { .. } => "",
            Self::ZooKeeper { connect } => connect,
        }
    }
}

impl StoreId for Store {
    /// All ZooKeeper ensembles compare as the same store. Only one is in use at a time, and the
    /// generation distinguishes them.
    fn is(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Raft { group, .. }, Self::Raft { group: other, .. }) => group == other,
            (Self::ZooKeeper { .. }, Self::ZooKeeper { .. }) => true,
            _ => false,
        }
    }
}

/// The durable record that determines which store serves. After a switch, the old store keeps the
/// record that names its successor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModeRecord<S = Store> {
    /// The generation of the serving store. It increases with every mode switch or recovery.
    pub generation: u32,
    pub serves: S,
    /// The target store of the switch in progress.
    pub next: Option<S>,
    /// When the previous store stopped accepting changes, in Unix milliseconds; 0 if no switch led
    /// to this store.
    pub left_at_ms: i64,
}

/// The last known location of the metadata, which a controller persists on its own disk.
///
/// It only determines which stores to open, and is never sufficient to let a store serve.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hint<S = Store> {
    pub generation: u32,
    pub home: S,
    /// The target store of a switch in progress, or the store that `home` names as its successor.
    pub target: Option<S>,
    /// An operator declared the stores of all generations below this one lost. This controller
    /// never serves from them again, even if they come back. 0 if no store was lost.
    #[serde(default)]
    pub lost_before: u32,
}

/// An observation from which a controller learns which store has the metadata.
#[derive(Clone, Copy, Debug)]
pub enum Seen<'a, S = Store> {
    /// The mode record of the home store: the one that the controller believes has the metadata.
    Home(&'a ModeRecord<S>),
    /// The mode record of the target store that the controller has open.
    Target(&'a ModeRecord<S>),
    /// Another controller's note of which store has the metadata.
    Peer(&'a Hint<S>),
}

impl Hint {
    /// The store that holds the metadata, as a controller should open it. A raft quorum that the
    /// cluster has switched to already exists, so its initial voters are omitted: otherwise a
    /// controller with a new disk would bootstrap a second, empty quorum.
    pub fn home_to_open(&self) -> Store {
        match &self.home {
            Store::Raft { group, .. } if self.generation > FIRST_GENERATION => {
                Store::Raft { group: *group, voters: Vec::new() }
            }
            home => home.clone(),
        }
    }
}

impl<S: StoreId> Hint<S> {
    /// Returns this note of the metadata's location, updated with an observation. A controller
    /// whose generation changes loses any leadership, even if the same store serves again.
    pub fn learn(&self, seen: Seen<'_, S>) -> Self {
        let at = |generation, home: &S, target: Option<&S>| {
            let target = target.filter(|target| !target.is(home)).cloned();
            Self { generation, home: home.clone(), target, lost_before: self.lost_before }
        };
        match seen {
            // Ignore a store of an older generation that has come back.
            Seen::Home(mode) if mode.generation < self.generation => self.clone(),
            Seen::Home(mode) if mode.serves.is(&self.home) => {
                at(mode.generation, &self.home, mode.next.as_ref())
            }
            // The home store names a successor. Keep it open until the successor is seen to serve,
            // because the target's leader must read this record from it.
            Seen::Home(mode) => at(self.generation, &self.home, Some(&mode.serves)),
            Seen::Target(mode) if mode.generation <= self.generation => self.clone(),
            Seen::Target(mode) => match &self.target {
                Some(target) if mode.serves.is(target) => {
                    at(mode.generation, target, mode.next.as_ref())
                }
                // The target has already served, and the cluster has switched away from it again.
                Some(target) => at(mode.generation - 1, target, Some(&mode.serves)),
                None => self.clone(),
            },
            Seen::Peer(hint) => {
                let lost_before = self.lost_before.max(hint.lost_before);
                let newer = if hint.generation > self.generation { hint } else { self };
                Self { lost_before, ..newer.clone() }
            }
        }
    }

    /// Whether the leader of the `home` store is the active controller, given that store's mode
    /// record.
    ///
    /// A record of an older generation belongs to a store that was lost and came back. A record of
    /// a newer generation must first be passed to [`Self::learn`].
    pub fn serves(&self, mode: Option<&ModeRecord<S>>) -> bool {
        if self.generation < self.lost_before {
            return false;
        }
        match mode {
            Some(mode) => mode.serves.is(&self.home) && mode.generation == self.generation,
            None => self.generation == FIRST_GENERATION,
        }
    }
}

/// Whether a store with the mode record `stored` accepts records that were decided in `generation`.
/// `new` is the [`ModeRecord`] among them, if any.
///
/// As a result, a store accepts no more writes once it has named its successor, and its generation
/// never decreases.
pub fn admits<S>(
    stored: Option<&ModeRecord<S>>,
    generation: u32,
    new: Option<&ModeRecord<S>>,
) -> bool {
    let Some(stored) = stored else { return true };
    generation >= stored.generation && new.is_none_or(|new| new.generation >= stored.generation)
}

/// Applies [`admits`] to a batch. Every store calls this when it commits.
pub fn check(
    stored: Option<&ModeRecord>,
    epoch: ControllerEpoch,
    records: &[Record],
) -> Result<(), CommitError> {
    let new = |record: &'_ Record| match record {
        Record::Mode(mode) => !admits(stored, epoch.generation, Some(mode)),
        _ => false,
    };
    let Some(mode) = stored else { return Ok(()) };
    if mutants::active(Mutant::WriteToLeftStore) {
        return Ok(());
    }
    if admits(stored, epoch.generation, None) && !records.iter().any(new) {
        return Ok(());
    }
    let current = ControllerEpoch { generation: mode.generation, term: 0 };
    Err(CommitError::Fenced { ours: epoch, current })
}

/// Whether the leader of the `target` store accepts a copied image that has the mode record `sent`
/// and is at `position`. The target has the mode record `stored`, and has copied its source up to
/// `copied`.
pub fn follows<S: StoreId, P: PartialOrd>(
    target: &S,
    stored: Option<&ModeRecord<S>>,
    copied: &P,
    sent: &ModeRecord<S>,
    position: &P,
) -> bool {
    let is_for_target = sent.next.as_ref().is_some_and(|next| next.is(target));
    is_for_target && position >= copied && stored.is_none_or(|it| sent.generation >= it.generation)
}

/// A report from the leader of a mode switch's target store: which store it is, and what it has
/// copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Confirmation<S = Store, P = (Position, u64)> {
    pub target: S,
    /// The copied position in the source, and the fingerprint of the image at that position.
    pub holds: P,
}

/// The mode record with which the active controller commits the switch, or `None` until the target
/// has confirmed every decided change. `mode` is the store's current record, and `decided`
/// identifies its current image.
pub fn successor<S: StoreId, P: PartialEq>(
    mode: &ModeRecord<S>,
    decided: &P,
    confirmed: Option<&Confirmation<S, P>>,
    left_at_ms: i64,
) -> Option<ModeRecord<S>> {
    let next = mode.next.as_ref()?;
    let is_complete = |holds: &P| holds == decided || mutants::active(Mutant::LeaveTooEarly);
    let confirmed = confirmed.filter(|it| it.target.is(next) && is_complete(&it.holds));
    confirmed.map(|_| ModeRecord {
        generation: mode.generation + 1,
        serves: next.clone(),
        next: None,
        left_at_ms,
    })
}

/// Whether the leader of the `target` store must complete the switch: the source's mode record
/// `source` names the target as serving, and the target does not have that record yet. The leader
/// verifies the copy first.
pub fn takes_over<S: StoreId>(
    target: &S,
    stored: Option<&ModeRecord<S>>,
    source: &ModeRecord<S>,
) -> bool {
    source.serves.is(target) && stored.is_none_or(|it| source.generation > it.generation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_quorum_of_a_cluster_is_bootstrapped_on_open() {
        let voters = vec![InitialVoter { id: 1, endpoint: "127.0.0.1:9093".into() }];
        let home = Store::Raft { group: Uuid::from_u128(1), voters };
        let first = Hint { generation: 1, home, target: None, lost_before: 0 };
        assert_eq!(first.home_to_open(), first.home);
        let switched = Hint { generation: 3, ..first };
        let Store::Raft { voters, .. } = switched.home_to_open() else { panic!("another mode") };
        assert!(voters.is_empty());
    }

    #[test]
    fn a_lost_store_stays_lost_after_later_observations() {
        let home = Store::ZooKeeper { connect: "zk1:2181".into() };
        let known = Hint { generation: 1, home, target: None, lost_before: 0 };
        assert!(known.serves(None));
        let updated = known.learn(Seen::Peer(&Hint { lost_before: 3, ..known.clone() }));
        assert!(!updated.serves(None));
        assert_eq!(updated.learn(Seen::Peer(&known)), updated);
        let home = updated.home.clone();
        let back = ModeRecord { generation: 2, serves: home.clone(), next: None, left_at_ms: 0 };
        assert!(!updated.learn(Seen::Home(&back)).serves(Some(&back)));
        let bootstrapped = ModeRecord { generation: 3, ..back };
        assert!(updated.learn(Seen::Home(&bootstrapped)).serves(Some(&bootstrapped)));
    }
}
