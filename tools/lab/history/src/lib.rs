//! Defines a history: the client operations of a test run and their results. It is the consistency
//! checker's only input.
//!
//! A history holds only completed operations. The operations of one process (a producer or
//! consumer) are in the order in which it issued them; the order between processes has no meaning.
//! Record values are unique within a key (a topic partition): the workload guarantees this, and the
//! checker relies on it.

mod checker;
mod cycles;
mod file;
pub mod queue;
mod reads;
mod transactions;
mod uncommitted;
mod verdict;
mod versions;

pub use checker::check;
pub use file::{HistoryFileError, read, write};
pub use verdict::{Finding, MISSING_MAX, MissingRecord, Verdict, VerdictKind};

use std::collections::HashMap;
use std::ops::Range;

/// A topic partition, as an index into the partition names of a [`History`].
pub type InternedPartitionId = u32;

/// A record's value, unique within its partition.
pub type Value = u64;

/// The producer ID, producer epoch and sequence number with which a record is stored.
pub type ProducerSequence = (i64, i16, i32);

/// Whether a client operation took effect. A send that timed out is `Info` (unknown), never `Fail`,
/// because the broker may still append the record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OperationOutcome {
    /// The operation succeeded.
    Ok,
    /// The outcome is unknown.
    Info,
    /// The operation definitely had no effect.
    Fail,
}

/// Whether the recorded operations end with a read of every partition from beginning to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FinalReadCoverage {
    /// Every partition was read in full. A committed record that this read misses is lost, even if
    /// it was read earlier.
    Complete,
    /// The topic was not fully read back at the end, so a missing record counts as lost only if a
    /// later record of its partition was read.
    Partial,
}

/// One record produced to one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SentRecord {
    /// The topic partition, as an index into the partition names of the [`History`].
    pub key: InternedPartitionId,
    /// The acknowledged offset, if any.
    pub offset: Option<i64>,
    pub value: Value,
}

/// The records of one partition that one poll returned, in delivery order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolledRecords {
    /// The topic partition, as an index into the history's partition names.
    pub key: InternedPartitionId,
    /// Whether the partition was assigned or revoked during the poll, so that the consumer's
    /// position may jump.
    pub rebalanced: bool,
    /// The offset and value of each polled record.
    pub records: Vec<(i64, Value)>,
    /// When the poll's last record reached the consumer, if that time was recorded.
    pub received_us: Option<u64>,
}

/// The interval from the first send of a request until its response arrived. All recorded times
/// come from a single clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RequestTimeSpan {
    /// A lower bound on the time at which the request was first sent.
    pub from_us: u64,
    /// The time by which the client knew the request's result.
    pub to_us: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransactionStep {
    /// A record produced within the transaction.
    Send(SentRecord),
    /// A consumer poll made within the transaction.
    Poll(Vec<PolledRecords>),
    /// The transaction commits the offsets of its polls for this consumer group.
    Offsets(String),
    /// The producer first requested the commit at this time, in microseconds.
    Commit(u64),
}

/// The operation that a producer or consumer performed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientAction {
    /// A producer sent one record.
    Send(SentRecord),
    /// A consumer polled once, with `read_committed`.
    Poll(Vec<PolledRecords>),
    /// A consumer polled once, with `read_uncommitted`.
    PollUncommitted(Vec<PolledRecords>),
    /// A producer was initialized with this transactional id, which fences earlier producers with
    /// the same id.
    Init(Box<str>, RequestTimeSpan),
    /// A client listed the last stable offset of a partition.
    StableOffset(InternedPartitionId, i64, RequestTimeSpan),
    /// A client queried a partition's last stable offset and high watermark at the end of the run,
    /// when no transaction should remain open: all faults had ended, all producers had stopped, and
    /// all transaction timeouts had passed.
    Settled {
        /// The topic partition, as an index into the history's partition names.
        key: InternedPartitionId,
        /// The last stable offset.
        stable: i64,
        /// The partition's high watermark, which the client queried before the last stable offset.
        end: i64,
    },
    /// Retention has deleted a partition's records below this offset, as the topic's settings
    /// permit.
    LogStart(InternedPartitionId, i64),
    /// A producer ran a transaction.
    Transaction(Vec<TransactionStep>),
    /// A consumer was manually assigned these partitions. It keeps its position in any partition
    /// that was already assigned to it.
    Assign(Vec<InternedPartitionId>),
    /// The consumer group assigned these partitions to a member. The member's position may then
    /// jump: it may reread records, or skip records that another member has read.
    Subscribe(Vec<InternedPartitionId>),
    /// A client looked up how the records at these offsets are numbered. A broker can only recognize
    /// a retry that has the number of the first attempt.
    Sequences(InternedPartitionId, Vec<(i64, ProducerSequence)>),
    /// A consumer group moved past these offsets, and processed these values. Together, its
    /// operations must process each record that it has passed once.
    Consumed(Box<str>, InternedPartitionId, Range<i64>, Vec<Value>),
}

