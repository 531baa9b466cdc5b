//! Targeted scenarios: coordinated operations and faults on a dedicated topic.
//!
//! Independently generated steps and faults rarely produce a difficult interleaving, such as a
//! topic that is recreated while its old checkpoints still exist, or a clock jump while a group has
//! members. Each function here builds one such scenario, and randomizes the remaining details.

use super::generate::{KEYS, ScenarioRng, new_setting};
use super::{
    ClientOperation, ClientScript, FaultKind, History, Machine, MachineRole, Partition,
    ProducerKind, RepeatedOperation, ScheduledFault, Topic,
};

type TargetedScenario = fn(&mut ScenarioRng, &mut History);

const ALL: [TargetedScenario; 16] = [
    recreated_topic,
    isr_shrinks_to_leader,
    produce_to_idle_partition,
    broker_catches_up_while_fenced,
    isolated_leader,
    stale_leader_receives_writes,
    isolated_controller,
    controller_responses_are_lost,
    clock_jumps_with_group_members,
    list_offsets_on_new_leader,
    controller_dies_during_topic_deletion,
    corrupt_only_replica,
    unreadable_only_replica,
    corrupt_compacted_replica,
    backlog_of_many_partitions,
    successive_leaders_die,
];

const TOPIC: &str = "s";
const BROKERS: [usize; 3] = [1, 2, 3];

/// Adds the clients and faults of one randomly chosen scenario from `ALL` to `history`.
pub(super) fn add_targeted_scenario(rng: &mut ScenarioRng, history: &mut History) {
    let situation = *rng.one_of(&ALL);
    situation(rng, history);
}

/// A topic is deleted and recreated. The new topic must inherit neither committed offsets nor the
/// brokers' checkpoints.
fn recreated_topic(rng: &mut ScenarioRng, history: &mut History) {
    let again_ms = rng.between(2_000, 4_000);
    let kind = rng.below(3);
    let (trims, hangs, compacts) = (kind == 0, kind == 1, kind == 2);
    let settings = if compacts { compaction_settings(rng) } else { Vec::new() };
    add_topic(rng, history, 1, &settings);
    let key = compacts.then(|| rng.below(KEYS) as u32);
    let mut steps = vec![
        step(produce(0, 10, 100, key), rng.between(2, 10) as u32, 10),
        once(ClientOperation::Read { from: partition(0) }),
    ];
    // Commit for two groups, which map to different `__consumer_offsets` partitions and so often
    // have different coordinators.
    steps.extend(["g", "h"].map(|group| once(commit(group))));
    if trims {
        steps.push(once(ClientOperation::Trim { of: partition(0), keep: rng.below(3) as u32 }));
        // Time the checkpoints so that brokers write one before the topic is deleted, and are
        // killed before the next.
        history.set_server_setting(
            "replica.high.watermark.checkpoint.interval.ms",
            rng.between(800, 1_500),
        );
        for broker in BROKERS {
            let kill = FaultKind::Kill(Machine::Broker(broker));
            add_fault(history, again_ms + rng.between(50, 300), 500, kill);
        }
    } else if hangs {
        // Freeze two brokers, or freeze one and kill another. A group coordinator then either
        // receives the topic's deletion and recreation in one update, or fails over at that moment.
        // Leave broker 1 running, because clients contact it first.
        let others = rng.some_of(&BROKERS[1..], 2);
        let (frozen, other) = (Machine::Broker(others[0]), Machine::Broker(others[1]));
        add_fault(history, again_ms - 500, 1_500, FaultKind::Freeze(frozen));
        match rng.one_in(2) {
            true => add_fault(history, again_ms - 400, 1_500, FaultKind::Freeze(other)),
            false => add_fault(history, again_ms - 400, 2_500, FaultKind::Kill(other)),
        }
    }
    steps.extend([
        wait(again_ms),
        once(ClientOperation::Delete { topic: TOPIC.into() }),
        once(ClientOperation::Create { topic: TOPIC.into() }),
        step(produce(0, 1, 100, key), rng.between(1, 10) as u32, 5),
    ]);
    if let Some(key) = key {
        steps.push(once(ClientOperation::Erase { to: partition(0), key }));
        steps.push(step(produce(0, 10, 10, Some(KEYS as u32)), rng.between(10, 30) as u32, 50));
    }
    steps.extend(["g", "h"].map(|group| once(fetch_committed_offset(group))));
    add_client(history, ProducerKind::Idempotent, steps);
}

