//! Decides what the target's topics lack, from the metadata of both clusters.

use std::collections::BTreeMap;
use std::sync::Arc;

use metadata::{Mirror, MirrorState, Uuid};

use super::CopierOptions;
use crate::cluster::{Layout, TopicLayout};

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan<'a> {
    /// The source topics that have no topic in the target.
    pub(super) missing: Vec<SourceTopic<'a>>,
    /// The source topics whose name is taken by a topic that is not their mirror.
    pub(super) conflicts: Vec<Conflict<'a>>,
    /// The mirrors that need more partitions, and how many in all.
    pub(super) too_small: Vec<(&'a Mirror, i32)>,
    /// The mirrors whose source topic seems to be gone.
    pub(super) orphans: Vec<&'a Mirror>,
    /// The source topics that this mirror has promoted, and that it never copies again.
    pub(super) finished: Vec<&'a Arc<str>>,
    /// The source topics that have the name of one that this mirror has promoted, but another id.
    pub(super) recreated: Vec<&'a Arc<str>>,
}

impl<'a> Plan<'a> {
    /// The source topics that cannot get a mirror, and why.
    pub(super) fn rejections(&self, name: &str) -> Vec<(&'a Arc<str>, String)> {
        let recreated = self.recreated.iter().map(|&topic| {
            let why = format!(
                "topic {topic} of the source is not the one that mirror {name} has promoted, and is \
                 not copied; use a mirror with another name for it"
            );
            (topic, why)
        });
        self.conflicts
            .iter()
            .map(|it| (it.source.name, it.explanation(name)))
            .chain(recreated)
            .collect()
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct SourceTopic<'a> {
    pub(super) name: &'a Arc<str>,
    pub(super) layout: &'a TopicLayout,
    pub(super) target_name: Arc<str>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Conflict<'a> {
    pub(super) source: SourceTopic<'a>,
    pub(super) topic_id: Uuid,
    /// The mirror that the existing topic has under another name, or of another topic.
    pub(super) mirror: Option<&'a Mirror>,
}

impl Conflict<'_> {
    /// A topic that this mirror has promoted is never taken over again, because a copier that
    /// restarts with the same arguments would make it read-only.
    pub(super) fn may_take_over(&self, name: &str) -> bool {
        self.mirror.is_none_or(|it| it.state.is_promoted() && *it.name != *name)
    }

    pub(super) fn explanation(&self, name: &str) -> String {
        let topic = &self.source.target_name;
        match self.mirror.filter(|_| !self.may_take_over(name)) {
            Some(other) => format!(
                "topic {topic} already belongs to mirror {}, as a copy of {}",
                other.name, other.source.topic
            ),
            None => format!(
                "topic {topic} already exists in the target; delete it, use --prefix, or take it over with --existing"
            ),
        }
    }
}

impl CopierOptions {
    /// Whether a mirrored topic is one that this copier is responsible for.
    pub(super) fn owns(&self, mirror: &Mirror) -> bool {
        mirror.name == self.name
            && self.topics.matches(&mirror.source.topic)
            && mirror.topic.strip_prefix(&self.prefix) == Some(&*mirror.source.topic)
    }
}

