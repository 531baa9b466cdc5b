//! Runs each benchmark scenario against a cluster and computes its metrics.

use std::time::Duration;

use anyhow::{Context, Result};
use health::Role;
use tokio::time::sleep;

use crate::cluster::{Cluster, ServerProcess};
use crate::load::{LoadResult, LoadSpec};
use crate::machine::{CpuMeter, servers_and_zookeeper_memory_mb, tick_s, wake_ups};
use crate::scenario::{Compression, Metric, MetricValues, Scenario};
use crate::workload::{Measurement, WorkloadSizes, load_of};
use crate::{
    commits, disks, floor, growth, hang, load, neighbor, probe, queues, replay, transactional_ids,
    wide_fetch,
};

/// Measures one scenario. The cluster must be running, unless the scenario starts a new one.
pub(crate) async fn measure(
    scenario: Scenario,
    cluster: &mut dyn Cluster,
    sizes: WorkloadSizes,
) -> Result<Measurement> {
    match scenario {
        Scenario::ColdStart => {
            let measured = measure_cold_start_and_idle(cluster, sizes).await;
            cluster.kill_and_delete_data().await?;
            measured
        }
        Scenario::TransactionalIds => {
            let measured = measure_transactional_ids(cluster, sizes).await;
            cluster.kill_and_delete_data().await?;
            measured
        }
        Scenario::FlushSlowDisk
        | Scenario::NeighborSlowDisk
        | Scenario::Hang
        | Scenario::Growth(_) => {
            let janus = cluster.as_adjustable().context("only Janus runs this scenario")?;
            let measured = match scenario {
                Scenario::Growth(dimension) => growth::measure(janus, dimension, sizes).await,
                Scenario::Hang => hang::measure_write_stall(janus).await,
                Scenario::NeighborSlowDisk => neighbor::measure_slow_disk(janus).await,
                _ => disks::measure_slow_syncs(janus, sizes).await,
            };
            cluster.kill_and_delete_data().await?;
            measured
        }
        Scenario::Replay(kind) => replay::measure(cluster, kind, sizes).await,
        Scenario::Queue(kind) => queues::measure(cluster, kind, sizes).await,
        Scenario::CatchUp => disks::measure_backlog_read(cluster, sizes).await,
        Scenario::AfterBulkLoad => disks::measure_after_bulk_load(cluster, sizes).await,
        Scenario::TransactionThroughput => measure_transaction_throughput(cluster, sizes).await,
        Scenario::MetadataCommits => commits::measure(cluster, sizes).await,
        Scenario::Neighbor => neighbor::measure_gzip(cluster).await,
        Scenario::WideFetch => wide_fetch::measure(cluster, sizes).await,
        Scenario::Idle => measure_idle(cluster.servers()?, sizes).await,
        Scenario::Partitions => {
            let (bootstrap, servers) = (cluster.bootstrap()?, cluster.servers()?);
            let afterwards = sizes.partitions_afterwards;
            let usage = probe::measure_partition_creation(
                &bootstrap,
                servers,
                sizes.partitions,
                afterwards,
            )
            .await?;
            let serving =
                Metric::lower_is_better("until each took a record", "s").with_required_ratio(20.0);
            let cpu = Metric::lower_is_better("server CPU until then", "CPU s");
            let values = vec![(serving, usage.wall_s), (cpu, usage.servers_s)];
            Ok(Measurement::new(&usage, values))
        }
        Scenario::Throughput(_)
        | Scenario::FlushThroughput
        | Scenario::SmallRecords
        | Scenario::Requests
        | Scenario::TransactionRate
        | Scenario::Latency(_) => {
            let load = load_of(scenario, sizes).expect("these scenarios are loads");
            let servers = cluster.servers()?;
            let outcome = load.run_on_new_topic(&cluster.bootstrap()?, servers.clone()).await?;
            let zookeeper = servers.iter().any(|server| server.role == Role::ZooKeeper);
            let mut values = metric_values(scenario, &outcome, zookeeper);
            if scenario == Scenario::Throughput(Compression::Plain) && sizes.measures_floor {
                values.extend(measure_cpu_floor_metrics(&outcome).await?);
            }
            Ok(Measurement::new(&outcome.usage, values))
        }
    }
}

/// Runs a short load to warm a cluster up again after it was paused.
pub(crate) async fn warm_up_after_pause(cluster: &mut dyn Cluster) -> Result<()> {
    let scenario = Scenario::Throughput(Compression::Plain);
    measure(scenario, cluster, WorkloadSizes::WAKE_UP).await?;
    Ok(())
}

