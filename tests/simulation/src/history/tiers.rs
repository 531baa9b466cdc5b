//! Generates scenarios with tiered topics, and tiers the topics of other scenarios.
//!
//! Segments and objects are tiny, and the tasks run several times a second. So most records are only
//! in the bucket soon after they are written.

use kafka::ApiKey;

use super::generate::{ScenarioRng, new_setting};
use super::incidents::add_incident;
use super::situations::{add_client, add_fault, once, step, wait};
use super::{
    AffectedDisks, BucketFault, ClientOperation, ContinuousProducer, DelayedConnections,
    DiskContents, FaultFamily, FaultKind, History, Machine, OperatorFault, Partition,
    PollingConsumer, ProducerKind, ShareConsumer, Topic, TransactionalProducer, mirrors, queues,
    storage,
};

const URL: &str = "janus.remote.url";
const ENABLE: &str = metadata::REMOTE_STORAGE_ENABLE;
const TOPIC: &str = "t";
/// The approximate time in which faults begin.
const ACTIVE_MS: u64 = 5_000;
/// A prime, because the seed's remainders also choose the mode and a slow ensemble.
const ROLLBACK_ONE_IN: u64 = 31;

impl History {
    /// A retention time that no record reaches during a run, unless a clock jumps.
    pub const LONG_RETENTION_MS: u64 = 20 * 60 * 1000;
    pub const TIER_TASK_INTERVAL: &str = "remote.log.manager.task.interval.ms";

    pub fn has_bucket(&self) -> bool {
        self.setting(URL).is_some()
    }

    /// Whether the topic is created with a setting for tiered storage.
    pub fn is_tiered(&self, name: &str) -> bool {
        self.topic(name).is_some_and(|it| it.setting(ENABLE).is_some())
            || self.source_of(name).is_some() && self.mirror.iter().any(|it| it.is_tiered)
    }

    pub fn disables_tier(&self, name: &str) -> bool {
        self.operations().any(|it| {
            matches!(it, ClientOperation::Alter { topic, setting }
                if topic == name && setting.key == ENABLE && setting.value == "false")
        })
    }
}

pub(super) fn generate(rng: &mut ScenarioRng, seed: u64, is_recommended: bool) -> History {
    let mut history = match rng.below(10) {
        _ if seed.is_multiple_of(ROLLBACK_ONE_IN) => rolled_back_cluster(rng, seed),
        0..3 => storage::generate(rng, seed, Some(FaultFamily::Tier), is_recommended),
        3 => with_late_share_group(queues::generate(rng, seed)),
        4 | 5 => mirrors::generate(rng, seed),
        _ => three_brokers(rng, seed),
    };
    enable_bucket(rng, &mut history);
    for index in 0..history.topics.len() {
        tier_topic(rng, &mut history.topics[index]);
    }
    for _ in 0..rng.between(0, 3) {
        add_bucket_fault(rng, &mut history);
    }
    if rng.one_in(8) {
        add_fault(
            &mut history,
            rng.between(500, ACTIVE_MS),
            rng.below(7_000),
            FaultKind::TakeBucket,
        );
    }
    add_late_consumers(rng, &mut history);
    history
}

/// Tiers most topics of a scenario from another family.
pub(super) fn tier_some_topics(rng: &mut ScenarioRng, history: &mut History) {
    enable_bucket(rng, history);
    for topic in &mut history.topics {
        if !rng.one_in(4) {
            tier_topic(rng, topic);
        }
    }
}

fn enable_bucket(rng: &mut ScenarioRng, history: &mut History) {
    history.set_server_setting(URL, "file:///bucket");
    let interval_ms = *rng.one_of(&[100, 200, 500]);
    if history.setting(History::TIER_TASK_INTERVAL).is_none() {
        history.set_server_setting(History::TIER_TASK_INTERVAL, interval_ms);
    }
    history.set_server_setting("janus.remote.object.bytes", *rng.one_of(&[512, 2_000, 16_000]));
    if !rng.one_in(4) {
        history.set_server_setting("janus.remote.upload.interval.ms", rng.below(1_500));
    }
    if let Some(mirror) = history.mirror.as_mut().filter(|_| !rng.one_in(3)) {
        mirror.is_tiered = true;
        history.set_server_setting("log.local.retention.bytes", 1);
    }
}

