//! The tests of share partitions and of the share coordinator, built as one binary.

mod coordinator;
mod merging;
mod partition;
