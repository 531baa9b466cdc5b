//! The initial state, transitions and invariants of the switch model.

use super::{
    BROKEN, BROKERS, CONTROLLERS, Controller, ControllerActivity, ENSEMBLE, ModeRecord, NONE,
    Position, ProcessState, STORES, Store, SwitchModel, TORN, TraceStep, World,
};
use crate::explorer::{Model, StepKind};

impl Model for SwitchModel {
    type State = World;
    type Step = TraceStep;

    fn initial(&self) -> World {
        let home = self.bounds.begins_in;
        let nowhere = Position { generation: 0, term: 0, image: 0 };
        let mut start = Position { generation: 1, term: 1, image: 1 };
        let mut stores = [Store {
            mode: ModeRecord { generation: 0, serves: NONE, next: NONE },
            image: TORN,
            term: 0,
            leader: NONE,
            copied: nowhere,
            confirmed: 0,
        }; STORES];
        let founded = &mut stores[home as usize];
        founded.mode = ModeRecord { generation: 1, serves: home, next: NONE };
        (founded.image, founded.term, founded.leader) = (1, 1, 0);
        let mut controllers = [Controller {
            life: ProcessState::Up,
            generation: 1,
            home,
            target: NONE,
            act: ControllerActivity::Standby,
            term: 0,
            image: 0,
            next: NONE,
            watch: 0,
        }; CONTROLLERS];
        controllers[0] =
            Controller { act: ControllerActivity::Serving, term: 1, image: 1, ..controllers[0] };
        if self.bounds.old_ensemble {
            let old = ModeRecord { generation: 1, serves: ENSEMBLE, next: NONE };
            stores[ENSEMBLE as usize] =
                Store { mode: old, image: 1, term: 1, ..stores[ENSEMBLE as usize] };
            let serving = &mut stores[home as usize];
            (serving.mode.generation, serving.image) = (2, 2);
            controllers.iter_mut().for_each(|it| it.generation = 2);
            controllers[0].image = 2;
            start = Position { generation: 2, term: 1, image: 2 };
        }
        World {
            stores,
            controllers,
            brokers: [start; BROKERS],
            truth: start,
            groups: home,
            ensemble_off: false,
            faults_left: self.bounds.faults,
            aborts_left: self.bounds.aborts,
            broken: 0,
            generation_ends_term: self.rules.generation_ends_term,
        }
    }

    fn for_each_step(&self, world: &World, take: &mut dyn FnMut(StepKind, TraceStep, World)) {
        for c in 0..CONTROLLERS as u8 {
            if world.controllers[c as usize].life == ProcessState::Up {
                if world.controllers[c as usize].act != ControllerActivity::Standby {
                    self.active_controller_steps(world, c, take);
                }
                self.target_leader_steps(world, c, take);
                self.discovery_steps(world, c, take);
                self.election_steps(world, c, take);
            }
            self.failure_steps(world, c, take);
        }
        // A broker may receive metadata from any controller that considers itself active.
        for c in 0..CONTROLLERS as u8 {
            if world.controllers[c as usize].act == ControllerActivity::Standby {
                continue;
            }
            let sent = world.position(c);
            for b in 0..self.bounds.brokers {
                let known = world.brokers[b];
                let newer = match (self.rules.brokers_compare, self.rules.generations) {
                    (true, true) => sent > known,
                    (true, false) => (sent.term, sent.image) > (known.term, known.image),
                    (false, _) => sent != known,
                };
                if newer {
                    let mut next = *world;
                    next.brokers[b] = sent;
                    next.broken = if sent.image < known.image { 4 } else { 0 };
                    let step = TraceStep {
                        text: "a broker takes metadata from {c}",
                        controller: c,
                        store: 0,
                    };
                    take(StepKind::Program, step, next);
                }
            }
        }
        if self.bounds.target_forgets {
            self.copy_loss_steps(world, take);
        }
        if self.bounds.recovery {
            self.recovery_steps(world, take);
        }
        let settled = |s: usize| s as u8 != ENSEMBLE && world.stores[s].mode.serves == s as u8;
        let left = (0..STORES).any(|s| settled(s) && world.stores[s].mode.next == NONE);
        if self.bounds.ensemble_goes && left && !world.ensemble_off {
            let mut next = *world;
            next.ensemble_off = true;
            let step = TraceStep {
                text: "the ensemble that was left is switched off",
                controller: 0,
                store: 0,
            };
            take(StepKind::Outside, step, next);
        }
    }