/// Two of three brokers are unavailable long enough to leave the ISRs, while a client produces.
fn isr_shrinks_to_leader(rng: &mut ScenarioRng, history: &mut History) {
    add_topic(rng, history, 1, &[]);
    let at_ms = rng.between(100, 1_000);
    let gone = rng.some_of(&BROKERS, 2);
    for broker in gone {
        let lasts_ms = rng.between(6_500, 8_000);
        add_fault(
            history,
            at_ms + rng.below(300),
            lasts_ms,
            FaultKind::Kill(Machine::Broker(broker)),
        );
    }
    let producer = *rng.one_of(&[ProducerKind::Once, ProducerKind::Idempotent]);
    let steps = vec![
        step(produce(0, 1, 100, None), 5, 20),
        wait(at_ms + 5_500),
        step(produce(0, 1, 100, None), 10, 50),
    ];
    add_client(history, producer, steps);
}

/// A partition is idle for longer than the maximum follower lag. Then a client produces while a
/// follower stalls briefly.
fn produce_to_idle_partition(rng: &mut ScenarioRng, history: &mut History) {
    let lag_ms = rng.between(2_000, 4_000);
    history.set_server_setting("replica.lag.time.max.ms", lag_ms);
    let partitions = rng.between(2, 4) as i32;
    add_topic(rng, history, partitions, &[]);
    let awake_ms = lag_ms + rng.between(500, 2_000);
    let each =
        |pause_ms| (0..partitions).map(move |it| step(produce(it, 1, 10, None), 1, pause_ms));
    let steps = each(0).chain([wait(awake_ms)]).chain(each(50)).collect();
    add_client(history, ProducerKind::Hasty, steps);
    let frozen = Machine::Broker(*rng.one_of(&BROKERS));
    add_fault(history, awake_ms - 100, lag_ms - 500, FaultKind::Freeze(frozen));
}

/// Scenario: a broker restarts, and its replicas catch up before the controller can unfence it.
fn broker_catches_up_while_fenced(rng: &mut ScenarioRng, history: &mut History) {
    let partitions = rng.between(1, 3) as i32;
    add_topic(rng, history, partitions, &[]);
    let steps = (0..partitions).map(|it| step(produce(it, 1, 100, None), 3, 20));
    add_client(history, ProducerKind::Once, steps.collect());
    let (at_ms, lasts_ms) = (rng.between(500, 5_000), rng.between(200, 600));
    add_fault(history, at_ms, lasts_ms, FaultKind::Kill(Machine::Broker(*rng.one_of(&BROKERS))));
    let back_ms = at_ms + lasts_ms + rng.between(8, 16);
    let frozen_ms = rng.between(1_000, 2_500);
    for controller in 1..=history.controllers {
        add_fault(history, back_ms, frozen_ms, FaultKind::Freeze(Machine::Controller(controller)));
    }
}

/// Scenario: a leader can reach clients and controllers, but none of its followers.
fn isolated_leader(rng: &mut ScenarioRng, history: &mut History) {
    add_topic(rng, history, 3, &[]);
    let at_ms = rng.between(500, 2_000);
    let isolated = Machine::Broker(*rng.one_of(&BROKERS));
    add_fault(
        history,
        at_ms,
        rng.between(9_000, 10_000),
        FaultKind::Isolate { of: isolated, from: MachineRole::Brokers },
    );
    let each = (0..3).map(|it| step(produce(it, 1, 100, None), 1, 200));
    let steps = each.clone().chain([wait(at_ms + 1_000)]).chain(each.clone()).collect();
    add_client(history, ProducerKind::Idempotent, steps);
}

