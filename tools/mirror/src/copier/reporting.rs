//! Commits the copier's progress, and watches the source of the topics that it does not copy.

use metadata::{MirrorState, StopReason};
use util::words::plain_count_with_noun;

use super::{Copier, now};
use crate::cluster::Located;
use crate::error::Result;
use crate::progress::{self, Summary};

/// For this many rounds after its last report, another copier counts as running.
const ROUNDS_PER_SILENCE: u32 = 3;

pub(super) async fn report(copier: &Copier) -> Result<()> {
    let stored = progress::load(&copier.target, &copier.options.name).await.unwrap_or_default();
    let (tickets, all) = {
        let mut state = copier.state();
        let (tickets, mut all) = (state.pipeline.awaiting_report(), state.progress(now().unix_ms));
        // A copier that starts while the source is unreachable has no partition in its pipeline.
        if let Some(problem) =
            state.problems.of(super::SOURCE_LEADERS).filter(|_| state.source.is_none())
        {
            all.values_mut().for_each(|it| _ = it.problem.insert(problem.to_owned()));
        }
        let selected = Some((copier.options.topics.text(), copier.options.groups.text()));
        let summary = Summary { selected, groups: state.groups.progress() };
        progress::attach(&mut all, summary, state.groups.kinds());
        // Of two copiers, the one whose appends come too late knows less.
        let silence_ms = (ROUNDS_PER_SILENCE * state.round_interval()).as_millis() as i64;
        all.retain(|name, own| {
            !tickets.is_empty()
                || stored.get(name).is_none_or(|other| {
                    other.started_ms == own.started_ms
                        || other.reported_ms <= own.started_ms.max(own.reported_ms - silence_ms)
                        || other.complete_ms <= own.complete_ms
                })
        });
        let failing =
            Vec::from_iter(all.iter().filter_map(|(name, it)| Some((name, it.problem.as_ref()?))));
        let summary = failing.first().map(|(name, problem)| match failing.len() {
            1 => format!("{name}: {problem}"),
            count => format!("{name} and {} more: {problem}", count - 1),
        });
        state.problems.note("copying", summary);
        (tickets, all)
    };
    let outcome = match all.is_empty() {
        true => Ok(()),
        false => progress::commit(&copier.target, &copier.options.name, all).await,
    };
    // Without its progress, the next copier may stop a topic needlessly. That is better than no copy.
    if outcome.as_ref().err().is_none_or(|it| !it.is_retriable()) {
        copier.update(|state| state.pipeline.on_reported(tickets));
    }
    outcome
}

/// Reads the source's end offsets where a quota keeps the fetches from showing them.
pub(super) async fn watch_throttled_partitions(copier: &Copier) -> Result<()> {
    let (tickets, partitions) = copier.state().pipeline.throttled();
    let (sent_ms, ends) = (now().unix_ms, copier.source.end_offsets(&partitions).await);
    let (mut state, mut outcome) = (copier.state(), Ok(()));
    for (ticket, end) in tickets.into_iter().zip(ends) {
        outcome = end.map(|it| state.pipeline.on_throttled_end(ticket, it, sent_ms)).and(outcome);
    }
    outcome
}

/// Reads the source's end offsets for stopped and promoted topics. Nothing can keep a producer from
/// writing to the source after a promotion, so such records are reported.
pub(super) async fn watch_idle_topics(copier: &Copier) -> Result<()> {
    let (mut sources, mut targets): (Vec<Located>, Vec<(Located, Option<i64>)>) =
        Default::default();
    let mut added = Vec::new();
    let mirrors = {
        let state = copier.state();
        let Some((source, target)) = state.source.as_ref().zip(state.target.as_ref()) else {
            return Ok(());
        };
        let is_idle = |state| {
            !matches!(state, MirrorState::Following | MirrorState::Stopped(StopReason::Replaced))
        };
        for it in state.mirrors.iter().filter(|it| is_idle(it.state)) {
            let mut from =
                source.partitions_of(&it.source.topic, it.source.topic_id).unwrap_or_default();
            let to = target.partitions_of(&it.topic, it.topic_id).unwrap_or_default();
            if let Some(first) = to.first().filter(|_| it.state.is_promoted()) {
                added.push((first.name(), from.split_off(to.len().min(from.len()))));
            }
            for (from, to) in from.into_iter().zip(to) {
                sources.push(from);
                targets.push((to, None));
            }
        }
        state.mirrors.clone()
    };
    let (seen_ms, ends) = (now().unix_ms, copier.source.end_offsets(&sources).await);
    let inspections = copier.target.inspect(&targets).await;
    let all_added = Vec::from_iter(added.iter().flat_map(|it| it.1.clone()));
    let mut added_ends = copier.source.end_offsets(&all_added).await.into_iter();
    let (mut state, mut left) = (copier.state(), 0_i64);
    if state.mirrors != mirrors {
        return Ok(());
    }
    for (first, partitions) in added {
        let ends = added_ends.by_ref().take(partitions.len());
        let sum = ends.flatten().fold(0, i64::saturating_add);
        let progress = state.idle.entry(first).or_default();
        progress.added_offsets =
            if partitions.is_empty() { 0 } else { sum.max(progress.added_offsets) };
        left = left.saturating_add(progress.added_offsets);
    }
    for (((partition, _), end), inspection) in targets.iter().zip(ends).zip(inspections) {
        let progress = state.idle.entry(partition.name()).or_default();
        if let Ok(end) = end {
            (progress.source_end, progress.seen_ms) = (Some(end), Some(seen_ms));
        }
        let mirror = mirrors
            .binary_search_by(|it| it.topic.cmp(&partition.topic))
            .ok()
            .map(|at| &mirrors[at]);
        if mirror.is_some_and(|it| it.state.is_promoted()) {
            let end = inspection.ok().and_then(|it| progress::copied_end_offset(it.position));
            progress.end_offset = end.unwrap_or(progress.end_offset);
            progress.problem = None;
            left = left.saturating_add(progress.lag(progress.end_offset).unwrap_or(0));
        }
    }
    let left = (left > 0).then(|| {
        format!(
            "the source has {} that the promoted topics lack",
            plain_count_with_noun(left, "offset")
        )
    });
    state.problems.note("after the promotion", left);
    Ok(())
}
