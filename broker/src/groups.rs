//! Consumer groups on this broker: the pure core of the crate `group`, on the runtime of all
//! coordinators.

use std::collections::HashMap;
use std::sync::Arc;

use group::{Config, Coordinator, GroupError, Name, Reply, Request, partition_for};
use metadata::ClusterImage;
use tokio::sync::mpsc;

use crate::control::Images;
use crate::coordinator::Runtime;
use crate::replica::{LeadershipChange, Partition};

pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The groups whose partitions of `__consumer_offsets` this broker leads.
pub struct Groups {
    images: Images,
    runtime: Runtime<Coordinator>,
}

impl Groups {
    /// `damaged` hears of partitions whose logs cannot be read here.
    pub fn new(config: Config, images: Images, damaged: mpsc::Sender<Arc<Partition>>) -> Self {
        let calls = Arc::new(|call: std::convert::Infallible| match call {});
        Self { images: images.clone(), runtime: Runtime::new(config, images, damaged, calls) }
    }

    /// Loads or unloads the shard of a partition of the offsets topic.
    pub fn follow(&self, change: LeadershipChange) {
        self.runtime.follow(change);
    }

    /// Asks the coordinator of a group.
    pub async fn ask(&self, group_id: &str, request: Request) -> Reply {
        match self.partitions() {
            Some(partitions) => {
                self.runtime.ask(partition_for(group_id, partitions), request).await
            }
            None => request.refuse(GroupError::CoordinatorNotAvailable),
        }
    }

    /// Asks every shard of this broker the same.
    pub async fn ask_all(&self, request: Request) -> Vec<Reply> {
        self.runtime.ask_all(request).await
    }

    /// Groups by the shard that they belong to.
    pub fn by_shard(&self, group_ids: Vec<Name>) -> HashMap<i32, Vec<Name>> {
        let partitions = self.partitions().unwrap_or(1);
        let mut by_shard: HashMap<i32, Vec<Name>> = HashMap::new();
        for id in group_ids {
            by_shard.entry(partition_for(&id, partitions)).or_default().push(id);
        }
        by_shard
    }

    /// The number of partitions of the offsets topic, once it exists.
    pub fn partitions(&self) -> Option<i32> {
        self.images.load().topics.get(OFFSETS_TOPIC).map(|it| it.partitions)
    }

    /// Topics, configurations or feature levels have changed in the newest image.
    pub fn metadata_changed(&self) {
        self.runtime.metadata_changed();
    }

    /// The newest image lacks topics that the one before had: their offsets go too.
    pub fn topics_deleted(&self) {
        self.runtime.topics_deleted();
    }
}

/// The settings of all shards.
pub fn config_of(settings: &config::Settings) -> Config {
    Config {
        group_min_session_timeout_ms: settings.i32("group.min.session.timeout.ms"),
        group_max_session_timeout_ms: settings.i32("group.max.session.timeout.ms"),
        group_initial_rebalance_delay_ms: settings.i32("group.initial.rebalance.delay.ms"),
        group_max_size: settings.i32("group.max.size").max(1) as usize,
        offset_metadata_max_bytes: settings.i32("offset.metadata.max.bytes").max(0) as usize,
        offsets_retention_ms: i64::from(settings.i32("offsets.retention.minutes")) * 60_000,
        offsets_retention_check_interval_ms: settings.i64("offsets.retention.check.interval.ms"),
        offsets_commit_timeout_ms: i64::from(settings.i32("offsets.commit.timeout.ms")),
        ..Config::kafka()
    }
}

/// The broker that coordinates a group: the leader of its partition.
pub fn coordinator_of(image: &ClusterImage, group_id: &str) -> Option<i32> {
    let topic = image.topics.get(OFFSETS_TOPIC)?;
    image.partition(&topic.name, partition_for(group_id, topic.partitions))?.leader
}
