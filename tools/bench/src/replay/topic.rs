//! Creates the topic for a benchmark with pre-encoded requests. It waits for the partition leaders,
//! because that benchmark's client never retries.

use std::time::{Duration, Instant};

use admin_client::{Bootstrap, Client, NewTopic};
use anyhow::{Context, Result, ensure};
use kafka::messages::ListOffsetsRequest;
use kafka::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use util::wait_limit;

use super::client::ConnectionPartitions;

pub(super) const PARTITIONS: i32 = 12;
const CONNECTIONS_PER_BROKER: usize = 4;
const READY_TIMEOUT: Duration = Duration::from_secs(180);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// How long to wait for the brokers to remove a deleted topic's files.
const DELETION_TIME: Duration = Duration::from_millis(1500);

pub(super) struct Topic {
    client: Client,
    name: String,
}

impl Topic {
    /// Creates the topic. Returns it with the partitions that each client connection should use.
    pub(super) async fn create(
        bootstrap: &Bootstrap,
        replicas: i16,
    ) -> Result<(Self, Vec<ConnectionPartitions>)> {
        let (mut client, name) =
            (Client::connect(bootstrap).await?, crate::load::unique_topic_name());
        let new = NewTopic {
            name: name.clone(),
            partitions: Some(PARTITIONS),
            replication_factor: Some(replicas),
            configs: vec![("file.delete.delay.ms".into(), "0".into())],
        };
        client.create_topic(&new, true).await?;
        let assignments = retry_until_ready(|| partitions_per_connection(bootstrap, &name)).await?;
        Ok((Self { client, name }, assignments))
    }

    pub(super) async fn delete(mut self) -> Result<()> {
        self.client.delete_topics(&[self.name]).await?;
        tokio::time::sleep(DELETION_TIME).await;
        Ok(())
    }
}

pub(super) async fn wait_for_brokers(bootstrap: &Bootstrap, count: i32) -> Result<()> {
    retry_until_ready(|| async {
        let found = Client::connect(bootstrap).await?.metadata(Some(&[])).await?.brokers.len();
        ensure!(found == count as usize, "{found} of {count} brokers are running");
        Ok(())
    })
    .await
}

async fn partitions_per_connection(
    bootstrap: &Bootstrap,
    name: &str,
) -> Result<Vec<ConnectionPartitions>> {
    let mut client = Client::connect(bootstrap).await?;
    let metadata = client.metadata(Some(&[name.to_owned()])).await?;
    let all = metadata.topics.iter().flat_map(|it| &it.partitions);
    let in_sync = all.filter(|it| it.isr_nodes.len() == it.replica_nodes.len());
    let (mut assignments, mut ready) = (Vec::new(), 0);
    for broker in &metadata.brokers {
        let led = in_sync.clone().filter(|it| it.leader_id == broker.node_id);
        let led = Vec::from_iter(led.map(|it| it.partition_index));
        let latest = |&partition_index| ListOffsetsPartition {
            partition_index,
            timestamp: admin_client::LATEST,
            ..Default::default()
        };
        let topics = vec![ListOffsetsTopic {
            name: name.into(),
            partitions: led.iter().map(latest).collect(),
        }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        let topics = client.call_broker(broker.node_id, &request).await?.topics;
        ready +=
            topics.iter().flat_map(|it| &it.partitions).filter(|it| it.error_code == 0).count();
        let address = format!("{}:{}", broker.host, broker.port);
        let parts = led.chunks(led.len().div_ceil(CONNECTIONS_PER_BROKER).max(1));
        assignments.extend(parts.map(|it| ConnectionPartitions::new(&address, name, it)));
    }
    ensure!(ready == PARTITIONS as usize, "{ready} of {PARTITIONS} partitions are ready");
    Ok(assignments)
}

async fn retry_until_ready<T, F: Future<Output = Result<T>>>(attempt: impl Fn() -> F) -> Result<T> {
    let deadline = Instant::now() + wait_limit(READY_TIMEOUT);
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(RETRY_PAUSE).await,
            result => return result.context("the cluster is not ready"),
        }
    }
}
