//! Runs each benchmark scenario against a cluster and computes its metrics.

use std::time::Duration;

use anyhow::{Context, Result};
use tokio::time::sleep;

use cluster::Role;

use crate::cluster::{Cluster, Server};
use crate::load::{self, Load, Outcome};
use crate::machine::{Meter, memory_mb, tick_s};
use crate::probe;
use crate::scenario::{Compression, Metric, Scenario, Values};
use crate::workload::{Measured, Sizes, load_of};
use crate::{disks, floor, growth, hang, replay, transactional_ids};

/// Measures one scenario. The cluster must be running, unless the scenario starts a new one.
pub(crate) async fn measure(
    scenario: Scenario,
    cluster: &mut dyn Cluster,
    sizes: Sizes,
) -> Result<Measured> {
    match scenario {
        Scenario::ColdStart => {
            let measured = cold_start(cluster, sizes).await;
            cluster.stop().await?;
            measured
        }
        Scenario::TransactionalIds => {
            let measured = many_ids(cluster, sizes).await;
            cluster.stop().await?;
            measured
        }
        Scenario::FlushSlowDisk | Scenario::Hang | Scenario::Growth(_) => {
            let janus = cluster.as_adjustable().context("only Janus runs this scenario")?;
            let measured = match scenario {
                Scenario::Growth(dimension) => growth::measure(janus, dimension, sizes).await,
                Scenario::Hang => hang::measure(janus).await,
                _ => disks::slow_syncs(janus, sizes).await,
            };
            cluster.stop().await?;
            measured
        }
        Scenario::Replay(kind) => replay::measure(cluster, kind, sizes).await,
        Scenario::CatchUp => disks::catch_up(cluster, sizes).await,
        Scenario::AfterBulkLoad => disks::after_bulk_load(cluster, sizes).await,
        Scenario::TransactionThroughput => transaction_throughput(cluster, sizes).await,
        Scenario::Idle => idle(cluster.servers()?, sizes).await,
        Scenario::Partitions => {
            let (bootstrap, servers) = (cluster.bootstrap()?, cluster.servers()?);
            let afterwards = sizes.partitions_afterwards;
            let usage =
                probe::partitions(&bootstrap, servers, sizes.partitions, afterwards).await?;
            let serving = Metric::lower("until each took a record", "s").times_better(20.0);
            let cpu = Metric::lower("server CPU until then", "CPU s");
            let values = vec![(serving, usage.wall_s), (cpu, usage.servers_s)];
            Ok(Measured::new(&usage, values))
        }
        Scenario::Throughput(_)
        | Scenario::FlushThroughput
        | Scenario::SmallRecords
        | Scenario::Requests
        | Scenario::TransactionRate
        | Scenario::Latency(_) => {
            let load = load_of(scenario, sizes).expect("these scenarios are loads");
            let servers = cluster.servers()?;
            let outcome = load.run(&cluster.bootstrap()?, servers.clone()).await?;
            let zookeeper = servers.iter().any(|server| server.role == Role::ZooKeeper);
            let mut values = values_of(scenario, &outcome, zookeeper);
            if scenario == Scenario::Throughput(Compression::Plain) && sizes.measures_floor {
                values.extend(compare_with_floor(&outcome).await?);
            }
            Ok(Measured::new(&outcome.usage, values))
        }
    }
}

/// Runs a short load to warm a cluster up again after it was paused.
pub(crate) async fn wake_up(cluster: &mut dyn Cluster) -> Result<()> {
    let scenario = Scenario::Throughput(Compression::Plain);
    measure(scenario, cluster, Sizes::WAKE_UP).await?;
    Ok(())
}

