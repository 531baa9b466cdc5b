//! Each benchmark scenario's workload and size, and the type that holds its measured values.

use std::time::Duration;

use crate::load::{Batching, LoadSpec, PARTITIONS, SendRate};
use crate::machine::CpuUsage;
use crate::probe::TopicCleanup;
use crate::scenario::{Compression, MetricValues, Scenario};

/// The settings of a topic that syncs before every acknowledgement.
pub(crate) const SYNCED: &[(&str, &str)] = &[("flush.messages", "1")];
pub(crate) const UNSYNCED: &[(&str, &str)] = &[("flush.messages", "9223372036854775807")];

/// How many seconds without traffic make a cluster count as idle. Brokers evict their cache of
/// recently appended records a few seconds after traffic stops, and jemalloc releases that memory
/// within ten more seconds.
const QUIET_S: u64 = 25;

const COMMIT_INTERVAL: Duration = Duration::from_millis(100);

/// The record counts and durations of a measurement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WorkloadSizes {
    pub throughput_records: u64,
    pub small_records: u64,
    /// The time limit of an unthrottled load.
    pub seconds_max: u64,
    pub requests_s: u64,
    pub latency_s: u64,
    /// The settling time before an idle measurement.
    pub quiet_s: u64,
    /// The length of an idle measurement.
    pub idle_s: u64,
    pub measures_floor: bool,
    pub partitions: i32,
    pub transactional_ids: usize,
    /// The number of connections, groups or segments in the larger of the two runs that
    /// `Scenario::Growth` compares.
    pub growth: u32,
    /// Whether to delete each load's topic after the measurement.
    pub afterwards: TopicCleanup,
    pub partitions_afterwards: TopicCleanup,
}

impl WorkloadSizes {
    pub(crate) const FULL: Self = Self {
        // 1 GB of 1 KiB records.
        throughput_records: 976_562,
        small_records: 4_000_000,
        seconds_max: 60,
        requests_s: 10,
        latency_s: 17,
        quiet_s: QUIET_S,
        idle_s: 15,
        measures_floor: true,
        partitions: 1_000,
        transactional_ids: 100_000,
        growth: 10_000,
        afterwards: TopicCleanup::Delete,
        // Keep the topic: deleting its many files would slow down file creation in the next round
        // (see `schedule`).
        partitions_afterwards: TopicCleanup::Keep,
    };

    pub(crate) const QUICK: Self = Self {
        throughput_records: 100_000,
        small_records: 300_000,
        seconds_max: 15,
        requests_s: 2,
        latency_s: 5,
        quiet_s: 2,
        idle_s: 3,
        measures_floor: true,
        partitions: 100,
        transactional_ids: 2_000,
        growth: 500,
        afterwards: TopicCleanup::Delete,
        partitions_afterwards: TopicCleanup::Keep,
    };

    /// The sizes of the short load that warms a cluster up again after a pause.
    pub(crate) const WAKE_UP: Self = Self {
        throughput_records: 200_000,
        seconds_max: 5,
        measures_floor: false,
        afterwards: TopicCleanup::Keep,
        ..Self::QUICK
    };

    /// The sizes of a warm-up load.
    pub(crate) fn warm_up(seconds: u64) -> Self {
        Self {
            throughput_records: u64::MAX,
            small_records: u64::MAX,
            seconds_max: seconds,
            requests_s: seconds,
            latency_s: seconds,
            quiet_s: 0,
            idle_s: 0,
            measures_floor: false,
            partitions: 200,
            transactional_ids: 0,
            growth: 0,
            afterwards: TopicCleanup::Delete,
            partitions_afterwards: TopicCleanup::Delete,
        }
    }
}

/// One scenario's metric values, and the CPU usage of unrelated processes during the measurement.
#[derive(Debug)]
pub(crate) struct Measurement {
    pub values: MetricValues,
    pub others_cores: f64,
}

impl Measurement {
    pub(crate) fn new(usage: &CpuUsage, values: MetricValues) -> Self {
        Self { values, others_cores: usage.others_s / usage.wall_s }
    }
}

/// The produce and consume workload of a scenario. `None` if the scenario does not consist of
/// exactly one workload.
pub(crate) fn load_of(scenario: Scenario, sizes: WorkloadSizes) -> Option<LoadSpec> {
    let flat_out = LoadSpec {
        value_bytes: 1024,
        partitions: PARTITIONS,
        idle_partitions: 0,
        compression: Compression::Plain,
        pace: SendRate::FlatOut,
        batching: Batching::Throughput,
        commit_interval: None,
        records_max: sizes.throughput_records,
        seconds_max: sizes.seconds_max,
        topic_settings: &[],
        afterwards: sizes.afterwards,
    };
    match scenario {
        Scenario::Throughput(compression) => Some(LoadSpec { compression, ..flat_out }),
        Scenario::FlushThroughput => Some(LoadSpec { topic_settings: SYNCED, ..flat_out }),
        Scenario::SmallRecords => {
            Some(LoadSpec { value_bytes: 100, records_max: sizes.small_records, ..flat_out })
        }
        Scenario::Requests => Some(LoadSpec {
            value_bytes: 100,
            batching: Batching::OneRecord,
            records_max: u64::MAX,
            seconds_max: sizes.requests_s,
            ..flat_out
        }),
        Scenario::Latency(rate) => Some(LoadSpec {
            pace: SendRate::PerSecond(rate),
            batching: Batching::Latency,
            records_max: u64::MAX,
            seconds_max: sizes.latency_s,
            ..flat_out
        }),
        Scenario::TransactionThroughput => Some(LoadSpec {
            batching: Batching::ShortQueue,
            commit_interval: Some(COMMIT_INTERVAL),
            records_max: sizes.throughput_records / 2,
            seconds_max: sizes.seconds_max.div_ceil(4),
            ..flat_out
        }),
        Scenario::TransactionRate => Some(LoadSpec {
            commit_interval: Some(Duration::ZERO),
            ..load_of(Scenario::Requests, sizes)?
        }),
        _ => None,
    }
}
