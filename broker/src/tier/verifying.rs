//! A leader's job on a tier whose record may be outdated, as after a recovery, a restore or a claim.
//!
//! It commits the bucket's newest manifest in a leader epoch far above that manifest's. A Java consumer
//! hangs on a committed epoch above its leader's, and the jump makes the followers compare their last
//! batches, as after a metadata recovery. The leader checks its log when that epoch begins.

use metadata::control::TierCommand;
use metadata::recovery::EPOCHS_SKIPPED;
use metadata::{LastBatch, Tier};
use mutants::RecoveryPath;
use records::BatchHeader;
use tier_state::Manifest;
use tier_store::TierStore;

use super::jobs::Job;
use super::leader::Leader;
use super::services::TaskError;
use crate::blocking;
use crate::clock::now_ms;
use crate::replica::LogEnding;

/// What a verification would commit.
pub(super) struct Verification {
    pub(super) manifest: Manifest,
    /// Where the bucket's records end. The rest of `manifest` is a gap.
    pub(super) stored_end_offset: i64,
    /// Whether the leader's log may have records that the tier lacks, at offsets that the tier has.
    pub(super) displaces_log: bool,
}

pub(super) async fn run(leader: &Leader<'_>, job: &Job) -> Result<(), TaskError> {
    let (Some(id), identity) = (leader.led.unverified, leader.identity()) else { return Ok(()) };
    let Some(tier) = &leader.led.record else {
        return leader.submit(job, TierCommand::Doubt { leader: identity, tier: id }).await;
    };
    let store = leader.services.owned_store()?;
    let (manifest, displaces_log) = match plan(leader, store, tier).await? {
        None if tier.manifest.is_some() || store.has_keys(id).await? => {
            return Err(TaskError::NoManifest);
        }
        // Only the log has named the tier, which was deleted while this broker was down.
        None => (None, false),
        Some(Verification { mut manifest, stored_end_offset, displaces_log }) => {
            if stored_end_offset < manifest.end_offset {
                let (id, end_offset) = (&leader.partition.id, manifest.end_offset);
                tracing::error!(
                    "{id}: neither the bucket nor the leader has offsets [{stored_end_offset}, {end_offset})"
                );
            }
            let epoch =
                manifest.id.leader_epoch.max(identity.leader_epoch).saturating_add(EPOCHS_SKIPPED);
            (Some(leader.write_manifest(job, &mut manifest, epoch).await?), displaces_log)
        }
    };
    leader
        .submit(job, TierCommand::Verify { leader: identity, tier: id, manifest, displaces_log })
        .await?;
    mutants::mark_reached(RecoveryPath::TierVerified);
    if let Some(it) = manifest {
        let (id, start_offset, end_offset) = (&leader.partition.id, it.start_offset, it.end_offset);
        tracing::info!("{id}: the tier has offsets [{start_offset}, {end_offset})");
    }
    Ok(())
}

/// Only reads the bucket. `None` if it has no manifest of the tier.
pub(super) async fn plan(
    leader: &Leader<'_>,
    store: &TierStore,
    tier: &Tier,
) -> Result<Option<Verification>, TaskError> {
    let Some(mut manifest) = store.newest_manifest(tier).await? else { return Ok(None) };
    manifest.delete_below(tier.start_offset);
    let stored_end_offset = manifest.end_offset;
    if stored_end_offset < tier.end_offset {
        // The bucket was restored to an earlier state. What the log still has is uploaded again.
        let is_same_history = leader.led.log_end_offset >= tier.end_offset
            && matches!(
                compare(leader, tier.end_offset, tier.last_batch()).await?,
                LogEnding::Continues
            );
        let lost_until = if is_same_history { leader.led.log.start_offset } else { i64::MAX };
        manifest.push_gap(lost_until.min(tier.end_offset), now_ms());
    }
    let displaces_log = match compare(leader, manifest.end_offset, manifest.last_batch).await? {
        LogEnding::Continues => false,
        LogEnding::Differs | LogEnding::Early(None) => true,
        LogEnding::Early(Some(last)) => !has_batch(store, &manifest, &last).await?,
    };
    Ok(Some(Verification { manifest, stored_end_offset, displaces_log }))
}

async fn compare(
    leader: &Leader<'_>,
    end_offset: i64,
    last_batch: Option<LastBatch>,
) -> Result<LogEnding, TaskError> {
    let partition = leader.partition.clone();
    let ending = blocking::run(move || partition.compare_with_manifest(end_offset, last_batch));
    Ok(ending.await.map_err(|_| TaskError::Superseded)??)
}

async fn has_batch(
    store: &TierStore,
    manifest: &Manifest,
    batch: &BatchHeader,
) -> Result<bool, TaskError> {
    match store.batch_at(manifest, batch.last_offset()).await {
        Err(error) if error.is_loss() => Ok(false),
        tiered => Ok(tiered? == *batch),
    }
}
