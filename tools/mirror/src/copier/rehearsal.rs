//! A round of the copier that changes nothing, and fails with the first thing that it would do.
//!
//! `janus mirror promote` runs it in its own process. It makes the copier's own decisions: `plan` for
//! topics, `partition` for records and `survey` for groups.
//!
//! A separate comparison would miss whatever the copier learns to copy later. The copier stores its
//! expressions with its progress, so this works after it has died.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use metadata::{Mirror, TopicPartition};
use mirror_protocol::{BatchIdentity, LAST_BATCH, LogPosition};

use super::partition::PartitionCopy;
use super::plan::plan;
use super::survey::{GroupCopy, setting_changes, survey, unstarted_groups};
use super::{Copier, now, topics};
use crate::Selection;
use crate::cluster::{Committed, GroupKinds, Layout, Located, SourceRange};
use crate::error::{MirrorError, Result, quoted};
use crate::progress::{self, MirrorProgress, Progress};

/// The last batch of each partition that has one, by its name in the target.
type LastBatches = BTreeMap<TopicPartition, BatchIdentity>;

const RUN_THE_COPIER: &str = "keep the copier running";

/// What the clusters had when a round found nothing to do.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Settled {
    /// The end offsets, by the partitions' names in the target.
    pub(crate) ends: BTreeMap<TopicPartition, i64>,
    pub(crate) last_batches: LastBatches,
    groups: BTreeMap<String, GroupCopy>,
    /// The source's topics that have no mirror, unless the copier's selection is known.
    pub(crate) unmirrored: Vec<Arc<str>>,
    /// What is not copied, and what the operator's expressions do not select.
    pub(crate) warnings: Vec<String>,
}

/// What a rehearsal knows beside the copier's options.
pub(crate) struct Rehearsal<'a> {
    /// The topics that the running or last copier selects.
    pub(crate) copied_topics: Option<&'a Selection>,
    pub(crate) stored: &'a MirrorProgress,
    /// Whether the last batches are fetched and compared too.
    pub(crate) is_complete: bool,
}

impl Copier {
    /// `mirrors` are the selected topics, and each of them is following or promoted.
    pub(crate) async fn rehearse(&self, mirrors: &[Mirror], how: Rehearsal<'_>) -> Result<Settled> {
        let (source, target) = (self.source.layout().await?, self.target.layout().await?);
        let unmirrored = self.check_topics(&source, &target, mirrors, how.copied_topics).await?;
        let following =
            Vec::from_iter(mirrors.iter().filter(|it| !it.state.is_promoted()).cloned());
        for (mirror, changes) in
            following.iter().zip(topics::compare_settings(self, &following).await?)
        {
            if let Some(name) = changes?.keys().next() {
                let topic = &mirror.topic;
                return not_yet(format!(
                    "topic {topic} has another {name} than the source; {RUN_THE_COPIER}"
                ));
            }
        }
        let (logs, last_batches) = self.check_records(&source, &target, mirrors, &how).await?;
        let ends = logs.iter().map(|(name, (own, _))| (name.clone(), own.log_end_offset)).collect();
        let copied_groups = progress::copied_groups(how.stored);
        let (groups, mut warnings) = self.check_groups(mirrors, &copied_groups, &logs).await?;
        if self.options.groups.is_explicit() && groups.is_empty() {
            warnings.push("--groups matches no group that has offsets in these topics".into());
        }
        if let Some(copied) = how.copied_topics.filter(|_| self.options.topics.is_explicit()) {
            let named = source.topics.keys().filter(|it| self.selects_topic(it));
            let left = named.filter(|it| !copied.matches(it) && !copied.excludes(it));
            let left = left.filter(|it| mirrors.iter().all(|mirror| mirror.source.topic != **it));
            warnings.extend(left.map(|it| {
                format!("topic {it} stays in the source, because the copier does not select it")
            }));
        }
        Ok(Settled { ends, last_batches, groups, unmirrored, warnings })
    }

    /// The selected groups that have members in the source.
    pub(crate) async fn active_groups(&self) -> Result<Vec<String>> {
        Ok(self.source.list_groups(&|it| self.selects_group(it)).await.complete()?.active)
    }

