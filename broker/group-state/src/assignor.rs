//! The server-side assignors, which compute the target assignment of a consumer or share group.

mod range;
mod simple;
#[cfg(test)]
mod tests;
mod uniform;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coordinator_state::Topic;

use crate::{Name, Partitions, TopicNames};

/// A value of `group.consumer.assignors` and of a consumer's `group.remote.assignor`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    /// Balances all partitions over the members, and moves as few as possible.
    Uniform,
    /// Gives each member a contiguous range of every topic, so that topics stay co-partitioned.
    Range,
    /// Lets several members share a partition. It is the only assignor of share groups.
    Simple,
}

/// The input of an assignor: a group's members and subscribed topics. It is cheap to build, because
/// it shares the large sets with the group instead of copying them.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct GroupSpec {
    /// The subscribed topics that exist.
    pub(crate) topics: Vec<Topic>,
    pub(crate) members: Vec<MemberSpec>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct MemberSpec {
    pub(crate) id: Name,
    pub(crate) instance_id: Option<Name>,
    pub(crate) named_topics: TopicNames,
    pub(crate) matched_topics: TopicNames,
    /// The member's previous target assignment.
    pub(crate) target: Arc<Partitions>,
}

impl Assignor {
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
            Self::Simple => "simple",
        }
    }

    /// Parses an assignor from its short name or the name of Kafka's class.
    pub fn from_setting(value: &str) -> Option<Self> {
        match value.trim_start_matches("org.apache.kafka.coordinator.group.assignor.") {
            "uniform" | "UniformAssignor" => Some(Self::Uniform),
            "range" | "RangeAssignor" => Some(Self::Range),
            _ => None,
        }
    }

    /// The new target assignment of every member.
    pub(crate) fn assign(self, spec: &GroupSpec) -> Vec<(Name, Partitions)> {
        let targets = match self {
            Self::Uniform => uniform::assign(spec),
            Self::Range => range::assign(spec),
            Self::Simple => simple::assign(spec),
        };
        spec.members.iter().map(|member| member.id.clone()).zip(targets).collect()
    }
}

impl GroupSpec {
    /// The number of partitions plus subscriptions, as an estimate of the assignor's work.
    pub(crate) fn work_estimate(&self) -> usize {
        let partitions = self.topics.iter().map(|topic| topic.partitions as usize);
        let subscriptions =
            self.members.iter().map(|it| it.named_topics.len() + it.matched_topics.len());
        partitions.chain(subscriptions).sum()
    }

    /// The topics, grouped by the indexes of the members that subscribe to them.
    fn topics_by_subscribers(&self) -> BTreeMap<Vec<usize>, Vec<&Topic>> {
        let mut subscribers: BTreeMap<&Name, Vec<usize>> = BTreeMap::new();
        for (index, member) in self.members.iter().enumerate() {
            for name in BTreeSet::union(&member.named_topics, &member.matched_topics) {
                subscribers.entry(name).or_default().push(index);
            }
        }
        let mut grouped: BTreeMap<Vec<usize>, Vec<&Topic>> = BTreeMap::new();
        for topic in &self.topics {
            if let Some(members) = subscribers.remove(&topic.name) {
                grouped.entry(members).or_default().push(topic);
            }
        }
        grouped
    }
}
