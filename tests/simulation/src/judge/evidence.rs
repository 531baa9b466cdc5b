//! The requests and results that the simulated clients have recorded. The checkers verify them
//! together with the replicas' files and the metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use lab_history::{
    ClientAction, InternedPartitionId, Operation, OperationOutcome, PolledRecords, SentRecord,
};
use metadata::Uuid;

use super::Violation;
use super::exposure::DurabilityExemptions;
use super::mirror::MirrorEvidence;
use super::ownership::PartitionOwnership;
use super::queues::QueueEvidence;
use super::transactions::TransactionEvidence;
use super::users::AccessChange;
use crate::coverage::RunCoverage;
use crate::history::{History, MirrorSpec, Partition};
use crate::kernel::{SECOND, Time};
use crate::system_calls::try_with_kernel;

/// How long an operation may take while no fault is active.
pub const WAIT_TIMEOUT: Time = 10 * SECOND;
/// The number of the client that performs the final read of all partitions.
pub const LAST_READER: u32 = 0;
/// The number of the client that acts as the operator and follows the recovery runbook.
pub const OPERATOR: u32 = 499;
/// How long a broker may keep serving a deleted topic after a new topic has taken its name.
const OLD_TOPIC_MAX: Time = 5 * SECOND;

/// Simulated time since the start of the simulation.
pub fn now() -> Time {
    try_with_kernel(|it| it.elapsed()).unwrap_or_default()
}

#[derive(Default)]
pub struct CheckerEvidence {
    pub events: Vec<Event>,
    /// The first invariant violation of the run, if any.
    pub violation: Option<Violation>,
    /// The writes and reads of each partition. The key has the topic id, so that a recreated topic
    /// has separate entries.
    pub logs: BTreeMap<(Uuid, i32), PartitionEvidence>,
    /// The start of the current fault-free period. `None` during a fault or a manual recovery.
    pub calm_since: Option<Time>,
    /// Topics whose deletion a client has requested.
    pub deleted: BTreeSet<Uuid>,
    /// How often a client sent a request to delete a topic of this name.
    pub deletions_wanted: BTreeMap<String, u32>,
    /// Names of topics that may be deleted at any time, because a DeleteTopics request got no
    /// response.
    pub deletions_under_way: BTreeSet<String>,
    /// By partition, the offset of a DeleteRecords request with an unknown outcome. The request may
    /// even take effect on a recreated topic of the same name.
    pub trims_under_way: BTreeMap<Partition, i64>,
    /// Brokers that have a corrupt block.
    pub damaged: BTreeSet<i32>,
    /// Topics that had more replica failures than Janus guarantees to tolerate. They may be
    /// unreadable, but a successful read must return every record.
    pub beyond_the_model: BTreeSet<String>,
    /// Whether a fault destroyed metadata, so that restoring older metadata may have brought back a
    /// deleted topic.
    pub metadata_lost: bool,
    /// Whether a fault has wiped or replaced a metadata store. ZooKeeper may then hold another
    /// cluster's znodes.
    pub store_tampered: bool,
    /// Whether another cluster has ever taken the bucket over.
    pub bucket_taken: bool,
    /// Whether a broker runs on a disk from a backup or another cluster, while unclean recovery is
    /// off and the manual repair is unfinished. If that broker was the last ISR member, it leads
    /// with an outdated log, and its followers stop replicating.
    pub unverified_disk: bool,
    /// Whether `unverified_disk` was ever set.
    pub had_unverified_disk: bool,
    /// Whether a broker's logs were restored from an older copy, which may contain records that
    /// DeleteRecords has since removed.
    pub outdated_disk: bool,
    /// A log directory that is left out of its broker's `log.dirs`.
    pub missing_directory: Option<PathBuf>,
    pub exposure: DurabilityExemptions,
    pub has_active_fault: bool,
    /// When the last fault ended.
    pub faults_ended: Option<Time>,
    pub reached: RunCoverage,
    /// Every producer id that a broker has assigned.
    pub producer_ids: BTreeSet<i64>,
    pub transactions: TransactionEvidence,
    pub queues: QueueEvidence,
    pub mirror: MirrorEvidence,
    pub users: BTreeMap<String, AccessChange>,
    /// Which member owns which partitions, by group id.
    pub groups: BTreeMap<String, PartitionOwnership>,
    /// The topic id of each offset commit, once known. The index is the commit's serial number,
    /// which clients store in the offset's metadata string.
    commits: Vec<Option<Uuid>>,
    records: u64,
    /// How many single-use client ids have been issued. An operation is recorded under such an id
    /// to exempt it from the per-client ordering check.
    strangers: u32,
}

