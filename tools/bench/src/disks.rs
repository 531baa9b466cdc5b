//! Scenarios in which the disk or the page cache matters.

use anyhow::Result;

use crate::cluster::{Adjustable, Cluster};
use crate::load::{Load, quantile_ms, write_back};
use crate::scenario::{Compression, Metric, Scenario};
use crate::workload::{Measured, SYNCED, Sizes, load_of};

const SYNC_DELAY_MS: u32 = 2;
const SYNCED_PARTITIONS: i32 = 48;
const BACKLOG_RECORDS_MAX: u64 = 1_953_125;

fn bulk(sizes: Sizes) -> Load {
    load_of(Scenario::Throughput(Compression::Plain), sizes).expect("this scenario is a load")
}

fn paced(rate: u32, sizes: Sizes) -> Load {
    load_of(Scenario::Latency(rate), sizes).expect("this scenario is a load")
}

pub(crate) async fn catch_up(cluster: &mut dyn Cluster, sizes: Sizes) -> Result<Measured> {
    let records_max = sizes.throughput_records.saturating_mul(2).min(BACKLOG_RECORDS_MAX);
    let (load, servers) = (Load { records_max, ..bulk(sizes) }, cluster.servers()?);
    let topic = load.create_topic(&cluster.bootstrap()?).await?;
    let read = async {
        let written = load.run_on(&topic, servers.clone()).await?;
        write_back().await?;
        anyhow::Ok((written.bytes as f64, load.read_again(&topic, &written, servers).await?))
    };
    let read = read.await;
    let left = topic.leave(load.afterwards).await;
    let (bytes, usage) = read?;
    let values = vec![
        (Metric::higher("throughput", "MB/s").times_better(1.0), bytes / 1e6 / usage.wall_s),
        (
            Metric::lower("server CPU per GB", "CPU s").times_better(1.0),
            usage.servers_s * 1e9 / bytes,
        ),
    ];
    left.map(|()| Measured::new(&usage, values))
}

/// Measures latency at a fixed produce rate right after a bulk write. The measurement lasts until
/// the kernel has flushed the bulk write's dirty pages, which it starts to do within 30 s.
pub(crate) async fn after_bulk_load(cluster: &mut dyn Cluster, sizes: Sizes) -> Result<Measured> {
    let (bootstrap, servers) = (cluster.bootstrap()?, cluster.servers()?);
    let (bulk, paced) =
        (bulk(sizes), Load { seconds_max: 2 * sizes.latency_s, ..paced(5_000, sizes) });
    let topics = [bulk.create_topic(&bootstrap).await?, paced.create_topic(&bootstrap).await?];
    write_back().await?;
    let outcome = async {
        bulk.run_on(&topics[0], servers.clone()).await?;
        paced.run_on(&topics[1], servers).await
    };
    let outcome = outcome.await;
    for topic in topics {
        topic.leave(bulk.afterwards).await?;
    }
    let outcome = outcome?;
    let values = vec![
        (Metric::lower("p50", "ms"), quantile_ms(&outcome.latency_us, 0.5)),
        (Metric::lower("p99", "ms").times_better(10.0), quantile_ms(&outcome.latency_us, 0.99)),
    ];
    Ok(Measured::new(&outcome.usage, values))
}

pub(crate) async fn slow_syncs(janus: &mut dyn Adjustable, sizes: Sizes) -> Result<Measured> {
    janus.serve_with_slow_syncs(SYNC_DELAY_MS).await?;
    let (bootstrap, servers) = (janus.bootstrap()?, janus.servers()?);
    let synced =
        Load { partitions: SYNCED_PARTITIONS, topic_settings: SYNCED, ..paced(1_000, sizes) };
    let unsynced = paced(500, sizes);
    let alone = unsynced.run(&bootstrap, servers.clone()).await?;
    let topics = [synced.create_topic(&bootstrap).await?, unsynced.create_topic(&bootstrap).await?];
    write_back().await?;
    let (synced, beside) = tokio::try_join!(
        synced.run_on(&topics[0], servers.clone()),
        unsynced.run_on(&topics[1], servers)
    )?;
    let [alone_ms, beside_ms] = [alone, beside].map(|it| quantile_ms(&it.latency_us, 0.5));
    let values = vec![
        (
            Metric::lower("median acknowledgement", "ms").no_worse_than(20.0),
            quantile_ms(&synced.acknowledgement_us, 0.5),
        ),
        (Metric::lower("p50 of an unsynced topic alone", "ms"), alone_ms),
        (Metric::lower("p50 of an unsynced topic next to it", "ms"), beside_ms),
        (
            Metric::lower("slowdown of the unsynced topic", "times").no_worse_than(2.0),
            beside_ms / alone_ms,
        ),
    ];
    Ok(Measured::new(&synced.usage, values))
}
