//! Keeps the topics that match the members' regular expressions up to date.

use coordinator_state::ClusterMetadataView;

use super::ModernGroup;
use super::state::{ModernGroupChange, ResolvedPattern};
use crate::context::Context;
use crate::job::{JobId, JobInput};
use crate::pattern::TopicSearch;
use crate::{Name, TopicNames};

/// The minimum time between two evaluations of a regular expression, which limits the work while
/// the metadata keeps changing.
const REFRESH_INTERVAL_MIN_MS: i64 = 1_000;

/// The state of the latest search for the topics that match a subscription regex.
#[derive(Debug)]
pub(super) struct PatternRefresh {
    running: Option<JobId>,
    started_ms: i64,
    metadata_version: u64,
}

impl ModernGroup {
    /// Evaluates a member's regular expression, with that member's permissions, if the result may
    /// be out of date.
    pub(super) fn start_regex_refresh_if_due(
        &mut self,
        context: &mut Context,
        member_id: &Name,
        search: &TopicSearch,
    ) {
        let Some(pattern) = &self.state.members[member_id].pattern else { return };
        let (now_ms, metadata_version) = (context.monotonic_ms, context.metadata_version);
        let is_due = self.refreshes.get(pattern).is_none_or(|last| {
            let interval_ms = match last.metadata_version == metadata_version {
                true => context.config.consumer.regex_refresh_interval_ms,
                false => REFRESH_INTERVAL_MIN_MS,
            };
            last.running.is_none() && now_ms - last.started_ms >= interval_ms
        });
        if is_due && context.can_start_job() {
            let input = JobInput::Resolve { pattern: pattern.clone(), search: search.clone() };
            let running = Some(context.start_job(&self.id, input));
            self.refreshes.insert(
                pattern.clone(),
                PatternRefresh { running, started_ms: now_ms, metadata_version },
            );
        }
    }

    pub(super) fn pattern_resolved(
        &mut self,
        context: &Context,
        cluster: &dyn ClusterMetadataView,
        job: JobId,
        pattern: Name,
        topics: Option<TopicNames>,
    ) {
        let refresh = self.refreshes.get_mut(&pattern);
        let is_expected = refresh.and_then(|it| it.running.take_if(|id| *id == job)).is_some();
        let old = self.state.resolved.get(&pattern).map(|it| &it.topics);
        let Some(topics) = topics.filter(|new| is_expected && old != Some(new)) else { return };
        let affects_assignment = old.is_some() || !topics.is_empty();
        self.apply_change(ModernGroupChange::Pattern(
            pattern,
            Some(ResolvedPattern { topics, timestamp_ms: context.wall_ms }),
        ));
        if affects_assignment {
            self.bump_epoch(cluster);
        }
    }

    /// Deletes the stored list of topics that match a subscription regex, unless a member still
    /// uses the regex.
    pub(super) fn delete_regex_if_unused(&mut self, pattern: Option<Name>) {
        let Some(pattern) = pattern.filter(|it| !self.state.patterns.contains_key(it)) else {
            return;
        };
        self.refreshes.remove(&pattern);
        if self.state.resolved.contains_key(&pattern) {
            self.apply_change(ModernGroupChange::Pattern(pattern, None));
        }
    }
}
