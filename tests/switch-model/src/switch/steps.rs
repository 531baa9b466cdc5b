//! The transitions of the switch model, including faults.

use metadata::switch::{
    CopyConfirmation, StoreHint, StoreObservation, accepts_commit, accepts_copy, should_take_over,
    switch_commit_record,
};

use super::{
    CONTROLLERS, ControllerActivity, ENSEMBLE, ModeRecord, ModelStoreId, NONE, Position,
    ProcessState, STORES, SwitchModel, TORN, TraceStep, World,
};
use crate::explorer::StepKind;

impl SwitchModel {
    /// Whether the metadata store would accept a write from controller `c`, which considers itself
    /// active.
    fn accepts_write(&self, world: &World, c: u8) -> bool {
        let it = world.controllers[c as usize];
        let store = world.stores[it.home as usize];
        let generation = !self.rules.changes_check_generation
            || accepts_commit(
                store.mode.to_record_unless_empty().as_ref(),
                it.generation.into(),
                None,
            );
        world.is_store_available(it.home)
            && store.term == it.term
            && store.image == it.image
            && generation
    }

    /// Passes each possible step of the active controller `c` to `take`.
    pub(super) fn active_controller_steps(
        &self,
        world: &World,
        c: u8,
        take: &mut dyn FnMut(StepKind, TraceStep, World),
    ) {
        let (rules, it) = (self.rules, world.controllers[c as usize]);
        let (home, store) = (it.home, world.stores[it.home as usize]);
        let step = |text| TraceStep { text, controller: c, store: home };
        let mut take = |kind, text, next: World| take(kind, step(text), next);
        let changed = |act| {
            let mut next = *world;
            next.controller(c).act = act;
            next
        };

        // A metadata change is sent, committed and acknowledged. The response may be lost.
        if it.act == ControllerActivity::Serving && world.truth.image <= self.bounds.changes {
            take(
                StepKind::Outside,
                "{c} sends a change to {s}",
                changed(ControllerActivity::Changing),
            );
        }
        if it.act == ControllerActivity::Changing
            && self.accepts_write(world, c)
            && world.truth.image <= self.bounds.changes
        {
            let mut next = *world;
            next.store(home).image += 1;
            let position = Position { image: it.image + 1, ..world.position(c) };
            next.broken = if store.mode.serves != home {
                1
            } else if (position.generation, position.term)
                < (world.truth.generation, world.truth.term)
            {
                2
            } else if position.image != world.truth.image + 1 {
                3
            } else {
                0
            };
            next.truth = position;
            take(StepKind::Program, "{s} accepts the change of {c}", next);
        }

        // Model the controller reloading the metadata store after a lost response or a leadership
        // change.
        let deposed = store.leader != c || store.term != it.term || !world.is_store_available(home);
        if deposed {
            let mut next = *world;
            next.become_standby(c);
            take(StepKind::Program, "{c} hears that it does not lead {s} any more", next);
        } else if matches!(it.act, ControllerActivity::Changing | ControllerActivity::Switching) {
            let mut next = *world;
            if store.mode.serves == home || !rules.unknown_reloads {
                let it = next.controller(c);
                (it.act, it.image) = (ControllerActivity::Serving, store.image);
                take(StepKind::Program, "{c} loads {s} and goes on serving", next);
            } else {
                next.update_active_store(
                    c,
                    StoreObservation::Home(&store.mode.to_production_record()),
                );
                next.become_standby(c);
                take(StepKind::Program, "{c} loads {s} and finds that it is left", next);
            }
        }

        // Step 1 of a mode switch: record the planned switch, or abort it.
        let leads = self.accepts_write(world, c) && (store.leader == c || !rules.abort_waits);
        let decides = matches!(it.act, ControllerActivity::Serving | ControllerActivity::Frozen)
            || (it.act == ControllerActivity::Switching && !rules.abort_waits);
        if leads
            && it.act == ControllerActivity::Serving
            && it.next == NONE
            && it.generation <= self.bounds.switches
        {
            let target = if home == ENSEMBLE { world.groups + 1 } else { ENSEMBLE };
            if (target as usize) < STORES {
                let mut next = *world;
                next.groups = next.groups.max(target);
                next.ensemble_off &= target != ENSEMBLE;
                next.store(home).mode.next = target;
                next.fire_mode_watches(home);
                next.controller(c).next = target;
                let record = next.stores[home as usize].mode.to_production_record();
                next.update_active_store(c, StoreObservation::Home(&record));
                take(StepKind::Outside, "1. {c} commits to {s} what comes next", next);
            }
        }
        if leads && decides && it.next != NONE && world.aborts_left > 0 {
            let mut next = *world;
            next.aborts_left -= 1;
            next.broken = if store.mode.serves == home { 0 } else { 5 };
            next.store(home).mode.next = NONE;
            next.fire_mode_watches(home);
            let it = next.controller(c);
            (it.next, it.act) = (NONE, ControllerActivity::Serving);
            let hint = StoreHint { target: None, ..it.hint() };
            next.apply_store_hint(c, &hint);
            take(StepKind::Outside, "somebody aborts: {c} takes `next` out of {s}", next);
        }

        // Steps 4 and 5 of a mode switch: stop accepting metadata changes, and commit the switch.
        if it.act == ControllerActivity::Serving && it.next != NONE {
            take(StepKind::Program, "4. {c} stops deciding", changed(ControllerActivity::Frozen));
        }
        if it.act == ControllerActivity::Frozen {
            take(
                StepKind::Program,
                "{c} has waited long enough and decides again",
                changed(ControllerActivity::Serving),
            );
            // Check whether the target store has confirmed copying the metadata. Try every store's
            // confirmation, because a delayed one from an earlier switch may arrive at this point.
            let known = ModeRecord { generation: it.generation, serves: home, next: it.next }
                .to_production_record();
            let confirmed = world.stores.iter().zip(0..).any(|(store, s)| {
                let target = if rules.confirmation_names_target { s } else { it.next };
                let holds = store.confirmed.min(it.image);
                let confirmation = CopyConfirmation { target: ModelStoreId(target), holds };
                switch_commit_record(&known, &it.image, Some(&confirmation), 0).is_some()
            });
            if !rules.confirm || confirmed {
                let next = changed(ControllerActivity::Switching);
                take(
                    StepKind::Program,
                    "5. {c} has the confirmation and sends `Mode` to {s}",
                    next,
                );
            }
        }
        if it.act == ControllerActivity::Switching
            && self.accepts_write(world, c)
            && store.mode.generation == it.generation
        {
            let mut next = *world;
            let mode = ModeRecord { generation: it.generation + 1, serves: it.next, next: NONE };
            if rules.names_successor {
                next.store(home).mode = mode;
                next.fire_mode_watches(home);
            } else {
                next.store(it.next).mode = mode;
            }
            take(StepKind::Program, "5. {s} accepts `Mode`: it is left", next);
        }
    }

