//! Generates faults of the links among three to five controllers and the ensemble, and standbys
//! that return with an older disk.
//!
//! The faults come in phases. A long phase outlasts the time within which a controller is due.

use super::generate::{ScenarioRng, new_setting};
use super::situations::{add_client, add_fault, once, step, wait};
use super::{
    ClientOperation, FaultKind, History, LinkFault, Machine, OperatorFault, Partition,
    ProducerKind, Topic,
};

const TOPIC: &str = "a";

pub(super) fn generate(rng: &mut ScenarioRng, seed: u64) -> History {
    let topic =
        Topic { name: TOPIC.into(), partitions: 1, replicas: vec![1, 2, 3], settings: Vec::new() };
    let controllers = rng.between(3, 5) as usize;
    let mut history =
        History { seed, brokers: 3, controllers, topics: vec![topic], ..History::default() };
    add_fault(&mut history, 0, 0, FaultKind::Operator(OperatorFault::Backup));
    let (mut at_ms, mut starts_ms) = (rng.between(200, 1_500), Vec::new());
    for _ in 0..rng.between(1, 3) {
        let lasts_ms =
            if rng.one_in(3) { rng.between(50, 3_000) } else { rng.between(6_000, 10_000) };
        starts_ms.push(at_ms);
        at_ms += add_phase(rng, &mut history, at_ms, lasts_ms);
        at_ms += *rng.one_of(&[0, 300, 1_500, 5_500]);
    }
    let to = Partition { topic: TOPIC.into(), index: 0 };
    let produce = ClientOperation::Produce { to, records: 1, bytes: 10, key: None };
    add_client(&mut history, ProducerKind::Idempotent, vec![step(produce, 10, at_ms / 10)]);
    let alter = |number: u64| {
        let setting = new_setting("max.message.bytes", 1_000_000 + number);
        [wait(number * 700), once(ClientOperation::Alter { topic: TOPIC.into(), setting })]
    };
    add_client(&mut history, ProducerKind::Once, (0..at_ms / 700).flat_map(alter).collect());
    if rng.one_in(4) {
        let at_ms = (*rng.one_of(&starts_ms) + rng.below(600)).saturating_sub(500);
        add_client(
            &mut history,
            ProducerKind::Once,
            vec![wait(at_ms), once(ClientOperation::Switch)],
        );
    }
    history
}

/// Adds the faults of one phase, and returns its duration.
fn add_phase(rng: &mut ScenarioRng, history: &mut History, at_ms: u64, lasts_ms: u64) -> u64 {
    let all = Vec::from_iter((1..=history.controllers).map(Machine::Controller));
    // Controller 1 is the first raft leader.
    let suspect = if rng.one_in(2) { all[0] } else { *rng.one_of(&all) };
    let others = Vec::from_iter(all.iter().copied().filter(|it| *it != suspect));
    let others = rng.some_of(&others, others.len());
    match rng.below(8) {
        0 | 1 => {
            let servers = [Machine::Server(1), Machine::Server(2)];
            let one_in = rng.between(2, 5);
            for (index, one) in all.iter().enumerate() {
                for other in all[index + 1..].iter().chain(&servers) {
                    if rng.one_in(one_in) {
                        add_link(rng, history, (at_ms, lasts_ms), *one, *other);
                    }
                }
            }
        }
        // One controller keeps one link, to a voter that every other majority needs.
        2 | 3 => {
            for other in others[1..].iter().chain(&[Machine::Server(1), Machine::Server(2)]) {
                add_link(rng, history, (at_ms, lasts_ms), suspect, *other);
            }
            if others.len() == 4 {
                add_fault(history, at_ms, lasts_ms, process_fault(rng, others[3]));
            }
        }
        // A port refuses connections for a moment. Much later, another controller loses its link.
        4 => {
            for (from, to) in [(others[0], suspect), (suspect, others[0])] {
                let refusal = FaultKind::Link { fault: LinkFault::Refuse, from, to };
                add_fault(history, at_ms, 500, refusal);
            }
            for other in &others[1..=(others.len() / 2).max(1)] {
                add_link(rng, history, (at_ms + 6_000, 2_500), suspect, *other);
            }
            return 8_500;
        }
        5 => {
            let one_way_ms = rng.between(50, 400);
            add_fault(history, at_ms, lasts_ms * 3, FaultKind::Distance { one_way_ms });
            let at_ms = at_ms + rng.below(lasts_ms / 2);
            add_fault(history, at_ms, lasts_ms * 2, process_fault(rng, suspect));
            return lasts_ms * 3;
        }
        _ => {
            add_fault(history, at_ms, rng.between(50, 1_000), FaultKind::RollBack(others[0]));
            let later_ms = at_ms + rng.below(lasts_ms);
            add_link(rng, history, (later_ms, at_ms + lasts_ms - later_ms), suspect, others[1]);
        }
    }
    if rng.one_in(3) {
        let controller = *rng.one_of(&all);
        let fault = if rng.one_in(3) {
            FaultKind::RollBack(controller)
        } else {
            process_fault(rng, controller)
        };
        add_fault(history, at_ms + rng.below(lasts_ms), rng.between(50, 4_000), fault);
    }
    lasts_ms
}

fn process_fault(rng: &mut ScenarioRng, controller: Machine) -> FaultKind {
    rng.one_of(&[FaultKind::Kill, FaultKind::PowerCut, FaultKind::Freeze])(controller)
}

/// Breaks a link in one direction, or in both.
fn add_link(
    rng: &mut ScenarioRng,
    history: &mut History,
    (at_ms, lasts_ms): (u64, u64),
    one: Machine,
    other: Machine,
) {
    let directions = [(one, other), (other, one)];
    let count = rng.between(1, 2) as usize;
    for (from, to) in rng.some_of(&directions, count) {
        let fault = *rng.one_of(&[LinkFault::Drop, LinkFault::Refuse]);
        add_fault(history, at_ms, lasts_ms, FaultKind::Link { fault, from, to });
    }
}
