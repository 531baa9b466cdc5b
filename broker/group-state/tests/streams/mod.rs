//! Tests of the parts of streams groups, through their public interface.

mod assignor;
mod heartbeats;
mod model;
mod notation;
mod records;
mod requests;
mod topology;
