//! Checks the arguments against both clusters before the copier creates anything.

use std::collections::BTreeMap;
use std::sync::Arc;

use admin_client::{Bootstrap, WaitPolicy};
use kafka::ErrorCode;
use kafka::messages::{FetchRequest, OffsetFetchRequest};
use metadata::control::{MirrorChange, check_mirror_name, check_topic_name};
use metadata::{Mirror, TopicPartition};
use security::Operation;

use super::group_states::GroupStates;
use super::plan::{Plan, plan};
use super::{Copier, CopierOptions, now, topics};
use crate::cluster::{Cluster, Committed, GroupKind, GroupOffsets};
use crate::error::{MirrorError, Result, Side, retry};
use crate::progress;

/// The first version of OffsetFetch that takes several groups, from Kafka 3.0.
const OFFSET_FETCH_VERSION_MIN: i16 = 8;
/// How many of the target's topics are tried for each permission.
const PROBED_TOPICS_MAX: usize = 20;

pub(super) async fn start(
    options: CopierOptions,
    source: &Bootstrap,
    target: &Bootstrap,
    policy: &WaitPolicy,
) -> Result<Copier> {
    check_mirror_name(&options.name).map_err(|it| MirrorError::Usage(it.to_string()))?;
    if check_topic_name(&format!("{}x", options.prefix)).is_err() {
        return Err(MirrorError::Usage(
            "--prefix may have only ASCII letters, digits, '.', '_' and '-'".into(),
        ));
    }
    let target = Cluster::new(Side::Target, target, None);
    let (all, former, idle) = retry(policy, async || {
        let all = target.mirrors(true).await?;
        target.change_mirrors(&[]).await?;
        let former = target.former_mirrors(&options.name).await?;
        // Reading needs only Describe, but the copier also commits.
        let stored = progress::load(&target, &options.name).await.map_err(|error| match error {
            MirrorError::Denied(_) => {
                let group = progress::group_of(&options.name);
                MirrorError::missing_permission(Side::Target, Operation::Read, "group", &group)
            }
            error => error,
        });
        Ok((all, former, stored?))
    })
    .await?;
    let current = all.iter().filter(|it| it.name == options.name);
    let mirrors = current.clone().filter(|it| options.owns(it)).cloned().collect();
    let named = Vec::from_iter(current.chain(&former));
    check_prefix(&options, &named)?;
    if options.takes_over && !named.is_empty() && named.iter().all(|it| it.state.is_promoted()) {
        return Err(MirrorError::Rejected(format!(
            "mirror {} has been promoted, and takes over no topic again; give the new mirror another \
             name, or leave out --existing to watch the source",
            options.name
        )));
    }
    let source =
        Cluster::new(Side::Source, source, named.first().map(|it| it.source.cluster_id.clone()));
    let groups = GroupStates::restore(&idle, |it| options.groups.matches(it), now().unix_ms);
    let copier = Copier::new(options, source, target);
    copier.update(|state| (state.mirrors, state.idle, state.groups) = (mirrors, idle, groups));
    match copier.source.layout().await {
        Err(error) if error.is_retriable() && !named.is_empty() && !copier.options.takes_over => {
            return Ok(copier);
        }
        Err(error) if error.is_retriable() => {
            return Err(MirrorError::Rejected(format!(
                "{error}; check bootstrap.servers in --source"
            )));
        }
        layout => drop(layout?),
    }
    if copier.source.id() == copier.target.id() && copier.options.prefix.is_empty() {
        let id = copier.target.id().unwrap_or_default();
        return Err(MirrorError::Usage(format!(
            "the source and the target are both cluster {id}; check --source, or add --prefix"
        )));
    }
    retry(policy, async || check_topics(&copier, named.is_empty()).await).await?;
    Ok(copier)
}

fn check_prefix(options: &CopierOptions, named: &[&Mirror]) -> Result<()> {
    match named.iter().find(|it| it.topic.strip_prefix(&options.prefix) != Some(&*it.source.topic))
    {
        Some(it) => Err(MirrorError::Usage(format!(
            "mirror {} copies {} to {}; pass the same --prefix, or use another name",
            it.name, it.source.topic, it.topic
        ))),
        None => Ok(()),
    }
}

async fn check_topics(copier: &Copier, is_new: bool) -> Result<()> {
    let options = &copier.options;
    let (source, target) = (copier.source.layout().await?, copier.target.layout().await?);
    let mirrors = copier.target.mirrors(true).await?;
    let former = copier.target.former_mirrors(&options.name).await?;
    let plan = plan(options, |it| copier.selects_topic(it), &source, &target, &mirrors, &former);
    let taken = Vec::from_iter(
        plan.conflicts.iter().filter(|it| options.takes_over && it.may_take_over(&options.name)),
    );
    let new = Vec::from_iter(plan.missing.iter().chain(taken.iter().map(|it| &it.source)));
    if is_new && new.is_empty() && !mirrors.iter().any(|it| it.name == options.name) {
        return Err(nothing_to_copy(options, &plan));
    }
    if !new.is_empty() {
        check_source_version(copier).await?;
        check_source_permissions(copier, &Vec::from_iter(new.iter().map(|it| &**it.name))).await?;
        check_target_permissions(
            copier,
            &Vec::from_iter(new.iter().map(|it| it.target_name.clone())),
        )
        .await?;
    }
    if !taken.is_empty() {
        check_no_loop(copier, &Vec::from_iter(taken.iter().map(|it| &**it.source.name))).await?;
        let changes = taken.iter().map(|it| MirrorChange::TakeOver {
            topic_id: it.topic_id,
            promoted: it.mirror.cloned(),
            name: options.name.clone(),
            source: topics::source_of(copier, &it.source),
        });
        copier.target.change_mirrors(&Vec::from_iter(changes)).await?;
        tracing::warn!(
            "took over {} topics, which are read-only now; run `janus mirror resume {}`",
            taken.len(),
            options.name
        );
    }
    let mut state = copier.state();
    (state.source, state.target) = (Some(Arc::new(source.clone())), Some(Arc::new(target)));
    Ok(())
}