    async fn check_topics(
        &self,
        source: &Layout,
        target: &Layout,
        mirrors: &[Mirror],
        copied: Option<&Selection>,
    ) -> Result<Vec<Arc<str>>> {
        let all = self.target.mirrors(true).await?;
        let former = self.target.former_mirrors(&self.options.name).await?;
        let is_mirrored =
            |name: &str| mirrors.iter().chain(&former).any(|it| *it.source.topic == *name);
        let is_selected = |name: &str| {
            self.selects_topic(name)
                && (copied.is_none_or(|it| it.matches(name)) || is_mirrored(name))
        };
        let plan = plan(&self.options, is_selected, source, target, &all, &former);
        let missing = plan.missing.iter().map(|it| {
            (
                it.name,
                format!("topic {} of the source has no mirror yet; {RUN_THE_COPIER}", it.name),
            )
        });
        let rejected = plan.rejections(&self.options.name);
        let mut unmirrored = Vec::new();
        for (topic, why) in missing.chain(rejected) {
            if copied.is_some() || is_mirrored(topic) {
                return not_yet(format!("{why}; or leave it out with --exclude-topics"));
            }
            unmirrored.push(topic.clone());
        }
        if let Some(it) = plan.orphans.first() {
            return not_yet(format!("the source no longer describes topic {}", it.source.topic));
        }
        match plan.too_small.first() {
            Some((it, count)) => not_yet(format!(
                "topic {} has fewer than the source's {count} partitions; {RUN_THE_COPIER}",
                it.topic
            )),
            None => Ok(unmirrored),
        }
    }

    /// Returns each following partition's log, and its log start offset in the source.
    async fn check_records(
        &self,
        source: &Layout,
        target: &Layout,
        mirrors: &[Mirror],
        how: &Rehearsal<'_>,
    ) -> Result<(BTreeMap<TopicPartition, (LogPosition, i64)>, LastBatches)> {
        let (mut sources, mut targets, mut promoted) = (Vec::new(), Vec::new(), Vec::new());
        let mut added = Vec::new();
        for mirror in mirrors {
            let theirs = source.partitions_of(&mirror.source.topic, mirror.source.topic_id);
            let own = target.partitions_of(&mirror.topic, mirror.topic_id).unwrap_or_default();
            for (index, theirs) in theirs.into_iter().flatten().enumerate() {
                let is_promoted = mirror.state.is_promoted();
                if is_promoted && (1..=index).contains(&own.len()) {
                    added.push(theirs);
                    continue;
                }
                let Some(own) = own.get(index) else {
                    return not_yet(format!(
                        "the target does not describe {}-{index}",
                        mirror.topic
                    ));
                };
                sources.push(theirs);
                targets.push((own.clone(), (!is_promoted).then_some(LAST_BATCH)));
                promoted.push(is_promoted);
            }
        }
        for (partition, range) in added.iter().zip(self.source.ranges(&added).await) {
            check_promoted(partition, 0, range?)?;
        }
        let (ranges, inspections) =
            (self.source.ranges(&sources).await, self.target.inspect(&targets).await);
        let (mut logs, mut last_batches, mut copies) =
            (BTreeMap::new(), BTreeMap::new(), Vec::new());
        for (at, (range, inspection)) in ranges.into_iter().zip(inspections).enumerate() {
            let (range, inspection, own) = (range?, inspection?, &targets[at].0);
            if promoted[at] {
                let reported = how.stored.get(&own.name()).map_or(0, |it| it.end_offset);
                let copied_end = progress::copied_end_offset(inspection.position);
                check_promoted(own, copied_end.unwrap_or(reported), range)?;
                continue;
            }
            let mut copy = PartitionCopy::new(sources[at].clone(), own.id, Progress::default());
            if !copy.on_inspected(&inspection, now().unix_ms) {
                return not_yet(format!(
                    "{own} is not ready for the copier, or not yet replicated"
                ));
            }
            copy.on_located(range);
            check_done(own, &copy)?;
            logs.insert(own.name(), (inspection.position, range.start));
            last_batches.extend(inspection.batch.map(|it| (own.name(), it)));
            copies.extend((how.is_complete && !copy.is_verified()).then_some((own, copy)));
        }
        let wanted =
            copies.iter().map(|(_, it)| (it.source.clone(), it.fetch_offset().unwrap_or(0)));
        let batches = self.source.batches_at(&Vec::from_iter(wanted)).await?;
        for ((own, mut copy), batch) in copies.into_iter().zip(batches) {
            if let Err(found) = copy.compare_last_batch(&batch) {
                return not_yet(format!("{own} ends with another batch than the source: {found}"));
            }
        }
        Ok((logs, last_batches))
    }

