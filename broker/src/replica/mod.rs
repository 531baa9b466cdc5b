//! The replicas that this broker hosts, as leader or follower. The crate `replica_state` makes the
//! decisions about offsets and epochs, and this module connects it to logs, sockets and clocks.
//!
//! ```text
//!  metadata update --> replicas --> partition (log + role, one short lock)
//!    | locating, opening: from a directory to a log, or to an offline replica
//!    | disposal: logs that are no longer assigned are deleted on proof, or become strays
//!    | stray_store, restoring, halted: strays, and followers that must not truncate
//!    | moving: from one log directory to another
//!                                    |  waiting: delayed produce and fetch requests
//!                      fetcher ------+  follower side: a few tasks per leader broker
//!                      throttles ----+  rate limits for replicas that are out of sync
//!                      isr ----------+  proposes ISR changes to the controller
//!                      flusher ------+  syncs that acknowledgements wait for
//!                      maintenance --+  other syncs, retention, checkpoints
//!                      cleaner ------+  compaction
//!                      disks --------+  handling of disk errors
//! ```

mod checkpoints;
mod cleaner;
mod contacts;
mod disks;
mod disposal;
mod error;
pub mod fetch_session;
mod fetcher;
mod flusher;
mod halted;
mod inventory;
mod isr;
mod locating;
mod maintenance;
mod moving;
mod opening;
mod partition;
mod replicas;
mod restoring;
mod stray_store;
#[cfg(test)]
mod tests;
mod throttles;
mod topic_config;
mod waiting;

pub use ::replica_state::{Applied, Moves};
pub use checkpoints::LogDirectory;
pub use cleaner::Cleaner;
pub use contacts::Contacts;
pub use disks::Disks;
pub use disposal::Evidence;
pub use error::ReplicaError;
pub use fetch_session::FetchSessions;
pub use fetcher::{FetcherOptions, Fetchers, ReplicaKey};
pub use isr::{IsrChanges, IsrOptions};
pub use maintenance::{Maintenance, MaintenanceOptions};
pub use moving::MoveError;
pub use partition::{Acknowledge, Fetch, Fetched, Measured, Partition, Reader};
pub(crate) use replicas::is_internal;
pub use replicas::{LeadershipChange, Replicas, ReplicasOptions};
pub use stray_store::StrayError;
pub use throttles::Throttles;
pub(crate) use topic_config::dynamic_settings;
pub use waiting::{Completion, Signal};
