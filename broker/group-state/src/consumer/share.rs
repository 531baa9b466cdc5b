//! What share groups (KIP-932) add to the membership that they have in common with consumer groups.
//!
//! Members share partitions, so nothing is revoked. A partition is assigned only once the share
//! coordinator has initialized its state. `partitions` is the stored list of those partitions and of
//! the unfinished calls to the share coordinator, and `calls` makes these calls. `offsets` resets
//! and deletes the state.

mod calls;
mod describe;
mod offsets;
mod partitions;
mod records;

pub(crate) use calls::StateCalls;
pub(crate) use partitions::StatePartitions;
pub(crate) use records::{decode, encode};
