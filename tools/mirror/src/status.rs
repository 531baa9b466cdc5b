//! The lags and problems of a mirror, as its progress shows them.

use std::collections::BTreeMap;
use std::sync::Arc;

use metadata::{Mirror, MirrorState, StopReason, TopicPartition};
use serde::Serialize;
use util::words::{count_with_noun, duration};

use crate::progress::{GroupsProgress, Progress};

/// A copier reports at least every 10 s.
const COPIER_SILENCE_MS: i64 = 30_000;

/// Times are Unix times in milliseconds.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct MirrorStatus {
    pub name: Arc<str>,
    pub source_cluster_id: Arc<str>,
    /// When a copier last committed its progress.
    pub copier_seen_ms: Option<i64>,
    /// Why the progress cannot be read, which leaves the lags unknown.
    pub progress_error: Option<String>,
    /// Why the copier does not mirror some of the topics that it selects.
    pub rejected: Option<String>,
    pub topics: Vec<TopicStatus>,
    /// `None` if every topic is promoted, or if no copier has reported on the groups.
    pub groups: Option<GroupsStatus>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct GroupsStatus {
    /// How many groups of the source read the mirrored topics.
    pub count: usize,
    /// The group whose offsets are the oldest, by its name in the source.
    pub oldest: Option<String>,
    /// Every group has the offsets that the source had this long ago. `None` until the first offsets
    /// of each have been copied.
    pub age_ms: Option<i64>,
    /// Why the oldest group, or else another one, is not being copied.
    pub problem: Option<String>,
    /// How many groups have a problem, or may not be described.
    pub failed: usize,
    /// What is not copied of groups that may not be described, or of their settings.
    pub warning: Option<String>,
}

