//! Generates mode switches, with concurrent metadata changes and server failures between any two
//! steps.

use super::generate::{ScenarioRng, new_setting};
use super::{
    ClientOperation, ClientScript, FaultKind, History, Machine, MachineRole, Partition,
    ProducerKind, RepeatedOperation, ScheduledFault, Topic,
};

const TOPIC: &str = "w";
/// The interval between the starts of two switches.
const INTERVAL_MS: u64 = 3_000;
/// The approximate duration of a fault-free mode switch, as [to raft, to ZooKeeper].
const LASTS_MS: [u64; 2] = [60, 600];

/// Adds one to three switches between ZooKeeper and raft mode to `history`.
pub(super) fn add_mode_switches(rng: &mut ScenarioRng, history: &mut History) {
    if rng.one_in(2) {
        history.controllers = 3;
    }
    let first_ms = rng.below(2_000);
    let begins_ms: Vec<u64> =
        (0..rng.between(1, 3)).map(|number| first_ms + number * INTERVAL_MS).collect();
    let switches =
        begins_ms.iter().flat_map(|at_ms| [wait(*at_ms), step(ClientOperation::Switch, 0)]);
    history.clients.push(ClientScript { producer: ProducerKind::Once, steps: switches.collect() });
    add_topic_changes_during_switches(rng, history, &begins_ms);
    for begins_ms in begins_ms {
        for _ in 0..rng.below(4) {
            let soon_ms = *rng.one_of(&LASTS_MS);
            let at_ms = begins_ms + rng.below(soon_ms);
            let longest = *rng.one_of(&[100, 1_000, 4_000]);
            let (lasts_ms, what) =
                (rng.between(20, longest), random_fault(rng, history.controllers));
            history.faults.push(ScheduledFault { at_ms, lasts_ms, what });
        }
    }
}

/// Adds a client that alters a topic during each mode switch. The last commits to the old metadata
/// store are the ones that the new store could miss.
fn add_topic_changes_during_switches(
    rng: &mut ScenarioRng,
    history: &mut History,
    begins_ms: &[u64],
) {
    let (topic, replicas) = (TOPIC.to_owned(), (1..=history.brokers.min(3) as i32).collect());
    let new = Topic { name: topic.clone(), partitions: 1, replicas, settings: Vec::new() };
    history.topics.push(new);
    let mut steps = Vec::new();
    for (begins_ms, number) in begins_ms.iter().zip(1..) {
        steps.push(wait(*begins_ms));
        let to = Partition { topic: topic.clone(), index: 0 };
        steps.push(step(ClientOperation::Produce { to, records: 1, bytes: 100, key: None }, 0));
        let pause_ms = rng.below(50);
        for change in 0..rng.between(5, 20) {
            let setting = new_setting("max.message.bytes", 1_000_000 + 100 * number + change);
            steps.push(step(ClientOperation::Alter { topic: topic.clone(), setting }, pause_ms));
        }
    }
    history.clients.push(ClientScript { producer: ProducerKind::Idempotent, steps });
}

fn wait(until_ms: u64) -> RepeatedOperation {
    step(ClientOperation::Wait { until_ms }, 0)
}

fn step(operation: ClientOperation, pause_ms: u64) -> RepeatedOperation {
    RepeatedOperation { operation, times: 1, pause_ms }
}

/// Picks a random fault for a server that takes part in a mode switch, usually a controller.
fn random_fault(rng: &mut ScenarioRng, controllers: usize) -> FaultKind {
    let controller = Machine::Controller(rng.between(1, controllers as u64) as usize);
    let ensemble = Machine::Server(rng.between(1, 2) as usize);
    let broker = Machine::Broker(rng.between(1, 3) as usize);
    let at = *rng.one_of(&[controller, controller, controller, ensemble, broker]);
    match rng.below(6) {
        0 => FaultKind::Kill(at),
        1 => FaultKind::PowerCut(at),
        2 => FaultKind::Terminate(at),
        3 => FaultKind::Freeze(at),
        4 => FaultKind::Isolate {
            of: controller,
            from: *rng.one_of(&[MachineRole::Brokers, MachineRole::Controllers]),
        },
        _ => {
            let to = if at == controller { ensemble } else { controller };
            match rng.one_in(2) {
                true => FaultKind::Cut { from: at, to },
                false => FaultKind::Cut { from: to, to: at },
            }
        }
    }
}
