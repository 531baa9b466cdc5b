//! Commits the tiers of partitions, and the tokens of the bucket.
//!
//! A leader's command names its leader epoch and the manifest that it has built on, so a delayed one
//! changes nothing. No command lowers the start of a tier. Only a verification lowers its end, when the
//! bucket lacks records that the leader can upload again.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::state::CommandContext;
use super::tier_settings::{is_enabled, with_tiering};
use super::{CommandResult, CreateTopic, PartitionLeader, partition, replica_states, topic};
use crate::{
    BucketTokens, ClusterImage, ConfigResource, ControlError, ManifestId, ManifestSummary,
    Partition, Record, Tier, TierState,
};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TierCommand {
    /// Replaces the manifest `previous`. Without one, it creates the tier.
    Commit {
        leader: PartitionLeader,
        tier: Uuid,
        previous: Option<ManifestId>,
        manifest: ManifestSummary,
    },
    /// Reports that the record of the tier is outdated, or that only the leader's log names it.
    Doubt { leader: PartitionLeader, tier: Uuid },
    /// Ends the doubt, and starts the leader epoch of `manifest`. That election is unclean if the
    /// leader's log has records that the tier may lack. Without a manifest, the bucket has no key of
    /// the tier.
    Verify {
        leader: PartitionLeader,
        tier: Uuid,
        manifest: Option<ManifestSummary>,
        displaces_log: bool,
    },
    /// Reports that the bucket has no more keys of a deleted tier.
    Purged(Uuid),
    /// Replaces the bucket's token `seen`.
    Rotate { seen: Option<Uuid>, token: Uuid },
    /// Takes over a bucket that another cluster, or a later state of this one, has written to.
    Claim { token: Uuid },
    /// Creates a topic whose partitions continue these tiers.
    Attach { topic: CreateTopic, tiers: Vec<(i32, Uuid)> },
}

impl TierCommand {
    /// The leader that alone may send this command.
    pub fn leader(&self) -> Option<PartitionLeader> {
        match self {
            Self::Commit { leader, .. }
            | Self::Doubt { leader, .. }
            | Self::Verify { leader, .. } => Some(*leader),
            Self::Purged(_) | Self::Rotate { .. } | Self::Claim { .. } | Self::Attach { .. } => {
                None
            }
        }
    }
}

pub(super) fn decide(state: CommandContext<'_>, command: &TierCommand) -> CommandResult {
    let image = state.image;
    match command {
        TierCommand::Commit { leader, tier, previous, manifest } => {
            commit(state, leader, *tier, *previous, manifest)
        }
        TierCommand::Doubt { leader, tier } => {
            let (_, current) = find(state, leader, *tier)?;
            let doubted = current.map_or(unverified(leader, *tier), |it| it.in_doubt(image));
            Ok(Vec::from_iter((current != Some(&doubted)).then_some(Record::from(doubted))))
        }
        TierCommand::Verify { leader, tier, manifest, displaces_log } => {
            verify(state, leader, *tier, manifest.as_ref(), *displaces_log)
        }
        TierCommand::Purged(id) => {
            let deleted = image.tiers.get(id).filter(|it| it.state == TierState::Deleted);
            Ok(Vec::from_iter(deleted.map(|it| Record::TierRemoved(it.name()))))
        }
        TierCommand::Rotate { token, .. } | TierCommand::Claim { token }
            if image.bucket.as_ref().is_some_and(|it| it.contains(*token)) =>
        {
            Ok(Vec::new())
        }
        TierCommand::Rotate { seen, token } => match image.bucket.as_ref().map(|it| it.token) {
            current if current == *seen => {
                Ok(vec![Record::Bucket(BucketTokens { token: *token, previous: current })])
            }
            _ => Err(ControlError::InvalidRequest("the bucket's token has changed".into())),
        },
        TierCommand::Claim { token } => {
            let active = image.tiers.values().filter(|it| it.state == TierState::Active);
            let doubted = active.map(|it| Record::from(it.in_doubt(image)));
            let tokens = Record::Bucket(BucketTokens { token: *token, previous: None });
            Ok(doubted.chain([tokens]).collect())
        }
        TierCommand::Attach { topic, tiers } => attach(state, topic, tiers),
    }
}

/// The record that follows when the offsets of a partition below `offset` are deleted.
pub(super) fn after_deletion(
    image: &ClusterImage,
    (topic_id, partition): (Uuid, i32),
    offset: i64,
) -> Option<Record> {
    let tier = image.tier_of(topic_id, partition).filter(|it| it.start_offset < offset)?;
    Some(tier.without_offsets_below(offset).into())
}

/// The record that follows when the log of `leader` is truncated to `offset`. Fails if the truncation
/// would keep a part of the tier, or was planned without knowing of it.
pub(super) fn after_truncation(
    image: &ClusterImage,
    leader: &PartitionLeader,
    offset: Option<i64>,
) -> Result<Option<Record>, ControlError> {
    let Some(tier) = image.tier_of(leader.topic_id, leader.partition) else { return Ok(None) };
    match offset.filter(|_| tier.is_verified_in(leader.leader_epoch)) {
        Some(offset) if offset >= tier.end_offset => Ok(None),
        Some(0) => {
            let state = if tier.is_empty() { TierState::Deleted } else { TierState::Stray };
            Ok(Some(Tier { state, ..Tier::clone(tier) }.into()))
        }
        _ => Err(ControlError::InvalidRequest("the truncation would split the tier".into())),
    }
}

