//! Applies a topology to the cluster's topics: counts its tasks, checks copartitioning, and lists
//! the internal topics to create.

use std::collections::{BTreeMap, BTreeSet};

use coordinator_state::ClusterMetadataView;

use super::{CopartitionGroup, InternalTopic, Subtopology, Topology, TopologyError, repartition};
use crate::Name;

/// The maximum sum of the partition counts of all subtopologies' inputs, which also bounds the tasks.
/// Many subtopologies may read the same topic, so the size of the cluster is no bound.
pub const INPUT_PARTITIONS_MAX: usize = 100_000;

/// A topology whose partition counts are all known and consistent.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConfiguredTopology {
    pub subtopologies: BTreeMap<Name, ConfiguredSubtopology>,
    /// The partition count of each changelog and repartition topic, whether or not it exists.
    pub internal_partitions: BTreeMap<Name, i32>,
    /// The topics that must be created before tasks are assigned, as CreateTopics takes them: with
    /// their partition counts, and with -1 for the default replication factor.
    pub missing_topics: Vec<InternalTopic>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConfiguredSubtopology {
    /// The number of tasks, which is the largest partition count of an input.
    pub tasks: i32,
    /// Whether the tasks have changelogs. Only such tasks get standbys.
    pub is_stateful: bool,
    /// The partition counts of the source and repartition topics.
    pub inputs: BTreeMap<Name, i32>,
}

/// Why a topology does not fit the cluster's topics. No internal topic is created meanwhile.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotReady {
    /// Kafka stores a topology before it has checked all of it, so a log can hold an invalid one.
    #[error(transparent)]
    Invalid(#[from] TopologyError),
    /// The user must create the topics.
    #[error("missing source topics: {}", summarize(.0.iter()))]
    MissingSourceTopics(BTreeSet<Name>),
    /// The user must repartition one of the inputs.
    #[error(
        "topics {} and {} must be copartitioned, but their partition counts are {} and {}",
        .0.0, .1.0, .0.1, .1.1
    )]
    NotCopartitioned((Name, i32), (Name, i32)),
    /// Typically, partitions were added to a source topic. The user must reset the application.
    #[error("internal topic {topic} needs {expected} partitions, but has {found}")]
    WrongPartitionCount { topic: Name, expected: i32, found: i32 },
    #[error("the topology reads {0} partitions, and the limit is {INPUT_PARTITIONS_MAX}")]
    TooManyPartitions(usize),
}

/// The partition counts that are known so far.
struct PartitionCounts<'a> {
    existing: BTreeMap<&'a Name, i32>,
    /// The counts that the internal topics need.
    derived: BTreeMap<&'a Name, i32>,
}

impl Topology {
    /// Derives the tasks and internal topics from the partition counts of the source topics.
    pub fn configure(
        &self,
        cluster: &dyn ClusterMetadataView,
    ) -> Result<ConfiguredTopology, NotReady> {
        self.validate()?;
        let existing: BTreeMap<&Name, i32> =
            self.topics().filter_map(|it| Some((it, cluster.topic(it)?.partitions))).collect();
        let sources = self.subtopologies.iter().flat_map(|it| &it.source_topics);
        let missing = BTreeSet::from_iter(sources.filter(|it| !existing.contains_key(it)).cloned());
        if !missing.is_empty() {
            return Err(NotReady::MissingSourceTopics(missing));
        }
        let inherited = repartition::partition_counts(self, |it| existing[it]);
        let derived = self.repartition_topics().map(|it| (&it.name, inherited[&it.name])).collect();
        let mut counts = PartitionCounts { existing, derived };
        for (subtopology, group) in self.copartition_groups() {
            counts.copartition(subtopology, group);
        }
        for (subtopology, group) in self.copartition_groups() {
            counts.check_copartitioned(subtopology, group)?;
        }

        let configured = self.subtopologies.iter().map(|it| (it.id.clone(), counts.configure(it)));
        let subtopologies = BTreeMap::from_iter(configured);
        let inputs = subtopologies.values().flat_map(|it| it.inputs.values());
        let partitions = inputs.map(|count| *count as usize).sum();
        if partitions > INPUT_PARTITIONS_MAX {
            return Err(NotReady::TooManyPartitions(partitions));
        }
        counts.add_changelogs(self, &subtopologies)?;
        Ok(ConfiguredTopology {
            subtopologies,
            missing_topics: counts.missing_topics(self)?,
            internal_partitions: counts.derived.iter().map(|it| ((*it.0).clone(), *it.1)).collect(),
        })
    }

    fn copartition_groups(&self) -> impl Iterator<Item = (&Subtopology, &CopartitionGroup)> {
        let subtopologies = self.subtopologies.iter();
        subtopologies.flat_map(|it| it.copartition_groups.iter().map(move |group| (it, group)))
    }
}

