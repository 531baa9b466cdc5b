//! Tests of the log through its public interface, in one binary.

mod append_and_read;
mod compaction;
mod damage;
mod disk_faults;
mod dump_log;
mod environment;
mod in_sync;
mod kafka_directories;
mod log_start;
mod mirror;
mod model;
mod producers;
mod recovery;
mod rejections;
mod repair;
mod retention;
mod support;
mod sweep;
mod threads;
mod transaction_model;
mod transactions;
mod validation;
mod zero_copy;