/// Runs short workloads of every kind for `seconds`, so that JIT compilation, cache warming and
/// lazy initialization finish before the measurements. Workloads that leave an internal topic behind
/// run only if they are in `chosen`.
pub(crate) async fn warm_up(
    cluster: &mut dyn Cluster,
    seconds: u64,
    chosen: &[Scenario],
) -> Result<()> {
    let optional = chosen.iter().copied().filter(|it| it.adds_internal_topic());
    let others = Scenario::ALL.into_iter().filter(|it| !it.adds_internal_topic());
    let kinds: Vec<Scenario> = optional.chain(others).filter(|it| it.runs_in_warm_up()).collect();
    let slice_s = (seconds / kinds.len() as u64).clamp(1, 10);
    let begin = tokio::time::Instant::now();
    let mut turn = 0;
    while begin.elapsed() < Duration::from_secs(seconds) {
        measure(kinds[turn % kinds.len()], cluster, WorkloadSizes::warm_up(slice_s)).await?;
        turn += 1;
    }
    Ok(())
}

fn metric_values(scenario: Scenario, outcome: &LoadResult, zookeeper: bool) -> MetricValues {
    let usage = &outcome.usage;
    let gigabytes = outcome.bytes as f64 / 1e9;
    let records = outcome.records as f64;
    let per_s = |amount: f64| amount / usage.wall_s;
    let us_each = |seconds: f64| seconds * 1e6 / records;
    let mut values = match scenario {
        Scenario::Throughput(_) => vec![
            (
                Metric::lower_is_better("server CPU per GB", "CPU s")
                    .with_required_ratio(5.0)
                    .with_mode_parity_target(),
                usage.servers_s / gigabytes,
            ),
            (
                Metric::higher_is_better("throughput", "MB/s").with_mode_parity_target(),
                per_s(outcome.bytes as f64 / 1e6),
            ),
            (Metric::lower_is_better("client CPU per GB", "CPU s"), usage.client_s / gigabytes),
            (Metric::lower_is_better("memory under load", "MB"), outcome.memory_mb.0),
        ],
        Scenario::SmallRecords => vec![
            (Metric::higher_is_better("records", "/s").with_mode_parity_target(), per_s(records)),
            (
                Metric::lower_is_better("server CPU each", "us").with_mode_parity_target(),
                us_each(usage.servers_s),
            ),
            (Metric::lower_is_better("client CPU each", "us"), us_each(usage.client_s)),
        ],
        Scenario::Requests => vec![
            (
                Metric::higher_is_better("requests", "/s")
                    .with_required_ratio(15.0)
                    .with_mode_parity_target(),
                per_s(records),
            ),
            (
                Metric::lower_is_better("server CPU each", "us").with_mode_parity_target(),
                us_each(usage.servers_s),
            ),
            (Metric::lower_is_better("client CPU each", "us"), us_each(usage.client_s)),
        ],
        Scenario::Latency(rate) => {
            let quantile_ms = |it| load::quantile_ms(&outcome.latency_us, it);
            let p99 = Metric::lower_is_better("p99", "ms");
            let cpu = Metric::lower_is_better("server CPU", "cores");
            let (p99, cpu) = match rate {
                5_000 => (p99.with_required_ratio(10.0), cpu.with_required_ratio(2.0)),
                20_000 => (p99.with_required_ratio(20.0), cpu),
                _ => (p99, cpu),
            };
            vec![
                (Metric::lower_is_better("p50", "ms"), quantile_ms(0.5)),
                (p99, quantile_ms(0.99)),
                (Metric::lower_is_better("p99.9", "ms"), quantile_ms(0.999)),
                (cpu, per_s(usage.servers_s)),
            ]
        }
        Scenario::TransactionRate => vec![
            (
                Metric::higher_is_better("transactions", "/s").with_required_ratio(5.0),
                per_s(outcome.commits as f64),
            ),
            (Metric::lower_is_better("server CPU each", "us"), us_each(usage.servers_s)),
        ],
        Scenario::FlushThroughput => vec![
            (
                Metric::higher_is_better("throughput", "MB/s").with_required_ratio(4.0),
                per_s(outcome.bytes as f64 / 1e6),
            ),
            (Metric::lower_is_better("server CPU per GB", "CPU s"), usage.servers_s / gigabytes),
        ],
        _ => Vec::new(),
    };
    if zookeeper {
        values.push((Metric::lower_is_better("ZooKeeper CPU", "cores"), per_s(usage.zookeeper_s)));
    }
    values
}

async fn measure_cpu_floor_metrics(outcome: &LoadResult) -> Result<MetricValues> {
    let bytes = outcome.bytes;
    let floor_s =
        tokio::task::spawn_blocking(move || floor::measure_minimum_cpu_seconds(bytes)).await??;
    Ok(vec![
        (
            Metric::lower_is_better("CPU per GB of socket and file calls alone", "CPU s"),
            floor_s * 1e9 / bytes as f64,
        ),
        (
            Metric::lower_is_better("multiple of that floor", "times").with_absolute_limit(1.25),
            outcome.usage.servers_s / floor_s,
        ),
    ])
}

