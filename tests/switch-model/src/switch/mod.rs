//! Models a mode switch with three controllers, a ZooKeeper ensemble, raft groups, and brokers that
//! follow the metadata.
//!
//! Controller decisions come from the production code in `metadata::switch`. A mutant (a
//! deliberately broken variant) disables some of the safety rules in `SafetyRules`. This module defines
//! the state, `steps` the transitions, `explore` the invariants, and `worlds` the configurations
//! and mutants.

mod explore;
mod steps;
mod worlds;

use std::fmt;

use metadata::switch::{StoreHint, StoreId, StoreObservation};

pub(crate) use worlds::check_all_models;

/// A store ID for `metadata::switch`.
#[derive(Clone, Copy, PartialEq)]
struct ModelStoreId(u8);

impl StoreId for ModelStoreId {
    fn is_same_as(&self, other: &Self) -> bool {
        self == other
    }
}

type ProductionModeRecord = metadata::ModeRecord<ModelStoreId>;

impl ModeRecord {
    fn to_production_record(self) -> ProductionModeRecord {
        ProductionModeRecord {
            generation: self.generation.into(),
            serves: ModelStoreId(self.serves),
            next: (self.next != NONE).then_some(ModelStoreId(self.next)),
            left_at_ms: 0,
        }
    }

    /// The store's mode record, or `None` if the store is empty.
    fn to_record_unless_empty(self) -> Option<ProductionModeRecord> {
        (self.generation > 0).then(|| self.to_production_record())
    }
}

impl From<ProductionModeRecord> for ModeRecord {
    fn from(record: ProductionModeRecord) -> Self {
        Self {
            generation: record.generation as u8,
            serves: record.serves.0,
            next: record.next.map_or(NONE, |next| next.0),
        }
    }
}

impl Controller {
    fn hint(&self) -> StoreHint<ModelStoreId> {
        StoreHint {
            generation: self.generation.into(),
            home: ModelStoreId(self.home),
            target: (self.target != NONE).then_some(ModelStoreId(self.target)),
            // Leave this at 0: the model's metadata recovery raises the store generation directly.
            lost_before: 0,
        }
    }
}

const CONTROLLERS: usize = 3;
const BROKERS: usize = 2;
/// The number of metadata stores. Store 0 is ZooKeeper. The others are raft quorums, because each
/// switch to raft creates a new one.
const STORES: usize = 3;
const ENSEMBLE: u8 = 0;

/// The sentinel id for no store or no controller.
const NONE: u8 = 9;
/// The image number of a partially copied metadata image. Complete images are numbered from 1.
const TORN: u8 = 0;

/// The durable record that says which metadata store is active. Its generation counts mode switches
/// and recoveries; 0 means that the store is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct ModeRecord {
    generation: u8,
    /// The active metadata store.
    serves: u8,
    /// The target store of a switch in progress.
    next: u8,
}

