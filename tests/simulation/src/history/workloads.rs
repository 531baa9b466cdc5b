//! Generates workloads of transactions, consumer groups and follower reads, with the faults most
//! likely to break each.

use kafka::ApiKey;

use super::generate::{Draw, setting};
use super::situations::{add_client, add_fault, once, step, wait};
use super::{
    Consumer, DelayedConnections, FaultKind, History, Kind, Machine, Member, MemberKind, Operation,
    Partition, Producer, REPLICA_SELECTOR, Setting, Step, Topic, TransactionalProducer,
};

/// The approximate running time of a transactional producer when no fault occurs.
const ACTIVE_MS: u64 = 2_000;

/// May add a workload of transactions, consumer groups or follower reads. It replaces all but one
/// of the first `random_clients` clients, to keep the run short.
pub(super) fn add(draw: &mut Draw, history: &mut History, random_clients: usize) {
    let add_workload = match draw.below(16) {
        0..4 => transactions,
        4..6 => group,
        6 => follower_reads,
        7 if draw.one_in(2) => markers_compacted_during_outage,
        7 => coordinators_die_in_turn,
        _ => return,
    };
    history.clients.drain(..random_clients.saturating_sub(1));
    add_workload(draw, history);
}

fn transactions(draw: &mut Draw, history: &mut History) {
    history.set("transaction.state.log.num.partitions", draw.between(1, 2));
    if draw.one_in(4) {
        compact_internal_topics(history);
    }
    let has_racks = !draw.one_in(3);
    if has_racks {
        enable_follower_reads(history);
    }
    let replicated = history.topics.iter().filter(|it| it.replicas.len() > 1);
    let shared: Vec<Partition> = replicated.map(|it| partition(&it.name, 0)).collect();
    let settings = output_settings(draw, history);
    let outputs = add_topic(draw, history, "x", 2, settings);
    for id in ["p", "q"].into_iter().take(draw.between(1, 2) as usize) {
        let other = shared.get(draw.below(3) as usize);
        add_producer(draw, history, id, outputs.iter().chain(other).cloned().collect());
    }
    let from = draw.one_of(&outputs).clone();
    let rack = has_racks.then(|| draw.between(1, 3) as i32);
    let consumer = Consumer { from, stay_ms: ACTIVE_MS + 500, read_committed: true, rack };
    add_application(history, vec![once(Operation::Poll(consumer))]);
    let at_ms = draw.between(200, ACTIVE_MS - 500);
    match draw.below(9) {
        0..3 => delay_request(draw, history, at_ms),
        3 => delay_marker(draw, history, at_ms / 2),
        4..7 => lose_log_end(draw, history, at_ms),
        7 => add_fault(
            history,
            at_ms / 2,
            draw.between(500, 4_000),
            FaultKind::Kill(any_broker(draw)),
        ),
        _ => {}
    }
}

fn output_settings(draw: &mut Draw, history: &mut History) -> Vec<Setting> {
    let mut settings = Vec::new();
    if draw.one_in(2) {
        settings.push(setting("internal.segment.bytes", draw.between(300, 1_000)));
        if !draw.one_in(4) {
            settings.push(setting("cleanup.policy", "compact"));
            settings.push(setting("min.cleanable.dirty.ratio", "0.01"));
            settings.push(setting("delete.retention.ms", draw.below(200)));
            // Run the cleaner often: it takes at least three compactions to remove a transaction
            // marker.
            history.set("log.cleaner.backoff.ms", draw.between(100, 300));
        }
    }
    settings
}

