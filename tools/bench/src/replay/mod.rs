//! Benchmarks that resend pre-encoded requests, with the client and the servers on separate cores,
//! so that the client is not the bottleneck.
//!
//! `topic` prepares a topic, `client` sends and verifies the requests, `cores` pins the threads,
//! and `floor` measures what the kernel alone needs for the same work.

mod client;
mod cores;
mod floor;
mod topic;

use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::task::JoinSet;

use self::client::{ConnectionPartitions, PreEncodedBatch, ProduceLimit};
use self::cores::CoreAllocation;
use self::topic::Topic;
use crate::cluster::Cluster;
use crate::machine::{CpuMeter, CpuUsage, tick_s};
use crate::pages::{BYTES_PER_SENT_BYTE, PrefaultedPages};
use crate::probe::TopicCleanup;
use crate::scenario::{Metric, MetricValues, PreEncodedWorkload};
use crate::workload::{Measurement, WorkloadSizes};

/// A bulk measurement adds up the bytes and times of this many topics. One topic takes only about
/// a second, which is too short to measure reliably.
const BULK_TOPICS: usize = 3;
/// How many times `replay-catch-up` reads the whole topic.
const READ_PASSES: u64 = 4;
/// The wait for brokers to delete files, so that the deletion does not affect the next measurement.
const DELETION_TIME: Duration = Duration::from_secs(2);
/// How long to wait after resuming a paused cluster. The controller may fence a broker that missed
/// heartbeats during the pause, and unfencing it takes one or two heartbeats.
const RESUME_TIME: Duration = Duration::from_secs(5);

/// Starts a cluster, warms it up, and pins its servers to their own CPU cores. Returns the server
/// settings that were tuned for those cores.
pub(crate) async fn start_warm_up_and_pin(
    cluster: &mut dyn Cluster,
    brokers: i32,
    kinds: &[PreEncodedWorkload],
    warm_up_s: u64,
) -> Result<Vec<String>> {
    let cores = CoreAllocation::split_available_cores()?;
    let settings = cluster.launch_tuned(brokers, cores.server_core_count()).await?;
    topic::wait_for_brokers(&cluster.bootstrap()?, brokers).await?;
    // Warm up before pinning the servers, so that a JIT compiler can also use the client's cores.
    let seconds = if brokers == 1 { warm_up_s * kinds.len() as u64 / 5 } else { warm_up_s };
    let end = Instant::now() + Duration::from_secs(seconds);
    let load_s = (warm_up_s / 30).clamp(1, 5) * brokers as u64;
    while Instant::now() < end {
        for kind in kinds {
            let sizes = WorkloadSizes { requests_s: 2 * load_s, ..WorkloadSizes::WAKE_UP };
            run_workload_on_new_topic(cluster, *kind, brokers as i16, sizes).await?;
        }
    }
    cluster.servers()?.iter().try_for_each(|it| cores.pin_server(it.pid))?;
    Ok(settings)
}

/// Resumes a paused cluster, and runs the load of `kind` once without measuring it.
pub(crate) async fn resume_and_warm_up(
    cluster: &mut dyn Cluster,
    kind: PreEncodedWorkload,
) -> Result<()> {
    cluster.resume().await?;
    tokio::time::sleep(RESUME_TIME).await;
    topic::wait_for_brokers(&cluster.bootstrap()?, kind.broker_count()).await?;
    run_workload_on_new_topic(
        cluster,
        kind,
        kind.broker_count() as i16,
        WorkloadSizes { requests_s: 10, ..WorkloadSizes::WAKE_UP },
    )
    .await?;
    tokio::time::sleep(DELETION_TIME).await;
    Ok(())
}

