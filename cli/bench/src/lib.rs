//! Measures two clusters beside each other: the same machine, the same client, turn by turn.
//!
//! ```text
//!  schedule ── A B B A ──> Cluster: janus | kafka (Apache Kafka)
//!     │                        ^ load, probe (librdkafka)
//!     │                        └── machine (CPU and memory of the server processes, from /proc)
//!     └──> report: figures of both, ratio, spread, marks, calibration ──> Markdown, JSON
//! ```
//!
//! Read `cluster` (what is measured), `scenario` (which figures), `load` (how they are taken; its
//! guard voids a run that lost, doubled or reordered a record), `measure`, `schedule`, `report`. `scale` stands by
//! itself: Janus alone, with very many partitions.

mod cluster;
mod janus;
mod kafka;
mod scenario;

mod acls;
mod calibration;
mod floor;
mod machine;
mod pages;

mod coordinators;
mod disks;
mod growth;
mod hang;
mod load;
mod probe;
mod transactional_ids;
mod workload;

mod measure;
mod schedule;

mod scale;

mod markdown;
mod report;

pub use self::cluster::{Adjustable, Cluster, Server};
pub use acls::SECURE_SETTINGS;
pub use calibration::Calibration;
pub use janus::{Janus, KAFKAS_DEFAULTS};
pub use kafka::Kafka;
pub use report::{Failure, Report, Row, Verdict};
pub use scale::ScaleReport;
pub use scenario::{Compression, Dimension, Marks, Scenario};
pub use schedule::{Options, run};
