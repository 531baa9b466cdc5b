//! Generates scenarios that start at the previous feature level, with rolling upgrades, rollbacks and
//! attempts to finalize the latest.

use super::generate::ScenarioRng;
use super::situations::{add_client, add_fault, step, wait};
use super::{ClientOperation, FaultKind, History, Machine, ProducerKind};

/// Limits every server to the previous feature level. Half of these clusters are never upgraded.
pub(super) fn add_previous_level(rng: &mut ScenarioRng, history: &mut History) {
    history.has_previous_level = true;
    if rng.one_in(2) {
        return;
    }
    let controllers = (1..=history.controllers).map(Machine::Controller);
    let servers: Vec<Machine> =
        (1..=history.brokers).map(Machine::Broker).chain(controllers).collect();
    let mut at_ms = rng.below(1_000);
    for server in rng.some_of(&servers, servers.len()) {
        at_ms += rng.between(100, 500);
        add_fault(history, at_ms, rng.between(20, 300), FaultKind::Upgrade(server));
    }
    if rng.one_in(2) {
        let server = *rng.one_of(&servers);
        at_ms += rng.between(300, 600);
        add_fault(history, at_ms, rng.between(20, 300), FaultKind::Downgrade(server));
        add_fault(history, at_ms + rng.between(500, 1_200), 50, FaultKind::Upgrade(server));
    }
    // Request the new feature level repeatedly, starting early enough to race with the last server
    // restart.
    let steps = vec![wait(at_ms + rng.below(400)), step(ClientOperation::Finalize, 6, 250)];
    add_client(history, ProducerKind::Once, steps);
}