/// Measures the same workload without (A) and with (B) transactions. The order A B B A cancels out
/// gradual changes in the machine's speed.
async fn measure_transaction_throughput(
    cluster: &mut dyn Cluster,
    sizes: WorkloadSizes,
) -> Result<Measurement> {
    let load = load_of(Scenario::TransactionThroughput, sizes).expect("this scenario is a load");
    let (bootstrap, servers) = (cluster.bootstrap()?, cluster.servers()?);
    let mut outcomes = Vec::new();
    for commit_interval in [None, load.commit_interval, load.commit_interval, None] {
        outcomes.push(
            LoadSpec { commit_interval, ..load }
                .run_on_new_topic(&bootstrap, servers.clone())
                .await?,
        );
    }
    let (transactional, idempotent): (Vec<_>, Vec<_>) =
        outcomes.into_iter().partition(|it| it.commits > 0);
    let per_s = |outcomes: &[LoadResult], amount: fn(&LoadResult) -> u64| {
        outcomes.iter().map(amount).sum::<u64>() as f64
            / outcomes.iter().map(|it| it.usage.wall_s).sum::<f64>()
    };
    let [with, without] =
        [&transactional, &idempotent].map(|outcomes| per_s(outcomes, |it| it.bytes) / 1e6);
    let values = vec![
        (Metric::higher_is_better("throughput", "MB/s"), with),
        (Metric::higher_is_better("idempotent throughput", "MB/s"), without),
        (
            Metric::higher_is_better("share of idempotent throughput", "%")
                .with_absolute_limit(95.0),
            100.0 * with / without,
        ),
        (Metric::higher_is_better("commits", "/s"), per_s(&transactional, |it| it.commits)),
    ];
    Ok(Measurement::new(&transactional[0].usage, values))
}

async fn measure_transactional_ids(
    cluster: &mut dyn Cluster,
    sizes: WorkloadSizes,
) -> Result<Measurement> {
    cluster.create_empty().await?;
    cluster.launch().await?;
    let (bootstrap, servers) = (cluster.bootstrap()?, cluster.servers()?);
    probe::wait_until_serving(&bootstrap).await?;
    let (before_mb, _) = servers_and_zookeeper_memory_mb(&servers)?;
    let meter = CpuMeter::start(servers.clone())?;
    transactional_ids::init_producer_ids(&bootstrap, sizes.transactional_ids).await?;
    let usage = meter.read()?;
    sleep(Duration::from_secs(sizes.quiet_s)).await;
    let (after_mb, _) = servers_and_zookeeper_memory_mb(&servers)?;
    let values = vec![
        (
            Metric::lower_is_better("additional memory", "MB").with_absolute_limit(100.0),
            after_mb - before_mb,
        ),
        (Metric::lower_is_better("memory without work", "MB"), after_mb),
        (Metric::higher_is_better("new IDs", "/s"), sizes.transactional_ids as f64 / usage.wall_s),
    ];
    Ok(Measurement::new(&usage, values))
}

async fn measure_cold_start_and_idle(
    cluster: &mut dyn Cluster,
    sizes: WorkloadSizes,
) -> Result<Measurement> {
    cluster.create_empty().await?;
    let start = probe::launch_and_time_first_ack(cluster).await?;
    let mut measured = measure_idle(cluster.servers()?, sizes).await?;
    let first =
        Metric::lower_is_better("to the first acknowledged record", "s").with_required_ratio(20.0);
    let cpu = Metric::lower_is_better("server CPU until then", "CPU s");
    measured.values.splice(0..0, [(first, start.wall_s), (cpu, start.servers_s)]);
    Ok(measured)
}

async fn measure_idle(servers: Vec<ServerProcess>, sizes: WorkloadSizes) -> Result<Measurement> {
    sleep(Duration::from_secs(sizes.quiet_s)).await;
    let (memory, zookeeper_memory) = servers_and_zookeeper_memory_mb(&servers)?;
    let zookeeper = servers.iter().any(|server| server.role == Role::ZooKeeper);
    let (meter, earlier_wake_ups) = (CpuMeter::start(servers.clone())?, wake_ups(&servers)?);
    sleep(Duration::from_secs(sizes.idle_s)).await;
    let (usage, wake_ups) = (meter.read()?, wake_ups(&servers)?.saturating_sub(earlier_wake_ups));
    // Round up to one tick, the resolution of CPU time, so that no ratio divides by zero.
    let percent = |seconds: f64| seconds.max(tick_s()) / usage.wall_s * 100.0;
    let mut values = vec![
        (Metric::lower_is_better("memory without work", "MB").with_required_ratio(10.0), memory),
        (
            Metric::lower_is_better("CPU without work", "% of a core").with_required_ratio(10.0),
            percent(usage.servers_s),
        ),
        (Metric::lower_is_better("wake-ups", "/s"), wake_ups as f64 / usage.wall_s),
    ];
    if zookeeper {
        values.push((Metric::lower_is_better("ZooKeeper memory", "MB"), zookeeper_memory));
        values.push((
            Metric::lower_is_better("ZooKeeper CPU", "% of a core"),
            percent(usage.zookeeper_s),
        ));
    }
    Ok(Measurement::new(&usage, values))
}
