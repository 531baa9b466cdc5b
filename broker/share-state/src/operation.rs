//! The requests to the share coordinator, and its replies.

use std::fmt;
use std::sync::Arc;

use config::directory::format_uuid;
use kafka::ErrorCode;
use uuid::Uuid;

use crate::stored::StoredState;

/// Identifies a share partition: the state of one group in one partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SharePartitionKey {
    pub group_id: Arc<str>,
    pub topic_id: Uuid,
    pub partition: i32,
}

/// The text whose hash selects the partition of `__share_group_state`, as in Kafka.
impl fmt::Display for SharePartitionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.group_id, format_uuid(&self.topic_id), self.partition)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    pub key: SharePartitionKey,
    pub operation: Operation,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Creates or resets the state, and fences all earlier state epochs. With `keeps_state`, an
    /// existing state only gets the new epoch.
    Initialize {
        state_epoch: i32,
        start_offset: i64,
        keeps_state: bool,
    },
    /// Reads the state for the partition's leader, and fences all earlier leaders.
    Read {
        leader_epoch: i32,
        /// The latest epochs of the leader's log, followed by its end offset with the highest epoch.
        epoch_starts: Vec<EpochStart>,
        /// The leader epoch of the partition's last unclean election, or -1.
        unclean_epoch: i32,
    },
    /// Merges the state of the leader that has read it.
    Write {
        state_epoch: i32,
        leader_epoch: i32,
        state: StoredState,
    },
    Delete,
    /// Reads the state without its ranges, and changes nothing.
    Summary,
    /// A request with an invalid value, which is rejected.
    Invalid,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochStart {
    pub leader_epoch: i32,
    pub start_offset: i64,
}

/// A request for a share partition that was never initialized fails with INVALID_REQUEST.
pub type Reply = Result<StateReply, ErrorCode>;

/// The state after a request. Only the reply to a read has ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateReply {
    pub state_epoch: i32,
    pub leader_epoch: i32,
    pub state: StoredState,
    pub finished_count: i32,
}