/// `mirrors` are all mirrored topics of the target, and `former` the former ones of this mirror.
pub(super) fn plan<'a>(
    options: &CopierOptions,
    is_selected: impl Fn(&str) -> bool,
    source: &'a Layout,
    target: &Layout,
    mirrors: &'a [Mirror],
    former: &[Mirror],
) -> Plan<'a> {
    let mut plan = Plan::default();
    let by_topic = BTreeMap::from_iter(mirrors.iter().map(|it| (&*it.topic, it)));
    let promoted = mirrors.iter().filter(|it| it.state.is_promoted() && options.owns(it));
    let promoted = BTreeMap::from_iter(promoted.chain(former).map(|it| (&*it.topic, it)));
    for (name, layout) in
        source.topics.iter().filter(|(name, it)| !it.is_internal && is_selected(name))
    {
        let topic =
            SourceTopic { name, layout, target_name: format!("{}{name}", options.prefix).into() };
        if let Some(promoted) = promoted.get(&*topic.target_name) {
            match promoted.source.topic_id == layout.id {
                true => plan.finished.push(name),
                false => plan.recreated.push(name),
            }
            continue;
        }
        let (mirror, existing) =
            (by_topic.get(&*topic.target_name).copied(), target.topics.get(&topic.target_name));
        match (mirror, mirror.map(|it| it.topic_id).or(existing.map(|it| it.id))) {
            (Some(mirror), _) if options.owns(mirror) => {
                let is_too_small = existing.is_some_and(|it| {
                    it.id == mirror.topic_id && it.leaders.len() < layout.leaders.len()
                });
                if is_too_small
                    && mirror.state == MirrorState::Following
                    && mirror.source.topic_id == layout.id
                {
                    plan.too_small.push((mirror, layout.leaders.len() as i32));
                }
            }
            (mirror, Some(topic_id)) => {
                plan.conflicts.push(Conflict { source: topic, topic_id, mirror })
            }
            (_, None) => plan.missing.push(topic),
        }
    }
    plan.orphans.extend(mirrors.iter().filter(|it| {
        options.owns(it)
            && it.state.has_source()
            && source.topic(&it.source.topic, it.source.topic_id).is_none()
    }));
    plan
}

#[cfg(test)]
mod tests {
    use metadata::MirrorSource;

    use super::*;
    use crate::Selection;
    use crate::cluster::Leader;

    fn layout(topics: &[(&str, u128, usize)]) -> Layout {
        let topic = |&(name, id, partitions): &(&str, u128, usize)| {
            let leaders = vec![Leader::NONE; partitions];
            (name.into(), TopicLayout { id: Uuid::from_u128(id), is_internal: false, leaders })
        };
        Layout { topics: topics.iter().map(topic).collect() }
    }

    fn mirror(topic: &str, name: &str, source_id: u128, state: MirrorState) -> Mirror {
        let source = MirrorSource {
            cluster_id: "c".into(),
            topic: topic.into(),
            topic_id: Uuid::from_u128(source_id),
        };
        Mirror {
            topic: topic.into(),
            topic_id: Uuid::from_u128(9),
            name: name.into(),
            source,
            state,
        }
    }

    #[test]
    fn only_missing_topics_are_created_and_only_writable_ones_of_others_are_taken_over() {
        let (topics, groups) = (Selection::default(), Selection::default());
        let options = CopierOptions {
            name: "dr".into(),
            topics,
            groups,
            prefix: String::new(),
            takes_over: true,
            is_tiered: false,
            bytes_per_second: None,
        };
        let promoted = MirrorState::Promoted { leader_epoch: 1, partitions: 1 };
        let names = ["new", "grown", "recreated", "local", "ours", "theirs", "busy"];
        let mut source = layout(&names.map(|it| (it, 1, 2)));
        source.topics.extend(layout(&[("deleted", 1, 2), ("successor", 3, 2)]).topics);
        let former = ["deleted", "successor"].map(|it| mirror(it, "dr", 1, promoted));
        let target = layout(&names.map(|it| (it, 9, 1))[1..]);
        let mirrors = [
            mirror("grown", "dr", 1, MirrorState::Following),
            mirror("recreated", "dr", 2, MirrorState::Following),
            mirror("ours", "dr", 1, promoted),
            mirror("theirs", "old", 1, promoted),
            mirror("busy", "old", 1, MirrorState::Following),
        ];
        let plan = plan(&options, |_| true, &source, &target, &mirrors, &former);
        let names = |all: &[&Arc<str>]| Vec::from_iter(all.iter().map(ToString::to_string));
        assert_eq!(names(&plan.finished), ["deleted", "ours"]);
        assert_eq!(names(&plan.recreated), ["successor"]);
        assert_eq!(Vec::from_iter(plan.missing.iter().map(|it| &**it.name)), ["new"]);
        assert_eq!((plan.too_small, plan.orphans), (vec![(&mirrors[0], 2)], vec![&mirrors[1]]));
        let conflicts = plan.conflicts.iter().map(|it| (&**it.source.name, it.may_take_over("dr")));
        assert_eq!(Vec::from_iter(conflicts), [("busy", false), ("local", true), ("theirs", true)]);
    }
}
