//! The protocol behind `janus mode recover`.
//!
//! ```text
//! survey copies and logs -> plan (pure) -> confirmation -> new quorum -> leaders from log ends
//! ```
//!
//! Nothing changes before the operator has confirmed. If the store is intact, only the last step
//! runs: that completes an earlier recovery, or continues after the loss of a broker's disk.

mod access;
mod cluster;
mod error;
mod plan;
mod run;
mod survey;
#[cfg(test)]
mod tests;
mod topics;

pub use access::OmittedAccessChange;
pub use cluster::{ControllerConnector, add_voter};
pub use error::Error;
pub use plan::{CopySummary, ExportedMetadata, Options, Plan, WaitingPartition};
pub use run::{Operator, Report, Unattended, recover};
pub use topics::{OmittedConfig, OmittedTopic, RestoredTopic};
