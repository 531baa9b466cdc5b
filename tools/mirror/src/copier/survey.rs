//! Compares the source's groups with their copies, and finds what the copies lack.

use std::collections::{BTreeMap, BTreeSet};

use metadata::{Mirror, TopicPartition};

use super::Copier;
use crate::cluster::{
    Committed, GroupKind, GroupKinds, GroupOffsets, GroupSettings, NO_OFFSET, Outcomes, Positions,
};
use crate::error::{MirrorError, Result, quoted};

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

/// A group in both clusters. Partitions have their names in the target, and belong to the mirror.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct GroupCopy {
    pub(super) kind: GroupKind,
    /// Whether it has members in the source.
    pub(super) has_members: bool,
    pub(super) theirs: Positions,
    pub(super) own: GroupOffsets,
    /// Whether the source no longer has the group, and the copy has no offsets in other topics.
    pub(super) is_disposable: bool,
}

/// The groups that read some mirrored topics, or may do so, by their names in the source.
#[derive(Debug)]
pub(super) struct Survey {
    pub(super) groups: BTreeMap<String, GroupCopy>,
    /// The groups whose offsets could not be read in one of the clusters.
    pub(super) failed: BTreeMap<String, (GroupKind, MirrorError)>,
    /// The groups that the source lists, but may not describe. Nothing says which topics they read.
    pub(super) foreign: BTreeMap<String, MirrorError>,
    /// The groups that have offsets in any topic of the source, or may have some.
    pub(super) started: BTreeSet<String>,
    /// Why some groups may be missing.
    pub(super) completeness: Result<()>,
}

/// What a group's settings in the target lack.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct SettingChanges {
    pub(super) changes: GroupSettings,
    /// Why some or all of the settings are not copied.
    pub(super) warning: Option<String>,
}

impl GroupCopy {
    fn partitions_in_source(&self) -> impl Iterator<Item = &TopicPartition> {
        self.theirs.offsets.keys().chain(&self.theirs.unstable)
    }

    pub(super) fn is_used(&self) -> bool {
        self.partitions_in_source().chain(self.own.keys()).next().is_some()
    }

    /// Offset 0 wherever only the source has an offset. That needs no records, and keeps
    /// `auto.offset.reset` from skipping any if the target takes over before the real offset arrives.
    pub(super) fn placeholders(&self) -> GroupOffsets {
        let missing = self.partitions_in_source().filter(|it| !self.own.contains_key(it));
        missing.map(|it| (it.clone(), Committed::at(0))).collect()
    }

    /// The offsets that the source has lowered. Like placeholders, they need no records.
    pub(super) fn retreats(&self) -> GroupOffsets {
        let is_lower =
            |at, it: &Committed| self.own.get(at).is_some_and(|own| it.offset < own.offset);
        let lower = self.theirs.offsets.iter().filter(|(at, it)| is_lower(*at, it));
        lower.map(|(at, it)| (at.clone(), it.clone())).collect()
    }

    /// The offsets that the source has deleted.
    pub(super) fn removals(&self) -> GroupOffsets {
        let kept = BTreeSet::from_iter(self.partitions_in_source());
        let removed = self.own.keys().filter(|it| !kept.contains(it));
        removed.map(|it| (it.clone(), Committed::at(NO_OFFSET))).collect()
    }

    /// The offsets that differ. None exceeds `end_of` its partition, and a partition without an end
    /// is omitted.
    pub(super) fn changes(&self, end_of: impl Fn(&TopicPartition) -> Option<i64>) -> GroupOffsets {
        let wanted = self.theirs.offsets.iter().filter_map(|(partition, it)| {
            let offset = it.offset.min(end_of(partition)?);
            Some((partition.clone(), Committed { offset, metadata: it.metadata.clone() }))
        });
        wanted.filter(|(partition, it)| self.own.get(partition) != Some(it)).collect()
    }

    /// Offset 0 in the group's other topics, if it has yet to read records of the logs with these ends,
    /// and those are of several topics. From there it produces the records again.
    pub(super) fn rewinds(&self, dropped: &BTreeMap<TopicPartition, i64>) -> GroupOffsets {
        let topics = BTreeSet::from_iter(dropped.keys().map(|it| &it.topic));
        let is_unread =
            |(partition, end)| self.own.get(partition).is_some_and(|it| &it.offset < end);
        if topics.len() < 2 || !dropped.iter().any(is_unread) {
            return GroupOffsets::new();
        }
        let earlier =
            self.own.iter().filter(|(at, it)| it.offset > 0 && !topics.contains(&at.topic));
        earlier.map(|(at, _)| (at.clone(), Committed::at(0))).collect()
    }

    pub(super) fn is_equal(&self) -> bool {
        self.changes(|_| Some(i64::MAX)).is_empty()
            && self.placeholders().is_empty()
            && self.removals().is_empty()
    }
}