/// Adds a transactional producer. One in three gets a second instance with the same transactional
/// id.
fn add_producer(draw: &mut Draw, history: &mut History, id: &str, mut to: Vec<Partition>) {
    let version = draw.between(1, 2) as i16;
    let twin = draw.one_in(3).then(|| draw.between(1, 2) as i16);
    if version < 2 || twin == Some(1) {
        // Avoid topics that get deleted: pre-KIP-890 producers address topics by name, so the
        // checker could not tell whether the old or the new topic got a record.
        to.retain(|it| !history.deletes(&it.topic));
    }
    let input = draw.one_in(3).then(|| add_input(draw, history));
    let count = draw.between(6, 12);
    let producer = TransactionalProducer {
        id: id.to_owned(),
        version,
        to,
        count: count as u32,
        hold_ms: 2 * ACTIVE_MS / count,
        timeout_ms: draw.between(500, 4_000),
        input,
        abandons: draw.one_in(4),
    };
    if let Some(version) = twin {
        let twin = TransactionalProducer { version, count: 2, ..producer.clone() };
        add_application(
            history,
            vec![wait(draw.below(ACTIVE_MS)), once(Operation::Transact(twin))],
        );
    }
    add_application(history, vec![once(Operation::Transact(producer))]);
}

fn add_input(draw: &mut Draw, history: &mut History) -> Partition {
    let to = partition("i", 0);
    if history.topic(&to.topic).is_none() {
        add_topic(draw, history, &to.topic, 1, Vec::new());
        add_application(
            history,
            vec![once(Operation::Produce { to: to.clone(), records: 16, bytes: 10, key: None })],
        );
    }
    to
}

/// Adds a fault that delays a transactional request or response until after the sender has retried,
/// often into the next transaction.
fn delay_request(draw: &mut Draw, history: &mut History, at_ms: u64) {
    let (api, responses, longest_ms) = *draw.one_of(&[
        (ApiKey::EndTxn, false, 1_500),
        (ApiKey::EndTxn, true, 1_000),
        (ApiKey::Produce, false, 1_500),
        (ApiKey::TxnOffsetCommit, false, 1_500),
        (ApiKey::InitProducerId, false, 1_500),
        (ApiKey::AddPartitionsToTxn, false, 1_500),
        (ApiKey::AddPartitionsToTxn, true, 1_500),
        (ApiKey::AddPartitionsToTxn, true, 1_000),
        (ApiKey::AddPartitionsToTxn, true, 1_100),
        (ApiKey::WriteTxnMarkers, false, 8_500),
    ]);
    let delayed = DelayedConnections { count: draw.between(1, 2) as u32, api, responses, on: None };
    add_fault(
        history,
        at_ms,
        draw.between(longest_ms * 3 / 4, longest_ms),
        FaultKind::DelayConnections(delayed),
    );
}

/// Delays a transaction marker and kills the coordinator, whose successor resends it at once.
fn delay_marker(draw: &mut Draw, history: &mut History, at_ms: u64) {
    let brokers = draw.some_of(&[1, 2, 3].map(Machine::Broker), 3);
    let delayed = DelayedConnections {
        count: 1,
        api: ApiKey::WriteTxnMarkers,
        responses: false,
        on: Some(brokers[0]),
    };
    add_fault(history, at_ms, draw.between(1_000, 1_800), FaultKind::DelayConnections(delayed));
    add_fault(history, at_ms + 400, 50, FaultKind::Kill(brokers[1]));
    add_fault(history, at_ms + 700, 50, FaultKind::Kill(brokers[2]));
}

/// A replica misses the end of a transaction, and the others compact several times before it
/// returns.
fn markers_compacted_during_outage(draw: &mut Draw, history: &mut History) {
    history.set("transaction.state.log.num.partitions", 1);
    history.set("log.cleaner.backoff.ms", 100);
    let settings = vec![
        setting("internal.segment.bytes", 300),
        setting("cleanup.policy", "compact"),
        setting("min.cleanable.dirty.ratio", "0.01"),
        setting("delete.retention.ms", draw.below(50)),
    ];
    let outputs = add_topic(draw, history, "x", 2, settings);
    add_steady_producer(draw, history, "p", &outputs, 16, 200);
    let kill = FaultKind::Kill(any_broker(draw));
    add_fault(history, draw.between(200, 600), draw.between(2_000, 3_000), kill);
}