/// One line of the event log.
pub struct Event {
    pub at: Time,
    pub who: String,
    pub what: String,
    /// How many times in a row the event occurred.
    pub times: u32,
}

/// What clients have written to and read from one partition.
pub struct PartitionEvidence {
    pub partition: Partition,
    pub history: lab_history::History,
    key: InternedPartitionId,
    /// The unique identifying numbers of all records that clients have sent.
    sent: Vec<u64>,
    /// The offset and unique number of each committed record that survived a data loss beyond the
    /// durability guarantee. Brokers need not serve these records, but must keep them on some disk.
    pub(super) formerly_committed: BTreeSet<(i64, u64)>,
    /// Maps each offset that was acknowledged with acks=all to its record's unique number.
    pub acknowledged: BTreeMap<i64, u64>,
    /// Records that were acknowledged with acks=all or returned to a consumer, by offset.
    pub committed: BTreeMap<i64, u64>,
    /// The writes with a known offset, by record key and then by offset. Each value is the record's
    /// unique number, and whether it is a tombstone.
    pub keys: BTreeMap<u32, BTreeMap<i64, (u64, bool)>>,
    /// The record keys that have an unacknowledged tombstone. Such a tombstone may be at any
    /// offset, or not in the log at all.
    pub perhaps_erased: BTreeSet<u32>,
    /// The records that the final read returned, by offset.
    pub found: BTreeMap<i64, ClientRecord>,
    /// Whether the final read reached the end offset.
    pub found_all: bool,
    /// The highest offset that a client has passed to DeleteRecords.
    pub trimmed_to: i64,
    /// The highest such offset that was acknowledged.
    pub deleted_below: i64,
    /// The highest log start offset that a broker has reported for a fetch below it.
    pub expired_below: i64,
    /// When the partition's last record was acknowledged.
    pub last_written: Time,
    /// The highest end offset that ListOffsets has returned.
    latest: i64,
    first_seen: Time,
}

/// A record that a client writes or reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientRecord {
    /// Identifies the record. It is unique within a simulation run.
    pub number: u64,
    pub key: Option<u32>,
    pub tombstone: bool,
}

impl CheckerEvidence {
    pub fn log_event(&mut self, who: impl Into<String>, what: impl Into<String>) {
        let (who, what) = (who.into(), what.into());
        tracing::info!("{who}: {what}");
        let last = self.events.iter_mut().rev().find(|event| event.who == who);
        match last.filter(|event| event.what == what) {
            Some(same) => same.times += 1,
            None => self.events.push(Event { at: now(), who, what, times: 1 }),
        }
    }

    /// Reports a violation. Only the first one counts.
    pub fn report_violation(&mut self, kind: &'static str, subject: impl ToString, what: String) {
        if self.violation.is_none() && !self.exposure.ignores_violation(kind, &subject.to_string())
        {
            self.log_event("checker", what.clone());
            self.violation = Some(Violation { kind, subject: subject.to_string(), what });
        }
    }

    /// Whether an operation that started at `since` should have completed by now.
    pub fn is_operation_overdue(&self, since: Time) -> bool {
        self.is_overdue_with_grace(since, 0)
    }

    pub fn is_overdue_with_grace(&self, since: Time, extra: Time) -> bool {
        self.calm_since.is_some_and(|calm| now() > calm.max(since) + WAIT_TIMEOUT + extra)
    }

    pub fn next_record_number(&mut self) -> u64 {
        self.records += 1;
        self.records
    }

    pub fn partition_entry(
        &mut self,
        topic: Uuid,
        partition: &Partition,
    ) -> &mut PartitionEvidence {
        self.logs.entry((topic, partition.index)).or_insert_with(|| {
            let mut history = lab_history::History::new();
            let key = history.intern_partition(&partition.to_string());
            PartitionEvidence {
                partition: partition.clone(),
                history,
                key,
                sent: Vec::new(),
                formerly_committed: BTreeSet::new(),
                acknowledged: BTreeMap::new(),
                committed: BTreeMap::new(),
                keys: BTreeMap::new(),
                perhaps_erased: BTreeSet::new(),
                found: BTreeMap::new(),
                found_all: false,
                trimmed_to: 0,
                deleted_below: 0,
                expired_below: 0,
                last_written: 0,
                latest: 0,
                first_seen: now(),
            }
        })
    }

