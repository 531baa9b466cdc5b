//! Keeps the target's topics, partitions and settings in line with the source, and stops topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka::ErrorCode;
use metadata::control::MirrorChange;
use metadata::{Mirror, MirrorSource, MirrorState, StopReason};
use mirror_protocol::NewTopic;
use tokio::time::Instant;

use super::partition::Phase;
use super::plan::{SourceTopic, plan};
use super::{Copier, ROUNDS_PER_SETTINGS, now, reporting};
use crate::cluster::Located;
use crate::error::{MirrorError, Result, Side};

pub(super) async fn refresh_source(copier: &Copier) -> Result<()> {
    let layout = Arc::new(copier.source.layout().await?);
    let is_first = copier.update(|state| {
        let before = state.source.replace(layout);
        state.reconcile();
        before.is_none()
    });
    if is_first {
        copier.wake.topics.notify_one();
    }
    Ok(())
}

pub(super) async fn refresh_target(copier: &Copier) -> Result<()> {
    let layout = Arc::new(copier.target.layout().await?);
    copier.update(|state| {
        state.target = Some(layout);
        state.reconcile();
    });
    Ok(())
}

/// Inspects the partitions that have nothing to append. Only an append would otherwise show that the
/// target has another log, because a recovery can reuse the same leader and leader epoch.
pub(super) async fn verify_target_logs(copier: &Copier) -> Result<()> {
    let (mut expected, mut probes) = (Vec::new(), Vec::new());
    for copy in copier.state().pipeline.current() {
        if let Some(position) = copy.expected_position() {
            expected.push((copy.source.id, position));
            let topic = copy.source.topic.clone();
            probes.push((Located { topic, id: copy.target, leader: copy.target_leader }, None));
        }
    }
    let found = copier.target.inspect(&probes).await;
    copier.update(|state| {
        for ((id, expected), found) in expected.into_iter().zip(found) {
            if !found.is_ok_and(|it| it.position == expected)
                && state.pipeline.get(id).is_some_and(|it| it.expected_position() == Some(expected))
            {
                state.pipeline.fail(id, Side::Target, None, now());
            }
        }
    });
    Ok(())
}

/// Returns all mirrored topics of the target, also those of other mirrors.
pub(super) async fn refresh_mirrors(copier: &Copier) -> Result<Vec<Mirror>> {
    let all = copier.target.mirrors(true).await?;
    let source_id = copier.source.id();
    let is_own =
        |it: &&Mirror| copier.options.owns(it) && Some(&it.source.cluster_id) == source_id.as_ref();
    let own = Vec::from_iter(all.iter().filter(is_own).cloned());
    copier.update(|state| {
        if *state.mirrors != *own {
            for it in own.iter().filter(|it| !state.mirrors.contains(it)) {
                tracing::info!("topic {} is {}", it.topic, it.state);
            }
            state.mirrors = own.into();
            state.reconcile();
            copier.wake.target_leaders.notify_one();
        }
    });
    Ok(all)
}

pub(super) async fn synchronize(copier: &Copier) -> Result<()> {
    let layouts = {
        let state = copier.state();
        state.source.clone().zip(state.target.clone())
    };
    let mirrors = refresh_mirrors(copier).await?;
    let Some((source, target)) = layouts else { return Ok(()) };
    let plan_with = |former: &[Mirror]| {
        plan(&copier.options, |it| copier.selects_topic(it), &source, &target, &mirrors, former)
    };
    let mut plan = plan_with(&[]);
    if !plan.missing.is_empty() || !plan.conflicts.is_empty() {
        plan = plan_with(&copier.target.former_mirrors(&copier.options.name).await?);
    }
    let rejections = plan.rejections(&copier.options.name).into_iter();
    let mut rejected = BTreeMap::from_iter(rejections.map(|(topic, why)| (topic.clone(), why)));
    copier.state().finished = plan.finished.into_iter().cloned().collect();
    // One topic's failure must not keep the others from being handled.
    let mut outcomes = vec![
        create(copier, &plan.missing, &mut rejected).await,
        copy_settings(copier, &mut rejected).await,
    ];
    for (mirror, count) in plan.too_small {
        let added = add_partitions(copier, mirror, count).await;
        if let Some(error) = added.as_ref().err().filter(|it| !it.is_retriable()) {
            rejected.insert(mirror.source.topic.clone(), error.to_string());
        }
        outcomes.push(added);
    }
    for mirror in plan.orphans {
        outcomes.push(stop_if_replaced(copier, mirror).await);
    }
    let mut state = copier.state();
    for (_, why) in rejected.iter().filter(|(topic, why)| state.rejected.get(*topic) != Some(why)) {
        tracing::warn!("{why}");
    }
    state.rejected = rejected;
    outcomes.into_iter().collect()
}

