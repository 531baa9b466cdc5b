//! The state machine of the transaction coordinator, for the classic protocol and that of KIP-890.
//!
//! A [`Coordinator`] is the [`CoordinatorShard`](coordinator_state::CoordinatorShard) of one partition of
//! `__transaction_state`. Each record there is the whole [`TransactionMetadata`] of one transactional id.
//!
//! ```text
//!   | InitProducerId
//!   v
//! Empty
//!   | add partitions
//!   v
//! Ongoing <-------------------------+
//!   | EndTxn, timeout or fencing    |
//!   v                               |
//! PrepareCommit or PrepareAbort     | add partitions
//!   | all markers replicated        |
//!   v                               |
//! CompleteCommit or CompleteAbort --+
//! ```
//!
//! `transitions` decides what an operation does to the metadata. `shard` runs the operations of an
//! id one after the other, and acts on a change only when its record is replicated.
//!
//! The outcome is final once the Prepare record is replicated, and the client then gets its
//! response. The markers follow.
//!
//! If the response to an InitProducerId that bumps the epoch is lost, and the coordinator fails
//! over, the retry fences the producer. Kafka's records store only the new epoch, so the next
//! coordinator cannot recognize the retry.

mod config;
mod list;
mod messages;
mod metadata;
mod records;
mod shard;
mod timers;
mod transitions;

pub use config::Config;
pub use list::{Filter, IdPattern, ListedTransaction};
pub use messages::{BrokerTask, Operation, Reply, Request, Response, TaskResult, WriteMarkers};
pub use metadata::{
    Name, Partitions, ProducerIdAndEpoch, State, TransactionMetadata, TransactionProtocol, by_topic,
};
pub use records::RecordError;
pub use shard::{Coordinator, Gauges};
