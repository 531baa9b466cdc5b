//! Records the writes of transactional producers and the reads of polling consumers, and checks
//! their atomicity and isolation.
//!
//! `lab_history` implements the checks that do not depend on retention or compaction.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use lab_history::{
    ClientAction, FinalReadCoverage, Operation, OperationOutcome, PolledRecords, RequestTimeSpan,
    SentRecord, TransactionStep,
};
use metadata::Uuid;

use super::committed_view::check_and_record_replica_views;
use super::decisions::check_markers_have_prepare_records;
use super::{CheckerEvidence, CleanupPolicy};
use crate::cluster::Cluster;
use crate::history::History;
use crate::kernel::Time;

/// Topic id and partition.
pub type LogId = (Uuid, i32);

/// The anomaly kinds to report from the `lab_history` checker. Its other checks are invalid here,
/// because its input omits non-transactional writes and compacted records.
const LAB_FINDINGS: [&str; 6] = [
    "aborted_read",
    "precommitted_read",
    "fenced_commit",
    "reprocessed",
    "unprocessed",
    "stable_offset_regression",
];

#[derive(Default)]
pub struct TransactionEvidence {
    /// The transactional id of each producer instance, and the time span of its InitProducerId.
    pub instances: Vec<(String, Range<Time>)>,
    pub all: Vec<Transaction>,
    pub reads: Vec<ObservedRead>,
    /// The results of ListOffsets with `read_committed`: the partition, its last stable offset, and
    /// the time span of the request.
    pub stable_offsets: Vec<(LogId, i64, Range<Time>)>,
    /// The transactional id that each producer id belongs to.
    pub producer_ids: BTreeMap<i64, String>,
    /// The original topic id of each internal topic that transactions used, to detect its
    /// recreation.
    pub state_topics: BTreeMap<&'static str, Uuid>,
    /// Whether the transaction coordinators' state was lost. The possible causes are:
    /// - After metadata loss, an internal topic was recreated or `__consumer_offsets` missed
    ///   markers.
    /// - The log of an outdated `__transaction_state` leader was replaced.
    pub state_lost: bool,
    /// Topics whose name was reused while they were missing from the metadata.
    pub displaced_topics: BTreeSet<Uuid>,
}

#[derive(Default)]
pub struct Transaction {
    /// The producer that ran the transaction, as an index into [`TransactionEvidence::instances`].
    pub instance: usize,
    pub writes: Vec<TransactionalWrite>,
    /// The partition, offset and unique number of the input record that the transaction consumed.
    pub input: Option<(LogId, i64, u64)>,
    pub commit_requested: Option<Time>,
    /// Whether the transaction is known to be committed: the commit was acknowledged, or a client
    /// has seen one of its effects.
    pub committed: bool,
    /// Whether a delayed EndTxn of the same producer epoch may end this transaction early. KIP-890
    /// prevents that.
    pub may_tear: bool,
}

#[derive(Clone, Copy)]
pub struct TransactionalWrite {
    pub log: LogId,
    pub number: u64,
    pub key: u64,
    pub tombstone: bool,
    pub offset: Option<i64>,
}

/// The records that a consumer would see in a range of offsets, taken from a fetch response or from
/// a replica's files.
pub struct ObservedRead {
    pub log: LogId,
    pub broker: i32,
    pub at: Time,
    pub offsets: Range<i64>,
    /// Maps each offset that was read to its record's unique number.
    pub records: BTreeMap<i64, u64>,
    /// The offsets from the last stable offset to the high watermark. `None` for
    /// `read_uncommitted`.
    pub unstable: Option<Range<i64>>,
    pub log_start: i64,
}

