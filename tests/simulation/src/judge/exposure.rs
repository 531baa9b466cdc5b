//! Tracks *exposed* partitions: those whose durability guarantee is suspended, because they have
//! lost more data than the cluster must tolerate or had an unclean election (`faults/losses`).

use std::collections::{BTreeMap, BTreeSet};

use metadata::{ClusterImage, Uuid};
use recovery::WaitingPartition;

use super::CheckerEvidence;
use super::transactions::LogId;
use crate::history::{ClientOperation, History};

#[derive(Default)]
pub struct DurabilityExemptions {
    /// The partitions whose durability guarantee is currently suspended, with their topic names.
    current: BTreeMap<LogId, String>,
    /// How many times each partition's durability guarantee was suspended or restored.
    changes: BTreeMap<LogId, u32>,
    /// Whether a partition that transactions depend on ever lost its durability guarantee.
    pub voids_transactions: bool,
    /// The topics that transactions use and whose durability guarantee was suspended.
    transactional_topics: BTreeSet<String>,
    /// The transactional topics that may drop new batches as duplicates, because the coordinator
    /// lost state and may reuse a producer epoch.
    with_reused_epochs: BTreeSet<String>,
}

impl DurabilityExemptions {
    pub fn is_exempt(&self, log: LogId) -> bool {
        self.current.contains_key(&log)
    }

    pub fn was_exempt(&self, log: LogId) -> bool {
        self.changes.contains_key(&log)
    }

    pub fn was_any_exempt(&self) -> bool {
        !self.changes.is_empty()
    }

    /// A counter that changes whenever a consumer's position in this partition may have become
    /// invalid.
    pub fn exemption_change_count(&self, log: LogId) -> u32 {
        self.changes.get(&log).copied().unwrap_or(0)
    }

    pub fn has_topic(&self, topic: Uuid) -> bool {
        self.current.keys().any(|log| log.0 == topic)
    }

    pub(super) fn has_internal_topic(&self) -> bool {
        self.current.values().any(|topic| topic.starts_with("__"))
    }

    /// Whether to ignore a violation because a partition that transactions use has lost data beyond
    /// the durability guarantee. A transaction is atomic only while all its partitions keep their
    /// records.
    pub(super) fn ignores_violation(&self, kind: &str, subject: &str) -> bool {
        let topic = subject.split('/').next().unwrap_or_default();
        let is_of_consumer = matches!(kind, "unstable" | "follower" | "wake-up" | "lost")
            && self.transactional_topics.contains(topic);
        let is_of_producer = matches!(kind, "inconsistent" | "destroyed" | "lost")
            && self.with_reused_epochs.contains(topic);
        self.voids_transactions && (subject == "transaction" || is_of_consumer || is_of_producer)
    }
}

impl CheckerEvidence {
    /// Suspends the check that a partition's committed records are readable, after a data loss
    /// beyond the durability guarantee. Returns false if the check is already suspended.
    pub fn suspend_durability_check(&mut self, history: &History, log: LogId, topic: &str) -> bool {
        let exposure = &mut self.exposure;
        if exposure.current.insert(log, topic.to_owned()).is_some() {
            return false;
        }
        *exposure.changes.entry(log).or_default() += 1;
        let producers = history.operations().filter_map(|operation| match operation {
            ClientOperation::Transact(producer) => Some(producer),
            _ => None,
        });
        let used =
            producers.flat_map(|it| it.to.iter().chain(&it.input)).map(|it| it.topic.clone());
        let used: BTreeSet<String> = used.collect();
        if topic == "__transaction_state" {
            exposure.with_reused_epochs.clone_from(&used);
        }
        if topic.starts_with("__") || used.contains(topic) {
            exposure.voids_transactions = true;
            exposure.transactional_topics.extend(used.into_iter().filter(|it| it == topic));
        }
        self.mark_writes_unknown(log);
        self.reached.add("exposed");
        self.log_event("fault", format!("{topic}/{} is beyond the failure model", log.1));
        true
    }

    /// Within the failure model, no partition may ask the operator to accept a loss.
    pub fn check_accepted_loss(&mut self, image: &ClusterImage, lost: &WaitingPartition) {
        let WaitingPartition { topic, partition, brokers } = lost;
        let Some(id) = image.topics.get(&**topic).map(|it| it.id) else { return };
        if !self.metadata_lost && !self.exposure.is_exempt((id, *partition)) {
            let what = format!(
                "{topic}/{partition} needed --accept-data-loss for brokers {brokers:?}, although \
                 it is within the failure model"
            );
            self.report_violation("runbook", topic, what);
        }
    }

    /// Restores the durability guarantee for new records once the cluster has recovered, except in
    /// topics with an unrepairable batch.
    pub fn resume_durability_checks(&mut self) {
        let DurabilityExemptions { current, changes, .. } = &mut self.exposure;
        for (log, _) in current.extract_if(.., |_, topic| !self.beyond_the_model.contains(topic)) {
            *changes.entry(log).or_default() += 1;
        }
    }
}
