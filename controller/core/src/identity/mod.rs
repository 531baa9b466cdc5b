//! Keeps this controller from serving a metadata store that is empty, outdated, divergent, from
//! another cluster, or edited by another ZooKeeper client.
//!
//! Each server keeps a mark: a summary of the newest metadata that it has seen.
//! `metadata::identity` compares one mark with a store. Here, `evidence` evaluates the marks of all
//! servers, `guard` shares the result between tasks, `monitor` keeps it current, and `checkpoint`
//! persists it.

mod audit;
mod checkpoint;
mod evidence;
mod guard;
mod monitor;

pub(crate) use audit::watch_for_external_edits;
pub use checkpoint::CheckpointFile;
pub use guard::StoreConsistencyGuard;
pub(crate) use monitor::StoreConsistencyMonitor;