impl Survey {
    /// The lowest offset from which a copied group would read each partition after a failover. `None`
    /// unless every such group is known.
    pub(super) fn lowest_offsets(&self) -> Option<BTreeMap<&TopicPartition, i64>> {
        (self.completeness.is_ok() && self.failed.is_empty()).then_some(())?;
        let mut lowest = BTreeMap::new();
        for group in self.groups.values() {
            for partition in group.partitions_in_source().chain(group.own.keys()) {
                let offset = group.own.get(partition).map_or(0, |it| it.offset);
                lowest
                    .entry(partition)
                    .and_modify(|it: &mut i64| *it = offset.min(*it))
                    .or_insert(offset);
            }
        }
        Some(lowest)
    }
}

/// Reads the selected groups in both clusters. Those that were `copied` before are looked up even if
/// the source does not list them, because it may have deleted them.
pub(super) async fn survey(copier: &Copier, mirrors: &[&Mirror], copied: &GroupKinds) -> Survey {
    let listing = copier.source.list_groups(&|it| copier.selects_group(it)).await;
    let mut kinds = copied.clone();
    kinds.retain(|it, _| copier.selects_group(it));
    kinds.extend(listing.groups.clone());
    let topics = BTreeMap::from_iter(mirrors.iter().map(|it| (&it.source.topic, &it.topic)));
    let in_target = |it: TopicPartition| {
        Some(TopicPartition::new((*topics.get(&it.topic)?).clone(), it.partition))
    };
    let mut survey = Survey {
        groups: BTreeMap::new(),
        failed: BTreeMap::new(),
        foreign: BTreeMap::new(),
        started: BTreeSet::new(),
        completeness: listing.completeness.clone(),
    };
    let mut readers = BTreeMap::new();
    for (name, found) in copier.source.positions(&kinds).await {
        if !found.as_ref().is_ok_and(|it| *it == Positions::default()) {
            survey.started.insert(name.clone());
        }
        match found {
            Ok(Positions { offsets, unstable }) => {
                let offsets = offsets.into_iter().filter_map(|(at, it)| Some((in_target(at)?, it)));
                let unstable = unstable.into_iter().filter_map(in_target).collect();
                let theirs = Positions { offsets: offsets.collect(), unstable };
                if theirs != Positions::default() || copied.contains_key(&name) {
                    readers.insert(name, theirs);
                }
            }
            Err(error @ MirrorError::Denied(_)) if !copied.contains_key(&name) => {
                survey.foreign.insert(name, error);
            }
            Err(error) => drop(survey.failed.insert(name.clone(), (kinds[&name], error))),
        }
    }
    let copies = readers.keys().map(|it| (copier.in_target(it), kinds[it])).collect();
    let mut copies = copier.target.positions(&copies).await;
    let mirrored = BTreeSet::from_iter(topics.values().copied());
    for (name, theirs) in readers {
        let kind = kinds[&name];
        match copies.remove(&copier.in_target(&name)).expect("an outcome for each group") {
            Ok(Positions { offsets: mut own, .. }) => {
                let count = own.len();
                own.retain(|it, _| mirrored.contains(&it.topic));
                let is_disposable = own.len() == count
                    && !listing.groups.contains_key(&name)
                    && theirs == Positions::default();
                let has_members = listing.has_members(&name);
                survey
                    .groups
                    .insert(name, GroupCopy { kind, has_members, theirs, own, is_disposable });
            }
            Err(error) => drop(survey.failed.insert(name, (kind, error))),
        }
    }
    survey
}

/// The selected groups that have settings, but have not started in either cluster. Their settings say
/// where they will start, and nothing says in which topics.
pub(super) async fn unstarted_groups(copier: &Copier, survey: &Survey) -> Result<GroupKinds> {
    if survey.completeness.is_err() || copier.state().hides_group_settings {
        return Ok(GroupKinds::new());
    }
    let listed = copier.source.groups_with_settings().await?;
    copier.state().hides_group_settings = listed.is_none();
    let mut names = listed.unwrap_or_default();
    names.retain(|it| copier.selects_group(it) && !survey.started.contains(it));
    if !names.is_empty() {
        let own = copier.target.list_groups(&|_| true).await.complete()?.groups;
        names.retain(|it| !own.contains_key(&copier.in_target(it)));
    }
    Ok(names.into_iter().map(|it| (it, GroupKind::Share)).collect())
}

/// Compares the settings of groups, given by their names in the source.
pub(super) async fn setting_changes(
    copier: &Copier,
    groups: &GroupKinds,
) -> Outcomes<SettingChanges> {
    let theirs = Vec::from_iter(groups.keys().map(String::as_str));
    let theirs = copier.source.group_settings(&theirs).await;
    let copies = Vec::from_iter(groups.keys().map(|it| copier.in_target(it)));
    let own =
        copier.target.group_settings(&Vec::from_iter(copies.iter().map(String::as_str))).await;
    let compare = |name: &str, theirs: Result<GroupSettings>| match theirs {
        // The settings of a consumer group only tune its heartbeats.
        Err(error @ MirrorError::Denied(_)) if groups[name] == GroupKind::Consumer => {
            let warning = Some(format!("{error}, so its settings are not copied"));
            Ok(SettingChanges { warning, ..SettingChanges::default() })
        }
        theirs => {
            let mut theirs = theirs?;
            if let Some(Some(topic)) = theirs.get_mut(DEAD_LETTER_TOPIC)
                && !topic.is_empty()
                && copier.selects_topic(topic)
            {
                *topic = copier.in_target(topic);
            }
            let own = match &own[&copier.in_target(name)] {
                Err(MirrorError::Denied(_)) if theirs.values().all(Option::is_none) => None,
                own => Some(own.clone()?),
            };
            Ok(SettingChanges::between(name, theirs, &own.unwrap_or_default()))
        }
    };
    theirs.into_iter().map(|(name, it)| (name.clone(), compare(&name, it))).collect()
}

