//! The partitions for which a share group has state in the share coordinator.

use std::collections::{BTreeMap, BTreeSet};

use coordinator_state::Topic;
use uuid::Uuid;

use crate::Name;

/// The state of each topic, by its id.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct StatePartitions(pub(super) BTreeMap<Uuid, TopicState>);

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct TopicState {
    pub(super) name: Name,
    pub(super) initialized: BTreeSet<i32>,
    /// The partitions whose state is being created, or reset if they are also `initialized`.
    pub(super) initializing: BTreeSet<i32>,
    pub(super) is_deleting: bool,
}

impl StatePartitions {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a call to the share coordinator has not succeeded yet.
    pub(crate) fn has_unfinished_calls(&self) -> bool {
        self.0.values().any(|it| it.is_deleting || !it.initializing.is_empty())
    }

    /// How many of a topic's partitions, from the first on, may be assigned.
    pub(crate) fn assignable_count(&self, topic: &Topic) -> i32 {
        let Some(state) = self.0.get(&topic.id) else { return 0 };
        let is_assignable =
            |index: &i32| state.initialized.contains(index) && !state.initializing.contains(index);
        (0..topic.partitions).take_while(is_assignable).count() as i32
    }

    /// Starts to initialize the partitions of a topic that have no state, unless its state is being
    /// deleted.
    pub(super) fn add_missing(&mut self, topic: &Topic) -> &mut TopicState {
        let state = self.0.entry(topic.id).or_default();
        state.name = topic.name.clone();
        if !state.is_deleting {
            let missing = (0..topic.partitions).filter(|it| !state.initialized.contains(it));
            state.initializing.extend(missing);
        }
        state
    }
}
