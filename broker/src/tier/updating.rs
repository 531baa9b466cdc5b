//! A leader's job on a verified tier: it applies retention, uploads, commits one manifest, and deletes
//! the keys that the manifest has made unnecessary.

use metadata::control::TierCommand;
use metadata::{Tier, Uuid};
use mutants::{Mutant, RecoveryPath};
use tier_state::{Abort, Action, Expiry, Manifest, ObjectBuilder, Upload};
use tier_store::{TierError, TierStore};
use tokio::time::Instant;

use super::jobs::{Job, Progress};
use super::leader::{Backoff, Leader};
use super::services::TaskError;
use crate::blocking;
use crate::clock::{monotonic_ms, now_ms};
use crate::log_read::end_offset;
use crate::replica::{PartitionFetch, Reader, ReplicaError};

const READ_BYTES: usize = 1 << 20;

/// Does what is due. Returns whether it has stopped uploading only to commit in time.
pub(super) async fn run(leader: &Leader<'_>, job: &Job) -> Result<bool, TaskError> {
    let store = leader.services.owned_store()?;
    let outcome = match (leader.next_action(), &leader.led.record) {
        (Action::Create, _) => {
            let mut manifest =
                Manifest::empty(Uuid::new_v4(), leader.led.log.start_offset, now_ms());
            commit(leader, job, &mut manifest, false).await.map(|()| false)
        }
        (Action::Update(upload), Some(tier)) => {
            Update { leader, store, tier }.run(job, upload).await
        }
        _ => Ok(false),
    };
    let swept = sweep(leader, job, store).await;
    outcome.and_then(|has_more| swept.map(|()| has_more))
}

/// Whether the bucket may have keys that the committed manifest of `tier` does not need.
pub(super) fn needs_sweep(tier: &Tier, progress: &Progress) -> bool {
    tier.manifest.map(|it| (tier.id, it)) != progress.swept
}

async fn sweep(leader: &Leader<'_>, job: &Job, store: &TierStore) -> Result<(), TaskError> {
    let tier = leader.partition.tier().filter(|it| it.is_verified_in(leader.led.leader_epoch));
    let tier = tier.filter(|tier| job.update(|it| needs_sweep(tier, it)));
    let Some((id, committed)) = tier.and_then(|it| Some((it.id, it.manifest?))) else {
        return Ok(());
    };
    let swept = job.update(|it| it.swept).filter(|(swept, _)| *swept == id);
    store.delete_older_manifests(id, &committed).await?;
    if committed.start_offset > swept.map_or(0, |(_, it)| it.start_offset) {
        store.delete_below(id, committed.start_offset).await?;
    }
    job.update(|it| it.swept = Some((id, committed)));
    Ok(())
}

/// Commits `manifest`. With `has_new_objects` it keeps trying, so that they are not abandoned.
async fn commit(
    leader: &Leader<'_>,
    job: &Job,
    manifest: &mut Manifest,
    has_new_objects: bool,
) -> Result<(), TaskError> {
    let mut backoff = Backoff::default();
    let summary = loop {
        match leader.write_manifest(job, manifest, leader.led.leader_epoch).await {
            Err(error @ TaskError::Tier(_)) if has_new_objects => backoff.wait(job, &error).await,
            written => break written?,
        }
    };
    let previous = leader.led.record.as_ref().and_then(|it| it.manifest).map(|it| it.id);
    let (identity, tier) = (leader.identity(), manifest.tier);
    leader
        .submit(job, TierCommand::Commit { leader: identity, tier, previous, manifest: summary })
        .await
}

/// Deletes from `manifest` what has expired by the retention of `leader`.
pub(super) async fn apply_retention(
    leader: &Leader<'_>,
    store: &TierStore,
    manifest: &mut Manifest,
) -> Result<(), TierError> {
    let (log, size_bytes) = (&leader.led.log, store.summarize(manifest).await?.size_bytes);
    let expiry = Expiry::new(&leader.policy(), size_bytes, log, leader.trusted_ms);
    manifest.delete_below(store.expired_offset(manifest, expiry).await?);
    if manifest.spans.is_empty() {
        manifest.delete_below(log.expired_offset.max(log.start_offset));
    }
    Ok(())
}

struct Update<'a> {
    leader: &'a Leader<'a>,
    store: &'a TierStore,
    tier: &'a Tier,
}