impl SettingChanges {
    fn between(group: &str, theirs: GroupSettings, own: &GroupSettings) -> Self {
        let mut found = Self::default();
        for (name, value) in theirs {
            let key = config::group_keys().find(|it| it.name == name);
            match &value {
                Some(text) if key.is_none_or(|it| it.validate(text).is_err()) => {
                    let (setting, group) = (quoted(&format!("{name}={text}")), quoted(group));
                    found.warning =
                        Some(format!("Janus does not accept {setting} of group {group}"));
                }
                // A broker does not describe its internal settings.
                _ if own.get(&name).is_none_or(|it| *it == value) => {}
                _ => drop(found.changes.insert(name, value)),
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offsets(all: &[(i32, i64)]) -> GroupOffsets {
        all.iter().map(|(at, it)| (TopicPartition::new("t", *at), Committed::at(*it))).collect()
    }

    fn copy(theirs: &[(i32, i64)], own: &[(i32, i64)]) -> GroupCopy {
        GroupCopy {
            kind: GroupKind::Consumer,
            has_members: false,
            theirs: Positions { offsets: offsets(theirs), ..Positions::default() },
            own: offsets(own),
            is_disposable: false,
        }
    }

    #[test]
    fn a_copy_gets_placeholders_and_changes_and_loses_what_the_source_has_deleted() {
        let mut group = copy(&[(0, 5), (1, 90), (2, 7)], &[(0, 5), (1, 3), (3, 1), (4, 1)]);
        group.theirs.unstable.insert(TopicPartition::new("t", 4));
        assert_eq!(group.placeholders(), offsets(&[(2, 0)]));
        assert_eq!(group.removals(), offsets(&[(3, NO_OFFSET)]));
        assert_eq!(group.changes(|_| Some(20)), offsets(&[(1, 20), (2, 7)]));
    }

    #[test]
    fn a_group_starts_again_if_two_of_its_topics_drop_records_that_it_has_not_read() {
        let (first, second) = (TopicPartition::new("first", 0), TopicPartition::new("second", 0));
        let mut group = copy(&[], &[(0, 50)]);
        group.own.extend([(first.clone(), Committed::at(7)), (second.clone(), Committed::at(3))]);
        let rewinds = |ends: &[(&TopicPartition, i64)]| {
            group.rewinds(&ends.iter().map(|(at, end)| ((*at).clone(), *end)).collect())
        };
        assert_eq!(rewinds(&[(&first, 9), (&second, 3)]), offsets(&[(0, 0)]));
        assert_eq!(rewinds(&[(&first, 7), (&second, 3)]), offsets(&[]));
        assert_eq!(rewinds(&[(&first, 9)]), offsets(&[]));
    }

    #[test]
    fn a_group_that_could_not_be_read_may_need_every_record() {
        let groups = [("a", copy(&[(0, 9), (1, 9)], &[(0, 8)])), ("b", copy(&[], &[(0, 4)]))];
        let mut survey = Survey {
            groups: groups.map(|(name, it)| (name.to_owned(), it)).into(),
            failed: BTreeMap::new(),
            foreign: [("c".to_owned(), MirrorError::Denied(String::new()))].into(),
            started: BTreeSet::new(),
            completeness: Ok(()),
        };
        assert_eq!(Vec::from_iter(survey.lowest_offsets().unwrap().into_values()), [4, 0]);
        survey.failed.insert("d".into(), (GroupKind::Share, MirrorError::NotYet(String::new())));
        assert_eq!(survey.lowest_offsets(), None);
    }

    #[test]
    fn settings_are_set_and_removed_unless_janus_does_not_accept_them() {
        let of = |all: &[(&str, Option<&str>)]| -> GroupSettings {
            all.iter().map(|(name, it)| ((*name).into(), it.map(Into::into))).collect()
        };
        let (reset, level) = ("share.auto.offset.reset", "share.isolation.level");
        let wanted = [(reset, Some("earliest")), (level, None)];
        let theirs = of(&[wanted[0], wanted[1], ("future.setting", Some("1"))]);
        let own = of(&[(reset, None), (level, Some("read_committed")), ("other", Some("1"))]);
        let found = SettingChanges::between("g", theirs, &own);
        assert_eq!(found.changes, of(&wanted));
        assert!(found.warning.unwrap().contains("future.setting=1"));
    }
}