/// Runs short workloads of every kind for `seconds`, so that JIT compilation, cache warming and
/// lazy initialization finish before the measurements. Transactional workloads run only if they are
/// in `chosen`, because they leave an internal topic behind.
pub(crate) async fn warm_up(
    cluster: &mut dyn Cluster,
    seconds: u64,
    chosen: &[Scenario],
) -> Result<()> {
    let transactional = chosen.iter().copied().filter(|it| it.is_transactional());
    let others = Scenario::ALL.into_iter().filter(|it| !it.is_transactional());
    let kinds: Vec<Scenario> = transactional.chain(others).filter(|it| it.is_work()).collect();
    let slice_s = (seconds / kinds.len() as u64).clamp(1, 10);
    let begin = tokio::time::Instant::now();
    let mut turn = 0;
    while begin.elapsed() < Duration::from_secs(seconds) {
        measure(kinds[turn % kinds.len()], cluster, Sizes::warm_up(slice_s)).await?;
        turn += 1;
    }
    Ok(())
}

fn values_of(scenario: Scenario, outcome: &Outcome, zookeeper: bool) -> Values {
    let usage = &outcome.usage;
    let gigabytes = outcome.bytes as f64 / 1e9;
    let records = outcome.records as f64;
    let per_s = |amount: f64| amount / usage.wall_s;
    let us_each = |seconds: f64| seconds * 1e6 / records;
    let mut values = match scenario {
        Scenario::Throughput(_) => vec![
            (
                Metric::lower("server CPU per GB", "CPU s").times_better(5.0).data_plane(),
                usage.servers_s / gigabytes,
            ),
            (Metric::higher("throughput", "MB/s").data_plane(), per_s(outcome.bytes as f64 / 1e6)),
            (Metric::lower("client CPU per GB", "CPU s"), usage.client_s / gigabytes),
            (Metric::lower("memory under load", "MB"), outcome.memory_mb.0),
        ],
        Scenario::SmallRecords => vec![
            (Metric::higher("records", "/s").data_plane(), per_s(records)),
            (Metric::lower("server CPU each", "us").data_plane(), us_each(usage.servers_s)),
            (Metric::lower("client CPU each", "us"), us_each(usage.client_s)),
        ],
        Scenario::Requests => vec![
            (Metric::higher("requests", "/s").times_better(15.0).data_plane(), per_s(records)),
            (Metric::lower("server CPU each", "us").data_plane(), us_each(usage.servers_s)),
            (Metric::lower("client CPU each", "us"), us_each(usage.client_s)),
        ],
        Scenario::Latency(rate) => {
            let quantile_ms = |it| load::quantile_ms(&outcome.latency_us, it);
            let p99 = Metric::lower("p99", "ms");
            let p99 = if rate == 5_000 { p99.times_better(10.0) } else { p99 };
            vec![
                (Metric::lower("p50", "ms"), quantile_ms(0.5)),
                (p99, quantile_ms(0.99)),
                (Metric::lower("p99.9", "ms"), quantile_ms(0.999)),
                (Metric::lower("server CPU", "cores"), per_s(usage.servers_s)),
            ]
        }
        Scenario::TransactionRate => vec![
            (Metric::higher("transactions", "/s").times_better(5.0), per_s(outcome.commits as f64)),
            (Metric::lower("server CPU each", "us"), us_each(usage.servers_s)),
        ],
        Scenario::FlushThroughput => vec![
            (
                Metric::higher("throughput", "MB/s").times_better(4.0),
                per_s(outcome.bytes as f64 / 1e6),
            ),
            (Metric::lower("server CPU per GB", "CPU s"), usage.servers_s / gigabytes),
        ],
        _ => Vec::new(),
    };
    if zookeeper {
        values.push((Metric::lower("ZooKeeper CPU", "cores"), per_s(usage.zookeeper_s)));
    }
    values
}

async fn compare_with_floor(outcome: &Outcome) -> Result<Values> {
    let bytes = outcome.bytes;
    let floor_s = tokio::task::spawn_blocking(move || floor::cpu_s(bytes)).await??;
    Ok(vec![
        (
            Metric::lower("CPU per GB of socket and file calls alone", "CPU s"),
            floor_s * 1e9 / bytes as f64,
        ),
        (
            Metric::lower("multiple of that floor", "times").no_worse_than(1.25),
            outcome.usage.servers_s / floor_s,
        ),
    ])
}

