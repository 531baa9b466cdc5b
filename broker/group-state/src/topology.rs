//! The topology of a streams application, as a joining member sends it, and its validation.

mod configured;
mod repartition;

use std::collections::{BTreeMap, BTreeSet};

use kafka::ErrorCode;

use crate::Name;
pub(crate) use configured::summarize;
pub use configured::{ConfiguredSubtopology, ConfiguredTopology, INPUT_PARTITIONS_MAX, NotReady};

/// Every assignment repeats the ids of its subtopologies. Kafka Streams uses decimal numbers.
const SUBTOPOLOGY_ID_BYTES_MAX: usize = 255;
const TOPIC_NAME_BYTES_MAX: usize = 249;
const COORDINATOR_TOPICS: [&str; 3] =
    ["__consumer_offsets", "__transaction_state", "__share_group_state"];

/// The topics that an application reads and maintains. Lists keep the client's order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Topology {
    pub epoch: i32,
    pub subtopologies: Vec<Subtopology>,
}

/// A part of a topology that is connected to the other parts only through topics.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Subtopology {
    pub id: Name,
    /// The inputs that the user must create.
    pub source_topics: Vec<Name>,
    pub source_patterns: Vec<Name>,
    pub changelog_topics: Vec<InternalTopic>,
    pub repartition_sinks: Vec<Name>,
    pub repartition_sources: Vec<InternalTopic>,
    pub copartition_groups: Vec<CopartitionGroup>,
}

/// A changelog or repartition topic, which the coordinator has the broker create.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct InternalTopic {
    pub name: Name,
    /// Zero if the coordinator derives the count.
    pub partitions: i32,
    /// Zero or -1 for the broker's default.
    pub replication_factor: i16,
    pub configs: Vec<(Name, Name)>,
}

/// Inputs that must have the same partition count, as indexes into the subtopology's lists.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CopartitionGroup {
    pub source_topics: Vec<i16>,
    pub source_patterns: Vec<i16>,
    pub repartition_sources: Vec<i16>,
}

/// Why a topology cannot run, whichever topics exist. The application must be changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TopologyError {
    #[error("a streams application must not use the broker's internal topic {0}")]
    CoordinatorTopic(Name),
    #[error("'{0:.300}' is not a valid topic name")]
    InvalidTopicName(Name),
    #[error("source topics must be named: for a pattern, set group.protocol=classic")]
    SourcePattern,
    #[error("a subtopology id is longer than {SUBTOPOLOGY_ID_BYTES_MAX} bytes")]
    LongSubtopologyId,
    #[error("two subtopologies have the id {0}")]
    DuplicateSubtopology(Name),
    #[error("subtopology {0} reads no topic")]
    NoInput(Name),
    #[error("a copartition group of subtopology {0} refers to a topic that it does not read")]
    CopartitionIndex(Name),
    #[error("changelog topic {0} must not set a partition count: it has one partition per task")]
    ChangelogPartitions(Name),
    #[error("repartition topic {0} has a negative partition count, or two different ones")]
    RepartitionPartitions(Name),
    #[error("repartition topic {0} has no partition count, and no source topic leads to it")]
    UnreachableRepartitionTopic(Name),
}

impl From<&TopologyError> for ErrorCode {
    fn from(error: &TopologyError) -> Self {
        match error {
            TopologyError::SourcePattern => Self::InvalidRequest,
            _ => Self::StreamsInvalidTopology,
        }
    }
}

impl Topology {
    /// Checks everything that does not depend on the cluster's topics. The order of the checks
    /// gives a topology with several errors the same error code as in Kafka.
    pub fn validate(&self) -> Result<(), TopologyError> {
        self.topics().try_for_each(validate_topic_name)?;
        if self.subtopologies.iter().any(|it| !it.source_patterns.is_empty()) {
            return Err(TopologyError::SourcePattern);
        }
        let mut ids = BTreeSet::new();
        for subtopology in &self.subtopologies {
            subtopology.validate()?;
            if !ids.insert(&subtopology.id) {
                return Err(TopologyError::DuplicateSubtopology(subtopology.id.clone()));
            }
        }
        let mut declared = BTreeMap::new();
        for InternalTopic { name, partitions, .. } in self.repartition_topics() {
            if *partitions < 0 || *declared.entry(name).or_insert(partitions) != partitions {
                return Err(TopologyError::RepartitionPartitions(name.clone()));
            }
        }
        let counts = repartition::partition_counts(self, |_| 1);
        match self.repartition_topics().find(|it| !counts.contains_key(&it.name)) {
            Some(topic) => Err(TopologyError::UnreachableRepartitionTopic(topic.name.clone())),
            None => Ok(()),
        }
    }

    /// Every topic that the topology names, with repetitions. A member must be authorized for all.
    pub fn topics(&self) -> impl Iterator<Item = &Name> {
        self.subtopologies.iter().flat_map(|it| {
            let changelogs = it.changelog_topics.iter().map(|topic| &topic.name);
            it.inputs().chain(&it.repartition_sinks).chain(changelogs)
        })
    }

    /// Whether two topologies differ at most in the order of their subtopologies.
    pub fn is_equivalent_to(&self, other: &Self) -> bool {
        self.epoch == other.epoch && self.by_id() == other.by_id()
    }

    fn by_id(&self) -> BTreeMap<&Name, &Subtopology> {
        self.subtopologies.iter().map(|it| (&it.id, it)).collect()
    }

    fn repartition_topics(&self) -> impl Iterator<Item = &InternalTopic> {
        self.subtopologies.iter().flat_map(|it| &it.repartition_sources)
    }
}

impl Subtopology {
    /// The topics that the active tasks read and commit offsets for.
    pub fn inputs(&self) -> impl Iterator<Item = &Name> {
        self.source_topics.iter().chain(self.repartition_sources.iter().map(|it| &it.name))
    }

    fn validate(&self) -> Result<(), TopologyError> {
        if self.id.len() > SUBTOPOLOGY_ID_BYTES_MAX {
            return Err(TopologyError::LongSubtopologyId);
        }
        if self.inputs().next().is_none() {
            return Err(TopologyError::NoInput(self.id.clone()));
        }
        if let Some(topic) = self.changelog_topics.iter().find(|it| it.partitions != 0) {
            return Err(TopologyError::ChangelogPartitions(topic.name.clone()));
        }
        let are_below = |indexes: &[i16], len: usize| {
            indexes.iter().all(|it| usize::try_from(*it).is_ok_and(|index| index < len))
        };
        let is_in_range = |group: &CopartitionGroup| {
            are_below(&group.source_topics, self.source_topics.len())
                && are_below(&group.source_patterns, self.source_patterns.len())
                && are_below(&group.repartition_sources, self.repartition_sources.len())
        };
        if !self.copartition_groups.iter().all(is_in_range) {
            return Err(TopologyError::CopartitionIndex(self.id.clone()));
        }
        Ok(())
    }
}

fn validate_topic_name(name: &Name) -> Result<(), TopologyError> {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if COORDINATOR_TOPICS.contains(&&**name) {
        Err(TopologyError::CoordinatorTopic(name.clone()))
    } else if matches!(&**name, "" | "." | "..")
        || name.len() > TOPIC_NAME_BYTES_MAX
        || !name.bytes().all(is_legal)
    {
        Err(TopologyError::InvalidTopicName(name.clone()))
    } else {
        Ok(())
    }
}
