//! The benchmark scenarios, their order, and their metrics.

use std::fmt;

use serde::Serialize;

/// How a producer compresses its batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// No compression.
    Plain,
    /// LZ4.
    Lz4,
    /// Zstandard.
    Zstd,
}

/// The quantity that [`Scenario::Growth`] increases tenfold to see how CPU time and memory scale.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrowthDimension {
    /// Scales the number of client connections to one broker.
    Connections,
    /// Scales the number of consumer groups, each with one member and one committed offset.
    Groups,
    /// Scales the number of log segments in one partition.
    Segments,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PreEncodedWorkload {
    /// Measures the throughput of fetching a backlog from the page cache.
    CatchUp,
    /// Produces 100-byte records in batches of 1,000.
    SmallRecords,
    /// Produces 1 KiB records in batches of 128.
    Throughput,
    /// Measures the Produce request rate with one record per request.
    Requests,
    /// One record per request on three brokers, comparing replication factors 1 and 3.
    Replication,
}

impl PreEncodedWorkload {
    pub(crate) fn broker_count(self) -> i32 {
        if self == Self::Replication { 3 } else { 1 }
    }

    fn name_and_description(self) -> (&'static str, &'static str) {
        match self {
            Self::CatchUp => ("catch-up", "throughput of reads from the page cache"),
            Self::SmallRecords => ("records", "rate of 100-byte records in batches of 1,000"),
            Self::Throughput => ("throughput", "throughput of 1 KiB records in batches of 128"),
            Self::Requests => ("requests", "rate of requests with one record"),
            Self::Replication => {
                ("replication", "CPU per request with three replicas and with one")
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueWorkload {
    Accept,
    Release,
    Latency,
    Groups,
    Locks,
}

impl QueueWorkload {
    fn name_and_description(self) -> (&'static str, &'static str) {
        match self {
            Self::Accept => {
                ("accept", "server CPU and memory while a share group drains a backlog")
            }
            Self::Release => {
                ("release", "the rate of a share group that releases every second record once")
            }
            Self::Latency => (
                "latency",
                "latency from the scheduled send time to the delivery to a share group, at 5,000 records/s",
            ),
            Self::Groups => ("groups", "server CPU per record with 40 share groups, relative to 4"),
            Self::Locks => (
                "locks",
                "server CPU per record with 4,000 locks in one partition, relative to 400",
            ),
        }
    }
}

/// One benchmark. See [`Scenario::description`] for what each measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// The time from startup to the first acknowledged record, then idle resource usage.
    ColdStart,
    /// Measures the memory and CPU usage of an idle cluster that has already served traffic.
    Idle,
    /// Measures the maximum throughput of 1 KiB records.
    Throughput(Compression),
    /// Measures the maximum rate of 100-byte records.
    SmallRecords,
    /// Measures the Produce request rate with one record per request.
    Requests,
    /// Measures end-to-end latency at this many records per second.
    Latency(u32),
    /// A consumer that reads a backlog from the page cache.
    CatchUp,
    /// Like [`Self::Throughput`], with an fsync before every acknowledgement.
    FlushThroughput,
    /// Measures two topics on a disk with slow fsync: one that syncs before each acknowledgement,
    /// and one that does not.
    FlushSlowDisk,
    /// Measures end-to-end latency while the kernel flushes the dirty pages of a preceding bulk
    /// load.
    AfterBulkLoad,
    /// The write outage after a broker gets SIGSTOP.
    Hang,
    /// The resource cost of ten times as many connections, groups or segments.
    Growth(GrowthDimension),
    /// The throughput of a producer that commits every 100 ms, compared with an idempotent one.
    TransactionThroughput,
    /// Measures transactions per second, with one record per transaction.
    TransactionRate,
    /// Measures the memory that 100,000 transactional IDs take in a new cluster.
    TransactionalIds,
    /// Measures share groups.
    Queue(QueueWorkload),
    /// Measures the latency and the rate of metadata changes.
    MetadataCommits,
    /// Measures the cost of creating a topic with 1,000 partitions.
    Partitions,
    /// Measures head-of-line blocking: how often a broker answers a Metadata request before an
    /// earlier gzip Produce request on another connection.
    Neighbor,
    /// Like [`Self::Neighbor`], with a Produce request that waits for a slow disk.
    NeighborSlowDisk,
    /// Measures the server CPU per record for a consumer without a fetch session, whose Fetch
    /// requests all list many idle partitions.
    WideFetch,
    /// Sends pre-encoded requests, which cost the client almost no CPU time, to servers that run on
    /// separate cores.
    Replay(PreEncodedWorkload),
}

impl Scenario {
    /// All scenarios, in report order.
    pub const ALL: [Self; 36] = [
        Self::ColdStart,
        Self::Idle,
        Self::Throughput(Compression::Plain),
        Self::Throughput(Compression::Lz4),
        Self::Throughput(Compression::Zstd),
        Self::SmallRecords,
        Self::Requests,
        Self::Latency(500),
        Self::Latency(5_000),
        Self::Latency(20_000),
        Self::CatchUp,
        Self::FlushThroughput,
        Self::FlushSlowDisk,
        Self::AfterBulkLoad,
        Self::Hang,
        Self::Growth(GrowthDimension::Connections),
        Self::Growth(GrowthDimension::Groups),
        Self::Growth(GrowthDimension::Segments),
        Self::TransactionThroughput,
        Self::TransactionRate,
        Self::TransactionalIds,
        Self::Queue(QueueWorkload::Accept),
        Self::Queue(QueueWorkload::Release),
        Self::Queue(QueueWorkload::Latency),
        Self::Queue(QueueWorkload::Groups),
        Self::Queue(QueueWorkload::Locks),
        Self::MetadataCommits,
        Self::Neighbor,
        Self::NeighborSlowDisk,
        Self::WideFetch,
        Self::Partitions,
        Self::Replay(PreEncodedWorkload::CatchUp),
        Self::Replay(PreEncodedWorkload::SmallRecords),
        Self::Replay(PreEncodedWorkload::Throughput),
        Self::Replay(PreEncodedWorkload::Requests),
        Self::Replay(PreEncodedWorkload::Replication),
    ];

    /// The scenarios named `name` or `name-*`. Empty for an unknown name.
    pub fn matching_name_or_prefix(name: &str) -> Vec<Self> {
        // Every read is copied and checked, so these three measure the same.
        let name = match name {
            "replay-first-read" | "replay-copied-read" => "replay-catch-up",
            name => name,
        };
        let group = format!("{name}-");
        let all = Self::ALL.into_iter();
        all.filter(|it| it.to_string() == name || it.to_string().starts_with(&group)).collect()
    }

    /// Whether this scenario is run during the warm-up. That is true of those that put a distinct
    /// kind of load on a running cluster.
    pub(crate) fn runs_in_warm_up(self) -> bool {
        !matches!(
            self,
            Self::Idle | Self::AfterBulkLoad | Self::Neighbor | Self::WideFetch | Self::Replay(_)
        ) && !self.needs_new_cluster()
    }

    /// Whether the scenario starts and stops its own cluster.
    pub(crate) fn needs_new_cluster(self) -> bool {
        matches!(self, Self::ColdStart | Self::TransactionalIds) || self.is_janus_only()
    }

    /// Whether only Janus runs the scenario, against absolute targets. Kafka is left out because
    /// its newly started JVM would not be warm.
    pub(crate) fn is_janus_only(self) -> bool {
        matches!(self, Self::FlushSlowDisk | Self::NeighborSlowDisk | Self::Hang | Self::Growth(_))
    }

    /// Whether the scenario leaves an internal topic behind that other scenarios do not need.
    pub(crate) fn adds_internal_topic(self) -> bool {
        matches!(
            self,
            Self::TransactionThroughput
                | Self::TransactionRate
                | Self::TransactionalIds
                | Self::Queue(_)
        )
    }

    /// A one-line description.
    pub fn description(self) -> String {
        match self {
            Self::ColdStart => {
                "time from startup to the first acknowledged record, then idle memory and CPU"
                    .to_owned()
            }
            Self::Idle => "idle memory, CPU and wake-ups after the preceding workloads".to_owned(),
            Self::Throughput(compression) => format!(
                "maximum throughput, server CPU per GB and memory for 1 GB of 1 KiB records \
                 ({compression}) with one consumer"
            ),
            Self::SmallRecords => {
                "maximum record rate and CPU per record for 100-byte records with one consumer"
                    .to_owned()
            }
            Self::Requests => {
                "request rate and CPU per request, with one 100-byte record per request and five \
                 requests in flight per broker"
                    .to_owned()
            }
            Self::Latency(rate) => {
                format!(
                    "end-to-end latency from the scheduled send time, for 1 KiB records at \
                         {rate} records/s"
                )
            }
            Self::CatchUp => "throughput and server CPU per GB of a consumer that reads a 2 GB backlog".to_owned(),
            Self::FlushThroughput => "maximum throughput of 1 KiB records with flush.messages=1".to_owned(),
            Self::FlushSlowDisk => {
                "acknowledgement latency with syncs slowed by 2 ms, for 48 partitions with flush.messages=1 \
                 and for a topic next to them (Janus only)"
                    .to_owned()
            }
            Self::AfterBulkLoad => "end-to-end latency at 5,000 records/s right after a 1 GB bulk load".to_owned(),
            Self::Hang => "write gap when a broker hangs, with a short session timeout (Janus only)".to_owned(),
            Self::Growth(dimension) => {
                format!("server CPU time and memory for 10,000 {dimension}, relative to 1,000 (Janus only)")
            }
            Self::TransactionThroughput => {
                "throughput of 1 KiB records with a commit every 100 ms, relative to an idempotent \
                 producer with the same settings"
                    .to_owned()
            }
            Self::TransactionRate => {
                "rate of transactions with one 100-byte record each, from one producer".to_owned()
            }
            Self::TransactionalIds => {
                "memory for 100,000 transactional IDs in a new cluster".to_owned()
            }
            Self::Queue(it) => it.name_and_description().1.to_owned(),
            Self::Replay(it) => format!("{}, with pinned cores and pre-encoded requests", it.name_and_description().1),
            Self::MetadataCommits => {
                "latency of one client's changes of a topic's settings, and the rate of 16 clients"
                    .to_owned()
            }
            Self::Neighbor => "how often a small request overtakes a gzip request on another connection".to_owned(),
            Self::NeighborSlowDisk => {
                "how often a small request overtakes a write that takes 20 ms (Janus only)".to_owned()
            }
            Self::WideFetch => {
                "server CPU per record if librdkafka also reads 1,000 idle partitions of each broker".to_owned()
            }
            Self::Partitions => {
                "time to create a topic with 1,000 partitions and write a record to each".to_owned()
            }
        }
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ColdStart => f.write_str("cold-start"),
            Self::Idle => f.write_str("idle"),
            Self::Throughput(compression) => write!(f, "throughput-{compression}"),
            Self::SmallRecords => f.write_str("records"),
            Self::Requests => f.write_str("requests"),
            Self::Latency(rate) => write!(f, "latency-{rate}"),
            Self::CatchUp => f.write_str("catch-up"),
            Self::FlushThroughput => f.write_str("flush-throughput"),
            Self::FlushSlowDisk => f.write_str("flush-slow-disk"),
            Self::AfterBulkLoad => f.write_str("after-bulk-load"),
            Self::Hang => f.write_str("hang"),
            Self::Growth(dimension) => write!(f, "growth-{dimension}"),
            Self::TransactionThroughput => f.write_str("transactions-throughput"),
            Self::TransactionRate => f.write_str("transactions-rate"),
            Self::TransactionalIds => f.write_str("transactions-ids"),
            Self::MetadataCommits => f.write_str("metadata-commits"),
            Self::Neighbor => f.write_str("neighbor-gzip"),
            Self::NeighborSlowDisk => f.write_str("neighbor-slow-disk"),
            Self::WideFetch => f.write_str("wide-fetch"),
            Self::Partitions => f.write_str("partitions"),
            Self::Queue(it) => write!(f, "queue-{}", it.name_and_description().0),
            Self::Replay(it) => write!(f, "replay-{}", it.name_and_description().0),
        }
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Plain => "plain",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        })
    }
}