fn tier_topic(rng: &mut ScenarioRng, topic: &mut Topic) {
    if topic.setting("cleanup.policy").is_some() {
        return;
    }
    topic.settings.push(new_setting(ENABLE, true));
    // `local.retention.bytes` above `retention.bytes` gets INVALID_CONFIG.
    let total = topic.setting("retention.bytes").and_then(|it| it.parse().ok()).unwrap_or(u64::MAX);
    topic.settings.push(match topic.setting("retention.ms").is_none() && rng.one_in(3) {
        true => new_setting("local.retention.ms", rng.between(1, 1_000)),
        false => new_setting("local.retention.bytes", rng.between(1, 1_000).min(total)),
    });
    if topic.setting("internal.segment.bytes").or(topic.setting("segment.ms")).is_none() {
        topic.settings.push(new_setting("segment.ms", rng.between(100, 500)));
    }
}

fn add_bucket_fault(rng: &mut ScenarioRng, history: &mut History) {
    let fault = if rng.one_in(4) { BucketFault::Outage } else { rng.one_of(&BucketFault::NAMES).0 };
    let on = rng.one_in(3).then(|| random_broker(rng, history));
    // Most begin just before another fault.
    let at_ms = match history.faults.is_empty() || rng.one_in(3) {
        true => rng.below(ACTIVE_MS),
        false => rng.one_of(&history.faults).at_ms.saturating_sub(rng.below(500)),
    };
    let longest_ms = *rng.one_of(&[500, 2_000, 7_000]);
    add_fault(history, at_ms, rng.between(100, longest_ms), FaultKind::Bucket { fault, on });
}

/// Adds consumers that start at offset 0 when that is only in the bucket.
fn add_late_consumers(rng: &mut ScenarioRng, history: &mut History) {
    let written = history.operations().filter_map(|operation| match operation {
        ClientOperation::Stream(it) => Some((it.to.clone(), false)),
        ClientOperation::Transact(it) => Some((it.to.first()?.clone(), true)),
        _ => None,
    });
    // The checks of a mirror read its copies.
    let written = written.filter(|(it, _)| history.source_of(&it.topic).is_none());
    for (from, read_committed) in Vec::from_iter(written) {
        let operation = match read_committed {
            true => ClientOperation::Poll(PollingConsumer {
                from,
                stay_ms: 500,
                read_committed,
                rack: None,
            }),
            false => ClientOperation::Reread { from },
        };
        let steps = vec![wait(rng.below(ACTIVE_MS)), step(operation, 2, rng.below(2_000))];
        add_client(history, ProducerKind::Once, steps);
    }
}

fn with_late_share_group(mut history: History) -> History {
    let first = history.share_groups().next().expect("every such scenario has one").clone();
    let late = ShareConsumer { group: "late".into(), from_earliest: true, stay_ms: 2_000, ..first };
    let steps = vec![wait(ACTIVE_MS - 1_500), once(ClientOperation::Dequeue(late))];
    add_client(&mut history, ProducerKind::Once, steps);
    history
}

