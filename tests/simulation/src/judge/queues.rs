//! Collects what share consumers observe, and passes it to the `lab_history` checker of queues.

use std::collections::{BTreeMap, BTreeSet};

use lab_history::RequestTimeSpan;
use lab_history::queue::{FinalLog, Leadership, LoggedRecord, QueueHistory, QueueVerdict};
use metadata::ClusterImage;

use super::evidence::PartitionEvidence;
use super::{CheckerEvidence, CleanupPolicy, ClientRecord, LogId, now};
use crate::history::{History, Partition, ShareConsumer};

#[derive(Default)]
pub struct QueueEvidence {
    /// By group and partition index.
    partitions: BTreeMap<(String, i32), QueueHistory>,
    /// The leader epochs of each consumed partition, and when they were last looked up.
    epochs: BTreeMap<Partition, (Vec<Leadership>, i32, u64)>,
    pub session_ends: BTreeMap<u64, u64>,
    pub sessions: u64,
    /// When a client first asked to change a group's isolation level to `read_uncommitted`.
    pub uncommitted_from_us: BTreeMap<String, u64>,
    /// The group, partition index and offset of each dead letter.
    pub dead_letters: BTreeSet<(String, i32, i64)>,
}

/// The simulated time in microseconds.
pub fn now_us() -> u64 {
    now() / 1_000
}

impl QueueEvidence {
    pub fn entry(&mut self, group: &str, index: i32) -> &mut QueueHistory {
        self.partitions.entry((group.to_owned(), index)).or_default()
    }

    /// Notes the current leader epochs of a topic. Call it before and after each request.
    pub fn observe_leaders(&mut self, topic: &str, image: &ClusterImage) {
        for it in image.partitions.values().filter(|it| &*it.id.topic == topic) {
            let partition = Partition { topic: topic.to_owned(), index: it.id.partition };
            let (all, epoch, seen_us) = self.epochs.entry(partition).or_insert((Vec::new(), -1, 0));
            let began = RequestTimeSpan { from_us: *seen_us, to_us: now_us() };
            let (broker, previous) =
                (it.leader.unwrap_or(-1), std::mem::replace(epoch, it.leader_epoch));
            if previous != it.leader_epoch {
                let is_continued = previous + 1 == it.leader_epoch
                    && all.last().is_some_and(|it| it.broker == broker);
                all.push(Leadership { broker, began, is_continued });
            }
            *seen_us = began.to_us;
        }
    }
}

impl CheckerEvidence {
    /// Whether a partition has lost data beyond the durability guarantee. A queue depends on its
    /// topic and two internal ones, so nothing is promised then.
    pub fn voids_queues(&self) -> bool {
        self.exposure.was_any_exempt()
    }

    /// A delivered record is committed, so the final read must find it at its offset.
    pub fn record_share_delivery(
        &mut self,
        log: LogId,
        of: &Partition,
        at: i64,
        it: &ClientRecord,
    ) {
        if self.exposure.is_exempt(log) {
            return;
        }
        let entry = self.partition_entry(log.0, of);
        entry.record_committed(at, it);
        let known = entry.committed[&at];
        if known != it.number {
            let what =
                format!("offset {at} of {of} has record {known}, but {} was delivered", it.number);
            self.report_violation("inconsistent", of, what);
        }
    }
}

/// Checks every share group. Call it after the final read.
pub fn check_queues(history: &History, evidence: &mut CheckerEvidence) {
    if evidence.voids_queues() {
        return;
    }
    let setting = |key, default: u64| history.setting(key).map_or(Ok(default), str::parse);
    let mut verdict = QueueVerdict::default();
    for ((group, index), observed) in std::mem::take(&mut evidence.queues.partitions) {
        let Some(config) = history.share_groups().find(|it| it.group == group) else { continue };
        let partition = Partition { topic: config.topic.clone(), index };
        let log = evidence.logs.values().find(|it| it.partition == partition && it.found_all);
        let mut queue = QueueHistory {
            name: format!("group {group}, {partition}"),
            delivery_limit: setting(ShareConsumer::DELIVERY_LIMIT, 5).expect("a number") as i16,
            lock_duration_us: setting(ShareConsumer::LOCK_DURATION, 30_000).expect("a number")
                * 1_000,
            first_offset: config.from_earliest.then_some(0),
            session_ends: evidence.queues.session_ends.clone(),
            leaderships: evidence
                .queues
                .epochs
                .get(&partition)
                .map(|it| it.0.clone())
                .unwrap_or_default(),
            final_log: log.map(|it| final_log(it, config, evidence)),
            ..observed
        };
        if queue.leaderships.iter().any(|it| it.is_continued) {
            evidence.reached.add("leader-kept");
        }
        if evidence.metadata_lost {
            evidence.reached.add("queue-recovered");
        }
        if CleanupPolicy::of(history, &config.topic).compacts {
            queue.allow_compaction();
        }
        queue.check(&mut verdict);
    }
    if !verdict.redeliveries.is_empty() {
        evidence.reached.add("redelivery");
    }
    for (kind, finding) in verdict.violations() {
        evidence.report_violation(
            kind,
            "queue",
            finding.examples.first().cloned().unwrap_or_default(),
        );
    }
}

fn final_log(log: &PartitionEvidence, config: &ShareConsumer, all: &CheckerEvidence) -> FinalLog {
    let mut transactional = BTreeMap::new();
    let uncommitted_us = *all.queues.uncommitted_from_us.get(&config.group).unwrap_or(&u64::MAX);
    for transaction in all.transactions.all.iter().filter(|_| config.read_committed) {
        let requested_us = transaction.commit_requested.map_or(u64::MAX, |it| it / 1_000);
        let record = LoggedRecord {
            visible_from_us: if transaction.may_tear {
                0
            } else {
                requested_us.min(uncommitted_us)
            },
            is_required: transaction.committed && !transaction.may_tear,
        };
        transactional.extend(transaction.writes.iter().map(|it| (it.number, record)));
    }
    let logged =
        |it: &ClientRecord| *transactional.get(&it.number).unwrap_or(&LoggedRecord::COMMITTED);
    let letters = all.queues.dead_letters.iter();
    let letters = letters.filter(|it| it.0 == config.group && it.1 == log.partition.index);
    FinalLog {
        log_start_offset: all.deleted_before_offset(log),
        records: log.found.iter().map(|(offset, it)| (*offset, logged(it))).collect(),
        dead_letters: config.has_dead_letters.then(|| letters.map(|it| it.2).collect()),
    }
}
