//! What the leader of a tiered partition tells the tasks that maintain its tier.

use std::sync::Arc;

use metadata::{LastBatch, Tier, Uuid};
use mutants::Mutant;
use partition_log::{Limits, StorageError};
use records::BatchHeader;
use tier_state::{Continuity, LeaderLog};

use super::Partition;
use super::fork::batch_at;
use super::state::{State, offline_error};
use super::tiering::local_limits;
use crate::replica::ReplicaError;

/// A snapshot of a leader replica's log offsets and tier metadata, from which uploads and retention
/// are planned.
#[derive(Clone, Debug)]
pub struct LedTier {
    pub leader_epoch: i32,
    pub record: Option<Arc<Tier>>,
    /// The tier that must be verified before the leader serves clients.
    pub unverified: Option<Uuid>,
    pub uploads: bool,
    pub retention: Limits,
    pub log: LeaderLog,
    pub log_end_offset: i64,
    /// Whether an open transaction keeps committed records from being uploaded.
    pub has_open_transaction: bool,
}

/// How a leader's log relates to the end of a manifest.
#[derive(Clone, Copy, Debug)]
pub enum LogEnding {
    Continues,
    Differs,
    /// It ends earlier, with this batch. `None` if that cannot be read.
    Early(Option<BatchHeader>),
}

impl Partition {
    /// `None` unless this replica leads a partition that has a tier, or is to get one. Records expire
    /// by `trusted_ms`. Blocks.
    pub(crate) fn inspect_tier(
        &self,
        now_ms: i64,
        trusted_ms: i64,
    ) -> Option<Result<LedTier, StorageError>> {
        let state = self.lock_keeping_idle();
        let leader_epoch = state.replica.leader_in_epoch(-1).ok()?.leader_epoch;
        let (tiering, log) = state.tiering.as_ref().zip(state.log.as_ref())?;
        let (high_watermark, record) = (state.replica.high_watermark(), tiering.record.clone());
        let named = record.as_ref().map(|it| it.id).or(log.tier_id());
        let led = |view| LedTier {
            leader_epoch,
            record,
            unverified: named.filter(|_| state.has_unverified_tier()),
            uploads: tiering.settings.uploads,
            retention: log.config().retention(),
            log: view,
            log_end_offset: log.log_end_offset(),
            has_open_transaction: log.last_stable_offset(high_watermark) < high_watermark,
        };
        Some(state.describe_for_tier(now_ms, trusted_ms)?.map(led))
    }

    /// Compares the log with a manifest that ends at `end_offset`. Blocks.
    pub(crate) fn compare_with_manifest(
        &self,
        end_offset: i64,
        last_batch: Option<LastBatch>,
    ) -> Result<LogEnding, ReplicaError> {
        let mut state = self.lock_keeping_idle();
        let continuity = state.continuity((end_offset, last_batch), true)?;
        let log = state.log.as_ref().ok_or_else(offline_error)?;
        Ok(match continuity {
            Continuity::Differs => LogEnding::Differs,
            Continuity::EndsEarly if log.local_start_offset() < log.log_end_offset() => {
                LogEnding::Early(batch_at(log, log.log_end_offset() - 1))
            }
            Continuity::Continues | Continuity::EndsEarly => LogEnding::Continues,
        })
    }
}

impl State {
    fn describe_for_tier(
        &self,
        now_ms: i64,
        trusted_ms: i64,
    ) -> Option<Result<LeaderLog, StorageError>> {
        let (tiering, log) = self.tiering.as_ref().zip(self.log.as_ref())?;
        let (settings, high_watermark) = (&tiering.settings, self.replica.high_watermark());
        let start_offset = log.local_start_offset();
        let tiered_end = tiering.record.as_ref().map_or(start_offset, |it| it.end_offset);
        let stable_offset = match mutants::active(Mutant::UploadAboveLso) {
            true => high_watermark,
            false => log.last_stable_offset(high_watermark),
        };
        let describe = || {
            let released_offset =
                log.offset_beyond(local_limits(settings), now_ms, log.last_batch_segment())?;
            let lag = Limits { ms: settings.copy_lag_ms, bytes: settings.copy_lag_bytes };
            let old_enough = match lag.ms == 0 || lag.bytes == 0 || lag == Limits::NONE {
                true => stable_offset,
                false => log.offset_beyond(lag, now_ms, high_watermark)?.max(released_offset),
            };
            let upload_limit = stable_offset.min(old_enough);
            let untiered_bytes = log.bytes_from(tiered_end)?;
            Ok(LeaderLog {
                start_offset,
                upload_limit,
                pending_bytes: untiered_bytes.saturating_sub(log.bytes_from(upload_limit)?),
                untiered_bytes,
                released_offset,
                expired_offset: log.offset_beyond(
                    log.config().retention(),
                    trusted_ms,
                    high_watermark,
                )?,
                unclean_epoch: self.guard.unclean_epoch().unwrap_or(-1),
            })
        };
        Some(describe())
    }
}
