//! Creates mirrored topics and changes their state.
//!
//! Every command names the state that its sender saw, so a delayed one changes nothing.
//!
//! - A promotion stores a leader epoch above those of all partitions, and the controller raises the
//!   partitions to it. A leader accepts no writes in a lower epoch. If the controller fails midway,
//!   the next one's reconciliation does the rest.
//! - A deletion is stored in the partition's `deleted_below` before the leader performs it, so no
//!   later leader brings the records back. A log that must start beyond its end restarts in the
//!   same way, with a new leader epoch.
//! - A truncation elects the same leader uncleanly, once that has saved the records as a stray. The
//!   followers keep theirs as after any unclean election, but stay in the ISR, so the loss of the
//!   leader's disk is an ordinary failover.
//! - A tier is never truncated. It becomes a stray as a whole, and the log is emptied.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::state::CommandContext;
use super::{CommandResult, CreateTopic, PartitionLeader, partition, replica_states, tier, topic};
use crate::{
    ClusterImage, ControlError, LogFacts, Mirror, MirrorSource, MirrorState, Partition, Record,
    StopReason, Topic, is_internal_topic,
};

/// With `janus-mirror.` in front, a mirror's name is a group id.
const NAME_LEN_MAX: usize = 100;
const SOURCE_NAME_BYTES_MAX: usize = 255;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum MirrorCommand {
    /// Creates a read-only topic that mirrors `source`, a topic in another cluster.
    Create {
        topic: CreateTopic,
        name: Arc<str>,
        source: MirrorSource,
    },
    Change(MirrorChange),
    /// Starts a new leader epoch, in which the log is empty and starts at `offset`.
    RestartLog {
        leader: PartitionLeader,
        offset: i64,
    },
    /// Elects the leader again, uncleanly, so that it may truncate its log. The ISR and the ELR stay,
    /// because their members have every record that the truncation keeps.
    ElectForTruncation(PartitionLeader),
    /// Like [`Self::ElectForTruncation`], for a partition that has a tier. The log will end at `offset`.
    ElectForTieredTruncation {
        leader: PartitionLeader,
        offset: i64,
    },
}

/// A change to the mirror of an existing topic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum MirrorChange {
    /// Makes a writable topic a stopped mirror of `source`. `promoted` is its earlier mirror.
    TakeOver {
        topic_id: Uuid,
        promoted: Option<Mirror>,
        name: Arc<str>,
        source: MirrorSource,
    },
    Stop(Mirror, StopReason),
    Resume(Mirror),
    Promote(Mirror),
}

pub(super) fn decide(state: CommandContext<'_>, command: &MirrorCommand) -> CommandResult {
    match command {
        MirrorCommand::Create { topic, name, source } => create(state, topic, name, source),
        MirrorCommand::Change(change) => apply_change(state.image, change),
        MirrorCommand::RestartLog { leader, offset } => {
            let before = led_partition(state, leader, |it| it == MirrorState::Following)?;
            let deleted_below = before.states.log.deleted_below.max(*offset);
            let states = before.states.with_log(LogFacts { deleted_below, ..before.states.log });
            let tier =
                tier::after_deletion(state.image, (leader.topic_id, leader.partition), *offset);
            let after = Partition { states, ..before.with_epochs_bumped_above(0) };
            Ok(tier.into_iter().chain([after.into()]).collect())
        }
        MirrorCommand::ElectForTruncation(leader) => elect_for_truncation(state, leader, None),
        MirrorCommand::ElectForTieredTruncation { leader, offset } => {
            elect_for_truncation(state, leader, Some(*offset))
        }
    }
}

fn elect_for_truncation(
    state: CommandContext<'_>,
    leader: &PartitionLeader,
    offset: Option<i64>,
) -> CommandResult {
    let before = led_partition(state, leader, |it| matches!(it, MirrorState::Stopped(_)))?;
    let tier = tier::after_truncation(state.image, leader, offset)?;
    let mut after = Partition { recovering: true, ..before.with_epochs_bumped_above(0) };
    replica_states::record_unclean_election(&mut after);
    // The log may continue below the offset at which it was restarted.
    after.states = after.states.with_log(LogFacts::default());
    Ok(tier.into_iter().chain([after.into()]).collect())
}

/// Checks the name of a mirror.
pub fn check_mirror_name(name: &str) -> Result<(), ControlError> {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
    if (1..=NAME_LEN_MAX).contains(&name.len()) && name.chars().all(is_allowed) {
        return Ok(());
    }
    Err(ControlError::InvalidRequest(format!(
        "the name of a mirror must have 1 to {NAME_LEN_MAX} ASCII letters, digits, '.', '_' or '-'"
    )))
}

fn create(
    state: CommandContext<'_>,
    request: &CreateTopic,
    name: &Arc<str>,
    source: &MirrorSource,
) -> CommandResult {
    let mirror = new_mirror(&request.name, request.id, name, source)?;
    check_never_promoted(state.image, &mirror)?;
    let mut records = topic::create(state, request)?;
    if !state.image.topics.contains_key(&request.name) && !records.is_empty() {
        // After the partitions, so that `Reconcile` finds it if the creation is interrupted.
        records.insert(records.len() - 1, Record::Mirror(mirror));
    }
    Ok(records)
}

