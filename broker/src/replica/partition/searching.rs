//! Finds a record by its timestamp, in the tier and in the leader's log.

use std::cmp::Reverse;
use std::sync::Arc;

use partition_log::ReadError;
use tier_store::{Found, Target};

use super::Partition;
use super::state::offline_error;
use crate::blocking;
use crate::replica::ReplicaError;

impl Partition {
    /// Searches the records that a consumer may read. `current_leader_epoch` may be -1.
    pub async fn search_timestamp(
        &self,
        current_leader_epoch: i32,
        target: Target,
        read_committed: bool,
    ) -> Result<Option<Found>, ReplicaError> {
        let (plan, tier, limit) = {
            let state = self.lock_and_clear_idle();
            state.check_serves_as_leader(current_leader_epoch, &self.disks)?;
            let (log, offsets) =
                state.log.as_ref().zip(state.offsets()).ok_or_else(offline_error)?;
            let limit =
                if read_committed { offsets.last_stable_offset } else { offsets.high_watermark };
            let plan = match target {
                Target::Largest => log.plan_max_timestamp_search(limit),
                Target::AtOrAfter(timestamp) => log.plan_timestamp_search(timestamp, limit),
            };
            (
                plan,
                state.tier().filter(|it| it.start_offset < log.local_start_offset()).cloned(),
                limit,
            )
        };
        // The error starts a repair. Clients retry this request even if none is possible.
        let failed = |error: ReadError| {
            self.handle_read_error(0, &error);
            ReplicaError::Storage(error.to_string())
        };
        // Use a blocking thread: the lookup decodes a batch and may read from disk.
        let local = blocking::run(move || plan?.execute()).await;
        let local =
            local.map_err(|error| ReplicaError::Storage(error.to_string()))?.map_err(failed)?;
        let local = local.map(|it| Found {
            timestamp: it.timestamp,
            offset: it.offset,
            leader_epoch: it.leader_epoch,
        });
        let needed = match target {
            Target::AtOrAfter(timestamp) => timestamp,
            Target::Largest => local.map_or(0, |it| it.timestamp),
        };
        let may_have_it = |it: &Arc<metadata::Tier>| {
            !it.is_empty() && it.manifest.is_some_and(|it| it.max_timestamp >= needed)
        };
        let Some(tier) = tier.filter(may_have_it) else { return Ok(local) };
        let tiered = self.disks.required_tier_store()?.search(&tier, target).await?;
        let found = tiered.filter(|it| it.offset < limit).into_iter().chain(local);
        Ok(match target {
            Target::AtOrAfter(_) => found.min_by_key(|it| it.offset),
            Target::Largest => found.max_by_key(|it| (it.timestamp, Reverse(it.offset))),
        })
    }
}