    fn violated_invariant(&self, world: &World) -> Option<&'static str> {
        if world.broken > 0 {
            return Some(BROKEN[world.broken as usize]);
        }
        // When counting active stores, skip a ZooKeeper ensemble that was lost or restored from a
        // backup. Its outdated mode record may still mark it as active, and controllers must ignore
        // that.
        let newest = world.stores.iter().map(|store| store.mode.generation).max();
        let counts = |s: usize| {
            !(self.bounds.recovery || self.bounds.old_ensemble)
                || Some(world.stores[s].mode.generation) == newest
        };
        let serving =
            (0..STORES).filter(|s| world.stores[*s].mode.serves == *s as u8 && counts(*s));
        if serving.clone().count() > 1 {
            return Some("I1: two stores serve");
        }
        if serving.clone().any(|s| world.stores[s].image != world.truth.image) {
            return Some("I2: the store that serves lacks an accepted change");
        }
        let active = world.controllers.iter().filter(|it| it.act != ControllerActivity::Standby);
        let mut epochs = active.map(|it| (it.generation, it.term));
        let (first, second) = (epochs.next(), epochs.next());
        if first.is_some()
            && (first == second
                || epochs.next().is_some_and(|it| Some(it) == first || Some(it) == second))
        {
            return Some("I1: two controllers lead under one epoch");
        }
        None
    }

    fn is_healthy(&self, world: &World) -> bool {
        let mut active = (0..CONTROLLERS as u8)
            .filter(|c| world.controllers[*c as usize].act != ControllerActivity::Standby);
        let (Some(c), None) = (active.next(), active.next()) else { return false };
        let it = world.controllers[c as usize];
        let store = world.stores[it.home as usize];
        let up = world.controllers.iter().filter(|it| it.life == ProcessState::Up);
        it.act == ControllerActivity::Serving
            && (self.bounds.for_ever || store.mode.next == NONE)
            && store.leader == c
            && store.term == it.term
            && store.mode.serves == it.home
            && store.image == it.image
            && world.is_store_available(it.home)
            && world.brokers[..self.bounds.brokers]
                .iter()
                .all(|broker| *broker == world.position(c))
            && up.clone().count() * 2 > CONTROLLERS
            && up.clone().all(|other| other.home == it.home)
    }

    fn newest_generation(&self, world: &World) -> u8 {
        let serving = (0..STORES)
            .map(|s| world.stores[s])
            .zip(0..)
            .filter(|(store, s)| store.mode.serves == *s);
        serving.map(|(store, _)| store.mode.generation).max().unwrap_or_default()
    }

    fn canonical(&self, world: &World) -> World {
        // Normalize controller ids by sorting the controllers by their state and by the stores that
        // they lead. No other part of the model state contains a controller id.
        let leads = |c: usize| world.stores.map(|store| store.leader == c as u8);
        let mut order = [0, 1, 2];
        order.sort_by_key(|c| (world.controllers[*c], leads(*c)));
        let mut next = *world;
        for (new, old) in order.into_iter().enumerate() {
            next.controllers[new] = world.controllers[old];
            for s in 0..STORES {
                if world.stores[s].leader == old as u8 {
                    next.stores[s].leader = new as u8;
                }
            }
        }
        next.brokers[..self.bounds.brokers].sort();
        next
    }
}
