//! Generates scenarios in which share groups consume a topic while brokers fail, replicas move and
//! settings change.

use kafka::ApiKey;

use super::generate::{KEYS, ScenarioRng, new_setting};
use super::incidents::add_incident;
use super::situations::{add_client, add_fault, once, step, wait};
use super::{
    ClientOperation, DelayedConnections, FaultKind, GroupMemberSpec, History, Machine, MachineRole,
    Partition, ProducerKind, ShareConsumer, Topic, TransactionalProducer,
};

const TOPIC: &str = "q";
const PRUNE_INTERVAL: &str = "share.coordinator.state.topic.prune.interval.ms";
/// The approximate time for which producers write and faults begin.
const ACTIVE_MS: u64 = 4_000;

pub(super) fn generate(rng: &mut ScenarioRng, seed: u64) -> History {
    let controllers = if rng.one_in(4) { 3 } else { 1 };
    let mut history = History { seed, brokers: 3, controllers, ..History::default() };
    add_settings(rng, &mut history);
    let has_transactions = rng.one_in(3);
    let is_compacted = !has_transactions && rng.one_in(6);
    let settings = [
        new_setting("cleanup.policy", "compact"),
        new_setting("min.cleanable.dirty.ratio", "0.01"),
        new_setting("segment.ms", rng.between(200, 1_000)),
    ];
    let (partitions, replicas) = (rng.between(1, 3) as i32, rng.some_of(&[1, 2, 3], 3));
    let settings = if is_compacted { settings.into() } else { Vec::new() };
    history.topics.push(Topic { name: TOPIC.into(), partitions, replicas, settings });
    for index in 0..partitions {
        add_producer(rng, &mut history, index, is_compacted);
    }
    if has_transactions {
        add_transactions(rng, &mut history, partitions);
    }
    for group in ["s", "u"].into_iter().take(if rng.one_in(4) { 2 } else { 1 }) {
        add_group(rng, &mut history, group, has_transactions);
    }
    add_administration(rng, &mut history, partitions, is_compacted);
    match rng.below(12) {
        0 | 1 => add_leader_change_during_write(rng, &mut history),
        2 => add_outage_during_trim(rng, &mut history),
        _ => {}
    }
    for _ in 0..rng.between(0, 4) {
        let at_ms = rng.between(200, ACTIVE_MS);
        add_queue_fault(rng, &mut history, at_ms);
    }
    if rng.one_in(3) {
        add_moves_of_followers(rng, &mut history, partitions);
    }
    if rng.one_in(3) {
        add_changed_settings(rng, &mut history);
    }
    if rng.one_in(6) {
        add_incident(rng, &mut history);
    }
    history
}

/// Removes a follower and adds it again. Each removal raises the leader epoch.
fn add_moves_of_followers(rng: &mut ScenarioRng, history: &mut History, partitions: i32) {
    let of = partition(rng.below(partitions as u64) as i32);
    let all = &history.topics[0].replicas;
    let mut steps = vec![wait(rng.below(ACTIVE_MS))];
    for _ in 0..rng.between(1, 3) {
        for to in [vec![all[0], *rng.one_of(&all[1..])], all.clone()] {
            steps.push(step(ClientOperation::Move { of: of.clone(), to }, 1, rng.below(600)));
        }
    }
    add_client(history, ProducerKind::Once, steps);
}

fn add_changed_settings(rng: &mut ScenarioRng, history: &mut History) {
    let all = [
        new_setting("share.isolation.level", "read_uncommitted"),
        new_setting("share.partition.max.record.locks", rng.between(101, 300)),
        new_setting("share.record.lock.duration.ms", 4_000),
        new_setting("errors.deadletterqueue.copy.record.enable", true),
    ];
    let count = rng.between(1, 3) as usize;
    for setting in rng.some_of(&all.each_ref(), count) {
        let change = ClientOperation::AlterGroup { group: "s".into(), setting: setting.clone() };
        add_client(history, ProducerKind::Once, vec![wait(rng.below(ACTIVE_MS)), once(change)]);
    }
}

