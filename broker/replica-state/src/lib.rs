//! The replication state machine, without I/O: partition leadership, the high watermark, the ISR,
//! and delayed requests.
//!
//! It takes offsets, epochs and timestamps, and emits effects. The log (`broker/log`) stores the
//! records. The broker owns files, sockets, clocks and tasks, and calls a [`Replica`] under one
//! short-lived lock.
//!
//! ```text
//!  metadata --> apply_leader_and_isr --> lead or follow
//!  produce  --> check_leader_append, log, on_append --+
//!  fetch    --> log, record_follower_fetch -----------+--> high watermark --> delayed requests
//!  time     --> propose_isr -----------> an ISR for the controller
//! ```
//!
//! A [`Session`] holds the partitions of one fetch session, and the order in which they are served.

mod expiry;
mod fetch_session;
mod fetch_session_cache;
mod leader;
mod proofs;
mod rejection;
mod replica;
mod retirement;
mod truncation;
mod waiting;

pub use expiry::{Opinion, agree};
pub use fetch_session::{
    FollowerLogStart, PartitionFetchParams, ReadOutcome, Session, SessionPartition,
};
pub use fetch_session_cache::SessionCache;
pub use leader::{Leader, PeerLiveness};
pub use proofs::DeletionProofIndex;
pub use rejection::Rejection;
pub use replica::{
    FollowerProgress, IsrProposal, IsrProposalOutcome, Replica, Role, RoleChange, common_end_offset,
};
pub use retirement::{RetiredRecords, spare_logs_to_delete};
pub use truncation::{FollowerHalt, FollowerLog, TruncationGuard};
pub use waiting::{WaiterNotification, WakeOn};