/// One completed operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// The ID of the producer or consumer that issued the operation.
    pub process: u32,
    pub outcome: OperationOutcome,
    pub action: ClientAction,
}

impl Operation {
    /// The records that the operation produced, in order.
    pub fn sends(&self) -> impl Iterator<Item = &SentRecord> {
        let (one, many) = match &self.action {
            ClientAction::Send(send) => (Some(send), [].as_slice()),
            ClientAction::Transaction(steps) => (None, steps.as_slice()),
            _ => (None, [].as_slice()),
        };
        let many = many.iter().filter_map(|step| match step {
            TransactionStep::Send(send) => Some(send),
            _ => None,
        });
        one.into_iter().chain(many)
    }

    /// The steps of a transaction. Other operations have none.
    fn steps(&self) -> &[TransactionStep] {
        match &self.action {
            ClientAction::Transaction(steps) => steps,
            _ => &[],
        }
    }

    /// When the commit of this transaction was requested, if that was recorded.
    fn commit_requested_us(&self) -> Option<u64> {
        self.steps().iter().find_map(|step| match step {
            TransactionStep::Commit(at_us) => Some(*at_us),
            _ => None,
        })
    }

    /// The operation's `read_committed` polls, in order.
    pub fn read_committed_polls(&self) -> impl Iterator<Item = &PolledRecords> {
        let (one, many) = match &self.action {
            ClientAction::Poll(polls) => (polls.as_slice(), [].as_slice()),
            ClientAction::Transaction(steps) => ([].as_slice(), steps.as_slice()),
            _ => ([].as_slice(), [].as_slice()),
        };
        let many = many.iter().flat_map(|step| match step {
            TransactionStep::Poll(polls) => polls.as_slice(),
            _ => &[],
        });
        one.iter().chain(many)
    }
}

/// Client operations, and the names of the partitions that they use.
#[derive(Debug, Clone, Default)]
pub struct History {
    names: Vec<String>,
    keys: HashMap<String, InternedPartitionId>,
    operations: Vec<Operation>,
}

impl History {
    pub fn new() -> History {
        History::default()
    }

    /// Returns the key for a partition name, and allocates one if the name is new.
    pub fn intern_partition(&mut self, name: &str) -> InternedPartitionId {
        if let Some(key) = self.keys.get(name) {
            return *key;
        }
        let key = self.names.len() as InternedPartitionId;
        self.names.push(name.to_owned());
        self.keys.insert(name.to_owned(), key);
        key
    }

    /// For example, `orders-0`.
    pub fn partition_name(&self, key: InternedPartitionId) -> &str {
        &self.names[key as usize]
    }

    pub fn partition_count(&self) -> usize {
        self.names.len()
    }

    /// Appends an operation, whose keys come from [`History::intern_partition`].
    ///
    /// A commit that returned an error may still take effect, even if an abort follows. Its outcome
    /// becomes unknown.
    pub fn push(&mut self, mut operation: Operation) {
        if operation.outcome == OperationOutcome::Fail && operation.commit_requested_us().is_some()
        {
            operation.outcome = OperationOutcome::Info;
        }
        debug_assert!(
            operation
                .sends()
                .map(|send| send.key)
                .chain(operation.read_committed_polls().map(|poll| poll.key))
                .all(|key| (key as usize) < self.names.len())
        );
        self.operations.push(operation);
    }

    /// For each partition, the offset below which retention has deleted its records.
    pub fn log_start_offsets(&self) -> Vec<i64> {
        let mut starts = vec![i64::MIN; self.partition_count()];
        for operation in self.operations.iter().filter(|it| it.outcome == OperationOutcome::Ok) {
            if let ClientAction::LogStart(key, offset) = operation.action {
                starts[key as usize] = starts[key as usize].max(offset);
            }
        }
        starts
    }

    /// All operations, in insertion order.
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// Mutable access, for tests that inject anomalies.
    pub fn operations_mut(&mut self) -> &mut Vec<Operation> {
        &mut self.operations
    }
}