/// One busy topic, with a fault or an operation that matters to its tier.
fn three_brokers(rng: &mut ScenarioRng, seed: u64) -> History {
    let controllers = if rng.one_in(6) { 3 } else { 1 };
    let mut history = History { seed, brokers: 3, controllers, ..History::default() };
    let replicas = rng.some_of(&[1, 2, 3], 3);
    history.topics.push(Topic {
        name: TOPIC.into(),
        partitions: 1,
        replicas,
        settings: Vec::new(),
    });
    let stream = ContinuousProducer { to: partition(), keys: 0, pause_ms: 60, in_flight: 1 };
    add_client(&mut history, ProducerKind::Idempotent, vec![once(ClientOperation::Stream(stream))]);
    match rng.below(11) {
        0..4 => add_incident(rng, &mut history),
        4 => add_retry_at_new_replica(rng, &mut history),
        5 => add_clock_jump(rng, &mut history),
        6 | 7 => add_transactions(rng, &mut history),
        8 => add_unrepairable_batch(rng, &mut history),
        _ => add_deletions(rng, &mut history),
    }
    for _ in 0..rng.between(0, 2) {
        let stop = rng.one_of(&[FaultKind::Kill, FaultKind::PowerCut, FaultKind::Freeze]);
        let fault = stop(random_broker(rng, &history));
        add_fault(&mut history, rng.between(300, ACTIVE_MS), rng.between(50, 4_000), fault);
    }
    add_fault(&mut history, ACTIVE_MS, 0, FaultKind::Settle);
    history
}

/// Every broker is restored from a backup, and the metadata from those brokers. One upload lies
/// between, so the bucket has a later manifest, but often still the same owner token.
fn rolled_back_cluster(rng: &mut ScenarioRng, seed: u64) -> History {
    let mut history =
        History { seed, brokers: 3, controllers: 1, overlap: true, ..History::default() };
    let (replicas, settings) =
        (rng.some_of(&[1, 2, 3], 3), vec![new_setting("internal.segment.bytes", 600)]);
    history.topics.push(Topic { name: TOPIC.into(), partitions: 1, replicas, settings });
    // Long enough for producers to write before the leader's next look at the bucket.
    let interval_ms = rng.between(2_000, 5_000);
    history.set_server_setting(History::TIER_TASK_INTERVAL, interval_ms);
    let backup_ms = rng.between(2 * interval_ms, 4 * interval_ms);
    let restore_ms = backup_ms + interval_ms;
    let produce =
        || ClientOperation::Produce { to: partition(), records: 2, bytes: 100, key: None };
    let steps = vec![
        step(produce(), 5, 0),
        wait(backup_ms + 50),
        step(produce(), 20, 0),
        wait(restore_ms + 500),
        step(produce(), 40, 400),
    ];
    add_client(&mut history, ProducerKind::Once, steps);
    add_fault(&mut history, backup_ms, 0, FaultKind::Operator(OperatorFault::Backup));
    let brokers =
        [1, 2, 3].map(|it| (AffectedDisks::Of(Machine::Broker(it)), DiskContents::Backup));
    for (disks, with) in [(AffectedDisks::Store, DiskContents::Empty)].into_iter().chain(brokers) {
        let replace = OperatorFault::Replace { disks, with };
        add_fault(&mut history, restore_ms, 500, FaultKind::Operator(replace));
    }
    history
}

/// A producer gets no response, and retries at a replica that has never had its batch.
fn add_retry_at_new_replica(rng: &mut ScenarioRng, history: &mut History) {
    let all = history.topics[0].replicas.clone();
    history.topics[0].replicas.truncate(2);
    let delayed = DelayedConnections { count: 2, api: ApiKey::Produce, responses: true, on: None };
    let at_ms = rng.between(300, 800);
    add_fault(history, at_ms, ACTIVE_MS, FaultKind::DelayConnections(delayed));
    let produce = ClientOperation::Produce { to: partition(), records: 2, bytes: 100, key: None };
    add_client(history, ProducerKind::Idempotent, vec![wait(at_ms + 20), once(produce.clone())]);
    add_client(history, ProducerKind::Once, vec![wait(at_ms + 300), step(produce, 30, 50)]);
    let change = ClientOperation::Move { of: partition(), to: vec![all[2], all[1]] };
    add_client(history, ProducerKind::Once, vec![wait(at_ms + 2_500), once(change)]);
}

