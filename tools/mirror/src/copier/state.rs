//! What the copier knows about both clusters, and which partitions it copies as a result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use metadata::{Mirror, MirrorState, TopicPartition, Uuid};
use mirror_protocol::PartitionId;
use tokio::time::Instant;

use super::ROUNDS_PER_SETTINGS;
use super::group_states::GroupStates;
use super::partition::{PartitionCopy, Phase, Tombstones};
use super::pipeline::Pipeline;
use crate::Side;
use crate::cluster::{Layout, TopicSettings};
use crate::error::quoted;
use crate::progress::Progress;

/// The interval between the rounds of a loop grows with the number of partitions.
const INTERVAL_PER_PARTITION: Duration = Duration::from_millis(5);
const INTERVAL: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(10);

#[derive(Default)]
pub(super) struct State {
    pub(super) pipeline: Pipeline,
    /// `None` until that cluster has responded.
    pub(super) source: Option<Arc<Layout>>,
    pub(super) target: Option<Arc<Layout>>,
    /// The selected topics of this mirror, in any state.
    pub(super) mirrors: Arc<[Mirror]>,
    /// The settings of the following topics, by the name of the source topic. A resumed topic waits
    /// until they are read again, because the operator may have corrected them in between.
    pub(super) settings: BTreeMap<Arc<str>, (TopicSettings, Tombstones)>,
    pub(super) settings_copied: Option<Instant>,
    /// The selected source topics that this mirror has promoted.
    pub(super) finished: BTreeSet<Arc<str>>,
    /// The selected source topics that cannot get a mirror, all its partitions or its settings.
    pub(super) rejected: BTreeMap<Arc<str>, String>,
    /// The progress of the partitions that are not in the pipeline, by their names in the target.
    pub(super) idle: BTreeMap<TopicPartition, Progress>,
    /// The partition of the target that the groups' offsets wait for.
    pub(super) holds_offsets: Option<TopicPartition>,
    pub(super) groups: GroupStates,
    pub(super) group_settings_copied: Option<Instant>,
    /// Whether the source has refused to list the groups that have settings.
    pub(super) hides_group_settings: bool,
    pub(super) offsets_renewed: Option<Instant>,
    pub(super) started_ms: i64,
    pub(super) problems: Problems,
}

impl State {
    pub(super) fn round_interval(&self) -> Duration {
        let partitions =
            self.source.iter().chain(&self.target).map(|it| it.partition_count()).max();
        let partitions = u32::try_from(partitions.unwrap_or(0)).unwrap_or(u32::MAX);
        INTERVAL_PER_PARTITION.saturating_mul(partitions).clamp(*INTERVAL.start(), *INTERVAL.end())
    }

    /// Takes the settings that a topic has in the source now.
    pub(super) fn note_settings(&mut self, topic: &Arc<str>, new: &TopicSettings, now_ms: i64) {
        let (before, known) = self.settings.remove(topic).unwrap_or_default();
        for invalid in new.invalid.iter().filter(|it| !before.invalid.contains(it)) {
            tracing::warn!("topic {topic}: not copying {invalid}");
        }
        let lifetime_ms = new.tombstone_lifetime_ms();
        let is_same = known.lifetime_ms == lifetime_ms && now_ms <= known.watched_until_ms;
        let valid_for = 3 * ROUNDS_PER_SETTINGS * self.round_interval();
        let tombstones = Tombstones {
            lifetime_ms,
            watched_since_ms: if is_same { known.watched_since_ms } else { now_ms },
            watched_until_ms: now_ms + valid_for.as_millis() as i64,
        };
        self.settings.insert(topic.clone(), (new.clone(), tombstones));
    }

    /// Makes the pipeline copy the partitions of the following topics, from their current leaders.
    pub(super) fn reconcile(&mut self) {
        let mirrors = self.mirrors.clone();
        let by_id =
            BTreeMap::<Uuid, &Mirror>::from_iter(mirrors.iter().map(|it| (it.topic_id, it)));
        for id in self.pipeline.ids() {
            let mirror = self.pipeline.get(id).and_then(|it| by_id.get(&it.target.topic_id));
            if mirror.is_none_or(|it| {
                it.state != MirrorState::Following || it.source.topic_id != id.topic_id
            }) {
                let progress = self.pipeline.get(id).map(progress_of);
                self.pipeline.remove(id);
                self.idle.extend(
                    mirror.zip(progress).map(|(mirror, it)| {
                        (TopicPartition::new(mirror.topic.clone(), id.index), it)
                    }),
                );
            }
        }
        self.idle
            .retain(|name, _| mirrors.binary_search_by(|it| it.topic.cmp(&name.topic)).is_ok());
        let following =
            Vec::from_iter(mirrors.iter().filter(|it| it.state == MirrorState::Following));
        self.settings
            .retain(|topic, _| following.binary_search_by(|it| it.source.topic.cmp(topic)).is_ok());
        for mirror in following {
            self.follow(mirror);
        }
    }

    fn follow(&mut self, mirror: &Mirror) -> Option<()> {
        let tombstones = self.settings.get(&mirror.source.topic)?.1;
        let sources =
            self.source.as_ref()?.partitions_of(&mirror.source.topic, mirror.source.topic_id)?;
        let targets = &self.target.as_ref()?.topic(&mirror.topic, mirror.topic_id)?.leaders;
        for (source, target_leader) in sources.into_iter().zip(targets) {
            let (id, source_leader) = (source.id, source.leader);
            if self.pipeline.get(id).is_none() {
                let progress =
                    self.idle.remove(&TopicPartition::new(mirror.topic.clone(), id.index));
                let target = PartitionId { topic_id: mirror.topic_id, ..id };
                self.pipeline.insert(PartitionCopy::new(
                    source,
                    target,
                    progress.unwrap_or_default(),
                ));
            }
            self.pipeline.set_tombstones(id, tombstones);
            self.pipeline.set_leader(id, Side::Source, source_leader);
            self.pipeline.set_leader(id, Side::Target, *target_leader);
        }
        Some(())
    }