impl<'a> PartitionCounts<'a> {
    /// The count that an input has, or else the count that it will be created with.
    fn of(&self, topic: &Name) -> i32 {
        self.existing.get(topic).copied().unwrap_or_else(|| self.derived[topic])
    }

    /// Gives a group's repartition topics the count of a topic that cannot adapt: a source topic,
    /// or one with a fixed count. If all can adapt, the largest count wins.
    fn copartition(&mut self, subtopology: &'a Subtopology, group: &CopartitionGroup) {
        let (sources, repartitioned) = copartitioned_topics(subtopology, group);
        let (fixed, flexible): (Vec<_>, Vec<_>) = repartitioned.partition(|it| it.partitions > 0);
        let rigid = sources.chain(fixed.iter().map(|it| &it.name)).next();
        let largest = || flexible.iter().map(|it| self.of(&it.name)).max();
        if let Some(count) = rigid.map(|it| self.of(it)).or_else(largest) {
            self.derived.extend(flexible.iter().map(|it| (&it.name, count)));
        }
    }

    fn check_copartitioned(
        &self,
        subtopology: &Subtopology,
        group: &CopartitionGroup,
    ) -> Result<(), NotReady> {
        let (sources, repartitioned) = copartitioned_topics(subtopology, group);
        let mut topics = (sources.map(|it| (it.clone(), self.existing[it])))
            .chain(repartitioned.map(|it| (it.name.clone(), self.derived[&it.name])));
        let Some(first) = topics.next() else { return Ok(()) };
        match topics.find(|it| it.1 != first.1) {
            Some(other) => Err(NotReady::NotCopartitioned(first, other)),
            None => Ok(()),
        }
    }

    fn configure(&self, subtopology: &Subtopology) -> ConfiguredSubtopology {
        let inputs = BTreeMap::from_iter(subtopology.inputs().map(|it| (it.clone(), self.of(it))));
        ConfiguredSubtopology {
            tasks: inputs.values().copied().max().expect("a valid subtopology has an input"),
            is_stateful: !subtopology.changelog_topics.is_empty(),
            inputs,
        }
    }

    /// Gives each changelog a partition for each task that writes it.
    fn add_changelogs(
        &mut self,
        topology: &'a Topology,
        configured: &BTreeMap<Name, ConfiguredSubtopology>,
    ) -> Result<(), NotReady> {
        let mut changelogs: BTreeMap<&Name, i32> = BTreeMap::new();
        for subtopology in &topology.subtopologies {
            for topic in &subtopology.changelog_topics {
                let count = changelogs.entry(&topic.name).or_default();
                *count = configured[&subtopology.id].tasks.max(*count);
            }
        }
        for (topic, expected) in changelogs {
            // The changelog may also be a repartition topic, whose count is already decided.
            check_count(topic, expected, *self.derived.entry(topic).or_insert(expected))?;
        }
        Ok(())
    }

    fn missing_topics(&self, topology: &Topology) -> Result<Vec<InternalTopic>, NotReady> {
        let changelogs = topology.subtopologies.iter().flat_map(|it| &it.changelog_topics);
        let mut missing = BTreeMap::new();
        for topic in topology.repartition_topics().chain(changelogs) {
            let partitions = self.derived[&topic.name];
            if let Some(found) = self.existing.get(&topic.name) {
                check_count(&topic.name, partitions, *found)?;
            } else {
                let replication_factor =
                    if topic.replication_factor == 0 { -1 } else { topic.replication_factor };
                let topic_to_create =
                    InternalTopic { partitions, replication_factor, ..topic.clone() };
                missing.insert(&topic.name, topic_to_create);
            }
        }
        Ok(missing.into_values().collect())
    }
}

/// The source topics and the repartition topics of a validated copartition group.
fn copartitioned_topics<'a>(
    subtopology: &'a Subtopology,
    group: &CopartitionGroup,
) -> (impl Iterator<Item = &'a Name>, impl Iterator<Item = &'a InternalTopic>) {
    (
        group.source_topics.iter().map(|it| &subtopology.source_topics[*it as usize]),
        group.repartition_sources.iter().map(|it| &subtopology.repartition_sources[*it as usize]),
    )
}

fn check_count(topic: &Name, expected: i32, found: i32) -> Result<(), NotReady> {
    if expected == found {
        return Ok(());
    }
    Err(NotReady::WrongPartitionCount { topic: topic.clone(), expected, found })
}

/// Lists the first few topics, so that a status stays short.
pub(crate) fn summarize<'a>(topics: impl ExactSizeIterator<Item = &'a Name>) -> String {
    const LISTED_MAX: usize = 5;
    let unlisted = topics.len().saturating_sub(LISTED_MAX);
    let listed = Vec::from_iter(topics.take(LISTED_MAX).map(|it| &**it)).join(", ");
    if unlisted == 0 { listed } else { format!("{listed} and {unlisted} more") }
}
