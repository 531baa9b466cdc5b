//! The rules of replication, without IO: who leads a partition, what is replicated, which followers are in
//! sync, and which requests wait for that.
//!
//! Offsets, epochs and milliseconds go in, effects come out. Bytes belong to the log (`broker/log`);
//! files, sockets, clocks and tasks belong to the broker, which calls a [`Replica`] under one short lock.
//!
//! ```text
//!  metadata --> apply --------------------> lead or follow
//!  produce  --> may_append, log, appended --+
//!  fetch    --> log, acknowledge -----------+--> high watermark --> producers answered, readers woken
//!  time     --> propose_isr --------------> an ISR for the controller
//! ```
//!
//! A [`Session`] remembers what one reader wants of many partitions, and whose turn it is.

mod fetch_session;
mod fetch_session_cache;
mod leader;
mod proofs;
mod refusal;
mod replica;
mod truncation;
mod waiting;

pub use fetch_session::{Entry, Look, Session, Wanted};
pub use fetch_session_cache::SessionCache;
pub use leader::{Leader, Peers};
pub use proofs::{Disposal, Proofs, UnassignedLog};
pub use refusal::Refusal;
pub use replica::{
    Acknowledgement, Applied, Damage, IsrProposal, Proposed, Replica, Role, common_end,
};
pub use truncation::{FollowerLog, Halt, TruncationGuard};
pub use waiting::{Effect, Moves};
