//! Moves the groups' offsets and the log start offsets, but only after the records that the source had
//! when they were read.
//!
//! An application may have committed an input's offset together with its output, and then deleted the
//! input. Either change, if it were copied at once, would make it skip the input after a failover,
//! although the output never arrived. So a round reads the source's log start offsets, then its
//! groups, then its high watermarks, and applies the first two once the target has reached the last.
//!
//! Two kinds of deletion cannot wait for that. Records that no copied group has yet to read go at once,
//! so that a stopped topic does not fill the disks. And a partition whose next records the source has
//! deleted can reach its mark only by dropping its log, so it waits for all partitions but its like.
//! Those may hold the outputs of what it drops, so its readers then go back to their earlier inputs.
//!
//! Copied offsets have no leader epoch, because a Java consumer waits forever on one above its
//! leader's.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use metadata::{Mirror, MirrorState, TopicPartition};
use mirror_protocol::PartitionId;
use mutants::Mutant;
use tokio::time::Instant;

use super::marks::{Marks, Wait};
use super::survey::{GroupCopy, Survey, setting_changes, survey, unstarted_groups};
use super::{Copier, ROUNDS_PER_SETTINGS, now, topics};
use crate::cluster::{GroupKind, GroupKinds, GroupOffsets, Groups, NO_OFFSET, Outcomes};
use crate::error::{MirrorError, Result};

/// How often unchanged offsets are committed again. The lowest `offsets.retention.minutes` is 1.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(15);

/// What a round has read before the marks.
struct Round {
    began_ms: i64,
    starts: BTreeMap<PartitionId, Start>,
    survey: Survey,
}

/// A partition at the beginning of a round.
#[derive(Clone, Copy, Default)]
struct Start {
    /// The log start offset in the source.
    offset: i64,
    /// The end of the last offsets that the source deleted before they were copied.
    skipped_below: i64,
}

pub(super) async fn copy(copier: &Copier) -> Result<()> {
    let outcome = copy_once(copier).await;
    let mut state = copier.state();
    state.holds_offsets.take_if(|_| outcome.is_ok());
    let groups = state.groups.progress();
    state.problems.note("groups", groups.problem);
    state.problems.note("group settings and permissions", groups.warning);
    outcome
}

async fn copy_once(copier: &Copier) -> Result<()> {
    let mirrors = copier.state().mirrors.clone();
    if !mirrors.iter().any(|it| it.state.has_source()) {
        return Ok(());
    }
    let mut round = begin_round(copier, &mirrors).await;
    let has_work = round.survey.groups.values().any(|it| !it.is_equal())
        || copier.state().pipeline.copies().any(|it| it.has_deleted_records());
    if !has_work || !mirrors.iter().any(|it| it.state == MirrorState::Following) {
        return Ok(());
    }
    let Some(mut marks) = Marks::read(copier, &mirrors).await? else { return Ok(()) };
    let overrun = loop {
        let interval = copier.state().round_interval();
        match marks.wait(copier, &mirrors, interval).await {
            Wait::Reached => break Vec::new(),
            Wait::Overrun(partitions) => break partitions,
            Wait::Void => return Ok(()),
            // This wait has no limit, and groups appear and expire meanwhile.
            Wait::TimedOut => drop(begin_round(copier, &mirrors).await),
        }
    };
    let start_of = |id| round.starts.get(&id).copied().unwrap_or_default();
    if !overrun.is_empty() {
        if !rewind_readers(copier, &mirrors, &mut round.survey, &overrun).await {
            return Ok(());
        }
        copier.update(|state| {
            overrun
                .into_iter()
                .for_each(|id| state.pipeline.allow_deletion(id, start_of(id).offset));
        });
        return Ok(());
    }
    // Records that were deleted during the round, and never copied, may have outputs beyond the marks.
    if copier.state().pipeline.copies().any(|it| {
        let start = start_of(it.source.id);
        it.skipped_below() > start.offset.max(start.skipped_below)
    }) {
        return Ok(());
    }
    commit_changes(copier, &mirrors, &round, &marks).await?;
    copier.update(|state| {
        round.starts.iter().for_each(|(id, it)| state.pipeline.allow_deletion(*id, it.offset));
    });
    Ok(())
}

