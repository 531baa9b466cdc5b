//! Backs up the servers of one machine while they run, and restores a cluster or one topic from the
//! backups of all its machines.
//!
//! ```text
//! DIR/broker-1/                       the part of one machine
//!     20270101T031500.000Z.manifest   one run: what it saved, and a checksum
//!     objects/ab/ab12...              files, metadata and ranges of batches, named by their SHA-256
//! ```
//!
//! A run adds objects and then its manifest, so an interrupted run leaves the earlier ones whole.
//! A `location` may also be in S3, with the same names: see `remote` and `lease`.
//!
//! Read `manifest`, `objects` and `part`; then `run` and `prune` for a backup; and `catalog`, `set`,
//! `choice` and `batches` for what `restore` and `topic` write.

mod batches;
mod catalog;
mod choice;
mod copy;
mod error;
mod expiration;
mod keys;
mod lease;
mod location;
mod manifest;
mod objects;
mod offsets;
mod pace;
mod part;
mod placement;
mod prune;
mod remote;
mod replica;
mod restore;
mod run;
mod set;
mod settings;
mod source;
#[cfg(test)]
mod tests;
mod topic;

pub use catalog::{ListedRun, list_runs};
pub use choice::{Problem, ProblemKind, Selection, Summary, TieredOffsets};
pub use error::Error;
pub use expiration::Expiring;
pub use location::Location;
pub use restore::{RestorePlan, RestoredServer};
pub use run::{BackupOptions, BackupReport, back_up};
pub use set::BackupSet;
pub use settings::{ServerFile, Servers, extract_files};
pub use topic::{ALL_GROUPS, RestoredTopic, TopicOptions, TopicPlan};