/// A leader is partitioned from the controllers and replaced, but clients still produce to it. If
/// it was the only ISR member, an out-of-sync replica takes over.
fn stale_leader_receives_writes(rng: &mut ScenarioRng, history: &mut History) {
    add_topic(rng, history, 1, &[]);
    let brokers = replicas(history);
    let at_ms = rng.between(200, 1_000);
    if rng.one_in(2) {
        // Stop both followers until after the leader's broker session has expired.
        for (follower, later_ms) in brokers[1..].iter().zip([0, 100]) {
            add_fault(history, at_ms + later_ms, 4_500, FaultKind::Terminate(*follower));
        }
    }
    let unheard = FaultKind::Isolate { of: brokers[0], from: MachineRole::Controllers };
    add_fault(history, at_ms + 500, 11_000, unheard);
    let write = |times, pause_ms| step(produce(0, 1, 100, None), times, pause_ms);
    add_client(
        history,
        ProducerKind::Hasty,
        vec![write(10, 20), wait(at_ms + 1_000), write(22, 500)],
    );
}

/// Scenario: the active controller can reach the other controllers, but none of the brokers.
fn isolated_controller(rng: &mut ScenarioRng, history: &mut History) {
    history.controllers = 3;
    add_topic(rng, history, 1, &[]);
    let of = Machine::Controller(rng.between(1, 3) as usize);
    let isolated = FaultKind::Isolate { of, from: MachineRole::Brokers };
    add_fault(history, rng.between(500, 2_000), rng.between(9_000, 10_000), isolated);
    let steps = vec![step(produce(0, 1, 100, None), 5, 2_000)];
    add_client(history, ProducerKind::Once, steps);
}

/// The controller receives a broker's requests, but the responses are lost.
fn controller_responses_are_lost(rng: &mut ScenarioRng, history: &mut History) {
    history.controllers = 1;
    add_topic(rng, history, 1, &[]);
    let broker = Machine::Broker(*rng.one_of(&BROKERS));
    let deaf = FaultKind::Cut { from: Machine::Controller(1), to: broker };
    add_fault(history, rng.between(500, 2_000), rng.between(9_000, 10_000), deaf);
    add_client(history, ProducerKind::Once, vec![step(produce(0, 1, 100, None), 5, 2_000)]);
}

/// Scenario: the wall clocks of all machines jump while groups have members. It uses several
/// members, because a coordinator that relied on the wall clock would evict one member while
/// handling another's request.
fn clock_jumps_with_group_members(rng: &mut ScenarioRng, history: &mut History) {
    for _ in 0..rng.between(2, 4) {
        let stay_ms = rng.between(4_000, 7_000);
        let join = ClientOperation::Join { group: rng.one_of(&["m", "n"]).to_string(), stay_ms };
        add_client(history, ProducerKind::Once, vec![once(join)]);
    }
    let (at_ms, lasts_ms) = (rng.between(1_000, 2_500), rng.between(500, 5_000));
    let jump_ms = rng.between(7_000, 600_000) as i64;
    let ahead_ms = if rng.one_in(3) { -jump_ms } else { jump_ms };
    for broker in BROKERS {
        let jump = FaultKind::Clock { of: Machine::Broker(broker), ahead_ms };
        add_fault(history, at_ms, lasts_ms, jump);
    }
}

/// Scenario: a leader dies while one of its followers hangs, and clients request the end offset
/// before the new leader has an up-to-date high watermark.
fn list_offsets_on_new_leader(rng: &mut ScenarioRng, history: &mut History) {
    add_topic(rng, history, 1, &[]);
    let brokers = replicas(history);
    let at_ms = rng.between(100, 600);
    add_fault(history, at_ms, 1_500, FaultKind::Freeze(brokers[2]));
    // Kill the leader right after freezing the follower. With one more fetch, the next leader would
    // receive the latest high watermark.
    add_fault(history, at_ms + rng.between(1, 5), 800, FaultKind::Kill(brokers[0]));
    let write = step(produce(0, 1, 10, None), 80, rng.between(3, 8));
    add_client(history, ProducerKind::Once, vec![write]);
    let ask = step(ClientOperation::End { of: partition(0) }, 150, rng.between(3, 6));
    add_client(history, ProducerKind::Once, vec![ask]);
}