/// Reads the log start offsets and the groups, and does everything that needs no records.
async fn begin_round(copier: &Copier, mirrors: &Arc<[Mirror]>) -> Round {
    renew_if_due(copier, mirrors).await;
    let (began_ms, copied) = (now().unix_ms, copier.state().groups.kinds());
    let starts = BTreeMap::from_iter(copier.state().pipeline.copies().map(|it| {
        (it.source.id, Start { offset: it.source_start(), skipped_below: it.skipped_below() })
    }));
    let mirrored = Vec::from_iter(mirrors.iter().filter(|it| it.state.has_source()));
    let mut survey = survey(copier, &mirrored, &copied).await;
    copier.state().groups.on_surveyed(&survey, began_ms);
    copy_settings(copier, &survey).await;
    let following = following_topics(mirrors);
    let need_no_records = |group: &GroupCopy| {
        let retreats = group.retreats().into_iter().filter(|it| following.contains(&it.0.topic));
        retreats.chain(group.placeholders()).collect()
    };
    commit(copier, mirrors, &mut survey, need_no_records).await;
    remove_deleted_offsets(copier, mirrors, &mut survey).await;
    let lowest = match mutants::active(Mutant::DeletionsBeforeRecords) {
        true => Some(BTreeMap::new()),
        false => survey.lowest_offsets(),
    };
    if let Some(lowest) = lowest {
        copier.update(|state| {
            for (id, start) in &starts {
                let Some(copy) = state.pipeline.get(*id).filter(|it| it.has_deleted_records())
                else {
                    continue;
                };
                let name = TopicPartition::new(copier.in_target(&copy.source.topic), id.index);
                let needed = lowest.get(&name).copied().unwrap_or(i64::MAX);
                state.pipeline.allow_deletion(*id, start.offset.min(needed));
            }
        });
    }
    Round { began_ms, starts, survey }
}

/// Rewinds the groups that have yet to read what these partitions will drop. Returns false if that must
/// be tried again first.
async fn rewind_readers(
    copier: &Copier,
    mirrors: &Arc<[Mirror]>,
    survey: &mut Survey,
    overrun: &[PartitionId],
) -> bool {
    let ends = BTreeMap::from_iter(overrun.iter().filter_map(|id| {
        let state = copier.state();
        let copy = state.pipeline.get(*id)?;
        let name = TopicPartition::new(copier.in_target(&copy.source.topic), id.index);
        Some((name, copy.progress.end_offset))
    }));
    let rewinds = |group: &GroupCopy| group.rewinds(&ends);
    for (name, _) in survey.groups.iter().filter(|(_, it)| !rewinds(it).is_empty()) {
        copier.state().groups.on_rewound(name);
    }
    commit(copier, mirrors, survey, rewinds).await
}

async fn commit_changes(
    copier: &Copier,
    mirrors: &Arc<[Mirror]>,
    round: &Round,
    marks: &Marks,
) -> Result<()> {
    let following = following_topics(mirrors);
    let end_of =
        |it: &TopicPartition| marks.ends.get(it).copied().filter(|_| following.contains(&it.topic));
    let changes = in_target(copier, &round.survey, |it| it.changes(end_of));
    let Some(mut outcomes) = commit_if_unchanged(copier, mirrors, &changes).await? else {
        return Ok(());
    };
    let mut state = copier.state();
    for (name, group) in &round.survey.groups {
        let outcome = outcomes.remove(&copier.in_target(name)).unwrap_or(Ok(()));
        if outcome.is_err() || group.placeholders().is_empty() && group.removals().is_empty() {
            state.groups.on_copied(name, outcome, round.began_ms);
        }
    }
    Ok(())
}

fn following_topics(mirrors: &[Mirror]) -> BTreeSet<&Arc<str>> {
    mirrors.iter().filter(|it| it.state == MirrorState::Following).map(|it| &it.topic).collect()
}

/// The offsets that `select` returns for each group, under its name in the target.
fn in_target(
    copier: &Copier,
    survey: &Survey,
    select: impl Fn(&GroupCopy) -> GroupOffsets,
) -> Groups {
    let each =
        survey.groups.iter().map(|(name, it)| (copier.in_target(name), (it.kind, select(it))));
    each.filter(|(_, (_, offsets))| !offsets.is_empty()).collect()
}

/// Commits the offsets that `select` returns, and updates `survey` with them. Returns false if a retry
/// may commit more.
async fn commit(
    copier: &Copier,
    mirrors: &Arc<[Mirror]>,
    survey: &mut Survey,
    select: impl Fn(&GroupCopy) -> GroupOffsets,
) -> bool {
    let mut is_done = true;
    let mut changes = in_target(copier, survey, select);
    let outcomes = commit_if_unchanged(copier, mirrors, &changes).await;
    for (name, group) in &mut survey.groups {
        let Some((copy, (_, offsets))) = changes.remove_entry(&copier.in_target(name)) else {
            continue;
        };
        match outcomes.as_ref().map(|it| it.as_ref().and_then(|it| it.get(&copy))) {
            Ok(None) => is_done = false,
            Ok(Some(Ok(()))) => {
                group.own.extend(offsets);
                group.own.retain(|_, it| it.offset != NO_OFFSET);
            }
            Ok(Some(Err(error))) | Err(error) => {
                copier.state().groups.on_copied(name, Err(error.clone()), 0);
                is_done &= !error.is_retriable();
            }
        }
    }
    is_done
}

