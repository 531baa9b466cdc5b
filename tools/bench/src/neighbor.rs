//! Measures whether one client's long request delays another client of the same broker.

use std::time::{Duration, Instant};

use admin_client::{Bootstrap, CALL_TIMEOUT, Connection};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kafka::messages::MetadataRequest;
use kafka::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use records::{BatchBuilder, Codec, recompress_and_renumber};
use tokio::time::sleep;

use crate::cluster::{AdjustableCluster, Cluster};
use crate::load::payload::{ValueGenerator, ValueHeader};
use crate::load::unique_topic_name;
use crate::machine::CpuMeter;
use crate::probe::{BenchmarkTopic, TopicCleanup, fetch_topic_metadata};
use crate::scenario::Metric;
use crate::workload::{Measurement, UNSYNCED};

const TRIALS: u32 = 30;
/// Lets the long request arrive first.
const HEAD_START: Duration = Duration::from_micros(500);
/// Lets replication end, and the broker's threads go to sleep.
const REST: Duration = Duration::from_millis(100);

pub(crate) async fn measure_gzip(cluster: &mut dyn Cluster) -> Result<Measurement> {
    let (bootstrap, meter) = (cluster.bootstrap()?, CpuMeter::start(cluster.servers()?)?);
    let compressing =
        overtaking_percent(&bootstrap, &[("compression.type", "gzip")], batch(1_030, 1)?).await?;
    let compressed = recompress_and_renumber(&batch(1_500, 3)?, Codec::Gzip, usize::MAX)?;
    let decompressing = overtaking_percent(&bootstrap, &[], compressed).await?;
    let values = vec![
        (metric("first while 0.9 MB are compressed"), compressing),
        (metric("first while 3.9 MB are decompressed"), decompressing),
    ];
    Ok(Measurement::new(&meter.read()?, values))
}

pub(crate) async fn measure_slow_disk(janus: &mut dyn AdjustableCluster) -> Result<Measurement> {
    janus.start_with_disk_fault("slow 20").await?;
    let meter = CpuMeter::start(janus.servers()?)?;
    let percent = overtaking_percent(&janus.bootstrap()?, &[], batch(1, 1)?).await?;
    Ok(Measurement::new(&meter.read()?, vec![(metric("first while a record is written"), percent)]))
}

fn metric(name: &'static str) -> Metric {
    Metric::higher_is_better(name, "%").with_absolute_limit(90.0)
}

/// A batch whose values each repeat 865 bytes.
fn batch(records: u64, repeats: usize) -> Result<Bytes> {
    let (mut builder, mut values) = (BatchBuilder::new(0), ValueGenerator::new(865));
    for sequence in 0..records {
        let value = values.value(sequence, ValueHeader { run: 0, sequence, intended_us: 0 });
        builder.push_next(util::clock::now_ms(), None, Some(&value.repeat(repeats)));
    }
    Ok(builder.build()?)
}

/// In how many trials a small request, sent right after `batch`, is answered before it.
async fn overtaking_percent(
    bootstrap: &Bootstrap,
    settings: &[(&str, &str)],
    batch: Bytes,
) -> Result<f64> {
    // Any request would overtake one that waits for a sync.
    let settings = [settings, UNSYNCED].concat();
    let topic = BenchmarkTopic::create(bootstrap, &unique_topic_name(), 1, &settings).await?;
    let metadata = fetch_topic_metadata(bootstrap, topic.name()).await?;
    let described = metadata.topics.first().context("the Metadata response is empty")?;
    let is_leader = |id| described.partitions.iter().any(|it| it.leader_id == id);
    let leader = metadata
        .brokers
        .iter()
        .find(|it| is_leader(it.node_id))
        .context("the topic has no leader")?;
    let address = format!("{}:{}", leader.host, leader.port);
    let open = || Connection::open(&address, &bootstrap.credentials, CALL_TIMEOUT);
    let (mut first, mut second) = (open().await?, open().await?);
    let partition_data = vec![PartitionProduceData { index: 0, records: Some(batch.into()) }];
    let name = topic.name().to_owned().into();
    let topic_data = vec![TopicProduceData { name, topic_id: described.topic_id, partition_data }];
    let long = ProduceRequest { acks: 1, timeout_ms: 30_000, topic_data, ..Default::default() };
    let small = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
    let mut overtaken = 0;
    for _ in 0..TRIALS {
        sleep(REST).await;
        let (produced, answered) = tokio::join!(
            biased;
            async { first.call(&long).await.map(|response| (response, Instant::now())) },
            async {
                // A timer could be late by as much as the long request takes.
                std::thread::sleep(HEAD_START);
                second.call(&small).await.map(|_| Instant::now())
            }
        );
        let (response, produced) = produced?;
        let codes = Vec::from_iter(
            response
                .responses
                .iter()
                .flat_map(|it| &it.partition_responses)
                .map(|it| it.error_code),
        );
        ensure!(codes == [0], "the long request failed with the error codes {codes:?}");
        // Responses that arrive together are seen in the order of the requests.
        overtaken += u32::from(answered? < produced);
    }
    topic.clean_up_and_settle(TopicCleanup::Delete).await?;
    Ok(100.0 * f64::from(overtaken) / f64::from(TRIALS))
}
