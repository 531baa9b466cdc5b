//! Plans how `janus deploy apply` makes the hosts match a deployment's directory.
//!
//! ```text
//!  directory --> wanted --+
//!  hosts ------> host ----+--> plan --> steps --> (the command carries them out, and observes again)
//!  cluster ----> cluster -+
//!                  |
//!                remote: one ssh session per host, which runs agent.sh and the host's start script
//! ```
//!
//! A run keeps no record of its progress. It compares what is wanted with what it observes, carries
//! out the plan, and repeats that until the plan is empty. So an interrupted run needs no recovery,
//! and success means that the result was seen. A plan ends at a step after which the wanted files
//! change: a mode switch, or a stage of a new CA.

mod cluster;
mod host;
mod plan;
mod remote;
mod step;
#[cfg(test)]
mod tests;
mod upgrade;
mod wanted;

pub use cluster::ClusterState;
pub use host::{Consent, HostConnection, HostState, Part};
pub use plan::{HostChanges, Plan, Refusal};
pub use remote::{DEFAULT_REMOTE_COMMAND, RemoteError, insert_host};
pub use step::{Server, Step};
pub use upgrade::{UpgradeRefusal, check_finalized_level};
pub use wanted::Wanted;
