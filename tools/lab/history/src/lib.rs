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
mod reads;
mod transactions;
mod uncommitted;
mod verdict;
mod versions;

pub use checker::check;
pub use file::{HistoryFileError, read, write};
pub use verdict::{Finding, MissingRecord, Verdict, VerdictKind};

use std::collections::HashMap;

/// A topic partition, as an index into the partition names of a [`History`].
pub type Key = u32;

/// A record's value, unique within its partition.
pub type Value = u64;

/// Whether a client operation took effect. A send that timed out is `Info` (unknown), never `Fail`,
/// because the broker may still append the record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The operation succeeded.
    Ok,
    /// The outcome is unknown.
    Info,
    /// The operation definitely had no effect.
    Fail,
}

/// Whether the recorded operations end with a read of every partition from beginning to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FinalRead {
    /// Every partition was read in full. A committed record that this read misses is lost, even if
    /// it was read earlier.
    Complete,
    /// The topic was not fully read back at the end, so a missing record counts as lost only if a
    /// later record of its partition was read.
    Partial,
}

/// One record produced to one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Send {
    /// The topic partition, as an index into the partition names of the [`History`].
    pub key: Key,
    /// The acknowledged offset, if any.
    pub offset: Option<i64>,
    pub value: Value,
}

/// The records of one partition that one poll returned, in delivery order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Poll {
    /// The topic partition, as an index into the history's partition names.
    pub key: Key,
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
pub struct Span {
    /// A lower bound on the time at which the request was first sent.
    pub from_us: u64,
    /// The time by which the client knew the request's result.
    pub to_us: u64,
}

/// One step of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// A record produced within the transaction.
    Send(Send),
    /// A consumer poll made within the transaction.
    Poll(Vec<Poll>),
    /// The transaction commits the offsets of its polls for this consumer group.
    Offsets(String),
    /// The producer first requested the commit at this time, in microseconds.
    Commit(u64),
}

/// The operation that a producer or consumer performed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// A producer sent one record.
    Send(Send),
    /// A consumer polled once, with `read_committed`.
    Poll(Vec<Poll>),
    /// A consumer polled once, with `read_uncommitted`.
    PollUncommitted(Vec<Poll>),
    /// A producer was initialized with this transactional id, which fences earlier producers with
    /// the same id.
    Init(Box<str>, Span),
    /// A client listed the last stable offset of a partition.
    StableOffset(Key, i64, Span),
    /// A client queried a partition's last stable offset and high watermark at the end of the run,
    /// when no transaction should remain open: all faults had ended, all producers had stopped, and
    /// all transaction timeouts had passed.
    Settled {
        /// The topic partition, as an index into the history's partition names.
        key: Key,
        /// The last stable offset.
        stable: i64,
        /// The partition's high watermark, which the client queried before the last stable offset.
        end: i64,
    },
    /// Retention has deleted a partition's records below this offset, as the topic's settings
    /// permit.
    LogStart(Key, i64),
    /// A producer ran a transaction.
    Transaction(Vec<Step>),
    /// A consumer was manually assigned these partitions. It keeps its position in any partition
    /// that was already assigned to it.
    Assign(Vec<Key>),
    /// The consumer group assigned these partitions to a member. The member's position may then
    /// jump: it may reread records, or skip records that another member has read.
    Subscribe(Vec<Key>),
}

/// One completed operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// The ID of the producer or consumer that issued the operation.
    pub process: u32,
    pub outcome: Outcome,
    pub action: Action,
}

impl Operation {
    /// The records that the operation produced, in order.
    pub fn sends(&self) -> impl Iterator<Item = &Send> {
        let (one, many) = match &self.action {
            Action::Send(send) => (Some(send), [].as_slice()),
            Action::Transaction(steps) => (None, steps.as_slice()),
            _ => (None, [].as_slice()),
        };
        let many = many.iter().filter_map(|step| match step {
            Step::Send(send) => Some(send),
            _ => None,
        });
        one.into_iter().chain(many)
    }

    /// The steps of a transaction. Other operations have none.
    fn steps(&self) -> &[Step] {
        match &self.action {
            Action::Transaction(steps) => steps,
            _ => &[],
        }
    }

    /// When the commit of this transaction was requested, if that was recorded.
    fn commit_requested_us(&self) -> Option<u64> {
        self.steps().iter().find_map(|step| match step {
            Step::Commit(at_us) => Some(*at_us),
            _ => None,
        })
    }

    /// The operation's `read_committed` polls, in order.
    pub fn polls(&self) -> impl Iterator<Item = &Poll> {
        let (one, many) = match &self.action {
            Action::Poll(polls) => (polls.as_slice(), [].as_slice()),
            Action::Transaction(steps) => ([].as_slice(), steps.as_slice()),
            _ => ([].as_slice(), [].as_slice()),
        };
        let many = many.iter().flat_map(|step| match step {
            Step::Poll(polls) => polls.as_slice(),
            _ => &[],
        });
        one.iter().chain(many)
    }
}

/// Client operations, and the names of the partitions that they use.
#[derive(Debug, Clone, Default)]
pub struct History {
    names: Vec<String>,
    keys: HashMap<String, Key>,
    operations: Vec<Operation>,
}

impl History {
    pub fn new() -> History {
        History::default()
    }

    /// Returns the key for a partition name, and allocates one if the name is new.
    pub fn partition_key(&mut self, name: &str) -> Key {
        if let Some(key) = self.keys.get(name) {
            return *key;
        }
        let key = self.names.len() as Key;
        self.names.push(name.to_owned());
        self.keys.insert(name.to_owned(), key);
        key
    }

    /// For example, `orders-0`.
    pub fn partition_name(&self, key: Key) -> &str {
        &self.names[key as usize]
    }

    pub fn partition_count(&self) -> usize {
        self.names.len()
    }

    /// Appends an operation, whose keys come from [`History::partition_key`].
    ///
    /// A commit that returned an error may still take effect, even if an abort follows. Its outcome
    /// becomes unknown.
    pub fn push(&mut self, mut operation: Operation) {
        if operation.outcome == Outcome::Fail && operation.commit_requested_us().is_some() {
            operation.outcome = Outcome::Info;
        }
        debug_assert!(
            operation
                .sends()
                .map(|send| send.key)
                .chain(operation.polls().map(|poll| poll.key))
                .all(|key| (key as usize) < self.names.len())
        );
        self.operations.push(operation);
    }

    /// For each partition, the offset below which retention has deleted its records.
    pub fn log_starts(&self) -> Vec<i64> {
        let mut starts = vec![i64::MIN; self.partition_count()];
        for operation in self.operations.iter().filter(|it| it.outcome == Outcome::Ok) {
            if let Action::LogStart(key, offset) = operation.action {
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