/// A copier that restarts, or a delayed request, must not undo a promotion.
fn check_never_promoted(image: &ClusterImage, new: &Mirror) -> Result<(), ControlError> {
    match image.former_mirrors.contains_key(&new.mirrored_name()) {
        true => Err(ControlError::PolicyViolation(format!(
            "mirror {} has promoted topic {} before; use a mirror with another name",
            new.name, new.topic
        ))),
        false => Ok(()),
    }
}

fn new_mirror(
    topic: &Arc<str>,
    topic_id: Uuid,
    name: &Arc<str>,
    source: &MirrorSource,
) -> Result<Mirror, ControlError> {
    check_mirror_name(name)?;
    if is_internal_topic(topic) {
        return Err(ControlError::InvalidTopic(format!("{topic} is an internal topic")));
    }
    if source.cluster_id.len().max(source.topic.len()) > SOURCE_NAME_BYTES_MAX {
        return Err(ControlError::InvalidRequest(format!(
            "the source's cluster id or topic name exceeds {SOURCE_NAME_BYTES_MAX} bytes"
        )));
    }
    let (topic, name, source) = (topic.clone(), name.clone(), source.clone());
    Ok(Mirror { topic, topic_id, name, source, state: MirrorState::Following })
}

fn apply_change(image: &ClusterImage, change: &MirrorChange) -> CommandResult {
    let (topic_id, seen) = match change {
        MirrorChange::TakeOver { topic_id, promoted, .. } => (*topic_id, promoted.as_ref()),
        MirrorChange::Stop(seen, _) | MirrorChange::Resume(seen) | MirrorChange::Promote(seen) => {
            (seen.topic_id, Some(seen))
        }
    };
    let topic = image.topic_by_id(&topic_id).ok_or(ControlError::UnknownTopicId(topic_id))?;
    let current = image.mirror_of(&topic.name).map(|it| &**it);
    let with_state = |seen: &Mirror, state| Mirror { state, ..seen.clone() };
    let next = match change {
        MirrorChange::TakeOver { name, source, .. } => with_state(
            &new_mirror(&topic.name, topic_id, name, source)?,
            MirrorState::Stopped(StopReason::Unverified),
        ),
        MirrorChange::Stop(seen, reason) => with_state(seen, MirrorState::Stopped(*reason)),
        MirrorChange::Resume(seen) => with_state(seen, MirrorState::Following),
        MirrorChange::Promote(seen) => match current {
            Some(current) if current.state.is_promoted() => with_state(seen, current.state),
            _ => with_state(seen, promoted_state(image, topic)),
        },
    };
    if current == Some(&next) {
        return Ok(Vec::new());
    }
    let is_writable = current.is_none_or(|it| it.state.is_promoted());
    if current != seen || is_writable != matches!(change, MirrorChange::TakeOver { .. }) {
        let now = current
            .map_or("not mirrored".into(), |it| format!("{} in mirror {}", it.state, it.name));
        return Err(ControlError::InvalidRequest(format!("topic {} is {now}", topic.name)));
    }
    let mut records = Vec::new();
    if is_writable {
        check_never_promoted(image, &next)?;
        records.extend(image.former_mirror_record(&topic.name));
    }
    let raised = Vec::from_iter(raised_leader_epochs(image, &next));
    records.extend([Record::Mirror(next)].into_iter().chain(raised));
    Ok(records)
}

fn promoted_state(image: &ClusterImage, topic: &Topic) -> MirrorState {
    let highest = image.partitions_of(&topic.name).map(|it| it.leader_epoch).max();
    let leader_epoch = highest.unwrap_or(0).saturating_add(1);
    MirrorState::Promoted { leader_epoch, partitions: topic.partitions }
}

/// The records that bring the partitions of a promoted topic to the epoch of its promotion.
pub(super) fn raised_leader_epochs<'a>(
    image: &'a ClusterImage,
    mirror: &'a Mirror,
) -> impl Iterator<Item = Record> {
    image.partitions_of(&mirror.topic).filter_map(|partition| {
        let epoch = mirror.state.promotion_epoch(partition.id.partition)?;
        (partition.leader_epoch < epoch)
            .then(|| partition.with_epochs_bumped_above(epoch - 1).into())
    })
}

/// The partition of `leader`, if it still leads it and the topic is in an expected state.
fn led_partition<'a>(
    state: CommandContext<'a>,
    leader: &PartitionLeader,
    is_expected: fn(MirrorState) -> bool,
) -> Result<&'a Arc<Partition>, ControlError> {
    let key = (leader.topic_id, leader.partition);
    let found = partition::find_for_leader(state, key, leader.broker, leader.leader_epoch)?;
    match state.image.mirror_of(&found.id.topic) {
        Some(mirror) if is_expected(mirror.state) => Ok(found),
        _ => Err(ControlError::InvalidRequest(format!("the mirror of {} has changed", found.id))),
    }
}
