//! Three controllers, an ensemble, raft groups, brokers that follow; and the steps of a switch.
//!
//! What a controller decides is asked of `metadata::switch`, as the real ones do. `Rules` says which of its
//! answers a mutant ignores. Here is what a world consists of; `steps` has what may happen next, `explore` the
//! order and the judgement, `worlds` the worlds and mutants that are run.

mod explore;
mod steps;
mod worlds;

use std::fmt;

use metadata::switch::{Hint, Seen, StoreId};

pub(crate) use worlds::run;

/// A store, as `metadata::switch` is told of it.
#[derive(Clone, Copy, PartialEq)]
struct Name(u8);

impl StoreId for Name {
    fn is(&self, other: &Self) -> bool {
        self == other
    }
}

type Record = metadata::ModeRecord<Name>;

impl ModeRecord {
    fn record(self) -> Record {
        Record {
            generation: self.generation.into(),
            serves: Name(self.serves),
            next: (self.next != NONE).then_some(Name(self.next)),
            left_at_ms: 0,
        }
    }

    /// The record, unless the store is empty.
    fn stored(self) -> Option<Record> {
        (self.generation > 0).then(|| self.record())
    }
}

impl From<Record> for ModeRecord {
    fn from(record: Record) -> Self {
        Self {
            generation: record.generation as u8,
            serves: record.serves.0,
            next: record.next.map_or(NONE, |next| next.0),
        }
    }
}

impl Controller {
    fn hint(&self) -> Hint<Name> {
        Hint {
            generation: self.generation.into(),
            home: Name(self.home),
            target: (self.target != NONE).then_some(Name(self.target)),
            // Here a recovery raises the generation itself.
            lost_before: 0,
        }
    }
}

const CONTROLLERS: usize = 3;
const BROKERS: usize = 2;
/// Store 0 is the ZooKeeper ensemble, the others are raft groups in the order of their
/// founding.
const STORES: usize = 3;
const ENSEMBLE: u8 = 0;

/// No store, or no controller.
const NONE: u8 = 9;
/// The image of a copy that was interrupted half way. Real images are numbered from 1.
const TORN: u8 = 0;

/// The durable record that decides. Generation 0: the store is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct ModeRecord {
    generation: u8,
    /// The store that serves.
    serves: u8,
    /// The store that is being prepared.
    next: u8,
}

/// Where somebody is in the history of the metadata. The image is its number of changes: every
/// change is decided on the one before, so two images with the same number are the same, unless
/// somebody committed where he must not (which is what the model looks for).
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
    /// While this is a copy: up to where its leader has followed the source.
    copied: Position,
    /// The newest image that a leader of this copy ever confirmed. Confirmations may come late,
    /// from a leader that has been replaced: whatever was confirmed once may be believed at any
    /// time.
    confirmed: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Life {
    Up,
    Down,
    /// Never comes back.
    Gone,
}

