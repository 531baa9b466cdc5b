//! Fault injection experiments: breaks a cluster under load, and checks what its clients observed.
//!
//! ```text
//!  experiment (a TOML file) ──> run ──> system (Janus in both modes), network
//!                                │
//!  load ──(publisher, rdkafka)──> any Kafka cluster ──> readers, final read
//!    │            └──> gap: how long each fault kept clients waiting
//!    └──> history ──> checker ──> verdict: lost, duplicated, reordered, phantom, ... ──> report
//! ```
//!
//! Read `experiment` (the file format), `run` (the cluster lifecycle and one repeat), the crate
//! `history` (the checker), `gap`, then `load` (the workload that records a history). The shop demo
//! also uses `client`, `publisher` and `final_read`.

pub mod client;
pub mod final_read;
pub mod gap;
pub mod load;
pub mod publisher;

mod disk;
pub mod experiment;
pub mod report;
pub mod run;
pub mod system;

pub use disk::discard_unsynced_data;
