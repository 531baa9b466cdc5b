//! The age and the problem of each group that the copier copies.

use std::collections::BTreeMap;

use super::survey::Survey;
use crate::cluster::{GroupKind, GroupKinds};
use crate::error::{MirrorError, Result, quoted};
use crate::progress::{self, GroupsProgress, MirrorProgress};

/// How many groups of one kind the progress names.
const NAMES_MAX: usize = 5;

#[derive(Debug)]
struct GroupState {
    kind: GroupKind,
    /// When the source had the offsets that the target has.
    copied_ms: Option<i64>,
    /// When this copier first saw the group.
    seen_ms: i64,
    /// Why the last attempt to copy its offsets has failed.
    problem: Option<String>,
    /// The outcome of the last attempt to copy its settings, with a warning.
    settings: Option<Result<Option<String>>>,
}

/// The groups have their names in the source.
#[derive(Debug, Default)]
pub(super) struct GroupStates {
    copied: BTreeMap<String, GroupState>,
    /// The groups that may read the mirrored topics, and why their offsets cannot be read.
    unknown: BTreeMap<String, MirrorError>,
    /// Why the last listing was incomplete, and when the last complete one began.
    listing_problem: Option<String>,
    listed_ms: Option<i64>,
}

impl GroupStates {
    /// Continues from what the previous copier has reported.
    pub(super) fn restore(
        stored: &MirrorProgress,
        is_selected: impl Fn(&str) -> bool,
        seen_ms: i64,
    ) -> Self {
        let copied_ms = progress::summary(stored).and_then(|it| it.groups.copied_ms);
        let groups = progress::copied_groups(stored).into_iter().filter(|it| is_selected(&it.0));
        let state = |kind| GroupState { kind, copied_ms, seen_ms, problem: None, settings: None };
        let copied = groups.map(|(name, kind)| (name, state(kind))).collect();
        Self { copied, listed_ms: copied_ms, ..Self::default() }
    }

    pub(super) fn kinds(&self) -> GroupKinds {
        self.copied.iter().map(|(name, it)| (name.clone(), it.kind)).collect()
    }

    /// Since when some group has waited for its offsets, even if it has none yet.
    pub(super) fn waiting_since_ms(&self) -> Option<i64> {
        let each = self.copied.values().map(|it| it.copied_ms.unwrap_or(it.seen_ms));
        each.chain(self.listed_ms).min()
    }

    pub(super) fn has_tried_settings(&self, group: &str) -> bool {
        self.copied.get(group).is_some_and(|it| it.settings.is_some())
    }

    /// Takes a survey that began at `at_ms`.
    pub(super) fn on_surveyed(&mut self, survey: &Survey, at_ms: i64) {
        self.listing_problem = survey.completeness.as_ref().err().map(ToString::to_string);
        self.listed_ms = if survey.completeness.is_ok() { Some(at_ms) } else { self.listed_ms };
        for (name, error) in survey.foreign.iter().filter(|it| !self.unknown.contains_key(it.0)) {
            tracing::warn!("not copying group {}: {error}", quoted(name));
        }
        self.unknown = survey.foreign.clone();
        for (name, (_, error)) in &survey.failed {
            match self.copied.get_mut(name) {
                Some(state) => state.problem = Some(error.to_string()),
                None => drop(self.unknown.insert(name.clone(), error.clone())),
            }
        }
        for (name, group) in &survey.groups {
            let before = self.copied.remove(name);
            if group.is_used() {
                let kind = group.kind;
                let new = GroupState {
                    kind,
                    copied_ms: None,
                    seen_ms: at_ms,
                    problem: None,
                    settings: None,
                };
                self.copied.insert(name.clone(), GroupState { kind, ..before.unwrap_or(new) });
            }
            if group.is_equal() {
                self.on_copied(name, Ok(()), at_ms);
            }
        }
    }

    /// Takes the outcome of copying the offsets that the source had at `at_ms`.
    pub(super) fn on_copied(&mut self, group: &str, outcome: Result<()>, at_ms: i64) {
        let Some(state) = self.copied.get_mut(group) else { return };
        state.copied_ms = state.copied_ms.max(outcome.is_ok().then_some(at_ms));
        state.problem = outcome.err().map(|it| it.to_string());
    }

    pub(super) fn on_rewound(&mut self, group: &str) {
        self.copied.get_mut(group).into_iter().for_each(|it| it.copied_ms = None);
    }

