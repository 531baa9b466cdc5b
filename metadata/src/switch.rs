//! The live switch between two stores, as decisions without clock and IO.
//!
//! A switch is a failover into the next generation. One store serves while the other one is prepared as
//! its copy; then one record in the store that serves names the other as its successor. Nothing else
//! decides. `docs/internals/mode-switch.md` has the steps, and `tests/switch-model` walks through every order of
//! them with the functions of this file.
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

/// Names a store.
///
/// It is a trait because the explorer of `tests/switch-model` has shorter names.
pub trait StoreId: Clone {
    /// Whether both names mean one store, however they say how to reach it.
    fn is(&self, other: &Self) -> bool;
}

/// The kinds of stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    Raft,
    ZooKeeper,
}

/// As commands and answers write it.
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
        /// Drawn for each new quorum; nil for the one with which a cluster was founded.
        group: Uuid,
        /// Who founded it.
        voters: Vec<InitialVoter>,
    },
    ZooKeeper {
        /// host:port,... and an optional chroot.
        connect: String,
    },
}

/// A controller that founds a quorum together with others.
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

    /// Where the ensemble is; empty for a quorum of controllers.
    pub fn zookeeper_connect(&self) -> &str {
        match self {
            Self::Raft { .. } => "",
            Self::ZooKeeper { connect } => connect,
        }
    }
}

impl StoreId for Store {
    /// Ensembles are told apart by the generation in which they serve: one of them at a time is in use.
    fn is(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Raft { group, .. }, Self::Raft { group: other, .. }) => group == other,
            (Self::ZooKeeper { .. }, Self::ZooKeeper { .. }) => true,
            _ => false,
        }
    }
}

/// The durable record that decides which store serves. A store that was left keeps the one that names
/// its successor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModeRecord<S = Store> {
    /// Rises with every switch.
    pub generation: u32,
    pub serves: S,
    /// The store that is being prepared.
    pub next: Option<S>,
    /// When the store before decided its last change, in milliseconds since 1970. 0: never switched.
    pub left_at_ms: i64,
}

/// What a controller remembers on its own disk: where the metadata was when it last knew.
///
/// It tells which stores to open. It never lets a store serve.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hint<S = Store> {
    pub generation: u32,
    pub home: S,
    /// A store that is prepared, or that `home` names as its successor.
    pub target: Option<S>,
    /// A person gave up every store of an older generation for lost. None of them serves here again, even if
    /// it comes back. 0: none was lost.
    #[serde(default)]
    pub lost_before: u32,
}

