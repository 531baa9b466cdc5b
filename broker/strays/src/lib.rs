//! The messages that brokers and tools exchange about strays and halted replicas, and the planning
//! of a restore.
//!
//! A stray is a log, or the end of one, that a broker keeps but does not serve.
//! `docs/operations/strays.md` has the rules. This crate does no I/O.

mod protocol;
mod report;
mod restore;

pub use protocol::{StraysRequest, StraysResponse};
pub use report::{Halted, Offline, Reason, Report, Selection, Stray, StrayId};
pub use restore::{ExistingTopic, Plan, PlanError, RestoreOptions, Source, plan_restore};
