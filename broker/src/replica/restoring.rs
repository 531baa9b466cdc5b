//! Operator commands that list, delete, adopt and restore strays, and that resume halted followers
//! (stopped to avoid truncating committed records). All functions here block.

use std::sync::Arc;

use kafka::PartitionId;
use metadata::{ClusterImage, Tier, Uuid};
use partition_log::stray;
use records::BatchHeader;
use strays::{BrokerStorageReport, Stray, StrayId};
use tier_state::{Continuity, LocalLog};

use super::halted::HaltError;
use super::{ReplicaError, ReplicaManager};
use crate::logs::{RestoreRequest, StrayEntry, StrayError};

#[derive(Debug, thiserror::Error)]
pub enum StrayCommandError {
    #[error("the broker is not a replica of the partition; reassign it, or restore with --as")]
    NotAssigned,
    #[error("the broker was elected, but failed to restore the stray; see its log")]
    NotRestored,
    #[error(
        "these records do not continue the partition's tier, which ends at offset {0}; restore them \
         with --as"
    )]
    BehindTier(i64),
    #[error(transparent)]
    Stray(#[from] StrayError),
    #[error(transparent)]
    Halt(#[from] HaltError),
    #[error(transparent)]
    Replica(#[from] ReplicaError),
}

pub struct StrayCommands<'a>(pub &'a ReplicaManager);

impl StrayCommands<'_> {
    pub fn report(&self, image: &ClusterImage) -> BrokerStorageReport {
        let (halted, mut offline) = (self.0.halted(), self.0.offline());
        for it in &mut offline {
            let (partition, me) =
                (image.partition(&it.topic.as_str().into(), it.partition), self.0.options().me);
            it.is_adding =
                partition.is_some_and(|it| it.adding_replicas.contains(&me) && it.leader.is_some());
        }
        let (strays, retired) = self.0.logs().strays().strays_and_retired(image);
        let directories = self.0.logs().directories();
        let full = directories.health().full_directories().into_iter();
        let full_directories = full.map(|at| directories[at].path.display().to_string()).collect();
        let replicas = self.0.all_open();
        let corrupt = replicas.iter().filter(|it| it.has_failed_repair());
        let mut corrupt: Vec<String> = corrupt.map(|it| it.id.to_string()).collect();
        corrupt.sort();
        let (broker_id, stray_count) = (Some(self.0.options().me), strays.len());
        BrokerStorageReport {
            broker_id,
            stray_count,
            strays,
            retired_bytes: retired.iter().map(|it| it.size_bytes).fold(0, u64::saturating_add),
            retired,
            halted,
            offline,
            full_directories,
            corrupt,
            ..BrokerStorageReport::default()
        }
    }

    pub fn delete(&self, id: &StrayId) -> Result<(), StrayCommandError> {
        Ok(self.0.logs().strays().delete_for_operator(id)?)
    }

    /// Gives a stray this topic name and id, so that it is served once that topic's partition is
    /// assigned to this broker.
    pub fn assign_to_topic(
        &self,
        id: &StrayId,
        topic: String,
        topic_id: Uuid,
    ) -> Result<(), StrayCommandError> {
        Ok(self.0.logs().strays().assign_to_topic(id, topic, topic_id)?)
    }

    /// Resumes a halted follower. The records that its leader lacks are first copied to a stray.
    pub fn resume_halted_follower(&self, key: PartitionId) -> Result<(), StrayCommandError> {
        let partition = self.0.get(key).ok_or(HaltError::NotHalted)?;
        Ok(self.0.halted_followers().save_suffix_and_resume(self.0.logs(), &partition)?)
    }

    /// Validates and registers a request to make `stray` the partition's log at the next unclean
    /// election. If `stray` is `None`, the election uses the log of the halted local follower.
    pub fn stage_restore(
        &self,
        image: &ClusterImage,
        key: PartitionId,
        stray: Option<StrayId>,
    ) -> Result<Arc<RestoreRequest>, StrayCommandError> {
        let tier = image.tier_of(key.0, key.1);
        if matches!(self.0.find(key.0, key.1), Err(ReplicaError::NotLeader)) {
            return Err(StrayCommandError::NotAssigned);
        }
        let (logs, partition) = (self.0.logs(), self.0.get(key));
        let last_epoch = match &stray {
            None => {
                let halted = partition.as_ref().and_then(|it| it.describe_halt());
                let halted = halted.ok_or(HaltError::NotHalted)?;
                if let Some(tier) =
                    tier.filter(|_| partition.as_ref().is_some_and(|it| !it.continues_tier()))
                {
                    return Err(StrayCommandError::BehindTier(tier.end_offset));
                }
                halted.last_epoch
            }
            Some(id) if (id.topic_id, id.partition) != (Some(key.0), key.1) => {
                return Err(StrayError::NotFound.into());
            }
            Some(id) => {
                let entry = logs.strays().get(id)?;
                if entry.is_suffix() {
                    let checked = partition.as_ref().and_then(|it| {
                        it.read_log(|log, _| {
                            logs.restore_requests().check_suffix_restorable(log, &entry)
                        })
                    });
                    checked.ok_or(StrayError::NoContinuation(entry.stray.start_offset))??;
                }
                if let Some(tier) = tier.filter(|it| !continues(&entry, it)) {
                    return Err(StrayCommandError::BehindTier(tier.end_offset));
                }
                entry.stray.last_epoch
            }
        };
        let log_epoch = last_epoch.unwrap_or(-1).max(partition.map_or(-1, |it| it.leader_epoch()));
        Ok(logs.restore_requests().stage(RestoreRequest { key, stray, log_epoch }))
    }

    /// Checks that the log that an operator asked to restore is now being served. Call it after
    /// this broker has applied the unclean election.
    pub fn check_restored(&self, replacement: &RestoreRequest) -> Result<(), StrayCommandError> {
        if replacement.stray.as_ref().is_some_and(|id| self.0.logs().strays().get(id).is_ok()) {
            return Err(StrayCommandError::NotRestored);
        }
        Ok(self.0.find(replacement.key.0, replacement.key.1).map(drop)?)
    }
}

/// Whether a leader whose log ends with these records would pass its check against the tier.
fn continues(entry: &StrayEntry, tier: &Tier) -> bool {
    let header = stray::last_header(entry.path(), tier.end_offset, i32::MAX).ok().flatten();
    let batch = header.and_then(|it| BatchHeader::parse(&it).ok());
    let Stray { start_offset, end_offset, .. } = entry.stray;
    let log = LocalLog {
        start_offset,
        end_offset,
        epoch: batch.map(|it| it.partition_leader_epoch),
        batch,
    };
    tier_state::continuity(tier.end_offset, tier.last_batch(), &log) == Continuity::Continues
}
