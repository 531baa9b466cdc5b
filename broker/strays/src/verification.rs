//! The question that a broker asks before it deletes retired records: does a replica have them?

use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifyRequest {
    pub topic_id: Uuid,
    pub partition: i32,
    /// The partition's leader epoch. A replica that has not reached it does not answer.
    pub leader_epoch: i32,
    /// The offset from which the replica syncs and scans its log. With `end_offset`, it only
    /// compares.
    pub from_offset: i64,
    pub end_offset: i64,
    /// The leader epoch of the last record. `None` if no retired batch is intact.
    pub last_epoch: Option<i32>,
    /// The header of the last batch, if it is intact.
    pub last_header: Option<Vec<u8>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// The replica has committed these offsets, and they are intact on its disk below `up_to`.
    Verified {
        up_to: i64,
        /// False if retention or compaction has removed what would show that the records are the
        /// same.
        is_compared: bool,
        log_start_offset: i64,
        /// The part of `log_start_offset` that a leader has ordered.
        ordered_start_offset: i64,
        /// The size of the replica's log.
        size_bytes: u64,
    },
    /// The leader has other records. Those that it shares end at `end_offset` at the latest, and
    /// have no epoch above `epoch`.
    Differs { epoch: i32, end_offset: i64 },
    /// The replica cannot tell yet, lacks the records, or has to repair them first.
    NotYet,
}