fn add_settings(rng: &mut ScenarioRng, history: &mut History) {
    for (key, value) in [
        ("log.cleaner.backoff.ms", rng.between(100, 1_000)),
        ("group.share.min.heartbeat.interval.ms", GroupMemberSpec::HEARTBEAT_MS),
        ("group.share.heartbeat.interval.ms", GroupMemberSpec::HEARTBEAT_MS),
        ("group.share.min.session.timeout.ms", GroupMemberSpec::SESSION_MS),
        ("group.share.session.timeout.ms", GroupMemberSpec::SESSION_MS),
        ("group.share.assignment.interval.ms", *rng.one_of(&[0, 0, 1_000])),
        ("group.share.min.record.lock.duration.ms", 1_000),
        (ShareConsumer::LOCK_DURATION, rng.between(1_000, 4_000)),
        (ShareConsumer::DELIVERY_LIMIT, *rng.one_of(&[2, 3, 5, 10, 10])),
        ("group.share.partition.max.record.locks", 100),
        ("share.coordinator.state.topic.num.partitions", rng.between(1, 3)),
        ("log.roll.ms", *rng.one_of(&[300, 600_000])),
        (PRUNE_INTERVAL, *rng.one_of(&[100, 500, 300_000])),
    ] {
        history.set_server_setting(key, value);
    }
}

/// Writes in bursts, so that consumers also wait while nothing is produced.
fn add_producer(rng: &mut ScenarioRng, history: &mut History, index: i32, has_keys: bool) {
    let (mut steps, mut at_ms) = (Vec::new(), 0);
    while at_ms < ACTIVE_MS {
        let records_max = *rng.one_of(&[1, 5, 40]);
        let records = rng.between(1, records_max) as u32;
        let key = has_keys.then(|| rng.below(KEYS) as u32);
        let produce = ClientOperation::Produce { to: partition(index), records, bytes: 10, key };
        steps.extend([wait(at_ms), step(produce, rng.between(1, 6) as u32, rng.below(100))]);
        at_ms += rng.between(200, 1_800);
    }
    add_client(history, ProducerKind::Idempotent, steps);
}

fn add_transactions(rng: &mut ScenarioRng, history: &mut History, partitions: i32) {
    history.set_server_setting("transaction.state.log.num.partitions", 1);
    let count = rng.between(5, 10);
    let producer = TransactionalProducer {
        id: "p".into(),
        version: 2,
        to: (0..partitions).map(partition).collect(),
        count: count as u32,
        hold_ms: ACTIVE_MS / count,
        timeout_ms: rng.between(500, 4_000),
        input: None,
        abandons: rng.one_in(4),
    };
    add_client(history, ProducerKind::Idempotent, vec![once(ClientOperation::Transact(producer))]);
}

fn add_group(rng: &mut ScenarioRng, history: &mut History, group: &str, has_transactions: bool) {
    let common = ShareConsumer {
        group: group.into(),
        topic: TOPIC.into(),
        stay_ms: 0,
        hold_ms: 0,
        max_records: 0,
        from_earliest: rng.one_in(2),
        read_committed: has_transactions && !rng.one_in(4),
        has_dead_letters: rng.one_in(3),
    };
    let members = rng.between(1, 3);
    let rewinds = members == 1 && rng.one_in(3);
    for _ in 0..members {
        let mut steps = vec![wait(rng.below(800))];
        let rounds = if rewinds { 2 } else { rng.between(1, 2) };
        for _ in 0..rounds {
            steps.push(once(ClientOperation::Dequeue(ShareConsumer {
                stay_ms: rng.between(ACTIVE_MS / 2, ACTIVE_MS * 3 / 2) / rounds,
                hold_ms: *rng.one_of(&[10, 100, 400, 1_500]),
                max_records: *rng.one_of(&[1, 4, 20, 500]),
                ..common.clone()
            })));
            let rewind = ClientOperation::Rewind { group: group.into(), of: partition(0) };
            steps.extend(rewinds.then(|| once(rewind)));
        }
        add_client(history, ProducerKind::Once, steps);
    }
}

fn add_administration(rng: &mut ScenarioRng, history: &mut History, count: i32, has_keys: bool) {
    let of = partition(rng.below(count as u64) as i32);
    let operations = match rng.below(8) {
        0 if !has_keys => vec![ClientOperation::Trim { of, keep: rng.below(10) as u32 }],
        1 => {
            let replicas = rng.between(2, 3) as usize;
            vec![ClientOperation::Move { of, to: rng.some_of(&[1, 2, 3], replicas) }]
        }
        2 => {
            let (to, key) = (partition(count), has_keys.then_some(0));
            vec![
                ClientOperation::AddPartitions { topic: TOPIC.into(), count: count + 1 },
                ClientOperation::Produce { to, records: 3, bytes: 10, key },
            ]
        }
        _ => return,
    };
    let steps = [wait(rng.below(ACTIVE_MS))].into_iter().chain(operations.into_iter().map(once));
    add_client(history, ProducerKind::Idempotent, steps.collect());
}

