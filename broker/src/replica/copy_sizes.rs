//! Asks leaders for the sizes of the logs that this broker has lost, so that the broker
//! re-replicates only the logs that fit on its disks. At most one DescribeLogDirs request is in
//! flight per leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use kafka::messages::describe_log_dirs::{
    DescribableLogDirTopic, DescribeLogDirsRequest, DescribeLogDirsResponse,
};
use kafka::{PartitionId, Str};
use metadata::{BrokerId, ClusterImage, TopicPartition};

use super::ReplicaManager;
use crate::clock::monotonic_ms;
use crate::control::ImagePublisher;
use crate::peer::{PeerConnection, PeerError, PeerOptions};

const DESCRIBE_LOG_DIRS_VERSION: i16 = 4;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often to look for lost replicas whose log size must be requested from the leader.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The replicas whose log sizes to request from one leader, grouped by topic.
type ReplicasToQuery = Vec<(PartitionId, TopicPartition)>;
type LeaderLogSizes = Vec<(PartitionId, Option<u64>)>;

pub struct LeaderSizeFetcher {
    pub replicas: Arc<ReplicaManager>,
    pub peer: PeerOptions,
    pub images: ImagePublisher,
}

impl LeaderSizeFetcher {
    /// Requests the log sizes of lost replicas from their leaders, until the task is dropped.
    pub async fn run(self) {
        let copies = self.replicas.logs().re_replications();
        let (mut requests, mut asked) = (FuturesUnordered::new(), BTreeSet::new());
        loop {
            let due = by_leader(&self.images.load(), copies.due_for_size_request(monotonic_ms()));
            for (leader, wanted) in due {
                if leader != self.peer.me && asked.insert(leader) {
                    requests.push(self.fetch_sizes(leader, wanted));
                }
            }
            tokio::select! {
                () = copies.wait_for_size_request() => {}
                () = tokio::time::sleep(POLL_INTERVAL), if copies.is_any_leader_size_unknown() => {}
                Some((leader, sizes)) = requests.next() => {
                    asked.remove(&leader);
                    copies.set_leader_sizes(sizes, monotonic_ms());
                }
            }
        }
    }

    async fn fetch_sizes(
        &self,
        leader: BrokerId,
        wanted: ReplicasToQuery,
    ) -> (BrokerId, LeaderLogSizes) {
        let response = self
            .describe_log_dirs(leader, describe_log_dirs_request(&wanted))
            .await
            .unwrap_or_else(|error| {
                tracing::debug!("asking broker {leader} for the sizes of its logs: {error}");
                DescribeLogDirsResponse::default()
            });
        (leader, sizes_from_response(&wanted, &response))
    }

    async fn describe_log_dirs(
        &self,
        leader: BrokerId,
        request: DescribeLogDirsRequest,
    ) -> Result<DescribeLogDirsResponse, PeerError> {
        let image = self.images.load();
        let mut connection = PeerConnection::connect(&self.peer, &image, leader).await?;
        connection.send(&request, DESCRIBE_LOG_DIRS_VERSION, RESPONSE_TIMEOUT).await?;
        connection.receive::<DescribeLogDirsRequest>(DESCRIBE_LOG_DIRS_VERSION).await
    }
}

fn by_leader(image: &ClusterImage, keys: Vec<PartitionId>) -> BTreeMap<BrokerId, ReplicasToQuery> {
    let mut by_leader: BTreeMap<BrokerId, ReplicasToQuery> = BTreeMap::new();
    for key in keys {
        if let Some(topic) = image.topic_by_id(&key.0)
            && let Some(partition) = image.partition(&topic.name, key.1)
            && let Some(leader) = partition.leader
        {
            by_leader.entry(leader).or_default().push((key, partition.id.clone()));
        }
    }
    by_leader
}

fn describe_log_dirs_request(wanted: &[(PartitionId, TopicPartition)]) -> DescribeLogDirsRequest {
    let topics = wanted.chunk_by(|a, b| a.1.topic == b.1.topic).map(|of_topic| {
        let partitions = of_topic.iter().map(|(_, id)| id.partition).collect();
        DescribableLogDirTopic { topic: Str::from(&*of_topic[0].1.topic), partitions }
    });
    DescribeLogDirsRequest { topics: Some(topics.collect()) }
}

fn sizes_from_response(
    wanted: &[(PartitionId, TopicPartition)],
    response: &DescribeLogDirsResponse,
) -> LeaderLogSizes {
    let mut reported: BTreeMap<(&str, i32), i64> = BTreeMap::new();
    for topic in response.results.iter().flat_map(|it| &it.topics) {
        for log in topic.partitions.iter().filter(|it| !it.is_future_key) {
            reported.insert((&*topic.name, log.partition_index), log.partition_size);
        }
    }
    let size =
        |id: &TopicPartition| u64::try_from(*reported.get(&(&*id.topic, id.partition))?).ok();
    wanted.iter().map(|(key, id)| (*key, size(id))).collect()
}