impl Update<'_> {
    async fn run(&self, job: &Job, upload: Option<Upload>) -> Result<bool, TaskError> {
        let Self { leader, store, tier } = *self;
        let committed = match store.manifest(tier).await {
            Err(error) if error.is_not_found() => {
                return Err(self.doubt_if_outdated(job, error).await);
            }
            committed => committed?,
        };
        let mut manifest = Manifest::clone(&committed);
        manifest.delete_below(tier.start_offset);
        let mut proposed = manifest.clone();
        apply_retention(leader, store, &mut proposed).await?;
        if proposed != manifest {
            apply_retention(&leader.with_agreed_retention().await?, store, &mut manifest).await?;
        }
        self.skip_lost_offsets(&mut manifest, leader.led.log.start_offset);
        let end_offset = manifest.end_offset;
        let uploaded = match upload {
            Some(upload) => self.upload(&mut manifest, upload).await,
            None => Ok(false),
        };
        if manifest != *committed || committed.id.leader_epoch < leader.led.log.unclean_epoch {
            let has_new_objects = manifest.end_offset > end_offset;
            commit(leader, job, &mut manifest, has_new_objects).await?;
        }
        uploaded
    }

    /// A commit deletes the manifest before it. So if a later one has replaced the recorded one, the
    /// cluster was rolled back by less than the time between two tokens.
    async fn doubt_if_outdated(&self, job: &Job, missing: TierError) -> TaskError {
        let recorded = self.tier.manifest.map(|it| it.id);
        if let Ok(Some(newest)) = self.store.newest_manifest(self.tier).await
            && Some(newest.id) > recorded
        {
            let command = TierCommand::Doubt { leader: self.leader.identity(), tier: self.tier.id };
            self.leader.submit(job, command).await.ok();
        }
        missing.into()
    }

    fn skip_lost_offsets(&self, manifest: &mut Manifest, end_offset: i64) {
        if manifest.end_offset < end_offset {
            let (id, start_offset) = (&self.leader.partition.id, manifest.end_offset);
            tracing::error!(
                "{id}: no replica can supply offsets [{start_offset}, {end_offset}) for the tier"
            );
            mutants::mark_reached(RecoveryPath::GapInTier);
            manifest.push_gap(end_offset, now_ms());
        }
    }

    /// Adds objects to `manifest`, for at most a task interval. Returns whether more are due.
    async fn upload(&self, manifest: &mut Manifest, upload: Upload) -> Result<bool, TaskError> {
        let Self { leader, store, tier } = *self;
        let deadline = Instant::now() + leader.services.task_interval;
        let (limit, mut bytes_left) =
            (leader.led.log.upload_limit, leader.led.log.pending_bytes as usize);
        while manifest.end_offset < limit
            && (upload == Upload::All || bytes_left >= store.object_bytes)
        {
            if let Some(end_offset) = leader.partition.lost_range_end(manifest.end_offset) {
                self.skip_lost_offsets(manifest, end_offset.min(limit));
                continue;
            }
            let _memory = store.reserve_upload(bytes_left).await;
            leader.check_current()?;
            let mut object =
                ObjectBuilder::new(tier.id, manifest.end_offset, store.object_bytes, bytes_left);
            let read = self.fill(&mut object, limit).await;
            // What precedes a corrupt batch is uploaded, so that the next attempt starts at that batch.
            let Some((span, last_batch)) = store.write_object(tier.id, object, now_ms()).await?
            else {
                return read.map(|()| false);
            };
            manifest.push_object(span, last_batch);
            bytes_left = bytes_left.saturating_sub(span.size_bytes as usize);
            read?;
            if Instant::now() >= deadline {
                return Ok(manifest.end_offset < limit);
            }
        }
        Ok(false)
    }

    /// Reads the log as a `read_committed` consumer does, which waits for repairs and verified aborts.
    async fn fill(&self, object: &mut ObjectBuilder, limit: i64) -> Result<(), TaskError> {
        let partition = self.leader.partition;
        while !object.is_full() && object.end_offset() < limit {
            let offset = object.end_offset();
            let fetch = PartitionFetch {
                offset,
                max_bytes: READ_BYTES.min(self.store.object_bytes),
                current_leader_epoch: self.leader.led.leader_epoch,
                last_fetched_epoch: -1,
                log_start: Default::default(),
                reader: Reader::Client {
                    read_committed: !mutants::active(Mutant::UploadAboveLso),
                    accepts_follower: false,
                },
                at_least_one_batch: true,
            };
            let fetched = partition.fetch(&fetch, None, monotonic_ms())?;
            let Some(planned) = fetched.data else { break };
            let read = blocking::run(move || {
                let chunks = planned.execute()?;
                let end_offset = chunks.last().and_then(end_offset).unwrap_or(offset);
                Ok((fetched.aborts.execute(offset..end_offset)?, chunks))
            });
            let read = read.await.map_err(|error| ReplicaError::Storage(error.to_string()))?;
            let (aborts, chunks) =
                read.map_err(|error| partition.handle_read_error(offset, &error))?;
            chunks.iter().for_each(|chunk| object.push(chunk, limit));
            object.add_aborts(aborts.iter().map(|it| Abort {
                producer_id: it.producer_id,
                first_offset: it.first_offset,
                last_offset: it.last_offset,
            }));
            if object.end_offset() == offset {
                break;
            }
        }
        Ok(())
    }
}