    /// The progress of every partition, by its name in the target.
    pub(super) fn progress(&mut self, now_ms: i64) -> BTreeMap<TopicPartition, Progress> {
        let names = BTreeMap::from_iter(self.mirrors.iter().map(|it| (it.topic_id, &it.topic)));
        let mut all = self.idle.clone();
        all.extend(self.pipeline.current().filter_map(|copy| {
            let topic = Arc::clone(names.get(&copy.target.topic_id)?);
            Some((TopicPartition::new(topic, copy.target.index), progress_of(copy)))
        }));
        let missing = BTreeMap::from_iter(
            self.mirrors.iter().map(|it| (&it.topic, self.missing_partitions(it))),
        );
        let mut rejected = self.rejected.values().next().map(|first| match self.rejected.len() {
            1 => quoted(first),
            count => format!("{}; the copier's log names {} more", quoted(first), count - 1),
        });
        for (name, progress) in &mut all {
            (progress.reported_ms, progress.started_ms) = (now_ms, self.started_ms);
            progress.holds_offsets = self.holds_offsets.as_ref() == Some(name);
            // Until both clusters have responded, the previous copier's findings hold.
            if let Some(Some(count)) = missing.get(&name.topic) {
                (progress.missing_partitions, progress.rejected) = (*count, rejected.take());
            }
        }
        all
    }

    /// How many partitions of its source a topic lacks. `None` until both clusters have responded.
    fn missing_partitions(&self, mirror: &Mirror) -> Option<usize> {
        let theirs = self.source.as_ref()?.topic(&mirror.source.topic, mirror.source.topic_id);
        let own = self.target.as_ref()?.topic(&mirror.topic, mirror.topic_id)?;
        Some(theirs.map_or(0, |it| it.leaders.len().saturating_sub(own.leaders.len())))
    }
}

fn progress_of(copy: &PartitionCopy) -> Progress {
    match &copy.phase {
        Phase::Stopping(_, found) => {
            let problem = Some(format!("{} in the source: {found}", copy.source));
            Progress { problem, ..copy.progress.clone() }
        }
        _ if copy.awaits_restart() => {
            let problem = Some(format!(
                "the source has deleted the next records of {}; it continues once the outputs of its \
                 older ones have been copied",
                copy.source
            ));
            Progress { problem, ..copy.progress.clone() }
        }
        _ => copy.progress.clone(),
    }
}

/// Logs a problem when it begins or changes, and when it ends.
#[derive(Default)]
pub(super) struct Problems(BTreeMap<String, String>);

impl Problems {
    pub(super) fn of(&self, subject: &str) -> Option<&str> {
        self.0.get(subject).map(String::as_str)
    }

    pub(super) fn note(&mut self, subject: &str, problem: Option<String>) {
        match problem {
            Some(problem) if self.0.get(subject) != Some(&problem) => {
                tracing::warn!("{subject}: {problem}");
                self.0.insert(subject.to_owned(), problem);
            }
            None if self.0.remove(subject).is_some() => tracing::info!("{subject}: working again"),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use metadata::{MirrorSource, StopReason};

    use super::*;
    use crate::cluster::{Leader, TopicLayout};

    const ID: PartitionId = PartitionId { topic_id: Uuid::from_u128(1), index: 0 };

    fn set_mirror_state(state: &mut State, mirror_state: MirrorState) {
        let (topic, topic_id) = (Arc::<str>::from("users"), ID.topic_id);
        let source = MirrorSource { cluster_id: "c".into(), topic: topic.clone(), topic_id };
        state.mirrors =
            [Mirror { topic, topic_id, name: "m".into(), source, state: mirror_state }].into();
        state.reconcile();
    }

    fn read_settings(state: &mut State, delete_retention_ms: &str) {
        let values = [("cleanup.policy", "compact"), ("delete.retention.ms", delete_retention_ms)];
        let values = values.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        state.note_settings(&"users".into(), &TopicSettings { values, invalid: Vec::new() }, 0);
        state.reconcile();
    }

    #[test]
    fn a_resumed_topic_is_not_copied_with_the_settings_from_before_its_stop() {
        let leaders = vec![Leader { broker: 1, epoch: 0 }];
        let topic = TopicLayout { id: ID.topic_id, is_internal: false, leaders };
        let layout = Some(Arc::new(Layout { topics: [("users".into(), topic)].into() }));
        let mut state = State { source: layout.clone(), target: layout, ..State::default() };
        let lifetime_ms =
            |state: &State| state.pipeline.get(ID).map(|it| it.tombstones.lifetime_ms);
        set_mirror_state(&mut state, MirrorState::Following);
        read_settings(&mut state, "1");
        assert_eq!(lifetime_ms(&state), Some(Some(1)));

        set_mirror_state(&mut state, MirrorState::Stopped(StopReason::Stale));
        set_mirror_state(&mut state, MirrorState::Following);
        assert_eq!(lifetime_ms(&state), None);
        read_settings(&mut state, "86400000");
        assert_eq!(lifetime_ms(&state), Some(Some(86_400_000)));
    }
}