/// Partition 0 moves away from its leader while that leader's write of the state is held back.
fn add_leader_change_during_write(rng: &mut ScenarioRng, history: &mut History) {
    let (at_ms, api) = (rng.between(800, ACTIVE_MS), ApiKey::WriteShareGroupState);
    // Records flow and are acknowledged at once, so that a write is in flight.
    let key = (!history.topics[0].settings.is_empty()).then_some(0);
    let produce = ClientOperation::Produce { to: partition(0), records: 1, bytes: 10, key };
    add_client(history, ProducerKind::Idempotent, vec![wait(at_ms - 500), step(produce, 30, 50)]);
    for _ in 0..2 {
        let consumer = ShareConsumer {
            group: "v".into(),
            topic: TOPIC.into(),
            stay_ms: at_ms + 3_000,
            hold_ms: 10,
            max_records: 20,
            from_earliest: true,
            read_committed: false,
            has_dead_letters: false,
        };
        add_client(history, ProducerKind::Once, vec![once(ClientOperation::Dequeue(consumer))]);
    }
    let delay =
        DelayedConnections { count: rng.between(1, 3) as u32, api, responses: false, on: None };
    add_fault(history, at_ms, rng.between(1_000, 2_500), FaultKind::DelayConnections(delay));
    let change =
        ClientOperation::Move { of: partition(0), to: history.topics[0].replicas[1..].into() };
    add_client(history, ProducerKind::Once, vec![wait(at_ms + rng.below(600)), once(change)]);
}

/// After the consumers have left, a share coordinator is the only replica in sync when it is due to
/// trim its log. It dies soon after the others are back.
fn add_outage_during_trim(rng: &mut ScenarioRng, history: &mut History) {
    history.set_server_setting(PRUNE_INTERVAL, 3 * ACTIVE_MS);
    let brokers = rng.some_of(&[1, 2, 3].map(Machine::Broker), 3);
    for broker in &brokers[1..] {
        add_fault(history, 3 * ACTIVE_MS - 1_000, ACTIVE_MS, FaultKind::Kill(*broker));
    }
    add_fault(history, 4 * ACTIVE_MS + 1_000, 500, FaultKind::Kill(brokers[0]));
}

fn add_queue_fault(rng: &mut ScenarioRng, history: &mut History, at_ms: u64) {
    let broker = Machine::Broker(rng.between(1, 3) as usize);
    let controller = Machine::Controller(rng.between(1, history.controllers as u64) as usize);
    let longest_ms = *rng.one_of(&[300, 1_500, 6_000]);
    let lasts_ms = rng.between(50, longest_ms);
    let fault = match rng.below(14) {
        0..3 => FaultKind::Kill(broker),
        3 => FaultKind::Terminate(broker),
        4 => FaultKind::PowerCut(broker),
        5 => FaultKind::Freeze(broker),
        6 => FaultKind::Isolate { of: broker, from: MachineRole::Controllers },
        7 => FaultKind::Isolate { of: broker, from: MachineRole::Brokers },
        8 => FaultKind::Cut { from: broker, to: Machine::Clients },
        9 => FaultKind::Kill(controller),
        10 => FaultKind::Delays { up_to_ms: rng.between(5, 100) },
        _ => {
            let api = *rng.one_of(&[
                ApiKey::WriteShareGroupState,
                ApiKey::WriteShareGroupState,
                ApiKey::ReadShareGroupState,
                ApiKey::InitializeShareGroupState,
                ApiKey::ShareFetch,
                ApiKey::ShareAcknowledge,
                ApiKey::Fetch,
                ApiKey::Fetch,
            ]);
            let (count, responses) = (rng.between(1, 4) as u32, rng.one_in(3));
            let on = rng.one_in(2).then_some(broker);
            // The broker dies while the requests or responses are held back.
            if !rng.one_in(3) {
                let at_ms = at_ms + rng.below(lasts_ms.min(1_000));
                add_fault(history, at_ms, rng.between(50, 3_000), FaultKind::Kill(broker));
            }
            FaultKind::DelayConnections(DelayedConnections { count, api, responses, on })
        }
    };
    add_fault(history, at_ms, lasts_ms, fault);
}

fn partition(index: i32) -> Partition {
    Partition { topic: TOPIC.into(), index }
}
