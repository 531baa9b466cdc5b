//! Merges the operations that producers and consumers recorded into the checker's input.

use std::collections::BTreeMap;

use history::{ClientAction, History, Operation, OperationOutcome, SentRecord};
use util::locks::lock;

use super::SharedLoadState;
use super::payload::{pack_producer_and_sequence, unpack_producer_and_sequence};
use super::reader::{ConsumerHistory, ConsumerRole};
use super::retention::Retention;

/// One producer's sends, by sequence number.
#[derive(Debug, Default)]
pub(super) struct ProducerHistory {
    pub outcomes: Vec<SendOutcome>,
    pub acknowledged: u64,
    /// The records that were never passed to the producer, because their window was full.
    pub skipped: u64,
    /// The error of the first failed delivery.
    pub first_error: Option<String>,
    pub connection_errors: Vec<(u64, String)>,
    pub acknowledgements: Vec<Acknowledgement>,
    /// A transactional producer's operations, which are checked instead of its individual sends.
    pub transactions: Vec<Operation>,
}

/// A record's scheduled send time and acknowledgement time, in microseconds since the run started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Acknowledgement {
    pub value: u64,
    pub partition: i32,
    /// The record's scheduled send time.
    pub due_us: u64,
    /// When the producer received the acknowledgement.
    pub at_us: u64,
}

/// The outcome of one send: the record's offset if it was acknowledged with one, or else one of the
/// negative constants of this type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SendOutcome(i64);

impl SendOutcome {
    pub(super) const UNKNOWN: SendOutcome = SendOutcome(-1);
    pub(super) const NOT_SENT: SendOutcome = SendOutcome(-2);
    /// Acknowledged, but the client does not know the offset.
    pub(super) const SOMEWHERE: SendOutcome = SendOutcome(-3);

    pub(super) fn acknowledged(offset: Option<i64>) -> SendOutcome {
        offset.map_or(SendOutcome::SOMEWHERE, SendOutcome)
    }

    pub(super) fn offset(self) -> Option<i64> {
        Some(self.0).filter(|it| *it >= 0)
    }
}

/// The partition of a producer's record. Each producer uses all partitions round-robin.
pub(super) fn partition_of(producer: usize, sequence: u64, partitions: i32) -> i32 {
    ((producer as u64 + sequence) % partitions as u64) as i32
}

/// One more than the highest acknowledged offset of each partition.
pub(super) fn acknowledged_end_offsets(run: &SharedLoadState) -> BTreeMap<i32, i64> {
    let mut ends = BTreeMap::new();
    for (producer, log) in run.sends.iter().enumerate() {
        for (sequence, outcome) in lock(log).outcomes.iter().enumerate() {
            if outcome.0 >= 0 {
                let partition = partition_of(producer, sequence as u64, run.partitions);
                let end: &mut i64 = ends.entry(partition).or_default();
                *end = (*end).max(outcome.0 + 1);
            }
        }
    }
    ends
}

/// Lowers each partition's log start offset in `starts` to the first acknowledged record that the
/// retention settings require the broker to keep. The checker then reports a prematurely deleted
/// record as lost.
pub(super) fn cap_log_starts_by_retention(
    run: &SharedLoadState,
    retention: Retention,
    value_bytes: usize,
    starts: &mut [i64],
) {
    let (ends, now_us) = (acknowledged_end_offsets(run), run.clock.now_us());
    for log in run.sends.iter().map(lock) {
        for it in &log.acknowledgements {
            let SendOutcome(offset @ 0..) =
                log.outcomes[unpack_producer_and_sequence(it.value).1 as usize]
            else {
                continue;
            };
            let later_records = (ends[&it.partition] - offset) as u64;
            if retention.must_keep(now_us.saturating_sub(it.due_us), later_records, value_bytes) {
                let start = &mut starts[it.partition as usize];
                *start = offset.min(*start);
            }
        }
    }
}

/// Returns the acknowledgements of all producers, sorted by arrival time.
pub(super) fn take_sorted_acknowledgements(run: &SharedLoadState) -> Vec<Acknowledgement> {
    let logs = run.sends.iter();
    let mut all: Vec<Acknowledgement> =
        logs.flat_map(|log| std::mem::take(&mut lock(log).acknowledgements)).collect();
    all.sort_by_key(|acknowledgement| acknowledgement.at_us);
    all
}

/// A redelivery is a record that a member received after its group had already received it.
pub(super) fn count_redeliveries(logs: &[ConsumerHistory]) -> u64 {
    let mut offsets: Vec<(u32, i64)> = logs
        .iter()
        .filter(|log| matches!(log.role, ConsumerRole::Member { .. }))
        .flat_map(|log| &log.operations)
        .flat_map(|operation| operation.read_committed_polls())
        .flat_map(|poll| poll.records.iter().map(|(offset, _)| (poll.key, *offset)))
        .collect();
    let received = offsets.len();
    offsets.sort_unstable();
    offsets.dedup();
    (received - offsets.len()) as u64
}

pub(super) struct ClientHistories<'a> {
    pub topic: &'a str,
    pub run: &'a SharedLoadState,
    pub logs: Vec<ConsumerHistory>,
}

impl ClientHistories<'_> {
    /// The number of records passed to the producers.
    pub(super) fn sent_count(&self) -> u64 {
        self.run.sends.iter().map(lock).map(|log| log.outcomes.len() as u64 - log.skipped).sum()
    }

    /// Builds the checker's input: all client operations, with one process ID per client and
    /// partitions identified by index.
    pub(super) fn into_history(self) -> History {
        let mut history = History::new();
        for partition in 0..self.run.partitions {
            history.intern_partition(&format!("{}-{partition}", self.topic));
        }
        for (producer, log) in self.run.sends.iter().enumerate() {
            let transactions = std::mem::take(&mut lock(log).transactions);
            if !transactions.is_empty() {
                transactions.into_iter().for_each(|it| history.push(it));
                continue;
            }
            for (sequence, outcome) in lock(log).outcomes.iter().enumerate() {
                let sequence = sequence as u64;
                let (outcome, offset) = match *outcome {
                    SendOutcome::UNKNOWN => (OperationOutcome::Info, None),
                    SendOutcome::NOT_SENT => (OperationOutcome::Fail, None),
                    SendOutcome::SOMEWHERE => (OperationOutcome::Ok, None),
                    SendOutcome(offset) => (OperationOutcome::Ok, Some(offset)),
                };
                let key = partition_of(producer, sequence, self.run.partitions) as u32;
                let send = SentRecord {
                    key,
                    offset,
                    value: pack_producer_and_sequence(producer, sequence),
                };
                history.push(Operation {
                    process: producer as u32,
                    outcome,
                    action: ClientAction::Send(send),
                });
            }
        }
        for log in self.logs {
            for operation in log.operations {
                history.push(operation);
            }
        }
        history
    }
}