fn nothing_to_copy(options: &CopierOptions, plan: &Plan<'_>) -> MirrorError {
    MirrorError::Rejected(match plan.conflicts.first() {
        Some(conflict) => conflict.explanation(&options.name),
        None => format!(
            "no topic of the source matches {}; the expression must match whole names, and the source must allow Describe on them",
            options.topics.topic_flags()
        ),
    })
}

async fn check_source_version(copier: &Copier) -> Result<()> {
    let mut failure = MirrorError::incomplete_response(Side::Source);
    for broker in copier.source.broker_ids() {
        match copier.source.connect(broker).await {
            Ok(it) => {
                let offset_fetch = it.highest_common_version::<OffsetFetchRequest>();
                let missing = match it.highest_common_version::<FetchRequest>() {
                    Ok(_) if offset_fetch.is_ok_and(|it| it >= OFFSET_FETCH_VERSION_MIN) => {
                        return Ok(());
                    }
                    Ok(_) => format!("version {OFFSET_FETCH_VERSION_MIN} of OffsetFetch"),
                    Err(_) => "a compatible version of Fetch".into(),
                };
                return Err(MirrorError::Rejected(format!(
                    "the source does not serve {missing}, which Kafka 3.0 and later do; upgrade it, or \
                     use MirrorMaker 2"
                )));
            }
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

async fn check_source_permissions(copier: &Copier, topics: &[&str]) -> Result<()> {
    for (topic, allowed) in copier.source.authorized_operations(topics).await? {
        // The lowest value means that the broker does not tell.
        let lacks = |it: &Operation| allowed != i32::MIN && allowed & (1 << it.code()) == 0;
        if let Some(operation) =
            [Operation::Read, Operation::DescribeConfigs].into_iter().find(lacks)
        {
            return Err(MirrorError::missing_permission(Side::Source, operation, "topic", &topic));
        }
    }
    Ok(())
}

/// The topics may not exist yet, so this sends requests that change nothing. A broker checks the
/// permission first.
async fn check_target_permissions(copier: &Copier, topics: &[Arc<str>]) -> Result<()> {
    let nowhere =
        |topic: &Arc<str>| (TopicPartition::new(topic.clone(), i32::MAX), Committed::at(0));
    let offsets = (GroupKind::Consumer, GroupOffsets::from_iter(topics.iter().map(nowhere)));
    let group = progress::group_of(&copier.options.name);
    for outcome in copier.target.commit(&[(group, offsets)].into()).await.into_values() {
        if let Err(error @ (MirrorError::Denied(_) | MirrorError::Unreachable { .. })) = outcome {
            return Err(error);
        }
    }
    for topic in topics.iter().take(PROBED_TOPICS_MAX) {
        for (operation, outcome) in [
            (
                Operation::AlterConfigs,
                copier.target.set_topic_settings(topic, &BTreeMap::new(), true).await?,
            ),
            (Operation::Alter, copier.target.add_partitions(topic, 1, true).await?),
        ] {
            if outcome.is_err_and(|it| it.code() == ErrorCode::TopicAuthorizationFailed) {
                return Err(MirrorError::missing_permission(
                    Side::Target,
                    operation,
                    "topic",
                    topic,
                ));
            }
        }
    }
    Ok(())
}

/// Two topics that follow each other would both be read-only. Only a Janus source can tell.
async fn check_no_loop(copier: &Copier, topics: &[&str]) -> Result<()> {
    let mirrors = match copier.source.mirrors(false).await {
        Err(MirrorError::Unsupported(_)) => return Ok(()),
        Err(MirrorError::Denied(_)) => {
            return Err(MirrorError::Denied(
                "cannot check whether the source is still a mirror of this cluster; --existing needs \
                 the Describe permission on the source cluster"
                    .into(),
            ));
        }
        mirrors => mirrors?,
    };
    let follows_target = |it: &&Mirror| {
        !it.state.is_promoted()
            && Some(&it.source.cluster_id) == copier.target.id().as_ref()
            && topics.contains(&&*it.topic)
    };
    match mirrors.iter().find(follows_target) {
        Some(it) => Err(MirrorError::Rejected(format!(
            "topic {} of the source is still a mirror of this cluster; promote it there, or fail over",
            crate::error::quoted(&it.topic)
        ))),
        None => Ok(()),
    }
}
