//! Scenarios in which the disk or the page cache matters.

use anyhow::Result;

use crate::cluster::{AdjustableCluster, Cluster};
use crate::load::{LoadSpec, flush_dirty_pages, quantile_ms};
use crate::scenario::{Compression, Metric, Scenario};
use crate::workload::{Measurement, SYNCED, UNSYNCED, WorkloadSizes, load_of};

const SYNC_DELAY_MS: u32 = 2;
const SYNCED_PARTITIONS: i32 = 48;
const BACKLOG_RECORDS_MAX: u64 = 1_953_125;

fn bulk_load(sizes: WorkloadSizes) -> LoadSpec {
    load_of(Scenario::Throughput(Compression::Plain), sizes).expect("this scenario is a load")
}

fn fixed_rate_load(rate: u32, sizes: WorkloadSizes) -> LoadSpec {
    load_of(Scenario::Latency(rate), sizes).expect("this scenario is a load")
}

pub(crate) async fn measure_backlog_read(
    cluster: &mut dyn Cluster,
    sizes: WorkloadSizes,
) -> Result<Measurement> {
    let records_max = sizes.throughput_records.saturating_mul(2).min(BACKLOG_RECORDS_MAX);
    let (load, servers) = (LoadSpec { records_max, ..bulk_load(sizes) }, cluster.servers()?);
    let topic = load.create_topic(&cluster.bootstrap()?).await?;
    let read = async {
        let written = load.run_on_topic(&topic, servers.clone()).await?;
        flush_dirty_pages().await?;
        anyhow::Ok((written.bytes as f64, load.measure_reread(&topic, &written, servers).await?))
    };
    let read = read.await;
    let left = topic.clean_up_and_settle(load.afterwards).await;
    let (bytes, usage) = read?;
    let values = vec![
        (
            Metric::higher_is_better("throughput", "MB/s").with_required_ratio(1.0),
            bytes / 1e6 / usage.wall_s,
        ),
        (
            Metric::lower_is_better("server CPU per GB", "CPU s").with_required_ratio(1.0),
            usage.servers_s * 1e9 / bytes,
        ),
    ];
    left.map(|()| Measurement::new(&usage, values))
}

/// Measures latency at a fixed produce rate right after a bulk write. The measurement lasts until
/// the kernel has flushed the bulk write's dirty pages, which it starts to do within 30 s.
pub(crate) async fn measure_after_bulk_load(
    cluster: &mut dyn Cluster,
    sizes: WorkloadSizes,
) -> Result<Measurement> {
    let (bootstrap, servers) = (cluster.bootstrap()?, cluster.servers()?);
    let (bulk, paced) = (
        bulk_load(sizes),
        LoadSpec { seconds_max: 2 * sizes.latency_s, ..fixed_rate_load(5_000, sizes) },
    );
    let topics = [bulk.create_topic(&bootstrap).await?, paced.create_topic(&bootstrap).await?];
    flush_dirty_pages().await?;
    let outcome = async {
        bulk.run_on_topic(&topics[0], servers.clone()).await?;
        paced.run_on_topic(&topics[1], servers).await
    };
    let outcome = outcome.await;
    for topic in topics {
        topic.clean_up_and_settle(bulk.afterwards).await?;
    }
    let outcome = outcome?;
    let values = vec![
        (Metric::lower_is_better("p50", "ms"), quantile_ms(&outcome.latency_us, 0.5)),
        (
            Metric::lower_is_better("p99", "ms").with_required_ratio(10.0),
            quantile_ms(&outcome.latency_us, 0.99),
        ),
    ];
    Ok(Measurement::new(&outcome.usage, values))
}

pub(crate) async fn measure_slow_syncs(
    janus: &mut dyn AdjustableCluster,
    sizes: WorkloadSizes,
) -> Result<Measurement> {
    janus.start_with_disk_fault(&format!("slow-sync {SYNC_DELAY_MS}")).await?;
    let (bootstrap, servers) = (janus.bootstrap()?, janus.servers()?);
    let synced = LoadSpec {
        partitions: SYNCED_PARTITIONS,
        topic_settings: SYNCED,
        ..fixed_rate_load(1_000, sizes)
    };
    let unsynced = LoadSpec { topic_settings: UNSYNCED, ..fixed_rate_load(500, sizes) };
    let alone = unsynced.run_on_new_topic(&bootstrap, servers.clone()).await?;
    let topics = [synced.create_topic(&bootstrap).await?, unsynced.create_topic(&bootstrap).await?];
    flush_dirty_pages().await?;
    let (synced, beside) = tokio::try_join!(
        synced.run_on_topic(&topics[0], servers.clone()),
        unsynced.run_on_topic(&topics[1], servers)
    )?;
    let [alone_ms, beside_ms] = [alone, beside].map(|it| quantile_ms(&it.latency_us, 0.5));
    let values = vec![
        (
            Metric::lower_is_better("median acknowledgement", "ms").with_absolute_limit(20.0),
            quantile_ms(&synced.acknowledgement_us, 0.5),
        ),
        (Metric::lower_is_better("p50 of an unsynced topic alone", "ms"), alone_ms),
        (Metric::lower_is_better("p50 of an unsynced topic next to it", "ms"), beside_ms),
        (
            Metric::lower_is_better("slowdown of the unsynced topic", "times")
                .with_absolute_limit(2.0),
            beside_ms / alone_ms,
        ),
    ];
    Ok(Measurement::new(&synced.usage, values))
}
