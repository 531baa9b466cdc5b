//! Consumer groups and transactional offsets, through the public interface of a shard.

mod harness;
mod heartbeats;
mod migration;
mod model;
mod requests;
mod transactions;
