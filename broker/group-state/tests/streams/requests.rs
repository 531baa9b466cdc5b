//! Builds the requests of a streams group's members.

use coordinator_state::{BatchKind, StaticClusterMetadata};
use group_state::TopicPartitions;
use group_state::request::{CommitOffsets, CommitPartition};
use group_state::streams::{StreamsContext, StreamsHeartbeat, Tasks, Topology};
use uuid::Uuid;

pub(super) fn context(
    cluster: &StaticClusterMetadata,
    metadata_version: u64,
) -> StreamsContext<'_> {
    StreamsContext { cluster, metadata_version, wall_ms: 0, standby_replicas: 1, max_size: 5 }
}

pub(super) fn join(id: &str, process_id: &str, topology: Topology) -> StreamsHeartbeat {
    StreamsHeartbeat {
        rebalance_timeout_ms: Some(30_000),
        topology: Some(topology.into()),
        owned: Some(Tasks::new()),
        process_id: Some(process_id.into()),
        ..heartbeat(id, 0)
    }
}

pub(super) fn heartbeat(id: &str, member_epoch: i32) -> StreamsHeartbeat {
    StreamsHeartbeat { member_id: id.into(), member_epoch, ..StreamsHeartbeat::default() }
}

pub(super) fn commit(id: &str, epoch: i32, topic: &str, partition: i32) -> CommitOffsets {
    let partition = CommitPartition {
        partition,
        exists: true,
        offset: 1,
        leader_epoch: -1,
        metadata: String::new(),
    };
    let topic =
        TopicPartitions { topic: topic.into(), topic_id: Uuid::nil(), partitions: vec![partition] };
    CommitOffsets {
        group_id: "app".into(),
        generation_id: epoch,
        member_id: id.into(),
        group_instance_id: None,
        retention_time_ms: None,
        topics: vec![topic],
        api_version: 9,
        batch: BatchKind::Plain,
    }
}

pub(super) fn in_transaction(commit: CommitOffsets) -> CommitOffsets {
    let batch = BatchKind::Transactional { producer_id: 1, producer_epoch: 0, guard: 0 };
    CommitOffsets { batch, api_version: 5, ..commit }
}
