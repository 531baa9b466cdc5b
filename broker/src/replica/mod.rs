//! Replicas: the partitions that this broker holds, as leader or follower. The crate `replica` decides what
//! follows from offsets and epochs; this folder connects it with logs, sockets and clocks.
//!
//! ```text
//!  metadata update --> replicas --> partition (log + role, one short lock)
//!                       | opening: from a folder to a log, or to a replica that stays closed
//!                                    |  waiting: producers and fetches that wait for the partition
//!                      fetcher ------+  follower side: one task per leader broker
//!                      isr ----------+  proposes ISR changes to the controller
//!                      maintenance --+  syncs, retention, checkpoints
//!                      cleaner ------+  compaction
//!                      disks --------+  what follows when a disk fails
//! ```

mod checkpoints;
mod cleaner;
mod contacts;
mod disks;
mod error;
pub mod fetch_session;
mod fetcher;
mod inventory;
mod isr;
mod maintenance;
mod opening;
mod partition;
mod replicas;
mod topic_config;
mod waiting;

pub use ::replica::{Applied, Moves};
pub use checkpoints::LogDirectory;
pub use cleaner::Cleaner;
pub use contacts::Contacts;
pub use disks::Disks;
pub use error::ReplicaError;
pub use fetch_session::FetchSessions;
pub use fetcher::{FetcherOptions, Fetchers, ReplicaKey};
pub use isr::{IsrChanges, IsrOptions};
pub use maintenance::{Maintenance, MaintenanceOptions};
pub use partition::{Fetch, Measured, Partition, Reader};
pub(crate) use replicas::is_internal;
pub use replicas::{GoneLogs, LeadershipChange, Replicas, ReplicasOptions};
pub(crate) use topic_config::dynamic_settings;
pub use waiting::{Completion, Signal};
