//! The group coordinator as a pure state machine: classic groups, consumer groups (KIP-848), streams
//! groups (KIP-1071), their offsets, and the members of share groups (KIP-932).
//!
//! One [`Coordinator`] is one [`CoordinatorShard`]: the groups and offsets of one partition of
//! `__consumer_offsets`, which [`partition_for`] finds. It has no clock, socket, disk or lock. The
//! broker passes in requests, time and the results of writes, and carries out the [`Effects`].
//!
//! ```
//! use coordinator_state::StaticClusterMetadata;
//! use group_state::request::Heartbeat;
//! use group_state::{Config, Coordinator, CoordinatorShard, EventContext};
//! use group_state::{GroupError, Reply, ReplyToken, Request};
//!
//! let cluster = StaticClusterMetadata::default();
//! let context = EventContext { monotonic_ms: 0, wall_ms: 0, leader_epoch: 0, cluster: &cluster };
//! let mut shard = Coordinator::new(Config::kafka_defaults());
//! shard.on_loaded(&context);
//!
//! let heartbeat = Heartbeat {
//!     group_id: "shop".into(),
//!     generation_id: 1,
//!     member_id: "unknown".into(),
//!     group_instance_id: None,
//! };
//! let effects = shard.handle(ReplyToken(7), Request::Heartbeat(heartbeat), &context);
//! let expected = Reply::Heartbeat(Err(GroupError::UnknownMemberId));
//! assert_eq!(effects.replies, [(ReplyToken(7), expected)]);
//! ```
//!
//! Every token gets exactly one reply, in the effects of the same call or of a later one. A reply
//! never precedes the replication of the write that it depends on.
//!
//! | Subject | Modules |
//! |---|---|
//! | Interface | `request`, `reply`, `wire`, `coordinator` |
//! | Classic groups | `group`, `membership`, `rebalance` |
//! | Consumer groups | `consumer`, `consumer_requests`, `assignment`, `assignor`, `pattern`, `job` |
//! | Share groups | the same, and `share_requests` |
//! | Streams groups | [`streams`], `streams_messages`, `topology`, `stream_task`, `task_assignor` |
//! | Offsets | `offsets`, `offset_requests`, `deletion` |
//! | The log | `records`, `load` |
//!
//! [`Config`] bounds the state. The broker checks authorization and feature levels, verifies
//! transactions, and bounds the requests that wait in a shard.

pub mod reply;
pub mod request;
pub mod streams;
pub mod wire;

mod admission;
mod assignment;
mod assignor;
mod config;
mod consumer;
mod consumer_requests;
mod context;
mod coordinator;
mod deletion;
mod describe;
mod group;
mod job;
mod load;
mod member;
mod membership;
mod offset_requests;
mod offsets;
mod pattern;
#[cfg(test)]
mod property_tests;
mod rebalance;
mod records;
mod share_requests;
mod stream_task;
mod streams_messages;
mod subscription;
mod task_assignor;
mod timers;
mod topology;

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka::PartitionId;
use uuid::Uuid;

pub use self::coordinator::{Coordinator, Gauges};
pub use ::coordinator_state::{
    BatchWrite, BoundedSetting, CoordinatorShard, EventContext, Record, ReplyToken, WriteError,
    WriteId,
};
pub use assignor::Assignor;
pub use config::{Config, GroupConfigError, GroupType, GroupTypeConfig};
pub use group::ClassicGroupState;
pub use job::{Job, JobResult, StateCall, StateCallResult, StateChange, Task, TaskResult};
pub use pattern::{PatternError, TopicPattern, TopicSearch};
pub use records::RecordError;
pub use reply::{GroupError, Reply};
pub use request::Request;

/// The id or name of a group, member, topic or protocol. Cheap to clone.
pub type Name = Arc<str>;

/// The replies, writes and tasks that the group coordinator produces for one event.
pub type Effects = ::coordinator_state::Effects<Reply, Task>;

pub type Partitions = BTreeSet<PartitionId>;
pub type TopicNames = Arc<BTreeSet<Name>>;

/// Groups sorted partitions by topic, as messages and records list them.
fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a PartitionId>,
) -> impl Iterator<Item = (Uuid, Vec<i32>)> {
    let mut partitions = partitions.into_iter().peekable();
    std::iter::from_fn(move || {
        let topic_id = partitions.peek()?.0;
        let indexes = std::iter::from_fn(|| Some(partitions.next_if(|it| it.0 == topic_id)?.1));
        Some((topic_id, indexes.collect()))
    })
}

/// Per-partition data for one topic.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicPartitions<P> {
    /// The topic's name.
    pub topic: Name,
    /// The topic id, or zero if it is unknown.
    pub topic_id: Uuid,
    /// One entry per partition.
    pub partitions: Vec<P>,
}

impl<P> TopicPartitions<P> {
    /// Maps each partition's entry, and keeps the topic name and id.
    pub(crate) fn map<Q>(&self, convert: impl FnMut(&P) -> Q) -> TopicPartitions<Q> {
        TopicPartitions {
            topic: self.topic.clone(),
            topic_id: self.topic_id,
            partitions: self.partitions.iter().map(convert).collect(),
        }
    }
}

/// The partition of `__consumer_offsets` that stores a group, given the topic's partition count.
///
/// Clients and tools may compute it too, so it uses the absolute value of Java's `hashCode`.
pub fn partition_for(group_id: &str, partitions: i32) -> i32 {
    // As in Kafka's `Utils.abs`, `i32::MIN` becomes zero.
    java_hash_code(group_id).checked_abs().unwrap_or(0) % partitions
}

fn java_hash_code(text: &str) -> i32 {
    text.encode_utf16().fold(0, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_for_matches_java_hash_code() {
        // The expected values come from `String.hashCode()` in Java 17.
        assert_eq!(partition_for("", 50), 0);
        assert_eq!(partition_for("my-group", 50), 12);
        assert_eq!(partition_for("console-consumer-12345", 50), 6);
        assert_eq!(partition_for("größe-\u{1F600}", 50), 21);
        assert_eq!(partition_for("polygenelubricants", 50), 0, "hashes to i32::MIN");
    }
}