/// Measures the same workload without (A) and with (B) transactions. The order A B B A cancels out
/// gradual changes in the machine's speed.
async fn transaction_throughput(cluster: &mut dyn Cluster, sizes: Sizes) -> Result<Measured> {
    let load = load_of(Scenario::TransactionThroughput, sizes).expect("this scenario is a load");
    let (bootstrap, servers) = (cluster.bootstrap()?, cluster.servers()?);
    let mut outcomes = Vec::new();
    for commit_interval in [None, load.commit_interval, load.commit_interval, None] {
        outcomes.push(Load { commit_interval, ..load }.run(&bootstrap, servers.clone()).await?);
    }
    let (transactional, idempotent): (Vec<_>, Vec<_>) =
        outcomes.into_iter().partition(|it| it.commits > 0);
    let per_s = |outcomes: &[Outcome], amount: fn(&Outcome) -> u64| {
        outcomes.iter().map(amount).sum::<u64>() as f64
            / outcomes.iter().map(|it| it.usage.wall_s).sum::<f64>()
    };
    let [with, without] =
        [&transactional, &idempotent].map(|outcomes| per_s(outcomes, |it| it.bytes) / 1e6);
    let values = vec![
        (Metric::higher("throughput", "MB/s"), with),
        (Metric::higher("idempotent throughput", "MB/s"), without),
        (
            Metric::higher("share of idempotent throughput", "%").no_worse_than(95.0),
            100.0 * with / without,
        ),
        (Metric::higher("commits", "/s"), per_s(&transactional, |it| it.commits)),
    ];
    Ok(Measured::new(&transactional[0].usage, values))
}

async fn many_ids(cluster: &mut dyn Cluster, sizes: Sizes) -> Result<Measured> {
    cluster.prepare().await?;
    cluster.launch().await?;
    let (bootstrap, servers) = (cluster.bootstrap()?, cluster.servers()?);
    probe::wait_until_serving(&bootstrap).await?;
    let (before_mb, _) = memory_mb(&servers)?;
    let meter = Meter::start(servers.clone())?;
    transactional_ids::register(&bootstrap, sizes.transactional_ids).await?;
    let usage = meter.read()?;
    sleep(Duration::from_secs(sizes.quiet_s)).await;
    let (after_mb, _) = memory_mb(&servers)?;
    let values = vec![
        (Metric::lower("additional memory", "MB").no_worse_than(100.0), after_mb - before_mb),
        (Metric::lower("memory without work", "MB"), after_mb),
        (Metric::higher("new IDs", "/s"), sizes.transactional_ids as f64 / usage.wall_s),
    ];
    Ok(Measured::new(&usage, values))
}

async fn cold_start(cluster: &mut dyn Cluster, sizes: Sizes) -> Result<Measured> {
    cluster.prepare().await?;
    let start = probe::cold_start(cluster).await?;
    let mut measured = idle(cluster.servers()?, sizes).await?;
    let first = Metric::lower("to the first acknowledged record", "s").times_better(20.0);
    let cpu = Metric::lower("server CPU until then", "CPU s");
    measured.values.splice(0..0, [(first, start.wall_s), (cpu, start.servers_s)]);
    Ok(measured)
}

async fn idle(servers: Vec<Server>, sizes: Sizes) -> Result<Measured> {
    sleep(Duration::from_secs(sizes.quiet_s)).await;
    let (memory, zookeeper_memory) = memory_mb(&servers)?;
    let zookeeper = servers.iter().any(|server| server.role == Role::ZooKeeper);
    let meter = Meter::start(servers)?;
    sleep(Duration::from_secs(sizes.idle_s)).await;
    let usage = meter.read()?;
    // Round up to one tick, the resolution of CPU time, so that no ratio divides by zero.
    let percent = |seconds: f64| seconds.max(tick_s()) / usage.wall_s * 100.0;
    let mut values = vec![
        (Metric::lower("memory without work", "MB").times_better(10.0), memory),
        (
            Metric::lower("CPU without work", "% of a core").times_better(10.0),
            percent(usage.servers_s),
        ),
    ];
    if zookeeper {
        values.push((Metric::lower("ZooKeeper memory", "MB"), zookeeper_memory));
        values.push((Metric::lower("ZooKeeper CPU", "% of a core"), percent(usage.zookeeper_s)));
    }
    Ok(Measured::new(&usage, values))
}