    /// Passes to `take` each possible step of controller `t` as the leader of a switch's target
    /// store.
    pub(super) fn target_leader_steps(
        &self,
        world: &World,
        t: u8,
        take: &mut dyn FnMut(StepKind, TraceStep, World),
    ) {
        let (rules, it) = (self.rules, world.controllers[t as usize]);
        let target = it.target;
        if target == NONE
            || world.stores[target as usize].leader != t
            || !world.is_store_available(target)
        {
            return;
        }
        let store = world.stores[target as usize];
        let mut take = |text, next: World| {
            take(StepKind::Program, TraceStep { text, controller: t, store: target }, next);
        };

        // Step 2 of a switch: copy the metadata into the target store. The source is any controller
        // that claims to be active and switching to this store, even a deposed one.
        for a in 0..CONTROLLERS as u8 {
            let active = world.controllers[a as usize];
            let position = world.position(a);
            let mut mode = ModeRecord {
                generation: active.generation,
                serves: active.home,
                next: active.next,
            };
            if !rules.confirmation_names_target && active.next != NONE && active.home != target {
                mode.next = target;
            }
            let stored =
                store.mode.to_record_unless_empty().filter(|_| rules.copies_check_generation);
            let taken = accepts_copy(
                &ModelStoreId(target),
                stored.as_ref(),
                &store.copied,
                &mode.to_production_record(),
                &position,
            );
            if active.act == ControllerActivity::Standby || !taken {
                continue;
            }
            let mut next = *world;
            let copy = next.store(target);
            copy.mode = mode;
            if store.image != active.image && store.image != TORN {
                copy.image = TORN;
                take("2. {c} begins to write a difference to {s}", next);
            } else {
                (copy.image, copy.copied) = (active.image, position);
                copy.confirmed = copy.confirmed.max(active.image);
                if *copy != store {
                    take("2. {c} has brought {s} up to what it was sent", next);
                }
            }
        }

        // Step 6 of a mode switch: activate the target store once the old store's `ModeRecord`
        // names it as the active store.
        let source = world.stores[it.home as usize];
        let record = source.mode;
        let stored = store.mode.to_record_unless_empty().filter(|_| rules.copies_check_generation);
        let seen = rules.watch_first || it.watch == 0;
        if should_take_over(&ModelStoreId(target), stored.as_ref(), &record.to_production_record())
            && record != store.mode
            && seen
            && world.is_store_available(it.home)
        {
            let mut next = *world;
            let copy = next.store(target);
            if rules.finish_compares && store.image != source.image {
                let copying =
                    ModeRecord { generation: it.generation, serves: it.home, next: target };
                if store.mode == copying && store.image == TORN {
                    copy.image = source.image;
                    copy.copied = Position {
                        generation: it.generation,
                        term: source.term,
                        image: source.image,
                    };
                } else {
                    (copy.mode, copy.image) = (copying, TORN);
                }
                return take(
                    "6. {c} finds that {s} differs from the source, and copies again",
                    next,
                );
            }
            copy.mode = record;
            (copy.copied, copy.confirmed) = (Position { generation: 0, term: 0, image: 0 }, 0);
            if record.generation < store.mode.generation {
                next.broken = 6;
            }
            take("6. {c} copies the last record: {s} serves", next);
        }
    }

