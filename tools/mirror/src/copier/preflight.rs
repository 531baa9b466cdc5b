//! Checks the arguments against both clusters before the copier creates anything.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use admin_client::{Bootstrap, WaitPolicy};
use kafka::ErrorCode;
use kafka::messages::{FetchRequest, OffsetFetchRequest};
use metadata::Mirror;
use metadata::control::{MirrorChange, check_mirror_name, check_topic_name};
use security::Operation;

use super::pipeline::Pipeline;
use super::plan::{Plan, plan};
use super::state::State;
use super::{Copier, CopierOptions, Wakers, now, topics};
use crate::cluster::{Cluster, Committed, GroupOffsets, PartitionName};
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
    let (all, idle) = retry(policy, async || {
        let all = target.mirrors(true).await?;
        target.change_mirrors(&[]).await?;
        Ok((all, progress::load(&target, &options.name).await?))
    })
    .await?;
    let named = Vec::from_iter(all.iter().filter(|it| it.name == options.name));
    check_prefix(&options, &named)?;
    let source =
        Cluster::new(Side::Source, source, named.first().map(|it| it.source.cluster_id.clone()));
    let mirrors = named.iter().filter(|it| options.owns(it)).map(|it| Mirror::clone(it)).collect();
    let pipeline = Pipeline::new(options.bytes_per_second);
    let state =
        State { pipeline, mirrors, idle, offsets_copied_ms: now().unix_ms, ..State::default() };
    let copier =
        Copier { options, source, target, state: Mutex::new(state), wake: Wakers::default() };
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
    let plan = plan(options, |it| copier.selects_topic(it), &source, &target, &mirrors);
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
            "no topic of the source matches --topics '{}'; the expression must match whole names, and the source must allow Describe on them",
            options.topics
        ),
    })
}

async fn check_source_version(copier: &Copier) -> Result<()> {
    let mut failure = MirrorError::incomplete_response(Side::Source);
    for broker in copier.source.broker_ids() {
        match copier.source.connect(broker).await {
            Ok(it)
                if it
                    .highest_common_version::<OffsetFetchRequest>()
                    .is_ok_and(|it| it >= OFFSET_FETCH_VERSION_MIN)
                    && it.highest_common_version::<FetchRequest>().is_ok() =>
            {
                return Ok(());
            }
            Ok(_) => {
                return Err(MirrorError::Rejected(
                    "the source is older than Kafka 3.0; use MirrorMaker 2 for it".into(),
                ));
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
    let nowhere = |topic: &Arc<str>| {
        (
            PartitionName::new(topic.clone(), i32::MAX),
            Committed { offset: 0, metadata: String::new() },
        )
    };
    let offsets: GroupOffsets = topics.iter().map(nowhere).collect();
    copier.target.commit(&[(progress::group_of(&copier.options.name), offsets)].into()).await?;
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
    let mirrors = copier.source.mirrors(false).await.unwrap_or_default();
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
