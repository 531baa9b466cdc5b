//! Measures how fast the metadata store commits, with changes of a topic's settings.

use std::time::{Duration, Instant};

use admin_client::{Bootstrap, Change, Client, NewTopic, Resource};
use anyhow::Result;
use hdrhistogram::Histogram;
use tokio::task::JoinSet;

use crate::cluster::Cluster;
use crate::load::{quantile_ms, unique_topic_name};
use crate::machine::CpuMeter;
use crate::scenario::Metric;
use crate::workload::{Measurement, WorkloadSizes};

/// The clients that make changes at the same time, when the rate is measured.
const CLIENTS: usize = 16;

pub(crate) async fn measure(
    cluster: &mut dyn Cluster,
    sizes: WorkloadSizes,
) -> Result<Measurement> {
    let (bootstrap, time) = (cluster.bootstrap()?, Duration::from_secs(sizes.requests_s) / 2);
    let topics = Vec::from_iter((0..CLIENTS).map(|it| format!("{}-{it}", unique_topic_name())));
    let mut admin = Client::connect(&bootstrap).await?;
    for name in topics.clone() {
        admin
            .create_topic(&NewTopic { name, partitions: Some(1), ..Default::default() }, true)
            .await?;
    }
    let alone_us = change_settings(bootstrap.clone(), topics[0].clone(), time).await?;
    let meter = CpuMeter::start(cluster.servers()?)?;
    let clients = topics.iter().map(|it| change_settings(bootstrap.clone(), it.clone(), time));
    let together = JoinSet::from_iter(clients).join_all().await;
    let usage = meter.read()?;
    let changes = together.into_iter().map(|it| Ok(it?.len())).sum::<Result<u64>>()? as f64;
    admin.delete_topics(&topics).await?;
    let cpu_us = (usage.servers_s + usage.zookeeper_s) * 1e6 / changes;
    let values = vec![
        (Metric::lower_is_better("p50", "ms"), quantile_ms(&alone_us, 0.5)),
        (Metric::lower_is_better("p99", "ms"), quantile_ms(&alone_us, 0.99)),
        (Metric::higher_is_better("changes by 16 clients", "/s"), changes / usage.wall_s),
        (Metric::lower_is_better("CPU of all servers per change", "us"), cpu_us),
    ];
    Ok(Measurement::new(&usage, values))
}

/// Makes one change after another for `time`, and returns their latencies in microseconds.
async fn change_settings(
    bootstrap: Bootstrap,
    topic: String,
    time: Duration,
) -> Result<Histogram<u64>> {
    let (mut client, resource) = (Client::connect(&bootstrap).await?, Resource::topic(&topic));
    let (mut latencies_us, end) = (Histogram::new(3)?, Instant::now() + time);
    while Instant::now() < end {
        let retention_ms = 86_400_000 + latencies_us.len();
        let (change, begin) =
            (Change::Set("retention.ms".into(), retention_ms.to_string()), Instant::now());
        client.alter_configs(&resource, &[change]).await?;
        latencies_us.record(begin.elapsed().as_micros() as u64)?;
    }
    Ok(latencies_us)
}
