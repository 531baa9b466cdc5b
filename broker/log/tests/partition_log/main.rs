//! Tests of the log through its public interface, in one binary.

mod append_and_read;
mod compaction;
mod dump_log;
mod environment;
mod kafka_directories;
mod model;
mod producers;
mod recovery;
mod rejections;
mod retention;
mod support;
mod transaction_model;
mod transactions;
mod validation;