impl fmt::Display for GrowthDimension {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Connections => "connections",
            Self::Groups => "groups",
            Self::Segments => "segments",
        })
    }
}

/// Which performance targets apply when the two clusters' results are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PerformanceTargets {
    /// Against Apache Kafka: Janus must be better by each metric's factor.
    Kafka,
    /// Raft mode against ZooKeeper mode: data plane metrics must agree within 5 %.
    Modes,
    /// Reports the comparison without checking it against performance targets.
    None,
}

/// Whether lower or higher values of a metric are better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum BetterDirection {
    /// Lower is better, as for time and memory.
    Lower,
    /// Higher is better, as for throughput.
    Higher,
}

/// One metric of a scenario, with its target.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Metric {
    pub name: &'static str,
    pub unit: &'static str,
    pub better: BetterDirection,
    /// The factor by which Janus must beat Kafka on this metric.
    times_better: Option<f64>,
    data_plane: bool,
    /// An absolute target: the worst value with which Janus passes.
    limit: Option<f64>,
}

impl Metric {
    pub(crate) fn lower_is_better(name: &'static str, unit: &'static str) -> Self {
        Self {
            name,
            unit,
            better: BetterDirection::Lower,
            times_better: None,
            data_plane: false,
            limit: None,
        }
    }

    pub(crate) fn higher_is_better(name: &'static str, unit: &'static str) -> Self {
        Self { better: BetterDirection::Higher, ..Self::lower_is_better(name, unit) }
    }

