//! The consistency checker's integration tests, built as one binary.

mod files;
mod planted_faults;
mod queues;
