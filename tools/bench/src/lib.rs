//! Benchmarks two clusters in alternating rounds, on the same machine and with the same client.
//!
//! ```text
//!  schedule ── A B B A ──> Cluster: janus | kafka (Apache Kafka)
//!     │                        ^ load, probe (librdkafka)
//!     │                        └── machine (CPU and memory of the server processes, from /proc)
//!     └──> report: figures of both, ratio, spread, targets, calibration ──> Markdown, JSON
//! ```
//!
//! Read `cluster` (the system under test), `scenario` (the metrics), `load` (the workload; its
//! guard invalidates a run that lost, duplicated or reordered a record), `measure`, `schedule` and
//! `report`. `scale` is independent: it measures only Janus, with very many partitions.

mod cluster;
mod janus;
mod kafka;
mod scenario;

mod acls;
mod calibration;
mod floor;
mod machine;
mod pages;

mod commits;
mod coordinators;
mod disks;
mod growth;
mod hang;
mod load;
mod neighbor;
mod probe;
mod queues;
mod replay;
mod transactional_ids;
mod wide_fetch;
mod workload;

mod measure;
mod schedule;

mod scale;

mod markdown;
mod report;

pub use self::cluster::{AdjustableCluster, Cluster, ServerProcess};
pub use acls::SECURE_SETTINGS;
pub use calibration::MachineCalibration;
pub use janus::Janus;
pub use kafka::Kafka;
pub use report::{FailedMeasurement, MetricRow, Report, Verdict};
pub use scale::ScaleReport;
pub use scenario::{
    Compression, GrowthDimension, PerformanceTargets, PreEncodedWorkload, QueueWorkload, Scenario,
};
pub use schedule::{Options, run};
