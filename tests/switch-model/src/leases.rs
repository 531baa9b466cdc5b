//! Models the leases of two brokers during a mode switch.
//!
//! Controller `A` leads the old metadata store, and controller `T` the new one. A broker's lease
//! and its session on the controller both last three ticks from the same heartbeat. The hazard is
//! that `T` moves leadership off a broker that still considers its lease valid. That broker would
//! acknowledge records that no other replica has.

use std::fmt;

use crate::explorer::{Model, ModelCheckRunner, StepKind};

const BROKERS: usize = 2;
/// How long a lease and a session last, in ticks.
const FULL: u8 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum SwitchStage {
    /// The old store's controller is active while the metadata is copied to the new store.
    Serving,
    /// The old store's controller has stopped accepting metadata changes.
    Frozen,
    /// The old metadata store's controller has sent the record that commits the mode switch.
    Sent,
    /// The old metadata store has committed the record that hands over to the new store.
    Left,
    /// The new store's controller is active.
    Taken,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum FencingState {
    No,
    /// The controller has fenced the broker, but the broker has not received that update yet.
    Unheard,
    Heard,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct Broker {
    follows_t: bool,
    /// The ticks until the broker considers the lease from its last heartbeat expired.
    beats: u8,
    /// The ticks until the broker considers its ZooKeeper session expired.
    ensemble: u8,
    znode: bool,
    cut_off: bool,
    /// Whether the broker's lease also requires a live ZooKeeper session.
    needs_ensemble: bool,
    /// Whether the broker's lease has expired. A heartbeat response restores it only if the
    /// broker's metadata is up to date.
    lapsed: bool,
    fenced: FencingState,
    /// The ticks left in the broker's session with the active controller. The next field, `heard`,
    /// is set once the new metadata store's controller has received a heartbeat from the broker.
    session: u8,
    heard: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct World {
    stage: SwitchStage,
    /// Whether the old metadata store's controller is still waiting to learn if the record that
    /// commits the mode switch was written.
    a_waits: bool,
    brokers: [Broker; BROKERS],
    faults_left: u8,
    /// The number of ticks during which a broker had no controller that responded to its
    /// heartbeats.
    gap: u8,
}

#[derive(Clone, Copy)]
struct SafetyRules {
    /// Whether the old metadata store's controller stops renewing broker leases between sending the
    /// record that commits the mode switch and learning the outcome.
    a_falls_silent: bool,
    /// Whether the new metadata store's controller requires a broker's znode only after that
    /// broker's first heartbeat. By then, the broker's own lease also depends on its ZooKeeper
    /// session.
    t_hears_first: bool,
    /// Whether the new metadata store's controller gives every broker a full session timeout when
    /// it takes over.
    fresh_sessions: bool,
    /// Whether the old store's controller delays the switch until every broker has registered its
    /// znode.
    waits_for_znodes: bool,
    /// Whether brokers track the expiry of their ZooKeeper session even before their lease depends
    /// on that session.
    counts_early: bool,
    /// Whether a broker's lease expires if a switch makes it depend on ZooKeeper while the broker
    /// has no live session there.
    new_need_lapses: bool,
}

impl SafetyRules {
    const fn new() -> Self {
        Self {
            a_falls_silent: true,
            t_hears_first: true,
            fresh_sessions: true,
            waits_for_znodes: true,
            counts_early: true,
            new_need_lapses: true,
        }
    }
}

struct LeaseModel {
    to_ensemble: bool,
    faults: u8,
    /// Whether the model runs without delays: heartbeats arrive every tick, and the switch takes at
    /// most one tick.
    calm: bool,
    rules: SafetyRules,
}

#[derive(Clone, Copy)]
pub(crate) struct TraceStep(&'static str, u8);

impl fmt::Display for TraceStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.replace("{b}", &format!("B{}", self.1 + 1)))
    }
}

impl Broker {
    fn has_unexpired_lease(&self) -> bool {
        self.beats > 0 && (!self.needs_ensemble || self.ensemble > 0)
    }

    fn has_valid_lease(&self) -> bool {
        self.has_unexpired_lease() && !self.lapsed
    }
}

impl LeaseModel {
    fn old_controller_responds(&self, world: &World) -> bool {
        match world.stage {
            SwitchStage::Serving | SwitchStage::Frozen => true,
            SwitchStage::Sent => !self.rules.a_falls_silent,
            SwitchStage::Left | SwitchStage::Taken => world.a_waits && !self.rules.a_falls_silent,
        }
    }

    fn gets_heartbeat_response(&self, world: &World, broker: &Broker) -> bool {
        if broker.follows_t {
            world.stage == SwitchStage::Taken
        } else {
            self.old_controller_responds(world)
        }
    }

    fn requires_broker_znodes(&self, world: &World) -> bool {
        self.to_ensemble == (world.stage == SwitchStage::Taken)
    }
}

impl Model for LeaseModel {
    type State = World;
    type Step = TraceStep;

    fn initial(&self) -> World {
        let in_ensemble = !self.to_ensemble;
        let broker = Broker {
            follows_t: false,
            beats: FULL,
            ensemble: if in_ensemble { FULL } else { 0 },
            znode: in_ensemble,
            cut_off: false,
            needs_ensemble: in_ensemble,
            lapsed: false,
            fenced: FencingState::No,
            session: FULL,
            heard: false,
        };
        let brokers = [broker; BROKERS];
        World {
            stage: SwitchStage::Serving,
            a_waits: false,
            brokers,
            faults_left: self.faults,
            gap: 0,
        }
    }

    fn for_each_step(&self, world: &World, take: &mut dyn FnMut(StepKind, TraceStep, World)) {
        let mut go = |kind, text, b: usize, next: World| take(kind, TraceStep(text, b as u8), next);
        let staged = |stage, a_waits| World { stage, a_waits, ..*world };
        let rules = self.rules;

        // Generate the transitions that advance the mode switch to its next stage.
        let znodes = world.brokers.iter().all(|it| it.znode);
        match world.stage {
            SwitchStage::Serving if znodes || !self.to_ensemble || !rules.waits_for_znodes => {
                go(StepKind::Program, "4. A stops deciding", 0, staged(SwitchStage::Frozen, false));
            }
            SwitchStage::Serving => {}
            SwitchStage::Frozen => {
                go(StepKind::Program, "A decides again", 0, staged(SwitchStage::Serving, false));
                go(StepKind::Program, "5. A sends the record", 0, staged(SwitchStage::Sent, true));
            }
            SwitchStage::Sent => {
                go(
                    StepKind::Program,
                    "the record was not accepted",
                    0,
                    staged(SwitchStage::Serving, false),
                );
                go(
                    StepKind::Program,
                    "5. the source accepts the record",
                    0,
                    staged(SwitchStage::Left, true),
                );
            }
            SwitchStage::Left => {
                let mut next = staged(SwitchStage::Taken, world.a_waits);
                for it in &mut next.brokers {
                    it.session = if rules.fresh_sessions { FULL } else { 0 };
                    it.heard = false;
                }
                go(StepKind::Program, "6. T serves", 0, next);
            }
            SwitchStage::Taken => {}
        }
        if world.a_waits && matches!(world.stage, SwitchStage::Left | SwitchStage::Taken) {
            go(StepKind::Program, "A learns that it is over", 0, staged(world.stage, false));
        }

        // Advance the clock by one tick. In a run without delays (`calm`), do so only after every
        // broker with a responding controller has sent its heartbeat.
        let asked = |it: &Broker| !self.gets_heartbeat_response(world, it) || it.beats == FULL;
        let gap = world.brokers.iter().any(|it| !self.gets_heartbeat_response(world, it));
        if !self.calm || (world.brokers.iter().all(asked) && (!gap || world.gap == 0)) {
            let mut next = *world;
            next.gap = u8::from(self.calm && gap);
            for it in &mut next.brokers {
                it.beats = it.beats.saturating_sub(1);
                it.session = it.session.saturating_sub(1);
                if it.cut_off {
                    it.ensemble = it.ensemble.saturating_sub(1);
                }
                it.lapsed |= !it.has_unexpired_lease();
            }
            go(StepKind::Program, "a tick passes", 0, next);
        }

        for (b, it) in world.brokers.iter().enumerate() {
            let with = |change: &dyn Fn(&mut Broker)| {
                let mut next = *world;
                change(&mut next.brokers[b]);
                next
            };
            let active = it.follows_t == (world.stage == SwitchStage::Taken);

            // Renew the broker's lease with a heartbeat. An expired lease stays expired if the
            // response shows that the broker's metadata is stale. Only the active controller can
            // detect that; a deposed one cannot.
            if self.gets_heartbeat_response(world, it) {
                let next = with(&|it| {
                    it.beats = FULL;
                    it.lapsed &=
                        !it.has_unexpired_lease() || (active && it.fenced == FencingState::Unheard);
                    if active {
                        (it.session, it.heard) = (FULL, it.follows_t);
                    }
                });
                let text = if it.follows_t { "T answers {b}" } else { "A answers {b}" };
                go(StepKind::Program, text, b, next);
            }
            if world.stage == SwitchStage::Taken && !it.follows_t {
                let next = with(&|it| {
                    (it.follows_t, it.needs_ensemble) = (true, self.to_ensemble);
                    if self.to_ensemble && !rules.counts_early {
                        it.ensemble = 0;
                    }
                    it.lapsed |= rules.new_need_lapses && !it.has_unexpired_lease();
                });
                go(StepKind::Program, "{b} finds T", b, next);
            }

            // Create or renew the broker's ZooKeeper session. It is needed in the later part of a
            // switch to ZooKeeper, and throughout a switch to raft.
            if !it.cut_off && (!it.znode || it.ensemble < FULL) {
                let next = with(&|it| (it.znode, it.ensemble) = (true, FULL));
                go(StepKind::Program, "the ensemble answers {b}", b, next);
            }
            if it.cut_off {
                go(
                    StepKind::Program,
                    "{b} reaches the ensemble again",
                    b,
                    with(&|it| it.cut_off = false),
                );
            } else if world.faults_left > 0 {
                let mut next = with(&|it| it.cut_off = true);
                next.faults_left -= 1;
                go(StepKind::Outside, "{b} is cut off from the ensemble", b, next);
            }
            if it.cut_off && it.znode && it.ensemble == 0 {
                go(StepKind::Program, "the znode of {b} expires", b, with(&|it| it.znode = false));
            }

            // The active controller fences or unfences the broker.
            let decides = matches!(world.stage, SwitchStage::Serving | SwitchStage::Taken);
            let counts = self.requires_broker_znodes(world)
                && (world.stage != SwitchStage::Taken || it.heard || !rules.t_hears_first);
            let dead = it.session == 0 || (counts && !it.znode);
            if decides && dead && it.fenced == FencingState::No {
                let next = with(&|it| it.fenced = FencingState::Unheard);
                go(StepKind::Program, "{b} is fenced, others lead its partitions", b, next);
            }
            if active && it.fenced == FencingState::Unheard {
                go(
                    StepKind::Program,
                    "{b} hears that it is fenced",
                    b,
                    with(&|it| it.fenced = FencingState::Heard),
                );
            }
            let ready = it.session > 0 && (!self.requires_broker_znodes(world) || it.znode);
            if decides && active && ready && it.fenced == FencingState::Heard {
                go(
                    StepKind::Program,
                    "{b} is unfenced",
                    b,
                    with(&|it| it.fenced = FencingState::No),
                );
            }
        }
    }

    fn violated_invariant(&self, world: &World) -> Option<&'static str> {
        if world.brokers.iter().any(|it| it.fenced == FencingState::Unheard && it.has_valid_lease())
        {
            return Some("I6: others lead the partitions of a broker that believes in its lease");
        }
        let hurt = |it: &Broker| it.fenced != FencingState::No || !it.has_valid_lease();
        if self.calm && world.brokers.iter().any(hurt) {
            return Some("I6: a healthy broker lost its lease through the switch");
        }
        None
    }

    fn is_healthy(&self, world: &World) -> bool {
        let active = world.stage == SwitchStage::Taken;
        let well =
            |it: &Broker| it.has_valid_lease() && it.fenced == FencingState::No && it.session > 0;
        active && world.brokers.iter().all(|it| well(it) && it.follows_t)
    }

    fn newest_generation(&self, world: &World) -> u8 {
        1 + u8::from(world.stage == SwitchStage::Taken)
    }

    fn canonical(&self, world: &World) -> World {
        let mut next = *world;
        next.brokers.sort();
        next
    }
}