/// A position in the sequence of metadata changes. The model represents a metadata image by its
/// number of changes. Equal numbers mean equal images unless there was an illegal commit, which the
/// model checks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct Position {
    generation: u8,
    term: u8,
    image: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct Store {
    mode: ModeRecord,
    image: u8,
    term: u8,
    leader: u8,
    /// If this store is the target of a mode switch, the position up to which it has copied the old
    /// store's metadata.
    copied: Position,
    /// If this store is the target of a mode switch, the newest metadata image that it has
    /// confirmed as copied. A confirmation may arrive arbitrarily late, even from a deposed leader.
    confirmed: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum ProcessState {
    Up,
    Down,
    /// The controller has crashed and never restarts.
    Gone,
}

/// A controller's activity. In every state but `Standby`, it considers itself active.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum ControllerActivity {
    Standby,
    Serving,
    /// The controller has sent a metadata change to the store, and awaits the result.
    Changing,
    Frozen,
    /// The record that commits the switch has been sent to the store.
    Switching,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct Controller {
    life: ProcessState,
    /// The generation (the counter of mode switches and recoveries) of `home`, the last metadata
    /// store that this controller saw active. The controller persists both fields on its disk.
    generation: u8,
    home: u8,
    /// The second metadata store that the controller has open: a switch's target, or the store that
    /// has replaced the controller's current one (`home`).
    target: u8,
    act: ControllerActivity,
    /// The active controller's term. Like `image` and `next`, it is kept only in memory.
    term: u8,
    image: u8,
    next: u8,
    /// Used only when `SafetyRules::watch_first` is off. 0: the controller has yet to read the mode
    /// record, 1: it has read the record, 2: it has set its watch.
    watch: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct World {
    stores: [Store; STORES],
    controllers: [Controller; CONTROLLERS],
    brokers: [Position; BROKERS],
    /// The position of the newest metadata change that any store has ever accepted.
    truth: Position,
    /// The number of raft groups allocated so far, including those planned as a switch's target.
    groups: u8,
    ensemble_off: bool,
    faults_left: u8,
    aborts_left: u8,
    /// The violated invariant, as an index into `BROKEN`.
    broken: u8,
    /// The value of `SafetyRules::generation_ends_term`, which is constant during an exploration.
    generation_ends_term: bool,
}

/// The bounds of an exploration.
#[derive(Clone, Copy)]
struct Bounds {
    begins_in: u8,
    /// The number of brokers. They only receive metadata here, so one represents any number of
    /// them.
    brokers: usize,
    switches: u8,
    changes: u8,
    /// The total number of crashes, expired sessions and spurious elections.
    faults: u8,
    /// Whether one controller may crash permanently. If true, the liveness check requires only an
    /// active controller. If false, a planned mode switch must also complete.
    for_ever: bool,
    aborts: u8,
    /// Whether the ZooKeeper ensemble may be shut down after a switch to raft mode.
    ensemble_goes: bool,
    /// Whether ZooKeeper may be lost just as a switch to raft commits. An operator then activates
    /// the raft store with `janus mode recover`, and ZooKeeper may still return.
    recovery: bool,
    /// Start in raft mode, with an ensemble restored from a backup that predates the switch.
    old_ensemble: bool,
    /// Whether a fault may wipe or roll back a switch's target store before it becomes active.
    target_forgets: bool,
}

/// The safety rules of the mode switch. `SafetyRules::new()` enables all of them. Mutants (deliberately
/// broken variants of the model) disable individual rules.
#[derive(Clone, Copy)]
struct SafetyRules {
    /// Whether the target store compares itself with the source, and copies missing changes, before
    /// it becomes active.
    finish_compares: bool,
    /// Whether a mode switch's target store persists how far it has copied the old store, so that
    /// the position survives a leader change.
    copy_keeps_position: bool,
    /// Whether a controller records a mode switch's target store on its own disk before opening
    /// that store.
    hint_names_target: bool,
    /// Controllers keep the old metadata store open until the switch's target store is active.
    source_stays_open: bool,
    /// Whether a store rejects metadata changes from an older generation (the counter of mode
    /// switches and recoveries) than its own.
    changes_check_generation: bool,
    /// Whether a metadata store refuses to become a mode switch's target or the active store if the
    /// request has an older generation (the counter of mode switches and recoveries) than the
    /// store.
    copies_check_generation: bool,
    /// Whether a mode switch is committed by writing a record to the old metadata store that names
    /// the new one.
    names_successor: bool,
    /// Whether a mode switch is committed only after the target store has confirmed that it has
    /// copied the current metadata.
    confirm: bool,
    /// When a target store confirms that it has copied the metadata, the message names that store.
    confirmation_names_target: bool,
    /// Whether a mode switch cannot be aborted while the outcome of the write that commits it is
    /// unknown.
    abort_waits: bool,
    /// After a commit with an unknown outcome, a controller reloads the store before it writes
    /// again.
    unknown_reloads: bool,
    /// Whether a store's leader becomes the active controller only if that store's `ModeRecord`
    /// marks the store as active.
    mode_names_store: bool,
    /// Whether a controller refuses to become active on a metadata store whose generation (the
    /// counter of mode switches and recoveries) is older than the one on the controller's disk.
    hint_outranks_store: bool,
    /// Whether `janus mode recover` raises the generation (the counter of mode switches and
    /// recoveries) on every controller's disk before the recovered store becomes active.
    recovery_tells_all: bool,
    /// Whether controllers set their watch on the `ModeRecord` before they read it, so that they
    /// cannot miss a change.
    watch_first: bool,
    /// Brokers reject metadata that is older than their own.
    brokers_compare: bool,
    /// Whether controller epochs include the store generation, which counts mode switches and
    /// recoveries.
    generations: bool,
    /// Whether the active controller resigns when it learns of a later mode switch or recovery,
    /// even one that leads to the same store.
    generation_ends_term: bool,
}

impl SafetyRules {
    const fn new() -> Self {
        Self {
            finish_compares: true,
            copy_keeps_position: true,
            hint_names_target: true,
            source_stays_open: true,
            changes_check_generation: true,
            copies_check_generation: true,
            names_successor: true,
            confirm: true,
            confirmation_names_target: true,
            abort_waits: true,
            unknown_reloads: true,
            mode_names_store: true,
            hint_outranks_store: true,
            recovery_tells_all: true,
            watch_first: true,
            brokers_compare: true,
            generations: true,
            generation_ends_term: true,
        }
    }
}

struct SwitchModel {
    bounds: Bounds,
    rules: SafetyRules,
}

const BROKEN: [&str; 8] = [
    "",
    "I1: a store that does not serve accepted a change",
    "I1: a change was accepted under an epoch older than the newest that changed anything",
    "I2: a change was decided on an image that lacks an accepted one",
    "I3: a broker took older metadata after newer",
    "I5: an abort was accepted after the commit point",
    "I1: a store went back to an older generation",
    "I2: half a copy serves",
];

impl World {
    fn controller(&mut self, c: u8) -> &mut Controller {
        &mut self.controllers[c as usize]
    }

    fn store(&mut self, s: u8) -> &mut Store {
        &mut self.stores[s as usize]
    }

    fn has_open(&self, c: u8, s: u8) -> bool {
        let it = self.controllers[c as usize];
        it.life == ProcessState::Up && (it.home == s || it.target == s)
    }

    /// Whether metadata store `s` can hold elections, commit and serve reads. A raft group can do
    /// so only if a majority of the controllers have it open.
    fn is_store_available(&self, s: u8) -> bool {
        if s == ENSEMBLE {
            return !self.ensemble_off;
        }
        let members = (0..CONTROLLERS as u8).filter(|c| self.has_open(*c, s)).count();
        members * 2 > CONTROLLERS
    }

    /// Bootstrapping a raft group needs all voters. Later elections need a majority.
    fn can_elect(&self, s: u8) -> bool {
        let founded = s == ENSEMBLE || self.stores[s as usize].term > 0;
        let all = || (0..CONTROLLERS as u8).all(|c| self.has_open(c, s));
        if founded { self.is_store_available(s) } else { all() }
    }

    fn position(&self, c: u8) -> Position {
        let it = self.controllers[c as usize];
        Position { generation: it.generation, term: it.term, image: it.image }
    }

    /// Updates which metadata store controller `c` regards as active, and closes the stores that it
    /// no longer needs.
    fn update_active_store(&mut self, c: u8, seen: StoreObservation<'_, ModelStoreId>) {
        let hint = self.controllers[c as usize].hint().updated_with(seen);
        self.apply_store_hint(c, &hint);
    }

    fn apply_store_hint(&mut self, c: u8, hint: &StoreHint<ModelStoreId>) {
        let (generation, home) = (hint.generation as u8, hint.home.0);
        let target = hint.target.map_or(NONE, |target| target.0);
        let ends_term = self.generation_ends_term;
        let it = self.controller(c);
        if it.home != home || (it.generation != generation && ends_term) {
            it.act = ControllerActivity::Standby;
            it.watch = 0;
        }
        (it.generation, it.home, it.target) = (generation, home, target);
        self.resign_from_closed_stores(c);
        self.clear_active_state(c);
    }

    /// Gives up leadership in the stores that the controller has closed.
    fn resign_from_closed_stores(&mut self, c: u8) {
        for s in 0..STORES as u8 {
            let is_open = self.has_open(c, s);
            let store = self.store(s);
            if store.leader == c && !is_open {
                store.leader = NONE;
            }
        }
    }

    /// If controller `c` is a standby, clears the in-memory fields that only an active controller
    /// uses.
    fn clear_active_state(&mut self, c: u8) {
        let it = self.controller(c);
        if it.act == ControllerActivity::Standby {
            (it.term, it.image, it.next) = (0, 0, NONE);
        }
    }

    fn become_standby(&mut self, c: u8) {
        self.controller(c).act = ControllerActivity::Standby;
        self.clear_active_state(c);
    }

    /// Fires the watches on the `ModeRecord` of store `s`.
    fn fire_mode_watches(&mut self, s: u8) {
        for it in &mut self.controllers {
            if it.home == s && it.watch == 2 {
                it.watch = 0;
            }
        }
    }
}

/// One step of a counterexample trace.
#[derive(Clone, Copy)]
pub(crate) struct TraceStep {
    text: &'static str,
    controller: u8,
    store: u8,
}

impl fmt::Display for TraceStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let store = match self.store {
            ENSEMBLE => "ZooKeeper".to_owned(),
            s => format!("raft group {s}"),
        };
        let text = self.text.replace("{c}", &format!("C{}", self.controller + 1));
        f.write_str(&text.replace("{s}", &store))
    }
}
