//! The harness of the end-to-end tests: real servers, real clients, deadlines on everything.
//!
//! ```text
//!  test ──> with_cluster ──> for its modes: Cluster (janus up ... janus down --wipe)
//!                                │
//!             kcat, Kafka's tools, Python, janus: Program ──> ProcessOutput or BackgroundProcess
//! ```
//!
//! The binaries under test are in `JANUS_BIN_DIR`. A test also fails if a server panics or logs an
//! unexpected error. A failed test prints the tail of every server's log.
//!
//! Read `cluster`, then `program`, then `clients`. `browser` drives Chromium. `znodes` compares the
//! ZooKeeper trees of Janus and Apache Kafka. `machines` runs a cluster in three network
//! namespaces. The harness treats the servers as black boxes.

mod browser;
mod clients;
mod cluster;
mod logs;
mod machines;
pub mod manual;
mod modes;
mod program;
mod segments;
mod shared;
mod znodes;

pub use browser::{Browser, http};
pub use clients::{
    JavaClient, QUICK_JVM, java_source, kafka_tool, kcat, python, reference_java_source,
};
pub use cluster::{
    Cluster, FULL_ENSEMBLE, SHORT_TIMEOUTS, binaries, demo_binaries, janus, janus_of_release,
    with_cluster, with_cluster_in, with_cluster_of_release, with_fixture_cluster,
};
pub use logs::assert_no_errors_or_loops;
pub use machines::{
    FOURTH_MACHINE, Machines, host, with_bare_machines, with_machines, with_secured_machines,
    with_secured_machines_in,
};
pub use modes::Mode;
pub use program::{
    BackgroundProcess, ProcessOutput, Program, eventually, print_uncaptured, quick_or_soak,
};
pub use segments::{Segment, segments_in};
pub use shared::SharedClusterCase;
pub use znodes::{
    EnsembleClient, KnownDifference, SchemaDifference, Tree, Znode, schema_differences,
};
