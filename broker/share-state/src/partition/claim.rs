//! How many records one ShareFetch request may take from one partition.

use super::SessionId;
use crate::settings::DeliveryConfig;

#[derive(Clone, Debug)]
pub struct Claim {
    pub(super) owner: SessionId,
    pub(super) deadline_ms: i64,
    /// How many more records the request wants.
    wanted: i64,
    /// How many more it may get. Without a limit, the last batch is acquired as a whole.
    limit: Option<i64>,
    taken: i64,
    /// Whether a record that has often been delivered has lowered the limit.
    is_reduced: bool,
}

impl Claim {
    /// `is_exact` is the acquire mode `record_limit` (KIP-1206).
    pub fn new(owner: SessionId, is_exact: bool) -> Self {
        let limit = is_exact.then_some(i64::MAX);
        Self { owner, deadline_ms: 0, wanted: 0, limit, taken: 0, is_reduced: false }
    }

    /// Prepares an acquisition of up to `wanted` more records, whose locks expire at `deadline_ms`.
    pub fn extend(&mut self, wanted: i64, deadline_ms: i64) {
        (self.wanted, self.deadline_ms) = (wanted, deadline_ms);
    }

    pub fn wanted(&self) -> i64 {
        self.limit.map_or(self.wanted, |limit| limit.min(self.wanted))
    }

    pub fn taken(&self) -> i64 {
        self.taken
    }

    pub fn is_complete(&self) -> bool {
        self.wanted() <= 0
    }

    /// Takes up to `available` records that were delivered `delivery_count` times, and returns how
    /// many. `available_from` counts the partition's available records from a delivery count on.
    ///
    /// One record may crash every consumer that receives it. So that it does not use up the
    /// deliveries of its neighbors, the portions shrink from half the delivery limit on, and the
    /// last attempt is made alone.
    pub(super) fn take(
        &mut self,
        available: i64,
        delivery_count: i16,
        config: &DeliveryConfig,
        available_from: impl Fn(i16) -> i64,
    ) -> i64 {
        let threshold = ((config.delivery_limit + 1) / 2).max(2);
        let portion = if delivery_count < threshold {
            None
        } else if delivery_count + 1 == config.delivery_limit {
            Some(i64::from(self.taken == 0))
        } else {
            let halvings = delivery_count - threshold + 1;
            (!self.is_reduced).then(|| (available_from(threshold) >> halvings).max(1))
        };
        if let Some(portion) = portion {
            self.limit = Some(self.limit.map_or(portion, |limit| limit.min(portion)));
            self.is_reduced = true;
        }
        let taken = self.limit.map_or(available, |_| available.min(self.wanted()).max(0));
        self.limit = self.limit.map(|limit| limit - taken);
        (self.wanted, self.taken) = (self.wanted - taken, self.taken + taken);
        taken
    }
}