/// Checks the atomicity and isolation of all transactions. Call it after the final read.
pub fn check_transactions(history: &History, cluster: &Cluster, evidence: &mut CheckerEvidence) {
    if evidence.exposure.voids_transactions {
        return;
    }
    check_markers_have_prepare_records(history, cluster, evidence);
    check_and_record_replica_views(history, cluster, evidence);
    let mut transactions = std::mem::take(&mut evidence.transactions);
    let seen: BTreeSet<u64> =
        transactions.committed_reads().flat_map(|it| it.records.values().copied()).collect();
    for transaction in transactions.all.iter_mut().filter(|it| it.commit_requested.is_some()) {
        transaction.committed |= transaction.writes.iter().any(|it| seen.contains(&it.number));
    }
    let verdict =
        lab_history::check(&transactions.lab_history(evidence), FinalReadCoverage::Partial);
    let applies = |kind: &str| LAB_FINDINGS.contains(&kind);
    for (kind, finding) in verdict.violations().filter(|(kind, _)| applies(kind)) {
        evidence.report_violation(
            kind,
            "transaction",
            finding.examples.first().cloned().unwrap_or_default(),
        );
    }
    for read in &transactions.reads {
        transactions.check_read_is_complete(read, history, evidence);
    }
}

impl TransactionEvidence {
    /// The logs that any transaction wrote to.
    pub fn written_partitions(&self) -> BTreeSet<LogId> {
        self.all.iter().flat_map(|it| &it.writes).map(|it| it.log).collect()
    }

    /// Whether `topic` may have missed transaction markers. The operator then has to abort its
    /// hanging transactions, even those that committed in other topics.
    pub fn may_lack_markers(&self, topic: Uuid) -> bool {
        self.state_lost || self.displaced_topics.contains(&topic)
    }

    /// The highest offset that a transaction is known to have committed for `group`.
    pub fn committed_offset(&self, group: &str) -> Option<i64> {
        let committed = self
            .all
            .iter()
            .filter(|it| it.committed && !it.may_tear && self.instances[it.instance].0 == group);
        committed.filter_map(|it| it.input).map(|(_, offset, _)| offset + 1).max()
    }

    /// Finds a deleted record that has reappeared: it is in `visible`, but the committed tombstone
    /// for its key is not. Returns the record's unique number.
    pub(super) fn find_resurrected_record(
        &self,
        log: LogId,
        visible: &BTreeMap<i64, u64>,
    ) -> Option<u64> {
        let is_visible =
            |write: &TransactionalWrite| write.offset.is_some_and(|it| visible.contains_key(&it));
        let mut deletions = self
            .writes_to(log)
            .filter(|(it, write)| write.tombstone && it.committed && !it.may_tear);
        let value = deletions.find_map(|(_, tombstone)| {
            let values = self
                .writes_to(log)
                .map(|it| it.1)
                .filter(|it| it.key == tombstone.key && is_visible(it));
            values
                .max_by_key(|it| it.offset)
                .filter(|it| !it.tombstone && it.offset < tombstone.offset)
        });
        value.filter(|_| !self.may_lack_markers(log.0)).map(|it| it.number)
    }

    fn committed_reads(&self) -> impl Iterator<Item = &ObservedRead> {
        self.reads.iter().filter(|it| it.unstable.is_some())
    }

    fn writes_to(&self, log: LogId) -> impl Iterator<Item = (&Transaction, &TransactionalWrite)> {
        let writes = self.all.iter().flat_map(|it| it.writes.iter().map(move |write| (it, write)));
        writes.filter(move |(_, write)| write.log == log)
    }

    /// Checks that a read has every non-transactional or committed record in its range, unless
    /// compaction may remove it.
    fn check_read_is_complete(
        &self,
        read: &ObservedRead,
        history: &History,
        evidence: &mut CheckerEvidence,
    ) {
        let log = &evidence.logs[&read.log];
        let compacts = CleanupPolicy::of(history, &log.partition.topic).compacts;
        let is_required =
            |number: u64| match self.writes_to(read.log).find(|(_, it)| it.number == number) {
                Some((transaction, write)) => {
                    let is_atomic = !transaction.may_tear && !self.may_lack_markers(read.log.0);
                    transaction.committed && is_atomic && !(compacts && self.is_removable(write))
                }
                None => !compacts,
            };
        let mut known = log.committed.range(read.offsets.clone());
        let missing = known.find(|(offset, number)| match read.records.get(offset) {
            Some(found) => found != *number,
            None => is_required(**number),
        });
        if let Some((offset, number)) = missing {
            let what = format!(
                "offsets {:?} of {} on broker {} lack the committed record {number} at offset {offset}",
                read.offsets, log.partition, read.broker
            );
            evidence.report_violation("partial", "transaction", what);
        }
    }