/// A controller deletes a topic and loses power before it reports the result, so the deletion is
/// retried. Meanwhile, another client has recreated the topic.
fn controller_dies_during_topic_deletion(rng: &mut ScenarioRng, history: &mut History) {
    history.controllers = 1;
    add_topic(rng, history, 1, &[]);
    let at_ms = rng.between(500, 3_000);
    let controller = Machine::Controller(1);
    // Drop the controller's responses to broker 1, which clients contact first.
    let unheard = FaultKind::Cut { from: controller, to: Machine::Broker(1) };
    add_fault(history, at_ms - 20, 300, unheard);
    add_fault(history, at_ms + rng.between(12, 40), 100, FaultKind::PowerCut(controller));
    let delete = vec![wait(at_ms), once(ClientOperation::Delete { topic: TOPIC.into() })];
    add_client(history, ProducerKind::Once, delete);
    let create = ClientOperation::Create { topic: TOPIC.into() };
    let create = vec![wait(at_ms + rng.between(5, 15)), once(create)];
    add_client(history, ProducerKind::Once, create);
}

/// The only replica of a partition has a corrupt block. It may return an error, but must not serve
/// wrong records.
fn corrupt_only_replica(rng: &mut ScenarioRng, history: &mut History) {
    let settings = [("min.insync.replicas", "1"), ("flush.messages", "1"), ("segment.ms", "100")];
    let settings = settings.map(|(key, value)| (key, value.to_owned()));
    let broker = *rng.one_of(&BROKERS);
    add_topic(rng, history, 1, &settings);
    history.topics.last_mut().expect("just added").replicas = vec![broker as i32];
    history.set_server_setting(
        "replica.high.watermark.checkpoint.interval.ms",
        rng.between(200, 1_000),
    );
    let steps = vec![
        step(produce(0, 1, 100, None), rng.between(10, 40) as u32, 20),
        wait(4_000),
        once(ClientOperation::End { of: partition(0) }),
    ];
    add_client(history, ProducerKind::Once, steps);
    let on = Machine::Broker(broker);
    add_fault(history, rng.between(2_000, 3_000), 300, FaultKind::Damage { of: partition(0), on });
}

/// Scenario: the only replica of a partition is unreadable when its broker starts, and readable at
/// the next start. The broker must not create an empty log for the partition in between.
fn unreadable_only_replica(rng: &mut ScenarioRng, history: &mut History) {
    add_topic(rng, history, 1, &[("min.insync.replicas", "1".to_owned())]);
    let broker = *rng.one_of(&BROKERS);
    history.topics.last_mut().expect("just added").replicas = vec![broker as i32];
    let at_ms = rng.between(1_000, 2_000);
    let write = step(produce(0, 1, 100, None), rng.between(10, 40) as u32, 20);
    let steps = vec![write, wait(at_ms + 2_500), once(ClientOperation::End { of: partition(0) })];
    add_client(history, ProducerKind::Once, steps);
    let on = Machine::Broker(broker);
    add_fault(history, at_ms, 200, FaultKind::Kill(on));
    add_fault(history, at_ms + 50, 800, FaultKind::Unreadable { of: partition(0), on });
    add_fault(history, at_ms + 1_500, 200, FaultKind::Kill(on));
}

/// Scenario: a replica of a compacted partition loses records to a corrupt block, and must fetch
/// them again, possibly uncompacted.
fn corrupt_compacted_replica(rng: &mut ScenarioRng, history: &mut History) {
    let settings = compaction_settings(rng);
    add_topic(rng, history, 1, &settings);
    history.set_server_setting("log.cleaner.backoff.ms", rng.between(50, 300));
    let mut steps = Vec::new();
    for _ in 0..rng.between(5, 8) {
        let key = Some(rng.below(KEYS) as u32);
        steps.push(step(produce(0, 5, 50, key), rng.between(2, 6) as u32, 50));
        steps.push(once(ClientOperation::Erase { to: partition(0), key: rng.below(KEYS) as u32 }));
    }
    steps.push(step(produce(0, 10, 50, Some(KEYS as u32)), 10, 100));
    add_client(history, ProducerKind::Idempotent, steps);
    let on = Machine::Broker(*rng.one_of(&BROKERS));
    add_fault(history, rng.between(500, 2_500), 100, FaultKind::Damage { of: partition(0), on });
}

