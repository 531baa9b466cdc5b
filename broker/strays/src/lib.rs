//! The messages that brokers and tools exchange about strays and halted followers, and the planning
//! of a restore from them.
//!
//! A stray is a log, or the truncated end of one, that a broker keeps on disk but does not serve. A
//! halted follower has stopped replicating because its leader lacks committed records. See
//! `docs/operations/strays.md`. This crate does no I/O.

mod expiry;
mod protocol;
mod report;
mod restore;
mod verification;

pub use expiry::{ExpiryProposal, ExpiryVote};
pub use protocol::{StraysRequest, StraysResponse};
pub use report::{
    BrokerStorageReport, HaltedFollower, OfflineReplicaInfo, Stray, StrayFilter, StrayId,
    StrayReason,
};
pub use restore::{
    ExistingTopic, RestoreOptions, RestorePlan, RestorePlanError, RestoreSource, plan_restore,
};
pub use verification::{Verdict, VerifyRequest};