    /// Requires Janus to be better than Kafka by this factor.
    pub(crate) fn with_required_ratio(self, times: f64) -> Self {
        Self { times_better: Some(times), ..self }
    }

    /// Marks a data plane metric, on which raft mode and ZooKeeper mode must perform alike.
    pub(crate) fn with_mode_parity_target(self) -> Self {
        Self { data_plane: true, ..self }
    }

    /// Requires Janus's value to be no worse than `limit`, whatever the comparison cluster
    /// achieves.
    pub(crate) fn with_absolute_limit(self, limit: f64) -> Self {
        Self { limit: Some(limit), ..self }
    }

    pub(crate) fn limit(&self, marks: PerformanceTargets) -> Option<f64> {
        self.limit.filter(|_| marks == PerformanceTargets::Kafka)
    }

    /// The factor by which Janus must beat the comparison cluster for this metric to pass.
    pub(crate) fn required_ratio(&self, marks: PerformanceTargets) -> Option<f64> {
        match marks {
            PerformanceTargets::Kafka => self.times_better,
            PerformanceTargets::Modes => self.data_plane.then_some(0.95),
            PerformanceTargets::None => None,
        }
    }
}

/// The values from one measurement.
pub(crate) type MetricValues = Vec<(Metric, f64)>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_selects_one_scenario_or_a_group() {
        assert_eq!(Scenario::matching_name_or_prefix("idle"), [Scenario::Idle]);
        assert_eq!(Scenario::matching_name_or_prefix("latency").len(), 3);
        assert_eq!(Scenario::matching_name_or_prefix("latency-500"), [Scenario::Latency(500)]);
        assert!(Scenario::matching_name_or_prefix("through").is_empty());
        for alias in ["replay-first-read", "replay-copied-read"] {
            let catch_up = Scenario::Replay(PreEncodedWorkload::CatchUp);
            assert_eq!(Scenario::matching_name_or_prefix(alias), [catch_up]);
        }
        for scenario in Scenario::ALL {
            assert_eq!(Scenario::matching_name_or_prefix(&scenario.to_string()), [scenario]);
            assert!(!scenario.description().is_empty());
        }
    }

    #[test]
    fn targets_depend_on_the_comparison_cluster() {
        let metric = Metric::lower_is_better("server CPU", "s")
            .with_required_ratio(5.0)
            .with_mode_parity_target();
        assert_eq!(metric.required_ratio(PerformanceTargets::Kafka), Some(5.0));
        assert_eq!(metric.required_ratio(PerformanceTargets::Modes), Some(0.95));
        assert_eq!(metric.required_ratio(PerformanceTargets::None), None);
    }
}