    pub(super) fn on_settings_copied(&mut self, group: &str, outcome: Result<Option<String>>) {
        self.copied.get_mut(group).into_iter().for_each(|it| it.settings = Some(outcome.clone()));
    }

    pub(super) fn progress(&self) -> GroupsProgress {
        let mut by_age = Vec::from_iter(&self.copied);
        by_age.sort_by_key(|(_, it)| it.copied_ms);
        let (foreign, unread): (Vec<_>, Vec<_>) =
            self.unknown.iter().partition(|(_, it)| matches!(it, MirrorError::Denied(_)));
        let problems = by_age.iter().filter_map(|(name, it)| {
            let of_settings = it.settings.as_ref().and_then(|it| it.as_ref().err());
            Some((*name, it.problem.clone().or(of_settings.map(ToString::to_string))?))
        });
        let problems =
            Vec::from_iter(problems.chain(unread.iter().map(|(name, it)| (*name, it.to_string()))));
        let problem = problems.first().map(|(name, problem)| {
            let group = format!("group {}", quoted(name));
            let first = quoted(&if problem.contains(&group) {
                problem.clone()
            } else {
                format!("{group}: {problem}")
            });
            match &problems[1..] {
                [] => first,
                others => format!("{first}; not copied either: {}", some_names(others)),
            }
        });
        let foreign_warning = foreign.first().map(|(_, error)| {
            format!(
                "not copying the offsets of {}: {error}; grant it, or pass --exclude-groups",
                some_names(&foreign)
            )
        });
        let of_settings = || self.copied.values().find_map(|it| it.settings.clone()?.ok()?);
        GroupsProgress {
            count: self.copied.len(),
            oldest: by_age.first().map(|(name, _)| quoted(name)),
            copied_ms: by_age
                .first()
                .map_or(self.listed_ms, |(_, it)| it.copied_ms.min(self.listed_ms)),
            problem: problem.or_else(|| self.listing_problem.clone()),
            failed: problems.len() + foreign.len(),
            warning: foreign_warning.or_else(of_settings),
        }
    }
}

fn some_names<T>(groups: &[(&String, T)]) -> String {
    let names = Vec::from_iter(groups.iter().take(NAMES_MAX).map(|it| it.0.as_str()));
    match (quoted(&names.join(", ")), groups.len() - names.len()) {
        (names, 0) => names,
        (names, more) => format!("{names} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::{Committed, GroupOffsets, Positions};
    use crate::copier::survey::GroupCopy;

    fn survey(groups: &[(&str, i64, i64)]) -> Survey {
        let at =
            |it| GroupOffsets::from([(metadata::TopicPartition::new("t", 0), Committed::at(it))]);
        let groups = groups.iter().map(|&(name, theirs, own)| {
            let theirs = Positions { offsets: at(theirs), ..Positions::default() };
            let kind = GroupKind::Consumer;
            let own = at(own);
            (name.into(), GroupCopy { kind, has_members: false, theirs, own, is_disposable: false })
        });
        let foreign = [("theirs".to_owned(), MirrorError::Denied("denied".into()))].into();
        let (failed, started) = Default::default();
        Survey { groups: groups.collect(), failed, foreign, started, completeness: Ok(()) }
    }

    #[test]
    fn each_group_ages_alone_and_a_foreign_one_is_only_named() {
        let mut states = GroupStates::default();
        states.on_surveyed(&survey(&[("a", 1, 1), ("b", 1, 1)]), 10);
        states.on_surveyed(&survey(&[("a", 2, 1), ("b", 2, 1)]), 20);
        states.on_copied("a", Ok(()), 20);
        states.on_copied("b", Err(MirrorError::HasMembers("b".into())), 20);
        let progress = states.progress();
        assert_eq!((progress.oldest.as_deref(), progress.copied_ms), (Some("b"), Some(10)));
        assert!(progress.problem.unwrap().starts_with("group b has members"));
        assert!(progress.warning.unwrap().contains("theirs"));
        assert_eq!((progress.count, progress.failed), (2, 2));

        states.on_surveyed(&survey(&[("a", 2, 2), ("b", 2, 2), ("new", 1, 0)]), 30);
        let progress = states.progress();
        assert_eq!((progress.oldest.as_deref(), progress.copied_ms), (Some("new"), None));
    }
}
