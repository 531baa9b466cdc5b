//! Tests of the parts of streams groups, through their public interface.

mod assignor;
mod notation;
mod records;
mod topology;
