//! Tests of streams groups and of their parts, through their public interface.

mod assignor;
mod coordinator;
mod heartbeats;
mod model;
mod notation;
mod records;
mod requests;
mod topology;