impl GroupsStatus {
    pub(crate) fn new(progress: &GroupsProgress, now_ms: i64) -> Self {
        let GroupsProgress { count, oldest, copied_ms, problem, failed, warning } =
            progress.clone();
        let age_ms = copied_ms.map(|it| now_ms.saturating_sub(it).max(0));
        Self { count, oldest, age_ms, problem, failed, warning }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct TopicStatus {
    pub topic: Arc<str>,
    pub source_topic: Arc<str>,
    pub partitions: usize,
    /// `following`, `stopped` or `promoted`.
    pub state: &'static str,
    pub reason: Option<&'static str>,
    /// The offsets that the source had at `source_seen_ms`, and that the topic lacks. `None` if the
    /// topic is promoted, or if a partition's lag is unknown.
    pub lag_records: Option<i64>,
    /// The topic has every record that the source had this long ago.
    pub lag_ms: Option<i64>,
    /// The time by which the copier had last heard of every partition from the source.
    pub source_seen_ms: Option<i64>,
    /// The offsets that the source deleted before they were copied.
    pub skipped_records: i64,
    /// For a promoted topic, the offsets that the source has beyond the copied ones.
    pub left_records: Option<i64>,
    /// How many partitions of the source the topic lacks. The lag is then unknown.
    pub missing_partitions: usize,
    /// The partition that the copying of group offsets waits for.
    pub holds_offsets: Option<i32>,
    /// Why the topic has stopped, or why a partition makes no progress.
    pub problem: Option<String>,
}

impl MirrorStatus {
    /// Why the figures may be out of date, and which topics or groups are not being copied.
    pub fn warnings(&self, now_ms: i64) -> Vec<String> {
        let groups = self.groups.iter().flat_map(|it| [it.problem.clone(), it.warning.clone()]);
        [self.staleness(now_ms), self.rejected.clone()]
            .into_iter()
            .chain(groups)
            .flatten()
            .collect()
    }

    /// The oldest group with its age and the problem, unless no group reads the topics.
    pub fn oldest_group(&self) -> Option<String> {
        let groups = self.groups.as_ref()?;
        let age = match (&groups.oldest, groups.age_ms) {
            (None, _) => return None,
            (Some(group), None) => format!("the offsets of group {group} have not been copied yet"),
            (Some(group), Some(age_ms)) => format!(
                "the offsets of group {group} are the oldest, as of {} ago",
                duration(age_ms.unsigned_abs())
            ),
        };
        Some(groups.problem.iter().fold(age, |age, problem| format!("{age}; {problem}")))
    }

    pub(crate) fn staleness(&self, now_ms: i64) -> Option<String> {
        match (&self.progress_error, self.copier_seen_ms) {
            _ if self.topics.iter().all(|it| it.state == "promoted") => None,
            (Some(error), _) => Some(error.clone()),
            (None, None) => Some("no copier has reported yet".into()),
            (None, Some(at_ms)) => (now_ms.saturating_sub(at_ms) > COPIER_SILENCE_MS)
                .then(|| format!("no copier has reported for {}", since(at_ms, now_ms))),
        }
    }
}

fn since(at_ms: i64, now_ms: i64) -> String {
    duration(now_ms.saturating_sub(at_ms).max(0).unsigned_abs())
}

impl TopicStatus {
    /// What an operator should know besides the state and the lag.
    pub fn notes(&self, now_ms: i64) -> Vec<String> {
        let problem = self.problem.as_ref().map(|problem| {
            match self.source_seen_ms.filter(|_| self.reason.is_none()) {
                Some(at_ms) => format!("{problem} (last read {} ago)", since(at_ms, now_ms)),
                None => problem.clone(),
            }
        });
        let records = |count: i64| (count > 0).then(|| count_with_noun(count, "record"));
        let notes = [
            problem,
            (self.missing_partitions > 0).then(|| {
                format!(
                    "the source has {} that the topic lacks",
                    count_with_noun(self.missing_partitions, "partition")
                )
            }),
            self.holds_offsets.map(|it| format!("group offsets wait for partition {it}")),
            records(self.skipped_records)
                .map(|it| format!("the source deleted {it} before the copier read them")),
            self.left_records
                .and_then(records)
                .map(|it| format!("the source has {it} that the topic lacks")),
        ];
        notes.into_iter().flatten().collect()
    }

    /// `ends` has the high watermarks that are newer than the progress. `latest_ms` is the time of the
    /// last report on any topic.
    pub(crate) fn new(
        mirror: &Mirror,
        partitions: usize,
        progress: &BTreeMap<TopicPartition, Progress>,
        ends: &BTreeMap<TopicPartition, i64>,
        latest_ms: i64,
        now_ms: i64,
    ) -> Self {
        let name = |index| TopicPartition::new(mirror.topic.clone(), index);
        let known = Vec::from_iter(progress.range(name(0)..=name(i32::MAX)));
        let missing_partitions =
            known.iter().map(|(_, it)| it.missing_partitions).max().unwrap_or(0);
        let is_whole =
            missing_partitions == 0 && mirror.state != MirrorState::Stopped(StopReason::Replaced);
        // Partitions that only the target has are not copied, and have no progress.
        let of_all =
            |value: &dyn Fn(&TopicPartition, &Progress) -> Option<i64>| -> Option<Vec<i64>> {
                known
                    .iter()
                    .map(|(name, it)| value(name, it))
                    .collect::<Option<Vec<_>>>()
                    .filter(|it| !it.is_empty())
            };
        let lags = of_all(&|name, it| it.lag(ends.get(name).copied().unwrap_or(it.end_offset)));
        let lag = lags.map(|it| it.into_iter().fold(0, i64::saturating_add));
        let complete_ms = of_all(&|_, it| it.complete_ms).and_then(|it| it.into_iter().min());
        let (is_promoted, reason) = match mirror.state {
            MirrorState::Stopped(reason) => (false, Some(reason)),
            state => (state.is_promoted(), None),
        };
        let reported_ms = known.iter().map(|(_, it)| it.reported_ms).max();
        let is_dropped =
            reported_ms.is_some_and(|it| latest_ms.saturating_sub(it) > COPIER_SILENCE_MS);
        let found = is_dropped.then_some("the copier no longer selects it");
        let found = found
            .or(known.iter().find_map(|(_, it)| it.problem.as_deref()))
            .filter(|_| !is_promoted);
        Self {
            topic: mirror.topic.clone(),
            source_topic: mirror.source.topic.clone(),
            partitions,
            state: mirror.state.name(),
            reason: reason.map(|it| it.name()),
            lag_records: lag.filter(|_| is_whole && !is_promoted),
            lag_ms: complete_ms
                .filter(|_| is_whole && !is_promoted)
                .map(|it| now_ms.saturating_sub(it).max(0)),
            source_seen_ms: of_all(&|_, it| it.seen_ms).and_then(|it| it.into_iter().min()),
            skipped_records: known.iter().map(|(_, it)| it.skipped).fold(0, i64::saturating_add),
            left_records: lag.filter(|_| is_promoted).map(|lag| {
                known.iter().map(|(_, it)| it.added_offsets).fold(lag, i64::saturating_add)
            }),
            missing_partitions,
            holds_offsets: known
                .iter()
                .find(|(_, it)| it.holds_offsets && !is_promoted)
                .map(|(name, _)| name.partition),
            problem: match (reason, found) {
                (Some(reason), Some(found)) => Some(format!("{} ({found})", reason.explanation())),
                (reason, found) => reason.map(|it| it.explanation()).or(found).map(str::to_owned),
            },
        }
    }
}