type Mutant = (&'static str, bool, fn(&mut SafetyRules), &'static str);

#[rustfmt::skip]
const MUTANTS: [Mutant; 6] = [
    ("A answers while it waits for the outcome", false, |it| it.a_falls_silent = false, "I6"),
    ("T counts znodes from the first moment", false, |it| it.t_hears_first = false, "I6"),
    ("T gives no fresh sessions", false, |it| it.fresh_sessions = false, "I6"),
    ("a lease that begins to count has no past", false, |it| it.new_need_lapses = false, "I6"),
    ("A does not wait for the znodes", true, |it| it.waits_for_znodes = false, "I6"),
    ("a lease is counted only once it counts", true, |it| it.counts_early = false, "I6"),
];

pub(crate) fn check_all_models(report: &mut ModelCheckRunner) {
    let rules = SafetyRules::new();
    for (to_ensemble, name) in [(true, "to ZooKeeper"), (false, "to raft")] {
        let lossy = LeaseModel { to_ensemble, faults: 2, calm: false, rules };
        report.check_model("leases", &format!("{name}, heartbeats lost, 2 cuts"), "", &lossy);
        let calm = LeaseModel { to_ensemble, faults: 0, calm: true, rules };
        report.check_model(
            "leases",
            &format!("{name}, nobody fails: nobody may notice"),
            "",
            &calm,
        );
    }
    for (name, calm, mutate, expected) in MUTANTS {
        let mut rules = SafetyRules::new();
        mutate(&mut rules);
        let faults = if calm { 0 } else { 2 };
        report.check_model(
            "leases, mutant",
            name,
            expected,
            &LeaseModel { to_ensemble: true, faults, calm, rules },
        );
    }
}