pub(crate) async fn measure(
    cluster: &mut dyn Cluster,
    kind: PreEncodedWorkload,
    sizes: WorkloadSizes,
) -> Result<Measurement> {
    let replicas = kind.broker_count() as i16;
    let is_bulk = !matches!(kind, PreEncodedWorkload::Requests | PreEncodedWorkload::Replication);
    let WorkloadTotals { mut records, mut bytes, mut usage } =
        run_workload_on_new_topic(cluster, kind, replicas, sizes).await?;
    if is_bulk && sizes.throughput_records == WorkloadSizes::FULL.throughput_records {
        for _ in 1..BULK_TOPICS {
            let next = run_workload_on_new_topic(cluster, kind, replicas, sizes).await?;
            records += next.records;
            bytes += next.bytes;
            usage += next.usage;
        }
    }
    let rate = |name, unit, target, amount: f64| {
        (
            Metric::higher_is_better(name, unit)
                .with_required_ratio(target)
                .with_mode_parity_target(),
            amount / usage.wall_s,
        )
    };
    let per_gb =
        (Metric::lower_is_better("server CPU per GB", "CPU s"), usage.servers_s * 1e9 / bytes);
    let each_us = usage.servers_s * 1e6 / records;
    let each = (Metric::lower_is_better("server CPU each", "us"), each_us);
    let mut values = match kind {
        PreEncodedWorkload::CatchUp => vec![
            rate("throughput", "MB/s", 1.0, bytes / 1e6),
            (per_gb.0.with_required_ratio(1.0 / 0.7), per_gb.1),
        ],
        PreEncodedWorkload::Throughput => {
            vec![rate("throughput", "MB/s", 2.5, bytes / 1e6), per_gb]
        }
        PreEncodedWorkload::SmallRecords => vec![rate("records", "/s", 3.0, records), each],
        PreEncodedWorkload::Requests => vec![rate("requests", "/s", 10.0, records), each],
        PreEncodedWorkload::Replication => {
            let single = run_workload_on_new_topic(cluster, kind, 1, sizes).await?;
            let multiple = Metric::lower_is_better("multiple of the CPU with one replica", "times");
            vec![
                (Metric::higher_is_better("requests", "/s"), records / usage.wall_s),
                each,
                (
                    multiple.with_absolute_limit(3.0),
                    each_us * single.records / single.usage.servers_s / 1e6,
                ),
            ]
        }
    };
    let client_s = usage.client_s.max(tick_s());
    values.push(match kind {
        PreEncodedWorkload::CatchUp | PreEncodedWorkload::Throughput => {
            (Metric::lower_is_better("client CPU per GB", "CPU s"), client_s * 1e9 / bytes)
        }
        _ => (Metric::lower_is_better("client CPU each", "us"), client_s * 1e6 / records),
    });
    if sizes.measures_floor {
        values.extend(compare_with_floor(kind, sizes, usage.servers_s / records).await?);
    }
    Ok(Measurement::new(&usage, values))
}

/// The size of a record's value, and the records in a batch.
fn batch_shape(kind: PreEncodedWorkload) -> (usize, u64) {
    match kind {
        PreEncodedWorkload::CatchUp | PreEncodedWorkload::Throughput => (1024, 128),
        PreEncodedWorkload::SmallRecords => (100, 1000),
        PreEncodedWorkload::Requests | PreEncodedWorkload::Replication => (100, 1),
    }
}

/// Measures the floor of a workload, on which the servers have spent `record_s` for each record.
async fn compare_with_floor(
    kind: PreEncodedWorkload,
    sizes: WorkloadSizes,
    record_s: f64,
) -> Result<MetricValues> {
    let (value_bytes, batch_records) = batch_shape(kind);
    let batch_bytes = PreEncodedBatch::new(value_bytes, batch_records)?.size_bytes();
    let bulk = sizes.throughput_records * 1024 / batch_bytes as u64;
    let multiple = Metric::lower_is_better("multiple of that floor", "times");
    let (batches, passes, multiple) = match kind {
        PreEncodedWorkload::CatchUp => (bulk, READ_PASSES, multiple),
        PreEncodedWorkload::Throughput => (bulk, 1, multiple.with_absolute_limit(1.3)),
        PreEncodedWorkload::SmallRecords => (bulk, 1, multiple.with_absolute_limit(1.6)),
        PreEncodedWorkload::Requests => (sizes.throughput_records / 4, 1, multiple),
        PreEncodedWorkload::Replication => return Ok(Vec::new()),
    };
    let floor_s = tokio::task::spawn_blocking(move || match kind {
        PreEncodedWorkload::CatchUp => {
            floor::fetch_cpu_seconds(batches * batch_bytes as u64, passes)
        }
        _ => floor::produce_cpu_seconds(batch_bytes, batches as usize),
    });
    let floor_s = floor_s.await?? / (batches * passes * batch_records) as f64;
    let floor = match value_bytes {
        1024 => (Metric::lower_is_better("floor per GB", "CPU s"), floor_s * 1e9 / 1024.0),
        _ => (Metric::lower_is_better("floor per record", "us"), floor_s * 1e6),
    };
    Ok(vec![floor, (multiple, record_s / floor_s)])
}

