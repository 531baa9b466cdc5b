//! The result of checking share groups.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Finding, VerdictKind};

/// Why a record could be delivered again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RedeliveryCause {
    Release,
    Reset,
    LeaderChange,
    SessionEnd,
    LockExpiry,
}

impl RedeliveryCause {
    /// Completes the words "delivered again after".
    pub fn description(self) -> &'static str {
        match self {
            Self::Release => "a release",
            Self::Reset => "a reset of the group",
            Self::LeaderChange => "a leader change",
            Self::SessionEnd => "the end of a share session",
            Self::LockExpiry => "an expired lock",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct QueueVerdict {
    /// The number of distinct records that were delivered.
    pub delivered: u64,
    /// The number of records with a confirmed Accept or Reject.
    pub confirmed: u64,
    pub redeliveries: BTreeMap<RedeliveryCause, u64>,
    /// The number of partitions that were not read at the end.
    pub unread_partitions: u64,

    /// Records that were neither accepted, rejected, delivered up to the limit, nor deleted.
    pub unprocessed: Finding,
    /// Deliveries after a confirmed Accept or Reject, by the same leader or a later one.
    pub delivered_after_acknowledgement: Finding,
    /// Deliveries of a record on which another share session still had a lock.
    pub delivered_while_locked: Finding,
    /// Delivery counts above the limit, or not above that of a confirmed release.
    pub wrong_delivery_count: Finding,
    /// Deliveries of records that are not in the log, or whose transaction was open or aborted.
    pub undeliverable: Finding,
    /// Records that were given up without a dead letter.
    pub missing_dead_letter: Finding,
    /// Released records that stayed undelivered while a consumer waited for records.
    pub missed_wake_up: Finding,
}

impl QueueVerdict {
    /// The findings that have occurred, by name.
    pub fn violations(&self) -> impl Iterator<Item = (&'static str, &Finding)> {
        [
            ("unprocessed", &self.unprocessed),
            ("delivered_after_acknowledgement", &self.delivered_after_acknowledgement),
            ("delivered_while_locked", &self.delivered_while_locked),
            ("wrong_delivery_count", &self.wrong_delivery_count),
            ("undeliverable", &self.undeliverable),
            ("missing_dead_letter", &self.missing_dead_letter),
            ("missed_wake_up", &self.missed_wake_up),
        ]
        .into_iter()
        .filter(|(_, finding)| finding.count > 0)
    }

    pub fn kind(&self) -> VerdictKind {
        match self.violations().next() {
            Some(_) => VerdictKind::Fail,
            None if self.unread_partitions > 0 || self.confirmed == 0 => VerdictKind::Unknown,
            None => VerdictKind::Pass,
        }
    }
}