/// Runs one transactional producer per broker, and kills two transaction coordinators in a row. The
/// second coordinator may have loaded a PrepareCommit or PrepareAbort record that was not fully
/// replicated.
fn coordinators_die_in_turn(draw: &mut Draw, history: &mut History) {
    history.set("transaction.state.log.num.partitions", 3);
    let outputs = add_topic(draw, history, "x", 3, Vec::new());
    for id in ["p", "q", "r"] {
        add_steady_producer(draw, history, id, &outputs, 3, 800);
    }
    let (at_ms, first) = (draw.between(100, 400), draw.below(3) as usize);
    kill_stalled_leaders(draw, history, at_ms, first, true);
}

fn add_steady_producer(
    draw: &mut Draw,
    history: &mut History,
    id: &str,
    to: &[Partition],
    count: u32,
    hold_ms: u64,
) {
    let producer = TransactionalProducer {
        id: id.to_owned(),
        version: draw.between(1, 2) as i16,
        to: to.to_vec(),
        count,
        hold_ms,
        timeout_ms: 4_000,
        input: None,
        abandons: false,
    };
    add_application(history, vec![once(Operation::Transact(producer))]);
}

/// Kills a leader whose last records are not fully replicated. In half of the cases the next leader
/// is the only follower that has fetched those records, and it is also killed.
fn lose_log_end(draw: &mut Draw, history: &mut History, at_ms: u64) {
    let (first, twice) = (draw.below(3) as usize, draw.one_in(2));
    kill_stalled_leaders(draw, history, at_ms, first, twice);
}

fn kill_stalled_leaders(
    draw: &mut Draw,
    history: &mut History,
    mut at_ms: u64,
    first: usize,
    twice: bool,
) {
    for turn in 0..=usize::from(twice) {
        let leader = Machine::Broker((first + turn) % 3 + 1);
        let count = if twice && turn == 0 { 1 } else { 2 };
        let delayed =
            DelayedConnections { count, api: ApiKey::Fetch, responses: true, on: Some(leader) };
        let alive_ms = draw.between(200, 700);
        add_fault(history, at_ms, alive_ms + 200, FaultKind::DelayConnections(delayed));
        at_ms += alive_ms;
        add_fault(history, at_ms, draw.between(800, 1_200), FaultKind::Kill(leader));
    }
}

/// Adds classic and KIP-848 members that join and leave one group, converting it between the two
/// protocols.
fn group(draw: &mut Draw, history: &mut History) {
    for (key, value) in [
        ("session.timeout.ms", Member::SESSION_MS),
        ("heartbeat.interval.ms", Member::HEARTBEAT_MS),
    ] {
        history.set(&format!("group.consumer.min.{key}"), value);
        history.set(&format!("group.consumer.{key}"), value);
    }
    if draw.one_in(3) {
        compact_internal_topics(history);
    }
    let (topic, partitions) = ("c".to_owned(), draw.between(2, 4) as i32);
    add_topic(draw, history, &topic, partitions, Vec::new());
    let is_mixed = draw.one_in(2);
    for _ in 0..draw.between(2, 4) {
        let kind = match is_mixed && draw.one_in(2) {
            true => MemberKind::Classic,
            false => draw.one_of(&MemberKind::NAMES[1..]).0,
        };
        let times = draw.between(1, 2);
        let stay_ms = draw.between(1_000, 4_000) / times;
        let member = Member { group: "k".into(), topic: topic.clone(), kind, stay_ms };
        add_application(
            history,
            vec![wait(draw.below(1_500)), step(Operation::Subscribe(member), times as u32, 100)],
        );
    }
    let mut changes = vec![wait(draw.below(3_000))];
    match draw.below(4) {
        0..2 => changes.push(once(Operation::AddPartitions { topic, count: partitions + 1 })),
        // Recreate the topic only if the group has no classic-protocol members, because those
        // identify partitions by topic name.
        2 if !is_mixed => changes.extend(
            [Operation::Delete { topic: topic.clone() }, Operation::Create { topic }].map(once),
        ),
        _ => {}
    }
    add_application(history, changes);
    let at_ms = draw.below(2_500);
    match draw.below(4) {
        0 => lose_log_end(draw, history, at_ms),
        1 => {
            let delayed = DelayedConnections {
                count: 2,
                api: ApiKey::ConsumerGroupHeartbeat,
                responses: true,
                on: None,
            };
            add_fault(
                history,
                at_ms,
                draw.between(1_000, 5_000),
                FaultKind::DelayConnections(delayed),
            );
        }
        _ => {}
    }
}

