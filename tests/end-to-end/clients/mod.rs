//! Kafka's client libraries and tools against a cluster.

mod big_file;
mod exactly_once;
mod groups;
mod kafka_tools;
mod libraries;
mod shared;
