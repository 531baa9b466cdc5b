//! The controller, which decides every change to the cluster metadata while it is active, and
//! publishes the changes to brokers.
//!
//! ```text
//! gRPC request --> service --> term (event loop) --> commit to the metadata store
//! committed metadata --> watch --> metadata streams to brokers
//! broker heartbeat --> liveness (sessions) --> term fences brokers whose session expired
//! closed metadata stream --> probe of the broker's ports --> term fences an exited broker
//! ```
//!
//! This code is the same in both modes. Everything that depends on the mode is behind the trait
//! [`quorum::CoordinationBackend`], which the program `janus-controller` implements for raft and
//! ZooKeeper.
//!
//! Read `term`, `batch`, `driver`, `liveness`, `watch`, `service`, `quorum` and `node` in this
//! order, then `switch`, which moves a running cluster from one mode to the other. The crate
//! `metadata` has `decide`, which makes all decisions, and the trait `MetadataStore`, which
//! persists them.

pub mod access;
mod adoption;
mod availability;
pub mod batch;
pub mod broker_ports;
mod broker_reports;
mod can_stop;
mod changes;
mod condition_source;
pub mod driver;
mod epoch;
mod events;
pub mod features;
mod handover;
pub mod healing;
pub mod heartbeat;
pub mod identity;
mod kafka_clients;
pub mod liveness;
pub mod metrics;
mod migration;
pub mod node;
mod peers;
pub mod quorum;
mod rejected_brokers;
mod restore;
pub mod server;
pub mod service;
mod standby;
pub mod switch;
mod term;
pub mod watch;