    /// Records a produced batch. `first_offset` is its base offset, if an acks=all response had
    /// one.
    pub fn record_produce(
        &mut self,
        client: u32,
        to: (Uuid, &Partition),
        records: &[ClientRecord],
        outcome: OperationOutcome,
        first_offset: Option<i64>,
    ) {
        let is_exposed = self.exposure.is_exempt((to.0, to.1.index));
        let outcome = if is_exposed && outcome == OperationOutcome::Ok {
            OperationOutcome::Info
        } else {
            outcome
        };
        let first_offset = first_offset.filter(|_| !is_exposed);
        // Record an unacknowledged batch under a single-use client id, which exempts it from the
        // ordering check: it may arrive after the producer's next batch.
        let process = if outcome == OperationOutcome::Ok {
            client * 2
        } else {
            self.next_synthetic_client_id()
        };
        let log = self.partition_entry(to.0, to.1);
        if first_offset.is_some() {
            log.last_written = now();
        }
        for (index, record) in records.iter().enumerate() {
            let offset = first_offset.map(|first| first + index as i64);
            let send = SentRecord { key: log.key, offset, value: record.number };
            log.history.push(Operation { process, outcome, action: ClientAction::Send(send) });
            log.sent.push(record.number);
            if let Some(offset) = offset {
                log.acknowledged.insert(offset, record.number);
                log.record_committed(offset, record);
            } else if record.tombstone {
                log.perhaps_erased.extend(record.key);
            }
        }
    }

    /// Records a fetch result. `jumped` means that the client reset its position before the fetch.
    pub fn record_fetch(
        &mut self,
        client: u32,
        from: (Uuid, &Partition),
        records: &[(i64, ClientRecord)],
        jumped: bool,
    ) {
        if self.exposure.is_exempt((from.0, from.1.index)) {
            return;
        }
        let process = client * 2 + 1;
        let log = self.partition_entry(from.0, from.1);
        if client == LAST_READER {
            log.found.extend(records.iter().cloned());
        }
        // No producer has sent the source's records to its copy. `mirror` checks those.
        let is_copy = log.partition.topic.starts_with(MirrorSpec::PREFIX);
        let mut records = records.to_vec();
        records.retain(|(_, it)| !(is_copy && self.mirror.observed.is_from_source(it.number)));
        let log = self.partition_entry(from.0, from.1);
        records.iter().for_each(|(offset, record)| log.record_committed(*offset, record));
        let mut push = |action| {
            log.history.push(Operation { process, outcome: OperationOutcome::Ok, action });
        };
        if jumped {
            push(ClientAction::Assign(Vec::new()));
        }
        let values = records.iter().map(|(offset, record)| (*offset, record.number)).collect();
        push(ClientAction::Poll(vec![PolledRecords {
            key: log.key,
            rebalanced: false,
            records: values,
            received_us: None,
        }]));
    }

    /// Records that a DeleteTopics request is about to be sent. `topic` is the current id for
    /// `name`.
    pub fn record_delete_request(&mut self, name: &str, topic: Option<Uuid>) {
        *self.deletions_wanted.entry(name.to_owned()).or_default() += 1;
        self.deleted.extend(topic);
    }

    /// Whether the cluster has yet to recover from lost metadata or a restored broker disk.
    pub fn is_recovering_from_loss(&self) -> bool {
        self.unverified_disk
            || self.metadata_lost && self.calm_since.is_none()
            || self.exposure.has_internal_topic()
    }

    /// Whether a client may have deleted this topic.
    pub fn may_be_deleted(&self, topic: Uuid, name: &str) -> bool {
        self.deleted.contains(&topic) || self.deletions_under_way.contains(name)
    }

    /// The lowest end offset that a ListOffsets request sent now may return.
    pub fn min_end_offset(&mut self, topic: Uuid, partition: &Partition) -> i64 {
        let log = self.partition_entry(topic, partition);
        let acknowledged = log.acknowledged.keys().next_back().map_or(0, |last| last + 1);
        acknowledged.max(log.latest)
    }