/// Commits nothing, and returns `None`, if a topic has changed its state.
async fn commit_if_unchanged(
    copier: &Copier,
    mirrors: &Arc<[Mirror]>,
    groups: &Groups,
) -> Result<Option<Outcomes<()>>> {
    if !groups.is_empty() {
        topics::refresh_mirrors(copier).await?;
    }
    if copier.state().mirrors != *mirrors {
        return Ok(None);
    }
    Ok(Some(copier.target.commit(groups).await))
}

/// The source also deletes the offsets of a topic that it deletes, whose mirror must keep them.
async fn remove_deleted_offsets(copier: &Copier, mirrors: &Arc<[Mirror]>, survey: &mut Survey) {
    let removals = survey.groups.values().flat_map(|it| it.removals().into_keys());
    let mut topics = BTreeSet::from_iter(removals.map(|it| it.topic));
    if topics.is_empty() {
        return;
    }
    for mirror in mirrors.iter() {
        if topics.contains(&mirror.topic)
            && (mirror.state != MirrorState::Following
                || topics::exists_in_source(copier, mirror).await != Ok(true))
        {
            topics.remove(&mirror.topic);
        }
    }
    let confirmed = |group: &GroupCopy| {
        group.removals().into_iter().filter(|it| topics.contains(&it.0.topic)).collect()
    };
    commit(copier, mirrors, survey, confirmed).await;
    let emptied = survey.groups.iter().filter(|(_, it)| it.is_disposable && !it.is_used());
    copier.target.discard_groups(&Vec::from_iter(emptied.map(|it| copier.in_target(it.0)))).await;
}

/// The target would let an offset expire that is not committed again, also while the source is down.
async fn renew_if_due(copier: &Copier, mirrors: &Arc<[Mirror]>) {
    let groups = {
        let mut state = copier.state();
        if state.offsets_renewed.is_some_and(|it| it.elapsed() < RENEWAL_INTERVAL) {
            return;
        }
        state.offsets_renewed = Some(Instant::now());
        state.groups.kinds().into_iter().filter(|it| it.1 == GroupKind::Consumer)
    };
    let groups = groups.map(|(name, kind)| (copier.in_target(&name), kind)).collect();
    let mirrored = mirrors.iter().filter(|it| it.state.has_source());
    let mirrored = BTreeSet::from_iter(mirrored.map(|it| &it.topic));
    let own = copier.target.positions(&groups).await.into_iter().filter_map(|(name, it)| {
        let mut offsets = it.ok()?.offsets;
        offsets.retain(|it, _| mirrored.contains(&it.topic));
        (!offsets.is_empty()).then_some((name, (GroupKind::Consumer, offsets)))
    });
    commit_if_unchanged(copier, mirrors, &own.collect()).await.ok();
}

/// Copies the settings of new groups, and those of all groups in every few rounds.
async fn copy_settings(copier: &Copier, survey: &Survey) {
    let (mut groups, is_due) = {
        let mut state = copier.state();
        let interval = ROUNDS_PER_SETTINGS * state.round_interval();
        let is_due = state.group_settings_copied.is_none_or(|it| it.elapsed() >= interval);
        if is_due {
            state.group_settings_copied = Some(Instant::now());
        }
        let due = survey.groups.iter().filter(|(name, it)| {
            !it.theirs.offsets.is_empty() && (is_due || !state.groups.has_tried_settings(name))
        });
        (GroupKinds::from_iter(due.map(|(name, it)| (name.clone(), it.kind))), is_due)
    };
    if is_due {
        groups.extend(unstarted_groups(copier, survey).await.unwrap_or_default());
    }
    let mut listing = None;
    for (name, found) in setting_changes(copier, &groups).await {
        let copy = copier.in_target(&name);
        let outcome = match found {
            Ok(found) if !found.changes.is_empty() => {
                if listing.is_none() {
                    listing = Some(copier.target.list_groups(&|_| true).await);
                }
                match listing.as_ref().is_some_and(|it| it.has_members(&copy)) {
                    true => Err(MirrorError::HasMembers(copy)),
                    false => copier.target.set_group_settings(&copy, &found.changes).await,
                }
                .map(|()| found.warning)
            }
            found => found.map(|it| it.warning),
        };
        copier.state().groups.on_settings_copied(&name, outcome);
    }
}