    /// Passes to `take` the steps in which controller `c` discovers the active metadata store and a
    /// switch's target store.
    pub(super) fn discovery_steps(
        &self,
        world: &World,
        c: u8,
        take: &mut dyn FnMut(StepKind, TraceStep, World),
    ) {
        let (rules, it) = (self.rules, world.controllers[c as usize]);
        let home = world.stores[it.home as usize].mode;
        let mut take = |text, store, next: World| {
            if next != *world {
                take(StepKind::Program, TraceStep { text, controller: c, store }, next);
            }
        };

        // Read the `ModeRecord` of the last store that this controller saw active. It may name a
        // mode switch's target, or a store that has already taken over.
        if it.act == ControllerActivity::Standby
            && world.is_store_available(it.home)
            && home.generation >= it.generation
        {
            if rules.watch_first || it.watch == 0 {
                let mut next = *world;
                next.controller(c).watch = u8::from(!rules.watch_first);
                if home.serves == it.home || rules.source_stays_open {
                    next.update_active_store(
                        c,
                        StoreObservation::Home(&home.to_production_record()),
                    );
                } else {
                    let generation = home.generation.into();
                    let hint = StoreHint {
                        generation,
                        home: ModelStoreId(home.serves),
                        target: None,
                        ..it.hint()
                    };
                    next.apply_store_hint(c, &hint);
                }
                take("{c} reads the record of {s}", it.home, next);
            } else if it.watch == 1 {
                let mut next = *world;
                next.controller(c).watch = 2;
                take("{c} watches the record of {s}", it.home, next);
            }
        }
        // Check whether the target store is serving, or has itself been superseded.
        if it.target != NONE && world.is_store_available(it.target) {
            let mode = world.stores[it.target as usize].mode;
            let mut next = *world;
            next.update_active_store(c, StoreObservation::Target(&mode.to_production_record()));
            take("{c} sees that {s} serves, or did", it.target, next);
        }
        // Let this controller learn from the other controllers that a later mode switch or recovery
        // has activated a newer store.
        for peer in world.controllers.iter().filter(|peer| peer.life == ProcessState::Up) {
            let mut next = *world;
            next.update_active_store(c, StoreObservation::Peer(&peer.hint()));
            take("{c} hears from a peer that {s} serves", peer.home, next);
        }
    }