/// Scenario: a broker with many idle partitions comes back after an outage. In each partition, it
/// lags by more than fits into one fetch response.
fn backlog_of_many_partitions(rng: &mut ScenarioRng, history: &mut History) {
    let response_bytes = rng.between(10_000, 40_000);
    history.set_server_setting("replica.fetch.response.max.bytes", response_bytes);
    history.set_server_setting("replica.fetch.max.bytes", rng.between(5_000, response_bytes));
    let partitions = rng.between(4, 8) as i32;
    add_topic(rng, history, partitions, &[]);
    let write = |it| step(produce(it, 1, 9_000, None), 4, 0);
    add_client(
        history,
        ProducerKind::Once,
        [wait(400)].into_iter().chain((0..partitions).map(write)).collect(),
    );
    add_fault(history, 200, 1_500, FaultKind::Kill(Machine::Broker(*rng.one_of(&BROKERS))));
}

/// Successive leaders die while a producer keeps writing, and retries some records on the next
/// leader.
fn successive_leaders_die(rng: &mut ScenarioRng, history: &mut History) {
    add_topic(rng, history, 1, &[]);
    let write = step(produce(0, 1, 100, None), 400, rng.below(3));
    add_client(history, ProducerKind::Idempotent, vec![write]);
    for (broker, turn) in replicas(history).into_iter().zip(0..) {
        let at_ms = 100 + turn * 500 + rng.below(300);
        add_fault(history, at_ms, 200, FaultKind::Kill(broker));
    }
}

fn compaction_settings(rng: &mut ScenarioRng) -> Vec<(&'static str, String)> {
    vec![
        ("cleanup.policy", "compact".to_owned()),
        ("min.cleanable.dirty.ratio", "0.01".to_owned()),
        ("internal.segment.bytes", rng.between(1_000, 3_000).to_string()),
        ("delete.retention.ms", rng.between(150, 500).to_string()),
    ]
}

fn add_topic(
    rng: &mut ScenarioRng,
    history: &mut History,
    partitions: i32,
    settings: &[(&str, String)],
) {
    let mut replicas = vec![1, 2, 3];
    replicas.rotate_left(rng.below(3) as usize);
    let settings = settings.iter().map(|(key, value)| new_setting(key, value)).collect();
    history.topics.push(Topic { name: TOPIC.to_owned(), partitions, replicas, settings });
}

pub(super) fn add_client(
    history: &mut History,
    producer: ProducerKind,
    steps: Vec<RepeatedOperation>,
) {
    history.clients.push(ClientScript { producer, steps });
}

pub(super) fn add_fault(history: &mut History, at_ms: u64, lasts_ms: u64, what: FaultKind) {
    history.faults.push(ScheduledFault { at_ms, lasts_ms, what });
}

/// The replicas of the last topic, initial leader first.
fn replicas(history: &History) -> Vec<Machine> {
    let topic = history.topics.last().expect("a situation adds one");
    topic.replicas.iter().map(|it| Machine::Broker(*it as usize)).collect()
}

fn partition(index: i32) -> Partition {
    Partition { topic: TOPIC.to_owned(), index }
}

fn produce(to: i32, records: u32, bytes: u32, key: Option<u32>) -> ClientOperation {
    ClientOperation::Produce { to: partition(to), records, bytes, key }
}

fn commit(group: &str) -> ClientOperation {
    ClientOperation::Commit { group: group.to_owned(), of: partition(0) }
}

fn fetch_committed_offset(group: &str) -> ClientOperation {
    ClientOperation::Committed { group: group.to_owned(), of: partition(0) }
}

pub(super) fn wait(until_ms: u64) -> RepeatedOperation {
    once(ClientOperation::Wait { until_ms })
}

pub(super) fn once(operation: ClientOperation) -> RepeatedOperation {
    step(operation, 1, 0)
}

pub(super) fn step(operation: ClientOperation, times: u32, pause_ms: u64) -> RepeatedOperation {
    RepeatedOperation { operation, times, pause_ms }
}
