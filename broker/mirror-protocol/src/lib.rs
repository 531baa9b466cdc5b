//! JanusMirror, the Janus-specific API through which `janus mirror` manages and writes mirrored
//! topics. ApiVersions does not list it.
//!
//! `messages` has the requests and responses, `wire` their encoding, and `batch` the comparison of
//! a mirrored batch with the source's.

mod batch;
mod messages;
mod wire;

pub use batch::BatchIdentity;
pub use messages::{
    Access, Append, Failure, IN_TIER, Inspection, LAST_BATCH, LogPosition, MirrorRequest,
    MirrorResponse, NewTopic, OPEN_TRANSACTIONS_MAX, Outcome, PartitionId, Probe, Truncation,
};