    /// Checks that the end offset from ListOffsets, which identifies topics by name, is not below
    /// `least`.
    pub fn check_end_offset(&mut self, topic: Uuid, partition: &Partition, least: i64, end: i64) {
        if self.exposure.is_exempt((topic, partition.index)) {
            return;
        }
        let others =
            self.logs.iter().any(|((id, _), log)| *id != topic && log.partition == *partition);
        let log = self.partition_entry(topic, partition);
        if others && now() < log.first_seen + OLD_TOPIC_MAX {
            return;
        }
        log.latest = log.latest.max(end);
        if end < least {
            let what = format!("the end offset of {partition} decreased from {least} to {end}");
            self.report_violation("end", partition, what);
        }
    }

    /// Registers an offset commit before it is sent. Returns a serial number that the client stores
    /// in the offset's metadata string.
    pub fn begin_offset_commit(&mut self) -> usize {
        self.commits.push(None);
        self.commits.len() - 1
    }

    /// Records that an offset commit succeeded, and that its topic was not recreated meanwhile.
    pub fn record_commit_success(&mut self, number: usize, topic: Uuid) {
        self.commits[number] = Some(topic);
    }

    /// Checks that a fetched committed offset belongs to `topic`, and not to a deleted topic of the
    /// same name. `number` is the serial number of the commit that wrote it.
    pub fn check_committed_offset(
        &mut self,
        number: usize,
        topic: Uuid,
        group: &str,
        of: &Partition,
    ) {
        let Some(Some(committed_for)) = self.commits.get(number) else { return };
        if *committed_for != topic {
            let what = format!(
                "group {group} got an offset of {of} that was committed for another topic of that name, \
                 which is deleted"
            );
            self.report_violation("group", of, what);
        }
    }

    /// The offset below which DeleteRecords may have removed records.
    pub fn deleted_before_offset(&self, log: &PartitionEvidence) -> i64 {
        let doubtful = self.trims_under_way.get(&log.partition).copied().unwrap_or(0);
        log.trimmed_to.max(doubtful)
    }

    /// Like [`Self::deleted_before_offset`], but a mirror's copy also follows its source's deletions.
    pub(super) fn deleted_with_source(&self, history: &History, log: &PartitionEvidence) -> i64 {
        let Partition { topic, index } = &log.partition;
        let source =
            history.source_of(topic).map(|it| Partition { topic: it.into(), index: *index });
        let sources = self.logs.values().filter(|it| Some(&it.partition) == source.as_ref());
        sources.chain([log]).map(|it| self.deleted_before_offset(it)).fold(0, i64::max)
    }

    /// Marks the outcome of every write to a partition as unknown.
    pub(super) fn mark_writes_unknown(&mut self, id: (Uuid, i32)) {
        let Some(mut log) = self.logs.remove(&id) else { return };
        log.history = lab_history::History::new();
        log.key = log.history.intern_partition(&log.partition.to_string());
        for value in &log.sent {
            let action =
                ClientAction::Send(SentRecord { key: log.key, offset: None, value: *value });
            log.history.push(Operation {
                process: self.next_synthetic_client_id(),
                outcome: OperationOutcome::Info,
                action,
            });
        }
        let keys = std::mem::take(&mut log.keys).into_iter();
        let erased = keys.filter(|(_, records)| records.values().any(|(_, tombstone)| *tombstone));
        log.perhaps_erased.extend(erased.map(|(key, _)| key));
        log.formerly_committed.extend(log.committed.iter().map(|(offset, it)| (*offset, *it)));
        (log.acknowledged, log.committed, log.latest) = Default::default();
        self.logs.insert(id, log);
    }

    fn next_synthetic_client_id(&mut self) -> u32 {
        self.strangers += 1;
        1_000 + self.strangers
    }
}

impl PartitionEvidence {
    pub(super) fn record_committed(&mut self, offset: i64, record: &ClientRecord) {
        self.committed.entry(offset).or_insert(record.number);
        if let Some(key) = record.key {
            let records = self.keys.entry(key).or_default();
            records.insert(offset, (record.number, record.tombstone));
        }
    }
}
