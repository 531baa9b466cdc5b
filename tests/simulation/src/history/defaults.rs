//! Histories in which the servers have their built-in defaults for syncing and replication.

use super::generate::ScenarioRng;
use super::{ClientOperation, FaultFamily, FaultKind, History, LateBroker, Topic};

/// What the servers of any other history have, unless it sets another value. They sync nothing, as in
/// Kafka, so that the safeguards of such a cluster are tested too.
pub const WITHOUT_DEFAULTS: [(&str, &str); 10] = [
    ("log.flush.interval.messages", "9223372036854775807"),
    (super::FLUSH_AT_MIN_ISR, "false"),
    ("janus.healing.enable", "false"),
    ("min.insync.replicas", "2"),
    ("default.replication.factor", "3"),
    ("offsets.topic.replication.factor", "3"),
    ("transaction.state.log.replication.factor", "3"),
    ("transaction.state.log.min.isr", "2"),
    ("share.coordinator.state.topic.replication.factor", "3"),
    ("share.coordinator.state.topic.min.isr", "2"),
];
/// The keys that a generated history with defaults lacks, besides those of [`WITHOUT_DEFAULTS`].
const OTHER_KEYS: [&str; 3] =
    ["flush.messages", "janus.log.flush.linger.ms", "unclean.leader.election.enable"];
/// The most replicas that a topic gets by default.
const DEFAULT_FACTOR_MAX: usize = 3;

impl History {
    /// The replication factor that `topic` was given, or has by default once all brokers have joined.
    pub fn replication_factor(&self, topic: &Topic) -> usize {
        match topic.replicas.len() {
            0 => self.default_replication_factor(),
            count => count,
        }
    }

    pub fn default_replication_factor(&self) -> usize {
        self.brokers.min(DEFAULT_FACTOR_MAX)
    }

    /// Whether `topic` has `flush.messages=1` throughout the scenario.
    pub fn syncs_every_record(&self, topic: &str) -> bool {
        let is_altered = self.operations().any(|it| {
            matches!(it, ClientOperation::Alter { topic: name, setting } if name == topic && setting.key == "flush.messages")
        });
        let own = self.topic(topic).and_then(|it| it.setting("flush.messages"));
        !is_altered && own.map_or(self.syncs_by_default(), |it| it == "1")
    }

    /// Whether a topic without a setting of its own has `flush.messages=1`.
    pub fn syncs_by_default(&self) -> bool {
        self.setting("log.flush.interval.messages").map_or(self.has_defaults, |it| it == "1")
    }

    /// Whether a power failure may take no more from a broker than `kill -9` does.
    pub fn syncs_all_topics(&self) -> bool {
        self.has_defaults
            && self.syncs_by_default()
            && self.topics.iter().all(|it| self.syncs_every_record(&it.name))
    }
}

/// Removes the settings for syncing and replication from a generated history.
pub(super) fn use_defaults(
    rng: &mut ScenarioRng,
    history: &mut History,
    family: Option<FaultFamily>,
) {
    let is_removed =
        |key: &str| OTHER_KEYS.contains(&key) || WITHOUT_DEFAULTS.iter().any(|it| it.0 == key);
    history.has_defaults = true;
    history.settings.retain(|it| !is_removed(&it.key));
    history.topics.iter_mut().for_each(|it| it.settings.retain(|it| !is_removed(&it.key)));
    remove_operations(
        history,
        |it| matches!(it, ClientOperation::Alter { setting, .. } if is_removed(&setting.key)),
    );
    if rng.one_in(2) {
        for fault in &mut history.faults {
            if let FaultKind::Kill(machine) = fault.what {
                fault.what = FaultKind::PowerCut(machine);
            }
        }
    }
    // The controller picks the leaders of a topic without an assignment, but many faults aim at them.
    let aims_at_leaders = matches!(
        family,
        Some(
            FaultFamily::AnyByte
                | FaultFamily::BadSector
                | FaultFamily::IdleEpochs
                | FaultFamily::Retention
        )
    );
    if aims_at_leaders || history.brokers > DEFAULT_FACTOR_MAX || rng.one_in(4) {
        return;
    }
    let on_all_brokers =
        history.topics.iter_mut().filter(|it| it.replicas.len() == history.brokers);
    on_all_brokers.for_each(|it| it.replicas.clear());
    if can_grow(history) && rng.one_in(2) {
        let first_late = rng.between(2, history.brokers as u64) as usize;
        let late = |number| LateBroker { number, until_ms: rng.between(200, 4_000) };
        history.late_brokers = (first_late..=history.brokers).map(late).collect();
        remove_operations(history, |it| {
            matches!(it, ClientOperation::Move { .. } | ClientOperation::Relocate { .. })
        });
    }
}

/// Whether the history needs no broker but the first to start, and counts the losses of each replica.
fn can_grow(history: &History) -> bool {
    let has_dead_letters = history.operations().any(|it| matches!(it, ClientOperation::Dequeue(_)));
    history.brokers > 1
        && history.overlap
        && !history.has_previous_level
        && history.mirror.is_none()
        && !has_dead_letters
        && history.topics.iter().all(|it| it.replicas.is_empty())
}

fn remove_operations(history: &mut History, is_removed: impl Fn(&ClientOperation) -> bool) {
    history.clients.iter_mut().for_each(|it| it.steps.retain(|it| !is_removed(&it.operation)));
}

#[cfg(test)]
mod tests {
    use super::super::generate;

    #[test]
    fn half_of_the_seeds_set_nothing_for_syncing_or_replication() {
        let histories = (0..1_000).map(|seed| generate(seed, None));
        let histories = Vec::from_iter(histories.filter(|it| it.has_defaults));
        assert!((450..=550).contains(&histories.len()), "{}", histories.len());
        for history in &histories {
            let text = history.to_string();
            let keys = ["flush", "insync", "min.isr", "replication.factor", "healing.enable"];
            assert!(
                history.syncs_all_topics() && !keys.iter().any(|it| text.contains(it)),
                "{text}"
            );
        }
        assert!(histories.iter().any(|it| !it.late_brokers.is_empty()));
    }
}
