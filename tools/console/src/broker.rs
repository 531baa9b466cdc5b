//! The replicas on one broker, by topic.

use std::cmp::Reverse;
use std::sync::Arc;

use serde::Serialize;

use crate::model::{BrokerState, ClusterModel};

const TOPICS_MAX: usize = 50;

/// The details on a broker's page, beyond those in the overview.
#[derive(Debug, Serialize)]
pub(crate) struct BrokerDetails {
    /// The broker's replicas by topic: topics with out-of-sync replicas first, then the largest.
    topics: Vec<TopicReplicas>,
    topics_all: usize,
    /// The capacity of the broker's fullest disk.
    disk_bytes: Option<u64>,
    offline_directories: Vec<String>,
}

/// The replicas of one topic on one broker.
#[derive(Debug, Default, Serialize)]
struct TopicReplicas {
    topic: Arc<str>,
    leads: usize,
    follows: usize,
    lacks: usize,
    size_bytes: Option<u64>,
}

impl ClusterModel {
    pub(crate) fn broker_details(&self, id: i32) -> BrokerDetails {
        let state = self.broker_state(id);
        let disks = self.stored.get(&id).filter(|_| state == BrokerState::Running);
        let disks = disks.map(|it| &it.disks);
        let mut topics = Vec::new();
        for (name, topic) in &self.layout.topics {
            let mut row = TopicReplicas { topic: name.clone(), ..Default::default() };
            for it in topic.partitions.iter().filter(|it| it.replicas.contains(&id)) {
                if state == BrokerState::Down || !it.isr.contains(&id) {
                    row.lacks += 1;
                } else if it.leader == Some(id) {
                    row.leads += 1;
                } else {
                    row.follows += 1;
                }
            }
            if row.leads + row.follows + row.lacks > 0 {
                let partitions = (name.to_string(), 0)..=(name.to_string(), i32::MAX);
                row.size_bytes = disks.map(|it| it.replicas.range(partitions).map(|it| it.1).sum());
                topics.push(row);
            }
        }
        let topics_all = topics.len();
        topics.sort_by_key(|it| (it.lacks == 0, Reverse(it.size_bytes)));
        topics.truncate(TOPICS_MAX);
        let failed = disks.iter().flat_map(|it| &it.failed);
        BrokerDetails {
            topics,
            topics_all,
            disk_bytes: disks.and_then(|it| Some(it.space?.1)),
            offline_directories: failed.map(|it| it.display().to_string()).collect(),
        }
    }
}
