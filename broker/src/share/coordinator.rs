//! Routes requests to the share coordinator's shards. A shard holds the state of one
//! `__share_group_state` partition that this broker leads.

use std::sync::Arc;
use std::time::Duration;

use config::{Settings, setting};
use kafka::{ErrorCode, PartitionId};
use metadata::{ClusterImage, SHARE_GROUP_STATE_TOPIC};
use share_state::{Coordinator, CoordinatorConfig, Operation, Reply, Request, SharePartitionKey};
use tokio::sync::mpsc;

use crate::control::ImagePublisher;
use crate::coordinator::Runtime;
use crate::internal_topics;
use crate::limits::MEASURED_PARTITIONS;
use crate::replica::{LeadershipChange, Partition, ReplicaManager};

pub struct ShareCoordinator {
    images: ImagePublisher,
    replicas: Arc<ReplicaManager>,
    runtime: Runtime<Coordinator>,
    pub(super) write_timeout: Duration,
}

impl ShareCoordinator {
    /// Partitions whose local logs cannot be read are sent to `unreadable`.
    pub fn new(
        settings: &Settings,
        images: ImagePublisher,
        replicas: Arc<ReplicaManager>,
        unreadable: mpsc::Sender<Arc<Partition>>,
    ) -> Self {
        let interval_ms = settings.get(setting!("share.coordinator.state.topic.prune.interval.ms"));
        let config =
            CoordinatorConfig { trim_interval_ms: interval_ms.into(), ..Default::default() };
        let timeout_ms = settings.get(setting!("share.coordinator.write.timeout.ms"));
        Self {
            runtime: Runtime::new(config, images.clone(), unreadable, Arc::new(|it| match it {})),
            images,
            replicas,
            write_timeout: Duration::from_millis(timeout_ms.unsigned_abs().into()),
        }
    }

    pub fn on_leadership_change(&self, change: LeadershipChange) {
        self.runtime.on_leadership_change(change);
    }

    pub fn topics_deleted(&self) {
        self.runtime.topics_deleted();
    }

    /// Queues a request at once, so that pipelined requests share their writes.
    pub fn call(&self, request: Request) -> impl Future<Output = Reply> + Send + use<> {
        let index = state_partition(&self.images.load(), &request.key).map(|it| it.id.partition);
        self.call_shard(index.unwrap_or(-1), request)
    }

    pub(super) fn call_shard(
        &self,
        index: i32,
        request: Request,
    ) -> impl Future<Output = Reply> + Send + use<> {
        // A lost initialization would stop the queue, because the group coordinator does not repeat
        // it. So it is also synced.
        let replica_to_sync =
            matches!(request.operation, Operation::Initialize { .. }).then(|| {
                let topic_id = self.images.load().topics.get(SHARE_GROUP_STATE_TOPIC)?.id;
                self.replicas.find(topic_id, index).ok()
            });
        let reply = self.runtime.call(index, request);
        let completed = tokio::time::timeout(self.write_timeout, async move {
            let reply = reply.await?;
            match replica_to_sync {
                Some(Some(replica)) if replica.sync_log().await => Ok(reply),
                Some(_) => Err(ErrorCode::NotCoordinator),
                None => Ok(reply),
            }
        });
        async move { completed.await.unwrap_or(Err(ErrorCode::CoordinatorNotAvailable)) }
    }

    /// The offset that each share partition's lag is counted from, for a bounded number of them.
    pub async fn positions(&self) -> Vec<(SharePartitionKey, i64)> {
        let read = |shard: &Coordinator| {
            let positions = shard.positions().take(MEASURED_PARTITIONS);
            Vec::from_iter(positions.map(|(key, offset)| (key.clone(), offset)))
        };
        let shards = self.runtime.inspect_loaded_shards(read).await;
        shards.into_iter().flatten().take(MEASURED_PARTITIONS).collect()
    }

    /// The share partitions whose state the partition leader must load although no share consumer
    /// fetches from them, for example to write pending dead letters.
    pub(super) async fn needing_their_leader(&self) -> Vec<SharePartitionKey> {
        let image = self.images.load();
        let read = move |shard: &Coordinator| {
            let leader_epoch = |key: &SharePartitionKey| {
                let partition = partition_of(&image, (key.topic_id, key.partition))?;
                partition.leader.map(|_| partition.leader_epoch)
            };
            Vec::from_iter(shard.needing_their_leader(leader_epoch).cloned())
        };
        self.runtime.inspect_loaded_shards(read).await.concat()
    }
}

pub(super) fn partition_of(
    image: &ClusterImage,
    (topic_id, index): PartitionId,
) -> Option<&metadata::Partition> {
    image.partition(image.topic_names.get(&topic_id)?, index).map(Arc::as_ref)
}

/// The partition whose leader stores a share partition's state; `None` before the topic exists.
pub(super) fn state_partition<'a>(
    image: &'a ClusterImage,
    key: &SharePartitionKey,
) -> Option<&'a metadata::Partition> {
    internal_topics::coordinator_partition(image, SHARE_GROUP_STATE_TOPIC, &key.to_string())
}
