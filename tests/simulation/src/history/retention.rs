//! Generates brokers that disagree on what has expired, and lets each of them lead.

use super::generate::{ScenarioRng, new_setting};
use super::situations::{add_client, add_fault, once, step, wait};
use super::{ClientOperation, FaultKind, History, Machine, Partition, ProducerKind, Topic};

const TOPIC: &str = "a";
/// Until then the brokers disagree, and afterwards the leaders change.
const FAILOVERS_MS: u64 = 3_500;

pub(super) fn generate(rng: &mut ScenarioRng, seed: u64) -> History {
    let replicas = rng.some_of(&[1, 2, 3], 3);
    let settings = vec![new_setting("internal.segment.bytes", rng.between(300, 2_000))];
    let topic = Topic { name: TOPIC.into(), partitions: 1, replicas: replicas.clone(), settings };
    let controllers = *rng.one_of(&[1, 1, 3]);
    let mut history =
        History { seed, brokers: 3, controllers, topics: vec![topic], ..History::default() };
    history.set_server_setting("log.retention.check.interval.ms", rng.between(100, 500));
    let brokers = Vec::from_iter(replicas.iter().map(|it| Machine::Broker(*it as usize)));
    match rng.below(3) {
        0 => add_wrong_clock(rng, &mut history, &brokers),
        1 => add_differing_files(rng, &mut history),
        _ => lower_retention_briefly(rng, &mut history, &brokers),
    }
    for index in 0..history.topics.len() {
        let to = Partition { topic: history.topics[index].name.clone(), index: 0 };
        let produce = ClientOperation::Produce { to, records: 2, bytes: 50, key: None };
        let steps = vec![step(produce.clone(), 15, 20), step(produce, 8, rng.between(100, 700))];
        add_client(&mut history, ProducerKind::Idempotent, steps);
    }
    let mut at_ms = FAILOVERS_MS;
    for broker in &brokers[..rng.between(1, 2) as usize] {
        let fault = rng.one_of(&[FaultKind::Terminate, FaultKind::Kill, FaultKind::PowerCut]);
        let lasts_ms = rng.between(200, 800);
        add_fault(&mut history, at_ms, lasts_ms, fault(*broker));
        at_ms += lasts_ms + rng.between(500, 1_500);
    }
    history
}

/// By one broker's clock, every record has expired.
fn add_wrong_clock(rng: &mut ScenarioRng, history: &mut History, brokers: &[Machine]) {
    history.topics[0].settings.push(new_setting("retention.ms", History::LONG_RETENTION_MS));
    let (of, ahead_ms) = (*rng.one_of(brokers), 2 * History::LONG_RETENTION_MS as i64);
    let jump = FaultKind::Clock { of, ahead_ms };
    add_fault(history, rng.between(500, 2_000), rng.between(600, 3_000), jump);
}

/// One broker's file keeps everything, and the others' files little. The second topic has no replica
/// on that broker.
fn add_differing_files(rng: &mut ScenarioRng, history: &mut History) {
    let key = *rng.one_of(&["log.retention.ms", "log.retention.bytes"]);
    let brokers = rng.some_of(&[1, 2, 3], 3);
    history.broker_settings.push((brokers[0] as usize, new_setting(key, -1)));
    for broker in &brokers[1..] {
        history.broker_settings.push((*broker as usize, new_setting(key, rng.between(100, 900))));
    }
    let replicas = brokers[1..].to_vec();
    history.topics.push(Topic { name: "b".into(), replicas, ..history.topics[0].clone() });
}

/// A client sees records expire, while a follower may be down. Then the topic keeps everything again.
fn lower_retention_briefly(rng: &mut ScenarioRng, history: &mut History, brokers: &[Machine]) {
    // A size is not below the local retention that the topic gets if it is tiered.
    let (key, least) = *rng.one_of(&[("retention.ms", 100), ("retention.bytes", 1_000)]);
    history.topics[0].settings.push(new_setting("retention.ms", -1));
    let alter = |value: i64| {
        once(ClientOperation::Alter { topic: TOPIC.into(), setting: new_setting(key, value) })
    };
    let reread = ClientOperation::Reread { from: Partition { topic: TOPIC.into(), index: 0 } };
    let lowered = alter(rng.between(least, least + 500) as i64);
    let steps = vec![wait(900), lowered, step(reread, 10, 100), alter(-1)];
    add_client(history, ProducerKind::Once, steps);
    if !rng.one_in(4) {
        let fault = rng.one_of(&[FaultKind::Terminate, FaultKind::Kill, FaultKind::PowerCut]);
        add_fault(history, rng.between(400, 1_300), rng.between(1_200, 2_000), fault(brokers[1]));
    }
}
