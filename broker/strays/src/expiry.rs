//! The question that a leader asks before retention deletes records: have they expired for you too?

use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiryProposal {
    pub topic_id: Uuid,
    pub partition: i32,
    /// Only a follower in this leader epoch answers.
    pub leader_epoch: i32,
    /// The records below this offset have expired on the leader.
    pub offset: i64,
}

/// What has expired for a follower, by its own clock, settings and log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiryVote {
    /// At most the proposed offset.
    pub offset: i64,
    /// The oldest timestamp that it would keep in a tier. `None` if it keeps all.
    pub oldest_kept_ms: Option<i64>,
    /// Negative if there is no limit.
    pub retention_bytes: i64,
}