pub(super) fn source_of(copier: &Copier, topic: &SourceTopic<'_>) -> MirrorSource {
    let cluster_id = copier.source.id().unwrap_or_default();
    MirrorSource { cluster_id, topic: topic.name.clone(), topic_id: topic.layout.id }
}

async fn create(
    copier: &Copier,
    missing: &[SourceTopic<'_>],
    rejected: &mut BTreeMap<Arc<str>, String>,
) -> Result<()> {
    let names = Vec::from_iter(missing.iter().map(|it| it.name.clone()));
    let (settings, mut new) = (copier.source.topic_settings(&names).await?, Vec::new());
    for topic in missing {
        match &settings[topic.name] {
            Ok(_) if topic.layout.id.is_nil() => drop(rejected.insert(
                topic.name.clone(),
                format!("topic {} has no id in the source", topic.name),
            )),
            Ok(settings) => new.push(NewTopic {
                topic: topic.target_name.clone(),
                partitions: topic.layout.leaders.len() as i32,
                configs: settings.for_new_topic(copier.options.is_tiered),
                name: copier.options.name.clone(),
                source: source_of(copier, topic),
            }),
            Err(error) if error.is_retriable() => {}
            Err(error) => drop(rejected.insert(topic.name.clone(), error.to_string())),
        }
    }
    if new.is_empty() {
        return Ok(());
    }
    for (topic, outcome) in new.iter().zip(copier.target.create_mirrored(&new).await?) {
        if let Err(failure) = outcome
            && failure.code() != ErrorCode::TopicAlreadyExists
            && let error @ MirrorError::Rejected(_) = MirrorError::of_failure(
                Side::Target,
                format_args!("create topic {}", topic.topic),
                &failure,
            )
        {
            rejected.insert(topic.source.topic.clone(), error.to_string());
        }
    }
    refresh_mirrors(copier).await.map(drop)
}

async fn add_partitions(copier: &Copier, mirror: &Mirror, count: i32) -> Result<()> {
    let added = copier.target.add_partitions(&mirror.topic, count, false).await?;
    copier.wake.target_leaders.notify_one();
    match added {
        // The target's layout was older than an earlier request.
        Err(failure)
            if failure.code() == ErrorCode::InvalidPartitions
                && failure.message.contains("already has") =>
        {
            Ok(())
        }
        added => added.map_err(|it| {
            MirrorError::of_failure(
                Side::Target,
                format_args!("add partitions to topic {}", mirror.topic),
                &it,
            )
        }),
    }
}

/// A stopped topic keeps its settings, because the source's could compact its own records.
async fn copy_settings(copier: &Copier, rejected: &mut BTreeMap<Arc<str>, String>) -> Result<()> {
    let (mirrors, is_due) = {
        let state = copier.state();
        let is_due = state
            .settings_copied
            .is_none_or(|it| it.elapsed() >= ROUNDS_PER_SETTINGS * state.round_interval());
        let mut following = state.mirrors.to_vec();
        following.retain(|it| it.state == MirrorState::Following);
        following.retain(|it| {
            let topic = &it.source.topic;
            is_due || !state.settings.contains_key(topic) || state.rejected.contains_key(topic)
        });
        (following, is_due)
    };
    let compared = compare_settings(copier, &mirrors).await?;
    if is_due {
        copier.state().settings_copied = Some(Instant::now());
    }
    let mut outcomes = Vec::new();
    for (mirror, changes) in mirrors.iter().zip(compared) {
        let applied = async { apply_settings(copier, mirror, &changes?).await }.await;
        if let Err(MirrorError::Rejected(why)) = &applied {
            rejected.insert(mirror.source.topic.clone(), why.clone());
        }
        outcomes.push(applied);
    }
    outcomes.into_iter().collect()
}

/// The settings that each topic lacks. Also gives the pipeline those of the source.
pub(super) async fn compare_settings(
    copier: &Copier,
    mirrors: &[Mirror],
) -> Result<Vec<Result<BTreeMap<String, String>>>> {
    let names = |name: fn(&Mirror) -> &Arc<str>| Vec::from_iter(mirrors.iter().map(name).cloned());
    let wanted = copier.source.topic_settings(&names(|it| &it.source.topic)).await?;
    let known = wanted.iter().filter_map(|(topic, it)| Some((topic, it.as_ref().ok()?)));
    copier.update(|state| {
        known.for_each(|(topic, settings)| state.note_settings(topic, settings, now().unix_ms));
        if !mirrors.is_empty() {
            state.reconcile();
        }
    });
    let own = copier.target.topic_settings(&names(|it| &it.topic)).await?;
    let each = mirrors.iter().map(|it| match (&wanted[&it.source.topic], &own[&it.topic]) {
        (Ok(wanted), Ok(own)) => Ok(wanted.changes_to(own)),
        (Err(error), _) | (_, Err(error)) => Err(error.clone()),
    });
    Ok(each.collect())
}

async fn apply_settings(
    copier: &Copier,
    mirror: &Mirror,
    changes: &BTreeMap<String, String>,
) -> Result<()> {
    if changes.is_empty() {
        return Ok(());
    }
    // Settings are read by name, and those of a new topic of that name are not this topic's.
    if !exists_in_source(copier, mirror).await? {
        return Ok(());
    }
    // The topic may have been promoted in the meantime.
    if refresh_mirrors(copier).await?.contains(mirror) {
        copier.target.copy_topic_settings(&mirror.topic, changes).await?;
        tracing::info!("topic {}: copied the settings {changes:?}", mirror.topic);
    }
    Ok(())
}

/// Whether every broker of the source has the mirror's source topic.
pub(super) async fn exists_in_source(copier: &Copier, mirror: &Mirror) -> Result<bool> {
    let views = copier.source.topic_on_all_brokers(&mirror.source.topic).await?;
    Ok(views.iter().all(|view| view.as_ref().is_some_and(|it| it.id == mirror.source.topic_id)))
}

async fn stop_if_replaced(copier: &Copier, mirror: &Mirror) -> Result<()> {
    let views = copier.source.topic_on_all_brokers(&mirror.source.topic).await?;
    if views.iter().flatten().any(|it| it.id == mirror.source.topic_id) {
        return Ok(());
    }
    stop(copier, mirror, StopReason::Replaced, StopReason::Replaced.explanation()).await
}

/// Stops the topics in which the pipeline has found a reason to.
pub(super) async fn stop_topics(copier: &Copier) -> Result<()> {
    let (mut findings, mirrors) = (BTreeMap::new(), copier.state().mirrors.clone());
    for copy in copier.state().pipeline.current() {
        if let Phase::Stopping(reason, found) = &copy.phase {
            findings
                .entry(copy.target.topic_id)
                .or_insert_with(|| (copy.source.clone(), *reason, found.clone()));
        }
    }
    let mut outcomes = Vec::new();
    for mirror in mirrors.iter() {
        if let Some((partition, reason, found)) = findings.remove(&mirror.topic_id) {
            outcomes.push(stop_if_confirmed(copier, mirror, &partition, reason, &found).await);
        }
    }
    outcomes.into_iter().collect()
}

async fn stop_if_confirmed(
    copier: &Copier,
    mirror: &Mirror,
    partition: &Located,
    reason: StopReason,
    found: &str,
) -> Result<()> {
    if reason == StopReason::Diverged {
        // A leader that has been replaced does not know, and lacks the newer records.
        let views = copier.source.topic_on_all_brokers(&partition.topic).await?;
        let is_outdated = views.iter().any(|view| {
            let same = view.as_ref().filter(|it| it.id == partition.id.topic_id);
            let leader = same.and_then(|it| it.leaders.get(partition.id.index as usize));
            leader.is_none_or(|it| it.epoch > partition.leader.epoch)
        });
        if is_outdated {
            copier.update(|state| state.pipeline.fail(partition.id, Side::Source, None, now()));
            return Ok(());
        }
    }
    // The progress has what was found. The topic must stop even if it cannot be committed.
    reporting::report(copier).await.ok();
    stop(copier, mirror, reason, &format!("{partition} in the source: {found}")).await
}

async fn stop(copier: &Copier, mirror: &Mirror, reason: StopReason, found: &str) -> Result<()> {
    let stopped = copier.target.change_mirrors(&[MirrorChange::Stop(mirror.clone(), reason)]).await;
    if stopped.is_ok() {
        tracing::error!(
            "stopped topic {} as {}: {found}; its records are kept",
            mirror.topic,
            reason.name()
        );
    }
    refresh_mirrors(copier).await?;
    stopped
}
