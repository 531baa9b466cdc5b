//! How a replica's log relates to the partition's tier.
//!
//! The log starts at the *local start*, which never passes the tiered end. Clients see the tier's
//! start as the log start offset, while replication knows only the local start. The leader orders the
//! deletion below the tier's start, and its followers adopt that like a DeleteRecords request.

use std::sync::Arc;

use config::TieringSettings;
use metadata::recovery::EPOCHS_SKIPPED;
use metadata::{ClusterImage, LastBatch, Tier, TierState};
use mutants::{Mutant, RecoveryPath};
use partition_log::{Limits, Log, RemovalReason, RetentionResult, StorageError};
use tier_state::{Continuity, LocalLog};

use super::Partition;
use super::fork::batch_at;
use super::state::{State, handle_log_error, offline_error, perform_effect};
use crate::replica::duties::Duty;
use crate::replica::{Disks, ReplicaError};

/// What a replica knows if its partition has a tier, is to get one, or may have had one.
pub(super) struct Tiering {
    /// The tier that the log continues.
    pub(super) record: Option<Arc<Tier>>,
    pub(super) settings: TieringSettings,
    /// Whether this leader has failed to set aside a log that does not continue the tier.
    is_displaced: bool,
}

impl State {
    pub(super) fn tier(&self) -> Option<&Arc<Tier>> {
        self.tiering.as_ref()?.record.as_ref()
    }

    /// The first offset that a client can read.
    pub(super) fn log_start_offset(&self) -> i64 {
        let local = self.log.as_ref().map_or(0, Log::local_start_offset);
        match self.tier() {
            Some(tier) if tier.is_empty() => tier.start_offset.max(local),
            Some(tier) => tier.start_offset,
            None => local,
        }
    }

    /// The tier, unless its record may be outdated.
    pub(super) fn verified_tier(&self) -> Option<&Arc<Tier>> {
        self.tier().filter(|it| it.is_verified_in(self.replica.leader_epoch()))
    }

    /// Whether the bucket may have records of this partition that the metadata does not know of.
    pub(super) fn has_unverified_tier(&self) -> bool {
        match self.tier() {
            Some(_) => self.verified_tier().is_none(),
            None => self.log.as_ref().is_some_and(|it| it.tier_id().is_some()),
        }
    }

    /// Rejects client requests until the tier is verified and the local log continues it. Otherwise
    /// a producer could write at an offset that the tier already has. No timeout lifts the
    /// rejection.
    #[inline]
    pub(super) fn check_tier_allows_clients(&self, disks: &Disks) -> Result<(), ReplicaError> {
        let Some(tiering) = &self.tiering else { return Ok(()) };
        let is_withheld = tiering.record.is_some()
            && disks.tier_store().is_some_and(|it| it.lease.withholds_tiers());
        match is_withheld || tiering.is_displaced || self.has_unverified_tier() {
            true => Err(ReplicaError::UnverifiedTier),
            false => Ok(()),
        }
    }

    /// Whether every committed record of this log is in the tier, in a bucket that this broker has
    /// found. After an unclean election, the log may have had others.
    pub(super) fn is_covered_by(&self, tier: &Tier, disks: &Disks) -> bool {
        self.log_end_offset() <= tier.end_offset
            && !self.missed_unclean_election()
            && disks.tier_store().is_some_and(|it| it.lease.was_confirmed())
    }

    /// Takes the place of ordinary retention if the log has a tier, or may have one.
    pub(super) fn enforce_local_retention(
        &mut self,
        disks: &Disks,
        now_ms: i64,
    ) -> Option<Result<RetentionResult, StorageError>> {
        let settings = self.tiering.as_ref()?.settings;
        if self.tier().is_none() && !self.has_unverified_tier() {
            return None;
        }
        let (high_watermark, unclean_epoch) =
            (self.replica.high_watermark(), self.guard.unclean_epoch());
        let is_reconciled =
            Some(self.replica.leader_epoch()) >= unclean_epoch && self.replica.matches_leader();
        // Otherwise a directory that only one machine has could become the only copy.
        let has_bucket = disks.has_bucket_lease();
        let may_delete =
            has_bucket && self.halt.is_none() && (is_reconciled || !self.missed_unclean_election());
        let tier = self.verified_tier().filter(|_| may_delete).map(|it| (it.id, it.end_offset));
        let log = self.log.as_mut()?;
        let tiered_end = match tier.filter(|(id, _)| log.tier_id() == Some(*id)) {
            Some(_) if mutants::active(Mutant::DeleteLocalBeforeCommit) => high_watermark,
            tier => tier.map_or(0, |(_, end_offset)| end_offset),
        };
        Some(log.delete_tiered_segments(
            local_limits(&settings),
            tiered_end,
            now_ms,
            high_watermark,
        ))
    }