    /// Passes to `take` the steps in which controller `c` wins a store's election or becomes
    /// active.
    pub(super) fn election_steps(
        &self,
        world: &World,
        c: u8,
        take: &mut dyn FnMut(StepKind, TraceStep, World),
    ) {
        let (rules, it) = (self.rules, world.controllers[c as usize]);
        for s in (0..STORES as u8).filter(|s| world.has_open(c, *s)) {
            let store = world.stores[s as usize];
            let mut take = |text, next| {
                take(StepKind::Program, TraceStep { text, controller: c, store: s }, next)
            };
            if store.leader == NONE && world.can_elect(s) {
                let mut next = *world;
                let store = next.store(s);
                (store.term, store.leader) = (store.term + 1, c);
                if !rules.copy_keeps_position {
                    store.copied = Position { generation: 0, term: 0, image: 0 };
                }
                if s == it.home {
                    next.become_standby(c);
                }
                take("{c} is elected in {s}", next);
            }
            let serves = match (rules.mode_names_store, rules.hint_outranks_store) {
                (false, _) => true,
                (true, true) => {
                    it.hint().is_store_serving(store.mode.to_record_unless_empty().as_ref())
                }
                (true, false) => store.mode.serves == s,
            };
            // Let a controller become active only on the metadata store recorded on its disk
            // (`home`). If either of the two rules below is disabled, allow any store that it
            // leads, including a mode switch's target.
            let at_home = s == it.home || !rules.mode_names_store || !rules.hint_outranks_store;
            let idle = it.act == ControllerActivity::Standby || it.home != s;
            if store.leader == c && at_home && serves && idle && world.is_store_available(s) {
                let mut next = *world;
                let generation = store.mode.generation.into();
                let target = (store.mode.next != NONE).then_some(ModelStoreId(store.mode.next));
                next.apply_store_hint(
                    c,
                    &StoreHint { generation, home: ModelStoreId(s), target, ..it.hint() },
                );
                let it = next.controller(c);
                (it.act, it.term, it.image) =
                    (ControllerActivity::Serving, store.term, store.image);
                it.next = store.mode.next;
                take("{c} loads {s} and is the active controller", next);
            }
        }
    }

