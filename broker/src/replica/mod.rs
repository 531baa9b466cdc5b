//! The replicas that this broker hosts, as leader or follower. The crate `replica_state` makes the
//! decisions about offsets and epochs, and this module connects it to logs, sockets and clocks.
//!
//! ```text
//!  metadata update --> replicas --> partition (log + role, one short lock)
//!    | plan: what an update changes, and in which order
//!    | hosted: the open and the offline replicas; their logs come from `crate::logs`
//!    | restoring, halted: restores unserved logs; tracks followers that refuse to truncate
//!    | duties: which replicas the periodic tasks visit
//!    | moving: moves a replica to another log directory
//!                                    |  waiting: delayed produce and fetch requests
//!                      fetcher ------+  follower side: a few tasks per leader broker
//!                      throttles ----+  rate limits for replicas that are out of sync
//!                      isr ----------+  proposes ISR changes to the controller
//!                      flusher ------+  syncs the logs of each log directory in rounds
//!                      stalls -------+  syncs when a peer stops responding
//!                      maintenance --+  checkpoints, syncs that are due by time
//!                      retention ----+  agrees with the followers on what has expired
//!                      cleaner ------+  compaction
//!                      scrubber -----+  searches all logs for corrupt batches
//!                      repair -------+  replaces them with other replicas' copies
//!                      retired ------+  deletes displaced records that others have verified
//!                      states -------+  reports offline and read-only replicas to the controller
//!                      space --------+  reacts to a full log directory
//!              failed_directories --+  continues without a failed log directory
//!                      copy_sizes ---+  asks leaders for the sizes of lost logs
//!                      disks --------+  disk errors and slow disks
//! ```

mod cleaner;
mod contacts;
mod copy_sizes;
mod disks;
mod duties;
mod error;
mod failed_directories;
pub mod fetch_fields;
pub mod fetch_session;
mod fetcher;
mod flusher;
mod halted;
mod hosted;
mod inventory;
mod isr;
mod maintenance;
mod moving;
mod partition;
mod plan;
mod repair;
mod replicas;
mod restoring;
mod retention;
mod retired;
mod scrubber;
mod space;
mod stalls;
mod states;
mod storage_conditions;
#[cfg(test)]
pub(crate) mod tests;
mod throttles;
mod topic_config;
mod waiting;

pub use ::replica_state::{FollowerLogStart, RoleChange, WakeOn};
pub use cleaner::Cleaner;
pub use contacts::FollowerFetchTimes;
pub use copy_sizes::LeaderSizeFetcher;
pub use disks::Disks;
pub use error::ReplicaError;
pub use failed_directories::DirectoryFailureMonitor;
pub use fetch_session::FetchSessions;
pub use fetcher::FetcherOptions;
pub use halted::monitor_halted_followers;
pub use inventory::{add_pre_recovery_retention, inventory};
pub use isr::{IsrManager, IsrOptions};
pub use maintenance::{Maintenance, MaintenanceOptions};
pub use partition::{
    AckCondition, Copied, FetchResult, LeaderAppended, LeaderLogStart, LedTier, LogEnding,
    Partition, PartitionFetch, Reader, ReplicaMetrics, TieredBatch,
};
pub use repair::{ANY_REPLICA, Repairer, read_intact_batches};
pub use replicas::{LeadershipChange, ReplicaManager, ReplicaManagerOptions};
pub use restoring::{StrayCommandError, StrayCommands};
pub(crate) use retention::collect_votes;
pub use retention::{Retention, vote};
pub use retired::{RetiredLogCleaner, verify};
pub use scrubber::Scrubber;
pub use space::SpaceMonitor;
pub use stalls::StallMonitor;
pub use states::StateReporter;
pub use storage_conditions::list_storage_conditions;
pub use throttles::Throttles;
pub(crate) use topic_config::uploading_topics;
pub use waiting::{ProduceCompletion, ReaderSignal};
