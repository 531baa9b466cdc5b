//! Which brokers would delete data that the replicas of a partition keep.
//!
//! A topic takes most of its settings from each broker's defaults. So a replica that moves to a broker
//! with a shorter retention loses records there, and still counts as in sync.

use std::collections::BTreeMap;

use config::deletion::{DeletionOverrides, DeletionSettings, Difference};

/// Why a broker must not get a replica of a partition.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "broker {broker} would delete data of topic {topic} that broker {replica} keeps: {difference}"
)]
pub struct DeletesMore {
    pub broker: i32,
    pub topic: String,
    pub replica: i32,
    pub difference: Difference,
}

/// What each broker deletes. A broker whose settings are unknown is compared with no other.
#[derive(Clone, Debug, Default)]
pub struct DeletionRules {
    /// Empty if all brokers have the same settings.
    brokers: BTreeMap<i32, DeletionSettings>,
    topics: BTreeMap<String, DeletionOverrides>,
}

impl DeletionRules {
    pub fn new(mut brokers: BTreeMap<i32, DeletionSettings>) -> Self {
        if brokers.values().zip(brokers.values().skip(1)).all(|(a, b)| a == b) {
            brokers.clear();
        }
        Self { brokers, topics: BTreeMap::new() }
    }

    /// Whether any two brokers differ. If not, the topics' overrides do not matter.
    pub fn brokers_differ(&self) -> bool {
        !self.brokers.is_empty()
    }

    pub fn set_overrides(&mut self, topic: &str, overrides: DeletionOverrides) {
        self.topics.insert(topic.to_owned(), overrides);
    }

    /// Whether `broker` would delete data of `topic` that one of `replicas` keeps. A broker that is
    /// one of them has nothing more to lose.
    pub fn check(&self, topic: &str, replicas: &[i32], broker: i32) -> Result<(), DeletesMore> {
        let Some(own) = self.brokers.get(&broker).filter(|_| !replicas.contains(&broker)) else {
            return Ok(());
        };
        let overrides = self.topics.get(topic).copied().unwrap_or_default();
        let found = replicas.iter().find_map(|&replica| {
            let difference =
                own.deletes_more_than(self.brokers.get(&replica)?, topic, &overrides)?;
            Some(DeletesMore { broker, topic: topic.to_owned(), replica, difference })
        });
        found.map_or(Ok(()), Err)
    }
}