    /// Whether the log's directory has yet to name the tier.
    fn lacks_tier_id(&self) -> bool {
        self.tier().zip(self.log.as_ref()).is_some_and(|(tier, log)| match log.tier_id() {
            Some(id) => id != tier.id && tier.state == TierState::Active,
            None => true,
        })
    }

    /// Compares the log with a tier that ends at `end_offset`. With `reads_batch`, it may block.
    pub(super) fn continuity(
        &mut self,
        (end_offset, last_batch): (i64, Option<LastBatch>),
        reads_batch: bool,
    ) -> Result<Continuity, ReplicaError> {
        let log = self.log.as_mut().ok_or_else(offline_error)?;
        if last_batch.is_some() {
            log.verify_leader_epochs().map_err(|error| ReplicaError::Storage(error.to_string()))?;
        }
        let local = LocalLog {
            start_offset: log.local_start_offset(),
            end_offset: log.log_end_offset(),
            epoch: log.epoch_of(end_offset - 1),
            batch: reads_batch.then(|| batch_at(log, end_offset - 1)).flatten(),
        };
        Ok(tier_state::continuity(end_offset, last_batch, &local))
    }
}

pub(super) fn local_limits(settings: &TieringSettings) -> Limits {
    Limits { ms: settings.local_retention_ms, bytes: settings.local_retention_bytes }
}

impl Partition {
    /// Applies the partition's tier and the topic's settings. Call it before the leader epochs of the
    /// same update.
    pub fn apply_tier(&self, image: &ClusterImage, mut settings: TieringSettings) {
        let record = image.tier_of(self.topic_id, self.id.partition).cloned();
        let mut state = self.lock_keeping_idle();
        settings.uploads &= self.disks.tier_store().is_some();
        // Only a record that says so ends a tier. One that is missing may have been lost.
        let has_ended = |id| {
            image.tiers.get(&id).is_some_and(|it| record.as_ref().is_none_or(|own| own.id != it.id))
        };
        let was_deleted = state.tier().is_some_and(|it| has_ended(it.id));
        if state.log.as_ref().and_then(Log::tier_id).is_some_and(has_ended) {
            self.forget_tier_id(&mut state);
        }
        let is_named = state.log.as_ref().is_some_and(|it| it.tier_id().is_some());
        if record.is_none() && !settings.uploads && !is_named && state.tiering.is_none() {
            return;
        }
        if let Some(epoch) = image.partitions.get(&self.id).and_then(|it| it.unclean_epoch()) {
            state.guard.note_unclean_election(epoch);
        }
        let is_displaced = state.tiering.as_ref().is_some_and(|it| it.is_displaced) && !was_deleted;
        state.tiering = (record.is_some() || settings.uploads || is_named)
            .then(|| Box::new(Tiering { record, settings, is_displaced }));
        if state.replica.leader_in_epoch(-1).is_ok() {
            // Without its tier, the partition starts where this log does, on every replica.
            let start = state.verified_tier().map(|it| it.start_offset);
            let start = start.or(was_deleted.then(|| state.log_start_offset()));
            let start = start.unwrap_or(0).min(state.replica.high_watermark());
            if let Err(error) = state.delete_below(&self.disks, start, RemovalReason::TierStart) {
                tracing::warn!("{}: cannot follow the start of the tier: {error}", self.id);
            }
        }
        self.update_tier_duties(&state);
    }

    pub(super) fn update_tier_duties(&self, state: &State) {
        let is_leader = state.replica.leader_in_epoch(-1).is_ok();
        let is_displaced = state.tiering.as_ref().is_some_and(|it| it.is_displaced);
        let is_unsettled =
            state.lacks_tier_id() || is_leader && (is_displaced || state.has_unverified_tier());
        self.set_duty(Duty::MaintainTier, state.tiering.is_some());
        self.set_duty(Duty::SettleTier, is_unsettled);
        if is_unsettled {
            self.disks.tier_unsettled().notify_one();
        }
    }

    /// Makes the log's directory name its tier. Blocks.
    pub(crate) fn store_tier_id(&self) {
        let mut state = self.lock_keeping_idle();
        let id = state.tier().filter(|_| state.lacks_tier_id()).map(|it| it.id);
        if let Some((id, log)) = id.zip(state.log.as_mut()) {
            match log.set_tier_id(Some(id)) {
                Ok(()) => self.update_tier_duties(&state),
                Err(error) => self.disks.handle_write_error(&error),
            }
        }
    }

