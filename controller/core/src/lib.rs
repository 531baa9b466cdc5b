//! The controller: decides every change of cluster metadata while it is active, and tells brokers.
//!
//! ```text
//!   gRPC --> service --> batch::Request --> term ----> MetadataStore::commit
//!              |  ^                           |
//!   heartbeat -+  |                           +--> watch::Publication --> streams to brokers
//!      v          |                           |
//!   liveness --> live set ------------------> +   connections --> probe --> fence
//! ```
//!
//! All of this is the same in both modes. What a mode brings stands behind the trait `quorum::Quorum`;
//! the program `janus-controller` implements it for raft and ZooKeeper, and chooses.
//!
//! Read `term`, `batch`, `driver`, `liveness`, `watch`, `service`, `quorum`, `node`, in this order; then
//! `switch`, which moves a running cluster from one mode to the other.
//! `decide`, which makes all decisions, is in the crate `metadata`; what makes them durable is behind
//! its trait `MetadataStore`.

pub mod access;
pub mod batch;
pub mod broker_ports;
mod can_stop;
mod changes;
pub mod driver;
mod epoch;
pub mod features;
mod handover;
pub mod heartbeat;
pub mod identity;
pub mod liveness;
pub mod metrics;
pub mod node;
mod peers;
pub mod quorum;
pub mod server;
pub mod service;
mod standby;
pub mod switch;
mod term;
pub mod watch;