    /// Whether compaction may remove `write`: it is a tombstone, or a later record with its key may
    /// have been committed.
    fn is_removable(&self, write: &TransactionalWrite) -> bool {
        write.tombstone
            || self.writes_to(write.log).any(|(transaction, later)| {
                let is_later = later.offset.is_none() || later.offset > write.offset;
                later.key == write.key
                    && is_later
                    && (transaction.commit_requested.is_some() || transaction.may_tear)
            })
    }

    fn lab_history(&self, evidence: &CheckerEvidence) -> lab_history::History {
        let mut history = lab_history::History::new();
        let keys: BTreeMap<LogId, u32> = evidence
            .logs
            .iter()
            .map(|(id, log)| {
                (*id, history.intern_partition(&format!("{} ({})", log.partition, id.0)))
            })
            .collect();
        let span =
            |it: &Range<Time>| RequestTimeSpan { from_us: micros(it.start), to_us: micros(it.end) };
        let mut push = |process: usize, outcome, action| {
            history.push(Operation { process: process as u32, outcome, action })
        };
        for (instance, (id, times)) in
            self.instances.iter().enumerate().filter(|_| !self.state_lost)
        {
            push(
                instance,
                OperationOutcome::Ok,
                ClientAction::Init(id.as_str().into(), span(times)),
            );
        }
        let torn: BTreeSet<&String> = self
            .all
            .iter()
            .filter(|it| it.may_tear)
            .map(|it| &self.instances[it.instance].0)
            .collect();
        for transaction in self.all.iter().filter(|it| !it.may_tear) {
            let send = |it: &TransactionalWrite| {
                TransactionStep::Send(SentRecord {
                    key: keys[&it.log],
                    offset: it.offset,
                    value: it.number,
                })
            };
            let mut steps: Vec<TransactionStep> = transaction.writes.iter().map(send).collect();
            let group = &self.instances[transaction.instance].0;
            if let Some((log, offset, number)) =
                transaction.input.filter(|_| !self.state_lost && !torn.contains(group))
            {
                let poll = PolledRecords {
                    key: keys[&log],
                    rebalanced: false,
                    records: vec![(offset, number)],
                    received_us: None,
                };
                steps.extend([
                    TransactionStep::Poll(vec![poll]),
                    TransactionStep::Offsets(group.clone()),
                ]);
            }
            steps
                .extend(transaction.commit_requested.map(|at| TransactionStep::Commit(micros(at))));
            let outcome =
                if transaction.committed { OperationOutcome::Ok } else { OperationOutcome::Fail };
            push(transaction.instance, outcome, ClientAction::Transaction(steps));
        }
        let consumer = self.instances.len();
        for read in self.committed_reads() {
            let records = read.records.iter().map(|(offset, number)| (*offset, *number)).collect();
            let poll = PolledRecords {
                key: keys[&read.log],
                rebalanced: true,
                records,
                received_us: Some(micros(read.at)),
            };
            push(consumer, OperationOutcome::Ok, ClientAction::Poll(vec![poll]));
        }
        for (log, offset, times) in &self.stable_offsets {
            push(
                consumer,
                OperationOutcome::Ok,
                ClientAction::StableOffset(keys[log], *offset, span(times)),
            );
        }
        history
    }
}

fn micros(time: Time) -> u64 {
    time / 1_000
}