struct WorkloadTotals {
    records: f64,
    /// The total size of the record values.
    bytes: f64,
    usage: CpuUsage,
}

async fn run_workload_on_new_topic(
    cluster: &mut dyn Cluster,
    kind: PreEncodedWorkload,
    replicas: i16,
    sizes: WorkloadSizes,
) -> Result<WorkloadTotals> {
    let (value_bytes, batch_records) = batch_shape(kind);
    let seconds = if batch_records == 1 { sizes.requests_s / 2 } else { sizes.seconds_max };
    let batch = PreEncodedBatch::new(value_bytes, batch_records)?;
    let (topic, assignments) = Topic::create(&cluster.bootstrap()?, replicas).await?;
    let bytes = sizes.throughput_records * 1024 / assignments.len() as u64;
    let mut writers = Vec::new();
    for assignment in assignments {
        let (mut pages, batch) =
            (PrefaultedPages::new(bytes / BYTES_PER_SENT_BYTE)?, batch.clone());
        let limit = ProduceLimit { bytes, time: Duration::from_secs(seconds) };
        let release =
            move |sent| pages.release_for_sent_bytes(sent * replicas as u64 / BYTES_PER_SENT_BYTE);
        writers.push(move || assignment.produce(&batch, limit, release));
    }
    let (mut assignments, mut usage) = run_clients_and_measure_cpu(cluster, writers).await?;
    let mut passes = 1;
    if kind == PreEncodedWorkload::CatchUp {
        let reader = |assignment: ConnectionPartitions| {
            let batch = batch.clone();
            move || {
                (0..READ_PASSES)
                    .try_for_each(|_| assignment.fetch_all_and_verify(&batch))
                    .map(|()| assignment)
            }
        };
        (assignments, usage) =
            run_clients_and_measure_cpu(cluster, assignments.into_iter().map(reader).collect())
                .await?;
        passes = READ_PASSES;
    }
    topic.delete().await?;
    if matches!(sizes.afterwards, TopicCleanup::Delete) {
        tokio::time::sleep(DELETION_TIME).await;
    }
    let records = (assignments.iter().map(ConnectionPartitions::produced_record_count).sum::<u64>()
        * passes) as f64;
    Ok(WorkloadTotals { records, bytes: records * value_bytes as f64, usage })
}

/// Runs the clients concurrently on the cores reserved for them, and measures the CPU usage.
async fn run_clients_and_measure_cpu(
    cluster: &mut dyn Cluster,
    clients: Vec<impl FnOnce() -> Result<ConnectionPartitions> + Send + 'static>,
) -> Result<(Vec<ConnectionPartitions>, CpuUsage)> {
    let (cores, meter) =
        (CoreAllocation::split_available_cores()?, CpuMeter::start(cluster.servers()?)?);
    let mut running = JoinSet::new();
    for client in clients {
        running.spawn_blocking(move || cores.run_on_client_cores(client));
    }
    let assignments = running.join_all().await.into_iter().collect::<Result<_>>()?;
    let usage = meter.read()?;
    Ok((assignments, CpuUsage { servers_s: usage.servers_s.max(tick_s()), ..usage }))
}