/// What tells a controller where the metadata is.
#[derive(Clone, Copy, Debug)]
pub enum Seen<'a, S = Store> {
    /// The record of the store where it is at home.
    Home(&'a ModeRecord<S>),
    /// The record of the other store that it has open.
    Target(&'a ModeRecord<S>),
    /// What another controller remembers.
    Peer(&'a Hint<S>),
}

impl Hint {
    /// How a controller opens the store that serves. A raft quorum to which the cluster has switched exists already. So
    /// this names nobody who founds it: a controller with a new disk would found a second, empty one.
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
    /// What this controller should remember now. A controller that changes its generation leads nothing
    /// any more, also where the same store serves again.
    pub fn learn(&self, seen: Seen<'_, S>) -> Self {
        let at = |generation, home: &S, target: Option<&S>| {
            let target = target.filter(|target| !target.is(home)).cloned();
            Self { generation, home: home.clone(), target, lost_before: self.lost_before }
        };
        match seen {
            // An old store that came back.
            Seen::Home(mode) if mode.generation < self.generation => self.clone(),
            Seen::Home(mode) if mode.serves.is(&self.home) => {
                at(mode.generation, &self.home, mode.next.as_ref())
            }
            // It was left. It stays open until its successor is seen to serve: somebody has to read
            // the record there.
            Seen::Home(mode) => at(self.generation, &self.home, Some(&mode.serves)),
            Seen::Target(mode) if mode.generation <= self.generation => self.clone(),
            Seen::Target(mode) => match &self.target {
                Some(target) if mode.serves.is(target) => {
                    at(mode.generation, target, mode.next.as_ref())
                }
                // It served and has been left already.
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

    /// Whether the leader of the store `home` is the active controller, given the store's own record.
    ///
    /// An older record is that of a store which was lost and came back. A newer one must be learned first.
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

/// Whether a store takes records that were decided under `generation`, given its own record. `new`: the
/// [`ModeRecord`] among them.
///
/// So a store that was left takes nothing more, and none goes back.
pub fn admits<S>(
    stored: Option<&ModeRecord<S>>,
    generation: u32,
    new: Option<&ModeRecord<S>>,
) -> bool {
    let Some(stored) = stored else { return true };
    generation >= stored.generation && new.is_none_or(|new| new.generation >= stored.generation)
}

/// [`admits`] as every store applies it to a batch.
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

/// Whether the leader of the copy `target` takes an image with the record `sent` that stands at
/// `position`. The copy holds the record `stored`, and has followed its source up to `copied`.
pub fn follows<S: StoreId, P: PartialOrd>(
    target: &S,
    stored: Option<&ModeRecord<S>>,
    copied: &P,
    sent: &ModeRecord<S>,
    position: &P,
) -> bool {
    let meant = sent.next.as_ref().is_some_and(|next| next.is(target));
    meant && position >= copied && stored.is_none_or(|it| sent.generation >= it.generation)
}

/// What the leader of a copy says of it: of which store it speaks, and what that holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Confirmation<S = Store, P = (Position, u64)> {
    pub target: S,
    /// The position in the source, and the fingerprint of the image there.
    pub holds: P,
}

/// The record with which the active controller leaves its store, once the copy holds everything that it
/// ever decided. `mode` is the store's present record, `decided` what its image is.
pub fn successor<S: StoreId, P: PartialEq>(
    mode: &ModeRecord<S>,
    decided: &P,
    confirmed: Option<&Confirmation<S, P>>,
    left_at_ms: i64,
) -> Option<ModeRecord<S>> {
    let next = mode.next.as_ref()?;
    let is_whole = |holds: &P| holds == decided || mutants::active(Mutant::LeaveTooEarly);
    let confirmed = confirmed.filter(|it| it.target.is(next) && is_whole(&it.holds));
    confirmed.map(|_| ModeRecord {
        generation: mode.generation + 1,
        serves: next.clone(),
        next: None,
        left_at_ms,
    })
}

/// Whether the leader of the copy `target` must finish the switch: the record `source` of its source
/// names it, and the copy does not have that record yet. It verifies the copy first.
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
    fn only_the_first_quorum_of_a_cluster_is_founded_by_who_opens_it() {
        let voters = vec![InitialVoter { id: 1, endpoint: "127.0.0.1:9093".into() }];
        let home = Store::Raft { group: Uuid::from_u128(1), voters };
        let first = Hint { generation: 1, home, target: None, lost_before: 0 };
        assert_eq!(first.home_to_open(), first.home);
        let switched = Hint { generation: 3, ..first };
        let Store::Raft { voters, .. } = switched.home_to_open() else { panic!("another mode") };
        assert!(voters.is_empty());
    }

    #[test]
    fn a_lost_store_stays_lost_whatever_is_heard_later() {
        let home = Store::ZooKeeper { connect: "zk1:2181".into() };
        let known = Hint { generation: 1, home, target: None, lost_before: 0 };
        assert!(known.serves(None));
        let told = known.learn(Seen::Peer(&Hint { lost_before: 3, ..known.clone() }));
        assert!(!told.serves(None));
        assert_eq!(told.learn(Seen::Peer(&known)), told);
        let home = told.home.clone();
        let back = ModeRecord { generation: 2, serves: home.clone(), next: None, left_at_ms: 0 };
        assert!(!told.learn(Seen::Home(&back)).serves(Some(&back)));
        let founded = ModeRecord { generation: 3, ..back };
        assert!(told.learn(Seen::Home(&founded)).serves(Some(&founded)));
    }
}