    fn forget_tier_id(&self, state: &mut State) {
        if let Some(Err(error)) = state.log.as_mut().map(|it| it.set_tier_id(None)) {
            self.disks.handle_write_error(&error);
        }
    }

    /// Prepares a follower for records from its leader. `producers` is the leader's producer snapshot
    /// for an empty log.
    #[cold]
    pub(super) fn prepare_for_fetched(
        &self,
        state: &mut State,
        producers: &[u8],
    ) -> Result<(), ReplicaError> {
        // The partition continues without the tier that this replica has missed the end of.
        if state.tier().is_none() && state.has_unverified_tier() {
            self.forget_tier_id(state);
        }
        let log = state.log.as_mut().ok_or_else(offline_error)?;
        if producers.is_empty() || mutants::active(Mutant::JoinWithoutSnapshot) {
            return Ok(());
        }
        let started = self.disks.run_offloading_if_slow(|| log.start_with_producers(producers));
        started.map_err(|error| handle_log_error(&self.disks, error.into()))
    }

    /// Makes the log of the leader of `leader_epoch` continue the tier. Returns whether it was
    /// restarted for that.
    pub(super) fn continue_tier(&self, state: &mut State, leader_epoch: i32) -> bool {
        let Some(tier) = state.tier().filter(|it| it.is_verified_in(leader_epoch)).cloned() else {
            return false;
        };
        let restarted = self.restart_unless_continuing(state, &tier, leader_epoch);
        if let Err(error) = &restarted {
            tracing::error!(
                "{}: cannot continue the tier, so it serves no client: {error}",
                self.id
            );
        } else if let Err(error) =
            state.repeat_deletion(tier.start_offset, RemovalReason::TierStart)
        {
            handle_log_error(&self.disks, error);
        }
        state.tiering.iter_mut().for_each(|it| it.is_displaced = restarted.is_err());
        restarted.unwrap_or(false)
    }

    fn restart_unless_continuing(
        &self,
        state: &mut State,
        tier: &Tier,
        leader_epoch: i32,
    ) -> Result<bool, ReplicaError> {
        let (end_offset, last_batch) = (tier.end_offset, tier.last_batch());
        // Before a verification or a recovery, two leaders may have had the same epoch.
        let may_be_forked =
            last_batch.is_some_and(|it| it.leader_epoch <= leader_epoch - EPOCHS_SKIPPED);
        let reason = match state.continuity((end_offset, last_batch), may_be_forked)? {
            _ if mutants::active(Mutant::LeadBehindTier) => return Ok(false),
            Continuity::Continues => return Ok(false),
            Continuity::EndsEarly if state.is_covered_by(tier, &self.disks) => {
                RemovalReason::Tiered
            }
            Continuity::EndsEarly | Continuity::Differs => RemovalReason::DisplacedByTier,
        };
        tracing::warn!(
            "{}: the log does not continue the tier; restarting it at {end_offset}",
            self.id
        );
        mutants::mark_reached(RecoveryPath::RestartedAtTieredEnd);
        // A leader that is elected again must not acknowledge the records that wait in this log.
        state.replica.stop(perform_effect);
        if reason == RemovalReason::DisplacedByTier {
            let log = state.log.as_mut().ok_or_else(offline_error)?;
            log.flush().map_err(|error| handle_log_error(&self.disks, error.into()))?;
        }
        self.reset_log(state, end_offset, reason).map(|()| true)
    }

    /// Whether this log could lead without being set aside. Blocks.
    pub(crate) fn continues_tier(&self) -> bool {
        let mut state = self.lock_keeping_idle();
        let Some(tier) = state.tier().map(|it| (it.end_offset, it.last_batch())) else {
            return true;
        };
        state.continuity(tier, true).is_ok_and(|it| it == Continuity::Continues)
    }

    /// Whether this replica has a tier, and its starting broker has yet to hear from the bucket. A
    /// follower that emptied its log now would keep the tiered records as a stray.
    pub(crate) fn awaits_bucket(&self) -> bool {
        self.disks.tier_store().is_some_and(|it| it.lease.is_pending()) && self.tier().is_some()
    }

    /// Whether this replica leads, and serves no client because of its tier.
    pub(crate) fn is_withheld_for_tier(&self) -> bool {
        let served = self.lock_keeping_idle().check_serves_as_leader(-1, &self.disks);
        matches!(served, Err(ReplicaError::UnverifiedTier))
    }

    pub(crate) fn tier(&self) -> Option<Arc<Tier>> {
        self.lock_keeping_idle().tier().cloned()
    }
}
