//! What the consumers of a share group have observed in one partition, and its checker.
//!
//! The checker sees only requests and responses, timed by one clock. Records are delivered in no
//! particular order, and a request without a response may or may not have had its effect.

mod rules;
mod verdict;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};

pub use self::verdict::{QueueVerdict, RedeliveryCause};
use crate::{OperationOutcome, RequestTimeSpan};

/// Identifies a share session. A consumer that opens a new session gets a new id.
pub type ShareSessionId = u64;

/// One request and its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exchange {
    pub session: ShareSessionId,
    pub broker: i32,
    pub span: RequestTimeSpan,
}

/// Records that a ShareFetch response has delivered.
#[derive(Clone, Debug)]
pub struct Delivery {
    pub exchange: Exchange,
    pub offsets: Range<i64>,
    pub delivery_count: i16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AcknowledgeType {
    Gap,
    Accept,
    Release,
    Reject,
    Renew,
}

#[derive(Clone, Debug)]
pub struct Acknowledgement {
    pub exchange: Exchange,
    pub offsets: Range<i64>,
    pub kind: AcknowledgeType,
    pub outcome: OperationOutcome,
}

/// A leader epoch of the partition.
#[derive(Clone, Copy, Debug)]
pub struct Leadership {
    pub broker: i32,
    /// The epoch began between these times.
    pub began: RequestTimeSpan,
    /// Whether the broker led the previous epoch too, as when a follower is removed.
    pub is_continued: bool,
}

/// A request to move the group's start offset.
#[derive(Clone, Copy, Debug)]
pub struct Reset {
    pub start_offset: i64,
    pub from_us: u64,
    /// `None` if the request was not confirmed. It may then take effect at any later time.
    pub confirmed_us: Option<u64>,
}

/// A record that the partition has at the end of the run.
#[derive(Clone, Copy, Debug)]
pub struct LoggedRecord {
    /// The group must not receive it earlier. For `read_committed`, that is when its transaction's
    /// commit was requested, or `u64::MAX` if it never was.
    pub visible_from_us: u64,
    /// False if the group need not receive it, because its transaction may have been aborted.
    pub is_required: bool,
}

impl LoggedRecord {
    pub const COMMITTED: Self = Self { visible_from_us: 0, is_required: true };
}

/// The partition after the group has drained it.
#[derive(Clone, Debug, Default)]
pub struct FinalLog {
    /// Records below this offset may have been deleted.
    pub log_start_offset: i64,
    pub records: BTreeMap<i64, LoggedRecord>,
    /// The offsets that have a dead letter, if the group has a dead-letter topic.
    pub dead_letters: Option<BTreeSet<i64>>,
}

#[derive(Clone, Debug, Default)]
pub struct QueueHistory {
    /// The group and the partition, for messages.
    pub name: String,
    pub delivery_limit: i16,
    pub lock_duration_us: u64,
    /// The group's first start offset, or a higher offset. Earlier deliveries lower it.
    pub first_offset: Option<i64>,
    pub deliveries: Vec<Delivery>,
    pub acknowledgements: Vec<Acknowledgement>,
    /// ShareFetch requests without a response, which may have acquired any records.
    pub lost_fetches: Vec<Exchange>,
    /// ShareFetch requests that no fault has delayed, and that a released record must wake.
    pub undisturbed_fetches: Vec<Exchange>,
    /// The earliest time at which each share session that has ended may have done so.
    pub session_ends: BTreeMap<ShareSessionId, u64>,
    /// The partition's leader epochs, in order.
    pub leaderships: Vec<Leadership>,
    pub resets: Vec<Reset>,
    /// Without it, nothing shows that every record was processed, so the verdict is never a pass.
    pub final_log: Option<FinalLog>,
}

impl QueueHistory {
    /// Allows for compaction, which may remove a record after its delivery or its release.
    pub fn allow_compaction(&mut self) {
        self.undisturbed_fetches.clear();
        let Some(log) = &mut self.final_log else { return };
        for offset in self.deliveries.iter().flat_map(|it| it.offsets.clone()) {
            log.records
                .entry(offset)
                .or_insert(LoggedRecord { visible_from_us: 0, is_required: false });
        }
    }

    /// Adds the results for this partition to `verdict`.
    pub fn check(&self, verdict: &mut QueueVerdict) {
        rules::check(self, verdict);
    }
}