    async fn check_groups(
        &self,
        mirrors: &[Mirror],
        copied: &GroupKinds,
        logs: &BTreeMap<TopicPartition, (LogPosition, i64)>,
    ) -> Result<(BTreeMap<String, GroupCopy>, Vec<String>)> {
        let mut survey = survey(self, &Vec::from_iter(mirrors), copied).await;
        survey.completeness.clone()?;
        let failed = survey.failed.iter().map(|(name, (_, error))| (name, error));
        if let Some((name, error)) = failed.chain(&survey.foreign).next() {
            return Err(unchecked(name, error));
        }
        let promoted = mirrors.iter().filter(|it| it.state.is_promoted());
        let promoted = BTreeSet::from_iter(promoted.map(|it| &it.topic));
        let is_following = |it: &TopicPartition| !promoted.contains(&it.topic);
        let mut kinds = unstarted_groups(self, &survey).await?;
        for (name, group) in &mut survey.groups {
            check_not_behind(name, group, &promoted)?;
            // A group that has moved keeps changing these.
            group.own.retain(|it, _| is_following(it));
            if group.theirs.offsets.keys().any(is_following) {
                kinds.insert(name.clone(), group.kind);
            }
        }
        survey.groups.retain(|_, it| it.is_used());
        for (name, group) in &survey.groups {
            if let Some(what) = group_difference(group, logs) {
                return not_yet(format!(
                    "group {} {what}, or leave it out with --exclude-groups",
                    quoted(name)
                ));
            }
        }
        let mut warnings = Vec::new();
        for (name, found) in setting_changes(self, &kinds).await {
            let found = found.map_err(|it| unchecked(&name, &it))?;
            if let Some(setting) = found.changes.keys().next() {
                return not_yet(format!(
                    "group {} has another {setting} than in the source; {RUN_THE_COPIER}, or leave it \
                     out with --exclude-groups",
                    quoted(&name)
                ));
            }
            warnings.extend(found.warning);
        }
        Ok((survey.groups, warnings))
    }
}

fn group_difference(
    group: &GroupCopy,
    logs: &BTreeMap<TopicPartition, (LogPosition, i64)>,
) -> Option<String> {
    if !group.theirs.unstable.is_empty() {
        return Some("has offsets in an open transaction in the source; let it end".into());
    }
    if group.has_members {
        return Some("still has members in the source; stop them".into());
    }
    let mut changes = group.changes(|it| logs.get(it).map(|(own, _)| own.log_end_offset));
    changes.extend(group.removals());
    let describe = |it: Option<&Committed>| match it.filter(|it| it.offset >= 0) {
        Some(it) => format!("offset {}", it.offset),
        None => "no offset".into(),
    };
    if let Some((partition, theirs)) = changes.first_key_value() {
        let (own, theirs) = (describe(group.own.get(partition)), describe(Some(theirs)));
        return Some(format!(
            "has {own} in {partition}, and {theirs} in the source; {RUN_THE_COPIER}"
        ));
    }
    // A topic may have deleted records before it was taken over, which the source still has.
    group.own.iter().find_map(|(partition, it)| {
        let (own, source_start) = logs.get(partition)?;
        (*source_start..own.log_start_offset).contains(&it.offset).then(|| {
            format!(
                "is at offset {} of {partition}, which starts at {} in the target; let it catch up in \
                 the source",
                it.offset, own.log_start_offset
            )
        })
    })
}

fn check_done(own: &Located, copy: &PartitionCopy) -> Result<()> {
    copy.remaining_work().map_or(Ok(()), |it| not_yet(format!("{own} {it}")))
}

fn check_promoted(partition: &Located, copied_end: i64, source: SourceRange) -> Result<()> {
    match copied_end.max(source.start) < source.end {
        true => Err(MirrorError::Rejected(format!(
            "{partition} was promoted at offset {copied_end}, and ends at {} in the source; leave the \
             topic out with --exclude-topics if those records may be lost",
            source.end
        ))),
        false => Ok(()),
    }
}

/// The copier leaves a promoted topic alone, but the group may have gone on reading it in the source.
fn check_not_behind(name: &str, group: &GroupCopy, promoted: &BTreeSet<&Arc<str>>) -> Result<()> {
    for (at, theirs) in group.theirs.offsets.iter().filter(|it| promoted.contains(&it.0.topic)) {
        if group.own.get(at).is_none_or(|it| it.offset < theirs.offset) {
            return Err(MirrorError::Rejected(format!(
                "group {} has offset {} of {at} only in the source, because that topic was promoted \
                 earlier; set it with `janus groups reset-offsets`, or leave the group out with \
                 --exclude-groups",
                quoted(name),
                theirs.offset
            )));
        }
    }
    Ok(())
}

fn unchecked(group: &str, error: &MirrorError) -> MirrorError {
    let text = format!("cannot check group {}: {error}", quoted(group));
    match error.is_retriable() {
        true => MirrorError::NotYet(text),
        false => MirrorError::Rejected(format!("{text}; or leave it out with --exclude-groups")),
    }
}

fn not_yet<T>(what: String) -> Result<T> {
    Err(MirrorError::NotYet(what))
}
