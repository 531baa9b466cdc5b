//! Checks that ten times as many connections, groups or segments cost at most ten times the CPU
//! time and memory.

use std::ops::Range;

use admin_client::{Bootstrap, CALL_TIMEOUT, Connection};
use anyhow::{Context, Result};
use kafka::Str;
use kafka::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka::messages::{ConsumerGroupHeartbeatRequest, MetadataRequest, OffsetCommitRequest};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::task::JoinSet;

use crate::cluster::AdjustableCluster;
use crate::coordinators::{CLIENTS, CoordinatorClient, GROUP};
use crate::load::LoadSpec;
use crate::machine::{CpuMeter, CpuUsage, servers_and_zookeeper_memory_mb, tick_s};
use crate::probe::{self, BenchmarkTopic};
use crate::scenario::{GrowthDimension, Metric, Scenario};
use crate::workload::{Measurement, WorkloadSizes, load_of};

/// The largest allowed cost ratio for a tenfold size: linear growth, plus 25 % for noise.
const GROWTH_MAX: f64 = 12.5;
const REQUESTS_PER_CONNECTION: usize = 10;
/// A segment size too small for two single-record batches, so that each batch rolls a segment.
const ONE_BATCH_PER_SEGMENT: &[(&str, &str)] = &[("internal.segment.bytes", "200")];

pub(crate) async fn measure(
    janus: &mut dyn AdjustableCluster,
    dimension: GrowthDimension,
    sizes: WorkloadSizes,
) -> Result<Measurement> {
    let (few, few_mb) = measure_cpu_and_memory(janus, dimension, sizes.growth / 10, sizes).await?;
    let (many, many_mb) = measure_cpu_and_memory(janus, dimension, sizes.growth, sizes).await?;
    let values = vec![
        (Metric::lower_is_better("server CPU", "CPU s"), many.servers_s),
        (Metric::lower_is_better("additional memory", "MB"), many_mb),
        (
            Metric::lower_is_better("growth of CPU time", "times").with_absolute_limit(GROWTH_MAX),
            many.servers_s / few.servers_s.max(tick_s()),
        ),
        (
            Metric::lower_is_better("growth of memory", "times").with_absolute_limit(GROWTH_MAX),
            many_mb / few_mb.max(0.1),
        ),
    ];
    Ok(Measurement::new(&many, values))
}

/// The CPU time and additional megabytes that `count` connections, groups or segments cost in a new
/// cluster.
async fn measure_cpu_and_memory(
    janus: &mut dyn AdjustableCluster,
    dimension: GrowthDimension,
    count: u32,
    sizes: WorkloadSizes,
) -> Result<(CpuUsage, f64)> {
    janus.start_with_settings(&[]).await?;
    let (bootstrap, servers) = (janus.bootstrap()?, janus.servers()?);
    let requests = load_of(Scenario::Requests, sizes).expect("this scenario is a load");
    let load = LoadSpec {
        partitions: 1,
        records_max: count.into(),
        seconds_max: 300,
        topic_settings: ONE_BATCH_PER_SEGMENT,
        ..requests
    };
    let topic = load.create_topic(&bootstrap).await?;
    if dimension == GrowthDimension::Groups {
        // Create some groups first, so that creating and loading the offsets topic is not measured.
        create_groups(&bootstrap, &topic, 0..100).await?;
    }
    let (before_mb, _) = servers_and_zookeeper_memory_mb(&servers)?;
    let meter = CpuMeter::start(servers.clone())?;
    let mut connections = Vec::new();
    match dimension {
        GrowthDimension::Connections => {
            connections = open_and_use_connections(&bootstrap, count).await?
        }
        GrowthDimension::Groups => create_groups(&bootstrap, &topic, 100..100 + count).await?,
        GrowthDimension::Segments => {
            let written = load.run_on_topic(&topic, servers.clone()).await?;
            load.measure_reread(&topic, &written, servers.clone()).await?;
        }
    }
    let cost = (meter.read()?, servers_and_zookeeper_memory_mb(&servers)?.0 - before_mb);
    drop(connections);
    Ok(cost)
}

/// Opens all connections to one broker, then uses each in turn.
async fn open_and_use_connections(bootstrap: &Bootstrap, count: u32) -> Result<Vec<Connection>> {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })
        .context("cannot raise the limit on open files")?;
    let address = probe::first_broker(bootstrap);
    let mut connections = Vec::new();
    for number in 1..=count {
        let opened = Connection::open(address, &bootstrap.credentials, CALL_TIMEOUT).await;
        connections.push(
            opened
                .with_context(|| format!("cannot open connection {number}; check `ulimit -Hn`"))?,
        );
    }
    let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
    for _ in 0..REQUESTS_PER_CONNECTION {
        for connection in &mut connections {
            connection.call(&request).await?;
        }
    }
    Ok(connections)
}

/// Creates consumer groups, each with one committed offset and one member.
async fn create_groups(
    bootstrap: &Bootstrap,
    topic: &BenchmarkTopic,
    numbers: Range<u32>,
) -> Result<()> {
    let name = Str::from(topic.name().to_owned());
    let described = probe::fetch_topic_metadata(bootstrap, topic.name()).await?;
    let topic_id = described.topics.first().context("the Metadata response is empty")?.topic_id;
    let partitions = vec![OffsetCommitRequestPartition::default()];
    let topics = vec![OffsetCommitRequestTopic { name: name.clone(), topic_id, partitions }];
    let mut clients = JoinSet::new();
    for first in 0..CLIENTS {
        let mut client = CoordinatorClient::connect(bootstrap, GROUP).await?;
        let (numbers, name, topics) = (numbers.clone(), name.clone(), topics.clone());
        clients.spawn(async move {
            for number in numbers.skip(first).step_by(CLIENTS) {
                let id = Str::from(format!("bench-group-{number}"));
                let commit = OffsetCommitRequest {
                    group_id: id.clone(),
                    topics: topics.clone(),
                    ..Default::default()
                };
                client
                    .call_with_retry(&id, &commit, |response| {
                        let mut partitions = response.topics.iter().flat_map(|it| &it.partitions);
                        partitions.next().map_or(-1, |it| it.error_code)
                    })
                    .await?;
                let join = ConsumerGroupHeartbeatRequest {
                    group_id: id.clone(),
                    member_id: id.clone(),
                    rebalance_timeout_ms: 60_000,
                    subscribed_topic_names: Some(vec![name.clone()]),
                    topic_partitions: Some(Vec::new()),
                    ..Default::default()
                };
                client.call_with_retry(&id, &join, |response| response.error_code).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(created) = clients.join_next().await {
        created??;
    }
    Ok(())
}