/// The records that delete the `tiers`.
pub(super) fn deletions<'a>(
    tiers: impl Iterator<Item = &'a Arc<Tier>>,
) -> impl Iterator<Item = Record> {
    let kept = tiers.filter(|it| it.state != TierState::Deleted);
    kept.map(|it| Tier { state: TierState::Deleted, ..Tier::clone(it) }.into())
}

/// The partition of `leader`, and the record of its tier `id`, unless there is none.
fn find<'a>(
    state: CommandContext<'a>,
    leader: &PartitionLeader,
    id: Uuid,
) -> Result<(&'a Arc<Partition>, Option<&'a Tier>), ControlError> {
    let key = (leader.topic_id, leader.partition);
    let partition = partition::find_for_leader(state, key, leader.broker, leader.leader_epoch)?;
    match (state.image.tier_of(key.0, key.1), state.image.tiers.contains_key(&id)) {
        (Some(tier), _) if tier.id == id => Ok((partition, Some(tier))),
        (None, false) => Ok((partition, None)),
        _ => Err(has_changed(partition)),
    }
}

fn has_changed(partition: &Partition) -> ControlError {
    ControlError::InvalidRequest(format!("the tier of {} has changed", partition.id))
}

fn unverified(leader: &PartitionLeader, id: Uuid) -> Tier {
    Tier::unverified((leader.topic_id, leader.partition), id)
}

/// `tier` with a new manifest. DeleteRecords may have passed that meanwhile.
fn with_manifest(tier: &Tier, manifest: &ManifestSummary, partition: &Partition) -> Record {
    let end_offset = tier.end_offset.max(manifest.end_offset);
    let tier = Tier { state: TierState::Active, end_offset, manifest: Some(*manifest), ..*tier };
    tier.without_offsets_below(manifest.start_offset.max(partition.states.log.deleted_below)).into()
}

fn commit(
    state: CommandContext<'_>,
    leader: &PartitionLeader,
    id: Uuid,
    previous: Option<ManifestId>,
    manifest: &ManifestSummary,
) -> CommandResult {
    let (partition, current) = find(state, leader, id)?;
    let committed = current.and_then(|it| it.manifest).map(|it| it.id);
    if committed == Some(manifest.id) {
        return Ok(Vec::new());
    }
    let configs = state.image.configs.get(&ConfigResource::Topic(partition.id.topic.clone()));
    let may_change = match current {
        Some(tier) => tier.is_verified_in(leader.leader_epoch),
        None => configs.is_some_and(|it| is_enabled(it)),
    };
    if !may_change || committed != previous {
        return Err(has_changed(partition));
    }
    Ok(vec![with_manifest(current.unwrap_or(&unverified(leader, id)), manifest, partition)])
}

fn verify(
    state: CommandContext<'_>,
    leader: &PartitionLeader,
    id: Uuid,
    manifest: Option<&ManifestSummary>,
    displaces_log: bool,
) -> CommandResult {
    let (before, current) = find(state, leader, id)?;
    let tier = current.filter(|it| !it.is_verified_in(leader.leader_epoch));
    let tier = tier.ok_or_else(|| has_changed(before))?;
    let Some(manifest) = manifest else {
        return match tier.manifest {
            None => Ok(vec![Tier { state: TierState::Deleted, ..*tier }.into()]),
            Some(_) => Err(has_changed(before)),
        };
    };
    let mut after = before.with_epochs_bumped_above(manifest.id.leader_epoch.saturating_sub(1));
    if displaces_log {
        after.recovering = true;
        replica_states::record_unclean_election(&mut after);
    }
    // The leader's log has the records that a bucket of an earlier state lacks, and must keep them.
    let tier = &Tier { end_offset: tier.start_offset, ..*tier };
    // Recovered metadata may predate the setting.
    let config = with_tiering(state.image, &before.id.topic);
    Ok(config.into_iter().chain([with_manifest(tier, manifest, before), after.into()]).collect())
}

fn attach(
    state: CommandContext<'_>,
    request: &CreateTopic,
    tiers: &[(i32, Uuid)],
) -> CommandResult {
    let mut records = topic::create(state, request)?;
    let Some(Record::Topic(created)) = records.last().cloned() else { return Ok(records) };
    if state.image.topics.contains_key(&request.name) {
        return Ok(records);
    }
    let (mut image, mut attached) = (state.image.clone(), Vec::new());
    image.apply(&Record::Topic(created.clone()));
    for &(partition, id) in tiers {
        let is_in_use = |it: &Arc<Tier>| match it.state {
            TierState::Deleted => true,
            TierState::Stray => false,
            _ => image.topic_names.contains_key(&it.topic_id),
        };
        if image.tiers.get(&id).is_some_and(is_in_use) {
            let reason = format!("tier {id} belongs to a topic, or is being deleted");
            return Err(ControlError::InvalidRequest(reason));
        }
        if !(0..created.partitions).contains(&partition)
            || image.tier_of(created.id, partition).is_some()
        {
            let reason = format!("partition {partition} does not exist, or is named twice");
            return Err(ControlError::InvalidRequest(reason));
        }
        let record = Record::from(Tier::unverified((created.id, partition), id));
        image.apply(&record);
        attached.push(record);
    }
    // Before the topic, so that no leader accepts a write below the end of its tier.
    let last = records.len() - 1;
    records.splice(last..last, attached);
    Ok(records)
}
