//! Generates workloads of transactions, consumer groups and follower reads, with the faults most
//! likely to break each.

use kafka::ApiKey;

use super::generate::{ScenarioRng, new_setting};
use super::situations::{add_client, add_fault, once, step, wait};
use super::{
    ClientOperation, DelayedConnections, FaultKind, GroupMemberSpec, History, Machine, MachineRole,
    MemberKind, Partition, PollingConsumer, ProducerKind, REPLICA_SELECTOR, RepeatedOperation,
    Setting, Topic, TransactionalProducer,
};

/// The approximate running time of a transactional producer when no fault occurs.
const ACTIVE_MS: u64 = 2_000;

/// May add a workload of transactions, consumer groups or follower reads. It replaces all but one
/// of the first `random_clients` clients, to keep the run short.
pub(super) fn maybe_add_workload(
    rng: &mut ScenarioRng,
    history: &mut History,
    random_clients: usize,
) {
    let add_workload = match rng.below(16) {
        0..4 => add_transaction_workload,
        4..6 => add_group_workload,
        6 => add_follower_read_workload,
        7 if rng.one_in(2) => markers_compacted_during_outage,
        7 => successive_coordinators_die,
        _ => return,
    };
    history.clients.drain(..random_clients.saturating_sub(1));
    add_workload(rng, history);
}

fn add_transaction_workload(rng: &mut ScenarioRng, history: &mut History) {
    history.set_server_setting("transaction.state.log.num.partitions", rng.between(1, 2));
    if rng.one_in(4) {
        compact_internal_topics(history);
    }
    let has_racks = !rng.one_in(3);
    if has_racks {
        enable_follower_reads(history);
    }
    let replicated = history.topics.iter().filter(|it| it.replicas.len() > 1);
    let shared: Vec<Partition> = replicated.map(|it| partition(&it.name, 0)).collect();
    let settings = output_settings(rng, history);
    let outputs = add_topic(rng, history, "x", 2, settings);
    for id in ["p", "q"].into_iter().take(rng.between(1, 2) as usize) {
        let other = shared.get(rng.below(3) as usize);
        add_producer(rng, history, id, outputs.iter().chain(other).cloned().collect());
    }
    let from = rng.one_of(&outputs).clone();
    let rack = has_racks.then(|| rng.between(1, 3) as i32);
    let consumer = PollingConsumer { from, stay_ms: ACTIVE_MS + 500, read_committed: true, rack };
    add_idempotent_client(history, vec![once(ClientOperation::Poll(consumer))]);
    let at_ms = rng.between(200, ACTIVE_MS - 500);
    match rng.below(9) {
        0..3 => delay_request(rng, history, at_ms),
        3 => delay_marker(rng, history, at_ms / 2),
        4..7 => kill_leader_with_unreplicated_tail(rng, history, at_ms),
        7 => add_fault(
            history,
            at_ms / 2,
            rng.between(500, 4_000),
            FaultKind::Kill(random_broker(rng)),
        ),
        _ => {}
    }
}

fn output_settings(rng: &mut ScenarioRng, history: &mut History) -> Vec<Setting> {
    let mut settings = Vec::new();
    if rng.one_in(2) {
        settings.push(new_setting("internal.segment.bytes", rng.between(300, 1_000)));
        if !rng.one_in(4) {
            settings.push(new_setting("cleanup.policy", "compact"));
            settings.push(new_setting("min.cleanable.dirty.ratio", "0.01"));
            settings.push(new_setting("delete.retention.ms", rng.below(200)));
            // Run the cleaner often: it takes at least three compactions to remove a transaction
            // marker.
            history.set_server_setting("log.cleaner.backoff.ms", rng.between(100, 300));
        }
    }
    settings
}

/// Adds a transactional producer. One in three gets a second instance with the same transactional
/// id.
fn add_producer(rng: &mut ScenarioRng, history: &mut History, id: &str, mut to: Vec<Partition>) {
    let version = rng.between(1, 2) as i16;
    let twin = rng.one_in(3).then(|| rng.between(1, 2) as i16);
    if version < 2 || twin == Some(1) {
        // Avoid topics that get deleted: pre-KIP-890 producers address topics by name, so the
        // checker could not tell whether the old or the new topic got a record.
        to.retain(|it| !history.deletes_topic(&it.topic));
    }
    let input = rng.one_in(3).then(|| add_input(rng, history));
    let count = rng.between(6, 12);
    let producer = TransactionalProducer {
        id: id.to_owned(),
        version,
        to,
        count: count as u32,
        hold_ms: 2 * ACTIVE_MS / count,
        timeout_ms: rng.between(500, 4_000),
        input,
        abandons: rng.one_in(4),
    };
    if let Some(version) = twin {
        let twin = TransactionalProducer { version, count: 2, ..producer.clone() };
        add_idempotent_client(
            history,
            vec![wait(rng.below(ACTIVE_MS)), once(ClientOperation::Transact(twin))],
        );
    }
    add_idempotent_client(history, vec![once(ClientOperation::Transact(producer))]);
}

