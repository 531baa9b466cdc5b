//! Generates outages of whole clusters, from which one broker returns late, and leaders that die
//! with records that they never replicated.
//!
//! A late broker outlasts the time within which the others must elect a leader without it.

use super::generate::{ScenarioRng, new_setting};
use super::situations::{add_client, add_fault, once, step, wait};
use super::{
    ClientOperation, ContinuousProducer, FLUSH_AT_MIN_ISR, FaultKind, History, Machine, Partition,
    ProducerKind, Topic,
};

const TOPIC: &str = "a";
const START_MS: u64 = 1_500;
/// Longer than the availability checker allows for an election.
const LATE_MS: u64 = 17_000;

pub(super) fn generate(rng: &mut ScenarioRng, seed: u64) -> History {
    let brokers = *rng.one_of(&[3, 3, 4, 5]);
    let replicas = rng.some_of(&Vec::from_iter(1..=brokers as i32), 3);
    let partitions = *rng.one_of(&[1, 1, 3]);
    let settings = vec![new_setting("retention.ms", -1)];
    let topic = Topic { name: TOPIC.into(), partitions, replicas, settings };
    let controllers = *rng.one_of(&[1, 1, 3]);
    let mut history = History {
        seed,
        brokers,
        controllers,
        topics: vec![topic],
        overlap: true,
        ..History::default()
    };
    history.set_server_setting(FLUSH_AT_MIN_ISR, true);
    history.set_server_setting("janus.unclean.recovery.timeout.ms", rng.between(100, 1_000));
    for index in 0..partitions {
        let to = Partition { topic: TOPIC.into(), index };
        let stream = ContinuousProducer { to, keys: 0, pause_ms: 100, in_flight: 1 };
        add_client(
            &mut history,
            ProducerKind::Idempotent,
            vec![once(ClientOperation::Stream(stream))],
        );
    }
    match rng.below(5) {
        0 | 1 => cut_power_in_turn(rng, &mut history),
        2 | 3 => kill_all(rng, &mut history),
        _ => lose_unreplicated_records(rng, &mut history),
    }
    history
}

fn shuffled_brokers(rng: &mut ScenarioRng, history: &History) -> Vec<Machine> {
    rng.some_of(&Vec::from_iter((1..=history.brokers).map(Machine::Broker)), history.brokers)
}

/// One broker loses power, and the other servers soon after. The controllers return first.
fn cut_power_in_turn(rng: &mut ScenarioRng, history: &mut History) {
    let mut brokers = shuffled_brokers(rng, history);
    let mut late = *rng.one_of(&brokers);
    if !rng.one_in(3) {
        // Only the leader notices that a follower has stalled, and that leader returns last.
        let replicas = &history.topics[0].replicas;
        let follower = Machine::Broker(*rng.one_of(&replicas[1..]) as usize);
        brokers.sort_by_key(|it| *it != follower);
        late = Machine::Broker(replicas[0] as usize);
    }
    // The short gap ends before the first broker's session.
    let gap_max_ms = *rng.one_of(&[1_500, 1_500, 5_000]);
    let second_ms = START_MS + rng.between(1_000, gap_max_ms);
    let spread_ms = *rng.one_of(&[1, 1_000]);
    let back_ms = second_ms + spread_ms + rng.between(500, 8_000);
    for (index, broker) in brokers.into_iter().enumerate() {
        let at_ms = if index == 0 { START_MS } else { second_ms + rng.below(spread_ms) };
        let until_ms =
            back_ms + if broker == late { rng.between(2_000, 10_000) } else { rng.below(500) };
        add_fault(history, at_ms, until_ms - at_ms, FaultKind::PowerCut(broker));
    }
    if !rng.one_in(4) {
        let controllers = (1..=history.controllers).map(Machine::Controller);
        for server in controllers.chain([Machine::Server(1), Machine::Server(2)]) {
            let at_ms = second_ms + rng.below(spread_ms);
            add_fault(history, at_ms, rng.between(100, 500), FaultKind::PowerCut(server));
        }
    }
}

/// All brokers are killed while they write. One stays down, or hangs in its log recovery.
fn kill_all(rng: &mut ScenarioRng, history: &mut History) {
    history.tears_writes = !rng.one_in(3);
    let brokers = shuffled_brokers(rng, history);
    let spread_ms = *rng.one_of(&[1, 50, 500]);
    let late = rng.one_of(&[
        FaultKind::Kill,
        FaultKind::PowerCut,
        FaultKind::StallRecovery,
        FaultKind::StallRecovery,
    ])(brokers[0]);
    add_fault(history, START_MS + rng.below(spread_ms), LATE_MS, late);
    for broker in &brokers[1..] {
        let lasts_ms = rng.between(600, 1_500);
        add_fault(history, START_MS + rng.below(spread_ms), lasts_ms, FaultKind::Kill(*broker));
    }
    if rng.one_in(2) {
        for controller in (1..=history.controllers).map(Machine::Controller) {
            add_fault(history, START_MS, rng.between(100, 1_000), FaultKind::Kill(controller));
        }
    }
}

/// The leader takes records with acks=1 while its followers hang, and is killed.
fn lose_unreplicated_records(rng: &mut ScenarioRng, history: &mut History) {
    let replicas = history.topics[0].replicas.iter().map(|it| Machine::Broker(*it as usize));
    let replicas = Vec::from_iter(replicas);
    let frozen_ms = rng.between(500, 1_500);
    for follower in &replicas[1..] {
        add_fault(history, START_MS, frozen_ms, FaultKind::Freeze(*follower));
    }
    let lasts_ms = rng.between(1_000, 3_000);
    add_fault(history, START_MS + frozen_ms - 50, lasts_ms, FaultKind::Kill(replicas[0]));
    let to = Partition { topic: TOPIC.into(), index: 0 };
    let produce = ClientOperation::Produce { to, records: 1, bytes: 100, key: None };
    add_client(history, ProducerKind::Hasty, vec![wait(START_MS - 100), step(produce, 20, 20)]);
}