    /// The steps that lose ZooKeeper during or after the commit of a switch to raft, and that
    /// recover the metadata from the raft store.
    pub(super) fn recovery_steps(
        &self,
        world: &World,
        take: &mut dyn FnMut(StepKind, TraceStep, World),
    ) {
        let mut take =
            |kind, text, next| take(kind, TraceStep { text, controller: 0, store: 1 }, next);
        let [ensemble, copy, _] = world.stores;
        let sent = (0..CONTROLLERS as u8).any(|c| {
            let it = world.controllers[c as usize];
            it.act == ControllerActivity::Switching
                && it.home == ENSEMBLE
                && self.accepts_write(world, c)
        });
        if !world.ensemble_off
            && copy.mode.serves == ENSEMBLE
            && (sent || ensemble.mode.serves == 1)
        {
            take(StepKind::Outside, "the ensemble is lost", World { ensemble_off: true, ..*world });
        }
        if !world.ensemble_off {
            return;
        }
        take(StepKind::Outside, "the ensemble is back", World { ensemble_off: false, ..*world });
        let all = world.controllers.iter().all(|it| it.life != ProcessState::Down);
        let leader =
            (0..CONTROLLERS as u8).find(|c| *c == copy.leader && world.is_store_available(1));
        let Some(t) = leader.filter(|_| copy.mode.serves == ENSEMBLE) else { return };
        if all || !self.rules.recovery_tells_all {
            let mut next = *world;
            let generation = copy.mode.generation + 1;
            next.store(1).mode = ModeRecord { generation, serves: 1, next: NONE };
            next.truth = Position { generation, term: 0, image: copy.image };
            next.broken = if copy.image == TORN { 7 } else { 0 };
            for c in 0..CONTROLLERS as u8 {
                let told = c == t || self.rules.recovery_tells_all;
                if told && world.controllers[c as usize].life == ProcessState::Up {
                    let generation = generation.into();
                    let hint = world.controllers[c as usize].hint();
                    next.apply_store_hint(
                        c,
                        &StoreHint { generation, home: ModelStoreId(1), target: None, ..hint },
                    );
                }
            }
            take(StepKind::Program, "a person has {s} take over", next);
        }
    }

    /// Generates the faults in which a mode switch's target store loses all copied metadata, or the
    /// newest change, while its confirmations of the copy are still in transit.
    pub(super) fn copy_loss_steps(
        &self,
        world: &World,
        take: &mut dyn FnMut(StepKind, TraceStep, World),
    ) {
        for (store, s) in world.stores.into_iter().zip(0..) {
            if world.faults_left == 0 || store.mode.next != s {
                continue;
            }
            let mut next = *world;
            next.faults_left -= 1;
            let step = |text| TraceStep { text, controller: 0, store: s };
            let copy = next.store(s);
            (copy.leader, copy.image) = (NONE, store.image.saturating_sub(1));
            copy.copied.image = copy.image;
            take(StepKind::Outside, step("{s} is restored from a backup"), next);
            let copy = next.store(s);
            (copy.mode, copy.image) =
                (ModeRecord { generation: 0, serves: NONE, next: NONE }, TORN);
            copy.copied = Position { generation: 0, term: 0, image: 0 };
            take(StepKind::Outside, step("{s} comes back empty"), next);
        }
    }

    /// Crashes, restarts and expired sessions.
    pub(super) fn failure_steps(
        &self,
        world: &World,
        c: u8,
        take: &mut dyn FnMut(StepKind, TraceStep, World),
    ) {
        let it = world.controllers[c as usize];
        let mut take =
            |kind, text, s, next| take(kind, TraceStep { text, controller: c, store: s }, next);
        if it.life == ProcessState::Down {
            let mut next = *world;
            next.controller(c).life = ProcessState::Up;
            take(StepKind::Program, "{c} starts again", NONE, next);
        }
        if world.faults_left == 0 || it.life != ProcessState::Up {
            return;
        }
        let mut next = *world;
        next.faults_left -= 1;
        for s in 0..STORES as u8 {
            if world.stores[s as usize].leader == c {
                let mut next = next;
                next.store(s).leader = NONE;
                take(
                    StepKind::Outside,
                    "{c} loses its session or majority in {s}, and does not know",
                    s,
                    next,
                );
            }
        }
        for store in next.stores.iter_mut().filter(|store| store.leader == c) {
            // Clear the store's leader: until the next election, a dead leader behaves like no
            // leader.
            store.leader = NONE;
        }
        next.become_standby(c);
        let it = next.controller(c);
        (it.life, it.watch) = (ProcessState::Down, 0);
        if !self.rules.hint_names_target {
            it.target = NONE;
        }
        take(StepKind::Outside, "{c} is killed", NONE, next);
        if self.bounds.for_ever && world.controllers.iter().all(|it| it.life != ProcessState::Gone)
        {
            next.controller(c).life = ProcessState::Gone;
            take(StepKind::Outside, "{c} is killed and never comes back", NONE, next);
        }
    }
}