fn add_input(rng: &mut ScenarioRng, history: &mut History) -> Partition {
    let to = partition("i", 0);
    if history.topic(&to.topic).is_none() {
        add_topic(rng, history, &to.topic, 1, Vec::new());
        add_idempotent_client(
            history,
            vec![once(ClientOperation::Produce {
                to: to.clone(),
                records: 16,
                bytes: 10,
                key: None,
            })],
        );
    }
    to
}

/// Adds a fault that delays a transactional request or response until after the sender has retried,
/// often into the next transaction.
fn delay_request(rng: &mut ScenarioRng, history: &mut History, at_ms: u64) {
    let (api, responses, longest_ms) = *rng.one_of(&[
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
    let delayed = DelayedConnections { count: rng.between(1, 2) as u32, api, responses, on: None };
    add_fault(
        history,
        at_ms,
        rng.between(longest_ms * 3 / 4, longest_ms),
        FaultKind::DelayConnections(delayed),
    );
}

/// Delays a transaction marker and kills the coordinator, whose successor resends it at once.
fn delay_marker(rng: &mut ScenarioRng, history: &mut History, at_ms: u64) {
    let brokers = rng.some_of(&[1, 2, 3].map(Machine::Broker), 3);
    let delayed = DelayedConnections {
        count: 1,
        api: ApiKey::WriteTxnMarkers,
        responses: false,
        on: Some(brokers[0]),
    };
    add_fault(history, at_ms, rng.between(1_000, 1_800), FaultKind::DelayConnections(delayed));
    add_fault(history, at_ms + 400, 50, FaultKind::Kill(brokers[1]));
    add_fault(history, at_ms + 700, 50, FaultKind::Kill(brokers[2]));
}

/// A replica misses the end of a transaction, and the others compact several times before it
/// returns.
fn markers_compacted_during_outage(rng: &mut ScenarioRng, history: &mut History) {
    history.set_server_setting("transaction.state.log.num.partitions", 1);
    history.set_server_setting("log.cleaner.backoff.ms", 100);
    let settings = vec![
        new_setting("internal.segment.bytes", 300),
        new_setting("cleanup.policy", "compact"),
        new_setting("min.cleanable.dirty.ratio", "0.01"),
        new_setting("delete.retention.ms", rng.below(50)),
    ];
    let outputs = add_topic(rng, history, "x", 2, settings);
    add_steady_producer(rng, history, "p", &outputs, 16, 200);
    let kill = FaultKind::Kill(random_broker(rng));
    add_fault(history, rng.between(200, 600), rng.between(2_000, 3_000), kill);
}

/// Runs one transactional producer per broker, and kills two transaction coordinators in a row. The
/// second coordinator may have loaded a PrepareCommit or PrepareAbort record that was not fully
/// replicated.
fn successive_coordinators_die(rng: &mut ScenarioRng, history: &mut History) {
    history.set_server_setting("transaction.state.log.num.partitions", 3);
    let outputs = add_topic(rng, history, "x", 3, Vec::new());
    for id in ["p", "q", "r"] {
        add_steady_producer(rng, history, id, &outputs, 3, 800);
    }
    let (at_ms, first) = (rng.between(100, 400), rng.below(3) as usize);
    kill_stalled_leaders(rng, history, at_ms, first, true);
}

fn add_steady_producer(
    rng: &mut ScenarioRng,
    history: &mut History,
    id: &str,
    to: &[Partition],
    count: u32,
    hold_ms: u64,
) {
    let producer = TransactionalProducer {
        id: id.to_owned(),
        version: rng.between(1, 2) as i16,
        to: to.to_vec(),
        count,
        hold_ms,
        timeout_ms: 4_000,
        input: None,
        abandons: false,
    };
    add_idempotent_client(history, vec![once(ClientOperation::Transact(producer))]);
}

/// Kills a leader whose last records are not fully replicated. In half of the cases the next leader
/// is the only follower that has fetched those records, and it is also killed.
fn kill_leader_with_unreplicated_tail(rng: &mut ScenarioRng, history: &mut History, at_ms: u64) {
    let (first, twice) = (rng.below(3) as usize, rng.one_in(2));
    kill_stalled_leaders(rng, history, at_ms, first, twice);
}

fn kill_stalled_leaders(
    rng: &mut ScenarioRng,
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
        let alive_ms = rng.between(200, 700);
        add_fault(history, at_ms, alive_ms + 200, FaultKind::DelayConnections(delayed));
        at_ms += alive_ms;
        add_fault(history, at_ms, rng.between(800, 1_200), FaultKind::Kill(leader));
    }
}

/// Adds classic and KIP-848 members that join and leave one group, converting it between the two
/// protocols.
fn add_group_workload(rng: &mut ScenarioRng, history: &mut History) {
    let (topic, partitions) = prepare_group(rng, history, "consumer");
    let is_mixed = rng.one_in(2);
    for _ in 0..rng.between(2, 4) {
        let kind = match is_mixed && rng.one_in(2) {
            true => MemberKind::Classic,
            false => *rng.one_of(&MemberKind::CONSUMERS),
        };
        add_member(rng, history, &topic, kind);
    }
    let mut changes = vec![wait(rng.below(3_000))];
    match rng.below(4) {
        0..2 => changes.push(once(ClientOperation::AddPartitions { topic, count: partitions + 1 })),
        // Recreate the topic only if the group has no classic-protocol members, because those
        // identify partitions by topic name.
        2 if !is_mixed => changes.extend(
            [ClientOperation::Delete { topic: topic.clone() }, ClientOperation::Create { topic }]
                .map(once),
        ),
        _ => {}
    }
    add_idempotent_client(history, changes);
    add_coordinator_fault(rng, history, ApiKey::ConsumerGroupHeartbeat);
}

/// Adds the threads of a streams application, which share two processes.
pub(super) fn add_streams_workload(rng: &mut ScenarioRng, history: &mut History) {
    let (topic, partitions) = prepare_group(rng, history, "streams");
    history.set_server_setting("group.streams.initial.rebalance.delay.ms", rng.below(2) * 500);
    history.set_server_setting("group.streams.assignment.interval.ms", rng.below(2) * 400);
    history.set_server_setting("group.streams.num.standby.replicas", rng.below(2));
    let is_stateless = rng.one_in(3);
    let kinds = match is_stateless {
        true => &[MemberKind::Stateless][..],
        false => &[MemberKind::Stateful, MemberKind::Stateful, MemberKind::StaticStateful],
    };
    for _ in 0..rng.between(2, 4) {
        let kind = *rng.one_of(kinds);
        add_member(rng, history, &topic, kind);
    }
    // A changelog would have too few partitions.
    if is_stateless {
        let grow = ClientOperation::AddPartitions { topic, count: partitions + 1 };
        add_idempotent_client(history, vec![wait(rng.below(3_000)), once(grow)]);
    }
    add_coordinator_fault(rng, history, ApiKey::StreamsGroupHeartbeat);
}

/// Shortens the timeouts of a group protocol. Returns a new topic and its partition count.
fn prepare_group(rng: &mut ScenarioRng, history: &mut History, protocol: &str) -> (String, i32) {
    for (key, value) in [
        ("session.timeout.ms", GroupMemberSpec::SESSION_MS),
        ("heartbeat.interval.ms", GroupMemberSpec::HEARTBEAT_MS),
    ] {
        history.set_server_setting(&format!("group.{protocol}.min.{key}"), value);
        history.set_server_setting(&format!("group.{protocol}.{key}"), value);
    }
    if rng.one_in(3) {
        compact_internal_topics(history);
    }
    let (topic, partitions) = ("c".to_owned(), rng.between(2, 4) as i32);
    add_topic(rng, history, &topic, partitions, Vec::new());
    (topic, partitions)
}

fn add_member(rng: &mut ScenarioRng, history: &mut History, topic: &str, kind: MemberKind) {
    let times = rng.between(1, 2);
    let stay_ms = rng.between(1_000, 4_000) / times;
    let member = GroupMemberSpec { group: "k".into(), topic: topic.into(), kind, stay_ms };
    add_idempotent_client(
        history,
        vec![wait(rng.below(1_500)), step(ClientOperation::Subscribe(member), times as u32, 100)],
    );
}

/// May kill a coordinator, or delay the responses to the heartbeats of `api`.
fn add_coordinator_fault(rng: &mut ScenarioRng, history: &mut History, api: ApiKey) {
    let at_ms = rng.below(2_500);
    match rng.below(4) {
        0 => kill_leader_with_unreplicated_tail(rng, history, at_ms),
        1 => {
            let delayed = DelayedConnections { count: 2, api, responses: true, on: None };
            add_fault(
                history,
                at_ms,
                rng.between(1_000, 5_000),
                FaultKind::DelayConnections(delayed),
            );
        }
        _ => {}
    }
}

/// Adds consumers that fetch from followers. Records are produced rarely, so that a later record
/// cannot hide a failure to wake a waiting fetch.
fn add_follower_read_workload(rng: &mut ScenarioRng, history: &mut History) {
    enable_follower_reads(history);
    let from = add_topic(rng, history, "f", 1, Vec::new()).remove(0);
    let (rack, at_ms, mut stay_ms) = (rng.between(1, 3), rng.between(300, 2_000), 4_000);
    match rng.below(4) {
        0 => {
            stay_ms = at_ms + 11_000;
            let from = *rng.one_of(&[MachineRole::Brokers, MachineRole::Controllers]);
            add_fault(
                history,
                at_ms,
                11_000,
                FaultKind::Isolate { of: Machine::Broker(rack as usize), from },
            );
        }
        1 => kill_leader_with_unreplicated_tail(rng, history, at_ms),
        _ => {}
    }
    let produce = ClientOperation::Produce { to: from.clone(), records: 2, bytes: 50, key: None };
    let times = rng.between(4, 12);
    add_idempotent_client(history, vec![step(produce, times as u32, 4_000 / times)]);
    let consumer =
        PollingConsumer { from, stay_ms, read_committed: false, rack: Some(rack as i32) };
    add_idempotent_client(history, vec![once(ClientOperation::Poll(consumer))]);
}

/// Adds changes of ACLs, users and quotas, mostly to scenarios in which they must survive a mode
/// switch or a metadata recovery.
pub(super) fn add_security(rng: &mut ScenarioRng, history: &mut History) {
    let moves_metadata = history.has_mode_switch() || history.operator_faults().next().is_some();
    if !rng.one_in(if moves_metadata { 3 } else { 20 }) {
        return;
    }
    history.set_server_setting(
        "authorizer.class.name",
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    );
    history.set_server_setting("allow.everyone.if.no.acl.found", true);
    history.set_server_setting("janus.zookeeper.allow.unprotected.credentials", true);
    // Include a user name that needs escaping in a znode path.
    let grants =
        ["alice", "CN=bob/ops%", "carol"].map(|user| ClientOperation::Grant { user: user.into() });
    let operations = grants.into_iter().chain([ClientOperation::Revoke { user: "carol".into() }]);
    let steps = operations.map(|it| step(it, 1, rng.below(1_200))).collect();
    add_idempotent_client(history, steps);
}

fn compact_internal_topics(history: &mut History) {
    history.set_server_setting("log.roll.ms", 500);
    history.set_server_setting("log.cleaner.min.cleanable.ratio", 0.01);
}

fn enable_follower_reads(history: &mut History) {
    history.set_server_setting(
        REPLICA_SELECTOR,
        "org.apache.kafka.common.replica.RackAwareReplicaSelector",
    );
}

fn add_topic(
    rng: &mut ScenarioRng,
    history: &mut History,
    name: &str,
    partitions: i32,
    settings: Vec<Setting>,
) -> Vec<Partition> {
    let replicas = rng.some_of(&[1, 2, 3], 3);
    history.topics.push(Topic { name: name.to_owned(), partitions, replicas, settings });
    (0..partitions).map(|index| partition(name, index)).collect()
}

fn add_idempotent_client(history: &mut History, steps: Vec<RepeatedOperation>) {
    add_client(history, ProducerKind::Idempotent, steps);
}

fn partition(topic: &str, index: i32) -> Partition {
    Partition { topic: topic.to_owned(), index }
}

fn random_broker(rng: &mut ScenarioRng) -> Machine {
    Machine::Broker(rng.between(1, 3) as usize)
}
