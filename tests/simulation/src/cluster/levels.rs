//! Checks that a server that is capped at an older feature level is never sent metadata records of
//! a newer level.
//!
//! A capped server runs the current code and could decode every record, so the checks inspect the
//! committed records instead.

use std::collections::BTreeMap;

use metadata::features::{LATEST, Level};
use metadata::{ClusterImage, Record, Uuid};

#[derive(Default)]
pub struct FeatureLevelChecker {
    /// The highest feature level that each server's latest process supports, by node id.
    running: BTreeMap<i32, Level>,
    /// The highest feature level that each registered process supports, by incarnation id.
    registered: BTreeMap<Uuid, Level>,
}

impl FeatureLevelChecker {
    pub fn record_start(&mut self, id: i32, cap: Level) {
        self.running.insert(id, cap);
    }

    /// Checks a metadata commit against the servers' feature levels. `before` is the finalized
    /// level before the commit of `records`, and `image` is the metadata after it.
    pub fn check_and_record_commit(
        &mut self,
        before: Level,
        records: &[Record],
        image: &ClusterImage,
    ) -> Result<(), String> {
        let level = image.janus_version();
        if level < before {
            return Err(format!("the feature level decreased from {before} to {level}"));
        }
        for record in records {
            if record.required_janus_version() > level {
                return Err(format!(
                    "a record of level {} was committed at level {level}",
                    record.required_janus_version()
                ));
            }
            if let Record::Broker(broker) = record {
                let cap = self.running.get(&broker.id).copied().unwrap_or(LATEST);
                self.registered.entry(broker.incarnation).or_insert(cap);
            }
        }
        let is_old = |incarnation| self.registered.get(incarnation).is_some_and(|cap| *cap < level);
        match image.brokers.values().find(|it| is_old(&it.incarnation)) {
            Some(old) => Err(format!(
                "level {level} is finalized, but registered broker {} does not support it",
                old.id
            )),
            None => Ok(()),
        }
    }
}
