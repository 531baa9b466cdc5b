//! Measures the longest time without a produce acknowledgement after a broker gets SIGSTOP.
//!
//! The writers send plain requests with a short timeout. librdkafka checks its timeouts only once a
//! second, which would hide the cluster's part of the gap.

use std::time::{Duration, Instant};

use admin_client::{Bootstrap, Connection, check_error_code};
use anyhow::{Context, Result, bail};
use kafka::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use records::BatchBuilder;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::cluster::AdjustableCluster;
use crate::machine::CpuMeter;
use crate::probe::BenchmarkTopic;
use crate::scenario::Metric;
use crate::workload::Measurement;
use crate::{load, probe};

/// The broker timeouts from `docs/operations/tuning.md`, which keep the write outage after a broker
/// hangs below one second.
pub(crate) const SETTINGS: [(&str, &str); 2] =
    [("broker.session.timeout.ms", "800"), ("broker.heartbeat.interval.ms", "50")];

const PARTITIONS: i32 = 6;
const REQUEST_TIMEOUT: Duration = Duration::from_millis(100);
const WRITE_INTERVAL: Duration = Duration::from_millis(10);
const BEFORE_HANG: Duration = Duration::from_secs(2);
const AFTER_HANG: Duration = Duration::from_secs(3);
const GAP_MAX: Duration = Duration::from_secs(30);

pub(crate) async fn measure_write_stall(janus: &mut dyn AdjustableCluster) -> Result<Measurement> {
    janus.start_with_settings(&SETTINGS).await?;
    let (bootstrap, meter) = (janus.bootstrap()?, CpuMeter::start(janus.servers()?)?);
    let topic =
        BenchmarkTopic::create(&bootstrap, &load::unique_topic_name(), PARTITIONS, &[]).await?;
    let until = Instant::now() + BEFORE_HANG + AFTER_HANG;
    let mut writers = JoinSet::new();
    for partition in 0..PARTITIONS {
        let writer = PartitionWriter {
            bootstrap: bootstrap.clone(),
            topic: topic.name().to_owned(),
            partition,
        };
        writers.spawn(async move { writer.produce_and_measure_longest_stall(until).await });
    }
    sleep(BEFORE_HANG).await;
    janus.pause_last_broker().await?;
    let mut gap = Duration::ZERO;
    while let Some(longest) = writers.join_next().await {
        gap = gap.max(longest??);
    }
    let values = vec![(
        Metric::lower_is_better("write gap", "ms").with_absolute_limit(1_000.0),
        gap.as_secs_f64() * 1e3,
    )];
    Ok(Measurement::new(&meter.read()?, values))
}

struct PartitionWriter {
    bootstrap: Bootstrap,
    topic: String,
    partition: i32,
}

impl PartitionWriter {
    /// Produces until the first acknowledgement after `until`, and returns the longest time between
    /// two acknowledgements.
    async fn produce_and_measure_longest_stall(&self, until: Instant) -> Result<Duration> {
        let (mut last, mut longest, mut leader) = (Instant::now(), Duration::ZERO, None);
        while last < until {
            match self.produce_one_record(&mut leader).await {
                Ok(()) => {
                    longest = longest.max(std::mem::replace(&mut last, Instant::now()).elapsed())
                }
                Err(error) if last.elapsed() > GAP_MAX => bail!("writes did not resume: {error:#}"),
                Err(_) => leader = None,
            }
            sleep(WRITE_INTERVAL).await;
        }
        Ok(longest)
    }

    async fn produce_one_record(
        &self,
        leader: &mut Option<(Connection, ProduceRequest)>,
    ) -> Result<()> {
        let (connection, request) = match leader {
            Some(leader) => leader,
            None => leader.insert(self.connect_and_build_request().await?),
        };
        let response = connection.call(&*request).await?;
        let mut partitions = response.responses.iter().flat_map(|it| &it.partition_responses);
        check_error_code(
            "cannot produce",
            partitions.next().context("the response is empty")?.error_code,
            None,
        )
    }

    async fn connect_and_build_request(&self) -> Result<(Connection, ProduceRequest)> {
        let metadata = probe::fetch_topic_metadata(&self.bootstrap, &self.topic).await?;
        let topic = metadata.topics.first().context("the response is empty")?;
        let partition = topic.partitions.iter().find(|it| it.partition_index == self.partition);
        let leader = partition
            .and_then(|it| metadata.brokers.iter().find(|broker| broker.node_id == it.leader_id));
        let leader = leader.context("the partition has no leader")?;
        let mut batch = BatchBuilder::new(0);
        batch.push_next(util::clock::now_ms(), None, Some(b"hang"));
        let data =
            PartitionProduceData { index: self.partition, records: Some(batch.build()?.into()) };
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: REQUEST_TIMEOUT.as_millis() as i32,
            topic_data: vec![TopicProduceData {
                name: self.topic.clone().into(),
                topic_id: topic.topic_id,
                partition_data: vec![data],
            }],
            ..Default::default()
        };
        Ok((
            Connection::open(
                &format!("{}:{}", leader.host, leader.port),
                &self.bootstrap.credentials,
                REQUEST_TIMEOUT,
            )
            .await?,
            request,
        ))
    }
}
