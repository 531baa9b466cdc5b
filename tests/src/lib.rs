//! The harness of the end-to-end tests: real servers, real clients, deadlines on everything.
//!
//! ```text
//!  test ──> with_cluster ──> for every mode: Cluster (janus up ... janus down --wipe)
//!                                │
//!             kcat, Kafka's tools, Python, janus: Program ──> Finished or Background
//! ```
//!
//! The binaries under test are those in `JANUS_BIN_DIR`. A test fails when it says so, and also when
//! a server panicked or logged an error that the test does not expect. A test that fails shows the
//! end of every server's log.
//!
//! Read `cluster`, then `program`, then `clients`. `browser` is a Chromium for pages. `znodes` is what stands in
//! ZooKeeper, of Janus and of Apache Kafka. `machines` is a cluster on three machines, each in a
//! network of its own. Nothing here knows how the servers work inside.

mod browser;
mod clients;
mod cluster;
mod logs;
mod machines;
pub mod manual;
mod program;
mod shared;
mod znodes;

pub use browser::{Browser, http};
pub use clients::{JavaClient, QUICK_JVM, java_source, kafka_tool, kcat, python};
pub use cluster::{
    Cluster, FULL_ENSEMBLE, Mode, SHORT_TIMEOUTS, binaries, janus, with_any_cluster, with_cluster,
    with_cluster_in, with_cluster_of, with_old_cluster,
};
pub use machines::{
    FOURTH_MACHINE, Machines, host, with_bare_machines, with_machines, with_secured_machines,
    with_secured_machines_in,
};
pub use program::{Background, Finished, Program, eventually, report, sized};
pub use shared::Case;
pub use znodes::{Difference, Ensemble, Known, Tree, Znode, differences};
