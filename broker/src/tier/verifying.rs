//! A leader's job on a tier whose record may be outdated, as after a recovery, a restore or a claim.
//!
//! It commits the bucket's newest manifest in a leader epoch far above that manifest's. A Java consumer
//! hangs on a committed epoch above its leader's, and the jump makes the followers compare their last
//! batches, as after a metadata recovery. The leader checks its log when that epoch begins.

use metadata::Tier;
use metadata::control::TierCommand;
use metadata::recovery::EPOCHS_SKIPPED;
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
        Some(Verification { mut manifest, displaces_log }) => {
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
        tracing::info!("{id}: the bucket has offsets [{start_offset}, {end_offset})");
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
    // A bucket that was restored to an earlier state lacks the rest.
    manifest.push_gap(tier.end_offset, now_ms());
    let (partition, end) = (leader.partition.clone(), (manifest.end_offset, manifest.last_batch));
    let ending = blocking::run(move || partition.compare_with_manifest(end.0, end.1)).await;
    let displaces_log = match ending.map_err(|_| TaskError::Superseded)?? {
        LogEnding::Continues => false,
        LogEnding::Differs | LogEnding::Early(None) => true,
        LogEnding::Early(Some(last)) => !has_batch(store, &manifest, &last).await?,
    };
    Ok(Some(Verification { manifest, displaces_log }))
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