/// What a controller does that believes it is the active one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Act {
    Standby,
    Serving,
    /// A change has been sent to the store.
    Changing,
    Frozen,
    /// The record of the commit point has been sent to the store.
    Switching,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct Controller {
    life: Life,
    /// The hint on its disk: the store that served when it last knew, and under which
    /// generation.
    generation: u8,
    home: u8,
    /// The other store that it has open: one that is prepared, or that its home names as
    /// successor.
    target: u8,
    act: Act,
    /// Of the active controller: its term, its image, and the `next` that it knows of.
    term: u8,
    image: u8,
    next: u8,
    /// Only for the mutant that watches after it has read. 0: must read, 1: has read, 2:
    /// watches.
    watch: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct World {
    stores: [Store; STORES],
    controllers: [Controller; CONTROLLERS],
    brokers: [Position; BROKERS],
    /// The newest change that any store accepted, ever.
    truth: Position,
    /// Raft groups that have been planned so far.
    groups: u8,
    ensemble_off: bool,
    faults_left: u8,
    aborts_left: u8,
    /// Which sentence a step has broken.
    broken: u8,
    /// The rule of this name. It never changes.
    generation_ends_term: bool,
}

/// What may happen, and how often.
#[derive(Clone, Copy)]
struct Bounds {
    begins_in: u8,
    /// Brokers only listen here, so one stands for any number of them.
    brokers: usize,
    switches: u8,
    changes: u8,
    /// Crashes, lost sessions and needless elections together.
    faults: u8,
    /// One of the crashes may be for ever. Where none is, a planned switch must come to its end
    /// by itself; otherwise it is enough that somebody serves.
    for_ever: bool,
    aborts: u8,
    /// The ensemble may be switched off once it has been left.
    ensemble_goes: bool,
    /// The ensemble may be lost around the commit point, a person takes the copy with `janus
    /// mode recover`, and the ensemble may come back all the same.
    recovery: bool,
    /// Begin in raft, with an ensemble that was never told that it was left (restored from a
    /// backup).
    old_ensemble: bool,
    /// As one of the faults, a target that does not serve yet may come back empty or older.
    target_forgets: bool,
}

/// The rules of the switch. `Rules::new()` are those that hold; the text of the design, where
/// it is silent or wrong, and the mutants differ in single fields.
#[derive(Clone, Copy)]
struct Rules {
    /// Step 6 compares the target with what the source holds at last, and writes the
    /// difference.
    finish_compares: bool,
    /// The position of the copy is written with it, so that a new leader of the target knows
    /// it.
    copy_keeps_position: bool,
    /// The hint on disk names the target, too, before it is opened.
    hint_names_target: bool,
    /// The source stays open until the target serves.
    source_stays_open: bool,
    /// Stores refuse changes under a generation older than their `ModeRecord`.
    changes_check_generation: bool,
    /// They refuse to become a copy, or to serve, by the word of an older generation.
    copies_check_generation: bool,
    /// The commit point is a record in the source.
    names_successor: bool,
    /// The commit point waits until the target has confirmed the image.
    confirm: bool,
    /// The confirmation says of which target it speaks.
    confirmation_names_target: bool,
    /// Nobody aborts while the outcome of the commit point is unknown.
    abort_waits: bool,
    /// After an unknown outcome the store is loaded before anything else is sent.
    unknown_reloads: bool,
    /// A store that is led is served only if its own `ModeRecord` names it.
    mode_names_store: bool,
    /// A controller serves no store whose `ModeRecord` is older than its own hint.
    hint_outranks_store: bool,
    /// `janus mode recover` raises the hint of every controller before the target serves.
    recovery_tells_all: bool,
    /// Watches are set before reading.
    watch_first: bool,
    /// Brokers refuse what is older than what they have.
    brokers_compare: bool,
    /// Epochs have a generation.
    generations: bool,
    /// Who hears of a newer generation does not lead any more, also where the store is the
    /// same.
    generation_ends_term: bool,
}

impl Rules {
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

struct Switch {
    bounds: Bounds,
    rules: Rules,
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
        it.life == Life::Up && (it.home == s || it.target == s)
    }

    /// Whether the store can elect, commit and be read: a raft group lives in the controllers
    /// that have it open.
    fn available(&self, s: u8) -> bool {
        if s == ENSEMBLE {
            return !self.ensemble_off;
        }
        let members = (0..CONTROLLERS as u8).filter(|c| self.has_open(*c, s)).count();
        members * 2 > CONTROLLERS
    }

    /// A raft group is founded by all of its voters together, once.
    fn can_elect(&self, s: u8) -> bool {
        let founded = s == ENSEMBLE || self.stores[s as usize].term > 0;
        let all = || (0..CONTROLLERS as u8).all(|c| self.has_open(c, s));
        if founded { self.available(s) } else { all() }
    }

    fn position(&self, c: u8) -> Position {
        let it = self.controllers[c as usize];
        Position { generation: it.generation, term: it.term, image: it.image }
    }

    /// The controller has learned where the metadata is. It closes what it need not have open.
    fn learn(&mut self, c: u8, seen: Seen<'_, Name>) {
        let hint = self.controllers[c as usize].hint().learn(seen);
        self.remember(c, &hint);
    }

    fn remember(&mut self, c: u8, hint: &Hint<Name>) {
        let (generation, home) = (hint.generation as u8, hint.home.0);
        let target = hint.target.map_or(NONE, |target| target.0);
        let ends_term = self.generation_ends_term;
        let it = self.controller(c);
        if it.home != home || (it.generation != generation && ends_term) {
            it.act = Act::Standby;
            it.watch = 0;
        }
        (it.generation, it.home, it.target) = (generation, home, target);
        self.let_go(c);
        self.forget(c);
    }

    /// Gives up leadership in the stores that the controller has closed.
    fn let_go(&mut self, c: u8) {
        for s in 0..STORES as u8 {
            let is_open = self.has_open(c, s);
            let store = self.store(s);
            if store.leader == c && !is_open {
                store.leader = NONE;
            }
        }
    }

    /// What a standby does not remember.
    fn forget(&mut self, c: u8) {
        let it = self.controller(c);
        if it.act == Act::Standby {
            (it.term, it.image, it.next) = (0, 0, NONE);
        }
    }

    fn stand_by(&mut self, c: u8) {
        self.controller(c).act = Act::Standby;
        self.forget(c);
    }

    /// Watches on the `ModeRecord` of a store fire.
    fn mode_changed(&mut self, s: u8) {
        for it in &mut self.controllers {
            if it.home == s && it.watch == 2 {
                it.watch = 0;
            }
        }
    }
}

/// One line of a story.
#[derive(Clone, Copy)]
pub(crate) struct Step {
    text: &'static str,
    controller: u8,
    store: u8,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let store = match self.store {
            ENSEMBLE => "ZooKeeper".to_owned(),
            s => format!("raft group {s}"),
        };
        let text = self.text.replace("{c}", &format!("C{}", self.controller + 1));
        f.write_str(&text.replace("{s}", &store))
    }
}