/// Adds consumers that fetch from followers. Records are produced rarely, so that a later record
/// cannot hide a failure to wake a waiting fetch.
fn follower_reads(draw: &mut Draw, history: &mut History) {
    enable_follower_reads(history);
    let from = add_topic(draw, history, "f", 1, Vec::new()).remove(0);
    let (rack, at_ms, mut stay_ms) = (draw.between(1, 3), draw.between(300, 2_000), 4_000);
    match draw.below(4) {
        0 => {
            stay_ms = at_ms + 11_000;
            let from = *draw.one_of(&[Kind::Brokers, Kind::Controllers]);
            add_fault(
                history,
                at_ms,
                11_000,
                FaultKind::Isolate { of: Machine::Broker(rack as usize), from },
            );
        }
        1 => lose_log_end(draw, history, at_ms),
        _ => {}
    }
    let produce = Operation::Produce { to: from.clone(), records: 2, bytes: 50, key: None };
    let times = draw.between(4, 12);
    add_application(history, vec![step(produce, times as u32, 4_000 / times)]);
    let consumer = Consumer { from, stay_ms, read_committed: false, rack: Some(rack as i32) };
    add_application(history, vec![once(Operation::Poll(consumer))]);
}

/// Adds changes of ACLs, users and quotas, mostly to scenarios in which they must survive a mode
/// switch or a metadata recovery.
pub(super) fn add_security(draw: &mut Draw, history: &mut History) {
    let moves_metadata = history.switches() || history.operator_faults().next().is_some();
    if !draw.one_in(if moves_metadata { 3 } else { 20 }) {
        return;
    }
    history.set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
    history.set("allow.everyone.if.no.acl.found", true);
    history.set("janus.zookeeper.allow.unprotected.credentials", true);
    // Include a user name that needs escaping in a znode path.
    let grants =
        ["alice", "CN=bob/ops%", "carol"].map(|user| Operation::Grant { user: user.into() });
    let operations = grants.into_iter().chain([Operation::Revoke { user: "carol".into() }]);
    let steps = operations.map(|it| step(it, 1, draw.below(1_200))).collect();
    add_application(history, steps);
}

fn compact_internal_topics(history: &mut History) {
    history.set("log.roll.ms", 500);
    history.set("log.cleaner.min.cleanable.ratio", 0.01);
}

fn enable_follower_reads(history: &mut History) {
    history.set(REPLICA_SELECTOR, "org.apache.kafka.common.replica.RackAwareReplicaSelector");
}

fn add_topic(
    draw: &mut Draw,
    history: &mut History,
    name: &str,
    partitions: i32,
    settings: Vec<Setting>,
) -> Vec<Partition> {
    let replicas = draw.some_of(&[1, 2, 3], 3);
    history.topics.push(Topic { name: name.to_owned(), partitions, replicas, settings });
    (0..partitions).map(|index| partition(name, index)).collect()
}

fn add_application(history: &mut History, steps: Vec<Step>) {
    add_client(history, Producer::Idempotent, steps);
}

fn partition(topic: &str, index: i32) -> Partition {
    Partition { topic: topic.to_owned(), index }
}

fn any_broker(draw: &mut Draw) -> Machine {
    Machine::Broker(draw.between(1, 3) as usize)
}