/// A batch that waits for its upload is corrupted, and its other copy is lost.
fn add_unrepairable_batch(rng: &mut ScenarioRng, history: &mut History) {
    history.overlap = true;
    history.topics[0].replicas.truncate(2);
    history.topics[0].settings.push(new_setting("min.insync.replicas", 1));
    let [kept, lost] = [0, 1].map(|it| Machine::Broker(history.topics[0].replicas[it] as usize));
    let at_ms = rng.between(1_500, 3_000);
    add_fault(history, 600, at_ms, FaultKind::Bucket { fault: BucketFault::Outage, on: None });
    for _ in 0..rng.between(1, 4) {
        add_fault(history, at_ms, 0, FaultKind::Corrupt { of: partition(), on: kept });
    }
    let replace =
        OperatorFault::Replace { disks: AffectedDisks::Of(lost), with: DiskContents::Empty };
    add_fault(history, at_ms + 10, rng.between(500, 2_000), FaultKind::Operator(replace));
    // Otherwise the upload reads the batch from memory.
    add_fault(history, at_ms + 20, rng.between(100, 500), FaultKind::Kill(kept));
}

/// By one broker's clock, every record has expired.
fn add_clock_jump(rng: &mut ScenarioRng, history: &mut History) {
    history.topics[0].settings.push(new_setting("retention.ms", History::LONG_RETENTION_MS));
    history.set_server_setting("log.retention.check.interval.ms", rng.between(200, 1_000));
    let ahead_ms = 2 * History::LONG_RETENTION_MS as i64;
    // Mostly the leader's, because only the leader deletes from the tier.
    let leader = Machine::Broker(history.topics[0].replicas[0] as usize);
    let of = if rng.one_in(2) { leader } else { random_broker(rng, history) };
    let jump = FaultKind::Clock { of, ahead_ms };
    add_fault(history, rng.between(500, ACTIVE_MS), rng.between(500, 3_000), jump);
}

fn add_transactions(rng: &mut ScenarioRng, history: &mut History) {
    history.set_server_setting("transaction.state.log.num.partitions", 1);
    for id in ["p", "q"] {
        let count = rng.between(5, 15);
        let producer = TransactionalProducer {
            id: id.into(),
            version: rng.between(1, 2) as i16,
            to: vec![partition()],
            count: count as u32,
            hold_ms: ACTIVE_MS / count,
            timeout_ms: rng.between(500, 4_000),
            input: None,
            abandons: rng.one_in(4),
        };
        let steps = vec![once(ClientOperation::Transact(producer))];
        add_client(history, ProducerKind::Idempotent, steps);
    }
}

/// Adds DeleteRecords, retention, a deletion of the topic, or one of its tier alone.
fn add_deletions(rng: &mut ScenarioRng, history: &mut History) {
    let topic = || TOPIC.to_owned();
    let alter = |key, value: &str| ClientOperation::Alter {
        topic: topic(),
        setting: new_setting(key, value),
    };
    let mut trim = || ClientOperation::Trim { of: partition(), keep: rng.below(40) as u32 };
    let all = [
        vec![trim(), trim(), trim()],
        vec![alter("retention.bytes", "3000"), trim()],
        vec![alter("retention.ms", "1500")],
        vec![
            ClientOperation::Delete { topic: topic() },
            ClientOperation::Create { topic: topic() },
        ],
        vec![
            alter("remote.log.delete.on.disable", "true"),
            alter(ENABLE, "false"),
            alter(ENABLE, "true"),
        ],
    ];
    let mut steps = vec![wait(rng.below(ACTIVE_MS / 2))];
    steps.extend(rng.one_of(&all).iter().map(|it| step(it.clone(), 1, rng.below(1_200))));
    add_client(history, ProducerKind::Once, steps);
}

fn partition() -> Partition {
    Partition { topic: TOPIC.into(), index: 0 }
}

fn random_broker(rng: &mut ScenarioRng, history: &History) -> Machine {
    Machine::Broker(rng.between(1, history.brokers as u64) as usize)
}
