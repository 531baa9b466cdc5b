//! The log directories of this broker and the logs in them, like Kafka's `LogManager`. This module
//! hands out open logs and takes closed ones back. It knows nothing of roles or replication.
//!
//! ```text
//!  manager --+-- locating, opening   finds and opens a replica's log, or marks it offline
//!            +-- copies, budget      re-replicates a lost log only if it fits on disk
//!            +-- disposal            deletes the log of a deleted topic, and keeps any other
//!            +-- stray_store         retired logs and strays, which are kept but not served
//!            +-- restoring           makes a stray the replica's log again
//!            +-- moving              moves a log to another log directory
//!            +-- inventory           what the disks hold, for a metadata recovery
//!            '-- directories --+-- checkpoints   the files of one directory
//!                              +-- placement     which directory holds which replica
//!                              '-- health        which directory is full or has failed
//! ```

mod budget;
mod checkpoints;
mod copies;
mod directories;
mod disposal;
mod health;
mod inventory;
mod locating;
mod manager;
mod moving;
mod opening;
mod placement;
mod restoring;
mod stray_entry;
mod stray_store;

pub use checkpoints::{CheckpointOffsets, LogDirectory, name_of};
pub use directories::Directories;
pub use disposal::ClosedLog;
pub use health::{DiskHealth, DiskStatus};
pub use inventory::Inventory;
pub use manager::{LogManager, LogManagerOptions};
pub use moving::{LogDirMove, MoveError};
pub use opening::{OpenError, OpenRequest, OpenedLog};
pub use restoring::RestoreRequest;
pub use stray_entry::StrayEntry;
pub use stray_store::StrayError;
